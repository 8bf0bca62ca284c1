"""Changes some fields of a JSON object: JSON Merge Patch (RFC 7396), then sums and edits. See docs/guide/patches.md.

Only the objects on the way to a changed field are taken apart. All other values keep their bytes.
*Lax* JSON, such as Python's NaN, is *masked* first (json_texts.py). Generators yield their work (slicing.py).
"""

import decimal
import re
from collections.abc import Mapping, Sequence
from typing import Protocol, TypeAlias

import msgspec
from msgspec import Raw

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.api.limits import MIB

from ..slicing import NEEDS_MEMORY, Result, Sliced, Surcharge, finished
from ..values.paths import PATH_BYTES_MAX, names_of, next_member, position_of
from .json_texts import (
    DEPTH_MAX,
    BrokenJson,
    begins_like_object,
    has_many_values,
    is_strict,
    is_too_deep,
    masked,
    masked_path,
    members_of,
    unmasked,
)

SUMS_MAX = 64
DIGITS_MAX = 100
EXPONENT_MAX = 400
NUMBER_CHARACTERS_MAX = 128
NUMBER_LIMITS = f"{DIGITS_MAX} digits and an exponent within ±{EXPONENT_MAX}"
PATH_LIMITS = f"at most {DEPTH_MAX} names and {PATH_BYTES_MAX} bytes"

WORK_BYTES_MAX = 8 * MIB
MEMBER_WORK_BYTES = 16
CHANGE_WORK_BYTES = 256
"""Work is counted in parsed bytes. These are the extra work of each object member, and of each changed field."""
ELEMENT_WORK_BYTES = 64
"""The work of each element of a list that is searched."""

Members: TypeAlias = dict[str, "Raw | Members"]  # a member stays raw JSON until a change leads into it

_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_EXACT = decimal.Context(
    prec=DIGITS_MAX,
    Emin=-EXPONENT_MAX,
    Emax=EXPONENT_MAX,
    traps=[decimal.Inexact, decimal.Subnormal, decimal.InvalidOperation],
)
_decode_elements = msgspec.json.Decoder(list[Raw]).decode
_NULL, _ZERO = Raw(b"null"), Raw(b"0")


class NotPatchable(Exception):
    """A patch does not fit the stored value. The message contains nothing of that value."""


class TooMuchWork(Exception):
    """A `Patcher` has reached its limit."""


class FieldEdit(Protocol):
    """A change of the field at a dotted `path`. `label` names it in errors. edits.py has the kinds."""

    @property
    def path(self) -> str: ...

    @property
    def label(self) -> str: ...

    @property
    def skips_missing_field(self) -> bool: ...

    def edited(self, stored: bytes | None, patcher: "Patcher", *, is_masked: bool) -> Sliced[bytes]:
        """The new JSON of a field, whose `stored` JSON is None if it is missing. Both are masked, or neither.

        An empty result removes the field. Raises NotPatchable and TooMuchWork.
        """


def check_patch(merge: bytes, add: Mapping[str, str]) -> None:
    """Raises InvalidRequest unless `merge` is a JSON object or empty, and `add` has dotted paths and JSON numbers."""
    if not merge and not add:
        raise _invalid("a patch needs fields to merge or numbers to add")
    if merge and (problem := _why_no_object(merge)):
        raise _invalid(f"the patch {problem}")
    if merge and not is_strict(merge):
        raise _invalid("the patch is not valid JSON in UTF-8")
    if len(add) > SUMS_MAX:
        raise _invalid(f"a patch adds to at most {SUMS_MAX} numbers, this one to {len(add)}")
    for path, number in sorted(add.items()):
        if not is_valid_path(path):
            raise _invalid(f"{_shown(path)} is not a path like total or items.count, of {PATH_LIMITS}")
        if exact_number(number) is None:
            raise _invalid(f"what is added to {_shown(path)} must be a JSON number of at most {NUMBER_LIMITS}")


def is_valid_path(path: str) -> bool:
    """Whether a patch can use this dotted path. Unlike a query, a patch can reach a name with any character."""
    if len(path.encode()) > PATH_BYTES_MAX:
        return False
    return path.count(".") < DEPTH_MAX and all(names_of(path))


class Patcher:
    """Applies patches, which together may cause a limited amount of work (P8)."""

    def __init__(self, work_bytes_max: int = WORK_BYTES_MAX) -> None:
        self._work_left = self._work_left_at_pause = work_bytes_max

    def patched(self, value: bytes, merge: bytes, add: Mapping[str, str], edits: Sequence[FieldEdit] = ()) -> bytes:
        """The value after a patch that has passed `check_patch`. Raises NotPatchable and TooMuchWork.

        >>> Patcher().patched(b'{"a": 1.10, "b": 0.1, "c": 1}', b'{"c": null}', {"b": "0.2", "d.e": "5"})
        b'{"a":1.10,"b":0.3,"d":{"e":5}}'
        """
        return finished(self.patched_sliced(value, merge, add, edits))

    def patched_sliced(
        self, value: bytes, merge: bytes, add: Mapping[str, str], edits: Sequence[FieldEdit] = ()
    ) -> Sliced[bytes]:
        lax = yield from self._masked_if_lax(value)
        if lax is not None:  # the whole result is unmasked, so what the patch adds must be masked too
            merge = merge and (yield from masked(merge))
            add = {masked_path(path): number for path, number in add.items()}
        members = yield from self.members(lax or value)
        if merge:
            yield from self._merge(members, merge)
        for path, number in sorted(add.items()):
            yield from self._add(members, path, number)
        for edit in edits:
            yield from self._edit(members, edit, is_masked=lax is not None)
        patched = msgspec.json.encode(members)
        yield len(patched) + len(members) * MEMBER_WORK_BYTES
        return patched if lax is None else unmasked(patched)

    def field(self, value: bytes, path: str) -> bytes | None:
        """The JSON text at a dotted path; None unless the value is a JSON object that has it. Raises TooMuchWork.

        >>> Patcher().field(b'{"a": {"b": 1.10}}', "a.b")
        b'1.10'
        """
        return finished(self.field_sliced(value, path))

    def field_sliced(self, value: bytes, path: str) -> Sliced[bytes | None]:
        try:
            lax = yield from self._masked_if_lax(value)
        except NotPatchable:
            return None
        member: Raw | Members | None = yield from self.members(lax or value)
        rest = path if lax is None else masked_path(path)
        while rest:
            member, rest = yield from self._within(member, rest)
        if not isinstance(member, Raw):
            return None
        return bytes(member) if lax is None else unmasked(bytes(member))

    def _within(self, member: "Raw | Members | None", path: str) -> "Sliced[tuple[Raw | Members | None, str]]":
        """What the first name of a path leads to, and the rest of the path."""
        name, _, rest = path.partition(".")
        position = position_of(name)
        if position is None or not isinstance(member, Raw) or memoryview(member)[0] != ord("["):
            members = (yield from self._object(member)) or {}
            name, rest = next_member(path, members)
            return members.get(name), rest
        if has_many_values(member):
            yield NEEDS_MEMORY
        elements = yield from self.elements(bytes(member))
        return Raw(elements[position]) if position < len(elements) else None, rest

    def _masked_if_lax(self, value: bytes) -> Sliced[bytes | None]:
        """Masks a stored object, or returns None if it is strict JSON. Raises NotPatchable if it is no object."""
        self.spend(len(value))
        problem = _why_no_object(value)
        is_lax = not problem and not is_strict(value)
        yield self.take_work()
        if problem:
            raise NotPatchable(f"the stored value {problem}")
        try:
            return (yield from masked(value)) if is_lax else None
        except BrokenJson:  # where it is broken is not for a user who may only write
            raise NotPatchable("the stored value is not valid JSON in UTF-8") from None

    def _merge(self, target: Members, patch: bytes | Raw) -> Sliced[None]:
        changes = yield from self.members(patch)
        self.spend(len(changes) * CHANGE_WORK_BYTES)
        for name, change in changes.items():
            assert isinstance(change, Raw)
            if change == _NULL:
                target.pop(name, None)
            elif _is_object(change):
                target[name] = inner = (yield from self._object(target.get(name))) or {}
                yield from self._merge(inner, change)
            else:
                target[name] = change

    def _add(self, target: Members, path: str, number: str) -> Sliced[None]:
        self.spend((path.count(".") + 4) * CHANGE_WORK_BYTES)  # one for each name, and three for the sum
        name, rest = next_member(path, target)
        while rest:
            inner = yield from self._object(target.get(name, {}))
            if inner is None:
                raise NotPatchable(f"nothing can be added to {_shown(path)}: {_shown(name)} is not an object")
            target[name] = inner
            target = inner
            name, rest = next_member(rest, target)
        stored, added = target.get(name, _ZERO), exact_number(number)
        assert added is not None, "the patch was not checked"
        try:
            target[name] = Raw(summed(_text_of(stored), added))
        except NotPatchable as error:
            raise NotPatchable(f"nothing can be added to {_shown(path)}: {error}") from None

    def _edit(self, target: Members, edit: FieldEdit, *, is_masked: bool) -> Sliced[None]:
        self.spend((edit.path.count(".") + 4) * CHANGE_WORK_BYTES)  # one for each name, and three for the edit
        name, rest = next_member(masked_path(edit.path) if is_masked else edit.path, target)
        while rest:
            if name not in target and edit.skips_missing_field:
                return
            inner = yield from self._object(target.get(name, {}))
            if inner is None:
                raise NotPatchable(f"{edit.label} is impossible: {_shown(name)} is not an object")
            target[name] = inner
            target = inner
            name, rest = next_member(rest, target)
        if name not in target and edit.skips_missing_field:
            return
        stored = _text_of(target[name]) if name in target else None
        self.spend(len(stored or b""))
        try:
            edited = yield from edit.edited(stored, self, is_masked=is_masked)
        except NotPatchable as error:
            raise NotPatchable(f"{edit.label} is impossible: {error}") from None
        if edited:
            target[name] = Raw(edited)
        else:
            target.pop(name, None)
        yield self.take_work()

    def _object(self, member: "Raw | Members | None") -> Sliced[Members | None]:
        """Decodes a member that is an object. None for any other member."""
        if isinstance(member, Raw):
            return (yield from self.members(member)) if _is_object(member) else None
        return member

    def members(self, text: bytes | Raw) -> Sliced[Members]:
        self.spend(len(text))
        members: Members = yield from members_of(text)  # type: ignore[assignment]  # nothing else refers to the dict
        self.spend(len(members) * MEMBER_WORK_BYTES)
        yield self.take_work()
        return members

    def elements(self, text: bytes) -> Sliced[list[bytes]]:
        # Paid before the list is taken apart, which can't pause. Commas in elements only make the estimate too high.
        self.spend(len(text) + (text.count(b",") + 1) * ELEMENT_WORK_BYTES)
        elements = list(map(bytes, _decode_elements(text)))
        yield self.take_work()
        return elements

    def charged(self, steps: Sliced[Result]) -> Sliced[Result]:
        """Runs a computation whose work counts towards the limit. Raises TooMuchWork."""
        while True:
            try:
                work = next(steps)
            except StopIteration as end:
                result: Result = end.value
                return result
            if type(work) is Surcharge:
                yield work
            else:
                self.spend(work)
                yield self.take_work()

    def take_work(self) -> int:
        """Returns the work that was spent since the last call."""
        work = self._work_left_at_pause - self._work_left
        self._work_left_at_pause = self._work_left
        return work

    def spend(self, work_bytes: int) -> None:
        self._work_left -= work_bytes
        if self._work_left < 0:
            raise TooMuchWork


def _why_no_object(text: bytes) -> str:
    """Why a value can't be patched. Empty if it begins like a JSON object, and is not too deep."""
    if not begins_like_object(text):
        return "is not a JSON object"
    if is_too_deep(text):
        return f"is nested more than {DEPTH_MAX} levels deep"
    return ""


def _is_object(text: Raw) -> bool:
    return memoryview(text)[0] == ord("{")


def _text_of(member: "Raw | Members") -> bytes:
    """The JSON of a member. A decoded object gives `{}`, because no sum or edit takes an object."""
    return bytes(member) if isinstance(member, Raw) else b"{}"


def summed(field: bytes, amount: decimal.Decimal) -> bytes:
    """The JSON of a number, or of a string that spells one, after an exact addition. Raises NotPatchable.

    >>> summed(b"0.1", decimal.Decimal("0.2")), summed(b'"0.00000001"', decimal.Decimal("1e-8"))
    (b'0.3', b'"0.00000002"')
    """
    present = number_in(field)
    if present is None and field[0] in b"-0123456789":
        raise NotPatchable(f"the number must have at most {NUMBER_LIMITS}")
    if present is None:
        raise NotPatchable("it is not a number")
    try:
        total = _EXACT.add(present, amount)
    except decimal.DecimalException:
        raise NotPatchable(f"the exact sum must have at most {NUMBER_LIMITS}") from None
    if not field.startswith(b'"'):
        return _EXACT.to_sci_string(total).encode()
    # Not every reader of an amount of money knows exponents.
    digits = format(total, "f")
    is_readable = exact_number(digits) is not None
    return b'"%b"' % (digits if is_readable else _EXACT.to_sci_string(total)).encode()


def number_in(field: bytes) -> decimal.Decimal | None:
    """The value of a JSON number within the limits, or of a JSON string that spells one."""
    if len(field) > NUMBER_CHARACTERS_MAX + 2 or not field.isascii():
        return None
    return exact_number((field[1:-1] if field.startswith(b'"') else field).decode())


def exact_number(number: str) -> decimal.Decimal | None:
    """Parses a JSON number within the limits. None for anything else."""
    if len(number) > NUMBER_CHARACTERS_MAX or not _NUMBER.fullmatch(number):
        return None
    try:
        return _EXACT.create_decimal(number)
    except decimal.DecimalException:
        return None


def _shown(path: str) -> str:
    return format_key(path.encode())


def _invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.PATCH_INVALID, message)
