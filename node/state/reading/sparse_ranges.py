"""Finds the first keys of many ranges of one index. If the index is small, one scan replaces the seeks.

A feed of 2,000 authors has 2,000 ranges in each group, also in a group of a hundred posts.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import compress
from operator import itemgetter

from ..storage.engine import EngineView, KeyRange

RANGES_MIN = 16
"""Fewer ranges than this always get one seek each."""

KEYS_PER_SEEK = 2
"""This many adjacent keys are read and sorted into their ranges in less than the time of a seek."""

FAILURES_AHEAD_MAX = 4
"""Once the scans that found too many entries outnumber the others by this much, only seeks are used."""

_start_of = itemgetter(0)


class SparseRanges:
    """Reads the ranges of one page. `seeks` and `keys` count what it has read."""

    def __init__(self, view: EngineView) -> None:
        self._view = view
        self._failures_ahead = 0
        self.seeks = 0
        self.keys = 0

    def first_keys(
        self, begins: Sequence[bytes], ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False
    ) -> dict[tuple[int, int], list[bytes]]:
        """The first keys of each non-empty range under each prefix, by (prefix number, range number). Ranges ascend."""
        found: dict[tuple[int, int], list[bytes]] = {}
        # First try one scan over all ranges of each prefix. One with too many keys is dense: a seek per range.
        dense: Sequence[int] = range(len(begins))
        if len(ranges) >= RANGES_MIN and self._failures_ahead < FAILURES_AHEAD_MAX:
            dense = []
            keys_max = KEYS_PER_SEEK * len(ranges)
            spans = self._scan([(each + ranges[0][0], each + ranges[-1][1]) for each in begins], keys_max + 1, reverse)
            for place, keys in enumerate(spans):
                self._failures_ahead += 1 if len(keys) > keys_max else -1
                if len(keys) > keys_max:
                    dense = [*dense, place]
                    continue
                for key in keys:
                    rest = key[len(begins[place]) :]
                    if rest < ranges[within := bisect_right(ranges, rest, key=_start_of) - 1][1]:
                        found.setdefault((place, within), []).append(key)
            found = {places: keys[:limit] for places, keys in found.items()}
        stored = [(begins[place] + start, begins[place] + end) for place in dense for start, end in ranges]
        scans = self._scan(stored, limit, reverse) if stored else []
        for number in compress(range(len(scans)), scans):
            found[dense[number // len(ranges)], number % len(ranges)] = scans[number]
        return found

    def _scan(self, ranges: Sequence[KeyRange], limit: int, reverse: bool) -> list[list[bytes]]:
        scans = self._view.scan_keys(ranges, limit=limit, reverse=reverse)
        self.seeks += len(ranges)
        self.keys += sum(map(len, scans))
        return scans
