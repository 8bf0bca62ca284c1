"""Counts durations in fixed buckets, for the metrics. It is cheap enough for every request. Pure."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

BOUNDS_S = (0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The upper bounds of the buckets. All nodes and releases must have the same, or their counts can't be added."""


class Histogram:
    """Durations in buckets. `counts` has one count for each of `BOUNDS_S`, and a last one for longer durations."""

    __slots__ = ("counts", "sum_s")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds


def quantile_s(counts: Sequence[int], share: float) -> float | None:
    """Estimate a quantile as `histogram_quantile` of Prometheus does. None if nothing was counted.

    `counts` are those of a histogram, or sums or differences of them.

    >>> quantile_s([0, 0, 0, 0, 0, 0, 4], 0.5), quantile_s([0] * 16 + [1], 0.5), quantile_s([0, 0], 0.5)
    (0.0075, 10.0, None)
    """
    summed = list(accumulate(counts))
    if not (rank := share * summed[-1]):
        return None
    bucket = bisect_left(summed, rank)
    if bucket == len(BOUNDS_S):
        return BOUNDS_S[-1]
    lower_s, upper_s = BOUNDS_S[bucket - 1] if bucket else 0.0, BOUNDS_S[bucket]
    return upper_s - (upper_s - lower_s) * (summed[bucket] - rank) / counts[bucket]
