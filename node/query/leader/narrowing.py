"""Narrows an index query by what only its leader knows: the fields in which no record has had several values (P19).

The gateway's ranges allow for arrays. Only entries whose records can't match are left out here, so the answer and its
page token stay the same, and the first array may arrive between any two pages. See docs/internals/query-execution.md.

The first field that varies within the ranges cuts them. Later fields are tested on the entry before the record is read.
The record is still tested, because `[[5]]` has the entry 5 but does not match 5. Conditions on values that leave no
entry narrow nothing: a null in the first field, as in `[null, 1]`, or a later field in an element that lacks the first,
like the 2 in `[{"x": 1, "y": 1}, {"y": 2}]`.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from ....api._internal.indexes.index_definitions import FIRST_RULES, IndexDefinition
from ....api._internal.indexes.index_values import COMPOUND, join_fields
from ....api._internal.keys import prefix_end
from ....api._internal.slicing import Sliced
from ...reading.queries import RANGES_MAX
from ...reading.united_indexes import united_ranges
from ...statemachine.array_fields import field_number
from ...statemachine.catalog import Outline
from ...statemachine.query_spec import QuerySpec, Source
from ...storage.keyspace import (
    END,
    ESCAPED_FIELD_END,
    ESCAPED_NULL,
    NOTHING,
    Bounds,
    escape,
    escaped_fields,
    fixed_fields,
    leading_fields,
)
from ..planning.field_bounds import ANY_VALUE, Scope, Values
from ..planning.index_choice import VALUE_WORK_BYTES, bounds_of_field, sole_values_at


class FieldTest(NamedTuple):
    """The allowed values at `place` of a pair. `edges` alternate start and end: an odd `bisect_right` is inside."""

    place: int
    edges: Sequence[bytes]
    has_null: bool


def narrowed(
    spec: QuerySpec, outline: Outline | None, array_fields: Collection[frozenset[int] | None]
) -> Sliced[QuerySpec]:
    """The query with narrower ranges and entry tests. `array_fields` has the multikey fields of all its groups."""
    source = spec.source
    if outline is not None and source.united:
        return _with_narrow_branches(spec, outline, array_fields)
    if outline is None or (position := outline.declared.get(source.index)) is None:
        return spec
    definition = outline.definitions[position]
    places = _single_places(definition, outline.ids[position], array_fields)
    if spec.test.once and len(places) == len(definition.fields):  # each entry is the first of its record
        spec = spec.with_test(where=spec.test.where[:-1], once=False)
    if spec.test.filter is None or definition.rules == FIRST_RULES or not places:  # 0.2.0's rules skip some values
        return spec
    ranges = source.ranges or [source.bounds]
    fixed = yield from _fixed_in_all(ranges, len(definition.fields))
    if not source.merged_fields <= fixed <= places[-1]:
        return spec
    root = Scope().within(spec.test.filter.root)
    allowed: dict[int, Values] = {}
    for place in places:
        if place >= fixed and (values := (yield from sole_values_at(definition, place, root))) is not None:
            allowed[place] = values.stored_in(definition, place)
    if fixed in allowed and len(ranges) * allowed[fixed].count <= max(RANGES_MAX, len(ranges)):
        spec = _with_ranges(spec, (yield from _cut(ranges, definition, fixed, allowed.pop(fixed))))
    if len(definition.fields) > 1 and (tests := _field_tests(allowed, source)):
        spec = spec.with_test(
            entries=partial(_may_match, _needle(allowed), tests, COMPOUND if source.merged_fields else b""),
            skip_to=None if source.merged_fields else partial(_skip_to, tests, descending=source.descending),
        )
    return spec


def _with_narrow_branches(
    spec: QuerySpec, outline: Outline, array_fields: Collection[frozenset[int] | None]
) -> QuerySpec:
    """Use the narrow ranges of an `$or`. The gateway made them, because they decide at which entry a record matches."""
    ranges = []
    for branch in spec.source.united:
        position = outline.declared.get(branch.index)
        if position is None or branch.narrow_ranges is None:
            ranges.append(branch.ranges)
            continue
        places = _single_places(outline.definitions[position], outline.ids[position], array_fields)
        ranges.append(branch.narrow_ranges if branch.narrowed_place in places else branch.ranges)
    return spec.with_source(ranges=united_ranges(ranges))


def _single_places(
    definition: IndexDefinition, index_id: int, array_fields: Iterable[frozenset[int] | None]
) -> Sequence[int]:
    """The positions of the fields that are known not to be multikey fields."""
    places: Sequence[int] = range(len(definition.fields))
    for known in array_fields:
        if known is None:
            return ()
        if known:
            places = [place for place in places if field_number(index_id, place) not in known]
    return places


def _fixed_in_all(ranges: Sequence[Bounds], fields: int) -> Sliced[int]:
    fixed = fields
    for each in ranges:
        fixed = min(fixed, fixed_fields(each, fields))
        yield VALUE_WORK_BYTES
    return fixed


def _cut(ranges: Sequence[Bounds], definition: IndexDefinition, place: int, values: Values) -> Sliced[list[Bounds]]:
    """The parts of the ranges that have these values at `place`. In each range, the fields before it are fixed."""
    as_first_field = bounds_of_field(values, is_compound=len(definition.fields) > 1)
    cut = []
    for start, end in ranges:
        parts = as_first_field
        if place:
            leading = leading_fields(start, place)
            parts = [Bounds(leading + low[len(COMPOUND) :], leading + high[len(COMPOUND) :]) for low, high in parts]
        cut += [Bounds(max(start, low), min(end or high, high)) for low, high in parts]
        yield VALUE_WORK_BYTES * len(parts)
    return [each for each in cut if each.start < each.end]


def _with_ranges(spec: QuerySpec, ranges: Sequence[Bounds]) -> QuerySpec:
    if not ranges:
        return spec.with_source(bounds=NOTHING, ranges=(), merged_fields=0)
    if spec.source.ranges or len(ranges) > 1:
        return spec.with_source(ranges=ranges)
    return spec.with_source(bounds=ranges[0])


def _field_tests(allowed: Mapping[int, Values], source: Source) -> list[FieldTest]:
    tests = []
    for place, values in allowed.items():
        if values != ANY_VALUE:
            edges = escaped_fields(escape(join_fields([edge for span in values.spans for edge in span])))[:-1]
            tests.append(FieldTest(place - source.merged_fields, edges, values.has_null))
    return tests


def _needle(allowed: Mapping[int, Values]) -> bytes:
    """Bytes that each pair with these values contains. Looking for them is faster than splitting the pair."""
    points = [each.points for each in allowed.values() if each.count == 1 and each.are_points]
    return max([escape(join_fields(each))[len(COMPOUND) : -len(END)] for each in points], key=len, default=b"")


def _may_match(needle: bytes, tests: Sequence[FieldTest], missing_tag: bytes, pair: bytes) -> bool:
    if pair.find(needle) < 0:
        return False
    fields = escaped_fields(missing_tag + pair)
    for place, edges, has_null in tests:
        if place >= len(fields) - 1:  # a damaged entry, which the scrub finds
            break
        if not (has_null if fields[place] == ESCAPED_NULL else bisect_right(edges, fields[place]) % 2):
            return False
    return True


def _skip_to(tests: Sequence[FieldTest], pair: bytes, *, descending: bool) -> bytes:
    """The next allowed value of the first field that fails its test, or else the end of the fields before that one."""
    fields = escaped_fields(pair)
    for place, edges, has_null in tests:
        if place >= len(fields) - 1:
            break
        is_null = fields[place] == ESCAPED_NULL
        below = 0 if is_null else bisect_right(edges, fields[place])
        if has_null if is_null else below % 2:
            continue
        leading = leading_fields(pair, place)
        if not descending:
            return leading + edges[below] + ESCAPED_FIELD_END if below < len(edges) else prefix_end(leading)
        if below:
            return leading + edges[below - 1] + ESCAPED_FIELD_END
        return prefix_end(leading + ESCAPED_NULL) if has_null else leading
    return b""
