"""Leaders propose the commands that let records expire. statemachine/expiry.py says when a record has expired.

Such a command only names keys that are due. Its entry advances the log time, and each replica removes those of the
records that have expired by then. So a record that a client has renewed in the meantime stays.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from ...api._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ...api.errors import Overloaded, Unavailable
from ..raft.replica import Replica
from ..statemachine.contract import StateMachine
from ..statemachine.operations import CHECK, Command, encode_operation
from ..statemachine.records import RecordStateMachine
from ..storage.engine import Engine
from .pending import AnchorOutOfRange, Applied, PendingCommand
from .proposals import Proposals
from .replicas import ReplicaSet

ROUND_INTERVAL_S = 0.25
"""How late the records of an idle group expire. Lowering it causes more and smaller log entries."""

KEYS_PER_ROUND_MAX = 768
"""The most keys that this node's groups remove at once. Raising it delays the commands of clients for longer."""

KEYS_PER_TICK_IDLE = 96
KEYS_PER_TICK_BUSY = 8
"""The pace of removals, without and with commands of clients in progress. Each write of a TTL adds a key, so removals
keep up with any steady load. Raising them frees space faster after many records have expired at once, and takes more
time from clients."""

TIME_ENTRY_INTERVAL_S = 0.55
IDLE_MS_MIN = 100
"""In the first round after this interval, each group with a TTL logs its time, unless it has done so just now.

The next leader continues from the last logged time, so an election or a restart extends a TTL by less than a second.
The groups of a node do this in the same round, and share one sync.
"""


class RecordExpiry:
    """The records with a TTL in all groups of a node."""

    def __init__(self, *, engine: Engine, replica_set: ReplicaSet, proposals: Proposals) -> None:
        self._engine = engine
        self._replicas = replica_set.replicas
        self._state_machines = replica_set.state_machines
        self._proposals = proposals
        self._round_at = self._time_entries_at = -inf
        self._credit = KEYS_PER_ROUND_MAX
        """The number of keys that may be removed now (a token bucket)."""
        self.has_expiring_records = False
        """Whether a group had records with a TTL in the last round."""
        self._commands = 0
        self._last_command: dict[int, int] = {}
        """The number of the last removal of each group. The group that has waited longest comes first."""
        self._pending: dict[int, int] = {}
        """The groups of the commands that have no outcome yet, by number."""

    def tick(self, now: float, pending_commands: int) -> None:
        """Propose the removal of records that are due, if it is time for a round. `pending_commands` are the node's."""
        self._credit += KEYS_PER_TICK_BUSY if pending_commands > len(self._pending) else KEYS_PER_TICK_IDLE
        if now < self._round_at:
            return
        busy, led = set(self._pending.values()), []
        machines = expiring(self._state_machines, self._replicas)
        self.has_expiring_records = bool(machines)
        for group, machine in machines:
            attached = machine.expiry_index.take_attached()
            if self._replicas[group].has_applied_current_term:
                self._credit += attached
                led.append((group, machine))
            else:
                machine.expiry_index.due_keys(self._engine, machine.state.log_time_ms, 1)  # keeps its next scan short
        self._credit = allowed = min(self._credit, KEYS_PER_ROUND_MAX)
        for group, machine in sorted(led, key=lambda each: self._last_command.get(each[0], 0)):
            if group in busy:
                continue
            replica = self._replicas[group]
            log_time_ms = replica.log_time_ms(now)
            keys = machine.expiry_index.due_keys(self._engine, log_time_ms, self._credit) if self._credit else []
            if machine.parts.prepared:  # one locked key would keep the whole command from being applied
                keys = [key for key in keys if key not in machine.parts.locks.holders]
            self._credit -= len(keys)
            if keys or (now >= self._time_entries_at and log_time_ms - machine.state.log_time_ms >= IDLE_MS_MIN):
                with suppress(Overloaded, Unavailable, AnchorOutOfRange):  # the keys stay due for the next round
                    self._propose_removal(replica, keys, log_time_ms)
        if now >= self._time_entries_at:
            self._time_entries_at = now + TIME_ENTRY_INTERVAL_S
        may_remove_more = (busy or not self._credit) and allowed >= KEYS_PER_TICK_IDLE
        self._round_at = now if may_remove_more else now + ROUND_INTERVAL_S

    def _propose_removal(self, replica: Replica[PendingCommand], keys: Sequence[bytes], log_time_ms: int) -> None:
        """Without keys, one command only advances the log time."""
        for start in range(0, len(keys) or 1, MUTATIONS_PER_COMMAND_MAX):
            checks = [encode_operation(CHECK, key) for key in keys[start : start + MUTATIONS_PER_COMMAND_MAX]]
            self._commands = number = self._commands + 1
            if keys:
                self._last_command[replica.group] = number
            command = Command(b"expiry/%d/%d" % (replica.term, number), log_time_ms, b"".join(checks))
            outcome = self._proposals.propose(replica.group, command.encode(), log_time_ms, len(checks) or 1)
            self._pending[number] = replica.group
            outcome.add_done_callback(partial(self._end_command, number))

    def _end_command(self, number: int, outcome: "asyncio.Future[Applied]") -> None:
        del self._pending[number]
        outcome.exception()  # the leadership may be lost: then the next leader finds the same keys


def expiring(machines: Mapping[int, StateMachine], groups: Iterable[int]) -> list[tuple[int, RecordStateMachine]]:
    """Those of the groups that have records with a TTL, each with its state machine."""
    return [
        (group, machine)
        for group in groups
        if isinstance(machine := machines.get(group), RecordStateMachine) and machine.state.expiring_keys
    ]
