"""Finds the first matches of an index query or a scan that has a filter, in many groups of one node.

A filter may reject nearly all records, and testing one costs far more than reading its key. So records are tested about
in the order of the page, and no further than the page needs. See docs/internals/query-execution.md. A *pair* is an
index value with a record's key, or in a scan only the key. The *sieve* pretests a batch of records: it returns the
positions that may match, each with whether that is certain.
"""

from collections.abc import Callable, Sequence
from functools import partial
from operator import gt, itemgetter, lt
from typing import TypeAlias

from ringhold.core.language.slicing import WORK_PER_STEP, Sliced, per_slice
from ringhold.core.language.values.comparisons import UntestableRecord
from ringhold.core.wire.hash_tags import has_hash_tag
from ringhold.core.wire.merge import Match, NodeMatches, response_bytes, truncate_to_bytes

from ..statemachine.cost import Cost
from ..statemachine.encoding import value_in_row, values_in_rows
from ..statemachine.query_spec import QuerySpec
from ..storage.checksums import Damaged, verify_checksums
from ..storage.engine import EngineView, KeyRange
from ..storage.keyspace import END, PREFIX_BYTES, Bounds, bounds_after, escape, row_key
from .merged_ranges import MergedRanges
from .pair_counts import NodeCounts, count_in_slices
from .queries import (
    HELD_BYTES_MAX,
    LOOKUP_WORK,
    NO_TTL,
    PAIR_WORK,
    ROWS_PER_READ,
    SEEK_WORK,
    TESTED_BYTES_PER_PAGE_MAX,
    FoundPairs,
    GroupPair,
    ReadTimes,
    first_pairs,
    is_first_entry,
    meets,
    projected,
    row_keys_of,
    verified_row,
)
from .sieve import Sieve

RECORD_WORK = 128
KEY_WORK = 32
"""Work is counted in bytes that are parsed. Reading a record, or only its key, counts as this many more."""

CHUNK_ROWS_MIN = 8
CHUNK_ROWS_MAX = 256
"""The rows that a scan reads of one group at a time. A seek costs as much as testing a few."""

SIEVED_AFTER_MISSES = 8
"""The sieve makes a match costlier, so it is used only once a page's misses exceed its matches by this many."""

PAIRS_PER_SEEK = 4
"""After a skip, a query reads at most this many pairs per group, which costs about as much as seeking in the groups.
Raising it wastes reads before the next skip. Lowering it wastes seeks where the skips are short."""

Candidate: TypeAlias = tuple[bytes, int, bytes | None]
"""(pair, its group, the stored row of its record)."""

_pair_of = itemgetter(0)


class RecordTester:
    """Tests the records of one page, and counts what that takes."""

    def __init__(self, *, view: EngineView, spec: QuerySpec, times: ReadTimes) -> None:
        assert spec.test.filter is not None, "only a filter needs the values of records"
        self._view = view
        self._spec = spec
        self._filter = spec.test.filter
        self._times = times
        self._rows_per_read = 1
        self._sieve: Sieve | None = None
        self._surplus_misses = 0
        self._matched = 0
        self._yield_at = WORK_PER_STEP
        self.examined = 0
        self.rejected = 0
        """The entries among `examined` whose records were not read."""
        self.work = 0

    def has_work_left(self) -> bool:
        return self.work < TESTED_BYTES_PER_PAGE_MAX

    def expected(self, found: int) -> int:
        """How many more pairs the page will examine, if those to come match as often as those so far."""
        needed = (self._spec.limits.matches_max - found) * (self.examined + 1) // (found + 1)
        return max(1, min(needed, self._spec.limits.examined_max - self.examined))

    def expected_reads(self, found: int) -> int:
        """How many records to read next, so that few of them lie beyond the page."""
        needed = (self._spec.limits.matches_max - found) * (self.examined - self.rejected + 1) // (found + 1)
        return max(1, min(needed, per_slice(LOOKUP_WORK)))

    def promising(self, pairs: list[GroupPair]) -> Sliced[list[GroupPair]]:
        """Drop the pairs whose index entry already shows that their record does not match."""
        if (may_match := self._spec.test.entries) is None:
            return pairs
        passed = [each for each in pairs if may_match(each[0])]
        self.examined += len(pairs) - len(passed)
        self.rejected += len(pairs) - len(passed)
        yield len(pairs) * PAIR_WORK
        return passed

    def read(self, pairs: Sequence[GroupPair]) -> Sliced[list[Candidate]]:
        """The first pairs with their rows. Large rows come one by one, because they stay in memory in a pause."""
        keys = row_keys_of(pairs, self._spec)
        if self._spec.announce is not None:
            yield from self._spec.announce(keys)
        rows: list[bytes | None] = []
        size = 0
        while len(rows) < len(keys) and size < HELD_BYTES_MAX:
            rows += (some := self._view.get_many(keys[len(rows) : len(rows) + self._rows_per_read]))
            size += (added := sum(map(len, filter(None, some))))
            self._rows_per_read = ROWS_PER_READ if added < HELD_BYTES_MAX else 1
        return [(pair, group, row) for (pair, group), row in zip(pairs, rows, strict=False)]

    def test(  # noqa: C901 - a further generator would cost each record
        self, candidates: Sequence[Candidate]
    ) -> Sliced[tuple[int, list[Match]]]:
        """Test at least one, and all while the page has work left. Returns (tested, matches). Raises RowsDamaged."""
        sieved = (yield from self._sieved(candidates)) if self._surplus_misses >= SIEVED_AFTER_MISSES else None
        spec, times, work = self._spec, self._times, self.work
        read_at_once = self._filter.reader.read_at_once
        test_flat = self._filter.test_flat
        scanned_tag = b"" if spec.source.index else spec.test.hash_tag  # an index query has skipped the other keys
        tests_entries = spec.test.where or spec.test.once
        matches: list[Match] = []
        tested = len(candidates)
        for position in range(tested) if sieved is None else sieved:
            pair, group, stored = candidates[position]
            row: bytes | None = verified_row(group, stored)
            assert row is not None
            work += len(row) + RECORD_WORK
            if group in times:
                row = times[group].as_read(pair.partition(END)[2] if spec.source.index else pair, row)
            if row is not None and (not scanned_tag or has_hash_tag(pair, scanned_tag)):
                value = value_in_row(row)
                is_certain = sieved is not None and sieved[position]
                document = None if is_certain else read_at_once(value)
                is_match, flat_work = (is_certain or None, 0) if document is None else test_flat(document)
                if is_match is not None:
                    work += flat_work
                else:
                    steps = self._filter.matches_sliced(value) if document is None else self._filter.test(document)
                    try:
                        while True:
                            work += (step := next(steps))
                            if work >= self._yield_at or not step:  # NEEDS_MEMORY, or work that only the clock limits
                                self._report(position + 1, len(matches), work, sieved)
                                yield self._take_work(work) if step else step
                    except StopIteration as end:
                        is_match = end.value
                    except UntestableRecord as error:  # the keys that the user may not read were skipped before
                        raise error.naming(pair.partition(END)[2] if spec.source.index else pair) from None
                # The entries come last: the condition for `once` is slower than a filter, and nearly always holds.
                if is_match and (not tests_entries or self._has_entries(pair, group, row)):
                    matches.append((pair, row if spec.result.with_records else b""))
            if work >= self._yield_at:
                self._report(position + 1, len(matches), work, sieved)
                yield self._take_work(work)
            if work >= TESTED_BYTES_PER_PAGE_MAX:
                tested = position + 1
                break
        self.work = work
        self._surplus_misses += tested - 2 * len(matches)  # misses minus matches
        self._report(tested, len(matches), work)
        self.examined += tested
        self._matched += len(matches)
        return tested, matches

    def _report(self, tested: int, matched: int, work: int, sieved: dict[int, bool] | None = None) -> None:
        """Publish the progress, given the counts of the current batch and the page's work.

        In the middle of a `sieved` batch it does nothing, because the work includes the records that follow.
        """
        if (progress := self._spec.tested) is not None and sieved is None:
            progress.examined = self.examined + tested
            progress.matched = self._matched + matched
            progress.work = work

    def _sieved(self, candidates: Sequence[Candidate]) -> Sliced[dict[int, bool] | None]:
        """The result of `Sieve.candidates`, or None if all candidates need the full test."""
        self._sieve = self._sieve or Sieve(self._filter)
        rows = [stored or b"" for _, _, stored in candidates]
        if not self._sieve.takes_batch(rows):
            return None
        try:
            values = values_in_rows(verify_checksums(rows))
        except Damaged:  # the full test reports it, with its group
            return None
        cost = Cost()
        found = yield from cost.counting(self._sieve.candidates(values))
        self._yield_at += cost.work  # the sieve has yielded it
        self.work += cost.work + RECORD_WORK * (len(rows) - len(found))
        if self.work >= self._yield_at:
            yield self._take_work(self.work)
        return found

    def _take_work(self, work: int) -> int:
        """The part of the page's `work` that was not yielded yet."""
        yielded = self._yield_at - WORK_PER_STEP
        self._yield_at = work + WORK_PER_STEP
        return work - yielded

    def _has_entries(self, pair: bytes, group: int, row: bytes) -> bool:
        spec = self._spec
        if not meets(group, row, spec.test.where):
            return False
        return not spec.test.once or is_first_entry(
            bytes(PREFIX_BYTES) + escape(spec.source.index.encode()) + pair, row, spec
        )

    def matching_keys(
        self, group: int, keys: list[bytes], _tested_bytes: int
    ) -> Sliced[tuple[list[bytes], list[bytes], int]]:
        """Test the records of stored keys for a count (`Matching`)."""
        skip, work_before = self._spec.source.pair_offset(), self.work
        pairs = yield from self.promising([(key[skip:], group) for key in keys])
        live: list[bytes] = []
        start = 0
        while start < len(pairs) and (not start or self.has_work_left()):
            candidates = yield from self.read(pairs[start : start + per_slice(LOOKUP_WORK)])
            tested, matches = yield from self.test(candidates)
            start += tested
            live += [keys[0][:skip] + pair for pair, _ in matches]
        passed = keys if start == len(pairs) else keys[: keys.index(keys[0][:skip] + pairs[start][0])]
        return passed, live, self.work - work_before


def filtered_count(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes = NO_TTL
) -> Sliced[NodeCounts]:
    """Count the matches of a query with a filter, with the limits of `count_in_slices`."""
    return count_in_slices(view, groups, spec, times, RecordTester(view=view, spec=spec, times=times).matching_keys)


def filtered_query(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes = NO_TTL
) -> Sliced[NodeMatches]:
    """Find the first matches of a query with a filter. It ends early after `examined_max` records or too much work.

    A full page may claim more matches although there are none: to find the next could take as long as the page.
    """
    assert spec.limits.matches_max > 0, "a query for nothing"
    examination = RecordTester(view=view, spec=spec, times=times)
    found = yield from (_index_matches if spec.source.index else _scan_matches)(view, groups, spec, examination)
    matches = (
        (yield from projected(found.matches, spec.result.fields))
        if spec.result.fields and spec.result.with_records
        else found.matches
    )
    return NodeMatches(matches, found.has_more, examination.examined, found.read_until)


def _index_matches(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, examination: RecordTester
) -> Sliced[NodeMatches]:
    """Merges the next entries of all groups, and tests their records in that order.

    The keys that the query skips are never tested, so nothing in the answer depends on their values.
    """
    entries = spec.with_test(filter=None, where=(), once=False)
    next_pairs: Callable[[QuerySpec], Sliced[FoundPairs]] = partial(first_pairs, view, groups)
    if spec.source.is_merged:
        next_pairs = MergedRanges(view=view, groups=groups, spec=spec).next_pairs
    found: list[Match] = []
    size = skipped = 0
    limit_max = per_slice(PAIR_WORK)
    while True:
        limit = min(examination.expected(len(found)), limit_max)
        entries = entries.with_limits(
            matches_max=limit, examined_max=spec.limits.examined_max - examination.examined - skipped
        )
        read = yield from next_pairs(entries)
        pairs = read.pairs
        is_last = not read.read_until and len(pairs) <= limit
        examination.work += read.examined * KEY_WORK
        if spec.test.key_prefixes or spec.test.hash_tag:
            skipped += read.examined - len(pairs)
        promising = yield from examination.promising(pairs)
        start = 0
        while start < len(promising):
            some = promising[start : start + examination.expected_reads(len(found))]
            tested, matches = yield from examination.test((yield from examination.read(some)))
            start += tested
            found += matches
            size += response_bytes(matches)
            has_untested = start < len(promising) or not is_last
            if len(found) >= spec.limits.matches_max or size > spec.limits.bytes_max:
                page = truncate_to_bytes(found[: spec.limits.matches_max], spec.limits.bytes_max)
                return NodeMatches(page, has_more=has_untested or len(page) < len(found))
            if has_untested and not examination.has_work_left():
                return NodeMatches(found, has_more=False, read_until=promising[start - 1][0])
        if is_last or read.read_until:
            return NodeMatches(found, has_more=False, read_until=read.read_until)
        if examination.examined + skipped >= spec.limits.examined_max or not examination.has_work_left():
            return NodeMatches(found, has_more=False, read_until=pairs[-1][0])
        yield 0  # the caller may now know of a cheaper way, and spare the page its next merge
        remaining, limit_max = yield from _next_read(entries, pairs, len(groups))
        if remaining.end and remaining.start >= remaining.end:
            return NodeMatches(found, has_more=False)
        entries = entries.with_source(bounds=remaining)


def _next_read(spec: QuerySpec, pairs: Sequence[GroupPair], groups: int) -> Sliced[tuple[Bounds, int]]:
    """The bounds that remain after some pairs, and the most pairs to read next.

    This is a skip scan: once a job is not yet due, the later jobs of its priority need not be read.
    """
    descending, skip_to = spec.source.descending, spec.test.skip_to
    start, end = rest = bounds_after(spec.source.bounds, pairs[-1][0], descending=descending)
    limit_max = per_slice(PAIR_WORK)
    if skip_to is None or not (edge := skip_to(pairs[-1][0])):
        return rest, limit_max
    yield groups * SEEK_WORK
    if skip_to(pairs[len(pairs) // 2][0]) == edge:  # the run of rejected pairs is long, so the next may be too
        limit_max = min(limit_max, PAIRS_PER_SEEK * groups)
    return Bounds(start, min(end, edge)) if descending else Bounds(max(start, edge), end), limit_max


def _scan_matches(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, examination: RecordTester
) -> Sliced[NodeMatches]:
    """Tests adjacent rows, which are read several times faster than others, of the group that is furthest behind."""
    precedes, first, last = (gt, max, min) if spec.source.descending else (lt, min, max)
    ranges = dict(zip(groups, spec.source.stored_ranges(groups), strict=True))
    next_keys = yield from _first_keys(view, ranges, spec)
    """The next key of each group that may have more of the page's matches."""
    found: list[Match] = []
    size = 0
    page_end = b""
    """The last of `found`, once they fill the page."""
    passed: dict[int, bytes] = {}
    while next_keys:
        group = first(next_keys, key=next_keys.__getitem__)
        next_key = next_keys.pop(group)
        if page_end and precedes(page_end, next_key):
            break
        chunk = _chunk_rows(examination, spec, len(found), len(next_keys) + 1)
        rest = _between(ranges[group], group, next_key, page_end, spec)
        rows = view.scan(*rest, limit=chunk + 1, reverse=spec.source.descending, bytes_max=HELD_BYTES_MAX)
        candidates: list[Candidate] = [(key[PREFIX_BYTES:], group, stored) for key, stored in rows[:chunk]]
        tested, matches = yield from examination.test(candidates)
        passed[group] = candidates[tested - 1][0]
        if tested < len(rows):
            next_keys[group] = rows[tested][0][PREFIX_BYTES:]
        elif sum([len(stored) for _, stored in rows]) >= HELD_BYTES_MAX:
            after = (rest[0], rows[-1][0]) if spec.source.descending else (rows[-1][0] + b"\x00", rest[1])
            next_keys |= yield from _first_keys(view, {group: after}, spec)
        found += matches
        size += response_bytes(matches)
        if matches and (len(found) >= spec.limits.matches_max or size > spec.limits.bytes_max or page_end):
            found.sort(key=_pair_of, reverse=spec.source.descending)
            found = truncate_to_bytes(found[: spec.limits.matches_max], spec.limits.bytes_max)
            page_end = found[-1][0]
        if next_keys and (examination.examined >= spec.limits.examined_max or not examination.has_work_left()):
            untested = first(next_keys.values())
            if not page_end or precedes(untested, page_end):
                until = last(key for key in (next_key, *passed.values()) if precedes(key, untested))
                found = sorted((each for each in found if not precedes(until, each[0])), reverse=spec.source.descending)
                return NodeMatches(found, has_more=False, read_until=until)
    found.sort(key=_pair_of, reverse=spec.source.descending)
    return NodeMatches(found, has_more=bool(page_end))


def _chunk_rows(examination: RecordTester, spec: QuerySpec, found: int, groups: int) -> int:
    """How many rows to test next in one group: its part of those that the page needs. More would be wasted."""
    allowed = max(1, (spec.limits.examined_max - examination.examined) // groups)
    if found >= spec.limits.matches_max:  # the end of the page bounds the range
        return min(CHUNK_ROWS_MAX, allowed)
    return min(max(CHUNK_ROWS_MIN, examination.expected(found) // groups), CHUNK_ROWS_MAX, allowed)


def _between(whole: KeyRange, group: int, next_key: bytes, page_end: bytes, spec: QuerySpec) -> KeyRange:
    """The stored keys of a group from `next_key` on, in scan order, and up to the page's end if it is known."""
    if spec.source.descending:
        return row_key(group, page_end) if page_end else whole[0], row_key(group, next_key) + b"\x00"
    return row_key(group, next_key), row_key(group, page_end) + b"\x00" if page_end else whole[1]


def _first_keys(view: EngineView, ranges: dict[int, KeyRange], spec: QuerySpec) -> Sliced[dict[int, bytes]]:
    """The first key in the range of each group that has one."""
    groups = list(ranges)
    next_keys: dict[int, bytes] = {}
    count = per_slice(SEEK_WORK)
    for start in range(0, len(groups), count):
        if start:
            yield count * SEEK_WORK
        some = groups[start : start + count]
        scans = view.scan_keys([ranges[group] for group in some], limit=1, reverse=spec.source.descending)
        next_keys.update({group: keys[0][PREFIX_BYTES:] for group, keys in zip(some, scans, strict=True) if keys})
    return next_keys
