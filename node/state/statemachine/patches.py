"""The operand of a PATCH, as the client has *requested* it and as the leader has *computed* it.

A result applies only if its *guard*, a hash of the old value, still matches. See docs/internals/query-execution.md.

    requested   flags (1) | size of the merge patch (4) | merge patch | the numbers to add, a JSON object of texts
    computed    flags with COMPUTED (1) | result
    result      guard (16) | VALUE and a content with only derived entries, or the effect of a refusal and its message

An EDIT has `Edited` in MessagePack in place of the numbers to add. Its result may also be CONDITION_NOT_MET.

A COMPARE_FIELD is computed in the same way. It has a path in place of the merge patch, then the operator (1) and the
operand. The value in its result says whether it holds.

A DELETE_FILTERED has a filter there, and then conditions on index entries (entry_conditions.py). The value in its
result says whether the filter matches. The conditions follow that, because the guard does not cover explicit entries.

No command contains the computed form: it takes the place of the other when a wrapped command is parsed.

The client or the gateway resolves a time zone's name to its transitions, so all leaders read it alike. A list with a
Decimal, a time or a UUID is sent both as stored and as `converting_operand`.

A collection marks its edits as *strict*: the field must exist with the JSON type that the model writes, or a default or
a conversion could give it a value that the leader does not see. After a refusal, the client edits the loaded object.
It also sends *forms*, which make the leader store what `set` would: null for None, a sum rounded to a double, and no
default that the model omits.
"""

from collections.abc import Mapping, Sequence
from struct import Struct
from typing import Annotated

import msgspec
from xxhash import xxh3_128_digest

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import KIB, Limits
from ringhold.core.language.documents.edits import EDITS_MAX, Edit, check_edits
from ringhold.core.language.documents.merge_patch import check_patch
from ringhold.core.language.documents.relations import check_relation
from ringhold.core.language.filters.parsing import Filter, invalid_filter, parse_call_filter

from ..storage.checksums import Damaged
from .encoding import (
    CONDITION_NOT_MET,
    NO_INDEXES,
    REFUSED_WITH_MESSAGE,
    ROW_HEAD_BYTES,
    SIZE_BYTES,
    NotApplied,
    Verdict,
    is_valid_derived,
    split_indexes,
    value_of,
)

UPSERT = 0x01
REPLACES_TTL = 0x02
IF_MATCHES = 0x04
"""The filter of an EDIT is as its caller wrote it, so the leader reads numbers and zones as the key's indexes do."""
COMPUTED = 0x80

VALUE = 0
GUARD_BYTES = 16
NO_RECORD = bytes(GUARD_BYTES)
HOLDS, FAILS = b"1", b"0"

SUMS_BYTES_MAX = 128 * KIB
"""More than the most paths and numbers need, with every character escaped."""

_HEAD = Struct(">BI")
_decode_sums = msgspec.json.Decoder(dict[str, str]).decode


class Edited(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """What an EDIT does after its merge patch. With the text of a `filter`, it changes only a record that matches."""

    edits: Annotated[Sequence[Edit], msgspec.Meta(max_length=EDITS_MAX)]
    filter: str = ""


_decode_edited = msgspec.msgpack.Decoder(Edited).decode


class OtherBase(NotApplied):
    """The leader has not computed a patch from the value that the record has now."""

    def __init__(self) -> None:
        super().__init__(Verdict.OTHER_BASE)


def encode_requested(merge: bytes, add: Mapping[str, str], *, upsert: bool) -> bytes:
    """The requested form of a PATCH. The paths are sorted, so that all attempts have one fingerprint (P3)."""
    return _HEAD.pack(UPSERT if upsert else 0, len(merge)) + merge + msgspec.json.encode(dict(sorted(add.items())))


def is_valid_requested(operand: bytes) -> bool:
    """Whether the part of a requested PATCH that replicas read is valid."""
    return len(operand) >= _HEAD.size and operand[0] in (0, UPSERT)


def decode_requested(operand: bytes) -> tuple[bytes, dict[str, str]]:
    """The merge patch and the numbers to add, which nothing has checked yet. Raises InvalidRequest."""
    end = _HEAD.size + _HEAD.unpack_from(operand)[1]
    if len(operand) - end > SUMS_BYTES_MAX:
        raise InvalidRequest(Reason.PATCH_INVALID, "the numbers to add are too large")
    try:
        return operand[_HEAD.size : end], _decode_sums(operand[end:])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidRequest(Reason.PATCH_INVALID, "the numbers to add can't be read") from error


def check_requested(operand: bytes, limits: Limits) -> None:
    """Raises InvalidRequest unless a gateway can have encoded the operand."""
    merge, add = decode_requested(operand)
    limits.check_value(merge)
    check_patch(merge, add)


def encode_edited(merge: bytes, edited: Edited, *, upsert: bool, replaces_ttl: bool, if_matches: bool = False) -> bytes:
    """The requested form of an EDIT."""
    flags = (UPSERT if upsert else 0) | (REPLACES_TTL if replaces_ttl else 0) | (IF_MATCHES if if_matches else 0)
    return _HEAD.pack(flags, len(merge)) + merge + msgspec.msgpack.encode(edited)


def is_valid_edited(operand: bytes) -> bool:
    """Whether the part of a requested EDIT that replicas read is valid."""
    return len(operand) >= _HEAD.size and not operand[0] & ~(UPSERT | REPLACES_TTL | IF_MATCHES)


def decode_edited(operand: bytes) -> tuple[bytes, Edited]:
    """The merge patch and the rest, which nothing has checked yet. Raises InvalidRequest."""
    end = _HEAD.size + _HEAD.unpack_from(operand)[1]
    try:
        return operand[_HEAD.size : end], _decode_edited(operand[end:])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(Reason.PATCH_INVALID, "the edits can't be read") from error


def check_edited(merge: bytes, edited: Edited) -> None:
    """Raises InvalidRequest unless a leader can compute an EDIT."""
    if merge:
        check_patch(merge, {})
    check_edits(edited.edits)
    if edited.filter:
        parse_call_filter(edited.filter)


def encode_relation(path: str, operator: int, operand: bytes) -> bytes:
    """The requested form of a COMPARE_FIELD."""
    return _HEAD.pack(0, len(field := path.encode())) + field + bytes([operator]) + operand


def decode_relation(requested: bytes) -> tuple[str, int, bytes]:
    """The inverse of `encode_relation`. Raises InvalidRequest unless a gateway can have encoded it."""
    end = _HEAD.size + _HEAD.unpack_from(requested)[1]
    try:
        relation = requested[_HEAD.size : end].decode(), requested[end], requested[end + 1 :]
    except (UnicodeDecodeError, IndexError) as error:
        raise InvalidRequest(Reason.CONDITION_INVALID, "the relation can't be read") from error
    check_relation(*relation)
    return relation


def encode_filtered(wanted: Filter, conditions: bytes) -> bytes:
    """The requested form of a DELETE_FILTERED."""
    return _HEAD.pack(0, len(text := wanted.text.encode())) + text + conditions


def decode_filtered(requested: bytes) -> tuple[Filter, bytes]:
    """The inverse of `encode_filtered`. Raises InvalidRequest unless a gateway can have encoded it."""
    end = _HEAD.size + _HEAD.unpack_from(requested)[1]
    try:
        return parse_call_filter(requested[_HEAD.size : end].decode()), requested[end:]
    except UnicodeDecodeError as error:
        raise invalid_filter("the filter is not UTF-8") from error


def guard_of(row: bytes) -> bytes:
    """The hash of the value in a row without an expiry. A patch depends on nothing else of the row."""
    return xxh3_128_digest(value_of(row[ROW_HEAD_BYTES:])) if row else NO_RECORD


def encode_result(row: bytes, kind: int, content: bytes) -> bytes:
    """The result of a patch of `row`: VALUE and a content, or a refusal and its message."""
    return guard_of(row) + bytes([kind]) + content


def is_valid_result(result: bytes) -> bool:
    if len(result) <= GUARD_BYTES:
        return False
    if result[GUARD_BYTES] != VALUE:
        return result[GUARD_BYTES] in (*REFUSED_WITH_MESSAGE, CONDITION_NOT_MET)
    start = GUARD_BYTES + 1 + SIZE_BYTES
    end = start + int.from_bytes(result[start - SIZE_BYTES : start], "big")
    return end <= len(result) and is_valid_derived(result[start:end])


def with_result(requested: bytes, result: bytes) -> bytes:
    """The computed form of an operand."""
    return bytes([requested[0] | COMPUTED]) + result


def computed_content(operand: bytes) -> bytes:
    """The content in a result, with only derived entries. Empty if the leader has computed none."""
    return operand[2 + GUARD_BYTES :] if operand[0] & COMPUTED and operand[1 + GUARD_BYTES] == VALUE else b""


def result_for(operand: bytes, row: bytes) -> tuple[int, bytes]:
    """VALUE and the new content with the explicit entries of `row`, or a refusal and its message. Raises OtherBase."""
    if not operand[0] & COMPUTED or operand[1 : 1 + GUARD_BYTES] != guard_of(row):
        raise OtherBase
    kind, content = operand[1 + GUARD_BYTES], operand[2 + GUARD_BYTES :]
    if kind != VALUE or not row or row.startswith(NO_INDEXES, ROW_HEAD_BYTES):
        return kind, content
    explicit = explicit_entries(row[ROW_HEAD_BYTES:])
    size = len(explicit) + int.from_bytes(content[:SIZE_BYTES], "big")
    return kind, size.to_bytes(SIZE_BYTES, "big") + explicit + content[SIZE_BYTES:]


def explicit_entries(content: bytes) -> bytes:
    """The explicit entries of a stored content, each after its size. Raises Damaged."""
    if content[SIZE_BYTES : SIZE_BYTES + 1] >= b"\x80":  # the first is derived, like up to thousands after it
        return b""
    try:
        entries = split_indexes(content)
    except ValueError as error:
        raise Damaged(f"the index entries of a row can't be read: {error}") from error
    end = SIZE_BYTES
    for entry in entries:
        if content[end] & 0x80:
            break  # the derived ones follow
        end += SIZE_BYTES + len(entry)
    return content[SIZE_BYTES:end]
