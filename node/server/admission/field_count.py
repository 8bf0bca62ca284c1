"""Refuses a message with more fields than any valid request has, before it is parsed (P12).

An empty item of a list takes two bytes in a message and about fifty in memory, and parsing can't be sliced. The walk
over the encoding (https://protobuf.dev/programming-guides/encoding/) allocates nothing and ends at the limit.
The refusal names the limit of the list in which it has ended, as the checks after parsing would.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from google.protobuf.descriptor import Descriptor
from google.protobuf.internal import api_implementation

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import Limits, name_key
from ringhold.core.language.aggregates.aggregations import GROUP_FIELDS_MAX, MEASURES_MAX
from ringhold.core.language.documents.edits import EDITS_MAX
from ringhold.core.language.documents.merge_patch import SUMS_MAX
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.wire.changes import OPERATIONS_MAX
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX, TRANSACTION_WRITES_MAX
from ringhold.node.state.reading.projection import PATHS_MAX
from ringhold.node.state.reading.queries import FILTERS_MAX, RANGES_MAX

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

KEY_TAG = 1 << 3 | SIZED

LIST_LIMITS = {
    "a record has at most {limits.index_entries_max} index entries": ["SetRequest.indexes"],
    f"a patch adds to at most {SUMS_MAX} numbers": ["PatchRequest.add"],
    f"a patch has at most {EDITS_MAX} edits and sums": ["Edits.fields", "Edits.forms"],
    "a batch has at most {limits.batch_operations_max} operations, each with up to {limits.index_entries_max} index "
    f"entries or {EDITS_MAX} edits": ["BatchRequest.operations"],
    f"a transaction can have at most {TRANSACTION_READS_MAX:,} reads and {TRANSACTION_WRITES_MAX} writes": [
        f"TransactRequest.{each}" for each in ("when", "then", "otherwise")
    ],
    f"a query chooses at most {PATHS_MAX} fields": ["QueryRequest.fields", "GetByIndexRequest.fields"],
    f"an order has at most {FIELDS_MAX} fields": ["QueryRequest.order_by", "PatchFirstRequest.order_by"],
    f"a query has at most {FILTERS_MAX} further conditions": ["GetByIndexRequest.where"],
    f"a query has at most {RANGES_MAX} combinations of values": ["AnyOf.values"],
    f"an index has at most {FIELDS_MAX} fields": [
        f"{each}.fields" for each in ("Selection", "IndexDefinition", "RebuildIndexRequest")
    ],
    f"an aggregate has at most {MEASURES_MAX} measures": ["Aggregation.measures"],
    f"an aggregate groups by at most {GROUP_FIELDS_MAX} fields": ["Aggregation.group_by"],
    f"a change has at most {OPERATIONS_MAX} operations": ["ChangeRequest.operations", "ChangeAccessRequest.operations"],
}
"""The limits of docs/reference/limits.md, as templates for a node's `limits`, with the lists to which they apply."""


class OpenMessage(NamedTuple):
    """A message in which the walk has ended, at the field with `number`. It had counted `fields` in it."""

    descriptor: Descriptor
    start: int
    number: int
    fields: int


def check_field_count(encoded: bytes, descriptor: Descriptor, reason: Reason, limits: Limits) -> None:
    """Raises InvalidRequest for a request that would be expensive to parse, and invalid afterwards."""
    limit = max(FIELDS_MIN, limits.batch_operations_max * (limits.index_entries_max + FIELDS_PER_OPERATION))
    if COUNTS_LEAVES:
        limit *= LEAF_FACTOR
    if not (ended_in := messages_beyond(encoded, descriptor, limit)):
        return
    large = [each for each in ended_in if 2 * each.fields > limit]  # the innermost first
    rule = limit_of_list(large[0], limits) or "a list in the request is too long"
    error = InvalidRequest(reason, f"{rule}, and the request has more than {limit} fields", {"limit": str(limit)})
    if key := next(filter(None, (_key_of(each, encoded, limits) for each in large)), b""):
        error = InvalidRequest(reason, error.message, {**error.details, "key": key.hex()})
        name_key(error, key)
    raise error


def limit_of_list(message: OpenMessage, limits: Limits) -> str:
    """The documented limit of the list in which the walk has ended. Empty if it has none."""
    field = message.descriptor.fields_by_number.get(message.number)
    name = f"{message.descriptor.name}.{field.name}" if field else ""
    return next((rule for rule, lists in LIST_LIMITS.items() if name in lists), "").format(limits=limits)


def _key_of(message: OpenMessage, encoded: bytes, limits: Limits) -> bytes:
    """The key of a Set or a Patch if it is the first field, where every protobuf library puts it. Else empty."""
    if message.descriptor.name not in ("SetRequest", "PatchRequest") or encoded[message.start] != KEY_TAG:
        return b""
    size, at = _varint(encoded, message.start + 1)
    return encoded[at : at + size] if size <= limits.key_bytes_max else b""


def messages_beyond(encoded: bytes, descriptor: Descriptor, count_max: int) -> list[OpenMessage]:
    """The messages around the first field beyond `count_max`, the innermost first.

    Empty if there is no such field, or if the encoding is malformed before it: parsing ends there too.
    """
    ended_in: list[OpenMessage] = []
    if len(encoded) > FIELD_BYTES_MIN * count_max:
        with suppress(IndexError):
            _fields_left(encoded, 0, len(encoded), descriptor, count_max, ended_in)
    return ended_in


@cache
def inner_messages(descriptor: Descriptor) -> Mapping[int, Descriptor]:
    """The fields of a message, by their tags, that are messages with further messages or lists."""
    inner = {field.number << 3 | SIZED: field.message_type for field in descriptor.fields if field.message_type}
    if COUNTS_LEAVES:
        return inner
    return {tag: each for tag, each in inner.items() if any(f.is_repeated or f.message_type for f in each.fields)}


def _fields_left(
    encoded: bytes, at: int, end: int, descriptor: Descriptor, left: int, ended_in: list[OpenMessage], depth: int = 0
) -> int:
    """`left` minus the fields in `encoded[at:end]`, with nested ones. Stops below 0. A tag is `number << 3 | kind`."""
    inner = inner_messages(descriptor) if depth < DEPTH_MAX else {}
    start, left_at_start, tag = at, left, 0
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
                left = _fields_left(encoded, at, at + number, inner[tag], left, ended_in, depth + 1)
            at += number
    if left < 0:
        ended_in.append(OpenMessage(descriptor, start, tag >> 3, left_at_start - left))
    return left


def _varint(encoded: bytes, at: int) -> tuple[int, int]:
    """The number, and the position after it. Raises IndexError."""
    number = 0
    for size in range(VARINT_BYTES_MAX):
        number |= ((byte := encoded[at + size]) & 0x7F) << 7 * size
        if byte < 0x80:
            return number, at + size + 1
    raise IndexError("the number has no end")
