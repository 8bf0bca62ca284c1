"""Counts the matches of an index query or a scan in the groups of one node, and the entries of all indexes.

A count needs no order across groups, so unlike a page (queries.py, which defines the terms) it merges nothing. It reads
the pairs of one group after the other, until it reaches a limit of the page. Its result says how far each group was
counted. continued_counts.py keeps a count of several pages correct while writes move records in the index.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from ...api._internal.indexes.index_values import COMPOUND, FIELD_END, NULL_FIELD, field_end
from ...api._internal.slicing import Sliced, per_slice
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

Matching: TypeAlias = Callable[[int, list[bytes], int], Sliced[tuple[list[bytes], list[bytes], int]]]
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


def count_in_slices(
    view: EngineView,
    groups: Sequence[int],
    spec: QuerySpec,
    times: ReadTimes = NO_TTL,
    matching: Matching | None = None,
) -> Sliced[NodeCounts]:
    """Count the pairs of one group after the other.

    Ends when `matches_max` pairs were examined, or after too many seeks or tested bytes. Later groups have no count.
    """
    assert spec.limits.matches_max > 0, "a count of nothing"
    assert matching or spec.test.filter is None, "the filter would be ignored"
    matching = matching or partial(matching_entries, view, spec, times)
    skip = spec.source.pair_offset()
    counts: list[GroupCount] = []
    left, names_left, tested_bytes = spec.limits.matches_max, INDEX_NAMES_PER_PAGE_MAX, 0
    pair_work = COUNTED_PAIR_WORK * (
        4 if spec.result.counted_fields or spec.source.all_indexes or spec.test.hash_tag else 1
    )
    chunk_max = 2 * per_slice(LOOKUP_WORK) if spec.test.where else per_slice(PAIR_WORK)
    parts = spec.source.ranges_in_order() if spec.source.ranges else [spec.source.bounds]
    for group in groups[: -(-COUNTED_SEEKS_MAX // max(1, len(parts)))]:  # divides, rounding up
        counted = 0
        indexes: list[IndexCount] = []
        values: Counter[bytes] = Counter()
        for whole in (yield from _occupied_ranges(view, group, spec.source, parts)):
            remaining = whole
            while True:
                chunk = min(left, chunk_max)
                (keys,) = view.scan_keys([remaining], limit=chunk, reverse=spec.source.descending)
                is_cut = False
                if spec.source.all_indexes:
                    indexes = sum_indexes([*indexes, *entry_sizes(group, keys)])
                else:
                    tagged = selected_by_key(keys, skip, spec) if spec.test.hash_tag or spec.test.key_prefixes else keys
                    tested, live, size = yield from matching(group, tagged, tested_bytes)
                    if is_cut := len(tested) < len(tagged):
                        keys = keys[: keys.index(tested[-1]) + 1]
                    counted, tested_bytes = counted + len(live), tested_bytes + size
                    if spec.result.counted_fields:
                        values.update(counted_values(group, live, spec))
                left -= len(keys)
                has_names_max = len(indexes) + len(values) >= names_left
                if keys and (not left or is_cut or has_names_max or tested_bytes >= TESTED_BYTES_PER_PAGE_MAX):
                    count = GroupCount(group, counted, keys[-1][skip:], indexes or (), tuple(values.items()))
                    return NodeCounts([*counts, count], spec.limits.matches_max - left)
                yield (len(keys) + PAIRS_PER_SEEK) * pair_work
                if len(keys) < chunk:
                    break
                remaining = range_after(remaining, keys[-1], spec)
        counts.append(GroupCount(group, counted, indexes=indexes or (), values=tuple(values.items())))
        names_left -= len(indexes) + len(values)
    return NodeCounts(counts, spec.limits.matches_max - left)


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
