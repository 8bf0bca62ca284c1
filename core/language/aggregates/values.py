"""The values of an aggregate: how a field is read, how values are ordered, and their JSON between nodes and clients."""

import json
from bisect import bisect_left
from datetime import UTC, date, datetime, timedelta
from decimal import Context, Decimal, Inexact, InvalidOperation
from typing import Any, NamedTuple, TypeAlias
from uuid import UUID

from ringhold.api.errors import InvalidRequest

from ..filters.documents import decoded
from ..indexes.conversions import Conversion, convert_text, day_of
from ..indexes.time_zones import TimeZone
from ..slicing import finished
from ..values.comparisons import day_in
from .aggregations import Field, Period

VALUE_BYTES_MAX = 1_024
"""The maximum JSON size of one field of a group's key, of a minimum, and of a maximum."""

STORED_BYTES_MAX = 8 * VALUE_BYTES_MAX
"""The limit for the same value as stored, with spaces and escapes. Reading it can't pause (P8)."""

DIGITS_MAX = 400
"""The digits on each side of the decimal point. This covers all floats, and keeps sums within VALUE_BYTES_MAX."""

EXACT = Context(prec=1_000, traps=[Inexact, InvalidOperation])
"""A decimal context in which any sum of such numbers is exact."""

Ranked: TypeAlias = tuple[int, Any]
"""The rank of a value's type in MongoDB's order, and the value. All such pairs can be compared and hashed."""

NULL, NUMBER, TEXT, OBJECT, ARRAY, BOOL, CONVERTED = range(7)

TYPE_NAMES = {NUMBER: "a number", TEXT: "a string", OBJECT: "an object", ARRAY: "an array", BOOL: "a boolean"}
TOO_LARGE = f"has more than {VALUE_BYTES_MAX} bytes"
UTC_ZONE = TimeZone("UTC")

_SECOND = timedelta(seconds=1)
_FROM_ONE = bytes.maketrans(bytes(range(10)), bytes(range(1, 11)))
_INVERTED = bytes(reversed(range(256)))


class Packed(NamedTuple):
    """An array or object as its sort key and JSON. Decoded, a list of fractions has 40 times its size (P12)."""

    order: bytes
    text: str


class Unusable(Exception):
    """A value can't be aggregated. The message continues "the field ...", and contains nothing of the value."""


def read_value(text: bytes, field: Field) -> Ranked:
    """The value that a field has in a record, given its valid JSON. Raises Unusable."""
    if len(text) > STORED_BYTES_MAX:
        raise Unusable(TOO_LARGE)
    value = ranked(finished(decoded(text)))
    rank, content = value
    conversion = field.stored.conversion
    if conversion is None or (rank == NUMBER and conversion is Conversion.NUMBER):
        return value
    if rank in (NUMBER, BOOL) and field.stored.is_caseless:  # as in an index
        return value
    if rank != TEXT:
        raise Unusable(f"is {TYPE_NAMES[rank]}, which :{conversion} does not convert")
    try:
        if field.period and field.period.is_of_clock:
            return CONVERTED, first_moment(_moment_of(content, field), field.period, field.stored.zone or UTC_ZONE)
        if field.period:
            return CONVERTED, first_day(_local_day(content, field), field.period)
        return ranked(convert_text(content, conversion, field.stored.zone))
    except InvalidRequest as error:
        raise Unusable(error.message.removeprefix("the value ")) from None
    except OverflowError:
        raise Unusable("is not in the years 1 to 9999") from None


def _local_day(text: str, field: Field) -> date:
    if (day := day_of(text)) is not None:
        return day
    return day_in(field.stored.zone or UTC_ZONE, _moment_of(text, field))


def _moment_of(text: str, field: Field) -> datetime:
    moment = convert_text(text, Conversion.DATETIME, field.stored.zone)
    assert isinstance(moment, datetime)
    return moment


def first_moment(moment: datetime, period: Period, zone: TimeZone) -> datetime:
    """When the hour or minute began that the zone's clocks show at `moment`, in UTC. A change of the clocks begins one.

    >>> str(first_moment(datetime(2026, 3, 1, 12, 15, tzinfo=UTC), Period.HOUR, TimeZone.parse("+05:30")))
    '2026-03-01 11:30:00+00:00'
    """
    offset = zone.offset_at(moment)
    moment = moment.astimezone(UTC).replace(microsecond=0)
    shown = moment + offset
    passed_s = shown.second + (60 * shown.minute if period is Period.HOUR else 0)
    start = moment - passed_s * _SECOND
    if zone.offset_at(start) == offset:
        return start
    # The clocks were changed by a part of the period, as on Lord Howe Island, so they never showed its beginning.
    return start + _SECOND * bisect_left(
        range(passed_s), True, key=lambda seconds: zone.offset_at(start + seconds * _SECOND) == offset
    )


def first_day(day: date, period: Period) -> date:
    """The first day of the period that has `day`.

    >>> [str(first_day(date(2026, 3, 1), each)) for each in Period if not each.is_of_clock]
    ['2026-01-01', '2026-03-01', '2026-02-23', '2026-03-01']
    """
    match period:
        case Period.YEAR:
            return day.replace(month=1, day=1)
        case Period.MONTH:
            return day.replace(day=1)
        case Period.WEEK:
            return day - timedelta(days=day.weekday())
    return day


def ranked(value: Any) -> Ranked:
    """Ranks a decoded value, ignoring member order. Raises Unusable for a number that can't be added exactly."""
    match value:
        case None:
            return NULL, None
        case str():
            return TEXT, value
        case bool():
            return BOOL, value
        case int() | Decimal():
            _check_number(Decimal(value))
            return NUMBER, value
        case list():
            return ARRAY, tuple(map(ranked, value))
        case dict():
            return OBJECT, tuple(sorted((name, ranked(member)) for name, member in value.items()))
        case datetime():
            return CONVERTED, value.astimezone(UTC)
    return CONVERTED, value


def _check_number(number: Decimal) -> None:
    if not number.is_finite():
        raise Unusable("is NaN or infinite")
    if number.adjusted() >= DIGITS_MAX or int(number.as_tuple().exponent) < -DIGITS_MAX:
        raise Unusable(f"has more than {DIGITS_MAX} digits before or after the point")


def packed(value: Ranked) -> Ranked:
    """A compact form, which compares with other packed values as the values do."""
    rank = value[0]
    return (rank, Packed(_order_of(value), key_text(value))) if rank in (ARRAY, OBJECT) else value


def _order_of(value: Ranked) -> bytes:
    """The sort key of a value. No key begins with another, or with the zero that ends an array or an object."""
    rank, content = value
    if rank == NUMBER:
        body = _number_order(Decimal(content))
    elif rank == TEXT:
        body = content.encode(errors="surrogatepass").replace(b"\0", b"\0\1") + b"\0\0"
    elif rank == ARRAY:
        body = b"".join(map(_order_of, content)) + b"\0"
    elif rank == OBJECT:
        body = b"".join(_order_of((TEXT, name)) + _order_of(member) for name, member in content) + b"\0"
    else:
        body = b"1" if content else b"0"  # a boolean or null
    return b"%d%b" % (rank, body)


def _number_order(number: Decimal) -> bytes:
    """The sort key of a number: "<", "=" or ">", its biased exponent, and its digits. A negative one is inverted."""
    if not number:
        return b"="
    digits = bytes(number.as_tuple().digits).rstrip(b"\0").translate(_FROM_ONE)  # 1 to 10, so that a 0 can end them
    magnitude = b"%03d%b\0" % (number.adjusted() + DIGITS_MAX, digits)
    return b">" + magnitude if number > 0 else b"<" + magnitude.translate(_INVERTED)


def unranked(value: Ranked) -> Any:
    """Converts a packed value back to a plain Python value."""
    rank, content = value
    return json.loads(content.text, parse_float=Decimal) if rank in (ARRAY, OBJECT) else content


def value_text(value: Ranked) -> str:
    """JSON in which a number has all its digits, and no exponent."""
    rank, content = value
    if rank == NUMBER:
        return str(content) if isinstance(content, int) else format(content, "f")
    return key_text(value)


def key_text(value: Ranked) -> str:
    """JSON that is the same for equal values.

    >>> key_text(ranked({"b": [Decimal("1.50"), Decimal("-0.0")], "a": Decimal("1E+2")}))
    '{"a":100,"b":[1.5,0]}'
    """
    rank, content = value
    if rank == NUMBER:
        return format(EXACT.normalize(content), "f") if content else "0"
    if rank == TEXT:
        return _quoted(content)
    if type(content) is Packed:
        return content.text
    if rank == ARRAY:
        return f"[{','.join(map(key_text, content))}]"
    if rank == OBJECT:
        return "{" + ",".join(f"{_quoted(name)}:{key_text(member)}" for name, member in content) + "}"
    if rank == CONVERTED:
        return f'"{content if isinstance(content, UUID) else content.isoformat()}"'
    return json.dumps(content)


def _quoted(text: str) -> str:
    """Encodes a string as JSON. A lone surrogate has no UTF-8, so it stays an escape."""
    return json.dumps(text, ensure_ascii=False).encode(errors="backslashreplace").decode()


def limited(text: str) -> str:
    """Returns the JSON of a value unchanged, or raises Unusable if it is too large."""
    if len(text.encode()) > VALUE_BYTES_MAX:
        raise Unusable(TOO_LARGE)
    return text


def parse_result(text: str, field: Field) -> Ranked:
    """The inverse of `value_text` and `key_text`, packed. Raises ValueError."""
    if len(text) > VALUE_BYTES_MAX:
        raise ValueError("a value is too large")
    try:
        value = json.loads(text, parse_float=Decimal, parse_constant=Decimal)
        if value is None or field.conversion is None or field.stored.is_caseless:
            return packed(ranked(value))
        if field.conversion is Conversion.NUMBER:
            return ranked(Decimal(text))
        return ranked(convert_text(value, field.conversion))
    except (Unusable, TypeError, ArithmeticError, RecursionError) as error:
        raise ValueError("a value is not one of its field") from error


def parse_sum(text: str) -> int | Decimal:
    """Parses a sum, which may have a few more digits than any of its numbers. Raises ValueError."""
    whole, point, fraction = text.removeprefix("-").partition(".")
    if not (whole + fraction).isdecimal() or len(whole) > DIGITS_MAX + 20 or len(fraction) > DIGITS_MAX:
        raise ValueError("a sum is not a number")
    return Decimal(text) if point else int(text)
