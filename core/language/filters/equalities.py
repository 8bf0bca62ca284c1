"""Recognizes the most common filter: one top-level field equals a string, an integer or a UUID.

Such filters skip the general parser, reuse their plans, and are coalesced. Only the spellings that clients send are
recognized. Any other spelling gives the same result more slowly.
"""

import re
from collections.abc import Callable
from decimal import Decimal
from typing import TypeAlias
from uuid import UUID

from msgspec import Struct

Value: TypeAlias = str | int | Decimal | UUID

_INTEGER = "0|[1-9][0-9]{0,18}|-[1-9][0-9]{0,17}"
_OPERANDS: dict[str, Callable[[str], Value]] = {
    r'"([^"\\\x00-\x1f\ud800-\udfff]*)"': str,
    rf"({_INTEGER})": int,
    rf'\{{"\$numberDecimal":"({_INTEGER})"\}}': Decimal,
    r'\{"\$uuid":"([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})"\}': UUID,
}
_TYPES_BY_GROUP = dict(enumerate(_OPERANDS.values(), 1))

# {"field": X} or {"field": {"$eq":X}}. The groups are the field, its condition, the opening of `$eq`, and X.
_match_filter = re.compile(r'\{"([\w-]+)": ?((\{"\$eq":)?(.+)(?(3)\}))\}').fullmatch
_match_operand = re.compile("|".join(_OPERANDS)).fullmatch


class Equality(Struct, frozen=True):
    """The filter `field == value`. `operand` is the canonical JSON of the value, and `text` that of the filter."""

    field: str
    value: Value
    operand: str
    text: str


def equality_in(text: str) -> Equality | None:
    """Parses a filter that is a simple equality. Returns None for any other.

    >>> equality_in('{"age": {"$eq":7}}')
    Equality(field='age', value=7, operand='7', text='{"age":{"$eq":7}}')
    """
    if (whole := _match_filter(text)) is None:
        return None
    field, condition, _, operand = whole.groups()
    if (found := _match_operand(operand)) is None:
        return None
    group = found.lastindex
    assert group is not None, "each type of operand has a group"
    return Equality(field, _TYPES_BY_GROUP[group](found[group]), operand, f'{{"{field}":{condition}}}')
