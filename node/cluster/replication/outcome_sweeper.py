"""Looks after the tables of outcomes in the partitions that this node leads (statemachine/dedupe.py).

It proposes a *sweep* for a table that is growing, which raises its limits, and for one with many expired records, which
deletes some of them. It also reports a table that is nearly full.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from math import inf

from ringhold.api.errors import Overloaded, Unavailable

from ...state.statemachine.dedupe import EVICTIONS_PER_SWEEP, NEARLY_FULL_RATIO, first_kept_minute
from ...state.statemachine.operations import OUTCOME_SWEEP
from ...state.statemachine.records import RecordStateMachine
from .events import OutcomeTableNearlyFull
from .pending import AnchorOutOfRange, Applied
from .proposals import Proposals
from .replicas import ReplicaSet

INTERVAL_S = 0.25
"""How often the tables are checked, and the pause between two sweeps while clients write. Lowering it frees the space
of a burst sooner, and takes more time from clients. An idle node sweeps at every tick."""

ENLARGE_FROM_RATIO = 1 / 16
"""A table gets its larger limits when it is this full. Most never are, and need no log entry for it."""

RECOVERED_RATIO = 0.4
"""A table that was nearly full is reported again only after it has been emptier than this."""


def needs_larger_limits(machine: RecordStateMachine) -> bool:
    """Whether the table of outcomes has grown enough for its first sweep, which raises its limits."""
    return not machine.state.has_large_dedupe_table and machine.dedupe.used_ratio >= ENLARGE_FROM_RATIO


class OutcomeSweeper:
    """Proposes one sweep at a time, for the partition that has waited longest."""

    def __init__(
        self, *, replica_set: ReplicaSet, proposals: Proposals, publish: Callable[[OutcomeTableNearlyFull], None]
    ) -> None:
        self._replica_set = replica_set
        self._proposals = proposals
        self._publish = publish
        self._checked_at = -inf
        self.has_backlog = False
        """Whether the last check found a table that needs a sweep. The node must then tick at its full rate."""
        self._is_sweeping = False
        self._swept_at: dict[int, float] = {}
        self._clean_before: dict[int, int] = {}
        """By group, a minute before which it had no backlog. No new record is that old, so it needs no second scan."""
        self._reported: set[int] = set()

    def tick(self, now: float, pending_commands: int) -> None:
        """Check the tables if that is due, and propose a sweep if one needs it. `pending_commands` are the node's."""
        hurries = self.has_backlog and not pending_commands
        if now < self._checked_at + INTERVAL_S and not hurries:
            return
        self._checked_at = now
        machines = self._led_with_outcomes()
        self._report_nearly_full(machines)
        if self._is_sweeping:
            return
        in_turn = sorted(machines, key=lambda group: self._swept_at.get(group, -inf))
        group = next((each for each in in_turn if self._needs_sweep(each, machines[each], now)), None)
        self.has_backlog = group is not None
        if group is not None:
            self._swept_at[group] = now
            with suppress(Overloaded, Unavailable, AnchorOutOfRange):  # a later tick tries again
                self._propose(group, now)

    def _led_with_outcomes(self) -> dict[int, RecordStateMachine]:
        replicas = self._replica_set.replicas
        return {
            group: machine
            for group, machine in self._replica_set.state_machines.items()
            if machine.state.dedupe_records and isinstance(machine, RecordStateMachine) and replicas[group].is_leader
        }

    def _report_nearly_full(self, machines: dict[int, RecordStateMachine]) -> None:
        self._reported.intersection_update(machines)
        for group, machine in machines.items():
            ratio = machine.dedupe.used_ratio
            if ratio < RECOVERED_RATIO:
                self._reported.discard(group)
            elif ratio >= NEARLY_FULL_RATIO and group not in self._reported:
                self._reported.add(group)
                self._publish(OutcomeTableNearlyFull(group, ratio))

    def _needs_sweep(self, group: int, machine: RecordStateMachine, now: float) -> bool:
        if needs_larger_limits(machine):
            return True
        log_time_ms = self._replica_set.replicas[group].log_time_ms(now)
        end_minute = first_kept_minute(log_time_ms)
        if self._clean_before.get(group, 0) == end_minute:
            return False
        if machine.dedupe.has_backlog(self._replica_set.engine, log_time_ms):
            return True
        self._clean_before[group] = end_minute
        return False

    def _propose(self, group: int, now: float) -> None:
        log_time_ms = self._replica_set.replicas[group].log_time_ms(now)
        outcome = self._proposals.propose(group, OUTCOME_SWEEP, log_time_ms, EVICTIONS_PER_SWEEP)
        self._is_sweeping = True
        outcome.add_done_callback(self._end_sweep)

    def _end_sweep(self, outcome: "asyncio.Future[Applied]") -> None:
        self._is_sweeping = False
        outcome.exception()  # the leadership may be lost: then the next leader sweeps
