"""The sizes of the entries of a log, in a few KiB of memory however long the log is."""

from array import array
from bisect import bisect_left, bisect_right

SPANS_MAX = 1_024
EXACT_SPANS = 256
"""The newest spans, which are never merged."""

MERGED_SHARE = 64
"""A merged span has at most 1/64 of the entries and of their bytes, so at most 4 * 64 merged spans remain."""


class EntrySizes:
    """Spans of consecutive entries, each with its size. A span is one entry, until there are too many of them.

    Within a longer span the entries count as equally large.

    >>> sizes = EntrySizes(5)
    >>> sizes.add(100, count=10)
    >>> sizes.add(7)
    >>> sizes.total, sizes.before(8), sizes.index_after(31)
    (107, 30, 9)
    """

    def __init__(self, first: int) -> None:
        # Where each span begins, and where the last one ends: as an index, and in bytes from an arbitrary origin.
        self._indexes = array("Q", [first])
        self._offsets = array("Q", [0])

    @property
    def total(self) -> int:
        return self._offsets[-1] - self._offsets[0]

    def add(self, size: int, count: int = 1) -> None:
        """Appends `count` entries with `size` bytes in all."""
        indexes, offsets = self._indexes, self._offsets
        indexes.append(indexes[-1] + count)
        offsets.append(offsets[-1] + size)
        if len(indexes) > SPANS_MAX:
            self._merge()

    def _merge(self) -> None:
        indexes, offsets = self._indexes, self._offsets
        entries_max, bytes_max = (indexes[-1] - indexes[0]) // MERGED_SHARE, self.total // MERGED_SHARE
        end, kept = len(indexes) - EXACT_SPANS, 0  # boundaries before `end` may go; `kept` is the last that stays
        for position in range(1, end):
            if indexes[position + 1] - indexes[kept] > entries_max or offsets[position + 1] - offsets[kept] > bytes_max:
                kept += 1
                indexes[kept], offsets[kept] = indexes[position], offsets[position]
        del indexes[kept + 1 : end], offsets[kept + 1 : end]

    def before(self, index: int) -> int:
        """The size of the entries before `index`."""
        return interpolate(self._indexes, self._offsets, index) - self._offsets[0]

    def is_exact_before(self, index: int) -> bool:
        """Whether each entry before `index` is a span of its own."""
        count = index - self._indexes[0]
        return count < len(self._indexes) and self._indexes[count] == index

    def index_after(self, size: int) -> int:
        """The first index before which there are `size` bytes."""
        if size <= 0:
            return self._indexes[0]
        return interpolate(self._offsets, self._indexes, self._offsets[0] + size - 1) + 1

    def spans_before(self, index: int) -> list[tuple[int, int]]:
        """Size and count, as `add` takes them, for the entries before `index`."""
        last = bisect_left(self._indexes, index)
        indexes = [*self._indexes[:last], index]
        offsets = [*self._offsets[:last], self._offsets[0] + self.before(index)]
        return [(offsets[each + 1] - offsets[each], indexes[each + 1] - indexes[each]) for each in range(last)]

    def remove_before(self, index: int) -> None:
        offset = interpolate(self._indexes, self._offsets, index)
        position = bisect_right(self._indexes, index) - 1
        del self._indexes[:position], self._offsets[:position]
        self._indexes[0], self._offsets[0] = index, offset

    def remove_from(self, index: int) -> None:
        offset = interpolate(self._indexes, self._offsets, index)
        position = bisect_left(self._indexes, index)
        del self._indexes[position + 1 :], self._offsets[position + 1 :]
        self._indexes[-1], self._offsets[-1] = index, offset


def interpolate(xs: "array[int]", ys: "array[int]", x: int) -> int:
    """The value at `x` of the line through these ascending points, rounded down. It is level beyond both ends."""
    right = bisect_right(xs, x)
    if right == 0:
        return ys[0]
    if right == len(xs):
        return ys[-1]
    left = right - 1
    return ys[left] + (ys[right] - ys[left]) * (x - xs[left]) // (xs[right] - xs[left])
