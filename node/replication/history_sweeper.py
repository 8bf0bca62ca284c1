"""Brings the histories of the partitions that this node leads to the cluster's settings (statemachine/history.py).

It proposes a *step* for a history whose terms are outdated, that is larger than it may be, or that was dropped. That
needs neither a watcher nor a write, so an idle partition frees its space too.
"""

import asyncio
from contextlib import suppress
from math import inf

from ...api.errors import Overloaded, Unavailable
from ...ring.topology import Topology
from ..statemachine.history import Terms, terms_in
from ..statemachine.operations import Command
from ..statemachine.records import RecordStateMachine
from .pending import AnchorOutOfRange, Applied, NotLeader
from .proposals import Proposals
from .replicas import ReplicaSet

IDLE_INTERVAL_S = 0.5
"""How often the histories are checked while none needs a step. Otherwise the node takes one step at each tick."""


class HistorySweeper:
    """Proposes one step at a time, for the partition that has waited longest."""

    def __init__(self, *, replica_set: ReplicaSet, proposals: Proposals) -> None:
        self._replica_set = replica_set
        self._proposals = proposals
        self._terms: Terms | None = None
        self._due_at = -inf
        self.has_backlog = False
        """Whether the last check found a history that needs a step. The node must then tick at its full rate."""
        self._is_sweeping = False
        self._swept_at: dict[int, float] = {}

    def adopt(self, topology: Topology) -> None:
        self._terms, self._due_at = terms_in(topology), -inf

    def tick(self, now: float) -> None:
        if self._terms is None or self._is_sweeping or now < self._due_at:
            return
        due = self._needing_steps(self._terms, now)
        self.has_backlog = bool(due)
        if not due:
            self._due_at = now + IDLE_INTERVAL_S
            return
        group = min(due, key=lambda each: self._swept_at.get(each, -inf))
        self._swept_at[group] = now
        with suppress(NotLeader, Overloaded, Unavailable, AnchorOutOfRange):  # a later tick tries again
            self._propose(group, self._terms, now)

    def _needing_steps(self, terms: Terms, now: float) -> list[int]:
        replicas = self._replica_set.replicas
        return [
            group
            for group, machine in self._replica_set.state_machines.items()
            if (machine.state.history_until_ms or machine.state.history_dropped_changes)
            and isinstance(machine, RecordStateMachine)
            and replicas[group].is_leader
            and machine.history.needs_step(terms, replicas[group].log_time_ms(now))
        ]

    def _propose(self, group: int, terms: Terms, now: float) -> None:
        log_time_ms = self._replica_set.replicas[group].log_time_ms(now)
        command = Command(b"history/step/%d" % log_time_ms, log_time_ms, terms.operation(is_watched=False))
        outcome = self._proposals.propose(group, command.encode(), log_time_ms)
        self._is_sweeping = True
        outcome.add_done_callback(self._end_step)

    def _end_step(self, outcome: "asyncio.Future[Applied]") -> None:
        self._is_sweeping = False
        outcome.exception()  # the leadership may be lost: then the next leader goes on
