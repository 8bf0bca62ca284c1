"""Operations whose effect depends on the record that exists: conditional ones, comparisons and increments.

When their entry is applied, they are refused or become plain operations. At no earlier time is it known what the
record will be (P2).
"""

import re

from .encoding import (
    CHECK_VALUE,
    CONDITION_NOT_MET,
    CONDITIONAL,
    INCREMENT,
    INCREMENT_WITH_TTL,
    NO_INDEXES,
    NOT_A_NUMBER,
    NOT_FOUND,
    NUMBER_BYTES,
    NUMBER_OUT_OF_RANGE,
    ROW_HEAD_BYTES,
    SET_KEEPING_TTL,
    SET_WITH_TTL,
    TOUCH,
    TTL_IF_NEW,
    encode_effect,
    split_condition,
    value_of,
)

NUMBER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
NUMBER_MIN, NUMBER_MAX = -(2**63), 2**63 - 1
NO_TTL = bytes(NUMBER_BYTES)


class Refused(Exception):
    """The operation changes nothing. `effect` is its effect in the outcome."""

    def __init__(self, reason: int, version: int) -> None:
        super().__init__(reason)
        self.effect = encode_effect(reason, version)


def to_plain_operation(kind: int, content: bytes, row: bytes) -> tuple[int, bytes, bytes]:
    """The kind and the content of a plain operation with the same effect, and the new number of an increment, encoded.

    `row` is the payload of the present row without its expiry, empty if there is none. Raises Refused.
    A result of the kind SET_KEEPING_TTL has only the content of the record.
    """
    version = int.from_bytes(row[1:9], "big")
    if kind & CONDITIONAL:
        kind ^= CONDITIONAL
        condition, content = split_condition(content)
        if not condition.is_met(version):
            raise Refused(CONDITION_NOT_MET, version)
    if kind == TOUCH and not row:
        raise Refused(NOT_FOUND, 0)
    if kind == CHECK_VALUE and (not row or value_of(row[ROW_HEAD_BYTES:]) != content):
        raise Refused(CONDITION_NOT_MET, version)
    ttl, number = NO_TTL, b""
    if kind in TTL_IF_NEW:
        ttl, content = content[:NUMBER_BYTES], content[NUMBER_BYTES:]
    if kind in (INCREMENT, INCREMENT_WITH_TTL):
        content, number = incremented(content, row, version)
    elif kind != SET_KEEPING_TTL:
        return kind, content, b""
    return (SET_KEEPING_TTL, content, number) if row else (SET_WITH_TTL, ttl + content, number)


def incremented(delta: bytes, row: bytes, version: int) -> tuple[bytes, bytes]:
    """The content of a record after an increment, and its new number, encoded. Raises Refused."""
    number = int.from_bytes(delta, "big", signed=True)
    old_content = row[ROW_HEAD_BYTES:] or NO_INDEXES
    value = value_of(old_content)
    if row:
        if NUMBER.fullmatch(value) is None or not NUMBER_MIN <= int(value) <= NUMBER_MAX:
            raise Refused(NOT_A_NUMBER, version)
        number += int(value)
    if not NUMBER_MIN <= number <= NUMBER_MAX:
        raise Refused(NUMBER_OUT_OF_RANGE, version)
    indexes = old_content[: len(old_content) - len(value)]
    return indexes + b"%d" % number, number.to_bytes(NUMBER_BYTES, "big", signed=True)
