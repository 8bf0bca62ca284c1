"""Finds the most frequent items of the recent past, in bounded memory. Pure.

This is the summary of Misra and Gries (1982). When it is full it subtracts the median from all counts, so that an item
costs constant time on average (Anderson et al., "A High-Performance Algorithm for Identifying Frequent Items in Data
Streams", 2017). It underestimates, by at most 2 / ITEMS_MAX of the total.
"""

from collections import Counter
from collections.abc import Hashable
from statistics import median_low

ITEMS_MAX = 256
WINDOW_S = 10.0
"""Rates cover the current window and the one before."""


class HeavyHitters[Counted: Hashable]:
    """Estimates the rates of the most frequent items.

    >>> seen = HeavyHitters(now=0.0)
    >>> for number in range(3_000):
    ...     seen.add("hot" if number % 3 == 0 else number, 1, 1, now=number / 300)
    >>> seen.rates(now=10.0)[0], seen.rates(now=20.0)
    (('hot', 99.3), [])
    """

    def __init__(self, now: float) -> None:
        self._current: dict[Counted, int] = {}
        self._previous: dict[Counted, int] = {}
        self._covered_from = self._current_from = now

    def add(self, item: Counted, seen: int, weight: int, now: float) -> None:
        """Count a sample of `seen` occurrences, which stands for `weight` times as many.

        The first sample of an item has no weight. Otherwise each item that is sampled by chance would seem frequent.
        """
        self._advance(now)
        counts = self._current
        counts[item] = counts.get(item, 0) + seen * (weight if item in counts or item in self._previous else 1)
        if len(counts) > ITEMS_MAX:
            middle = median_low(counts.values())
            self._current = {each: count - middle for each, count in counts.items() if count > middle}

    def rates(self, now: float) -> list[tuple[Counted, float]]:
        """The items and their occurrences per second, the most frequent first."""
        self._advance(now)
        seconds = max(1.0, now - self._covered_from)
        counts = Counter(self._previous) + Counter(self._current)
        return [(item, count / seconds) for item, count in counts.most_common()]

    def _advance(self, now: float) -> None:
        """Begin a new window if the current one is over. After two or more, the previous one is empty too."""
        if passed := int((now - self._current_from) / WINDOW_S):
            self._previous, self._current = self._current if passed == 1 else {}, {}
            self._current_from += passed * WINDOW_S
            self._covered_from = self._current_from - WINDOW_S
