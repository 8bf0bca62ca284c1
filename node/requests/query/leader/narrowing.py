"""Narrows an index query by what only its leader knows: the fields in which no record has had an array (P19).

Take an index on (city, age), and the filter `city == "Oslo" and 20 < age < 30`. The gateway can use only one bound of
the age, because the array `[10, 40]` matches too: each of its elements meets one condition. A leader that has seen no
array in that field uses both bounds. It knows four such optimizations:

1. If no field has had an array, each record has one entry, so the query need not look for duplicates.
2. The ranges are cut to the values that the filter allows in the first field that varies within them, here the age.
3. Later fields are tested on the entry, before the record is read. The query skips runs of entries that fail.
4. A branch of an `$or` over several indexes uses the narrow ranges that the gateway has prepared for it.

Only entries whose records can't match are left out, so the answer and its page token stay the same, and the first array
may arrive between any two pages. The record is still tested, because `[[5]]` has the entry 5 but does not match 5.
Conditions on values that leave no entry narrow nothing: a null in the first field, as in `[null, 1]`, or a later field
in an element that lacks the first, like the 2 in `[{"x": 1, "y": 1}, {"y": 2}]`.

A *place* is the position of a field in the index. See docs/internals/query-execution.md.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence

from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_definitions import FIRST_RULES, IndexDefinition
from ringhold.core.language.indexes.index_values import COMPOUND, join_fields
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.slicing import Sliced
from ringhold.node.state.reading.queries import RANGES_MAX
from ringhold.node.state.reading.united_indexes import united_ranges
from ringhold.node.state.statemachine.catalog import Outline
from ringhold.node.state.statemachine.query_spec import QuerySpec, Source
from ringhold.node.state.statemachine.scalar_fields import field_number
from ringhold.node.state.storage.keyspace import (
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


class Intervals:
    """The values that are allowed in one field, escaped as a pair has them. An interval includes only its start.

    >>> intervals = Intervals(Values(((b"b", b"d"), (b"m", b"p"))))
    >>> intervals.contains(b"b"), intervals.contains(b"d"), intervals.contains(ESCAPED_NULL)
    (True, False, False)
    >>> intervals.end_before(b"f"), intervals.start_after(b"f"), intervals.start_after(b"x")
    (b'd', b'm', None)
    """

    def __init__(self, values: Values) -> None:
        edges = escaped_fields(escape(join_fields([edge for span in values.spans for edge in span])))[:-1]
        self._starts = edges[0::2]
        self._ends = edges[1::2]
        self.has_null = values.has_null

    def contains(self, value: bytes) -> bool:
        if value == ESCAPED_NULL:
            return self.has_null
        started = bisect_right(self._starts, value)
        return started > 0 and value < self._ends[started - 1]

    def start_after(self, value: bytes) -> bytes | None:
        """The start of the next interval, for a value that is in none. Null precedes all intervals."""
        passed = 0 if value == ESCAPED_NULL else bisect_right(self._ends, value)
        return self._starts[passed] if passed < len(self._starts) else None

    def end_before(self, value: bytes) -> bytes | None:
        """The end of the previous interval, for a value that is in none."""
        passed = 0 if value == ESCAPED_NULL else bisect_right(self._ends, value)
        return self._ends[passed - 1] if passed else None


class EntryTest:
    """Tests the fields of a pair against the values that are allowed at their places."""

    def __init__(self, allowed: Mapping[int, Values], source: Source) -> None:
        self.fields = [
            (place - source.merged_fields, Intervals(values))
            for place, values in allowed.items()
            if values != ANY_VALUE
        ]
        self.is_merged = source.merged_fields > 0
        # A merged query cuts the first fields off its pairs, and with them the tag of a compound value.
        self._missing_tag = COMPOUND if self.is_merged else b""
        self._descending = source.descending
        self._needle = _needle(allowed) if self.fields else b""

    def may_match(self, pair: bytes) -> bool:
        if pair.find(self._needle) < 0:
            return False
        values = escaped_fields(self._missing_tag + pair)
        for place, intervals in self.fields:
            if place >= len(values) - 1:  # a damaged entry, which the scrub finds
                break
            if not intervals.contains(values[place]):
                return False
        return True

    def skip_to(self, pair: bytes) -> bytes:
        """The edge up to which all pairs after this one fail for the same field. It is empty if no field fails."""
        values = escaped_fields(pair)
        for place, intervals in self.fields:
            if place >= len(values) - 1:
                break
            if not intervals.contains(values[place]):
                skip = _skip_backward if self._descending else _skip_forward
                return skip(leading_fields(pair, place), values[place], intervals)
        return b""


def narrowed(
    spec: QuerySpec, outline: Outline | None, array_fields: Collection[frozenset[int] | None]
) -> Sliced[QuerySpec]:
    """The query with narrower ranges and entry tests. `array_fields` has the multikey fields of all its groups."""
    source = spec.source
    if outline is None:
        return spec
    if source.united:
        return _with_narrow_branches(spec, outline, array_fields)
    position = outline.declared.get(source.index)
    if position is None:
        return spec
    definition = outline.definitions[position]
    single = places_without_arrays(definition, outline.ids[position], array_fields)
    if spec.test.once and len(single) == len(definition.fields):
        spec = _without_duplicate_check(spec)
    if spec.test.filter is None or not single or definition.rules == FIRST_RULES:  # 0.2.0's rules skip some values
        return spec

    ranges = source.ranges or [source.bounds]
    varying = yield from _first_varying_place(ranges, len(definition.fields))
    # The pairs of a merged query lack its merged fields, so those must be fixed.
    if varying < source.merged_fields or varying > single[-1]:
        return spec
    allowed = yield from _allowed_values(spec.test.filter, definition, single, varying)
    # A field whose values would make too many ranges stays in `allowed`, and is tested like the later ones.
    if varying in allowed and len(ranges) * allowed[varying].count <= max(RANGES_MAX, len(ranges)):
        cut = yield from _cut_ranges(ranges, definition, varying, allowed.pop(varying))
        spec = _with_ranges(spec, cut)
    if allowed and len(definition.fields) > 1:
        spec = _with_entry_test(spec, EntryTest(allowed, source))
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
        places = places_without_arrays(outline.definitions[position], outline.ids[position], array_fields)
        ranges.append(branch.narrow_ranges if branch.narrowed_place in places else branch.ranges)
    return spec.with_source(ranges=united_ranges(ranges))


def places_without_arrays(
    definition: IndexDefinition, index_id: int, array_fields: Iterable[frozenset[int] | None]
) -> Sequence[int]:
    """The places of the fields that are known not to be multikey fields. A group that does not know gives None."""
    places: Sequence[int] = range(len(definition.fields))
    for known in array_fields:
        if known is None:
            return ()
        if known:
            places = [place for place in places if field_number(index_id, place) not in known]
    return places


def _without_duplicate_check(spec: QuerySpec) -> QuerySpec:
    """Drop `once`, and the last item of `where`, which exists only to find the first entry of a record."""
    return spec.with_test(where=spec.test.where[:-1], once=False)


def _first_varying_place(ranges: Sequence[Bounds], fields: int) -> Sliced[int]:
    """The first place at which the pairs within one of the ranges can differ. It is `fields` if there is none."""
    fixed = fields
    for each in ranges:
        fixed = min(fixed, fixed_fields(each, fields))
        yield VALUE_WORK_BYTES
    return fixed


def _allowed_values(
    wanted: Filter, definition: IndexDefinition, single: Sequence[int], first: int
) -> Sliced[dict[int, Values]]:
    """The stored values that the filter allows at the `single` places from `first` on, where it restricts them."""
    root = Scope().within(wanted.root)
    allowed = {}
    for place in single:
        if place < first:
            continue
        values = yield from sole_values_at(definition, place, root)
        if values is not None:
            allowed[place] = values.stored_in(definition, place)
    return allowed


def _cut_ranges(
    ranges: Sequence[Bounds], definition: IndexDefinition, place: int, values: Values
) -> Sliced[list[Bounds]]:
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


def _with_entry_test(spec: QuerySpec, test: EntryTest) -> QuerySpec:
    if not test.fields:
        return spec
    return spec.with_test(entries=test.may_match, skip_to=None if test.is_merged else test.skip_to)


def _needle(allowed: Mapping[int, Values]) -> bytes:
    """Bytes that each pair with these values contains. Looking for them is faster than splitting the pair."""
    points = [each.points for each in allowed.values() if each.count == 1 and each.are_points]
    return max([escape(join_fields(each))[len(COMPOUND) : -len(END)] for each in points], key=len, default=b"")


def _skip_forward(leading: bytes, value: bytes, intervals: Intervals) -> bytes:
    """Where the next allowed value begins among the pairs with the `leading` fields, or else where those pairs end."""
    start = intervals.start_after(value)
    return prefix_end(leading) if start is None else leading + start + ESCAPED_FIELD_END


def _skip_backward(leading: bytes, value: bytes, intervals: Intervals) -> bytes:
    """Where the previous allowed value ends among the pairs with the `leading` fields, or else where those begin."""
    end = intervals.end_before(value)
    if end is not None:
        return leading + end + ESCAPED_FIELD_END
    return prefix_end(leading + ESCAPED_NULL) if intervals.has_null else leading
