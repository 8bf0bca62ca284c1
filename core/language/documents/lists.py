"""Removes and adds list elements for a patch. Values are equal as in filters, but are not compared pair by pair.

Instead, equal values get the same hashable *identity*. A value's *shape* says which of its parts are converted first,
as for {"$date": ...}. Elements are raw JSON, and keep their bytes. Generators yield their work (slicing.py).
"""

import json
import re
from collections.abc import Hashable, Sequence
from typing import NamedTuple, TypeAlias

import msgspec
from msgspec import Raw

from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import KIB

from ..filters.documents import decoded
from ..filters.evaluation import CONVERSION_WORK
from ..filters.missing_offsets import OFFSET_REMEDY, OffsetNeeded
from ..filters.parsing import CONVERSIONS, ConditionParser, Filter, parse_json
from ..indexes.caseless import FOLDING_WORK_FACTOR
from ..indexes.conversions import Conversion
from ..slicing import WORK_PER_STEP, Sliced
from ..values.comparisons import Operand, identity_for, number_identity
from .json_texts import unmasked
from .merge_patch import ELEMENT_WORK_BYTES, NotPatchable, Patcher

OPERAND_BYTES_MAX = 4 * KIB
"""The size of a minimum, a maximum, or one operand such as {"$date": ...} in a list. Parsing them can't pause."""
FILTER_WORK_BYTES = 128
"""The least work of testing an element by a filter."""
OPERAND_WORK_FACTOR = 64
ELEMENTS_PER_PAUSE = 2 * WORK_PER_STEP // ELEMENT_WORK_BYTES

Shape: TypeAlias = "Operand | frozenset[tuple[str | int, Shape]] | None"
"""How an element is read for a comparison: converted like an operand, member by member, or as it is (None)."""

_CONVERTING = re.compile(rf'"(?:{"|".join(map(re.escape, CONVERSIONS))})"\s*:\s*"'.encode())
_TYPES = {b'"': "text", b"[": "list", b"{": "object", b"t": "bool", b"f": "bool", b"n": "null"}


class Value(NamedTuple):
    """A value that an edit looks for. `text` is the JSON that `shape` reads, and `written` is added to the list."""

    text: bytes
    shape: Shape
    written: bytes


def has_converting(text: bytes) -> bool:
    """Whether JSON has an operand such as {"$date": …}."""
    return _CONVERTING.search(text) is not None


def as_meant_for(stored: bytes, values: list[Value]) -> list[Value]:
    """Takes operands such as {"$date": ...} literally if the stored list itself holds such objects."""
    if not (held := [name for each in CONVERSIONS if (name := b'"%b"' % each.encode()) in stored]):
        return values
    return [
        Value(value.written, None, value.written) if any(name in value.written for name in held) else value
        for value in values
    ]


class Lists:
    """Searches lists in strict JSON, and charges the work to a `Patcher`. Its methods raise TooMuchWork."""

    def __init__(self, patcher: Patcher, *, is_masked: bool) -> None:
        self._patcher = patcher
        self._is_masked = is_masked
        self._visited = 0

    def without_matches(self, elements: Sequence[bytes], condition: Filter, is_of_element: bool) -> Sliced[bytes]:
        kept = []
        for element in elements:
            if is_of_element or element.startswith(b"{"):
                document = self._unmasked(element)
                self._patcher.spend(FILTER_WORK_BYTES)
                test = condition.matches_sliced(b'{"element":%b}' % document if is_of_element else document)
                try:
                    if (yield from self._patcher.charged(test)):
                        continue
                except OffsetNeeded:
                    raise NotPatchable(f"an element has a time without an offset: {OFFSET_REMEDY}") from None
            kept.append(element)
        return joined(kept)

    def without(self, elements: Sequence[bytes], values: Sequence[Value]) -> Sliced[bytes]:
        unwanted: dict[Shape, set[Hashable]] = {}
        for value in values:
            for shape, identity in (yield from self._identities(value)).items():
                unwanted.setdefault(shape, set()).add(identity)
        kept = []
        for element in elements:
            for shape, identities in unwanted.items():
                if (yield from self._identity(element, shape)) in identities:
                    break
            else:
                kept.append(element)
        return joined(kept)

    def with_missing(self, elements: Sequence[bytes], values: Sequence[Value]) -> Sliced[bytes]:
        texts = list(elements)
        present: dict[Shape, set[Hashable]] = {}
        for value in values:
            own = yield from self._identities(value)
            for shape in own:
                if shape not in present:
                    present[shape] = set()
                    for text in texts:
                        present[shape].add((yield from self._identity(text, shape)))
            if any(identity in present[shape] for shape, identity in own.items()):
                continue
            texts.append(value.written)
            for shape, identities in present.items():
                is_known = shape is None or (shape == value.shape and value.text == value.written)
                identities.add(own[shape] if is_known else (yield from self._identity(value.written, shape)))
        return joined(texts)

    def values(self, operand: bytes, *, converts: bool) -> Sliced[list[Value]]:
        """Parses an operand: one list, or with `converts` two (as stored, and as compared). Raises NotPatchable."""
        stored = compared = yield from self._patcher.elements(operand)  # with `converts`, these are the two lists
        if converts:
            if list(map(type_of, stored)) != ["list", "list"]:
                raise NotPatchable("operand and converting_operand must be lists")
            compared = yield from self._patcher.elements(stored[1])
            stored = yield from self._patcher.elements(stored[0])
        if len(stored) != len(compared):
            raise NotPatchable("operand and converting_operand must have the same length")
        values = []
        for written, text in zip(stored, compared, strict=True):
            value = (yield from self._value(text)) if converts else Value(text, None, text)
            values.append(Value(written if value.shape is None else value.text, value.shape, written))
            if len(values) % ELEMENTS_PER_PAUSE == 0:
                yield ELEMENTS_PER_PAUSE * ELEMENT_WORK_BYTES
        return values

    def _value(self, written: bytes) -> Sliced[Value]:
        yield len(written) + ELEMENT_WORK_BYTES
        if type_of(written) not in ("list", "object") or not has_converting(written):
            return Value(written, None, written)
        parts = yield from self._parts(written)
        if name := next((each for each in CONVERSIONS if each in parts), None):
            operand = _parse_operand(self._unmasked(written))
            yield len(written) * OPERAND_WORK_FACTOR
            if operand is None:
                return Value(written, None, written)
            return Value(parts[name], Operand(None, operand.conversion, operand.zone), written)
        texts = {}
        shapes = []
        for place, part in parts.items():
            inner = yield from self._value(part)
            texts[place] = Raw(inner.text)
            if inner.shape is not None:
                shapes.append((place, inner.shape))
        text = msgspec.json.encode(texts if type_of(written) == "object" else list(texts.values()))
        return Value(text, frozenset(shapes), written)

    def _identities(self, value: Value) -> Sliced[dict[Shape, Hashable]]:
        """A value's identities by shape. An operand also equals its own JSON, which an export of MongoDB may have."""
        identities = {value.shape: (yield from self._identity(value.text, value.shape))}
        if value.shape is not None:
            identities[None] = yield from self._identity(value.written, None)
        return identities

    def _identity(self, text: bytes, shape: Shape) -> Sliced[Hashable]:
        """The identity of some JSON. Numbers count by their value, and objects whatever the order of their members."""
        self._visited += 1
        if self._visited % ELEMENTS_PER_PAUSE == 0:
            yield ELEMENTS_PER_PAUSE * ELEMENT_WORK_BYTES * 4  # it takes longer than the limit charges
        if isinstance(shape, Operand):
            return (yield from self._converted(text, shape))
        if shape is not None:  # each further shape reads the list again
            self._patcher.spend(len(text) + (len(shape) + 1) * ELEMENT_WORK_BYTES)
            yield self._patcher.take_work()
        match kind := type_of(text):
            case "list" | "object":
                shapes = dict(shape or ())
                parts = yield from self._parts(text)
                identities = []
                for place, part in parts.items():
                    identity = yield from self._identity(part, shapes.get(place))
                    identities.append(identity if kind == "list" else (place, identity))
                return tuple(identities) if kind == "list" else frozenset(identities)
            case "text":
                return text_in(text)
            case "number":
                return number_identity(text)
        return text

    def _converted(self, text: bytes, operand: Operand) -> Sliced[Hashable]:
        factor = FOLDING_WORK_FACTOR if operand.conversion is Conversion.CASELESS else 1
        self._patcher.spend(len(text) * factor + ELEMENT_WORK_BYTES)
        yield self._patcher.take_work() + CONVERSION_WORK
        if type_of(text) not in ("text", "number"):  # no conversion reads it, so it equals no operand
            return None
        return identity_for(operand, (yield from decoded(text, is_masked=self._is_masked)))

    def _parts(self, text: bytes) -> Sliced[dict[str | int, bytes]]:
        """The elements of a list by position, or the members of an object by name."""
        if type_of(text) == "list":
            return dict(enumerate((yield from self._patcher.elements(text))))
        members = yield from self._patcher.members(text)
        self._patcher.spend(len(members) * ELEMENT_WORK_BYTES)
        parts: dict[str | int, bytes] = {}
        for name, member in members.items():
            assert isinstance(member, Raw)
            parts[name] = bytes(member)
            if len(parts) % ELEMENTS_PER_PAUSE == 0:
                yield ELEMENTS_PER_PAUSE * ELEMENT_WORK_BYTES
        return parts

    def _unmasked(self, text: bytes) -> bytes:
        return unmasked(text) if self._is_masked else text


def _parse_operand(text: bytes) -> Operand | None:
    """Parses a filter's operand. None if a filter would refuse it, because a list can hold any object."""
    try:
        return ConditionParser().operand(parse_json(text.decode())) if len(text) <= OPERAND_BYTES_MAX else None
    except InvalidRequest:
        return None


def joined(elements: Sequence[bytes]) -> bytes:
    return b"[%b]" % b",".join(elements)


def type_of(text: bytes) -> str:
    return _TYPES.get(text[:1], "number")


def text_in(field: bytes) -> str | None:
    """Decodes a JSON string, even with a lone surrogate. None for any other type."""
    if not field.startswith(b'"'):
        return None
    return str(json.loads(field)) if b"\\" in field else field[1:-1].decode()
