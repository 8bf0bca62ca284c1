"""Decodes the fields of a record that a filter or an aggregate names.

A decoded value is None, a bool, an int, a Decimal, a str, a list or a dict. No number is rounded to a float.
"""

import json
from collections.abc import Iterable
from decimal import Decimal
from itertools import pairwise
from typing import Any, TypeAlias, TypedDict

import msgspec
from msgspec import Raw

from ..documents.json_texts import (
    DEPTH_MAX,
    PIECE_BYTES,
    BrokenJson,
    array_cuts,
    begins_like_object,
    has_many_values,
    is_strict,
    is_too_deep,
    masked,
    members_of,
    unmasked,
)
from ..slicing import NEEDS_MEMORY, Sliced
from ..values.paths import Path

Document: TypeAlias = dict[str, Any]

DECODED_VALUE_WORK = 128
"""The extra work (slicing.py) of an element or member that is decoded on its own."""

ARRAY_WORK_FACTOR = 4
"""Building the elements of an array costs this many times the work of parsing their JSON."""


_ARRAY, _OBJECT = b"[{"
_decode_value = msgspec.json.Decoder(float_hook=Decimal).decode
_decode_elements = msgspec.json.Decoder(list[Raw]).decode


class FieldReader:
    """Decodes the members of a record at which some paths begin, and only validates the others."""

    def __init__(self, paths: Iterable[Path]) -> None:
        self._names = sorted({path[0] for path in paths})
        members = TypedDict("members", dict.fromkeys(self._names, Any), total=False)  # type: ignore[misc]
        self._decode = msgspec.json.Decoder(members, float_hook=Decimal).decode

    def read_at_once(self, value: bytes) -> Document | None:
        """Decodes a small, strict record without a generator. None if the record needs `read`."""
        if len(value) > PIECE_BYTES or (len(value) > DEPTH_MAX and is_too_deep(value)):
            return None
        try:
            # The decoder does not check the encoding of strings that it skips.
            return self._decode(value if value.isascii() else value.decode())  # type: ignore[return-value]
        except msgspec.DecodeError, UnicodeDecodeError, ArithmeticError:
            return None

    def skim(self, values: Iterable[bytes]) -> list[Document] | None:
        """Decodes small records without checking depth or encoding, so `read` may reject some. None if one fails."""
        try:
            return list(map(self._decode, values))  # type: ignore[arg-type]
        except msgspec.DecodeError, UnicodeDecodeError, ArithmeticError, RecursionError:
            return None

    def read(self, value: bytes) -> Sliced[Document | None]:
        """Decodes a record. None unless it is a JSON object that an index with the latest rules would read.

        >>> from ringhold.core.language.slicing import finished
        >>> finished(FieldReader([("a", "b")]).read(b'{"a": {"b": 1.10}, "c": NaN}'))
        {'a': {'b': Decimal('1.10')}}
        """
        document = self.read_at_once(value)
        yield len(value)
        if document is not None or not begins_like_object(value) or is_too_deep(value):
            return document
        is_masked = not is_strict(value)
        yield len(value)
        try:
            members = yield from members_of((yield from masked(value)) if is_masked else value)
        except BrokenJson:
            return None
        members = {name: members[name] for name in self._names if name in members}
        if has_many_values(*members.values()):
            yield NEEDS_MEMORY
        document = {}
        for name, member in members.items():
            document[name] = yield from decoded(member, is_masked=is_masked)
        return document


def decoded(text: bytes | Raw, *, is_masked: bool = False) -> Sliced[Any]:
    """The value of valid JSON that is not too deep, and has no space before it. A large one is decoded in pieces."""
    yield len(text) + DECODED_VALUE_WORK
    if len(text) <= PIECE_BYTES or memoryview(text)[0] not in (_ARRAY, _OBJECT):
        return _decoded_piece(unmasked(bytes(text)) if is_masked else bytes(text))
    if memoryview(text)[0] == _ARRAY:
        return (yield from _decoded_array(text, is_masked=is_masked))
    members: Document = yield from members_of(text)
    for name, member in members.items():
        members[name] = yield from decoded(member, is_masked=is_masked)
    return members


def _decoded_array(text: bytes | Raw, *, is_masked: bool) -> Sliced[list[Any]]:
    """Decodes an array in pieces. At once, the 500,000 elements that fit into a MiB would take 30 MiB and 30 ms."""
    cuts = yield from array_cuts(text)
    elements: list[Any] = []
    for before, after in pairwise([0, *cuts, len(text)]):
        part = text
        if cuts:
            part = b"".join((b"[", memoryview(text)[before + 1 : after], b"" if after == len(text) else b"]"))
        if len(part) <= 3 * PIECE_BYTES:
            elements += _decoded_piece(unmasked(bytes(part)) if is_masked else bytes(part))
            yield len(part) * ARRAY_WORK_FACTOR
        else:  # an element may be large
            for element in _decode_elements(part):
                elements.append((yield from decoded(element, is_masked=is_masked)))
    return elements


def _decoded_piece(text: bytes) -> Any:
    try:
        return _decode_value(text)
    except msgspec.DecodeError, ArithmeticError:  # NaN, a lone surrogate, or a number beyond all use
        return json.loads(text.decode(), parse_int=_any_number, parse_float=_any_number, parse_constant=Decimal)


def _any_number(text: str) -> Decimal | int:
    if len(text) <= 20 and text.lstrip("-").isdigit():
        return int(text)
    try:
        return Decimal(text)
    except ArithmeticError:  # an exponent of more than 18 digits
        return Decimal(float(text))
