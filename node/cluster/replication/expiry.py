"""Leaders propose the commands that let records expire. statemachine/expiry.py says when a record has expired.

Such a command only names keys that are due. Its entry advances the log time, and each replica removes those of the
records that have expired by then. So a record that a client has renewed in the meantime stays.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from ringhold.api.errors import Overloaded, Unavailable
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX

from ...state.raft.replica import Replica
from ...state.statemachine.contract import StateMachine
from ...state.statemachine.operations import CHECK, Command, encode_operation
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.engine import Engine
from .client_activity import ClientActivity
from .pending import AnchorOutOfRange, Applied, PendingCommand
from .proposals import Proposals
from .replicas import ReplicaSet

ROUND_INTERVAL_S = 0.25
"""The pause after a round that has found due records, and so how late those of an idle group expire at most. Lowering
it causes more and smaller log entries."""

KEYS_PER_ROUND_MAX = 768
"""The most keys that this node's groups remove at once. Raising it delays the commands of clients for longer."""

KEYS_PER_S_IDLE = 1_920
KEYS_PER_S_BUSY = 160
"""The pace of removals, without and with commands of clients in progress. Each write of a TTL adds a key, so removals
keep up with any steady load. Raising them frees space faster after many records have expired at once, and takes more
time from clients. While no node has clients, a full round begins in the first tick after the last one has ended."""

KEYS_PER_EXTRA_ROUND_MIN = 64
"""While more records are due, rounds follow without a pause if they may remove this many."""

TIME_INTERVAL_S = 0.5
IDLE_MS_MIN = 100
"""The log time of groups with TTLs is made durable in the first tick after this interval, usually by log_clocks.py.

A group logs it instead, unless it has done so just now, if due records can't be removed yet: the entry hides them.
"""


class RecordExpiry:
    """Removes the expired records of all groups that this node leads, at a limited rate while there are clients."""

    def __init__(
        self, *, engine: Engine, replica_set: ReplicaSet, proposals: Proposals, client_activity: ClientActivity
    ) -> None:
        self._client_activity = client_activity
        self._engine = engine
        self._replicas = replica_set.replicas
        self._state_machines = replica_set.state_machines
        self._proposals = proposals
        self.round_at: float | None = None
        """When the next round needs a tick. None if nothing was due: then each tick has a round."""
        self._ticked_at = self._time_entries_at = -inf
        self._credit: float = KEYS_PER_ROUND_MAX
        """The number of keys that may be removed now (a token bucket)."""
        self._commands = 0
        self._last_command: dict[int, int] = {}
        """The number of the last removal of each group. The group that has waited longest comes first."""
        self._pending: dict[int, int] = {}
        """The groups of the commands that have no outcome yet, by number."""

    def tick(self, now: float, pending_commands: int) -> None:
        """Propose the removal of records that are due, if it is time for a round. `pending_commands` are the node's."""
        has_commands = pending_commands > len(self._pending)
        keys_per_s = KEYS_PER_S_BUSY if has_commands else KEYS_PER_S_IDLE
        self._credit += keys_per_s * min(now - self._ticked_at, ROUND_INTERVAL_S)
        self._ticked_at = now
        if self.round_at is not None and now < self.round_at:
            return
        if logs_time := now >= self._time_entries_at:
            self._time_entries_at = now + TIME_INTERVAL_S
            self._advance_followers()
        due = self._due_groups(now)
        busy = set(self._pending.values())
        is_quiet = bool(due) and not has_commands and self._client_activity.is_quiet(now)
        if is_quiet and not busy:  # one round at a time, so that a new client waits for no more than that
            self._credit = KEYS_PER_ROUND_MAX
        self._credit = allowed = min(self._credit, KEYS_PER_ROUND_MAX)
        for group, machine in due:
            if group in busy:
                continue
            replica = self._replicas[group]
            log_time_ms, limit = replica.log_time_ms(now), int(self._credit)
            keys = machine.expiry_index.due_keys(self._engine, log_time_ms, limit) if limit else []
            if machine.parts.prepared:  # one locked key would keep the whole command from being applied
                keys = [key for key in keys if key not in machine.parts.locks.holders]
            self._credit -= len(keys)
            if keys or (logs_time and log_time_ms - machine.state.log_time_ms >= IDLE_MS_MIN):
                with suppress(Overloaded, Unavailable, AnchorOutOfRange):  # the keys stay due for the next round
                    self._propose_removal(replica, keys, log_time_ms)
        has_extra_round = (busy or self._credit < 1) and (is_quiet or allowed >= KEYS_PER_EXTRA_ROUND_MIN)
        self.round_at = now + (0.0 if has_extra_round else ROUND_INTERVAL_S) if due else None

    def _due_groups(self, now: float) -> list[tuple[int, RecordStateMachine]]:
        """The led groups with due records, in their turn. Also collects the credit for new TTLs."""
        led = [group for group, replica in self._replicas.items() if replica.leader_state is not None]
        due = []
        for group, machine in expiring(self._state_machines, led):
            replica, index = self._replicas[group], machine.expiry_index
            self._credit += index.take_attached()  # each TTL that was set pays for one removal
            is_due = index.due_keys(self._engine, replica.log_time_ms(now), 1)
            if is_due and replica.has_applied_current_term:
                due.append((group, machine))
        return sorted(due, key=lambda each: self._last_command.get(each[0], 0))

    def _advance_followers(self) -> None:
        """Move the followers' expiry scans past the removed entries, so that their first scan as leader is short."""
        followed = [group for group, replica in self._replicas.items() if replica.leader_state is None]
        for _, machine in expiring(self._state_machines, followed):
            machine.expiry_index.take_attached()
            machine.expiry_index.due_keys(self._engine, machine.state.log_time_ms, 1)

    def _propose_removal(self, replica: Replica[PendingCommand], keys: Sequence[bytes], log_time_ms: int) -> None:
        """Propose the commands that remove these keys. Without keys, one command only advances the log time."""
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
    """The subset of `groups` that have records with a TTL, each with its state machine."""
    return [
        (group, machine)
        for group in groups
        if isinstance(machine := machines.get(group), RecordStateMachine) and machine.state.expiring_keys
    ]
