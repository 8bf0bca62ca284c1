"""Reads several ranges of a compound index as one, in the order of the fields after those in which they differ.

The pairs of such a query lack these leading fields, in its bounds and in its answer. So gateways merge and page them
like any others. For example, `city in (a, b)` on an index of (city, age) has two ranges (*strands*), merged by age.
The ranges may also be those of united indexes. A page token still holds a single position. See
docs/reference/query-planning.md#large-in-lists-and-feeds.
"""

from bisect import insort
from collections.abc import Sequence
from operator import itemgetter
from typing import NamedTuple

from ringhold.core.language.slicing import Sliced, per_slice

from ..statemachine.query_spec import QuerySpec
from ..storage.engine import EngineView
from ..storage.keyspace import PREFIX_BYTES, Bounds, Kind, bounds_after, escape, leading_fields, prefix
from .queries import PAIR_WORK, SEEK_WORK, FoundPairs, GroupPair, selected_by_key
from .sparse_ranges import SparseRanges
from .united_indexes import BranchOrder

HEADS_MAX = 1_024
"""The pairs that a query keeps (P12). More than a page has, because beyond them it must seek in all ranges again."""

CHUNK_MAX = 32
"""A range that keeps coming first is read in chunks that double up to this size."""

SEEKS_PER_PAGE_MAX = 50_000
"""After this many seeks, a page ends early rather than seek in all ranges again."""

_pair_of = itemgetter(0)


class Strand(NamedTuple):
    """One of the merged ranges. An entry is `before` and a rest within `rests`; `order` turns a rest into a pair."""

    before: bytes
    rests: Bounds
    order: BranchOrder | None


class Head(NamedTuple):
    """A pair that was read ahead. If it is the last of its strand, `chunk` more must be read next; else that is 0."""

    pair: bytes
    group: int
    strand: Strand
    chunk: int


class MergedRanges:
    """A k-way merge for one page. It seeks once in each range of each group, and reads on in those that come first."""

    def __init__(self, *, view: EngineView, groups: Sequence[int], spec: QuerySpec) -> None:
        self._reader = SparseRanges(view)
        self._groups = groups
        self._source = spec.source
        self._first_chunk = min(CHUNK_MAX, 1 + 2 * spec.limits.matches_max // (len(groups) * len(spec.source.ranges)))
        self._heads: list[Head] = []
        """The pairs read ahead, in ascending order. With their strands they have all pairs up to `_horizon`."""
        self._horizon = b""
        """The pair beyond which heads were dropped. Empty if none was."""
        self._wanted = spec.source.bounds
        self._has_begun = False
        self._last = b""

    def next_pairs(self, spec: QuerySpec) -> Sliced[FoundPairs]:
        """The next pairs by the test and the limits of `spec`, like `first_pairs`. Each call continues the last one."""
        if not self._has_begun:
            self._has_begun = True
            yield from self._seek_all()
        descending = self._source.descending
        found: list[GroupPair] = []
        skipped = 0
        while len(found) <= spec.limits.matches_max and (self._heads or self._horizon):
            if not self._heads:
                if self._reader.seeks >= SEEKS_PER_PAGE_MAX:
                    return FoundPairs(found, len(found) + skipped, self._horizon)
                self._wanted = bounds_after(self._source.bounds, self._horizon, descending=descending)
                self._horizon = b""
                yield from self._seek_all()
                continue
            pair, group, strand, chunk = self._heads.pop(-1 if descending else 0)
            if chunk:
                rest = bounds_after(self._wanted, pair, descending=descending)
                yield from self._read([strand], [group], rest, chunk)
            if pair == self._last:  # a record that has several of the leading values has the same pair in their ranges
                continue
            self._last = pair
            if selected_by_key([pair], 0, spec):
                found.append((pair, group))
            elif (skipped := skipped + 1) >= spec.limits.examined_max:
                return FoundPairs(found, len(found) + skipped, pair)
        return FoundPairs(found, len(found) + skipped)

    def _seek_all(self) -> Sliced[None]:
        ranges = [each for each in self._source.ranges if each.start < each.end]
        for some in self._source.portions_of(ranges, per_slice(SEEK_WORK)):
            strands = list(map(self._strand_of, some))
            yield len(strands) * SEEK_WORK
            yield from self._read(strands, self._groups, self._wanted, self._first_chunk)

    def _strand_of(self, bounds: Bounds) -> Strand:
        source = self._source
        start, end = bounds
        if source.united:
            # The first byte numbers the branch.
            order = BranchOrder(source.united[start[0] - 1], start[:1], source.order_fields)
            start, end = start[1:], end[1:]
            index, leading = order.branch.index, order.leading(start)
        else:
            order, index, leading = None, source.index, leading_fields(start, source.merged_fields)
        # A range that has all rests ends behind its leading fields. No rest begins with two such bytes.
        last = end[len(leading) :] if end.startswith(leading) else b"\xff\xff"
        return Strand(escape(index.encode()) + leading, Bounds(start[len(leading) :], last), order)

    def _read(self, strands: Sequence[Strand], groups: Sequence[int], wanted: Bounds, chunk: int) -> Sliced[None]:
        """Adds the first `wanted` pairs of each strand in each group to the heads."""
        within = {bounds: strand for strand in strands if (bounds := _entries_within(strand, wanted))}
        ranges = list(within)
        reader = self._reader
        step = per_slice(SEEK_WORK * max(1, len(ranges)))
        for first in range(0, len(groups) if ranges else 0, step):
            seeks_before, keys_before = reader.seeks, reader.keys
            begins = [prefix(Kind.INDEX, group) for group in groups[first : first + step]]
            found = reader.first_keys(begins, ranges, limit=chunk, reverse=self._source.descending)
            for (group_place, range_place), keys in found.items():
                self._add_heads(within[ranges[range_place]], groups[first + group_place], keys, chunk)
            if len(self._heads) > HEADS_MAX:
                self._drop_last_heads()
            yield (reader.seeks - seeks_before) * SEEK_WORK + (reader.keys - keys_before) * 4 * PAIR_WORK

    def _add_heads(self, strand: Strand, group: int, keys: Sequence[bytes], chunk: int) -> None:
        for number, key in enumerate(keys, 1):
            rest = key[PREFIX_BYTES + len(strand.before) :]
            pair = rest if strand.order is None else strand.order.pair_of(rest)
            next_chunk = min(2 * chunk, CHUNK_MAX) if number == chunk else 0
            insort(self._heads, Head(pair, group, strand, next_chunk), key=_pair_of)

    def _drop_last_heads(self) -> None:
        if self._source.descending:
            del self._heads[:-HEADS_MAX]
            self._horizon = self._heads[0].pair
            self._wanted = Bounds(self._horizon, self._wanted.end)
        else:
            del self._heads[HEADS_MAX:]
            self._horizon = self._heads[-1].pair
            self._wanted = Bounds(self._wanted.start, self._horizon + b"\x00")


def _entries_within(strand: Strand, wanted: Bounds) -> Bounds | None:
    """The index entries of a strand whose pairs are wanted. None if there can be none."""
    start, end = wanted
    if strand.order is not None:
        start = strand.order.rest_at(start)
        end = end and strand.order.rest_at(end)
    start = max(start, strand.rests.start)
    end = min(end, strand.rests.end) if end else strand.rests.end
    return Bounds(strand.before + start, strand.before + end) if start < end else None
