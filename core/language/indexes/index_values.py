"""Encodes index values, so that the order of the bytes is the order of the values. See docs/internals/formats.md.

An index value is a sequence of bytes. Bytes are stored unchanged, and str as UTF-8. Each other type has a tag: a first
byte that UTF-8 never contains. So a typed value is never equal to a string, and strings sort before all typed values.

Bytes are neither escaped nor checked for tags, because they may be an encoded value: a caller can pass the values of
`Record.indexes` and `Match.index_value` to any method. Only an index that contains both typed values and binary data,
such as hashes, can confuse the two.

A tuple is the value of an index with several fields. Each field is escaped and terminated, so that tuples sort by
field, and those with equal leading fields have a common prefix of bytes.

A descending index field stores `descending_value(value)` in place of the value. That is an ordinary index value with
its own tag, so code that splits, compares or merges entries does not need to know the directions.
"""

from binascii import unhexlify
from collections.abc import Container, Iterable, Sequence
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import IntEnum
from typing import TypeAlias
from uuid import UUID

from ringhold.api.errors import InvalidRequest, Reason

from ..arguments import Text, python_scalar, to_bytes, wrong_type
from ..subclasses import base_value

IndexValue: TypeAlias = Text | int | float | Decimal | date | UUID
"""A value in an index. This includes bool, which is an int, and datetime, which is a date."""

CompoundValue: TypeAlias = tuple[IndexValue | None, ...]
"""The fields of a compound index. None stands for a field that is null or missing, and sorts before all values."""


class UntypedText(bytes):
    """Text from a command line. On a declared field it also stands for the number or the bool that it spells."""


class IndexValueType(IntEnum):
    """The tags. The types sort in this order."""

    BOOL = 0xF8
    NUMBER = 0xF9
    DATE = 0xFA
    DATETIME = 0xFB
    UUID = 0xFC


TYPED_START = b"\xf8"
"""Sorts after every string and before every typed value."""

COMPOUND = b"\xfd"
"""The tag of a tuple."""

DESCENDING = b"\xfe"
"""The tag of a value in a descending field. It sorts after every other value."""

INVERTED_BYTES = bytes(range(255, -1, -1))

NULL_FIELD, FIELD_END, ESCAPED_ZERO = b"\x00\x00", b"\x00\x01", b"\x00\xff"  # in this order, as tuples need

INDEX_VALUE_TYPES = "bytes, str, a number, a bool, a date, a datetime or a UUID"
INDEX_VALUE = (bytes, str, int, float, Decimal, date, UUID)
"""The types of `IndexValue`, for isinstance."""

EXPONENT_MAX = 4_000
INT_BITS_MAX = (10**EXPONENT_MAX).bit_length()
ZERO, POSITIVE, NEGATIVE = 0x8000, 0xC000, 0x4000  # the exponent is added to POSITIVE, or taken from NEGATIVE
INFINITIES = {0xFFFF: Decimal("Infinity"), 0x0000: Decimal("-Infinity")}
"""The first two bytes of a number: its sign and its exponent."""

PLAIN_NUMBER_BYTES_MAX = 40
_POSITIVE_HEAD = IndexValueType.NUMBER << 16 | POSITIVE
_ENCODED_ZERO = (IndexValueType.NUMBER << 16 | ZERO).to_bytes(3)

NINES_COMPLEMENT = str.maketrans("0123456789", "9876543210")  # reverses the order of negative numbers
END_OF_NEGATIVE = b"\xff"  # above all digits, so that -0.12 sorts after -0.123

FIRST_DAY, FIRST_MOMENT = date(1970, 1, 1), datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)


def encode_index_value(value: IndexValue | CompoundValue, name: str = "an index value") -> bytes:
    """Returns the bytes under which an index has `value`. Errors call the value `name`.

    >>> encode_index_value("Köln"), encode_index_value(19.99).hex(" ")
    (b'K\\xc3\\xb6ln', 'f9 c0 02 19 99')
    """
    match value:
        case bytes() | str():
            return to_bytes(name, value)
        case bool():
            return bytes((IndexValueType.BOOL, value))
        case int() | float() | Decimal():
            return bytes((IndexValueType.NUMBER,)) + _encode_number(_decimal_of(value, name), name)
        case datetime():  # here and for a date, the bias makes the count unsigned
            microseconds = (_in_utc(base_value(value), name) - FIRST_MOMENT) // MICROSECOND
            return bytes((IndexValueType.DATETIME,)) + (microseconds + 2**63).to_bytes(8)
        case date():
            return bytes((IndexValueType.DATE,)) + ((value.toordinal() - FIRST_DAY.toordinal()) + 2**31).to_bytes(4)
        case UUID():
            return bytes((IndexValueType.UUID,)) + value.bytes
        case tuple() if value and value[0] is not None and not any(isinstance(field, tuple) for field in value):
            return join_fields([None if field is None else encode_index_value(field, name) for field in value])
        case _ if (plain := python_scalar(value)) is not value:
            return encode_index_value(plain, name)
        case _:
            raise wrong_type(name, INDEX_VALUE_TYPES, value)


def encode_plain_number(text: bytes) -> bytes | None:
    """A faster `encode_index_value(Decimal(text))`. None unless the number is short, without sign or exponent.

    >>> encode_plain_number(b"19.990").hex(" "), encode_plain_number(b"1e3")
    ('f9 c0 02 19 99', None)
    """
    whole, point, fraction = text.partition(b".")
    if len(text) > PLAIN_NUMBER_BYTES_MAX or not whole.isdigit() or (point and not fraction.isdigit()):
        return None
    digits = (whole + fraction).lstrip(b"0")
    if not digits:
        return _ENCODED_ZERO
    exponent = len(digits) - len(fraction)
    digits = digits.rstrip(b"0")
    return (_POSITIVE_HEAD + exponent).to_bytes(3) + unhexlify(digits + b"0" if len(digits) % 2 else digits)


def large_floats(values: Iterable[object]) -> list[float]:
    """The floats that are encoded as another number than the one that JSON has for them.

    >>> large_floats([0.1, 1e22, 1e23, 10**23])
    [1e+23]
    """
    plain = map(python_scalar, values)
    return [each for each in plain if isinstance(each, float) and each.is_integer() and printed(each) != int(each)]


def printed(value: float) -> Decimal:
    """The shortest decimal that rounds to a float."""
    return Decimal(float.__repr__(value))


def join_fields(fields: Iterable[bytes | None]) -> bytes:
    """Returns the compound value of encoded fields. That of leading fields is a prefix of that of all.

    >>> join_fields([b"ann", None])
    b'\\xfdann\\x00\\x01\\x00\\x00'
    """
    return COMPOUND + b"".join(
        [NULL_FIELD if field is None else field.replace(b"\x00", ESCAPED_ZERO) + FIELD_END for field in fields]
    )


def field_end(encoded: bytes, start: int) -> int:
    """Returns the position after the field of a compound value that begins at `start`. Raises ValueError."""
    if encoded.startswith(NULL_FIELD, start):
        return start + len(NULL_FIELD)
    return encoded.index(FIELD_END, start) + len(FIELD_END)


def split_fields(encoded: bytes) -> list[bytes | None]:
    """Returns the encoded fields of a compound value. Raises ValueError if it is none."""
    fields: list[bytes | None] = []
    start = len(COMPOUND)
    while start < len(encoded):
        field = encoded[start : (start := field_end(encoded, start))]
        fields.append(None if field == NULL_FIELD else field[: -len(FIELD_END)].replace(ESCAPED_ZERO, b"\x00"))
    if not fields or fields[0] is None or join_fields(fields) != encoded:
        raise ValueError("not a compound value")
    return fields


def descending_value(value: bytes | None) -> bytes:
    r"""Encodes a value so that larger values sort first, and null last.

    The value is terminated before it is inverted. Otherwise "a" would still sort before "ab".

    >>> sorted([None, b"", b"a", b"a\x00", b"ab"], key=descending_value)
    [b'ab', b'a\x00', b'a', b'', None]
    """
    terminated = NULL_FIELD if value is None else value.replace(b"\x00", ESCAPED_ZERO) + FIELD_END
    return DESCENDING + terminated.translate(INVERTED_BYTES)


def ascending_value(stored: bytes | None) -> bytes | None:
    """The inverse of `descending_value`. Returns any other value unchanged."""
    if stored is None or not stored.startswith(DESCENDING):
        return stored
    terminated = stored[len(DESCENDING) :].translate(INVERTED_BYTES)
    value = None if terminated == NULL_FIELD else terminated.removesuffix(FIELD_END).replace(ESCAPED_ZERO, b"\x00")
    return value if descending_value(value) == stored else stored


def descending_range(start: bytes | None, end: bytes | None) -> tuple[bytes, bytes]:
    """The range in which a descending field stores the values with start <= value < end. It never includes null."""
    last = descending_value(start or b"")
    if end is None:
        first = DESCENDING
    elif end == (start or b"") + b"\x00":  # a single value must remain recognizable as one
        first = last
    else:
        first = descending_value(end) + b"\x00"
    return first, last + b"\x00"


def with_directions(values: Iterable[bytes | None], descending: Container[int]) -> list[bytes | None]:
    """The leading fields of an entry as they are stored. `descending` has the positions of the descending fields."""
    return [descending_value(value) if place in descending else value for place, value in enumerate(values)]


def entry_value(fields: Sequence[bytes | None], descending: frozenset[int]) -> bytes:
    """The value of the index entry with these encoded fields, the first of which is not null."""
    stored = with_directions(fields, descending) if descending else fields
    return join_fields(stored) if len(stored) > 1 else stored[0] or b""


def without_directions(stored: bytes) -> bytes:
    """The value that an index entry would have if all its fields were ascending."""
    if DESCENDING not in stored:
        return stored
    if not stored.startswith(COMPOUND):
        value = ascending_value(stored)
        return stored if value is None else value
    try:
        fields = list(map(ascending_value, split_fields(stored)))
    except ValueError:  # binary data
        return stored
    return stored if fields[0] is None else join_fields(fields)


def encode_index_range(start: IndexValue | None, end: IndexValue | None) -> tuple[bytes | None, bytes | None]:
    """Encodes the bounds of a range, which has only values of their type. Between bytes it has all values.

    If `start` or `end` is missing, the range begins or ends with the type. Raises InvalidRequest if the types differ.

    >>> encode_index_range(start="a", end=None)
    (b'a', b'\\xf8')
    """
    low = None if start is None else encode_index_value(start, "start")
    high = None if end is None else encode_index_value(end, "end")
    if low is not None and high is not None:
        if _tag_of(start, low) != _tag_of(end, high):
            types = f"{type(start).__name__} and {type(end).__name__}"
            raise InvalidRequest(Reason.QUERY_INVALID, f"start and end must have the same type, not {types}")
    elif low is not None and not isinstance(start, bytes):
        tag = _tag_of(start, low)
        high = bytes((tag + 1,)) if tag else TYPED_START
    elif high is not None and (tag := _tag_of(end, high)):
        low = bytes((tag,))
    return low, high


def decode_index_value(encoded: bytes) -> IndexValue | CompoundValue:
    """Returns the value that was encoded as these bytes, for example in `Record.indexes` or `Match.index_value`.

    A number is returned as an int if it is whole, otherwise as a Decimal; `float(value)` gives a float back exactly.
    Datetimes are in UTC. Bytes and str are stored alike: they are returned as str if they are valid UTF-8, otherwise as
    bytes. The value of a compound index is a tuple.

    >>> decode_index_value(bytes.fromhex("f9 c0 02 19 99"))
    Decimal('19.99')
    """
    encoded = without_directions(encoded)
    if not encoded.startswith(COMPOUND):
        return decode_field(encoded)
    try:
        return tuple(None if field is None else decode_field(field) for field in split_fields(encoded))
    except ValueError:
        return encoded


def decode_field(encoded: bytes) -> IndexValue:
    """Decodes an index value that is not compound."""
    if encoded < TYPED_START:
        try:
            return encoded.decode()
        except UnicodeDecodeError:
            return encoded
    try:
        value = _decode_typed(encoded[0], encoded[1:])
    except ValueError, OverflowError:
        return encoded
    return value if encode_index_value(value) == encoded else encoded


def _tag_of(value: IndexValue | None, encoded: bytes) -> int:
    """The tag of an encoded value, 0 if it has none."""
    return 0 if isinstance(value, bytes | str) else encoded[0]


def _decode_typed(tag: int, content: bytes) -> IndexValue:
    """Decodes what follows a tag. Malformed content may give any value, or raise ValueError or OverflowError."""
    match IndexValueType(tag):
        case IndexValueType.BOOL:
            return content == b"\x01"
        case IndexValueType.NUMBER:
            return _decode_number(int.from_bytes(content[:2]), content[2:])
        case IndexValueType.DATE:
            return FIRST_DAY + timedelta(days=int.from_bytes(content) - 2**31)
        case IndexValueType.DATETIME:
            return FIRST_MOMENT + timedelta(microseconds=int.from_bytes(content) - 2**63)
        case IndexValueType.UUID:
            return UUID(bytes=content)


def _in_utc(value: datetime, name: str) -> datetime:
    if value.utcoffset() is None:
        advice = "add one, for example with .replace(tzinfo=timezone.utc)"
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{name} is a datetime without a time zone: {advice}")
    try:
        return value.astimezone(UTC)
    except OverflowError:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{name} is not in the years 1 to 9999 of UTC") from None


def _decimal_of(value: float | Decimal, name: str) -> Decimal:
    """The number that a value stands for. A float that is not whole stands for the shortest decimal that it prints as.

    So 0.1 is equal to Decimal("0.1"). The order stays the same, because such a decimal rounds to its float only.
    """
    if isinstance(value, float):
        value = int(value) if value.is_integer() else printed(value)
    if isinstance(value, int):
        if value.bit_length() > INT_BITS_MAX:
            raise _out_of_range(name)
        return Decimal(value)
    if value.is_nan():
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{name} is not a number")
    return value


def _out_of_range(name: str) -> InvalidRequest:
    limits = f"a number must be 0, or from 1e-{EXPONENT_MAX} to 1e{EXPONENT_MAX} without its sign"
    return InvalidRequest(Reason.ARGUMENT_INVALID, f"{name} is out of range: {limits}")


def _encode_number(number: Decimal, name: str) -> bytes:
    """Encodes ±0.DIGITS · 10^exponent: the sign and the exponent in two bytes, then two digits in each byte."""
    if not number:
        return ZERO.to_bytes(2)
    if number.is_infinite():
        return (0xFFFF if number > 0 else 0).to_bytes(2)
    mantissa, _, power = f"{number.copy_abs():e}".partition("e")
    exponent = int(power) + 1
    if not -EXPONENT_MAX < exponent <= EXPONENT_MAX:
        raise _out_of_range(name)
    digits = mantissa.replace(".", "").rstrip("0")
    digits += "0" * (len(digits) % 2)
    if number > 0:
        return (POSITIVE + exponent).to_bytes(2) + bytes.fromhex(digits)
    return (NEGATIVE - exponent).to_bytes(2) + bytes.fromhex(digits.translate(NINES_COMPLEMENT)) + END_OF_NEGATIVE


def _decode_number(head: int, content: bytes) -> int | Decimal:
    if head == ZERO:
        return 0
    if head in INFINITIES:
        return INFINITIES[head]
    if head > ZERO:
        sign, exponent, digits = "", head - POSITIVE, content.hex()
    else:
        sign, exponent, digits = "-", NEGATIVE - head, content[:-1].hex().translate(NINES_COMPLEMENT)
    digits = digits.rstrip("0")
    if not digits.isdecimal() or abs(exponent) > EXPONENT_MAX:
        raise ValueError("not an encoded number")
    number = Decimal(f"{sign}0.{digits}E{exponent}")
    return int(number) if exponent >= len(digits) else number
