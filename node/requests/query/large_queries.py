"""Moves a query that turns out to be large to the lane of large lookups, so that small ones need not wait (P13).

A query begins in the lane of queries, and each leader counts the slices of its read (leader/large_reads.py). Then:

* A small read just ends. That is the usual case.
* A large read goes on if the leader has room for it. The query only leaves its lane, and loses no work.
* Otherwise the leader stops it. The query waits for a *turn* in the large lane, and then repeats the read, which is
  not stopped again.

The gateway remembers which queries were stopped. While the large lane is busy, they wait for a turn before they read,
so a refusal wastes no work.

No result depends on any of this. See docs/internals/query-execution.md.
"""

import asyncio
from collections.abc import Sequence
from typing import Protocol

from ringhold.api.limits import KIB
from ringhold.core.language.slicing import per_slice

from ...state.statemachine.query_spec import SMALL_QUERY_MAX, QuerySpec, ReadBudget

SMALL_READ_MIN = 10
"""The leaders share SMALL_QUERY_MAX in proportion to their groups. Each gets at least this many slices, because
matches can be spread unevenly."""

GROUP_WORK = 2 * KIB
"""A small read gets this much more work for each of its groups, in which it must seek."""

REMEMBERED_MAX = 4_096
"""The size at which the memory of large queries is cleared. Each of them then begins as a small one, once."""


class ReadStopped(Exception):
    """A leader has given up a large read, because others are running. It must wait for a turn, and start over."""


class NoTurn(Exception):
    """A read has waited for a turn for as long as it may."""


class LargeLaneEntry(Protocol):
    """The way of one request into the lane of large lookups (`LaneChange` in server/admission/)."""

    @property
    def is_busy(self) -> bool:
        """Whether any request runs or waits in the lane."""

    async def move(self) -> None:
        """Return when the request has a turn. Raises RingholdError if it is refused, or its caller has gone."""

    def step_aside(self) -> None:
        """Give up the place among the small queries, but keep running. Does nothing after `move` or at the end."""


class QueryWeight:
    """Tracks how large the query of one request is. `known_large` is the gateway's memory of large queries.

    A request may make several reads, as for an offset. Their work adds up, and the first one identifies the query.
    """

    __slots__ = ("_began_at", "_first_read", "_has_turn", "_heaviest", "_known_large", "_lane", "_weight")

    def __init__(self, *, lane: LargeLaneEntry, known_large: set[int], began_at: float) -> None:
        self._lane = lane
        self._known_large = known_large
        self._began_at = began_at
        self._first_read: tuple[QuerySpec, Sequence[int]] | None = None
        self._has_turn = False
        self._weight = 0.0  # of the reads that have ended, as a multiple of the largest small query
        self._heaviest = 0.0  # the largest weight that a leader has reported for the current read

    async def begin_read(self, spec: QuerySpec, groups: Sequence[int], wait_s_max: float | None = None) -> None:
        """Wait for a turn, if a read of `spec` needs one. The read must use `budget` and `record` for each leader.

        Raises NoTurn if none comes within `wait_s_max`. The request must then end without another read.
        """
        if self._first_read is None:
            self._first_read = spec, groups
            is_large = bool(self._known_large) and self._identity() in self._known_large
        else:
            is_large = self._weight > 1
        if is_large and not self._has_turn and self._lane.is_busy:
            await self._wait_for_turn(wait_s_max)

    async def wait_to_repeat(self, wait_s_max: float | None = None) -> None:
        """After ReadStopped, wait for the turn with which the read is repeated. Raises as `begin_read`."""
        if len(self._known_large) >= REMEMBERED_MAX:
            self._known_large.clear()
        self._known_large.add(self._identity())
        await self._wait_for_turn(wait_s_max)

    def end_read(self) -> None:
        self._weight += self._heaviest
        self._heaviest = 0.0
        if self._has_turn and self._weight <= 1:  # it has shrunk, or a leader's forecast was wrong
            self._known_large.discard(self._identity())

    def budget(self, groups: int, groups_in_all: int) -> ReadBudget:
        """The budget of the leader that reads `groups` of the query's `groups_in_all` groups."""
        small_slices = max(SMALL_READ_MIN, SMALL_QUERY_MAX * groups // groups_in_all)
        small_slices += groups // per_slice(GROUP_WORK)
        if self._has_turn:
            return ReadBudget(small_slices, self._began_at)
        return ReadBudget(small_slices, self._began_at, may_stop=True, on_large=self._lane.step_aside)

    def record(self, slices: int, groups: int, groups_in_all: int) -> None:
        """Note how many slices a leader has taken."""
        if slices:
            self._heaviest = max(self._heaviest, slices / self.budget(groups, groups_in_all).small_slices)

    async def _wait_for_turn(self, wait_s_max: float | None) -> None:
        try:
            async with asyncio.timeout(wait_s_max) as waiting:
                await self._lane.move()
        except TimeoutError as error:
            if waiting.expired():
                raise NoTurn from error
            raise
        self._has_turn = True

    def _identity(self) -> int:
        """A hash of what decides the work of the first read. It omits the id of a sort, which differs for each call."""
        assert self._first_read is not None, "a read has begun"
        spec, groups = self._first_read
        source, test, result = spec.source, spec.test, spec.result
        read = source.index, source.bounds, source.descending, tuple(source.ranges), tuple(groups)
        tested = test.filter and test.filter.text, tuple(map(tuple, test.where)), test.key_prefixes, test.hash_tag
        returned = spec.limits.matches_max, result.with_records, result.count_only, result.sorting is None
        return hash((read, tested, returned))
