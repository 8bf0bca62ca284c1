"""Brings the histories of the partitions that this node leads to the cluster's settings (statemachine/history.py).

It proposes a *step* for a history whose terms are outdated, that is larger than it may be, or that was dropped. That
needs neither a watcher nor a write, so an idle partition frees its space too.
"""

import asyncio
from contextlib import suppress
from math import inf

from ringhold.api.errors import Overloaded, Unavailable
from ringhold.ring.topology import Topology

from ...state.statemachine.history import History, Terms, terms_in
from ...state.statemachine.operations import Command
from ...state.statemachine.records import RecordStateMachine
from .pending import AnchorOutOfRange, Applied, NotLeader
from .proposals import Proposals
from .replicas import ReplicaSet

INTERVAL_S = 0.25
"""How often the histories are checked, and the pause between two steps while clients write. Lowering it frees space
sooner, and takes more time from clients. An idle node takes a step at every tick."""


class HistorySweeper:
    """Frees space by one step at a time, in the partition that has waited longest."""

    def __init__(self, *, replica_set: ReplicaSet, proposals: Proposals) -> None:
        self._replica_set = replica_set
        self._proposals = proposals
        self._terms: Terms | None = None
        self._due_at = -inf
        self.has_backlog = False
        """Whether the last check found a history that needs a step. The node must then tick at its full rate."""
        self._pending_steps = 0
        self._swept_at: dict[int, float] = {}

    def adopt(self, topology: Topology) -> None:
        self._terms, self._due_at = terms_in(topology), -inf

    def tick(self, now: float, pending_commands: int) -> None:
        """Propose a step if one is needed and due. `pending_commands` are the node's."""
        hurries = self.has_backlog and not pending_commands
        if self._terms is None or self._pending_steps or (now < self._due_at and not hurries):
            return
        self._due_at = now + INTERVAL_S
        due = self._needing_steps(self._terms, now)
        self.has_backlog = bool(due)
        if not due:
            return
        # More time or room must reach all partitions at once, before they evict what it is meant to keep.
        terms = self._terms
        raised = [group for group, history in due.items() if history.is_raised_by(terms)]
        for group in raised or [min(due, key=lambda each: self._swept_at.get(each, -inf))]:
            self._swept_at[group] = now
            with suppress(NotLeader, Overloaded, Unavailable, AnchorOutOfRange):  # a later tick tries again
                self._propose(group, terms, now)

    def _needing_steps(self, terms: Terms, now: float) -> dict[int, History]:
        replicas = self._replica_set.replicas
        return {
            group: machine.history
            for group, machine in self._replica_set.state_machines.items()
            if (machine.state.history_until_ms or machine.state.history_dropped_changes)
            and isinstance(machine, RecordStateMachine)
            and replicas[group].is_leader
            and machine.history.needs_step(terms, replicas[group].log_time_ms(now))
        }

    def _propose(self, group: int, terms: Terms, now: float) -> None:
        log_time_ms = self._replica_set.replicas[group].log_time_ms(now)
        command = Command(b"history/step/%d" % log_time_ms, log_time_ms, terms.operation(is_watched=False))
        outcome = self._proposals.propose(group, command.encode(), log_time_ms)
        self._pending_steps += 1
        outcome.add_done_callback(self._end_step)

    def _end_step(self, outcome: "asyncio.Future[Applied]") -> None:
        self._pending_steps -= 1
        outcome.exception()  # the leadership may be lost: then the next leader goes on
