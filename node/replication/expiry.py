"""Leaders propose the commands that let records expire. statemachine/expiry.py says when a record has expired.

Such a command only names keys that are due. Its entry advances the log time, and each replica removes those of the
records that have expired by then. So a record that a client has renewed in the meantime stays.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from ...api.commands import MUTATIONS_PER_COMMAND_MAX
from ...api.errors import Overloaded, Unavailable
from ..raft.replica import Replica
from ..runtime.clock import Clock
from ..statemachine.contract import StateMachine
from ..statemachine.encoding import CHECK, Command, encode_operation
from ..statemachine.expiry import ReadTime
from ..statemachine.records import RecordStateMachine
from ..storage.engine import Engine
from .pending import AnchorOutOfRange, Applied, PendingCommand

ROUND_INTERVAL_S = 0.25
"""How late the records of an idle group expire. Lowering it causes more and smaller log entries."""

KEYS_PER_ROUND_MAX = 768
"""If more keys of this node's groups are due, the next round follows at the next tick. Raising it frees space faster,
and takes more time from clients."""

TIME_ENTRY_INTERVAL_MS = 10_000
"""An idle group with a TTL logs its time this often. A new leader continues from there, which extends all TTLs."""


class RecordExpiry:
    """The records with a TTL in all groups of a node. `propose` is `Groups.propose`."""

    def __init__(
        self,
        *,
        engine: Engine,
        clock: Clock,
        replicas: Mapping[int, Replica[PendingCommand]],
        state_machines: Mapping[int, StateMachine],
        propose: Callable[..., "asyncio.Future[Applied]"],
    ) -> None:
        self._engine = engine
        self._clock = clock
        self._replicas = replicas
        self._state_machines = state_machines
        self._propose = propose
        self._round_at = -inf
        self._commands = 0
        self._last_command: dict[int, int] = {}
        """The number of the last command of each group. The group that has waited longest comes first."""
        self._pending: dict[int, int] = {}
        """The groups of the commands that have no outcome yet, by number."""

    def read_times(self, groups: Iterable[int]) -> dict[int, ReadTime]:
        """The log times of a view that is opened now, for those of the groups that have records with a TTL."""
        times: dict[int, ReadTime] = {}
        for group, machine in self._expiring(groups):
            applied_ms = machine.state.log_time_ms
            expired = machine.expiry_index.due_keys(self._engine, applied_ms, 1)
            times[group] = ReadTime(applied_ms, self._replicas[group].log_time_ms(self._clock.now()), bool(expired))
        return times

    def tick(self, now: float) -> None:
        """Propose the removal of records that are due, if it is time for a round."""
        if now < self._round_at:
            return
        left, busy = KEYS_PER_ROUND_MAX, set(self._pending.values())
        for group, machine in sorted(
            self._expiring(self._replicas), key=lambda each: self._last_command.get(each[0], 0)
        ):
            replica = self._replicas[group]
            if not replica.has_applied_current_term:
                machine.expiry_index.due_keys(self._engine, machine.state.log_time_ms, 1)  # keeps its next scan short
            elif left and group not in busy:
                log_time_ms = replica.log_time_ms(now)
                keys = machine.expiry_index.due_keys(self._engine, log_time_ms, left)
                left -= len(keys)
                if keys or log_time_ms - machine.state.log_time_ms >= TIME_ENTRY_INTERVAL_MS:
                    with suppress(Overloaded, Unavailable, AnchorOutOfRange):  # the keys stay due for the next round
                        self._propose_removal(replica, keys, log_time_ms)
        self._round_at = now + ROUND_INTERVAL_S if left and not busy else now

    def _expiring(self, groups: Iterable[int]) -> list[tuple[int, RecordStateMachine]]:
        machines = self._state_machines
        return [
            (group, machine)
            for group in groups
            if isinstance(machine := machines.get(group), RecordStateMachine) and machine.state.expiring_keys
        ]

    def _propose_removal(self, replica: Replica[PendingCommand], keys: Sequence[bytes], log_time_ms: int) -> None:
        """Without keys, one command only advances the log time."""
        for start in range(0, len(keys) or 1, MUTATIONS_PER_COMMAND_MAX):
            checks = [encode_operation(CHECK, key) for key in keys[start : start + MUTATIONS_PER_COMMAND_MAX]]
            self._commands = self._last_command[replica.group] = number = self._commands + 1
            command = Command(b"expiry/%d/%d" % (replica.term, number), log_time_ms, b"".join(checks))
            outcome = self._propose(replica.group, command.encode(), log_time_ms, len(checks) or 1, grows=False)
            self._pending[number] = replica.group
            outcome.add_done_callback(partial(self._end_command, number))

    def _end_command(self, number: int, outcome: "asyncio.Future[Applied]") -> None:
        del self._pending[number]
        outcome.exception()  # the leadership may be lost: then the next leader finds the same keys
