"""The edits of a patch: what it does to lists, sums, minimums and maximums at dotted paths. See docs/guide/records.md.

They mean what MongoDB's operators do, but a field of another type is an error. Untouched elements keep their bytes.
"""

import json
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import IntEnum
from typing import Any

import msgspec
from msgspec import Raw

from ...errors import InvalidRequest, Reason, format_key
from ...limits import KIB
from ...proto.ringhold.v1 import kv_pb2
from ..filters.parsing import Filter, parse_filter
from ..indexes.conversions import NUMBER_CHARACTERS_MAX as CONVERTED_CHARACTERS_MAX
from ..indexes.conversions import Conversion, convert_text
from ..indexes.index_fields import parse_zone
from ..indexes.time_zones import TimeZone
from ..slicing import NEEDS_MEMORY, Sliced
from .json_texts import DEPTH_MAX, has_many_values, is_strict, is_too_deep, masked, unmasked
from .merge_patch import (
    NUMBER_LIMITS,
    PATH_LIMITS,
    NotPatchable,
    Patcher,
    is_valid_path,
    number_in,
    summed,
)

EDITS_MAX = 64
BOUND_BYTES_MAX = 4 * KIB
FILTERS_BYTES_MAX = 4 * KIB
"""Of all filters of a patch together. Nodes parse them without a pause."""

ELEMENT_WORK_BYTES = 64
"""The work of each element of a list that is searched. A test by a filter counts as at least so much more."""
FILTER_WORK_BYTES = 128
EDIT_WORK_BYTES = 2 * KIB
PARSED_FILTER_WORK_FACTOR = 256
"""The work of checking an edit, and each byte of its filter."""
ELEMENTS_PER_PAUSE = 256

LOGICAL_OPERATORS = ("$and", "$or", "$nor")

_decode_elements = msgspec.json.Decoder(list[Raw]).decode
_decode_members = msgspec.json.Decoder(dict[str, Raw]).decode
_TYPES = {b'"': "text", b"[": "list", b"{": "object", b"t": "bool", b"f": "bool", b"n": "null"}


class EditKind(IntEnum):
    """The numbers are those of kv.proto, and stand in the log."""

    ADD = 1
    REMOVE = 2
    REMOVE_WHERE = 3
    APPEND = 4
    ADD_MISSING = 5
    MINIMUM = 6
    MAXIMUM = 7


class Edit(msgspec.Struct, frozen=True, array_like=True):
    """See `Edit` in kv.proto. `operand` is JSON text."""

    kind: EditKind
    path: str
    operand: bytes
    is_strict: bool = False

    @property
    def label(self) -> str:
        return f"{self.kind.name.lower()} of {format_key(self.path.encode())}"

    @property
    def skips_missing_field(self) -> bool:
        return self.kind in (EditKind.REMOVE, EditKind.REMOVE_WHERE) and not self.is_strict

    def edited(self, stored: bytes | None, patcher: Patcher, *, is_masked: bool) -> Sliced[bytes]:
        """See `FieldEdit`. The edit must have passed `check_edits`."""
        if stored is None and self.is_strict:
            raise NotPatchable("the field is missing")
        operand = self.operand.strip()
        if self.kind is EditKind.ADD:
            return _added(stored, operand, is_strict=self.is_strict)
        if self.kind in (EditKind.MINIMUM, EditKind.MAXIMUM):
            kept = _extreme(self, unmasked(stored) if stored and is_masked else stored)
            return (yield from masked(kept)) if is_masked else kept
        if stored is not None and not stored.startswith(b"["):
            raise NotPatchable("it is not a list")
        if self.kind is not EditKind.APPEND and has_many_values(stored or b"", operand):
            yield NEEDS_MEMORY
        lists = Lists(patcher)
        if self.kind is EditKind.REMOVE_WHERE:
            return (yield from lists.without_matches(stored or b"[]", operand, is_masked=is_masked))
        if is_masked:
            operand = yield from masked(operand)
        if self.kind is EditKind.APPEND:
            patcher.spend(len(operand))
            return _joined([inner for each in (stored or b"[]", operand) if (inner := each[1:-1].strip())])
        elements = yield from lists.identified(stored or b"[]")
        values = yield from lists.identified(operand)
        if self.is_strict and len({_type_of(text) for text, _ in (*elements, *values)}) > 1:
            raise NotPatchable("the list has elements of another type")
        return _without(elements, values) if self.kind is EditKind.REMOVE else _with_missing(elements, values)


def check_edits(edits: Sequence[Edit]) -> None:
    """Raises InvalidRequest unless each edit has a dotted path, and an operand that fits its kind."""
    if sum(len(each.operand) for each in edits if each.kind is EditKind.REMOVE_WHERE) > FILTERS_BYTES_MAX:
        raise _invalid(f"the filters of a patch have at most {FILTERS_BYTES_MAX} bytes together")
    for edit in edits:
        if not is_valid_path(edit.path):
            raise _invalid(f"{format_key(edit.path.encode())} is not a path like tags or cart.items, of {PATH_LIMITS}")
        # The record must stay within the depth that later patches and indexes can read.
        if is_too_deep(b"[" * (edit.path.count(".") + 1) + edit.operand):
            raise _invalid(f"{edit.label} would nest the record more than {DEPTH_MAX} levels deep")
        if not is_strict(edit.operand):
            raise _invalid(f"{edit.label}: the operand is not valid JSON in UTF-8")
        _check_operand(edit, edit.operand.strip())


def work_to_check(edits: Sequence[Edit] | Sequence[kv_pb2.Edit]) -> int:
    """The work of `check_edits`, besides that for the size of the operands."""
    filter_bytes = sum(len(each.operand) for each in edits[:EDITS_MAX] if each.kind == EditKind.REMOVE_WHERE)
    return (
        min(len(edits), EDITS_MAX) * EDIT_WORK_BYTES + min(filter_bytes, FILTERS_BYTES_MAX) * PARSED_FILTER_WORK_FACTOR
    )


def edits_in(sent: kv_pb2.Edits) -> list[Edit]:
    """Raises InvalidRequest for too many, and for an unknown kind."""
    if len(sent.fields) > EDITS_MAX:
        raise _invalid(f"a patch has at most {EDITS_MAX} edits and sums, this one has {len(sent.fields)}")
    try:
        return [Edit(EditKind(each.kind), each.path, each.operand, each.strict) for each in sent.fields]
    except ValueError:
        raise _invalid("an edit has no kind, or one that this version does not know") from None


def _check_operand(edit: Edit, operand: bytes) -> None:
    match edit.kind:
        case EditKind.ADD:
            if number_in(operand) is None:
                raise _invalid(f"{edit.label} takes a number of at most {NUMBER_LIMITS}")
        case EditKind.MINIMUM | EditKind.MAXIMUM:
            bound_of(edit)
        case EditKind.REMOVE_WHERE:
            if not operand.startswith(b"{"):
                raise _invalid(f'{edit.label} takes a filter, such as {{"count": 0}} or {{"$lt": 5}}')
            element_filter(operand)
        case _:
            if not operand.startswith(b"["):
                raise _invalid(f'{edit.label} takes a list of values, such as ["new"], also for one value')


def _added(stored: bytes | None, amount: bytes, *, is_strict: bool) -> bytes:
    if stored is None:
        stored = b'"0"' if amount.startswith(b'"') else b"0"
    elif is_strict and _type_of(stored) != _type_of(amount):
        raise NotPatchable(f"it is not a {_type_of(amount)}")
    number = number_in(amount)
    assert number is not None, "the edit was not checked"
    return summed(stored, number)


class Bound(msgspec.Struct, frozen=True):
    """The operand of a minimum or maximum: its `value`, its `text` in a record, and how it reads a stored field.

    `read` returns None for a field that is not `expected`.
    """

    value: Any
    text: bytes
    read: Callable[[bytes], Any]
    expected: str


def bound_of(edit: Edit) -> Bound:
    """Raises InvalidRequest. The operand must be valid JSON."""
    operand = edit.operand.strip()
    if len(operand) > BOUND_BYTES_MAX:
        raise _invalid(f"the operand of {edit.label} has at most {BOUND_BYTES_MAX} bytes")
    if operand.startswith(b'"'):
        return Bound(json.loads(operand), operand, _text_in, "a text")
    members = _decode_members(operand) if operand.startswith(b"{") else {}
    texts = {name: _text_in(bytes(each)) for name, each in members.items()}
    if texts.keys() == {"$numberDecimal"} and texts["$numberDecimal"] is not None:
        operand = bytes(members["$numberDecimal"])
    if (number := number_in(operand)) is not None:
        return Bound(number, operand, number_in, f"a number of at most {NUMBER_LIMITS}")
    moment, zone = texts.pop("$date", None), texts.pop("$zone", "")
    if moment is None or zone is None or texts:
        kinds = f'a number of at most {NUMBER_LIMITS}, a text, {{"$numberDecimal": …}} or {{"$date": …}}'
        raise _invalid(f"{edit.label} takes {kinds}")
    try:
        return _bound_in_time(moment, parse_zone(zone) if zone else None)
    except InvalidRequest as error:
        raise _invalid(f"{edit.label}: {error.message}") from None


def _bound_in_time(moment: str, zone: TimeZone | None) -> Bound:
    is_day = len(moment) == len("2026-01-31")
    conversion = Conversion.DATE if is_day else Conversion.DATETIME

    def read(field: bytes) -> Any:
        if len(field) <= CONVERTED_CHARACTERS_MAX and (text := _text_in(field)) is not None:
            with suppress(InvalidRequest):  # the caller says what was expected
                return convert_text(text, conversion, zone)
        return None

    expected = "a date" if is_day else "a datetime" if zone else "a datetime with an offset"
    return Bound(convert_text(moment, conversion, zone), msgspec.json.encode(moment), read, expected)


def _extreme(edit: Edit, stored: bytes | None) -> bytes:
    """A number stays a number, and the text of one a text."""
    bound = bound_of(edit)
    if stored is None:
        return bound.text
    present = bound.read(stored)
    if present is None:
        raise NotPatchable(f"it is not {bound.expected}")
    if edit.is_strict and _type_of(stored) != _type_of(bound.text):
        raise NotPatchable(f"it is not a {_type_of(bound.text)}")
    if present <= bound.value if edit.kind is EditKind.MINIMUM else present >= bound.value:
        return stored
    if not isinstance(present, Decimal):
        return bound.text
    digits = bound.text.strip(b'"')
    return b'"%b"' % digits if stored.startswith(b'"') else digits


def element_filter(operand: bytes) -> tuple[Filter, bool]:
    """The filter of a REMOVE_WHERE, and whether it tests the element itself, as the field `element` of an object.

    Otherwise it tests the fields of an element that is an object. Raises InvalidRequest.
    """
    first = next(iter(_decode_members(operand)), "")
    is_of_element = first.startswith("$") and first not in LOGICAL_OPERATORS
    return parse_filter((b'{"element":%b}' % operand if is_of_element else operand).decode()), is_of_element


class Lists:
    """Searches lists in strict JSON, at the expense of a `Patcher`. Its methods raise TooMuchWork."""

    def __init__(self, patcher: Patcher) -> None:
        self._patcher = patcher
        self._visited = 0

    def without_matches(self, text: bytes, operand: bytes, *, is_masked: bool) -> Sliced[bytes]:
        condition, is_of_element = element_filter(operand)
        kept = []
        for element in (yield from self._elements(text)):
            if is_of_element or element.startswith(b"{"):
                document = unmasked(element) if is_masked else element
                self._patcher.spend(FILTER_WORK_BYTES)
                test = condition.matches_sliced(b'{"element":%b}' % document if is_of_element else document)
                if (yield from self._patcher.charged(test)):
                    continue
            kept.append(element)
        return _joined(kept)

    def identified(self, text: bytes) -> Sliced[list[tuple[bytes, Hashable]]]:
        """Each element of a list with its `_identity`."""
        pairs = []
        for element in (yield from self._elements(text)):
            identity = yield from self._identity(element)
            pairs.append((element, identity))
        return pairs

    def _identity(self, text: bytes) -> Sliced[Hashable]:
        """Equal for equal values: numbers count by their value, and objects whatever the order of their members.

        Numbers become bytes, too, because a client could choose numbers that all have the same hash.
        """
        self._visited += 1
        if self._visited % ELEMENTS_PER_PAUSE == 0:
            yield ELEMENTS_PER_PAUSE * ELEMENT_WORK_BYTES * 4  # it takes longer than the limit charges
        match _type_of(text):
            case "list":
                return tuple(identity for _, identity in (yield from self.identified(text)))
            case "object":
                members = yield from self._patcher.members(text)
                self._patcher.spend(len(members) * ELEMENT_WORK_BYTES)
                pairs = []
                for name, member in members.items():
                    assert isinstance(member, Raw)
                    identity = yield from self._identity(bytes(member))
                    pairs.append((name, identity))
                return frozenset(pairs)
            case "text":
                return _text_in(text)
            case "number":
                return _canonical_number(text)
        return text

    def _elements(self, text: bytes) -> Sliced[list[bytes]]:
        # Paid before the list is taken apart, which can't pause. Commas in elements only make the estimate too high.
        self._patcher.spend(len(text) + (text.count(b",") + 1) * ELEMENT_WORK_BYTES)
        elements = list(map(bytes, _decode_elements(text)))
        yield self._patcher.take_work()
        return elements


def _canonical_number(text: bytes) -> bytes:
    """The same for all spellings of a number.

    >>> {_canonical_number(each) for each in (b"100", b"1e2", b"100.00", b"0.1E+3")}, _canonical_number(b"-0.0")
    ({b'1e3'}, b'0')
    """
    mantissa, _, exponent = text.lower().partition(b"e")
    whole, _, fraction = mantissa.removeprefix(b"-").partition(b".")
    digits = (whole + fraction).lstrip(b"0")
    if not digits:
        return b"0"
    if len(exponent) > 20:  # no index or filter reads such a number, and `int` may refuse its exponent
        return text
    sign = b"-" if text.startswith(b"-") else b""
    return b"%b%be%d" % (sign, digits.rstrip(b"0"), len(digits) - len(fraction) + int(exponent or b"0"))


def _without(elements: Sequence[tuple[bytes, Hashable]], values: Sequence[tuple[bytes, Hashable]]) -> bytes:
    unwanted = {identity for _, identity in values}
    return _joined([text for text, identity in elements if identity not in unwanted])


def _with_missing(elements: Sequence[tuple[bytes, Hashable]], values: Sequence[tuple[bytes, Hashable]]) -> bytes:
    texts = [text for text, _ in elements]
    present = {identity for _, identity in elements}
    for text, identity in values:
        if identity not in present:
            present.add(identity)
            texts.append(text)
    return _joined(texts)


def _joined(elements: Sequence[bytes]) -> bytes:
    return b"[%b]" % b",".join(elements)


def _type_of(text: bytes) -> str:
    return _TYPES.get(text[:1], "number")


def _text_in(field: bytes) -> str | None:
    """`json` also reads a lone surrogate."""
    if not field.startswith(b'"'):
        return None
    return str(json.loads(field)) if b"\\" in field else field[1:-1].decode()


def _invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.PATCH_INVALID, message)
