"""Refuses a message with more fields than any valid request has, before it is parsed (P12).

An empty item of a list takes two bytes in a message and about fifty in memory, and parsing can't be sliced. The walk
over the encoding (https://protobuf.dev/programming-guides/encoding/) allocates nothing and ends at the limit.
"""

from collections.abc import Mapping
from functools import cache

from google.protobuf.descriptor import Descriptor
from google.protobuf.internal import api_implementation

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import Limits

FIELD_BYTES_MIN = 2
FIELDS_PER_OPERATION = 32
"""More than an operation has besides its index entries."""
FIELDS_MIN = 50_000
"""More than the largest change of access rules has."""

COUNTS_LEAVES = api_implementation.Type() == "python"
"""Whether fields of innermost messages count. Repeating one takes no memory, but is slow to parse in pure Python."""
LEAF_FACTOR = 4
"""With COUNTS_LEAVES, each item of a list counts up to this many times."""

VARINT, FIXED_64, SIZED, FIXED_32 = 0, 1, 2, 5
FIXED_BYTES = {FIXED_64: 8, FIXED_32: 4}
VARINT_BYTES_MAX = 10

DEPTH_MAX = 100
"""The nesting limit of protobuf's parser."""


def check_field_count(encoded: bytes, descriptor: Descriptor, reason: Reason, limits: Limits) -> None:
    """Raises InvalidRequest for a request that would be expensive to parse, and invalid afterwards."""
    limit = max(FIELDS_MIN, limits.batch_operations_max * (limits.index_entries_max + FIELDS_PER_OPERATION))
    if COUNTS_LEAVES:
        limit *= LEAF_FACTOR
    if has_more_fields(encoded, descriptor, limit):
        message = f"a list in the request is too long: the request has more than {limit} fields"
        raise InvalidRequest(reason, message, {"limit": str(limit)})


def has_more_fields(encoded: bytes, descriptor: Descriptor, count_max: int) -> bool:
    """Whether a message has over `count_max` fields. False if it is malformed before that: parsing ends there too."""
    if len(encoded) <= FIELD_BYTES_MIN * count_max:
        return False
    try:
        return _fields_left(encoded, 0, len(encoded), descriptor, count_max) < 0
    except IndexError:
        return False


@cache
def inner_messages(descriptor: Descriptor) -> Mapping[int, Descriptor]:
    """The fields of a message, by their tags, that are messages with further messages or lists."""
    inner = {field.number << 3 | SIZED: field.message_type for field in descriptor.fields if field.message_type}
    if COUNTS_LEAVES:
        return inner
    return {tag: each for tag, each in inner.items() if any(f.is_repeated or f.message_type for f in each.fields)}


def _fields_left(encoded: bytes, at: int, end: int, descriptor: Descriptor, left: int, depth: int = 0) -> int:
    """`left` minus the fields in `encoded[at:end]`, with nested ones. Stops below 0. A tag is `number << 3 | kind`."""
    inner = inner_messages(descriptor) if depth < DEPTH_MAX else {}
    while at < end and left >= 0:
        left -= 1
        # `_varint` is inlined for single bytes, which is faster.
        if (tag := encoded[at]) < 0x80:
            at += 1
        else:
            tag, at = _varint(encoded, at)
        if (kind := tag & 7) not in (VARINT, SIZED):
            at += FIXED_BYTES.get(kind, 0)
            continue
        if (number := encoded[at]) < 0x80:
            at += 1
        else:
            number, at = _varint(encoded, at)
        if kind == SIZED:
            if tag in inner:
                left = _fields_left(encoded, at, at + number, inner[tag], left, depth + 1)
            at += number
    return left


def _varint(encoded: bytes, at: int) -> tuple[int, int]:
    """The number, and the position after it. Raises IndexError."""
    number = 0
    for size in range(VARINT_BYTES_MAX):
        number |= ((byte := encoded[at + size]) & 0x7F) << 7 * size
        if byte < 0x80:
            return number, at + size + 1
    raise IndexError("the number has no end")
