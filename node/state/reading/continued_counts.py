"""Counts the matches of an index in a group that needs several pages, although writes move records in the index.

Counting in index order is fast, but correct only while all pages read the same records. Counting in key order is always
correct, because a key can't move. A count's *mark* names its method, and `last` is where it continues:

    BY_INDEX | revision (8) | catalogs adopted (8) | applied index (8)
                   `last` is a pair. Another revision or catalog makes the count begin again.
    BY_SORTING     `last` is a key. Each page sorts all selected entries.
    BY_SCANNING    `last` is a key. They are too many, or of all indexes, so the records are scanned.

See docs/internals/query-execution.md.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from heapq import merge
from itertools import islice

from ringhold.api.limits import KIB, MIB
from ringhold.core.language.keys import common_prefixes
from ringhold.core.language.slicing import Sliced, per_slice
from ringhold.core.wire.merge import MATCH_OVERHEAD_BYTES

from ..statemachine.contract import load_state
from ..statemachine.encoding import ROW_HEAD_BYTES, stored_entries
from ..statemachine.query_spec import WHOLE_PAIR, CountProgress, QuerySpec, selected_entries
from ..storage.checksums import Damaged
from ..storage.engine import EngineView
from ..storage.keyspace import (
    END,
    PREFIX_BYTES,
    Bounds,
    Kind,
    bounds_after,
    escape,
    keys_with_prefix,
    prefix,
    row_ranges,
)
from .filtered_queries import RecordTester
from .pair_counts import (
    INDEX_NAMES_PER_PAGE_MAX,
    GroupCount,
    IndexCount,
    Matching,
    NodeCounts,
    count_in_slices,
    counted_values,
    entry_sizes,
    sum_indexes,
)
from .queries import (
    LOOKUP_WORK,
    PAIR_WORK,
    SEEK_WORK,
    TESTED_BYTES_PER_PAGE_MAX,
    ReadTimes,
    RowsDamaged,
    matching_entries,
    selected_by_key,
    verified_row,
)
from .united_indexes import united_pairs

BY_INDEX = b"i"
BY_SORTING = b"o"
BY_SCANNING = b"s"

APPLIED_INDEX_AT = 17

SORTED_ENTRIES_MAX = 50_000
SORTED_BYTES_MAX = 4 * MIB
"""The limits of BY_SORTING. Raising them makes each page costlier; lowering them has more groups scanned."""

SCANNED_BYTES_MAX = 64 * KIB
"""What BY_SCANNING reads in one step."""

RECORDS_PER_PAGE_MAX = 10_000


def have_same_records(mark: bytes, other: bytes) -> bool:
    """Whether two BY_INDEX marks of one group, from any of its replicas, stand for the same records."""
    return mark[:APPLIED_INDEX_AT] == other[:APPLIED_INDEX_AT]


def count_index(view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes) -> Sliced[NodeCounts]:
    """Count one page, from the query's progress if it has one. The last count gets a mark if it is incomplete."""
    progress = spec.result.progress
    matching: Matching = partial(matching_entries, view, spec, times)
    is_by_key = progress is not None and not progress.mark.startswith(BY_INDEX)
    if spec.test.filter is not None:
        tested = spec.with_test(once=False) if is_by_key else spec  # a key comes once, with whichever of its entries
        matching = RecordTester(view=view, spec=tested, times=times).matching_keys
    if progress is not None and is_by_key:
        return (yield from CountByKey(view=view, group=groups[0], spec=spec, matching=matching).page(progress))
    if progress is not None and have_same_records(progress.mark, _mark_of(view, groups[0])):
        spec = spec.with_source(bounds=bounds_after(spec.source.bounds, progress.last, descending=False))
    counts, examined = yield from count_in_slices(view, groups, spec, times, matching)
    if progress is not None or counts[-1].last:
        counts[-1] = counts[-1]._replace(mark=_mark_of(view, counts[-1].group))
    return NodeCounts(counts, examined)


def _mark_of(view: EngineView, group: int) -> bytes:
    try:
        state = load_state(view, group)
    except Damaged as error:
        raise RowsDamaged(group, str(error)) from error
    return BY_INDEX + state.revision.to_bytes(8) + state.catalogs_adopted.to_bytes(8) + state.applied_index.to_bytes(8)


class CountByKey:
    """One page of a count in the order of keys. It has all entries of a record, or none. Raises RowsDamaged."""

    def __init__(self, *, view: EngineView, group: int, spec: QuerySpec, matching: Matching) -> None:
        self._view = view
        self._group = group
        self._spec = spec
        self._matching = matching
        self._skip = spec.source.pair_offset()
        self._records_max = min(RECORDS_PER_PAGE_MAX, spec.limits.matches_max)
        self._values: Counter[bytes] = Counter()
        self._indexes: list[IndexCount] = []
        self._pairs = self._examined = self._read_bytes = self._value_bytes = 0

    def page(self, progress: CountProgress) -> Sliced[NodeCounts]:
        may_sort = progress.mark == BY_SORTING and not self._spec.source.all_indexes
        selected = (yield from self._entries_after(progress.last)) if may_sort else None
        if selected is None:
            mark, last = BY_SCANNING, (yield from self._add_scanned(progress))
        else:
            mark, last = BY_SORTING, (yield from self._add_sorted(*selected))
        count = GroupCount(self._group, self._pairs, last, self._indexes, tuple(self._values.items()), mark)
        return NodeCounts([count], self._examined)

    def _entries_after(self, last: bytes) -> Sliced[tuple[dict[bytes, list[bytes]], Iterator[bytes]] | None]:
        """The stored index keys of each record after the key `last`, and these records in order. None if too many."""
        by_record: dict[bytes, list[bytes]] = {}
        runs: list[list[bytes]] = []  # one sort of all could not pause
        entries = size = 0
        for part in self._spec.parts():
            ((start, end),) = part.source.stored_ranges([self._group])
            yield SEEK_WORK
            while start < end and (stored := self._view.scan_keys([(start, end)], limit=per_slice(PAIR_WORK))[0]):
                entries += len(stored)
                size += sum(map(len, stored))
                if entries > SORTED_ENTRIES_MAX or size > SORTED_BYTES_MAX:
                    return None
                known = len(by_record)
                for each in selected_by_key(stored, self._skip, self._spec):
                    if (key := each[self._skip :].partition(END)[2]) > last:
                        by_record.setdefault(key, []).append(each)
                runs.append(sorted(islice(reversed(by_record), len(by_record) - known)))
                start = stored[-1] + b"\x00"
                yield PAIR_WORK * len(stored)
        return by_record, iter(merge(*runs))

    def _add_sorted(self, entries: dict[bytes, list[bytes]], keys: Iterator[bytes]) -> Sliced[bytes]:
        while some := {key: entries[key] for key in islice(keys, self._next_batch())}:
            if last := (yield from self._add(some)):
                return last
        return b""

    def _add_scanned(self, progress: CountProgress) -> Sliced[bytes]:
        """Scan one key prefix after the other, so that no page ends at a key that its user may not read."""
        outer = None
        for each in sorted(common_prefixes(self._spec.test.key_prefixes or [b""], progress.prefix)):
            if outer is None or not each.startswith(outer):
                outer = each
                yield SEEK_WORK
                remaining = bounds_after(keys_with_prefix(each), progress.last, descending=False)
                if last := (yield from self._add_rows(remaining)):
                    return last
        return b""

    def _add_rows(self, bounds: Bounds) -> Sliced[bytes]:
        group, source = self._group, self._spec.source
        edges, add = selected_entries(self._spec), self._add
        if source.all_indexes:
            edges, add = (b"",), self._add_sizes
        index_prefix = prefix(Kind.INDEX, group)
        ((start, end),) = row_ranges([group], bounds)
        while start < end and (
            rows := self._view.scan(start, end, limit=self._next_batch(), bytes_max=SCANNED_BYTES_MAX)
        ):
            by_record: dict[bytes, list[bytes]] = {}
            for stored_key, stored in rows:
                try:
                    entries = stored_entries(verified_row(group, stored)[ROW_HEAD_BYTES:])
                except Damaged as error:
                    raise RowsDamaged(group, str(error)) from error
                key = stored_key[PREFIX_BYTES:]
                if source.united:
                    selected = [escape(source.index.encode()) + each for each in united_pairs(entries, source)]
                else:
                    selected = [each for each in entries if bisect_right(edges, each) % 2]  # odd: inside a range
                by_record[key] = sorted({index_prefix + each + key for each in selected})
            self._read_bytes += (size := sum([len(stored) for _, stored in rows]))
            yield size
            if last := (yield from add(by_record)):
                return last
            start = rows[-1][0] + b"\x00"
        return b""

    def _next_batch(self) -> int:
        return min(per_slice(LOOKUP_WORK), self._records_max - self._examined)

    def _add(self, records: dict[bytes, list[bytes]]) -> Sliced[bytes]:
        """Count records, given with their selected index keys. Returns the last one if the page ends there."""
        spec = self._spec
        # The test is that of the record, so its first entry stands for all.
        firsts = selected_by_key([entries[0] for entries in records.values() if entries], self._skip, spec)
        tested, live, size = yield from self._matching(self._group, firsts, self._read_bytes)
        self._read_bytes += size
        cut = tested[-1] if len(tested) < len(firsts) else None
        matched = set(live)
        yield 4 * PAIR_WORK * sum(map(len, records.values()))
        for key, entries in records.items():
            self._examined += 1
            if entries and entries[0] in matched:
                self._count(entries[:1] if spec.test.once else entries)
            # The other half of the page is room for the values of one more record.
            if (entries and entries[0] == cut) or self._value_bytes > spec.limits.bytes_max // 2:
                return key
        return next(reversed(records)) if self._is_full() else b""

    def _add_sizes(self, records: dict[bytes, list[bytes]]) -> Sliced[bytes]:
        """Add records to a count of all indexes. Returns the last key if the page ends there."""
        entries = [each for of_record in records.values() for each in of_record]
        self._indexes = sum_indexes([*self._indexes, *entry_sizes(self._group, entries)])
        self._examined += len(records)
        yield 4 * PAIR_WORK * (len(entries) + len(self._indexes))
        return next(reversed(records)) if self._is_full() or len(self._indexes) >= INDEX_NAMES_PER_PAGE_MAX else b""

    def _is_full(self) -> bool:
        return self._examined >= self._records_max or self._read_bytes >= TESTED_BYTES_PER_PAGE_MAX

    def _count(self, entries: list[bytes]) -> None:
        self._pairs += len(entries)
        if not (fields := self._spec.result.counted_fields):
            return
        pairs = (each[self._skip :] for each in entries)
        for value in pairs if fields == WHOLE_PAIR else counted_values(self._group, entries, self._spec):
            if value not in self._values:
                self._value_bytes += len(value) + MATCH_OVERHEAD_BYTES
            self._values[value] += 1
