"""Derives from a filter the bounds of one index field: values among which every match has an entry (P19).

The result may be wider than the filter, because leaders test each record that they find. It must never be narrower, so
a condition that this module does not understand bounds nothing. docs/internals/query-execution.md has the reasons for
each rule.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import lru_cache, partial, reduce
from typing import TypeAlias

import msgspec

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.conditions import (
    And,
    Compare,
    Condition,
    ElementMatch,
    Exists,
    Not,
    OneOf,
    Or,
    Prefix,
    Words,
)
from ringhold.core.language.indexes.conversions import Conversion, convert_text, start_of_day
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import VALUE_BYTES_MAX, Deriver, NotIndexable
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.index_values import (
    COMPOUND,
    TYPED_START,
    IndexValueType,
    descending_range,
    descending_value,
    encode_index_value,
)
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.indexes.words import word_value
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.values.comparisons import Operand, Operator
from ringhold.core.language.values.paths import Path, position_of
from ringhold.node.state.reading.queries import LISTED_RANGES_MAX

Span: TypeAlias = tuple[bytes, bytes]
"""The encoded values with start <= value < end."""

OPEN_ENDS = frozenset(
    {b"", COMPOUND, encode_index_value(Decimal("-Infinity")), *(bytes([tag]) for tag in IndexValueType)}
)
"""The starts and ends that only select a type."""

ZONES_APART_MAX = timedelta(days=2)
"""The most by which two time zones can differ in reading a time without an offset."""

DEFAULTS_CACHED_MAX = 256
UTC_ZONE = TimeZone("UTC")


class Values(msgspec.Struct, frozen=True):
    """Values of a field: ascending `spans` that do not overlap, and perhaps null."""

    spans: tuple[Span, ...] = ()
    has_null: bool = False

    @property
    def count(self) -> int:
        return len(self.spans) + self.has_null

    @property
    def are_points(self) -> bool:
        """Whether each span is one value, as for an equality."""
        for start, end in self.spans:  # noqa: SIM110 - a generator would cost each query several times
            if end != start + b"\x00":
                return False
        return True

    @property
    def points(self) -> list[bytes | None]:
        assert self.are_points, "a range has no list of values"
        return [*([None] if self.has_null else []), *(start for start, _ in self.spans)]

    @property
    def has_start(self) -> bool:
        return not self.spans or self.spans[0][0] not in OPEN_ENDS

    @property
    def has_end(self) -> bool:
        return not self.spans or self.spans[-1][1] not in OPEN_ENDS

    def stored_in(self, definition: IndexDefinition, place: int) -> "Values":
        """These values as one field of an index stores them. In a descending field, null is the last stored value."""
        if place not in definition.descending:
            return self
        spans = [descending_range(*span) for span in reversed(self.spans)]
        if self.has_null:
            null = descending_value(None)
            spans.append((null, null + b"\x00"))
        return Values(tuple(spans))

    def is_like(self, other: "Values") -> bool:
        """Whether an index serves both equally well."""
        are_points = self.are_points
        if (len(self.spans), self.has_null, are_points) != (len(other.spans), other.has_null, other.are_points):
            return False
        return are_points or len({(each.has_start, each.has_end, each == ANY_VALUE) for each in (self, other)}) == 1


NO_VALUE = Values()
NULL = Values(has_null=True)
ANY_VALUE = Values(((b"", COMPOUND),))
"""All values but null. It bounds nothing, but says that the record has an entry."""


@dataclass(frozen=True, slots=True)
class Scope:
    """Conditions that all hold for the record, or for one element of the array at the path `base`.

    `absent` and `present` are the whole paths that `$exists` speaks of, here or in a scope around this one.
    `reads_positions`: the index reads numbers in a path as array positions, which helps only outside of `$elemMatch`.
    More than `ranges_max` values bound nothing.
    """

    parts: Sequence[Condition] = ()
    base: Path = ()
    absent: frozenset[Path] = frozenset()
    present: frozenset[Path] = frozenset()
    reads_positions: bool = False
    ranges_max: int = LISTED_RANGES_MAX

    def within(self, condition: Condition, path: Path = ()) -> "Scope":
        """The scope of a condition in this one, which concerns an element of the array at `path` if that is given."""
        base = self.base + path
        parts = condition.parts if isinstance(condition, And) else (condition,)
        negated = [each.part for each in parts if isinstance(each, Not)]
        absent = {base + each.path for each in negated if isinstance(each, Exists)}
        present = {base + each.path for each in parts if isinstance(each, Exists)}
        reads_positions = self.reads_positions and not base
        return Scope(parts, base, self.absent | absent, self.present | present, reads_positions, self.ranges_max)

    def has_no_elements(self, path: Path) -> bool:
        return (*path, "0") in self.absent

    def is_single(self, path: Path) -> bool:
        """Whether a path leads to at most one value in this scope, so that all its conditions speak of that one."""
        return all(self.has_no_elements(path[:depth]) for depth in range(len(self.base) + 1, len(path) + 1))

    def is_object(self, path: Path) -> bool:
        return self.is_single(path) and any(each[:-1] == path for each in self.present)


WHOLE_RECORD = Scope()


def values_of(field: IndexField, scope: Scope, *, descending: bool = False) -> Values | None:
    """Values of which a record has at least one in the index if the scope holds for it. None if nothing is known.

    Two conditions may be met by different elements of an array, so only one of them counts unless the field is known to
    have a single value. Of two bounds that is the one at which a query begins to read.
    """
    found = _of_each_condition(field, scope, partial(values_of, descending=descending))
    if len(found) == 1:
        return found[0]
    # The last of equals is taken, which for a single value is the intersection of all its conditions.
    return min(reversed(found), key=lambda each: _width(each, descending=descending), default=None)


def sole_values_of(field: IndexField, scope: Scope, *, is_first: bool) -> Values | None:
    """The bounds of a field for a record that has only one value in it, so that all conditions count.

    A null in the first field has no entry, so [null, 1] is such a record, and a condition with null says nothing.
    """
    found = _of_each_condition(field, scope, partial(sole_values_of, is_first=is_first))
    found = [each for each in found if not (is_first and each.has_null)]
    return reduce(intersection, found) if found else None


def _of_each_condition(
    field: IndexField, scope: Scope, of_inner: Callable[[IndexField, Scope], Values | None]
) -> list[Values]:
    """One set of values for each condition that bounds the field. A match has a value in each set."""
    found: list[Values] = []
    of_single_value: dict[Path, Values] = {}
    for part in scope.parts:
        values = None
        if isinstance(part, Or):
            values = _of_any([of_inner(field, scope.within(each)) for each in part.parts], scope)
        elif isinstance(part, ElementMatch):
            values = of_inner(field, scope.within(part.condition, part.path))
        elif field.is_words:
            if isinstance(part, Words) and _reads(field, scope.base + part.path, scope):
                values = _related(Operator.EQUAL, word_value(part.words[0]))  # a leader may find a rarer one
        elif isinstance(part, Compare | OneOf | Prefix) and _reads(field, path := scope.base + part.path, scope):
            values = values_of_comparison(field, part, scope)
            if values is not None and scope.is_single(path):
                values = intersection(values, of_single_value.get(path, values))
                of_single_value[path] = values
        if values is not None:
            found.append(values)
    if (of_missing := _of_missing_field(field, scope)) is not None:
        found.append(of_missing)
    return found


def _width(values: Values, *, descending: bool) -> tuple[int, ...]:
    """Orders sets of values by how much a query is likely to read. Only a later field of an index can use a null."""
    if values.are_points:
        return values.has_null, 0, values.count
    begins = values.has_end if descending else values.has_start
    return values.has_null, 1, -(values.has_start + values.has_end), not begins, values == ANY_VALUE


def _reads(field: IndexField, path: Path, scope: Scope) -> bool:
    """Whether the index has the values that a condition on the path sees."""
    if len(path) != len(field.steps):
        return False
    for depth, (name, step) in enumerate(zip(path, field.steps, strict=True)):
        names = step.member_names
        parent = path[:depth]
        if name not in names:
            return False
        if any((*parent, preferred) not in scope.absent for preferred in names[: names.index(name)]):
            return False
        is_read = scope.reads_positions and step.position is not None
        if depth and position_of(name) is not None and not is_read and not scope.has_no_elements(parent):
            return False  # to a filter a number is also a position in an array, and to this index it is only a name
    return True


def _of_missing_field(field: IndexField, scope: Scope) -> Values | None:
    """What the index has for a record that is known to lack the field: its default, or null."""
    if scope.base:  # the element may be an array, in which an index finds objects and a filter does not
        return None
    parent: Path = ()
    for step in field.steps:
        if all((*parent, name) in scope.absent for name in step.member_names):
            return _default_within(field, parent)
        parent += step.member_names[:1]
        if not scope.is_object(parent):
            break
    return None


@lru_cache(maxsize=DEFAULTS_CACHED_MAX)
def _default_within(field: IndexField, parent: Path) -> Values | None:
    record: dict[str, object] = {}
    for name in reversed(parent):
        record = {name: record}
    try:
        entries = Deriver([IndexDefinition("default", b"", (field,))]).entries(b"", msgspec.json.encode(record))
    except NotIndexable:
        return None
    if field.is_words:  # any word of the default finds all these records
        return _related(Operator.EQUAL, entries[0][1]) if entries else None
    return _union([_related(Operator.EQUAL, value) for _, value in entries]) if entries else NULL


def values_of_comparison(
    field: IndexField, condition: Compare | OneOf | Prefix, scope: Scope = WHOLE_RECORD
) -> Values | None:
    """The values that meet one comparison on a path that the field reads. None if it bounds nothing."""
    if isinstance(condition, Prefix):
        return _with_prefix(field, condition.operand)
    operator = condition.operator if isinstance(condition, Compare) else Operator.EQUAL
    operands = [condition.operand] if isinstance(condition, Compare) else condition.operands
    is_null_stored = not scope.base and not field.has_substitutes  # else a missing field may have a value in the index
    if scope.reads_positions:  # a filter also finds null in each object of the array that lacks such a name
        is_null_stored &= _reads(field, condition.path, replace(scope, reads_positions=False))
    if not is_null_stored and any(each.value is None for each in operands):
        return None
    return _of_any([_of_operand(field, operator, each) for each in operands], scope)


def _with_prefix(field: IndexField, operand: Operand) -> Values | None:
    if operand.conversion is not field.conversion:
        return _of_any_text(field)
    start = operand.value.encode()[:VALUE_BYTES_MAX]
    return Values(((start, prefix_end(start) or TYPED_START),))


def _of_any_text(field: IndexField) -> Values | None:
    """The bounds for any string. An index refuses strings that it can't convert, but skips "NaN" as a number."""
    return None if field.conversion is Conversion.NUMBER else ANY_VALUE


def _of_operand(field: IndexField, operator: Operator, operand: Operand) -> Values | None:
    value = operand.value
    if value is None:
        return NULL
    if operand.is_composite:
        return None
    try:
        if isinstance(value, str) and operand.conversion is not field.conversion:
            return _of_text(field, operator, operand)
        if field.conversion is Conversion.DATETIME and isinstance(value, date):
            return _of_time(field, operator, operand)
        if operand.conversion in (None, field.conversion):
            return _related(operator, encode_index_value(value))
    except InvalidRequest, OverflowError:  # the operand is beyond the values that an index can have
        pass
    return ANY_VALUE


def _of_text(field: IndexField, operator: Operator, operand: Operand) -> Values | None:
    """The bounds for a string that the index converts unlike the filter. That keeps equality, but not order."""
    if operator is not Operator.EQUAL or operand.conversion is not None or field.conversion is None:
        return _of_any_text(field)
    converted = convert_text(operand.value, field.conversion, field.zone)
    if isinstance(converted, Decimal) and converted.is_nan():
        return None
    return _related(operator, encode_index_value(converted))


def _of_time(field: IndexField, operator: Operator, operand: Operand) -> Values:
    """A day or a moment on a field of datetimes. Raises InvalidRequest and OverflowError near the years 1 and 9999."""
    is_day = operand.conversion is Conversion.DATE
    zone = operand.zone or (UTC_ZONE if is_day else None)
    margin = ZONES_APART_MAX if field.zone and zone and field.zone != zone else timedelta()
    if not is_day and not margin:
        return _related(operator, encode_index_value(operand.value))
    if operand.value.year in (date.min.year, date.max.year):
        return ANY_VALUE
    if is_day:
        margin += (zone or UTC_ZONE).shift_max
        first = start_of_day(operand.value, zone)
        after = start_of_day(operand.value, zone, days_later=1)
    else:
        first = operand.value.astimezone(UTC)
        after = first + datetime.resolution
    starts = {Operator.EQUAL: first, Operator.GREATER_OR_EQUAL: first, Operator.GREATER: after}
    ends = {Operator.EQUAL: after, Operator.LESS_OR_EQUAL: after, Operator.LESS: first}
    tag = IndexValueType.DATETIME
    start = encode_index_value(starts[operator] - margin) if operator in starts else bytes([tag])
    end = encode_index_value(ends[operator] + margin) if operator in ends else bytes([tag + 1])
    return _between(start, end)


def _related(operator: Operator, value: bytes) -> Values:
    """The values of the same type that stand in a relation to an encoded one."""
    if len(value) > VALUE_BYTES_MAX:  # no entry is that long, so none lies between the value and this beginning of it
        return NO_VALUE if operator is Operator.EQUAL else _related_to_long(operator, value[:VALUE_BYTES_MAX])
    after = value + b"\x00"
    if operator is Operator.EQUAL:
        return Values(((value, after),))
    is_text = value < TYPED_START
    first = b"" if is_text else value[:1]
    last = TYPED_START if is_text else prefix_end(value[:1])
    spans = {
        Operator.LESS: (first, value),
        Operator.LESS_OR_EQUAL: (first, after),
        Operator.GREATER: (after, last),
        Operator.GREATER_OR_EQUAL: (value, last),
    }
    return _between(*spans[operator])


def _related_to_long(operator: Operator, beginning: bytes) -> Values:
    is_upper_bound = operator in (Operator.LESS, Operator.LESS_OR_EQUAL)
    return _related(Operator.LESS_OR_EQUAL if is_upper_bound else Operator.GREATER, beginning)


def _between(start: bytes, end: bytes) -> Values:
    return Values(((start, end),)) if start < end else NO_VALUE


def _of_any(alternatives: Sequence[Values | None], scope: Scope) -> Values | None:
    if len(alternatives) == 1:
        return alternatives[0]
    known = [each for each in alternatives if each is not None]
    if len(known) < len(alternatives):
        return None
    union = _union(known)
    return union if union.count <= scope.ranges_max else Values(ANY_VALUE.spans, union.has_null)


def _union(alternatives: Sequence[Values]) -> Values:
    return Values(_joined(span for each in alternatives for span in each.spans), any(e.has_null for e in alternatives))


def _joined(spans: Iterable[Span]) -> tuple[Span, ...]:
    joined: list[Span] = []
    for start, end in sorted(spans):
        if joined and start < joined[-1][1]:
            joined[-1] = joined[-1][0], max(end, joined[-1][1])
        else:
            joined.append((start, end))
    return tuple(joined)


def intersection(one: Values, other: Values) -> Values:
    spans: list[Span] = []
    left = list(one.spans)
    right = list(other.spans)
    while left and right:
        start = max(left[-1][0], right[-1][0])
        spans += _between(start, min(left[-1][1], right[-1][1])).spans
        (left if left[-1][0] == start else right).pop()  # from the top down: the span that starts later is used up
    return Values(tuple(reversed(spans)), one.has_null and other.has_null)
