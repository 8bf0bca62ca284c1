"""Compares a number, or a field of a JSON object, with the operand of a `Relation` of kv.proto."""

import operator
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any

import msgspec

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2

from ..filters.documents import decoded
from ..filters.parsing import ConditionParser, parse_json
from ..slicing import finished
from ..values.comparisons import Operand, reading_of
from .merge_patch import NUMBER_CHARACTERS_MAX, NUMBER_LIMITS, PATH_LIMITS, exact_number, is_valid_path

OPERAND_BYTES_MAX = 4 * KIB

ORDERS: Mapping[int, Callable[[Any, Any], bool]] = {
    kv_pb2.OPERATOR_LESS: operator.lt,
    kv_pb2.OPERATOR_LESS_OR_EQUAL: operator.le,
    kv_pb2.OPERATOR_GREATER: operator.gt,
    kv_pb2.OPERATOR_GREATER_OR_EQUAL: operator.ge,
}
OPERATORS = {**ORDERS, kv_pb2.OPERATOR_EQUAL: operator.eq, kv_pb2.OPERATOR_NOT_EQUAL: operator.ne}

_CONSTANTS = (b"true", b"false", b"null")
_WORDS = (*_CONSTANTS, b"Infinity", b"-Infinity")
_decode_text = msgspec.json.Decoder(str).decode


def check_relation(field: str, relation: int, operand: bytes) -> None:
    """Raises InvalidRequest unless the operand is JSON text that this operator can compare with the field."""
    if relation not in OPERATORS:
        raise _invalid("a relation needs one of the operators <, <=, >, >=, == and !=")
    if field and not is_valid_path(field):
        raise _invalid(f"{format_key(field.encode())} is not a path like total or items.count, of {PATH_LIMITS}")
    if not field and _number(operand) is None:
        raise _invalid(f"a whole value is compared with a number of at most {NUMBER_LIMITS}; for text, name a field")
    if len(operand) > OPERAND_BYTES_MAX:
        raise _invalid(f"the operand of a relation has at most {OPERAND_BYTES_MAX} bytes")
    if operand in _CONSTANTS and relation in ORDERS:
        raise _invalid("true, false and null have no order: compare them with == or !=")
    if operand != b"null" and _operand(operand) is None:
        raise _invalid(
            "a field is compared with a JSON text, true, false, null, a $date, $numberDecimal or $uuid, or a number of "
            f"at most {NUMBER_LIMITS}"
        )


def number_relates(value: bytes, relation: int, operand: bytes) -> bool:
    """Whether both are numbers in this relation. Replicas call it, so its results must never change.

    >>> number_relates(b"10", kv_pb2.OPERATOR_GREATER, b"9.5"), number_relates(b"x", kv_pb2.OPERATOR_NOT_EQUAL, b"1")
    (True, False)
    """
    left, right = _number(value), _number(operand)
    return left is not None and right is not None and relation in OPERATORS and OPERATORS[relation](left, right)


def field_relates(field: bytes | None, relation: int, operand: bytes) -> bool:
    """Whether the JSON text of a field, None if it is missing, relates to an operand that has passed `check_relation`.

    The field is read as a filter reads it. But an array does not stand for its elements, and a field that is missing or
    of another type is not "unequal", so that a comparison never holds by accident. Any field differs from null.

    >>> field_relates(b'"b"', kv_pb2.OPERATOR_GREATER, b'"a"'), field_relates(b'"1"', kv_pb2.OPERATOR_NOT_EQUAL, b"2")
    (True, False)
    >>> field_relates(b'"10.00"', kv_pb2.OPERATOR_GREATER, b'{"$numberDecimal": "9.5"}')
    True
    >>> [each for each in OPERATORS if field_relates(b"NaN", each, b"7.0")] == [kv_pb2.OPERATOR_NOT_EQUAL]
    True
    """
    if field is None:
        return False
    if operand == b"null":
        return bool(OPERATORS[relation](field, operand))
    wanted = _operand(operand)
    assert wanted is not None, "the relation was not checked"
    if field == b"NaN":  # it differs from all numbers
        return relation == kv_pb2.OPERATOR_NOT_EQUAL and type(wanted.value) in (int, Decimal)
    if not field.startswith(b'"') and field not in _WORDS and _number(field) is None:
        return False  # an array, an object, or a number beyond the limits
    found = reading_of(wanted)(finished(decoded(field)))
    return found is not None and bool(OPERATORS[relation](found, wanted.value))


def is_converting(operand: bytes) -> bool:
    """Whether an operand is in Extended JSON."""
    return operand.startswith(b"{")


def _operand(text: bytes) -> Operand | None:
    """Parses one non-null scalar, or returns None. Raises InvalidRequest for invalid Extended JSON."""
    if is_converting(text):
        try:
            converting = ConditionParser().operand(parse_json(text.decode()))
        except UnicodeDecodeError:
            return None
        except InvalidRequest as error:
            raise _invalid(f"the operand is not valid: {error.message}") from error
        return converting if converting.conversion else None
    if text in _CONSTANTS[:2]:
        return Operand(text == b"true")
    value = _text(text) if text.startswith(b'"') else _number(text)
    return None if value is None else Operand(value)


def _number(text: bytes) -> Decimal | int | None:
    if text.isdigit() and len(text) < 19 and not text.startswith(b"0"):
        return int(text)  # as below, but faster
    return exact_number(text.decode()) if len(text) <= NUMBER_CHARACTERS_MAX and text.isascii() else None


def _text(text: bytes) -> str | None:
    try:
        return _decode_text(text)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


def _invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.CONDITION_INVALID, message)
