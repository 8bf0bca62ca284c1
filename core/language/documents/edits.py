"""The *edits* of a patch: list operations, sums, minimums and maximums at dotted paths. See docs/guide/patches.md.

They mean what MongoDB's operators do, but a field of another type is an error. Untouched elements keep their bytes.
A *strict* edit also refuses a missing field. *Masked* JSON is lax JSON that json_texts.py has made strict.
"""

import json
import math
import re
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from enum import IntEnum
from typing import Any

import msgspec
from msgspec import Raw

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2

from ..filters.parsing import NAMED_ZONES_MAX, Filter, invalid_filter, parse_filter
from ..indexes.conversions import NUMBER_CHARACTERS_MAX as CONVERTED_CHARACTERS_MAX
from ..indexes.conversions import OPERAND_ZONE_REMEDY, ZONE_REMEDY, Conversion, convert_text
from ..indexes.index_fields import parse_zone
from ..indexes.time_zones import TimeZone
from ..slicing import NEEDS_MEMORY, Sliced
from ..values.comparisons import converted
from .json_texts import DEPTH_MAX, has_many_values, is_strict, is_too_deep, masked, unmasked
from .lists import OPERAND_BYTES_MAX, Lists, as_meant_for, joined, text_in, type_of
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
FILTERS_BYTES_MAX = 4 * KIB
"""The size of all filters of a patch together. Nodes parse them without a pause."""

ZONE_USES_MAX = 200
"""Limits the zone transitions that a gateway adds to a request, after checking its size, to about 500 KB."""

EDIT_WORK_BYTES = 2 * KIB
PARSED_FILTER_WORK_FACTOR = 256
"""The work of checking an edit, and each byte of its filter."""

LOGICAL_OPERATORS = ("$and", "$or", "$nor")

_HEXADECIMAL_NUMBER = re.compile(rb'"[0-9]+[eE][0-9]+"')
_ZONE_KEY = b"".join(rb"(?:[%c]|\\u00(?i:%x))" % (each, each) for each in b"$zone")
_ZONE_NAME = re.compile(rb'"%b"\s*+:\s*+("(?!UTC")(?:[A-Z<]|\\u00[45])[^",~]{0,400}+(?:~[^",]{8})?")' % _ZONE_KEY)
"""Matches a `$zone` that has a name but no transitions yet, even if it is written with JSON escapes."""
_decode_members = msgspec.json.Decoder(dict[str, Raw]).decode


class EditKind(IntEnum):
    """The kinds of edits. Their numbers are stored in the log, and for NAMED_KINDS match kv.proto."""

    ADD = 1
    REMOVE = 2
    REMOVE_WHERE = 3
    APPEND = 4
    ADD_MISSING = 5
    MINIMUM = 6
    MAXIMUM = 7
    REMOVE_CONVERTED = 8
    ADD_MISSING_CONVERTED = 9
    STORE_NULL = 10
    ROUND_TO_DOUBLE = 11
    OMIT_DEFAULT = 12


CONVERTING_KINDS = {EditKind.REMOVE: EditKind.REMOVE_CONVERTED, EditKind.ADD_MISSING: EditKind.ADD_MISSING_CONVERTED}
"""The kind that is logged for an edit with a `converting_operand`. Its operand is a list of both operands."""
PLAIN_KINDS = {converting: plain for plain, converting in CONVERTING_KINDS.items()}
FORM_KINDS = (EditKind.STORE_NULL, EditKind.ROUND_TO_DOUBLE, EditKind.OMIT_DEFAULT)
"""The kinds that are logged for a `FieldForm`."""
ZONED_KINDS = (EditKind.MINIMUM, EditKind.MAXIMUM, EditKind.REMOVE_WHERE)
"""The kinds whose operand is in the notation of filters, and so may name a time zone."""
NAMED_KINDS = tuple(kind for kind in EditKind if kind not in (*PLAIN_KINDS, *FORM_KINDS))
"""The kinds that are arguments of a patch."""


class Edit(msgspec.Struct, frozen=True, array_like=True):
    """One change of the field at `path`, as in `Edit` of kv.proto. `operand` is JSON."""

    kind: EditKind
    path: str
    operand: bytes
    is_strict: bool = False

    @property
    def named_kind(self) -> EditKind:
        return PLAIN_KINDS.get(self.kind, self.kind)

    @property
    def label(self) -> str:
        return f"{self.named_kind.name.lower()} of {format_key(self.path.encode())}"

    @property
    def skips_missing_field(self) -> bool:
        return self.named_kind in (EditKind.REMOVE, EditKind.REMOVE_WHERE) and not self.is_strict

    def edited(self, stored: bytes | None, patcher: Patcher, *, is_masked: bool) -> Sliced[bytes]:
        """Returns the field's new JSON, as `FieldEdit` describes. The edit must have passed `check_edits`."""
        if stored is None and self.is_strict:
            raise NotPatchable("the field is missing")
        operand = self.operand.strip()
        if self.kind in FORM_KINDS:
            return _in_form(self.kind, stored or b"", operand)
        if self.kind is EditKind.ADD:
            return _added(stored, operand, is_strict=self.is_strict)
        if self.kind in (EditKind.MINIMUM, EditKind.MAXIMUM):
            kept = _extreme(self, unmasked(stored) if stored and is_masked else stored)
            return (yield from masked(kept)) if is_masked else kept
        return (yield from self._edited_list(stored, operand, patcher, is_masked=is_masked))

    def _edited_list(self, stored: bytes | None, operand: bytes, patcher: Patcher, *, is_masked: bool) -> Sliced[bytes]:
        if stored is not None and not stored.startswith(b"["):
            raise NotPatchable("it is not a list")
        if self.kind is not EditKind.APPEND and has_many_values(stored or b"", operand):
            yield NEEDS_MEMORY
        lists = Lists(patcher, is_masked=is_masked)
        if self.kind is EditKind.REMOVE_WHERE:
            elements = yield from patcher.elements(stored or b"[]")
            return (yield from lists.without_matches(elements, *element_filter(operand)))
        if is_masked:
            operand = yield from masked(operand)
        if self.kind is EditKind.APPEND:
            patcher.spend(len(operand))
            return joined([inner for each in (stored or b"[]", operand) if (inner := each[1:-1].strip())])
        elements = yield from patcher.elements(stored or b"[]")
        values = yield from lists.values(operand, converts=self.kind in PLAIN_KINDS)
        if self.kind in PLAIN_KINDS:
            values = as_meant_for(stored or b"", values)
        if self.is_strict and len({*map(type_of, elements), *(type_of(each.text) for each in values)}) > 1:
            raise NotPatchable("the list has elements of another type")
        search = lists.without if self.named_kind is EditKind.REMOVE else lists.with_missing
        return (yield from search(elements, values))


def check_edits(edits: Sequence[Edit]) -> None:
    """Raises InvalidRequest unless each edit has a dotted path, and an operand that fits its kind."""
    if sum(len(each.operand) for each in edits if each.kind is EditKind.REMOVE_WHERE) > FILTERS_BYTES_MAX:
        raise _invalid(f"the filters of a patch have at most {FILTERS_BYTES_MAX} bytes together")
    for edit in edits:
        if not is_valid_path(edit.path):
            raise _invalid(f"{format_key(edit.path.encode())} is not a path like tags or cart.items, of {PATH_LIMITS}")
        # The record must stay within the depth that patches and indexes can read. Each name of the path adds a level,
        # and a converting edit's list of both operands adds none.
        if is_too_deep(b"[" * (edit.path.count(".") + 1 - (edit.kind in PLAIN_KINDS)) + edit.operand):
            raise _invalid(f"{edit.label} would nest the record more than {DEPTH_MAX} levels deep")
        if not is_strict(edit.operand):
            raise _invalid(f"{edit.label}: the operand is not valid JSON in UTF-8")
        _check_operand(edit, edit.operand.strip())


def parse_condition(text: str, *, upsert: bool) -> Filter:
    """Parses the filter that a record must match to be patched. Raises InvalidRequest."""
    if upsert:
        raise InvalidRequest(Reason.CONDITION_INVALID, "if_matches needs a record to test, so it can't go with upsert")
    if not text:  # often a variable that was not set
        raise invalid_filter("the filter is empty; {} matches all records")
    if (wanted := parse_filter(text)).has_pattern:  # a transaction could have thousands to compile at once (P8)
        raise invalid_filter("if_matches takes no $regex: use $prefix, or test the record in `update`")
    return wanted


def work_to_check(edits: Sequence[Edit] | Sequence[kv_pb2.Edit], forms: int = 0, condition: str = "") -> int:
    """The work of `check_edits` and `parse_condition`, besides that for the size of the operands."""
    filter_bytes = sum(len(each.operand) for each in edits[:EDITS_MAX] if each.kind == EditKind.REMOVE_WHERE)
    return (
        min(len(edits) + forms, EDITS_MAX) * EDIT_WORK_BYTES
        + (min(filter_bytes, FILTERS_BYTES_MAX) + len(condition)) * PARSED_FILTER_WORK_FACTOR
    )


def edits_in(sent: kv_pb2.Edits) -> list[Edit]:
    """Converts the edits of a request. Raises InvalidRequest for too many, and for an unknown kind."""
    if (count := len(sent.fields) + len(sent.forms)) > EDITS_MAX:
        raise _invalid(f"a patch has at most {EDITS_MAX} edits and sums, this one has {count}")
    ZoneBudget().spend(zoned_operands(sent))
    return [*map(_edit_in, sent.fields), *map(_form_in, sent.forms)]


def _form_in(sent: kv_pb2.FieldForm) -> Edit:
    if (name := sent.WhichOneof("form")) is None:
        raise _invalid("a field has no form, or one that this version does not know")
    return Edit(EditKind[name.upper()], sent.path, sent.omit_default or b"null")


def _edit_in(sent: kv_pb2.Edit) -> Edit:
    if int(sent.kind) not in NAMED_KINDS:
        raise _invalid("an edit has no kind, or one that this version does not know")
    kind = EditKind(sent.kind)
    if not sent.converting_operand:
        operand = with_resolved_zones(sent.operand) if kind in ZONED_KINDS else sent.operand
        return Edit(kind, sent.path, operand, sent.strict)
    if kind not in CONVERTING_KINDS:
        raise _invalid("only remove and add_missing take a converting_operand")
    both = joined([sent.operand, with_resolved_zones(sent.converting_operand)])
    return Edit(CONVERTING_KINDS[kind], sent.path, both, sent.strict)


def with_resolved_zones(operand: bytes) -> bytes:
    """Gives each `$zone` its transitions, so that no leader asks its own database. Raises InvalidRequest."""
    if not _may_name_zone(operand):
        return operand
    ZoneBudget().spend([operand])
    return _ZONE_NAME.sub(_resolved, operand)


def _may_name_zone(operand: bytes) -> bool:
    return b"$zone" in operand or b"\\u00" in operand


def _resolved(found: re.Match[bytes]) -> bytes:
    try:
        return b'"$zone":"%b"' % TimeZone.parse(json.loads(found[1])).text.encode()
    except ValueError:  # whoever reads the operand says what is wrong with it
        return found[0]


def zoned_operands(sent: kv_pb2.Edits) -> list[bytes]:
    return [
        each.operand if int(each.kind) in ZONED_KINDS else each.converting_operand for each in sent.fields[:EDITS_MAX]
    ]


class ZoneBudget:
    """Limits the zones of one request before they are resolved: each reads a file, and grows a hundredfold (P8)."""

    def __init__(self) -> None:
        self._names: set[bytes] = set()
        self._uses = 0

    def spend(self, operands: Iterable[bytes]) -> None:
        """Counts the named zones in these operands. Raises InvalidRequest beyond the limits."""
        for operand in filter(_may_name_zone, operands):
            for found in _ZONE_NAME.finditer(operand):
                self._names.add(found[1])
                self._uses += 1
                if len(self._names) > NAMED_ZONES_MAX or self._uses > ZONE_USES_MAX:
                    limits = f"{NAMED_ZONES_MAX} zones, and at most {ZONE_USES_MAX} times"
                    raise _invalid(f"a request names at most {limits}: give the times an offset")


def _check_operand(edit: Edit, operand: bytes) -> None:
    match edit.kind:
        case EditKind.ADD:
            if number_in(operand) is None:
                raise _invalid(f"{edit.label} takes a number of at most {NUMBER_LIMITS}")
        case EditKind.MINIMUM | EditKind.MAXIMUM:
            bound_of(edit)  # raises for an invalid operand
        case EditKind.REMOVE_WHERE:
            if not operand.startswith(b"{"):
                raise _invalid(f'{edit.label} takes a filter, such as {{"count": 0}} or {{"$lt": 5}}')
            wanted, _ = element_filter(operand)
            if wanted.has_pattern or wanted.has_words:  # a transaction could have thousands to prepare at once (P8)
                operator = "$regex" if wanted.has_pattern else "$words"
                raise _invalid(f"{edit.label} takes no {operator}: use $prefix, or remove the values themselves")
        case kind if kind not in FORM_KINDS:
            if not operand.startswith(b"["):
                raise _invalid(f'{edit.label} takes a list of values, such as ["new"], also for one value')


def _in_form(kind: EditKind, stored: bytes, default: bytes) -> bytes:
    """Applies one of the FORM_KINDS to a field. Empty bytes stand for a missing field, also in the result."""
    if kind is EditKind.STORE_NULL:
        return stored or b"null"
    if kind is EditKind.OMIT_DEFAULT:
        return b"" if stored == default else stored
    if (number := number_in(stored)) is None or math.isinf(number):
        raise NotPatchable("it is no number in the range of a double")
    return msgspec.json.encode(float(number))


def _added(stored: bytes | None, amount: bytes, *, is_strict: bool) -> bytes:
    if stored is None:
        stored = b'"0"' if amount.startswith(b'"') else b"0"
    elif is_strict and type_of(stored) != type_of(amount):
        raise NotPatchable(f"it is not a {type_of(amount)}")
    number = number_in(amount)
    assert number is not None, "the edit was not checked"
    return summed(stored, number)


class Bound(msgspec.Struct, frozen=True):
    """The operand of a minimum or maximum, and its JSON `text`. `read` parses a field: None if not `expected`."""

    value: Any
    text: bytes
    read: Callable[[bytes], Any]
    expected: str


def bound_of(edit: Edit) -> Bound:
    """Parses the operand of a minimum or maximum, which must be valid JSON. Raises InvalidRequest."""
    operand = edit.operand.strip()
    if len(operand) > OPERAND_BYTES_MAX:
        raise _invalid(f"the operand of {edit.label} has at most {OPERAND_BYTES_MAX} bytes")
    if operand.startswith(b'"'):
        return Bound(json.loads(operand), operand, text_in, "a text")
    members = _decode_members(operand) if operand.startswith(b"{") else {}
    texts = {name: text_in(bytes(each)) for name, each in members.items()}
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
        raise _invalid(f"{edit.label}: {error.message.replace(ZONE_REMEDY, OPERAND_ZONE_REMEDY)}") from None


def _bound_in_time(moment: str, zone: TimeZone | None) -> Bound:
    is_day = len(moment) == len("2026-01-31")
    conversion = Conversion.DATE if is_day else Conversion.DATETIME

    def read(field: bytes) -> Any:
        return converted(conversion, zone, text_in(field)) if len(field) <= CONVERTED_CHARACTERS_MAX else None

    expected = "a date" if is_day else "a datetime" if zone else "a datetime with an offset"
    return Bound(convert_text(moment, conversion, zone), msgspec.json.encode(moment), read, expected)


def _extreme(edit: Edit, stored: bytes | None) -> bytes:
    """Applies a minimum or maximum. A stored number stays a number, and a numeric string stays a string."""
    bound = bound_of(edit)
    if stored is None:
        return bound.text
    # A strict edit with a string is for a model's `str`.
    if isinstance(bound.value, str) and not edit.is_strict and _compare_as_numbers(bound.text, stored):
        bound = Bound(number_in(bound.text), bound.text, number_in, "a number")
    present = bound.read(stored)
    if present is None:
        raise NotPatchable(f"it is not {bound.expected}")
    if edit.is_strict and type_of(stored) != type_of(bound.text):
        raise NotPatchable(f"it is not a {type_of(bound.text)}")
    keeps_stored = present <= bound.value if edit.kind is EditKind.MINIMUM else present >= bound.value
    if keeps_stored:
        return stored
    if not isinstance(present, Decimal):
        return bound.text
    digits = bound.text.strip(b'"')
    return b'"%b"' % digits if stored.startswith(b'"') else digits


def _compare_as_numbers(text: bytes, stored: bytes) -> bool:
    """Whether both are compared as numbers. Two hexadecimal strings are not, although "1e02" spells a number."""
    if number_in(text) is None or number_in(stored) is None:
        return False
    return type_of(stored) == "number" or not any(map(_HEXADECIMAL_NUMBER.fullmatch, (text, stored)))


def element_filter(operand: bytes) -> tuple[Filter, bool]:
    """A REMOVE_WHERE's filter, and whether it tests {"element": x} instead of x's fields. Raises InvalidRequest."""
    first = next(iter(_decode_members(operand)), "")
    is_of_element = first.startswith("$") and first not in LOGICAL_OPERATORS
    return parse_filter((b'{"element":%b}' % operand if is_of_element else operand).decode()).of_call, is_of_element


def _invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.PATCH_INVALID, message)
