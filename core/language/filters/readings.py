"""Rewrites a filter so that it reads fields as indexes declare them. node/requests/query/borrowed_readings.py says how.

The result is an ordinary filter: a number becomes a `$numberDecimal`, and a time gets a `$zone`. A day gets none,
because that would also move its limits for the stored times that have an offset.
"""

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import chain
from typing import Any, Literal, TypeAlias

from ringhold.api.errors import InvalidRequest

from ..indexes.conversions import Conversion
from ..indexes.index_definitions import FIRST_RULES, IndexDefinition
from ..indexes.index_fields import IndexField, own_path
from ..indexes.time_zones import TimeZone, are_alike
from ..values.comparisons import Operator
from ..values.paths import Path, names_of, position_of
from .parsing import CONVERSIONS, LOGICAL, Filter, encode_canonical, has_operators, parse_filter, parse_json

FieldReading: TypeAlias = Literal[Conversion.NUMBER] | TimeZone
"""What a filter may borrow: that the strings of a field are numbers, or the zone of its times without an offset."""

Readings: TypeAlias = Mapping[Path, FieldReading]

_COMPARING = frozenset({*Operator, "$ne", "$not", "$elemMatch"})
_LISTING = frozenset({"$in", "$nin", "$all"})


def agreed_readings(declared: Mapping[Path, Sequence[IndexField]]) -> Readings:
    """A field is a number if all its indexes say so. An index without a zone does not contradict one that has one."""
    readings: dict[Path, FieldReading] = {}
    for path, fields in declared.items():
        zones = [each.zone for each in fields if each.zone is not None]
        if {each.conversion for each in fields} == {Conversion.NUMBER}:
            readings[path] = Conversion.NUMBER
        elif zones and all(are_alike(zones[0], each) for each in zones):
            readings[path] = zones[0]
    return readings


def readings_from(ready: Iterable[IndexDefinition], wanted: Filter) -> Readings:
    """What a filter borrows from the `ready` indexes that cover all its records."""
    fields: dict[Path, list[IndexField]] = {}
    for field in chain.from_iterable(each.fields for each in ready if may_lend(each)):
        fields.setdefault(own_path(field), []).append(field)
    declared = {path: fields.get(path) or fields.get(without_positions(path), ()) for path in wanted.open_paths}
    return agreed_readings(declared)


def may_lend(index: IndexDefinition) -> bool:
    return index.filter is None and index.rules > FIRST_RULES


def without_positions(path: Path) -> Path:
    """The path of all elements, which an index reads where a filter names one."""
    return path[:1] + tuple(name for name in path[1:] if position_of(name) is None)


def read_as(wanted: Filter, readings: Readings) -> Filter:
    """The filter with these readings. Raises InvalidRequest if it has no room even for the numbers."""
    try:
        return parse_filter(with_readings(wanted, readings))
    except InvalidRequest:
        # Each operand has all transitions of its zone. Without one, a time that needs it is an error, not a miss.
        numbers = {path: each for path, each in readings.items() if each is Conversion.NUMBER}
        return parse_filter(with_readings(wanted, numbers))


def with_readings(wanted: Filter, readings: Readings) -> str:
    """The text of a filter whose operands have these readings, unless they name one themselves.

    >>> with_readings(parse_filter('{"a": {"$in": [1, "1"]}, "b": 1}'), {("a",): Conversion.NUMBER})
    '{"a":{"$in":[{"$numberDecimal":"1"},"1"]},"b":1}'
    """
    return encode_canonical(_of_filter(parse_json(wanted.text), (), readings)).decode()


def _of_filter(written: dict[str, Any], base: Path, readings: Readings) -> dict[str, Any]:
    rewritten: dict[str, Any] = {}
    for name, value in written.items():
        if name in LOGICAL:
            rewritten[name] = [_of_filter(each, base, readings) for each in value]
        else:
            rewritten[name] = _of_field(value, base + names_of(name), readings)
    return rewritten


def _of_field(written: Any, path: Path, readings: Readings) -> Any:
    if not has_operators(written):
        return _of_operand(written, path, readings)
    rewritten = dict(written)
    for operator, argument in written.items():
        if operator in _LISTING:
            rewritten[operator] = [_of_field(each, path, readings) for each in argument]
        elif operator == "$elemMatch" and all(name in LOGICAL or not name.startswith("$") for name in argument):
            rewritten[operator] = _of_filter(argument, path, readings)
        elif operator in _COMPARING:
            rewritten[operator] = _of_field(argument, path, readings)
    return rewritten


def _of_operand(written: Any, path: Path, readings: Readings) -> Any:
    reading = readings.get(path)
    if isinstance(written, list):
        return [_of_operand(each, path, readings) for each in written]
    if not isinstance(written, dict):
        is_number = type(written) in (int, Decimal) and reading is Conversion.NUMBER
        return {"$numberDecimal": str(written)} if is_number else written
    if written.keys().isdisjoint(CONVERSIONS):
        return {name: _of_operand(member, (*path, name), readings) for name, member in written.items()}
    is_time = len(written.get("$date", "")) > len("2026-01-31")
    return {"$zone": reading.text, **written} if is_time and isinstance(reading, TimeZone) else written
