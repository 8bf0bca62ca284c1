"""Finds out which reads of a leader are large, and stops some of them if too many run at once (P13).

Nobody knows the work of a query in advance, so the leader counts the slices of each read. A read that exceeds the
`small_slices` of its budget is *large*. If forty new reads each took that many first, small ones would wait for all of
them. So while reads compete, it is enough that a read is likely to exceed them (forecasts.py).

All reads advance in the order of read_order.py. But each keeps its slot, and forty large ones would leave none for
small reads. A leader with too many therefore stops the younger ones. Their gateways let them wait for a turn, and then
ask again with a budget that forbids stopping (query/large_queries.py).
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
"""A read that has paused and is not yet large is *undecided*. With more of them, the leader acts on forecasts."""

NEVER_STOPPED = 2
"""A large read goes on if fewer others are older or have a turn. One or two callers thus never repeat work."""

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
        """How many reads take precedence: the older ones, and unless it is the oldest, those that can't be stopped."""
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
        self.is_foreseeable = True  # a forecast judges the plan, so not while a read looks for or takes another way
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
        # Reads that no gateway weighs, such as those of transactions, can't be stopped either, but have no start time.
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
