"""Sorts the matches of any source on a leader, which keeps only those that the page can have.

The answer looks like that of an index on the order's fields, so gateways merge and page it like any other. See
docs/internals/query-execution.md.
"""

import json
from bisect import bisect_right, insort
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, TypeAlias

from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason, error_for, format_key
from ringhold.api.limits import MIB
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.field_values import NotIndexable, Row
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.indexes.sort_values import sort_values
from ringhold.core.language.indexes.text_times import first_in_time
from ringhold.core.language.slicing import WORK_PER_STEP, Sliced, Surcharge
from ringhold.core.language.values.paths import path_text
from ringhold.core.wire.merge import Match, NodeMatches, response_bytes
from ringhold.node.state.reading.queries import SEEK_WORK, projected
from ringhold.node.state.statemachine.cost import Cost
from ringhold.node.state.statemachine.encoding import value_in_row
from ringhold.node.state.statemachine.query_spec import Output, QuerySpec, Sorting
from ringhold.node.state.storage.keyspace import END, bounds_after, make_pair

from ..planning.field_bounds import ANY_VALUE, Scope, Values, values_of
from ..planning.index_choice import excludes_null

SORT_WORK_MAX = 128 * MIB
"""The most work for one page, on all nodes together (P12). A record counts about twice its size, plus 2 KiB."""

CHUNK_MATCHES_MAX = 1_000
CHUNK_BYTES_MAX = MIB
"""The source is read in chunks of this size. Smaller ones need less memory, but more seeks."""

DROPPED_AT_ONCE = 64
"""The pairs that a page has no room for are searched for times in batches, which must fit into a slice."""

Read: TypeAlias = Callable[[Sequence[int], QuerySpec], Sliced[Any]]
"""Gives the NodeMatches of some groups for a query that does not sort, always from the same view."""


class BestMatches:
    """The first of the matches so far, as many as an answer has room for."""

    def __init__(self, spec: QuerySpec) -> None:
        self._limits = spec.limits
        self._descending = spec.source.descending
        self._ascending: list[Match] = []
        self._size = 0
        self.first_dropped: bytes | None = None
        """No later pair may be kept, even if it has room: the answer would have a gap."""
        self._dropped: list[bytes] = []

    def add(self, pair: bytes, row: bytes) -> None:
        dropped = self.first_dropped
        if dropped is not None and (pair < dropped if self._descending else pair > dropped):
            self._drop(pair)
            return
        kept, limits = self._ascending, self._limits
        insort(kept, (pair, row))
        self._size += response_bytes([(pair, row)])
        while len(kept) > limits.matches_max or (self._size > limits.bytes_max and len(kept) > 1):
            last = kept.pop(0 if self._descending else -1)
            self._size -= response_bytes([last])
            self.first_dropped = last[0]
            self._drop(last[0])

    def _drop(self, pair: bytes) -> None:
        self._dropped.append(pair)
        if len(self._dropped) >= DROPPED_AT_ONCE:
            self._dropped = self.next_in_time()

    def next_in_time(self) -> list[bytes]:
        """The dropped pairs by which the gateway sees whether times, sorted as text, have put a wrong match first."""
        return first_in_time(self._dropped, descending=self._descending)

    def in_order(self) -> list[Match]:
        return self._ascending[::-1] if self._descending else self._ascending


def sorted_query(read: Read, groups: Sequence[int], spec: QuerySpec) -> Sliced[NodeMatches]:
    """Read and sort one page. Raises INDEX_NEEDED beyond a sort's limits, RECORD_NOT_SORTABLE, and as `read`."""
    assert spec.result.sorting is not None, "another query needs no such stage"
    page = SortedPage(spec=spec, sorting=spec.result.sorting)
    return page.cost.counting(page.of_groups(read, groups), WORK_PER_STEP)


def too_many_to_sort(examined_max: int) -> InvalidRequest:
    message = f"a sort examines at most {examined_max:,} records, and this one has more"
    return InvalidRequest(Reason.INDEX_NEEDED, message, {"limit": str(examined_max)})


def share_of_limits(records: int, work: int, sorting: Sorting) -> float:
    """How close a sort has come to failing, from 0 to 1."""
    return max(records / sorting.examined_max, work / SORT_WORK_MAX)


def check_work(work: int) -> None:
    if work > SORT_WORK_MAX:
        message = f"a sort does at most {SORT_WORK_MAX // MIB} MiB of work, and this one needs more"
        raise InvalidRequest(Reason.INDEX_NEEDED, message, {"limit": str(SORT_WORK_MAX)})


class SortedPage:
    """Collects one page of a sort. `source` reads the first chunk to sort, and `cost` has the work so far."""

    def __init__(self, *, spec: QuerySpec, sorting: Sorting) -> None:
        limits = replace(spec.limits, matches_max=CHUNK_MATCHES_MAX, bytes_max=CHUNK_BYTES_MAX)
        self.source = replace(spec, limits=limits, result=Output(with_records=True))
        self._spec = spec
        self._sorting = sorting
        self._values = sort_values(sorting.fields, sorting.inverted)
        self.best = BestMatches(spec)
        self._absent = AbsentFields(sorting.fields)
        self.examined = 0
        self.cost = Cost()

    def of_groups(self, read: Read, groups: Sequence[int]) -> Sliced[NodeMatches]:
        # A scan of several groups tests records beyond its page, which would then count twice.
        for together in [groups] if self._spec.source.index else [[group] for group in groups]:
            yield from self._add_all(read, together)
        return (yield from self.answer())

    def answer(self) -> Sliced[NodeMatches]:
        spec = self._spec
        matches = self.best.in_order()
        if spec.result.fields and spec.result.with_records:
            matches = yield from projected(matches, spec.result.fields)
        return NodeMatches(
            matches,
            self.best.first_dropped is not None,
            self.examined,
            sort_work=self.cost.work,
            absent_sort_fields=self._absent.bits,
            next_in_time=self.best.next_in_time(),
        )

    def _add_all(self, read: Read, groups: Sequence[int]) -> Sliced[None]:
        query = self.source
        while True:
            found: NodeMatches = yield from read(groups, query)
            yield SEEK_WORK * len(groups)
            self.examined += len(found.matches) if query.test.filter is None else found.examined
            if self.examined > self._sorting.examined_max:
                raise too_many_to_sort(self._sorting.examined_max)
            check_work(self.cost.work)
            yield from self.add(found.matches)
            if not (found.has_more or found.read_until):
                return
            last = found.read_until or found.matches[-1][0]
            query = query.with_source(
                bounds=bounds_after(query.source.bounds, last, descending=query.source.descending)
            )

    def add(self, matches: Sequence[Match]) -> Sliced[None]:
        sorting, spec = self._sorting, self._spec
        start, end = sorting.bounds
        for found_at, row in matches:
            key = found_at.partition(END)[2] if spec.source.index else found_at
            try:
                value = yield from self._values.of(
                    value_in_row(row), descending=sorting.descending, selected=self._selected
                )
            except NotIndexable as error:
                message = f"the record {format_key(key)} can't be sorted by {error}"
                raise error_for(Reason.RECORD_NOT_SORTABLE, message, {"key": key.hex()}) from None
            check_work(self.cost.work)
            if self._absent.bits:
                yield from self._absent.look_in(value_in_row(row))
            pair = make_pair(value, key)
            if start <= pair and (not end or pair < end):
                self.best.add(pair, row if spec.result.with_records else b"")

    def _selected(self, rows: list[Row]) -> list[Row]:
        """The rows that an index would read for the filter, so that a record with an array sorts as it would there."""
        for place, (edges, has_null) in enumerate(self._allowed):
            # After an odd number of edges, a value is inside a span.
            rows = [it for it in rows if (has_null if (own := it[place]) is None else bisect_right(edges, own) % 2)]
        return rows

    @cached_property
    def _allowed(self) -> list[tuple[list[bytes], bool]]:
        """For each leading field that the filter bounds: alternating starts and ends, and whether null is allowed."""
        if (wanted := self._spec.test.filter) is None:
            return []
        root = Scope(reads_positions=True).within(wanted.root)
        allowed: list[Values] = []
        for field in self._sorting.fields:
            if (values := values_of(field, root, descending=self._sorting.descending)) is None:
                break
            if values.has_null and not values.are_points:
                break
            allowed.append(values)
            if not values.are_points:
                break
        if not allowed and excludes_null(self._sorting.fields[0], root):
            allowed.append(ANY_VALUE)  # [NaN, 5] has the place of its index entry, or an indexed sort would miss it
        return [([edge for span in each.spans for edge in span], each.has_null) for each in allowed]


class AbsentFields:
    """Tracks in `bits` the sort fields that no record has, as they may be typos. Null and defaults count as present."""

    def __init__(self, fields: Sequence[IndexField]) -> None:
        self._tests = {}
        for place, field in enumerate(fields):
            path = own_path(field)
            try:
                exists = parse_filter(json.dumps({path_text(path): {"$exists": True}}))
            except InvalidRequest:  # a name that only an order can have, so there is no warning for it
                continue
            if not field.has_substitutes:
                name = b"" if path[-1].isdigit() else path[-1].encode()
                self._tests[1 << place] = name, exists
        self.bits = sum(self._tests)

    def look_in(self, value: bytes) -> Sliced[None]:
        for bit, (name, exists) in self._tests.items():
            may_have_name = name in value or (not name.isascii() and b"\\" in value)
            if self.bits & bit and may_have_name and (yield from _uncounted(exists.matches_sliced(value))):
                self.bits &= ~bit


def _uncounted(steps: Sliced[bool]) -> Sliced[bool]:
    """Run steps without counting their work, because a warning must not push a sort over its limit."""
    try:
        while True:
            step = next(steps)
            yield Surcharge(step) if type(step) is int else step
    except StopIteration as end:
        return bool(end.value)
