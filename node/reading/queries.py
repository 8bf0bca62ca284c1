"""Finds the first matches of an index query or a scan in many groups of one node, in the order of their pairs.

All groups are read in one engine view. Each group is scanned in small chunks, only as far as necessary: a page of 100
matches from 64 groups needs two matches of most groups. The records of a single group are read in one pass, without a
merge. A *pair* is an index value with a record's key, or in a scan only the key.

Functions that return `Sliced` are generators that yield their work wherever they may pause. A page that reaches a limit
of work ends early, and `read_until` is then the pair up to which it is complete.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import compress, cycle, zip_longest
from operator import itemgetter
from types import MappingProxyType
from typing import NamedTuple, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from ...api._internal.indexes.index_values import COMPOUND, FIELD_END, NULL_FIELD, field_end
from ...api._internal.slicing import NEEDS_MEMORY, WORK_PER_STEP, Sliced, per_slice
from ...api._internal.wire.hash_tags import has_hash_tag
from ...api._internal.wire.merge import Match, NodeMatches, response_bytes, truncate_to_bytes
from ..statemachine.encoding import ROW_HEAD_BYTES, split_indexes
from ..statemachine.expiry import ReadTime
from ..statemachine.query_spec import Edges, QuerySpec, Source
from ..storage.checksums import HEADER_BYTES, Damaged, verify_checksum, verify_checksums
from ..storage.engine import EngineView, KeyRange
from ..storage.keyspace import (
    END,
    PREFIX_BYTES,
    Bounds,
    index_prefix,
    leading_fields,
    row_key,
    split_component,
    split_pair,
)
from .projection import chosen_by, project_row
from .sparse_ranges import SparseRanges
from .united_indexes import united_pairs

CHUNK_SPARE = 3
"""Rows read from each group beyond its share of the page. Fewer cause more additional scans, more are often unused."""

LARGE_SHARE = 24
"""Groups exceed a share of this size by little, so their second scan is shorter than the first, not longer."""

SPARSE_PAIRS_MAX = 7
"""A range with at most this many pairs in each group is read together with others."""

SEEK_WORK = 512
PAIR_WORK = 64
LOOKUP_WORK = 1024
"""The work of starting a scan, of each key in it, and of reading a row by its key."""

COUNTED_PAIR_WORK = 32
"""A count that must look into each pair does four times as much."""

PROJECTED_ROW_WORK = 128

ADJACENT_ROW_WORK = LOOKUP_WORK // 2

PAIRS_PER_SEEK = 16
"""A count takes about as long for the start of a range as for this many pairs."""

HELD_BYTES_MAX = 64 * 1024
"""The size of the rows that wait to be tested. Each query keeps them in memory while it pauses (P12)."""

READS_PER_PARSE = 2
"""This many bytes of adjacent rows are read in the time that one is parsed."""

BYTES_PER_SCAN = 1024 * 1024
"""One scan of adjacent rows ends at this size, however many it was asked for."""

ROWS_PER_READ = 8
"""Rows that are not adjacent are read this many at a time, because their size is known only afterwards."""

TESTED_BYTES_PER_PAGE_MAX = 64 * 1024 * 1024
"""A page ends early, and may be empty, when a node has read this many bytes of records only to test them (P12)."""

ROWS_PER_SEEK_MIN = 4
"""If a page of a scan has fewer rows for each group, they are read one by one."""

EXPIRED_PER_PAGE_MAX = 2_000
"""A page ends early, and may be empty, when a node has passed this many expired records."""

FILTERS_MAX = 8
RANGES_MAX = 256
"""The combinations of values in a query and its conditions. Each one of the query costs a seek in each group."""

LISTED_RANGES_MAX = 2_500
"""The same limit for a planned query whose list of values can't be shortened, such as the authors of a feed."""

COUNTED_SEEKS_MAX = 16_384
"""A page of a count begins no further group after this many seeks."""

INDEX_NAMES_PER_PAGE_MAX = 1_000
"""A count of all indexes, or by value, ends after the slice in which it has met this many names or values."""

GroupPair: TypeAlias = tuple[bytes, int]
"""(pair, its group)."""

ReadTimes: TypeAlias = Mapping[int, ReadTime]
"""The log times of a view, for those groups that have records with a TTL."""

Matching: TypeAlias = Callable[[int, list[bytes], int], Sliced[tuple[list[bytes], list[bytes], int]]]
"""Tests the records of stored keys in a group, as `matching_entries` does."""

NO_TTL: ReadTimes = MappingProxyType({})

_pair_of = itemgetter(0)


class RowsDamaged(Exception):
    """The rows and index entries of a group contradict each other or are damaged. Nothing of the group was returned.

    The reason names no key and no value, because `status` shows it to users who may not read them.
    """

    def __init__(self, group: int, reason: str) -> None:
        super().__init__(f"group {group}: {reason}")
        self.group = group
        self.reason = reason


class FoundPairs(Struct, frozen=True):
    """The first pairs of some groups, in order. `examined` and `read_until` are those of NodeMatches."""

    pairs: list[GroupPair]
    examined: int
    read_until: bytes = b""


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


@dataclass(slots=True)
class PageEffort:
    """The expired records that a page has passed, and the bytes that it has tested, in all of its ranges."""

    expired: int = 0
    tested_bytes: int = 0

    def is_enough(self) -> bool:
        return self.expired >= EXPIRED_PER_PAGE_MAX or self.tested_bytes >= TESTED_BYTES_PER_PAGE_MAX


def query_in_slices(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes = NO_TTL
) -> Sliced[NodeMatches]:
    """Return the first matches of all groups together.

    Returns at most `matches_max` matches and `bytes_max` bytes, but at least one match. Rows are read in the same
    view as their index entries. Raises RowsDamaged, also if a match has no row, because both are always written
    together.
    """
    assert spec.limits.matches_max > 0, "a query for nothing"
    assert spec.test.filter is None, "the filter would be ignored"
    assert not spec.source.is_merged, "only a query with a filter merges ranges"
    if _is_plain_scan_of_one_group(groups, spec, times):
        found = yield from _first_records(view, groups[0], spec, times)
    else:
        found = yield from _first_matches(view, groups, spec, times)
    if spec.result.fields and spec.result.with_records:
        return found._replace(matches=(yield from projected(found.matches, spec.result.fields)))
    return found


def _is_plain_scan_of_one_group(groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> bool:
    """Whether the page consists of adjacent rows, all of which match, so that it needs no merge and no test."""
    if len(groups) != 1 or spec.source.index or spec.source.ranges or not spec.result.with_records:
        return False
    return not _tests_pairs(spec) and not _has_expired_rows(groups[0], times)


def _first_matches(view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> Sliced[NodeMatches]:
    """Merge the first pairs of the groups, and then read their whole records if the query wants them."""
    found = yield from (_first_pairs_of_ranges if spec.source.ranges else _first_pairs)(
        view, groups, spec, times, PageEffort()
    )
    if not found.pairs:
        return NodeMatches([], False, found.examined, found.read_until)
    wanted = found.pairs[: spec.limits.matches_max]
    matches: list[Match] = []
    size = 0
    is_dense = spec.result.with_records and not spec.source.index and len(wanted) >= ROWS_PER_SEEK_MIN * len(groups)
    rows = (yield from _read_ahead(view, wanted, spec, times)) if is_dense else {}
    match_work = LOOKUP_WORK if spec.result.with_records and not rows else PAIR_WORK
    count = per_slice(match_work)
    for start in range(0, len(wanted), count):
        if start:
            yield count * match_work
        pairs = wanted[start : start + count]
        if rows:
            some = [(key, rows[key]) for key, _ in pairs]
        else:
            if spec.announce is not None and spec.result.with_records:
                yield from spec.announce(row_keys_of(pairs, spec))
            some = _matches(view, pairs, spec, times, spec.limits.bytes_max - size)
        matches += some
        size += response_bytes(some)
        if size > spec.limits.bytes_max:
            matches = truncate_to_bytes(matches, spec.limits.bytes_max)
            break
    has_more = len(matches) < len(found.pairs)
    return NodeMatches(matches, has_more, found.examined, b"" if has_more else found.read_until)


def projected(matches: Sequence[Match], fields: Sequence[str]) -> Sliced[list[Match]]:
    chosen = chosen_by(fields)
    cut: list[Match] = []
    work = 0
    for pair, row in matches:
        steps = project_row(row, chosen)
        work += PROJECTED_ROW_WORK
        try:
            while True:  # as `Cost.counting`, but a further generator would cost each row
                work += (step := next(steps))
                if step is NEEDS_MEMORY:
                    yield NEEDS_MEMORY
                elif work >= 2 * WORK_PER_STEP:
                    yield work // 2  # a row is counted when it is checked, and again when it is parsed
                    work = 0
        except StopIteration as end:
            cut.append((pair, end.value))
    return cut


def _read_ahead(
    view: EngineView, wanted: Sequence[GroupPair], spec: QuerySpec, times: ReadTimes
) -> Sliced[dict[bytes, bytes]]:
    """The verified rows of the matches of a scan, by key. Those of a group are adjacent, so they need few seeks.

    Returns nothing if they are large or exceed the size of a page, or if expired rows are between them.
    """
    if spec.announce is not None:  # the engine may keep values apart from their keys
        yield from spec.announce(row_keys_of(wanted, spec))
    by_group: dict[int, list[bytes]] = {}
    for key, group in wanted:
        by_group.setdefault(group, []).append(key)
    rows: dict[bytes, bytes] = {}
    size = yielded = 0
    count = per_slice(ADJACENT_ROW_WORK)
    for group, keys in by_group.items():
        keys.sort()
        for first in range(0, len(keys), count):
            some = keys[first : first + count]
            last = row_key(group, some[-1])
            read = view.scan(row_key(group, some[0]), last + b"\x00", limit=len(some), bytes_max=BYTES_PER_SCAN)
            stored = [row for _, row in read]
            size += sum(map(len, stored))
            if size > spec.limits.bytes_max or len(read) < len(some) or read[-1][0] != last:
                return {}
            rows.update(zip(some, _rows_of(some, group, stored, times), strict=True))
            if (work := (size - yielded) // READS_PER_PARSE) >= WORK_PER_STEP:
                yielded = size
                yield work
    return rows


def _first_records(view: EngineView, group: int, spec: QuerySpec, times: ReadTimes) -> Sliced[NodeMatches]:
    """Find the first matches of a scan of one group that has no expired rows.

    The size of rows is known only after they are read, so each step reads as many as would fit if they were as large as
    those of the step before.
    """
    (remaining,) = spec.source.stored_ranges([group])
    matches: list[Match] = []
    chunk, size = 1, 0
    while True:
        rows = view.scan(*remaining, limit=chunk, reverse=spec.source.descending, bytes_max=BYTES_PER_SCAN)
        scanned = [(pair := key[PREFIX_BYTES:], _row_of(pair, group, stored, times)) for key, stored in rows]
        matches += scanned
        size += (added := response_bytes(scanned))
        is_at_end = len(rows) < chunk and sum([len(stored) for _, stored in rows]) < BYTES_PER_SCAN
        if is_at_end or len(matches) > spec.limits.matches_max or (size > spec.limits.bytes_max and len(matches) > 1):
            break
        fitting = max(0, spec.limits.bytes_max - size) * len(rows) // added
        chunk = min(per_slice(LOOKUP_WORK), fitting + 1, spec.limits.matches_max + 1 - len(matches))
        remaining = _after(remaining, rows[-1][0], spec)
        yield added // READS_PER_PARSE
    page = matches[: spec.limits.matches_max]
    if size > spec.limits.bytes_max:
        page = truncate_to_bytes(page, spec.limits.bytes_max)
    return NodeMatches(page, len(page) < len(matches), len(matches))


def _has_expired_rows(group: int, times: ReadTimes) -> bool:
    return group in times and times[group].has_expired_rows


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
                remaining = _after(remaining, keys[-1], spec)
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


def first_pairs(view: EngineView, groups: Sequence[int], spec: QuerySpec) -> Sliced[FoundPairs]:
    """The first pairs in all ranges of a query, even of expired records, for a caller that reads the rows."""
    return (_first_pairs_of_ranges if spec.source.ranges else _first_pairs)(view, groups, spec, NO_TTL, PageEffort())


def _first_pairs(  # noqa: C901, PLR0912 - a further generator would cost each query
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, effort: PageEffort
) -> Sliced[FoundPairs]:
    """The first `matches_max` + 1 pairs of all groups, in order. Reads on only in groups that may have more of them."""
    is_first_round = True
    chunk = min(spec.limits.matches_max + 1, -(-spec.limits.matches_max // max(1, len(groups))) + CHUNK_SPARE)
    ranges = spec.source.stored_ranges(groups)
    skip, prefixes = spec.source.pair_offset(), spec.test.key_prefixes
    first_scans = None
    seeks_max = per_slice(SEEK_WORK)
    if len(groups) < seeks_max and _takes_each_pair(spec, times):
        first_scans = view.scan_keys(ranges, limit=chunk, reverse=spec.source.descending)
        if max(map(len, first_scans), default=0) < chunk:  # few matches: each group was read to its end
            pairs = [(key[skip:], group) for group, keys in zip(groups, first_scans, strict=True) for key in keys]
            pairs.sort(key=_pair_of, reverse=spec.source.descending)
            return FoundPairs(pairs[: spec.limits.matches_max + 1], len(pairs))
    left = dict(zip(groups, ranges, strict=True))
    found: list[GroupPair] = []
    examined = hidden = 0
    while left:
        last_keys: dict[int, bytes] = {}  # of the groups that may have more
        for some in _portions(list(left), seeks_max):
            scans = first_scans or view.scan_keys(
                [left[group] for group in some], limit=chunk, reverse=spec.source.descending
            )
            first_scans = None
            for group, scanned in compress(zip(some, scans, strict=True), scans):  # with few matches, most are empty
                examined += len(scanned)
                visible = selected_by_key(scanned, skip, spec) if prefixes or spec.test.hash_tag else scanned
                hidden += len(scanned) - len(visible)
                tested = live = visible
                if spec.test.where or group in times:
                    tested, live, size = yield from matching_entries(
                        view, spec, times, group, visible, effort.tested_bytes
                    )
                    effort.tested_bytes += size
                    if _has_expired_rows(group, times):
                        effort.expired += len(tested) - len(live)
                found += [(key[skip:], group) for key in live]
                if (is_cut := len(tested) < len(visible)) or len(scanned) == chunk:
                    last_keys[group] = tested[-1] if is_cut else scanned[-1]
            found.sort(key=_pair_of, reverse=spec.source.descending)
            del found[spec.limits.matches_max + 1 :]
            if len(some) == seeks_max or hidden:
                yield len(some) * SEEK_WORK + sum(map(len, scans)) * PAIR_WORK
        left = {
            group: _after(left[group], key, spec)
            for group, key in last_keys.items()
            if len(found) <= spec.limits.matches_max or _precedes(key[skip:], found[-1][0], spec)
        }
        has_examined_enough = examined >= spec.limits.examined_max and _tests_pairs(spec)
        if left and (effort.is_enough() or has_examined_enough):  # end the page early
            until = (max if spec.source.descending else min)(last_keys[group][skip:] for group in left)
            return FoundPairs([each for each in found if not _precedes(until, each[0], spec)], examined, until)
        if spec.test.where or effort.expired or hidden:
            chunk = min(2 * chunk, 2 * per_slice(LOOKUP_WORK))
        elif is_first_round and chunk >= LARGE_SHARE:  # the first round has nearly filled the page
            chunk //= 3
        else:
            chunk = min(2 * chunk, spec.limits.matches_max + 1)
        is_first_round = False
    return FoundPairs(found, examined)


def _first_pairs_of_ranges(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, effort: PageEffort
) -> Sliced[FoundPairs]:
    """Find the first pairs in one range after the other. The ranges share all limits of the page."""
    found: list[GroupPair] = []
    if len(groups) < per_slice(SEEK_WORK) and _takes_each_pair(spec, times):
        found, unread = yield from _pairs_of_sparse_ranges(view, groups, spec)
        if not unread or len(found) > spec.limits.matches_max:
            return FoundPairs(found[: spec.limits.matches_max + 1], len(found))
        spec = spec.with_source(ranges=sorted(unread))
    examined = len(found)
    skips_pairs = _tests_pairs(spec)
    parts = spec.parts()
    for part, following in zip_longest(parts, parts[1:]):
        limited = part.with_limits(
            matches_max=max(1, spec.limits.matches_max - len(found)), examined_max=spec.limits.examined_max - examined
        )
        of_part = yield from _first_pairs(view, groups, limited, times, effort)
        found += of_part.pairs
        examined += of_part.examined
        if of_part.read_until or len(found) > spec.limits.matches_max:
            return FoundPairs(found, examined, of_part.read_until)
        if (
            following
            and of_part.examined
            and (effort.is_enough() or (skips_pairs and examined >= spec.limits.examined_max))
        ):
            # No key is empty, so this pair is between the matches of the two ranges.
            between = (part if spec.source.descending else following).source.bounds.start
            return FoundPairs(found, examined, between if END in between else between + END)
        yield range_work(groups, of_part.examined)
    return FoundPairs(found, examined)


def _tests_pairs(spec: QuerySpec) -> bool:
    """Whether the query may skip pairs in its ranges, because of their keys or their records' other entries."""
    return bool(spec.test.where or spec.test.key_prefixes or spec.test.hash_tag)


def _takes_each_pair(spec: QuerySpec, times: ReadTimes) -> bool:
    if _tests_pairs(spec):
        return False
    return not times or not any(each.has_expired_rows for each in times.values())


def _pairs_of_sparse_ranges(
    view: EngineView, groups: Sequence[int], spec: QuerySpec
) -> Sliced[tuple[list[GroupPair], list[Bounds]]]:
    """Read the first ranges while they have few pairs, as an `$in` does. Returns the pairs and the unread ranges."""
    source = spec.source
    skip = source.pair_offset()
    unread = source.ranges_in_order()
    found: list[GroupPair] = []
    count = 1  # if the ranges are dense, little is read in vain
    while unread and groups and len(found) <= spec.limits.matches_max:
        ranges = [each for bounds in unread[:count] for each in replace(source, bounds=bounds).stored_ranges(groups)]
        scans = view.scan_keys(ranges, limit=SPARSE_PAIRS_MAX + 1, reverse=source.descending)
        yield len(ranges) * SEEK_WORK + sum(map(len, scans)) * PAIR_WORK
        if max(map(len, scans)) > SPARSE_PAIRS_MAX:
            break
        pairs = [(key[skip:], group) for group, keys in compress(zip(cycle(groups), scans), scans) for key in keys]
        found += sorted(pairs, key=_pair_of, reverse=source.descending)
        del unread[:count]
        count = per_slice(SEEK_WORK * len(groups))
    return found, unread


def range_work(groups: Sequence[int], pairs: int) -> int:
    """The work of reading one of several ranges. Setting it up takes as long as a few seeks."""
    return (len(groups) + 4) * SEEK_WORK + pairs * PAIR_WORK


def selected_by_key(keys: list[bytes], skip: int, spec: QuerySpec) -> list[bytes]:
    """The stored keys of those records whose own keys have one of the prefixes of the query, and its hash tag."""
    if spec.test.key_prefixes:
        keys = [each for each in keys if has_key_prefix(each[skip:], spec.test.key_prefixes)]
    if spec.test.hash_tag and spec.source.index:  # the filter of a scan tests the tag
        keys = [each for each in keys if has_hash_tag(each[skip:].partition(END)[2], spec.test.hash_tag)]
    return keys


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


def has_key_prefix(pair: bytes, key_prefixes: tuple[bytes, ...]) -> bool:
    """Whether the key of an index entry starts with one of the prefixes."""
    return pair.partition(END)[2].startswith(key_prefixes)


def matching_entries(
    view: EngineView, spec: QuerySpec, times: ReadTimes, group: int, keys: list[bytes], tested_bytes: int
) -> Sliced[tuple[list[bytes], list[bytes], int]]:
    """Return the tested keys, those whose records meet `where` and have not expired, and the bytes read for that.

    `tested_bytes` are those of the page so far. When they are used up, only the first keys are tested, at least one.
    Without conditions, rows are read only while the removal of expired records is behind.
    """
    time = times.get(group)
    if not spec.test.where and (time is None or not time.has_expired_rows):
        return keys, keys, 0
    skip, with_records = spec.source.pair_offset(), spec.with_result(with_records=True)
    live: list[bytes] = []
    start = size = 0
    room = TESTED_BYTES_PER_PAGE_MAX - tested_bytes
    while (size < room or not start) and (some := keys[start : start + (per_slice(LOOKUP_WORK) if room > 0 else 1)]):
        pairs = [(key[skip:], group) for key in some]
        if spec.announce is not None:
            yield from spec.announce(row_keys_of(pairs, spec))
        matches = _matches(view, pairs, with_records, NO_TTL, HELD_BYTES_MAX)
        start += len(matches)
        for key, (pair, row) in zip(some, matches, strict=False):
            size += len(row)
            if (
                (time is None or time.as_read(pair.partition(END)[2] if spec.source.index else pair, row) is not None)
                and meets(group, row, spec.test.where)
                and (not spec.test.once or is_first_entry(key, row, spec))
            ):
                live.append(key)
        work = len(matches) * LOOKUP_WORK + response_bytes(matches)
        matches.clear()  # or each query that waits for its turn would keep them
        yield work
    return keys[:start], live, size


def meets(group: int, row: bytes, where: Sequence[Edges]) -> bool:
    try:
        entries = split_indexes(row[ROW_HEAD_BYTES:])
    except ValueError as error:
        raise RowsDamaged(group, f"the index entries of a row can't be read: {error}") from error
    return all(any(bisect_right(edges, entry) % 2 for entry in entries) for edges in where)  # odd: inside a range


def is_first_entry(key: bytes, row: bytes, spec: QuerySpec) -> bool:
    """Whether a stored index key is that of the first selected entry of its row."""
    if spec.source.united:
        pairs = united_pairs(split_indexes(row[ROW_HEAD_BYTES:]), spec.source)
        return bool(pairs) and key.startswith((max if spec.test.once_last else min)(pairs), spec.source.pair_offset())
    entries = [entry for entry in split_indexes(row[ROW_HEAD_BYTES:]) if bisect_right(spec.test.where[-1], entry) % 2]
    if spec.source.merged_fields:
        name = key[PREFIX_BYTES : spec.source.pair_offset()]
        values = [entry[len(name) :] for entry in entries]
        entries = [name + value.removeprefix(leading_fields(value, spec.source.merged_fields)) for value in values]
    return key.startswith((max if spec.test.once_last else min)(entries, default=b""), PREFIX_BYTES)


def _portions(groups: Sequence[int], count: int) -> Sequence[Sequence[int]]:
    if len(groups) <= count:
        return (groups,)
    return [groups[start : start + count] for start in range(0, len(groups), count)]


def _after(bounds: KeyRange, key: bytes, spec: QuerySpec) -> KeyRange:
    """The rest of a range after a scan that ended with `key`."""
    start, end = bounds
    return (start, key) if spec.source.descending else (key + b"\x00", end)


def _precedes(pair: bytes, other: bytes, spec: QuerySpec) -> bool:
    return pair > other if spec.source.descending else pair < other


def row_keys_of(pairs: Sequence[GroupPair], spec: QuerySpec) -> list[bytes]:
    return [row_key(group, pair.partition(END)[2] if spec.source.index else pair) for pair, group in pairs]


def _matches(
    view: EngineView, found: Sequence[GroupPair], spec: QuerySpec, times: ReadTimes, bytes_max: int
) -> list[Match]:
    """The matches of the pairs. With records, they end soon after those exceed `bytes_max`."""
    if spec.source.index:
        for pair, group in found:
            if pair.find(END) < 0:
                raise RowsDamaged(group, "an index entry can't be read: its value has no end")
    if not spec.result.with_records:
        return [(pair, b"") for pair, _ in found]
    keys = row_keys_of(found, spec)
    stored: list[bytes | None] = []
    for start in range(0, len(keys), ROWS_PER_READ):
        stored += (some := view.get_many(keys[start : start + ROWS_PER_READ]))
        bytes_max -= sum(map(len, filter(None, some))) - HEADER_BYTES * len(some)
        if bytes_max < 0:
            break
    if not times:  # as below, but faster
        return [(pair, _row_of(b"", group, row, times)) for (pair, group), row in zip(found, stored, strict=False)]
    read = zip(found, keys, stored, strict=False)
    return [(pair, _row_of(key[PREFIX_BYTES:], group, row, times)) for (pair, group), key, row in read]


def verified_row(group: int, stored: bytes | None) -> bytes:
    """The payload of a row that must exist. Raises RowsDamaged."""
    if stored is None:
        raise RowsDamaged(group, "a match has no row")
    try:
        return verify_checksum(stored)
    except Damaged as error:
        raise RowsDamaged(group, f"a row that a query met is damaged: {error}") from error


def _rows_of(keys: Sequence[bytes], group: int, stored: Sequence[bytes], times: ReadTimes) -> list[bytes]:
    if group not in times:
        with suppress(Damaged):  # `_row_of` reports it, with its group
            return verify_checksums(stored)
    return [_row_of(key, group, row, times) for key, row in zip(keys, stored, strict=True)]


def _row_of(key: bytes, group: int, stored: bytes | None, times: ReadTimes) -> bytes:
    row = verified_row(group, stored)
    read = times[group].as_read(key, row) if group in times else row
    if read is None:
        raise RowsDamaged(group, "an expired record has no expiry entry")
    return read
