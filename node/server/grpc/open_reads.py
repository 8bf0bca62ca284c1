"""Ends clients' streams on `grpc.aio` when their half-sent requests may be what fills the memory (P12).

A stream of watches waits for its next request for as long as it lasts, so `Arrivals` can't hold it to a few places.
Meanwhile gRPC accepts a whole message, and tells nobody of one that is unfinished. Only the process's size shows it.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable

from ....api.errors import Overloaded, Reason
from ...runtime.reclaiming import reclaim
from .arrivals import Arrival

CHECK_INTERVAL_S = 0.025
"""Higher: the process grows for longer before it is noticed, by up to a gigabyte per second."""

PAUSE_S = 0.5
"""For this long only `spared_max` streams may read, so that the process's size without the others can be measured."""

SHORT_RATIO = 0.75
"""The heaviest legal loads stay just below this share of the budget. The rest is for what arrives unnoticed."""

GROWTH_RATIO = 1 / 16
"""By this share of the budget the process must grow before streams are ended again. Otherwise a node that is too large
for other reasons would serve no watches."""


class OpenReads:
    """The streams that wait for a request. The budget has room for the largest messages of `spared_max` of them."""

    def __init__(self, *, spared_max: int, budget_bytes: int, measure: Callable[[], int | None]) -> None:
        self._spared_max = spared_max
        self._budget_bytes = budget_bytes
        self._measure = measure
        self._reading: dict[Arrival, None] = {}
        self._lowest_bytes = 0
        """The smallest size of the process since streams were last ended."""
        self._is_checking = False
        self._is_paused = False

    def begin(self, arrival: Arrival) -> None:
        if self._is_paused and len(self._reading) >= self._spared_max:
            arrival.refuse(short_of_memory())
            return
        self._reading[arrival] = None
        arrival.start_receiving()
        if not self._is_checking and len(self._reading) > self._spared_max:
            self._check()

    def end(self, arrival: Arrival) -> None:
        self._reading.pop(arrival, None)

    def _check(self) -> None:
        resident, loop = self._measure(), asyncio.get_running_loop()
        self._is_checking = resident is not None and len(self._reading) > self._spared_max
        if resident is None or not self._is_checking:
            return
        self._lowest_bytes = min(self._lowest_bytes, resident)
        if resident <= max(self._budget_bytes * SHORT_RATIO, self._lowest_bytes + self._budget_bytes * GROWTH_RATIO):
            loop.call_later(CHECK_INTERVAL_S, self._check)
            return
        by_caller = defaultdict(list)
        for arrival in self._reading:
            by_caller[arrival.caller()].append(arrival)
        # Which stream holds the bytes is unknown. Ringhold's clients use one each, so those with few are spared.
        in_order = [arrival for own in sorted(by_caller.values(), key=len) for arrival in own]
        for arrival in in_order[self._spared_max :]:
            self.end(arrival)
            arrival.refuse(short_of_memory())
        self._is_paused = True
        loop.call_later(PAUSE_S, self._resume)

    def _resume(self) -> None:
        reclaim()
        self._lowest_bytes = self._measure() or 0
        self._is_paused = self._is_checking = False


def short_of_memory() -> Overloaded:
    text = "this node is short of memory; continue from the last token"
    return Overloaded(Reason.OVERLOADED, text, {"retry_after_ms": str(int(1000 * PAUSE_S))})
