"""Compares one decoded value with operands. A value of another type than the operand's is neither equal nor ordered."""

import operator
import re
from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import StrEnum
from functools import partial
from typing import Any, Self, TypeAlias
from uuid import UUID

from ringhold.api.errors import InvalidRequest

from ..indexes.caseless import folded
from ..indexes.conversions import CASELESS_CHARACTERS_MAX, Conversion, convert_text, start_of_day
from ..indexes.time_zones import TimeZone
from .paths import MISSING

ValueTest: TypeAlias = Callable[[Any], bool]
Reading: TypeAlias = Callable[[Any], Any]
"""Converts a stored value to the type of an operand, or returns None if it has no such form."""


class UntestableRecord(InvalidRequest):
    """A filter has no result for a record. The message speaks of "a record"."""

    def naming(self, key: bytes) -> Self:
        """The error with the record's key. Use it only if the user may read that."""
        record = f"the record {key.decode(errors='backslashreplace')[:200]!r}"
        return type(self)(self.reason, self.message.replace("a record", record, 1))


class Operator(StrEnum):
    """A comparison operator, with the field on its left and the operand on its right."""

    EQUAL = "$eq"
    LESS = "$lt"
    LESS_OR_EQUAL = "$lte"
    GREATER = "$gt"
    GREATER_OR_EQUAL = "$gte"


@dataclass(frozen=True, slots=True)
class Operand:
    """What a field is compared with.

    Without a `conversion`, `value` is None, a bool, a number, a str, a tuple of operands for an array, or a frozenset
    of names with operands for an object. With one, the text of a field is converted before it is compared with `value`,
    and a time without an offset is in `zone`.
    """

    value: Any
    conversion: Conversion | None = None
    zone: TimeZone | None = None
    accepts_no_offset: bool = field(default=False, repr=False)
    """Whether every stored time without an offset passes the comparison (filters/missing_offsets.py)."""
    is_bool: bool = field(init=False, repr=False)
    """Keeps true apart from 1, which Python takes for equal."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "is_bool", isinstance(self.value, bool))

    @property
    def is_composite(self) -> bool:
        return isinstance(self.value, tuple | frozenset)

    @property
    def is_time_without_zone(self) -> bool:
        return self.conversion is Conversion.DATETIME and self.zone is None

    @property
    def has_order(self) -> bool:
        return not (self.value is None or self.is_bool or self.is_composite)


_ORDERS = {
    Operator.LESS: operator.lt,
    Operator.LESS_OR_EQUAL: operator.le,
    Operator.GREATER: operator.gt,
    Operator.GREATER_OR_EQUAL: operator.ge,
}
_OPERAND_FIRST: dict[Operator, Callable[[Any, Any], bool]] = {
    Operator.EQUAL: operator.eq,
    Operator.LESS: operator.gt,
    Operator.LESS_OR_EQUAL: operator.ge,
    Operator.GREATER: operator.lt,
    Operator.GREATER_OR_EQUAL: operator.le,
}
_DAY_CHARACTERS = len("2026-01-31")
_UTC = TimeZone("UTC")
_ends_without_offset = re.compile(r".{11}[0-9:.]{5,18}").fullmatch
_COLLISIONS_MAX = 8
"""A user can choose numbers and UUIDs that all have one hash. A set would compare a value with each of them."""


def order_test(relation: Operator, operand: Operand) -> ValueTest:
    assert operand.has_order
    read = reading_of(operand)
    holds = _ORDERS[relation]
    bound = operand.value
    if operand.accepts_no_offset:
        return lambda value: lacks_offset(value) if (found := read(value)) is None else holds(found, bound)
    return lambda value: (found := read(value)) is not None and holds(found, bound)


def direct_test(relation: Operator, operand: Operand, value_type: type) -> ValueTest | None:
    """Returns a test that runs in C, if the values of this type are compared with the operand as they are."""
    unchanged = (int, as_number), (int, as_number_or_its_text), (str, _as_text)
    if operand.has_order and (value_type, reading_of(operand)) in unchanged:
        return partial(_OPERAND_FIRST[relation], operand.value)
    return None


def prefix_test(operand: Operand) -> ValueTest:
    read = reading_of(operand)
    prefix = operand.value
    return lambda value: (found := read(value)) is not None and found.startswith(prefix)


def equality_test(operands: Iterable[Operand]) -> ValueTest:
    """Whether a value is equal to any of the operands. A missing field is equal to null."""
    tests: list[ValueTest] = []
    by_type: dict[object, list[Operand]] = {}
    has_null = False
    for operand in operands:
        if operand.value is None:
            has_null = True
        elif isinstance(operand.value, tuple):
            tests.append(partial(_is_same_array, [equality_test([each]) for each in operand.value]))
        elif isinstance(operand.value, frozenset):
            tests.append(partial(_is_same_object, {name: equality_test([each]) for name, each in operand.value}))
        else:
            by_type.setdefault(kind_of(operand), []).append(operand)
    if has_null:
        tests.append(_is_null)
    tests += [_membership_test(each) for each in by_type.values()]
    return tests[0] if len(tests) == 1 else lambda value: any(test(value) for test in tests)


def kind_of(operand: Operand) -> object:
    """The key that groups scalar operands, so that a value is converted only once for each group."""
    return type(operand.value), operand.conversion, operand.zone


def _membership_test(operands: list[Operand]) -> ValueTest:
    read = reading_of(operands[0])
    values = [operand.value for operand in operands]
    may_collide = len(values) > _COLLISIONS_MAX and isinstance(values[0], int | Decimal | UUID)
    if may_collide and len(values) - len(set(map(hash, values))) > _COLLISIONS_MAX:
        return partial(_is_among, sorted(values), read)
    wanted = frozenset(values)
    if operands[0].accepts_no_offset:
        return lambda value: read(value) in wanted or lacks_offset(value)
    return lambda value: read(value) in wanted


def _is_among(ordered: list[Any], read: Reading, value: Any) -> bool:
    if (found := read(value)) is None:
        return False
    place = bisect_left(ordered, found)
    return place < len(ordered) and ordered[place] == found


def _is_null(value: Any) -> bool:
    return value is None or value is MISSING


def _is_same_array(tests: list[ValueTest], value: Any) -> bool:
    if type(value) is not list or len(value) != len(tests):
        return False
    return all(test(element) for test, element in zip(tests, value, strict=True))


def _is_same_object(tests: dict[str, ValueTest], value: Any) -> bool:
    """Compares objects. Unlike in MongoDB, member order is ignored: JSON gives it no meaning, and patches change it."""
    if type(value) is not dict or value.keys() != tests.keys():
        return False
    return all(test(value[name]) for name, test in tests.items())


def reading_of(operand: Operand) -> Reading:
    """How a value is read to be compared with an operand that is neither null nor composite."""
    if operand.conversion is Conversion.NUMBER:
        return as_number_or_its_text
    if operand.conversion is Conversion.DATETIME:
        return partial(_as_datetime, operand.zone)
    if operand.conversion is Conversion.DATE:
        return partial(_as_day, operand.zone or _UTC)
    if operand.conversion is Conversion.CASELESS:
        return as_caseless
    if operand.conversion is not None:
        return partial(converted, operand.conversion, None)
    if operand.is_bool:
        return _as_bool
    return _as_text if isinstance(operand.value, str) else as_number


def identity_for(operand: Operand, value: Any) -> Hashable:
    """A hash key that all values equal to one operand of this kind share. None for a value that can equal none.

    Numbers and UUIDs become bytes, because a client could choose some that all have the same hash.
    """
    found: Hashable = reading_of(operand)(value)
    if isinstance(found, int | Decimal):
        return number_identity(str(Decimal(found)).encode())
    return found.bytes if isinstance(found, UUID) else found


def number_identity(text: bytes) -> bytes:
    """A canonical form that all spellings of a number share.

    >>> {number_identity(each) for each in (b"100", b"1e2", b"100.00", b"0.1E+3")}, number_identity(b"-0.0")
    ({b'1e3'}, b'0')
    """
    mantissa, _, exponent = text.lower().partition(b"e")
    whole, _, fraction = mantissa.removeprefix(b"-").partition(b".")
    digits = (whole + fraction).lstrip(b"0")
    if not digits:
        return b"0"
    if len(exponent) > 20:  # no index or filter reads such a number, and `int` may refuse its exponent
        return text
    sign = b"-" if text.startswith(b"-") else b""
    return b"%b%be%d" % (sign, digits.rstrip(b"0"), len(digits) - len(fraction) + int(exponent or b"0"))


def converted(conversion: Conversion, zone: TimeZone | None, value: Any) -> Any:
    """What an index with this conversion makes of a string. None for what it would refuse, and for any other type."""
    if type(value) is not str:
        return None
    try:
        return convert_text(value, conversion, zone)
    except InvalidRequest:
        return None


def lacks_offset(value: Any) -> bool:
    """Whether a stored value is a time that needs a zone.

    >>> [lacks_offset(each) for each in ("2026-01-31 12:00", "2026-01-31T12:00Z", "2026-01-31", "2026-02-31T12:00")]
    [True, False, False, False]
    """
    is_likely = type(value) is str and _ends_without_offset(value) is not None
    return is_likely and converted(Conversion.DATETIME, _UTC, value) is not None


def _as_bool(value: Any) -> bool | None:
    return value if type(value) is bool else None


def _as_text(value: Any) -> str | None:
    return value if type(value) is str else None


def as_caseless(value: Any) -> str | None:
    """Folds a string's case. It is cut just beyond the longest operand, which changes no comparison."""
    return folded(value[: CASELESS_CHARACTERS_MAX + 1]) if type(value) is str else None


def as_number(value: Any) -> Decimal | int | None:
    is_number = type(value) is int or (type(value) is Decimal and not value.is_nan())
    return value if is_number else None


def as_number_or_its_text(value: Any) -> Decimal | int | None:
    return as_number(converted(Conversion.NUMBER, None, value) if type(value) is str else value)


def _as_datetime(zone: TimeZone | None, value: Any) -> datetime | None:
    """Reads a value as a datetime. A date stands for its midnight."""
    if type(value) is str and len(value) == _DAY_CHARACTERS:
        day = converted(Conversion.DATE, None, value)
        return None if day is None else start_of_day(day, zone)
    moment: datetime | None = converted(Conversion.DATETIME, zone, value)
    return moment


def _as_day(zone: TimeZone, value: Any) -> date | None:
    """Reads a value as a date. A datetime stands for its day in the zone."""
    if type(value) is str and len(value) == _DAY_CHARACTERS:
        day: date | None = converted(Conversion.DATE, None, value)
        return day
    moment: datetime | None = converted(Conversion.DATETIME, zone, value)
    if moment is None:
        return None
    try:
        return day_in(zone, moment)
    except OverflowError:  # before the year 1 or after 9999
        return moment.date()


def day_in(zone: TimeZone, moment: datetime) -> date:
    """The day that a time is on. Raises OverflowError."""
    if zone.history:
        return (moment.astimezone(UTC) + zone.offset_at(moment)).date()
    day = (moment.astimezone(UTC) + zone.offset).date()
    # While clocks are changed, the zone's usual offset is an hour off.
    if zone.changes and moment >= start_of_day(day, zone, 1):
        return day + timedelta(days=1)
    if zone.changes and moment < start_of_day(day, zone):
        return day - timedelta(days=1)
    return day
