"""Sorts with the help of an index that lacks the records without a value, as for "newest first" on an optional field.

Those records, the *remainder*, come last in descending order. A page reads the index until it is full, and scans for
the remainder only if the index runs out. Both are read in one view, so no record can move between them (P4). The pairs
are those of a plain sort, so a page token works with or without the index.
"""

from collections.abc import Container, Sequence

from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import MIB
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.language.indexes.index_values import (
    COMPOUND,
    ESCAPED_ZERO,
    FIELD_END,
    INVERTED_BYTES,
    NULL_FIELD,
    ascending_value,
    field_end,
    join_fields,
    with_directions,
)
from ringhold.core.language.indexes.sort_values import sort_value_of
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.slicing import WORK_PER_STEP, Sliced
from ringhold.core.wire.merge import Match, NodeMatches
from ringhold.node.state.reading.queries import PAIR_WORK, SEEK_WORK
from ringhold.node.state.statemachine.encoding import ROW_HEAD_BYTES, split_valid_indexes
from ringhold.node.state.statemachine.query_spec import (
    NO_INDEX,
    Output,
    QuerySpec,
    RecordTest,
    SortIndex,
    Sorting,
    Source,
)
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_after, escape, keys_with_prefix

from .sorting import Read, SortedPage, check_work, too_many_to_sort

AFTER_ALL_FIELDS = b"\xff" * (len(NULL_FIELD) * FIELDS_MAX)
"""Sorts after any further fields of a pair, even inverted nulls."""


PAGE_WORK_MAX = 16 * MIB
"""After this much work, a page ends early at the next position up to which it is complete."""

FEW_RECORDS = 100
"""A prefix with at most this many records is sorted without the index, which may be huge with other keys."""


def indexed_sort(read: Read, groups: Sequence[int], spec: QuerySpec) -> Sliced[NodeMatches]:
    """Read one sorted page. Raises as `sorted_query`, but only records that the index does not order count."""
    sorting = spec.result.sorting
    assert sorting is not None
    assert sorting.index is not None, "another sort reads its whole source"
    found = yield from IndexedSort(read=read, groups=groups, spec=spec, sorting=sorting, index=sorting.index).answer()
    return found._replace(index_has_all_matches=sorting.index.has_all_matches)


class IndexedSort:
    """Builds one page on one leader. The methods that add records return whether the page has ended.

    It feeds chunks to `page`, and `_advance` notes up to where the order is final. Records that the index can't order
    among themselves are *ties*: all must be read before it advances, so only they count toward the sort's limit.
    """

    def __init__(
        self, *, read: Read, groups: Sequence[int], spec: QuerySpec, sorting: Sorting, index: SortIndex
    ) -> None:
        self.page = SortedPage(spec=spec, sorting=sorting)
        self._read = read
        self._groups = groups
        self._spec = spec
        self._sorting = sorting
        self._descending = spec.source.descending
        self._has_remainder = not index.has_all_matches
        self._positions = SortPositions(sorting, index)
        self._nulls = self._positions.ties_of([None])  # the range of the sort's pairs that holds the remainder
        self._entry_name = escape(spec.source.index.encode())
        self._scan = replace(
            self.page.source,
            source=Source(NO_INDEX, keys_with_prefix(index.key_prefix), self._descending),
            test=RecordTest(hash_tag=spec.test.hash_tag, filter=spec.test.filter),
        )
        self._chunk_matches = spec.limits.matches_max + 1
        self._reached = b""
        """All matches up to this position have been added."""
        self._ties = 0
        self._most_ties = 0
        self._has_used_budget = False

    def answer(self) -> Sliced[NodeMatches]:
        if plain := (yield from self._without_index(min(FEW_RECORDS, self._sorting.examined_max))):
            return plain
        found = yield from self.page.cost.counting(self._with_index(), WORK_PER_STEP)
        if not found.read_until:
            return found
        # The page is short. If the index is mostly of other keys, the next match may be at its far end.
        return (yield from self._without_index(self._sorting.examined_max)) or found

    def _with_index(self) -> Sliced[NodeMatches]:
        first, second = self._add_indexed, self._add_remainder
        if not self._descending:  # a previous page, or an ascending order with `$ne: null`
            first, second = second, first
        has_ended = (yield from first()) or self._advance(self._nulls.end) or (yield from second())
        found = (yield from self.page.answer())._replace(sort_ties=self._most_ties)
        if not has_ended or self._is_full():
            return found
        complete = [match for match in found.matches if self._has_reached(match[0])]
        return found._replace(matches=complete, has_more=False, read_until=self._reached)

    def _without_index(self, records_max: int) -> Sliced[NodeMatches | None]:
        """Sorts a prefix that shares the index with other keys. None if it does not, or has too much to sort."""
        if not self._spec.test.key_prefixes or not (yield from self._has_at_most(records_max)):
            return None
        plain = replace(self._scan, limits=self._spec.limits, result=self._spec.result)
        try:
            found = yield from SortedPage(spec=plain, sorting=self._sorting).of_groups(self._read, self._groups)
        except InvalidRequest as error:
            if error.reason != Reason.INDEX_NEEDED:
                raise
            return None
        return found._replace(sort_work=0)  # no warning is due, because the index takes over at the limit

    def _has_at_most(self, records: int) -> Sliced[bool]:
        query = replace(self._scan, test=RecordTest(), result=Output())
        while records > 0:
            chunk = query.with_limits(matches_max=min(records, query.limits.matches_max))
            found: NodeMatches = yield from self._read(self._groups, chunk)
            yield SEEK_WORK * len(self._groups)
            if not found.has_more:
                return not found.read_until
            records -= len(found.matches)
            query = _after(query, found.matches[-1][0])
        return False

    def _add_indexed(self) -> Sliced[bool]:
        if b"" < self._sorting.bounds.end <= self._nulls.end:  # the page lies within the remainder
            return False
        bounds = _overlap(self._spec.source.bounds, self._positions.entries_within(self._sorting.bounds))
        query = self.page.source.with_source(bounds=bounds, descending=self._descending != self._positions.is_mirrored)
        while True:
            matches, last = yield from self._next_chunk(self._groups, query)
            yield from self.page.add(matches)
            if not last:
                return False
            reached = self._positions.reached_at(last, descending=self._descending)
            if reached == self._reached:
                self._add_ties(len(matches))
            elif self._advance(reached):
                return True
            query = _after(query, last)

    def _add_remainder(self) -> Sliced[bool]:
        start, end = self._sorting.bounds
        if start >= self._nulls.end or not self._has_remainder:
            return False
        if len(self._sorting.fields) > 1:
            for group in self._groups:  # a scan of several groups would test some records twice
                yield from self._add_whole_remainder(group)
            return False
        before_keys = self._nulls.start + END
        keys = [each.removeprefix(before_keys) if each.startswith(before_keys) else b"" for each in (start, end)]
        query = self._scan.with_source(bounds=_overlap(self._scan.source.bounds, Bounds(*keys)))
        while True:
            matches, last = yield from self._next_chunk(self._groups, query)
            yield from self._add_unindexed(matches)
            if not last:
                return False
            if self._advance(before_keys + last):
                return True
            query = _after(query, last)

    def _add_whole_remainder(self, group: int) -> Sliced[None]:
        """Add a group's whole remainder: later sort fields order it, so any of its records may come first."""
        query = self._scan
        while True:
            matches, last = yield from self._next_chunk([group], query)
            self._add_ties((yield from self._add_unindexed(matches)))
            if not last:
                return
            query = _after(query, last)

    def _add_unindexed(self, scanned: Sequence[Match]) -> Sliced[int]:
        unindexed = []
        for key, row in scanned:
            entries = split_valid_indexes(row[ROW_HEAD_BYTES:])
            if not any(each.startswith(self._entry_name) for each in entries):
                unindexed.append((END + key, row))
            yield PAIR_WORK * len(entries)
        yield from self.page.add(unindexed)
        return len(unindexed)

    def _next_chunk(self, groups: Sequence[int], rest: QuerySpec) -> Sliced[tuple[Sequence[Match], bytes]]:
        """Returns the next matches, and the pair after which there may be more. That is empty at the end."""
        count = min(self._chunk_matches, rest.limits.matches_max)
        self._chunk_matches = 2 * count
        found: NodeMatches = yield from self._read(groups, rest.with_limits(matches_max=count))
        yield SEEK_WORK * len(groups)
        self.page.examined += found.examined
        check_work(self.page.cost.work)
        self._has_used_budget |= bool(found.read_until) or self.page.examined >= self._spec.limits.examined_max
        return found.matches, found.matches[-1][0] if found.has_more else found.read_until

    def _add_ties(self, count: int) -> None:
        self._ties += count
        self._most_ties = max(self._most_ties, self._ties)
        if self._ties > self._sorting.examined_max:
            raise too_many_to_sort(self._sorting.examined_max)

    def _advance(self, reached: bytes) -> bool:
        """Notes that the sort is complete up to a position. Returns whether the page ends there."""
        self._reached = reached
        self._ties = 0
        start, end = self._sorting.bounds
        makes_progress = start < reached and (not end or reached < end)
        return self._is_full() or (makes_progress and (self._has_used_budget or self.page.cost.work >= PAGE_WORK_MAX))

    def _is_full(self) -> bool:
        best = self.page.best
        return best.first_dropped is not None and self._has_reached(best.in_order()[-1][0])

    def _has_reached(self, pair: bytes) -> bool:
        return pair >= self._reached if self._descending else pair <= self._reached


def _overlap(one: Bounds, other: Bounds) -> Bounds:
    return Bounds(max(one.start, other.start), min(one.end or other.end, other.end or one.end))


def _after(spec: QuerySpec, last: bytes) -> QuerySpec:
    return spec.with_source(bounds=bounds_after(spec.source.bounds, last, descending=spec.source.descending))


class SortPositions:
    """Translates between positions in an index and in a sort that begins with the same fields.

    The pairs of a sort have the values of `SortValues`. *Ties* are the records with equal values in the shared fields.
    """

    def __init__(self, sorting: Sorting, index: SortIndex) -> None:
        self._inverted = sorting.inverted
        self._index = index
        self.is_mirrored = 0 in index.descending
        self.orders_ties = not self.is_mirrored and index.shared_fields == index.fields == len(sorting.fields)
        """Whether the index also has ties in the order of the sort, which is by key."""

    def ties_of(self, values: Sequence[bytes | None]) -> Bounds:
        """The pairs of the sort that begin with these values. Neither bound is the pair of a record."""
        start = escape(sort_value_of(values, self._inverted)).removesuffix(END)
        return Bounds(start, start + AFTER_ALL_FIELDS)

    def reached_at(self, entry: bytes, *, descending: bool) -> bytes:
        """The position up to which the sort is complete once the index has been read up to an entry."""
        value, key = _split(entry)
        stored = _leading_values(value, self._index.shared_fields, ()) if self._index.fields > 1 else [value]
        ties = self.ties_of(list(map(ascending_value, stored)))
        if self.orders_ties:
            return ties.start + END + key
        return ties.end if descending else ties.start

    def entries_within(self, bounds: Bounds) -> Bounds:
        """A range of the index that has all records within bounds of the sort. It may have more."""
        low, high = map(self._entries_at, bounds)
        return Bounds(high.start, low.end) if self.is_mirrored else Bounds(low.start, high.end)

    def _entries_at(self, position: bytes) -> Bounds:
        """The entries whose records may lie on either side of a position. Unbounded if it has no value."""
        value, key = _split(position)
        values = _leading_values(value, self._index.shared_fields, self._inverted)
        if not values or values[0] is None:
            return Bounds(b"", b"")
        stored = with_directions(values, self._index.descending)
        is_compound = self._index.fields > 1
        start = escape(join_fields(stored) if is_compound else stored[0] or b"")
        if self.orders_ties and key:
            return Bounds(start + key, start + key)
        if is_compound:
            start = start.removesuffix(END)
        return Bounds(start, prefix_end(start))


def _split(position: bytes) -> tuple[bytes, bytes]:
    """Like `split_pair`, but also for a position between pairs, which has no key."""
    value, _, key = position.partition(END)
    return value.replace(ESCAPED_ZERO, b"\x00"), key


def _leading_values(compound: bytes, count: int, inverted: Container[int]) -> list[bytes | None]:
    """Decodes at most `count` fields. A page token may have fewer."""
    values: list[bytes | None] = []
    rest = compound[len(COMPOUND) :]
    for place in range(count):
        upright = rest.translate(INVERTED_BYTES) if place in inverted else rest
        if not upright.startswith(NULL_FIELD) and FIELD_END not in upright:
            break
        field = upright[: field_end(upright, 0)]
        values.append(None if field == NULL_FIELD else field.removesuffix(FIELD_END).replace(ESCAPED_ZERO, b"\x00"))
        rest = rest[len(field) :]
    return values
