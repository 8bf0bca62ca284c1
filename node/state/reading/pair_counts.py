"""Counts the matches of an index query or a scan in the groups of one node, and the entries of all indexes.

A count needs no order across groups, so unlike a page (queries.py, which defines the terms) it merges nothing. It reads
the pairs of one group after the other, chunk by chunk. It tests each chunk, and gives the matches to the group's
*counter*: `Total`, `ByValue` or `ByIndex`. The page ends when its `Budget` is spent, and its result says how far each
group was counted. continued_counts.py keeps a count of several pages correct while writes move records in the index.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from math import ceil
from typing import NamedTuple, Protocol, TypeAlias

from msgspec.structs import replace

from ringhold.core.language.indexes.index_values import COMPOUND, FIELD_END, NULL_FIELD, field_end
from ringhold.core.language.slicing import Sliced, per_slice

from ..statemachine.query_spec import QuerySpec, Source
from ..storage.engine import EngineView, KeyRange
from ..storage.keyspace import PREFIX_BYTES, Bounds, index_prefix, split_component, split_pair
from .queries import (
    LOOKUP_WORK,
    NO_TTL,
    PAIR_WORK,
    SEEK_WORK,
    TESTED_BYTES_PER_PAGE_MAX,
    ReadTimes,
    RowsDamaged,
    matching_entries,
    range_after,
    selected_by_key,
)
from .sparse_ranges import SparseRanges

COUNTED_PAIR_WORK = 32
"""A count that must look into each pair does four times as much."""

PAIRS_PER_SEEK = 16
"""A count takes about as long for the start of a range as for this many pairs."""

COUNTED_SEEKS_MAX = 16_384
"""A page of a count begins no further group after this many seeks."""

INDEX_NAMES_PER_PAGE_MAX = 1_000
"""A count of all indexes, or by value, ends after the slice in which it has met this many names or values."""

Tested: TypeAlias = tuple[list[bytes], list[bytes], int]
"""The stored keys up to where a test has stopped, those of them that match, and the bytes that it has read."""

Matching: TypeAlias = Callable[[int, list[bytes], int], Sliced[Tested]]
"""Tests the records of stored keys in a group, as `matching_entries` does."""


class IndexCount(NamedTuple):
    """The number and the size of entries of an index."""

    name: str
    entries: int
    size: int


class GroupCount(NamedTuple):
    """The number of pairs that were counted in a group. If there may be more, `last` is the last one of them."""

    group: int
    pairs: int
    last: bytes = b""
    indexes: Sequence[IndexCount] = ()
    values: Sequence[tuple[bytes, int]] = ()
    mark: bytes = b""
    """How the next page continues the count (continued_counts.py)."""


class NodeCounts(NamedTuple):
    """The counts of some groups, and the number of pairs that were read for them."""

    counts: list[GroupCount]
    examined: int


class Budget:
    """What one page of a count has used, in all its groups together."""

    def __init__(self, pairs_max: int) -> None:
        self.pairs_left = pairs_max
        self.names = 0
        self.tested_bytes = 0

    def spend(self, pairs: int, names: int, tested_bytes: int) -> None:
        self.pairs_left -= pairs
        self.names += names
        self.tested_bytes += tested_bytes

    def is_spent(self) -> bool:
        return (
            self.pairs_left == 0
            or self.names >= INDEX_NAMES_PER_PAGE_MAX
            or self.tested_bytes >= TESTED_BYTES_PER_PAGE_MAX
        )


class GroupCounter(Protocol):
    """Adds up the matches of one group."""

    def add(self, keys: list[bytes]) -> int:
        """Count the stored keys of some matches. Returns how many new names or values they add to the result.

        Raises RowsDamaged if a key can't be read.
        """

    def result(self, last: bytes = b"") -> GroupCount:
        """The count so far. `last` is the last examined pair if the group may have more."""


class Total:
    """The number of matches."""

    def __init__(self, group: int) -> None:
        self._group = group
        self._matches = 0

    def add(self, keys: list[bytes]) -> int:
        self._matches += len(keys)
        return 0

    def result(self, last: bytes = b"") -> GroupCount:
        return GroupCount(self._group, self._matches, last)


class ByValue:
    """The number of matches, in all and for each value of the counted fields."""

    def __init__(self, spec: QuerySpec, group: int) -> None:
        self._spec = spec
        self._group = group
        self._matches = 0
        self._values: Counter[bytes] = Counter()

    def add(self, keys: list[bytes]) -> int:
        known = len(self._values)
        self._matches += len(keys)
        self._values.update(counted_values(self._group, keys, self._spec))
        return len(self._values) - known

    def result(self, last: bytes = b"") -> GroupCount:
        return GroupCount(self._group, self._matches, last, values=tuple(self._values.items()))


class ByIndex:
    """The number and the size of the entries of each index. It has no total."""

    def __init__(self, group: int) -> None:
        self._group = group
        self._indexes: list[IndexCount] = []

    def add(self, keys: list[bytes]) -> int:
        known = len(self._indexes)
        self._indexes = sum_indexes([*self._indexes, *entry_sizes(self._group, keys)])
        return len(self._indexes) - known

    def result(self, last: bytes = b"") -> GroupCount:
        return GroupCount(self._group, 0, last, indexes=self._indexes or ())


def count_in_slices(
    view: EngineView,
    groups: Sequence[int],
    spec: QuerySpec,
    times: ReadTimes = NO_TTL,
    matching: Matching | None = None,
) -> Sliced[NodeCounts]:
    """Count the pairs of one group after the other.

    Ends when `matches_max` pairs were examined, or after too many seeks, names or tested bytes. Later groups have no
    count.
    """
    assert spec.limits.matches_max > 0, "a count of nothing"
    assert matching or spec.test.filter is None, "the filter would be ignored"
    test = _test_of(spec, matching or partial(matching_entries, view, spec, times))
    new_counter = _counter_of(spec)
    pair_work = _work_per_pair(spec)
    chunk_max = 2 * per_slice(LOOKUP_WORK) if spec.test.where else per_slice(PAIR_WORK)
    parts = spec.source.ranges_in_order() if spec.source.ranges else [spec.source.bounds]
    groups_max = ceil(COUNTED_SEEKS_MAX / max(1, len(parts)))

    budget = Budget(spec.limits.matches_max)
    counts: list[GroupCount] = []
    for group in groups[:groups_max]:
        counter = new_counter(group)
        ranges = yield from _occupied_ranges(view, group, spec.source, parts)
        for chunk in _chunks_of(view, ranges, spec, chunk_max, budget):
            examined, matches, tested_bytes = yield from test(group, chunk, budget.tested_bytes)
            new_names = counter.add(matches)
            budget.spend(len(examined), new_names, tested_bytes)
            # A page can end only at a pair, because the next one continues after it.
            if examined and (len(examined) < len(chunk) or budget.is_spent()):
                counts.append(counter.result(last=examined[-1][spec.source.pair_offset() :]))
                return NodeCounts(counts, spec.limits.matches_max - budget.pairs_left)
            yield (len(chunk) + PAIRS_PER_SEEK) * pair_work
        counts.append(counter.result())
    return NodeCounts(counts, spec.limits.matches_max - budget.pairs_left)


def _counter_of(spec: QuerySpec) -> Callable[[int], GroupCounter]:
    if spec.source.all_indexes:
        return ByIndex
    return partial(ByValue, spec) if spec.result.counted_fields else Total


def _work_per_pair(spec: QuerySpec) -> int:
    looks_into_pairs = spec.result.counted_fields or spec.source.all_indexes or spec.test.hash_tag
    return 4 * COUNTED_PAIR_WORK if looks_into_pairs else COUNTED_PAIR_WORK


def _test_of(spec: QuerySpec, matching: Matching) -> Matching:
    """The whole test of a chunk. `matching` is the part that reads records."""
    if spec.source.all_indexes:
        return _match_all
    if spec.test.hash_tag or spec.test.key_prefixes:
        return partial(_match_selected_keys, spec, matching)
    return matching


def _match_all(_group: int, keys: list[bytes], _tested_bytes: int) -> Sliced[Tested]:
    yield from ()
    return keys, keys, 0


def _match_selected_keys(
    spec: QuerySpec, matching: Matching, group: int, keys: list[bytes], tested_bytes: int
) -> Sliced[Tested]:
    """Test only the records that have the query's prefixes and hash tag. The keys between them count as examined."""
    selected = selected_by_key(keys, spec.source.pair_offset(), spec)
    tested, matches, size = yield from matching(group, selected, tested_bytes)
    examined = keys if len(tested) == len(selected) else keys[: keys.index(tested[-1]) + 1]
    return examined, matches, size


def _chunks_of(
    view: EngineView, ranges: Iterable[KeyRange], spec: QuerySpec, chunk_max: int, budget: Budget
) -> Iterator[list[bytes]]:
    """The stored keys in the ranges, one scan at a time. No chunk exceeds the budget's pairs, and some are empty."""
    for whole in ranges:
        remaining = whole
        while True:
            limit = min(budget.pairs_left, chunk_max)
            (keys,) = view.scan_keys([remaining], limit=limit, reverse=spec.source.descending)
            yield keys
            if len(keys) < limit:
                break
            remaining = range_after(remaining, keys[-1], spec)


def _occupied_ranges(view: EngineView, group: int, source: Source, parts: Sequence[Bounds]) -> Sliced[list[KeyRange]]:
    """The stored ranges of the parts in a group. If there are many, one combined read first drops the empty ones."""
    count = per_slice(SEEK_WORK)
    if len(parts) <= count or not source.index or source.descending or not all(end for _, end in parts):
        return [each for bounds in parts for each in replace(source, bounds=bounds).stored_ranges([group])]
    begin = index_prefix(group, source.index)
    reader = SparseRanges(view)
    occupied: list[KeyRange] = []
    for some in source.portions_of(parts, count):
        found = reader.first_keys([begin], some, limit=1)
        occupied += [(begin + some[place].start, begin + some[place].end) for _, place in found]
        yield len(some) * SEEK_WORK
    return occupied


def entry_sizes(group: int, keys: Sequence[bytes]) -> list[IndexCount]:
    try:
        return [IndexCount(split_component(key[PREFIX_BYTES:])[0].decode(), 1, len(key)) for key in keys]
    except ValueError as error:
        raise RowsDamaged(group, f"an index entry can't be read: {error}") from error


def sum_indexes(counts: Iterable[IndexCount]) -> list[IndexCount]:
    """One count for each name, in the order of the names."""
    sums: dict[str, tuple[int, int]] = {}
    for name, entries, size in counts:
        entries_before, size_before = sums.get(name, (0, 0))
        sums[name] = entries_before + entries, size_before + size
    return [IndexCount(name, *sums[name]) for name in sorted(sums)]


def counted_values(group: int, keys: Sequence[bytes], spec: QuerySpec) -> Iterator[bytes]:
    """The index values of stored keys, cut after the counted fields."""
    skip = spec.source.pair_offset()
    try:
        for key in keys:
            value, end = split_pair(key[skip:])[0], len(COMPOUND)
            for _ in range(spec.result.counted_fields if value.startswith(COMPOUND) else 0):
                end = (
                    field_end(value, end)
                    if FIELD_END in value[end:] or value.startswith(NULL_FIELD, end)
                    else len(value)
                )
            yield value[:end] if end > len(COMPOUND) else value
    except ValueError as error:
        raise RowsDamaged(group, f"an index entry can't be read: {error}") from error
