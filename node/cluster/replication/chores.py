"""One loop for the *chores* of a leader: the commands that it proposes for its own groups, without a client's request.

A chore says whether a group has work, and gives the commands for it (expiry.py, sweeps.py). In each *round* of a chore,
the loop goes through the led groups, beginning with the one that has waited longest, and proposes those commands. The
work follows from the replicated state, so a command that is refused or lost needs no retry: a later round, or the next
leader, finds the same work. See docs/internals/network.md, "Background work".
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import NamedTuple

from ringhold.api.errors import Overloaded, Unavailable

from ...state.raft.replica import Replica
from ...state.statemachine.records import RecordStateMachine
from .pending import AnchorOutOfRange, Applied, CommandAdmission, NotLeader, PendingCommand
from .proposals import Proposals
from .replicas import ReplicaSet

ROUND_INTERVAL_S = 0.25
"""The pause between two rounds of a chore that does not hurry. Lowering it frees space sooner and lets the records of
an idle group expire sooner, with more and smaller log entries that take more time from clients."""


class LedGroup(NamedTuple):
    """A partition that this node leads, at the time of a round."""

    replica: Replica[PendingCommand]
    machine: RecordStateMachine
    now: float

    @property
    def log_time_ms(self) -> int:
        return self.replica.log_time_ms(self.now)


class Chore(ABC):
    """By default, a chore serves one group in each round, and its rounds follow at once unless the node is busy.

    The node is *busy* while other commands than those of chores wait for their outcome.
    """

    groups_max: float = 1
    """The most groups whose commands may be in progress at once."""

    @abstractmethod
    def has_work(self, led: LedGroup, /) -> bool: ...

    @abstractmethod
    def commands(self, led: LedGroup, /) -> Sequence[tuple[bytes, int]]:
        """The next commands of a group that has work, each with the number of rows that it may change."""

    def is_urgent(self, _led: LedGroup, /) -> bool:
        """Whether the work of a group must not wait for that of others."""
        return False

    def begin_round(self, _groups: Sequence[LedGroup], _now: float, /, *, is_busy: bool, has_pending: bool) -> None:  # noqa: B027
        """Called first in each round. `has_pending` says whether commands of earlier rounds are still in progress."""

    def pause_s(self, *, had_work: bool, is_busy: bool) -> float:
        """The time from the last round to the next. It is asked again at each tick."""
        return 0.0 if had_work and not is_busy else ROUND_INTERVAL_S


@dataclass(slots=True)
class _Rounds:
    """The loop's state for one chore. `pending` has the group of each command in progress."""

    chore: Chore
    began_at: float = -inf
    had_work: bool = False
    served_at: dict[int, float] = field(default_factory=dict)
    pending: list[int] = field(default_factory=list)

    def due_at(self, *, is_busy: bool) -> float:
        return self.began_at + self.chore.pause_s(had_work=self.had_work, is_busy=is_busy)

    def end_command(self, group: int, outcome: asyncio.Future[Applied]) -> None:
        self.pending.remove(group)
        outcome.exception()  # the leadership may be lost: then the next leader finds the same work


class ChoreLoop:
    """Runs the rounds of all chores from the node's ticks."""

    def __init__(
        self, *, chores: Sequence[Chore], replica_set: ReplicaSet, proposals: Proposals, admission: CommandAdmission
    ) -> None:
        self._rounds = [_Rounds(chore) for chore in chores]
        self._replica_set = replica_set
        self._proposals = proposals
        self._admission = admission

    @property
    def needs_tick_at(self) -> float:
        """The earliest time at which a chore that has work could go on. A steady node leaves out the ticks before."""
        return min((each.due_at(is_busy=False) for each in self._rounds if each.had_work), default=inf)

    @property
    def _is_busy(self) -> bool:
        return self._admission.pending_commands > sum(len(each.pending) for each in self._rounds)

    def tick(self, now: float) -> None:
        is_busy, replicas = self._is_busy, self._replica_set.replicas
        groups = [
            LedGroup(replicas[group], machine, now)
            for group, machine in self._replica_set.state_machines.items()
            if replicas[group].is_leader and isinstance(machine, RecordStateMachine)
        ]
        for rounds in self._rounds:
            if now >= rounds.due_at(is_busy=is_busy):
                rounds.chore.begin_round(groups, now, is_busy=is_busy, has_pending=bool(rounds.pending))
                self._take_round(rounds, groups, now)

    def _take_round(self, rounds: _Rounds, groups: Sequence[LedGroup], now: float) -> None:
        chore = rounds.chore
        rounds.began_at, rounds.had_work = now, bool(rounds.pending)
        for led in sorted(groups, key=lambda each: rounds.served_at.get(each.replica.group, -inf)):
            has_room = len(rounds.pending) < chore.groups_max or chore.is_urgent(led)
            if has_room and led.replica.group not in rounds.pending and chore.has_work(led):
                rounds.had_work = True
                with suppress(NotLeader, Overloaded, Unavailable, AnchorOutOfRange):  # a later round tries again
                    self._propose(rounds, led)

    def _propose(self, rounds: _Rounds, led: LedGroup) -> None:
        group = led.replica.group
        for command, rows in rounds.chore.commands(led):
            if rows:  # a group that has only logged its time keeps its place
                rounds.served_at[group] = led.now
            outcome = self._proposals.propose(group, command, led.log_time_ms, rows or 1)
            rounds.pending.append(group)
            outcome.add_done_callback(partial(rounds.end_command, group))
