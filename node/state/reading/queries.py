"""Finds the first matches of an index query or a scan in many groups of one node. Start at `query_in_slices`.

A *pair* is an index value with a record's key, or in a scan only the key. Each group (a partition) stores its pairs in
order, as the last part of *stored keys* that begin with the group and the index. A page has the first pairs of all
groups together. This module finds them by scanning a small *chunk* of each group, and merging the chunks. Then it reads
the *rows* that hold their records, if the query wants them. Everything is read in one *view*, a snapshot of the engine.

A query may *skip* pairs: those of keys that the user may not read, of records that fail a `where` condition on their
other index entries, and of expired records. A page that has skipped too much ends early, and `read_until` is then the
pair up to which it is complete. Filters on values are in filtered_queries.py, and counts in pair_counts.py.

Nothing here awaits. Functions that return `Sliced` are generators that yield their *work*, an estimate of CPU time,
wherever the caller may pause. A *slice* is the work between two pauses. See docs/internals/query-execution.md.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import compress, zip_longest
from operator import itemgetter
from types import MappingProxyType
from typing import TypeAlias

from msgspec import Struct

from ringhold.core.language.slicing import NEEDS_MEMORY, WORK_PER_STEP, Sliced, per_slice
from ringhold.core.wire.hash_tags import has_hash_tag
from ringhold.core.wire.merge import Match, NodeMatches, response_bytes, truncate_to_bytes

from ..statemachine.encoding import ROW_HEAD_BYTES, split_indexes
from ..statemachine.expiry import ReadTime
from ..statemachine.query_spec import Edges, QuerySpec
from ..storage.checksums import HEADER_BYTES, Damaged, verify_checksum, verify_checksums
from ..storage.engine import EngineView, KeyRange
from ..storage.keyspace import (
    END,
    PREFIX_BYTES,
    Bounds,
    index_prefix,
    leading_fields,
    row_key,
)
from .projection import chosen_by, project_row
from .sparse_ranges import SparseRanges
from .united_indexes import united_pairs

CHUNK_SPARE = 3
"""The first chunk is a page divided by the groups, plus this. Fewer cause more rounds, more are often unused."""

LARGE_CHUNK = 24
"""A first chunk of this size nearly fills the page, so the second is smaller than the first, not larger."""

SPARSE_PAIRS_MAX = 7
"""A range with at most this many pairs in each group is read together with others."""

SEEK_WORK = 512
PAIR_WORK = 64
LOOKUP_WORK = 1024
"""The work of starting a scan, of each key in it, and of reading a row by its key."""

PROJECTED_ROW_WORK = 128
ADJACENT_ROW_WORK = LOOKUP_WORK // 2
"""The work of cutting a row down to some fields, and of reading a row that follows the previous one."""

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

GroupPair: TypeAlias = tuple[bytes, int]
"""(pair, its group)."""

ReadTimes: TypeAlias = Mapping[int, ReadTime]
"""The log times of a view, which decide what has expired. Only groups that have records with a TTL are listed."""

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
    needs_merge = not _is_plain_scan_of_one_group(groups, spec, times)
    if needs_merge:
        found = yield from _first_matches(view, groups, spec, times)
    else:
        found = yield from _scan_one_group(view, groups[0], spec, times)
    if spec.test.is_covered:  # the caller has sent a filter, for which `examined` counts records and not entries
        found = found._replace(examined=len(found.matches))
    if spec.result.fields and spec.result.with_records:
        return found._replace(matches=(yield from projected(found.matches, spec.result.fields)))
    return found


def _first_matches(view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> Sliced[NodeMatches]:
    """Merge the first pairs of the groups, and then read their whole records if the query wants them."""
    find_pairs = _first_pairs_of_ranges if spec.source.ranges else _first_pairs
    found = yield from find_pairs(view, groups, spec, times, PageEffort())
    if not found.pairs:
        return NodeMatches([], has_more=False, examined=found.examined, read_until=found.read_until)
    wanted = found.pairs[: spec.limits.matches_max]

    # A shortcut for scans, whose rows are adjacent: read them all now. For an index query, this stays empty.
    is_scan_of_records = spec.result.with_records and not spec.source.index
    has_adjacent_rows = is_scan_of_records and len(wanted) >= ROWS_PER_SEEK_MIN * len(groups)
    rows_read_ahead = (yield from _read_ahead(view, wanted, spec, times)) if has_adjacent_rows else {}

    # Turn the pairs into matches, one slice at a time, until the page has its bytes.
    match_work = LOOKUP_WORK if spec.result.with_records and not rows_read_ahead else PAIR_WORK
    per_step = per_slice(match_work)
    matches: list[Match] = []
    size = 0
    for start in range(0, len(wanted), per_step):
        if start:
            yield per_step * match_work  # the work of the previous step
        pairs = wanted[start : start + per_step]
        if rows_read_ahead:
            some = [(key, rows_read_ahead[key]) for key, _ in pairs]
        else:
            if spec.announce is not None and spec.result.with_records:  # the disk is slow, so the caller prefetches
                yield from spec.announce(row_keys_of(pairs, spec))
            some = _look_up_matches(view, pairs, spec, times, spec.limits.bytes_max - size)
        matches += some
        size += response_bytes(some)
        if size > spec.limits.bytes_max:
            matches = truncate_to_bytes(matches, spec.limits.bytes_max)
            break
    has_more = len(matches) < len(found.pairs)
    return NodeMatches(matches, has_more, found.examined, b"" if has_more else found.read_until)


def _first_pairs(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, effort: PageEffort
) -> Sliced[FoundPairs]:
    """Return the first pairs of one range in all groups, in order: a page, and one more to show that there are more.

    The usual lookup has few matches and skips none, so one chunk reads each group to its end, and the pairs only have
    to be sorted. Any other query needs a `ChunkMerge`.
    """
    matches_max, descending = spec.limits.matches_max, spec.source.descending
    per_group = -(-matches_max // max(1, len(groups)))  # divides, rounding up
    chunk = min(matches_max + 1, per_group + CHUNK_SPARE)
    ranges = spec.source.stored_ranges(groups)

    scans: Sequence[list[bytes]] = ()
    seeks_fit_one_slice = len(groups) < per_slice(SEEK_WORK)
    if seeks_fit_one_slice and _takes_each_pair(spec, times):
        scans = view.scan_keys(ranges, limit=chunk, reverse=descending)
        has_read_all = max(map(len, scans), default=0) < chunk
        if has_read_all:
            pair_at = spec.source.pair_offset()
            pairs = [(key[pair_at:], group) for group, keys in zip(groups, scans, strict=True) for key in keys]
            pairs.sort(key=_pair_of, reverse=descending)
            return FoundPairs(pairs[: matches_max + 1], examined=len(pairs))

    ranges_by_group = dict(zip(groups, ranges, strict=True))
    merge = ChunkMerge(view=view, spec=spec, times=times, effort=effort, ranges=ranges_by_group, chunk=chunk)
    return (yield from merge.run(first_scans=scans))


class ChunkMerge:
    """Merges the pairs of many groups in *rounds*, without reading a whole page from each.

    A page of 100 matches from 64 groups needs only two matches of most groups. Each round therefore scans one chunk of
    each unfinished group, and keeps the first pairs of all that were found so far. A group is finished at the end of
    its range, or once its scan has passed the last pair of a full page.
    """

    def __init__(
        self,
        *,
        view: EngineView,
        spec: QuerySpec,
        times: ReadTimes,
        effort: PageEffort,
        ranges: dict[int, KeyRange],
        chunk: int,
    ) -> None:
        self._view = view
        self._spec = spec
        self._times = times
        self._effort = effort
        self._pair_at = spec.source.pair_offset()  # where the pair begins in a stored key
        self._seeks_per_slice = per_slice(SEEK_WORK)
        self._may_skip = _tests_pairs(spec)

        self._chunk = chunk  # how many stored keys this round scans in each group
        self._unfinished = ranges  # the range that is left in each unfinished group
        self._stopped_at: dict[int, bytes] = {}  # the last stored key of this round, in groups that may have more
        self._found: list[GroupPair] = []  # the first matches so far, in order
        self._examined = 0
        self._skipped_by_key = 0

    def run(self, first_scans: Sequence[list[bytes]]) -> Sliced[FoundPairs]:
        """Merge until the page is known. `first_scans` has the first chunk of each group, if the caller has read it."""
        spec = self._spec
        is_first_round = True
        while self._unfinished:
            if is_first_round and first_scans:
                yield from self._add_chunks(list(self._unfinished), first_scans)
            else:
                for groups in _portions(list(self._unfinished), self._seeks_per_slice):
                    ranges = [self._unfinished[group] for group in groups]
                    scans = self._view.scan_keys(ranges, limit=self._chunk, reverse=spec.source.descending)
                    yield from self._add_chunks(groups, scans)

            self._unfinished = self._ranges_left()
            has_examined_enough = self._may_skip and self._examined >= spec.limits.examined_max
            if self._unfinished and (self._effort.is_enough() or has_examined_enough):
                return self._ended_early()

            self._chunk = self._next_chunk(is_first_round)
            self._stopped_at = {}
            is_first_round = False
        return FoundPairs(self._found, self._examined)

    def _add_chunks(self, groups: Sequence[int], scans: Sequence[list[bytes]]) -> Sliced[None]:
        """Merge the matches among the scanned keys of some groups into `_found`."""
        found, pair_at = self._found, self._pair_at
        for group, scanned in compress(zip(groups, scans, strict=True), scans):  # leaves out the empty scans
            self._examined += len(scanned)
            if len(scanned) == self._chunk:
                self._stopped_at[group] = scanned[-1]
            matching = scanned
            if self._may_skip or group in self._times:  # `_times` lists the groups that have TTLs
                matching = yield from self._without_skipped(group, scanned)
            found += [(key[pair_at:], group) for key in matching]
        found.sort(key=_pair_of, reverse=self._spec.source.descending)
        del found[self._spec.limits.matches_max + 1 :]

        # Offer a pause if these seeks have filled a slice, or if keys are being skipped, which can go on for many
        # rounds. Otherwise the size of the page bounds the work, and `matching_entries` yields its own.
        if len(groups) == self._seeks_per_slice or self._skipped_by_key:
            yield len(groups) * SEEK_WORK + sum(map(len, scans)) * PAIR_WORK

    def _ranges_left(self) -> dict[int, KeyRange]:
        """The rest of the range in each group whose next pairs could still belong to the page."""
        spec, found = self._spec, self._found
        has_room = len(found) <= spec.limits.matches_max
        return {
            group: range_after(self._unfinished[group], key, spec)
            for group, key in self._stopped_at.items()
            if has_room or _precedes(key[self._pair_at :], found[-1][0], spec)
        }

    def _next_chunk(self, is_first_round: bool) -> int:
        """The size of the next round's chunks. This is only tuning: any size finds the same matches."""
        skips_pairs = self._spec.test.where or self._effort.expired or self._skipped_by_key
        if skips_pairs:  # the matches may be far apart
            return min(2 * self._chunk, 2 * per_slice(LOOKUP_WORK))
        if is_first_round and self._chunk >= LARGE_CHUNK:  # the first round has nearly filled the page
            return self._chunk // 3
        return min(2 * self._chunk, self._spec.limits.matches_max + 1)

    # Only for queries that skip pairs.

    def _without_skipped(self, group: int, scanned: list[bytes]) -> Sliced[list[bytes]]:
        """Return the stored keys that match. The records' keys are tested first, and then the records themselves."""
        spec, times, effort = self._spec, self._times, self._effort
        tests_keys = spec.test.key_prefixes or spec.test.hash_tag
        allowed = selected_by_key(scanned, self._pair_at, spec) if tests_keys else scanned
        self._skipped_by_key += len(scanned) - len(allowed)

        has_expired_rows = _has_expired_rows(group, times)
        if not spec.test.where and not has_expired_rows:
            return allowed
        tested, matching, size = yield from matching_entries(
            self._view, spec, times, group, allowed, effort.tested_bytes
        )
        effort.tested_bytes += size
        if has_expired_rows:
            effort.expired += len(tested) - len(matching)
        if len(tested) < len(allowed):  # the page may test no more bytes, so the group stops within its chunk
            self._stopped_at[group] = tested[-1]
        return matching

    def _ended_early(self) -> FoundPairs:
        """Cut the page at the earliest pair at which an unfinished group has stopped. Up to there it is complete."""
        spec = self._spec
        last_pairs = [self._stopped_at[group][self._pair_at :] for group in self._unfinished]
        read_until = max(last_pairs) if spec.source.descending else min(last_pairs)
        complete = [each for each in self._found if not _precedes(read_until, each[0], spec)]
        return FoundPairs(complete, self._examined, read_until)


def _portions(groups: Sequence[int], count: int) -> Sequence[Sequence[int]]:
    if len(groups) <= count:
        return (groups,)
    return [groups[start : start + count] for start in range(0, len(groups), count)]


def range_after(bounds: KeyRange, key: bytes, spec: QuerySpec) -> KeyRange:
    """The rest of a range after a scan that ended with `key`."""
    start, end = bounds
    return (start, key) if spec.source.descending else (key + b"\x00", end)


def _precedes(pair: bytes, other: bytes, spec: QuerySpec) -> bool:
    return pair > other if spec.source.descending else pair < other


# From pairs to their rows.


def _look_up_matches(
    view: EngineView, found: Sequence[GroupPair], spec: QuerySpec, times: ReadTimes, bytes_max: int
) -> list[Match]:
    """Turn pairs into matches, with their rows if the query wants records. Stops soon after `bytes_max`."""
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
    if not times:  # no record has a TTL
        return [(pair, verified_row(group, row)) for (pair, group), row in zip(found, stored, strict=False)]
    read = zip(found, keys, stored, strict=False)
    return [(pair, _row_of(key[PREFIX_BYTES:], group, row, times)) for (pair, group), key, row in read]


def row_keys_of(pairs: Sequence[GroupPair], spec: QuerySpec) -> list[bytes]:
    """The stored keys of the rows that hold the records of these pairs."""
    return [row_key(group, pair.partition(END)[2] if spec.source.index else pair) for pair, group in pairs]


def verified_row(group: int, stored: bytes | None) -> bytes:
    """The payload of a row that must exist. Raises RowsDamaged."""
    if stored is None:
        raise RowsDamaged(group, "a match has no row")
    try:
        return verify_checksum(stored)
    except Damaged as error:
        raise RowsDamaged(group, f"a row that a query met is damaged: {error}") from error


def _row_of(key: bytes, group: int, stored: bytes | None, times: ReadTimes) -> bytes:
    """The verified row of a record that has not expired, as a reader sees it at the time of the view."""
    row = verified_row(group, stored)
    read = times[group].as_read(key, row) if group in times else row
    if read is None:
        raise RowsDamaged(group, "an expired record has no expiry entry")
    return read


def _rows_of(keys: Sequence[bytes], group: int, stored: Sequence[bytes], times: ReadTimes) -> list[bytes]:
    if group not in times:
        with suppress(Damaged):  # `_row_of` reports it, with its group
            return verify_checksums(stored)
    return [_row_of(key, group, row, times) for key, row in zip(keys, stored, strict=True)]


def projected(matches: Sequence[Match], fields: Sequence[str]) -> Sliced[list[Match]]:
    """Cut the records of matches down to the given fields."""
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


# Queries with several ranges, such as a list of values.


def _first_pairs_of_ranges(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, effort: PageEffort
) -> Sliced[FoundPairs]:
    """Like `_first_pairs`, for a query with several ranges, such as a list of values.

    The ranges are merged one after the other, and share all limits of the page. Leading ranges with few pairs need no
    merge in rounds, so many of them are read at once.
    """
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
        has_examined_enough = skips_pairs and examined >= spec.limits.examined_max
        if following and of_part.examined and (effort.is_enough() or has_examined_enough):  # end the page early
            # No key is empty, so this pair is between the matches of the two ranges.
            between = (part if spec.source.descending else following).source.bounds.start
            return FoundPairs(found, examined, between if END in between else between + END)
        yield range_work(groups, of_part.examined)
    return FoundPairs(found, examined)


def _pairs_of_sparse_ranges(
    view: EngineView, groups: Sequence[int], spec: QuerySpec
) -> Sliced[tuple[list[GroupPair], list[Bounds]]]:
    """Read the first ranges while they have few pairs, as an `$in` does. Returns the pairs and the unread ranges."""
    source = spec.source
    pair_at = source.pair_offset()
    unread = source.ranges_in_order()
    reader = SparseRanges(view)
    begins = [index_prefix(group, source.index) for group in groups]
    found: list[GroupPair] = []
    count = 1  # if the ranges are dense, little is read in vain
    while unread and groups and len(found) <= spec.limits.matches_max:
        some = sorted(next(source.portions_of(unread[:count], count)))
        if not some[-1].end:  # a range up to the end of the index
            break
        pairs: list[GroupPair] = []
        step = per_slice(SEEK_WORK * len(some))
        for first in range(0, len(groups), step):
            seeks, keys = reader.seeks, reader.keys
            limit = SPARSE_PAIRS_MAX + 1
            scans = reader.first_keys(begins[first : first + step], some, limit=limit, reverse=source.descending)
            yield (reader.seeks - seeks) * SEEK_WORK + (reader.keys - keys) * PAIR_WORK
            if max(map(len, scans.values()), default=0) > SPARSE_PAIRS_MAX:
                return found, unread
            pairs += [(key[pair_at:], groups[first + place]) for (place, _), each in scans.items() for key in each]
        found += sorted(pairs, key=_pair_of, reverse=source.descending)
        del unread[: len(some)]
        # As many ranges as the rest of the page needs, if they are like those so far.
        needed = (spec.limits.matches_max + 1 - len(found)) * len(some) // (len(pairs) + 1)
        count = max(1, min(needed, 4 * len(some), per_slice(SEEK_WORK)))
    return found, unread


def range_work(groups: Sequence[int], pairs: int) -> int:
    """The work of reading one of several ranges. Setting it up takes as long as a few seeks."""
    return (len(groups) + 4) * SEEK_WORK + pairs * PAIR_WORK


def first_pairs(view: EngineView, groups: Sequence[int], spec: QuerySpec) -> Sliced[FoundPairs]:
    """The first pairs in all ranges of a query, even of expired records, for a caller that reads the rows."""
    return (_first_pairs_of_ranges if spec.source.ranges else _first_pairs)(view, groups, spec, NO_TTL, PageEffort())


# Shortcuts for scans, whose rows are adjacent in each group.


def _is_plain_scan_of_one_group(groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> bool:
    """Whether the page consists of adjacent rows, all of which match, so that it needs no merge and no test."""
    if len(groups) != 1 or spec.source.index or spec.source.ranges or not spec.result.with_records:
        return False
    return not _tests_pairs(spec) and not _has_expired_rows(groups[0], times)


def _scan_one_group(view: EngineView, group: int, spec: QuerySpec, times: ReadTimes) -> Sliced[NodeMatches]:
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
        remaining = range_after(remaining, rows[-1][0], spec)
        yield added // READS_PER_PARSE
    page = matches[: spec.limits.matches_max]
    if size > spec.limits.bytes_max:
        page = truncate_to_bytes(page, spec.limits.bytes_max)
    return NodeMatches(page, len(page) < len(matches), len(matches))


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


# Skipping pairs.


def _takes_each_pair(spec: QuerySpec, times: ReadTimes) -> bool:
    """Whether every pair in the ranges is a match: the query tests nothing, and no group has expired records."""
    if _tests_pairs(spec):
        return False
    return not times or not any(each.has_expired_rows for each in times.values())


def _tests_pairs(spec: QuerySpec) -> bool:
    """Whether the query may skip pairs in its ranges, because of their keys or their records' other entries."""
    return bool(spec.test.where or spec.test.key_prefixes or spec.test.hash_tag)


def _has_expired_rows(group: int, times: ReadTimes) -> bool:
    return group in times and times[group].has_expired_rows


def selected_by_key(keys: list[bytes], pair_at: int, spec: QuerySpec) -> list[bytes]:
    """The stored keys of those records whose own keys have one of the prefixes of the query, and its hash tag."""
    if spec.test.key_prefixes:
        keys = [each for each in keys if has_key_prefix(each[pair_at:], spec.test.key_prefixes)]
    if spec.test.hash_tag and spec.source.index:  # the filter of a scan tests the tag
        keys = [each for each in keys if has_hash_tag(each[pair_at:].partition(END)[2], spec.test.hash_tag)]
    return keys


def has_key_prefix(pair: bytes, key_prefixes: tuple[bytes, ...]) -> bool:
    """Whether the key of an index entry starts with one of the prefixes."""
    return pair.partition(END)[2].startswith(key_prefixes)


def matching_entries(
    view: EngineView, spec: QuerySpec, times: ReadTimes, group: int, keys: list[bytes], tested_bytes: int
) -> Sliced[tuple[list[bytes], list[bytes], int]]:
    """Test the records of some stored keys of a group: they match if they meet `where` and have not expired.

    Returns the keys that were tested, those of them that match, and the bytes that were read. `tested_bytes` are those
    that the page has read so far. At TESTED_BYTES_PER_PAGE_MAX the test stops, but never before the first key.
    Without `where`, no row is read unless the group has expired records that are not removed yet.
    """
    time = times.get(group)
    if not spec.test.where and (time is None or not time.has_expired_rows):
        return keys, keys, 0
    pair_at, with_records = spec.source.pair_offset(), spec.with_result(with_records=True)
    live: list[bytes] = []
    start = size = 0
    room = TESTED_BYTES_PER_PAGE_MAX - tested_bytes
    while start < len(keys) and (size < room or start == 0):
        some = keys[start : start + (per_slice(LOOKUP_WORK) if room > 0 else 1)]
        pairs = [(key[pair_at:], group) for key in some]
        if spec.announce is not None:
            yield from spec.announce(row_keys_of(pairs, spec))
        matches = _look_up_matches(view, pairs, with_records, NO_TTL, HELD_BYTES_MAX)
        start += len(matches)
        for key, (pair, row) in zip(some, matches, strict=False):
            size += len(row)
            has_expired = (
                time is not None and time.as_read(pair.partition(END)[2] if spec.source.index else pair, row) is None
            )
            if has_expired or not meets(group, row, spec.test.where):
                continue
            if not spec.test.once or is_first_entry(key, row, spec):  # with `once`, no record is returned twice
                live.append(key)
        work = len(matches) * LOOKUP_WORK + response_bytes(matches)
        matches.clear()  # or each query that waits for its turn would keep them
        yield work
    return keys[:start], live, size


def meets(group: int, row: bytes, where: Sequence[Edges]) -> bool:
    """Whether a row has, for each condition, an index entry in one of its ranges. A row lists all of its entries."""
    try:
        entries = split_indexes(row[ROW_HEAD_BYTES:])
    except ValueError as error:
        raise RowsDamaged(group, f"the index entries of a row can't be read: {error}") from error
    return all(any(bisect_right(edges, entry) % 2 for entry in entries) for edges in where)  # odd: inside a range


def is_first_entry(key: bytes, row: bytes, spec: QuerySpec) -> bool:
    """Whether a stored index key is the one at which a query with `once` returns its record.

    A record with an array has several entries in an index, and a query's ranges may include more than one. With
    `once`, only the smallest of those is a match. With `once_last` it is the largest, which a descending query meets
    first. The row lists all entries of its record, so every page decides alike without remembering earlier pages.

    An entry in a row is an index name and a value. A stored key has the group before that, and the record's key after.
    """
    # Rare: a `united` source reads the indexes of an `$or` as one, so the candidates come from all of them.
    if spec.source.united:
        pairs = united_pairs(split_indexes(row[ROW_HEAD_BYTES:]), spec.source)
        return bool(pairs) and key.startswith((max if spec.test.once_last else min)(pairs), spec.source.pair_offset())

    # The usual case: the candidates are the record's entries within the query's own ranges. Whoever sets `once` appends
    # those ranges to `where`, because `source` is cut down from page to page. An odd position is inside a range.
    entries = [entry for entry in split_indexes(row[ROW_HEAD_BYTES:]) if bisect_right(spec.test.where[-1], entry) % 2]

    # Rare: `city in (a, b)` on an index of (city, age) may be ordered by age alone (merged_ranges.py). `key` then lacks
    # the first `merged_fields` fields, here the city, so they are removed from the candidates too.
    if spec.source.merged_fields:
        name = key[PREFIX_BYTES : spec.source.pair_offset()]
        values = [entry[len(name) :] for entry in entries]
        entries = [name + value.removeprefix(leading_fields(value, spec.source.merged_fields)) for value in values]

    return key.startswith((max if spec.test.once_last else min)(entries, default=b""), PREFIX_BYTES)
