"""Finds out which reads of a leader are large, and stops some of them if too many run at once (P13).

A *read* is one leader's part of a query. Nobody knows its work in advance, so the leader counts the slices that it has
taken. The gateway gives each read a budget, and a read that exceeds the budget's `small_slices` is *large*. If forty
new reads each had to take that many slices to prove that, small reads would wait for all of them. So while several
reads compete, the leader also counts a read as large if a forecast says that it will be (forecasts.py).

A running read keeps one of the leader's 32 slots, so forty large ones would leave none for small reads. A leader with
too many large reads therefore stops the younger ones. The gateway of a stopped read puts its query into a queue of
large queries. When the query gets its turn there, the gateway sends it again, with a budget that forbids stopping
(query/large_queries.py). read_order.py decides which of the running reads takes the next slice.
"""

import asyncio
from collections.abc import Sequence
from math import inf

from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.engine import EngineView

from ..large_queries import ReadStopped
from .forecasts import Forecast
from .prefetching import Pause
from .read_order import ReadOrder

UNDECIDED_MAX = 2
"""A read that has paused but is not yet large is *undecided*. With more such reads, the leader uses forecasts."""

NEVER_STOPPED = 2
"""A crowded leader lets this many large reads go on, so that one or two callers never have to repeat their work."""

LARGE_READS_MAX = 24
"""Three quarters of the slots, so that small reads get the rest. A leader is *crowded* if it has more large reads than
this. It then stops all that it may. Lower: queries of a middle size are stopped too, and queue behind long ones."""

CROWDED_S = 5.0
"""How long a leader stays crowded. Otherwise the rest of a flood would take the places of those that it has stopped.
Lower: a lasting flood fills the leader more often, with reads that never finish. Higher: after a burst, queries of a
middle size queue behind long ones for longer."""


class LargeReads:
    """The large reads that are running on one leader, and the number of undecided ones."""

    def __init__(self) -> None:
        self._reads: list[MeteredRead] = []  # in the order in which they became large
        self.undecided = 0
        self._crowded_until = -inf

    def add(self, read: "MeteredRead") -> None:
        self._reads.append(read)

    def remove(self, read: "MeteredRead") -> None:
        self._reads.remove(read)

    def needs_forecasts(self) -> bool:
        """Whether so many reads compete that a wrong forecast costs less than waiting for the proof."""
        return self.undecided > UNDECIDED_MAX or asyncio.get_running_loop().time() < self._crowded_until

    def must_stop(self, read: "MeteredRead") -> bool:
        now = asyncio.get_running_loop().time()
        if len(self._reads) > LARGE_READS_MAX:
            self._crowded_until = now + CROWDED_S
        return now < self._crowded_until and read.budget.may_stop and self._rank_of(read) >= NEVER_STOPPED

    def _rank_of(self, read: "MeteredRead") -> int:
        """How many large reads come before this one. The oldest always comes first.

        Any other read comes after the older reads, and also after the younger ones that may not be stopped.
        """
        older = self._reads.index(read)
        if not older:
            return 0
        return older + sum([not each.budget.may_stop for each in self._reads[older:]])


class MeteredRead:
    """Counts the slices of one read, which pauses through `pause`. It must `end`, whatever happens."""

    __slots__ = (
        "_forecast",
        "_is_large",
        "_large_reads",
        "_order",
        "_pause",
        "_read",
        "arrived_at",
        "began_at",
        "budget",
        "is_foreseeable",
        "slices",
    )

    def __init__(
        self,
        *,
        large_reads: LargeReads,
        order: ReadOrder,
        view: EngineView,
        groups: Sequence[int],
        spec: QuerySpec,
        pause: Pause,
    ) -> None:
        self.budget = spec.budget
        self.slices = 0
        self.is_foreseeable = True
        """False while the read tries or uses another index than the planned one, which is all that a forecast knows."""
        self.began_at = spec.budget.began_at
        self.arrived_at = inf  # most reads never pause, and need not read the clock
        self._order = order
        self._large_reads = large_reads
        self._read = view, groups, spec
        self._forecast: Forecast | None = None  # most reads need none
        self._pause = pause
        self._is_large = False

    @property
    def is_known_large(self) -> bool:
        """Whether the query has come through its gateway's queue of large queries, so that it may not be stopped.

        The read of a transaction may not be stopped either, however small it is. Its budget differs in having no
        `began_at`.
        """
        return not self.budget.may_stop and self.began_at != 0

    async def pause(self) -> None:
        """Wait for the next slice. Raises ReadStopped."""
        budget = self.budget
        if not self.slices:
            self.arrived_at = asyncio.get_running_loop().time()
            self._large_reads.undecided += 1
        self.slices += 1
        if not self._is_large and (self.slices > budget.small_slices or self._is_foreseen_as_large()):
            self._is_large = True
            self._large_reads.undecided -= 1
            self._large_reads.add(self)
            if budget.on_large is not None:
                budget.on_large()
        if self._is_large and self._large_reads.must_stop(self):
            raise ReadStopped
        if budget.wait_until_wanted is not None:
            await budget.wait_until_wanted()
        await self._order.wait(self, self._pause)

    def end(self) -> None:
        if self._is_large:
            self._large_reads.remove(self)
        elif self.slices:
            self._large_reads.undecided -= 1

    def _is_foreseen_as_large(self) -> bool:
        if not (self.is_foreseeable and self._large_reads.needs_forecasts()):
            return False
        if self._forecast is None:
            view, groups, spec = self._read
            self._forecast = Forecast(view=view, groups=groups, spec=spec)
        return self._forecast.exceeds(self.budget.small_slices)
