"""What each kind of operation does to the record that exists.

When its log entry is applied, an operation is either refused or reduced to a *plain* one, such as a Set or a Delete.
That can't happen earlier, because only then is the record known (P2).
"""

import re

import msgspec

from ringhold.core.language.documents.relations import number_relates

from .encoding import (
    CONDITION_NOT_MET,
    NO_INDEXES,
    NO_MATCH,
    NOT_A_NUMBER,
    NOT_FOUND,
    NUMBER_BYTES,
    NUMBER_OUT_OF_RANGE,
    ROW,
    ROW_HEAD_BYTES,
    encode_effect,
    encode_refusal,
    value_of,
    with_derived,
    without_derived,
)
from .entry_conditions import meets_conditions
from .operations import (
    CHECK_VALUE,
    COMPARE_FIELD,
    COMPARE_NUMBER,
    CONDITIONAL,
    CONDITIONAL_SET,
    DELETE,
    DELETE_FILTERED,
    DELETE_MATCHING,
    EDIT,
    IF_ABSENT,
    INCREMENT,
    INCREMENT_WITH_TTL,
    INDEX_RECORD,
    OPCODES,
    PATCH,
    REFUSE,
    RESTORE,
    RESTORED_HEAD,
    SET,
    SET_KEEPING_TTL,
    SET_WITH_TTL,
    TOUCH,
    VALUE_PATCHING_KINDS,
    Acts,
    record_content,
    split_operation,
)
from .patches import HOLDS, IF_MATCHES, REPLACES_TTL, UPSERT, VALUE, computed_content, result_for

NUMBER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
NUMBER_MIN, NUMBER_MAX = -(2**63), 2**63 - 1
_WITHOUT_EFFECT = (Acts.NEVER, Acts.ON_GROUP)


class Refused(Exception):
    """The operation changes nothing. `effect` is its effect in the outcome."""

    def __init__(self, reason: int, version: int, message: bytes | None = None) -> None:
        super().__init__(reason)
        self.effect = encode_effect(reason, version) if message is None else encode_refusal(reason, message)


class PlainOperation(msgspec.Struct, frozen=True):
    """What becomes of a record. `kind` is SET or DELETE, or None if the record keeps its content and its version.
    It is INDEX_RECORD, with that operand as the content, if only its derived entries change.

    `ttl_ms` is 0 for no TTL, and None if the expiry stays as it is. `number` is the new number of an increment.
    `versions` are those of a restored record, as a row has them.
    """

    kind: int | None
    content: bytes
    ttl_ms: int | None
    number: bytes = b""
    versions: bytes = b""


def to_plain_operation(kind: int, rest: bytes, row: bytes) -> PlainOperation | None:  # noqa: C901, PLR0912
    """What a valid operation does to its record; None for nothing. Raises Refused, and OtherBase for a PATCH.

    `row` is the payload of the present row without its expiry, empty if there is none.
    """
    if kind == CONDITIONAL_SET and not row and rest.startswith(IF_ABSENT):  # as below, but faster
        return PlainOperation(SET, rest[len(IF_ABSENT) :], 0)
    version = int.from_bytes(row[1:9], "big")
    condition, ttl_ms, operand = split_operation(kind, rest)
    kind &= ~CONDITIONAL
    if condition is not None and not condition.is_met(version):
        raise Refused(CONDITION_NOT_MET, version)
    if kind in (SET, SET_WITH_TTL):
        return PlainOperation(SET, operand, ttl_ms)
    if kind == DELETE:
        return PlainOperation(DELETE, b"", 0)
    if kind == RESTORE:
        return restored(operand, ttl_ms, row, version)
    if kind == DELETE_MATCHING:
        return PlainOperation(DELETE, b"", 0) if row and meets_conditions(row, operand) else None
    if kind == DELETE_FILTERED:
        return PlainOperation(DELETE, b"", 0) if row and meets_filter(operand, row) else None
    if kind in (SET_KEEPING_TTL, PATCH):
        content = patched(operand, row, version) if kind == PATCH else operand
        return PlainOperation(SET, content, None if row else ttl_ms)
    if kind == EDIT:
        keeps_ttl = row and not operand[0] & REPLACES_TTL
        return PlainOperation(SET, patched(operand, row, version), None if keeps_ttl else ttl_ms)
    if kind in (INCREMENT, INCREMENT_WITH_TTL):
        content, number = incremented(operand, row, version)
        return PlainOperation(SET, content, None if row else ttl_ms, number)
    if kind == TOUCH:
        if not row:
            raise Refused(NOT_FOUND, 0)
        return PlainOperation(None, b"", ttl_ms)
    if kind == INDEX_RECORD:
        return PlainOperation(INDEX_RECORD, operand, None) if row else None
    if kind in (CHECK_VALUE, COMPARE_NUMBER, COMPARE_FIELD) and not (row and value_compares(kind, operand, row)):
        raise Refused(CONDITION_NOT_MET, version)
    # No assertion against ON_GROUP: another node can send such an operation in a place where it does not act (P11).
    assert OPCODES[kind].acts in _WITHOUT_EFFECT, f"the kind {kind} has a row of OPCODES, but no effect"
    return None


def value_compares(kind: int, operand: bytes, row: bytes) -> bool:
    """Whether the value in a row passes a comparison. Raises OtherBase."""
    if kind == COMPARE_FIELD:
        result, content = result_for(operand, row)
        return result == VALUE and value_of(content) == HOLDS
    value = value_of(row[ROW_HEAD_BYTES:])
    return value == operand if kind == CHECK_VALUE else bool(operand) and number_relates(value, operand[0], operand[1:])


def meets_filter(operand: bytes, row: bytes) -> bool:
    """Whether a row matches the filter and the conditions of a DELETE_FILTERED. Raises OtherBase."""
    result, content = result_for(operand, row)
    if result != VALUE:
        return False
    verdict = value_of(content)
    return verdict.startswith(HOLDS) and meets_conditions(row, verdict.removeprefix(HOLDS))


def restored(operand: bytes, ttl_ms: int, row: bytes, version: int) -> PlainOperation | None:
    """What a RESTORE does. An equal record is not written again, so a restore can be repeated. Raises Refused."""
    overwrites, restored_version, _ = RESTORED_HEAD.unpack_from(operand)
    versions, content = operand[1 : RESTORED_HEAD.size], operand[RESTORED_HEAD.size :]
    if row:
        old, new = without_derived((row, ROW + versions + content))
        if old[ROW_HEAD_BYTES:] == new[ROW_HEAD_BYTES:] and version >= restored_version:
            return PlainOperation(None, b"", ttl_ms, versions=versions) if overwrites else None
        if not overwrites:
            raise Refused(CONDITION_NOT_MET, version)
    return PlainOperation(SET, content, ttl_ms, versions=versions)


def patched(operand: bytes, row: bytes, version: int) -> bytes:
    """The content of a record after a patch. Raises Refused and OtherBase."""
    if not row and not operand[0] & UPSERT:
        raise Refused(NOT_FOUND, 0)
    kind, content = result_for(operand, row)
    if kind == CONDITION_NOT_MET:
        raise Refused(NO_MATCH if operand[0] & IF_MATCHES else kind, version)
    if kind != VALUE:
        raise Refused(kind, version, content)
    return content


def incremented(delta: bytes, row: bytes, version: int) -> tuple[bytes, bytes]:
    """The content of a record after an increment, and its new number, encoded. Raises Refused."""
    number = int.from_bytes(delta, "big", signed=True)
    old_content = row[ROW_HEAD_BYTES:] or NO_INDEXES
    value = value_of(old_content)
    if row:
        if NUMBER.fullmatch(value) is None or not NUMBER_MIN <= (old_number := int(value)) <= NUMBER_MAX:
            raise Refused(NOT_A_NUMBER, version)
        number += old_number
    if not NUMBER_MIN <= number <= NUMBER_MAX:
        raise Refused(NUMBER_OUT_OF_RANGE, version)
    indexes = old_content[: len(old_content) - len(value)]
    return indexes + b"%d" % number, number.to_bytes(NUMBER_BYTES, "big", signed=True)


def written_content(kind: int, rest: bytes) -> bytes:
    """The *content* (index entries, then value) that has the entries which an operation writes. Empty if there is none.

    `kind` is an opcode, plus the bit CONDITIONAL if there is a condition. `rest` holds the condition, the TTL and the
    *operand*, which `split_operation` returns in this order (operations.py). A Set's operand is its content.
    """
    if kind & ~CONDITIONAL in VALUE_PATCHING_KINDS:  # the operand has the content that the leader has computed
        return computed_content(split_operation(kind, rest)[2])
    if kind & ~CONDITIONAL == INDEX_RECORD:  # of an index build; the operand is a catalog stamp, then only entries
        return with_derived(NO_INDEXES, split_operation(kind, rest)[2][NUMBER_BYTES:])
    return b"" if kind == REFUSE else record_content(kind, rest)
