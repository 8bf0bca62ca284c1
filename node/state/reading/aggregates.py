"""Computes one page of an aggregate over some groups of one node. See docs/internals/query-execution.md.

A group is read in the order of its keys, also if an index finds the records. A key can't move, so a record counts once
however many entries it has, and however they change between two pages. If the ends of an index give the result,
a group is instead read all at once, and nearly without its records (index_ends.py).
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import compress
from operator import itemgetter
from typing import NamedTuple

from ringhold.api.errors import Reason, error_for, format_key
from ringhold.api.limits import KIB, MIB
from ringhold.core.language.aggregates.accumulation import Accumulation
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.slicing import WORK_PER_STEP, Sliced, per_slice
from ringhold.core.language.values.comparisons import UntestableRecord
from ringhold.ring.hashing import hashed_part

from ..statemachine.cost import Cost
from ..statemachine.encoding import values_in_rows
from ..statemachine.query_spec import QuerySpec
from ..storage.checksums import Damaged, verify_checksums
from ..storage.engine import EngineView, Row
from ..storage.keyspace import (
    END,
    PREFIX_BYTES,
    Bounds,
    bounds_after,
    index_range,
    keys_with_prefix,
    row_key,
    row_ranges,
)
from .index_ends import ENTRIES_PER_RECORD, IndexEnds
from .pair_counts import GroupCount
from .queries import PAIR_WORK, ROWS_PER_READ, ReadTimes, RowsDamaged
from .sieve import Sieve

RECORDS_PER_BATCH = 256
BYTES_PER_BATCH = 64 * KIB

RECORD_WORK = 256
ENTRY_WORK = 64
SEEK_WORK = 2 * KIB
"""Work is counted in bytes that are parsed. A record, an index entry and the start of a range add this much."""

COPIES_PER_PARSE = 4
"""This many bytes of a row are read and verified in the time that one is parsed."""

WORK_PER_PAGE_MAX = 64 * MIB

KEYS_BYTES_MAX = 2 * MIB
"""The keys that an index gives for one group. If it has more, or more than a page has records, the group is scanned."""

_stored_value = itemgetter(1)


class NodeAggregate(NamedTuple):
    """The encoded AggregatePart, how far it covers each group, and the records and entries read in their place."""

    part: bytes
    counts: list[GroupCount]
    examined: int


def aggregate_in_slices(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes, is_late: Callable[[], bool]
) -> Sliced[NodeAggregate]:
    """Add up one group after the other. Raises RowsDamaged, RECORD_NOT_AGGREGATABLE.

    The page ends after `matches_max` records, before its part exceeds `bytes_max`, after too much work, or when it
    `is_late`. It always gets further. The groups after the last one that it has read have no count.
    """
    page = AggregatePage(view=view, spec=spec, times=times, is_late=is_late)
    return page.cost.counting(page.add_groups(groups), WORK_PER_STEP)


class AggregatePage:
    """Computes one page of an aggregate. `cost` has the work that its generators have yielded so far."""

    def __init__(self, *, view: EngineView, spec: QuerySpec, times: ReadTimes, is_late: Callable[[], bool]) -> None:
        assert spec.result.aggregate is not None
        self._view = view
        self._spec = spec
        self._aggregate = spec.result.aggregate
        self._times = times
        self._is_late = is_late
        self._accumulation = Accumulation(spec.result.aggregate.aggregation)
        # The page ends when half of its bytes are used, so one more batch must fit into the other half.
        self._batch_max = max(
            1, min(RECORDS_PER_BATCH, spec.limits.bytes_max // 2 // self._accumulation.record_bytes_max)
        )
        self._sieve = None if spec.test.filter is None else Sieve(spec.test.filter)
        refuse_if = self._aggregate.aggregation.refuse_if
        self._refusals = None if refuse_if is None else Sieve(refuse_if)
        measured = self._aggregate.measured
        self._ends = None if measured is None else IndexEnds(view=view, spec=spec, index=measured)
        self._examined = 0
        self._end_records = 0
        self._examined_min = 0
        self.cost = Cost()

    def add_groups(self, groups: Sequence[int]) -> Sliced[NodeAggregate]:
        counts: list[GroupCount] = []
        for group in groups:
            examined_before = self._examined
            last = b"" if (yield from self._add_by_ends(group)) else (yield from self._add_group(group))
            counts.append(GroupCount(group, self._examined - examined_before, last))
            if last or self._is_full():
                break
        yield from self._add_end_records()
        part = yield from self._accumulation.part()
        entries = 0 if self._ends is None else self._ends.examined
        return NodeAggregate(part.SerializeToString(), counts, self._examined + entries + self._end_records)

    def _add_by_ends(self, group: int) -> Sliced[bool]:
        """Aggregate a whole group by the entries of the measured index, if that is possible."""
        if self._ends is None:
            return False
        has_expired_rows = group in self._times and self._times[group].has_expired_rows
        if not has_expired_rows and group not in self._aggregate.after and (yield from self._ends.add_group(group)):
            return True
        yield from self._add_end_records()  # of equal values, that of the earlier group stays
        return False

    def _add_end_records(self) -> Sliced[None]:
        """Aggregate the records at the ends of the index, and count the others."""
        if self._ends is None:
            return
        ends, records, values = self._ends.take()
        if ends and self._spec.announce is not None:
            yield from self._spec.announce([row_key(group, key) for group, key in ends])
        for group, key in ends:
            if (row := self._view.get(row_key(group, key))) is None:
                raise RowsDamaged(group, "a match has no row")
            yield from self._add_rows(group, [(row_key(group, key), row)])
        self._end_records += len(ends)
        self._accumulation.count_others(records=records, values=values)

    def _is_full(self) -> bool:
        if (
            self._examined >= self._spec.limits.matches_max
            or self._accumulation.size >= self._spec.limits.bytes_max // 2
        ):
            return True
        return self.cost.work >= WORK_PER_PAGE_MAX or (self._examined >= self._examined_min and self._is_late())

    def _add_group(self, group: int) -> Sliced[bytes]:
        """Aggregate a group. Returns the last key that was added if the group may have more, and otherwise b""."""
        source = self._spec.source
        prefix = self._aggregate.prefix
        bounds = keys_with_prefix(prefix) if prefix or source.index else source.bounds  # a count may have a key range
        if after := self._aggregate.after.get(group):
            bounds = bounds_after(bounds, after, descending=False)
        indexed = (yield from self._indexed_keys(group, bounds)) if source.index else None
        keys, covered_until = indexed or (None, b"")
        yield SEEK_WORK
        added = 0
        yield from self._announce(group, keys, added)
        for rows in self._adjacent_rows(group, bounds) if keys is None else self._rows_of(group, keys):
            self._examined += len(rows)
            yield from self._add_rows(group, rows)
            if self._is_full():
                return rows[-1][0][PREFIX_BYTES:]
            added += len(rows)
            yield from self._announce(group, keys, added)
        self._examined_min = 0
        return covered_until

    def _announce(self, group: int, keys: Sequence[bytes] | None, start: int) -> Sliced[None]:
        """Have the next batch of the rows that an index has selected prefetched."""
        if keys and self._spec.announce is not None:
            yield from self._spec.announce([row_key(group, key) for key in keys[start : start + self._next_batch()]])

    def _adjacent_rows(self, group: int, bounds: Bounds) -> Iterator[list[Row]]:
        ((start, end),) = row_ranges([group], bounds)
        while start < end:
            limit = self._next_batch()
            rows = self._view.scan(start, end, limit=limit, bytes_max=BYTES_PER_BATCH)
            if rows:
                yield rows
            if len(rows) < limit and sum(map(len, map(_stored_value, rows))) < BYTES_PER_BATCH:
                return
            start = rows[-1][0] + b"\x00"

    def _rows_of(self, group: int, keys: Sequence[bytes]) -> Iterator[list[Row]]:
        start = 0
        while start < len(keys):
            rows: list[Row] = []
            size = 0
            end = min(len(keys), start + self._next_batch())
            while start < end and size < BYTES_PER_BATCH:
                some = [row_key(group, key) for key in keys[start : min(end, start + ROWS_PER_READ)]]
                found = list(filter(None, self._view.get_many(some)))
                if len(found) < len(some):
                    raise RowsDamaged(group, "a match has no row")
                rows += zip(some, found, strict=True)
                size += sum(map(len, found))
                start += len(some)
            yield rows

    def _next_batch(self) -> int:
        return min(self._batch_max, self._spec.limits.matches_max - self._examined)

    def _indexed_keys(self, group: int, bounds: Bounds) -> Sliced[tuple[list[bytes], bytes] | None]:
        """The keys within `bounds` that the index selects, in order; and the last of them if there may be more.

        None if they are too many. The entries of a single value are in the order of their keys, so they never are.
        """
        spec = self._spec
        ranges = [part.source.bounds for part in spec.parts()]
        value = spec.source.before_keys
        if value is not None:
            ranges = [Bounds(value + bounds.start, value + bounds.end if bounds.end else prefix_end(value))]
        skip = spec.source.pair_offset()
        keys: dict[bytes, None] = {}
        entries = size = 0
        for each in ranges:
            start, end = index_range(group, spec.source.index, each)
            while start < end:
                (stored,) = self._view.scan_keys(
                    [(start, end)], limit=min(per_slice(PAIR_WORK), spec.limits.matches_max)
                )
                found = [key[skip:].partition(END)[2] for key in stored]
                if not all(found):
                    raise RowsDamaged(group, "an index entry can't be read: it has no key")
                wanted = found
                if (may_match := spec.test.entries) is not None:
                    wanted = list(compress(found, [may_match(key[skip:]) for key in stored]))
                # Sorted runs make the last sort, which can't pause, several times faster.
                keys |= dict.fromkeys(sorted(key for key in wanted if _is_within(key, bounds)))
                entries += len(found)
                size += sum(map(len, found))
                # The next page would read the entries again, so a slow node must not end this one right after them.
                self._examined_min = self._examined + entries // ENTRIES_PER_RECORD
                yield SEEK_WORK + ENTRY_WORK * len(found)
                if entries >= spec.limits.matches_max or size >= KEYS_BYTES_MAX:
                    return (list(keys), found[-1]) if value is not None else None
                start = stored[-1] + b"\x00" if len(stored) == per_slice(PAIR_WORK) else end
        return sorted(keys), b""

    def _add_rows(self, group: int, rows: Sequence[Row]) -> Sliced[None]:
        try:
            payloads = verify_checksums(list(map(_stored_value, rows)))
            values = values_in_rows(payloads)
        except Damaged as problem:
            raise RowsDamaged(group, f"a row that a query met is damaged: {problem}") from problem
        yield RECORD_WORK * len(rows) + sum(map(len, payloads)) // COPIES_PER_PARSE
        chosen = self._live_and_tagged(group, rows, payloads)
        if chosen is not None:
            rows = list(compress(rows, chosen))
            values = list(compress(values, chosen))
        if self._sieve is not None:
            matching = yield from _matching(self._sieve, rows, values)
            rows = [rows[position] for position in matching]
            values = [values[position] for position in matching]
        if self._refusals is not None and (refused := (yield from _matching(self._refusals, rows, values))):
            key = rows[refused[0]][0][PREFIX_BYTES:]
            message = f"record {format_key(key)} matches refuse_if"
            raise error_for(Reason.RECORD_NOT_AGGREGATABLE, message, {"key": key.hex()})
        yield from self._accumulation.add(values, lambda position: rows[position][0][PREFIX_BYTES:])

    def _live_and_tagged(self, group: int, rows: Sequence[Row], payloads: Sequence[bytes]) -> list[bool] | None:
        """Whether each record is live, and has the hash tag. None if all are known to."""
        time = self._times.get(group)
        tag = self._aggregate.hash_tag
        has_expired_rows = time is not None and time.has_expired_rows
        if not tag and not has_expired_rows:
            return None
        chosen = []
        for (stored_key, _), payload in zip(rows, payloads, strict=True):
            key = stored_key[PREFIX_BYTES:]
            is_live = time is None or time.as_read(key, payload) is not None
            chosen.append(is_live and (not tag or hashed_part(key) == tag != key))
        return chosen


def _matching(sieve: Sieve, rows: Sequence[Row], values: Sequence[bytes]) -> Sliced[list[int]]:
    """Returns the positions of the values that match the sieve's filter."""
    wanted = sieve.filter
    matching: list[int] = []
    sieved = (yield from sieve.candidates(values)) if sieve.takes_batch(values) else None
    for position in range(len(values)) if sieved is None else sieved:
        if sieved is not None and sieved[position]:
            matching.append(position)
            continue
        value = values[position]
        document, is_match, work = wanted.test_at_once(value)
        try:
            if document is None:
                is_match = yield from wanted.matches_sliced(value)
            else:  # the same with fewer generators
                yield len(value) + work
                if is_match is None:
                    is_match = yield from wanted.test(document)
        except UntestableRecord as error:
            stored_key, _ = rows[position]
            raise error.naming(stored_key[PREFIX_BYTES:]) from None
        if is_match:
            matching.append(position)
    return matching


def _is_within(key: bytes, bounds: Bounds) -> bool:
    return key >= bounds.start and (not bounds.end or key < bounds.end)
