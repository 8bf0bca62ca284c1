"""Finds out which reads of a leader are large, and stops some of them if too many run at once (P13).

Nobody knows the work of a query in advance, so the leader counts the slices of each read. A read that exceeds the
`small_slices` of its budget is *large*. If forty new reads each took that many first, small ones would wait for all of
them. So while reads compete, it is enough that a read is likely to exceed them (forecasts.py).

Large reads that share the CPU all end late, so only the oldest two advance, and the others are *held*. A held read
keeps its slot, and forty of them would leave none for small reads. The leader therefore stops the younger ones. Their
gateways let them wait for a turn, and then ask again with a budget that forbids stopping (query/large_queries.py).

A stopped read has worked in vain. So none is stopped while all are still quick, and the oldest never is.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from math import inf

from ...statemachine.query_spec import QuerySpec
from ...storage.engine import EngineView
from ..large_queries import ReadStopped
from .forecasts import Forecast
from .prefetching import Pause

UNDECIDED_MAX = 2
"""A read that has paused and is not yet large is *undecided*. With more of them, the leader acts on forecasts."""

ADVANCING_MAX = 2
"""How many large reads advance at once. With two, a huge one does not block the others."""

STALLED_S = 0.1
"""A read that has taken no slice for this long holds back no other. It may be a suspended sort, or wait for a permit
that a held read has."""

NEVER_STOPPED = 2
"""A large read goes on if fewer others are older or have a turn. One or two callers thus never repeat work."""

LARGE_READS_MAX = 16
"""Half of the slots, so that small reads get the rest. A leader is *crowded* if it has more large reads than this, or
if they have together taken more than `joint_slices_max`. It then stops all that it may."""

CROWDED_S = 1.0
"""How long a leader stays crowded. Otherwise the rest of a burst would take the places of those that it has stopped."""

HUGE_SHARE = 0.2
"""Beside a read that has taken this share of `joint_slices_max`, others are stopped at once. They would soon crowd the
leader, and then lose more work."""


class LargeReads:
    """The large reads that are running on one leader, and the number of undecided ones."""

    def __init__(self) -> None:
        self._reads: list[MeteredRead] = []  # in the order in which they became large
        self.undecided = 0
        self._crowded_until = -inf
        self._one_has_ended = asyncio.Event()

    def add(self, read: "MeteredRead") -> None:
        self._reads.append(read)

    def remove(self, read: "MeteredRead") -> None:
        self._reads.remove(read)
        if self._reads:
            self._one_has_ended.set()
            self._one_has_ended = asyncio.Event()

    def needs_forecasts(self) -> bool:
        """Whether so many reads compete that a wrong forecast costs less than waiting for the proof."""
        return self.undecided > UNDECIDED_MAX or asyncio.get_running_loop().time() < self._crowded_until

    async def hold(self, read: "MeteredRead") -> None:
        """Return when the read may take its next slice. Raises ReadStopped."""
        now = asyncio.get_running_loop().time
        while not self._must_stop(read):
            if not self._is_behind_others(read, now()):
                read.advanced_at = now()
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(STALLED_S):
                    await self._one_has_ended.wait()
        raise ReadStopped

    def _is_behind_others(self, read: "MeteredRead", now: float) -> bool:
        older = self._reads[: self._reads.index(read)]
        return len([each for each in older if now < each.advanced_at + STALLED_S]) >= ADVANCING_MAX

    def _must_stop(self, read: "MeteredRead") -> bool:
        joint_max = read.budget.joint_slices_max
        if joint_max is None or self._rank_of(read) < NEVER_STOPPED:
            return False
        now, slices = asyncio.get_running_loop().time(), [each.slices for each in self._reads]
        if len(slices) > LARGE_READS_MAX or sum(slices) > joint_max:
            self._crowded_until = now + CROWDED_S
        return now < self._crowded_until or max(slices) > HUGE_SHARE * joint_max

    def _rank_of(self, read: "MeteredRead") -> int:
        """How many reads take precedence: the older ones, and unless it is the oldest, those that can't be stopped."""
        older = self._reads.index(read)
        if not older:
            return 0
        return older + sum([each.budget.joint_slices_max is None for each in self._reads[older:]])


class MeteredRead:
    """Counts the slices of one read, which pauses through `pause`. It must `end`, whatever happens."""

    __slots__ = ("_forecast", "_is_large", "_large_reads", "_pause", "_read", "advanced_at", "budget", "slices")

    def __init__(
        self, *, large_reads: LargeReads, view: EngineView, groups: Sequence[int], spec: QuerySpec, pause: Pause
    ) -> None:
        self.budget = spec.budget
        self.slices = 0
        self.advanced_at = -inf
        self._large_reads = large_reads
        self._read = view, groups, spec
        self._forecast: Forecast | None = None  # most reads need none
        self._pause = pause
        self._is_large = False

    async def pause(self) -> None:
        """Wait for the next slice. Raises ReadStopped."""
        budget = self.budget
        if not self.slices:
            self._large_reads.undecided += 1
        self.slices += 1
        if not self._is_large and (self.slices > budget.small_slices or self._is_foreseen_as_large()):
            self._is_large = True
            self._large_reads.undecided -= 1
            self._large_reads.add(self)
            if budget.on_large is not None:
                budget.on_large()
        if self._is_large:
            await self._large_reads.hold(self)
        if budget.wait_until_wanted is not None:
            await budget.wait_until_wanted()
        await self._pause()

    def end(self) -> None:
        if self._is_large:
            self._large_reads.remove(self)
        elif self.slices:
            self._large_reads.undecided -= 1

    def _is_foreseen_as_large(self) -> bool:
        if not self._large_reads.needs_forecasts():
            return False
        if self._forecast is None:
            view, groups, spec = self._read
            self._forecast = Forecast(view=view, groups=groups, spec=spec)
        return self._forecast.exceeds(self.budget.small_slices)
