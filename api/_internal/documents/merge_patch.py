"""Changes some fields of a JSON object: JSON Merge Patch (RFC 7396), then exact sums. See docs/guide/records.md.

Only the objects on the way to a changed field are taken apart. All other values keep their bytes.
"""

import decimal
import re
from collections.abc import Mapping
from typing import TypeAlias

import msgspec
from msgspec import Raw

from ...errors import InvalidRequest, Reason, format_key
from ...limits import MIB
from ..indexes.index_fields import PATH_BYTES_MAX
from ..slicing import Sliced, finished
from .json_texts import (
    DEPTH_MAX,
    BrokenJson,
    begins_like_object,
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
"""Work is counted in bytes that are parsed. Each member of an object and each changed field count as so many more."""

Members: TypeAlias = dict[str, "Raw | Members"]

_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_EXACT = decimal.Context(
    prec=DIGITS_MAX,
    Emin=-EXPONENT_MAX,
    Emax=EXPONENT_MAX,
    traps=[decimal.Inexact, decimal.Subnormal, decimal.InvalidOperation],
)
_NULL, _ZERO = Raw(b"null"), Raw(b"0")


class NotPatchable(Exception):
    """A patch does not fit the stored value. The message contains nothing of that value."""


class TooMuchWork(Exception):
    """A `Patcher` has reached its limit."""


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
    return len(path.encode()) <= PATH_BYTES_MAX and path.count(".") < DEPTH_MAX and all(path.split("."))


class Patcher:
    """Applies patches, which together may cause a limited amount of work (P8)."""

    def __init__(self, work_bytes_max: int = WORK_BYTES_MAX) -> None:
        self._work_left = self._work_left_at_pause = work_bytes_max

    def patched(self, value: bytes, merge: bytes, add: Mapping[str, str]) -> bytes:
        """The value after a patch that has passed `check_patch`. Raises NotPatchable and TooMuchWork.

        >>> Patcher().patched(b'{"a": 1.10, "b": 0.1, "c": 1}', b'{"c": null}', {"b": "0.2", "d.e": "5"})
        b'{"a":1.10,"b":0.3,"d":{"e":5}}'
        """
        return finished(self.patched_sliced(value, merge, add))

    def patched_sliced(self, value: bytes, merge: bytes, add: Mapping[str, str]) -> Sliced[bytes]:
        lax = yield from self._masked_if_lax(value)
        if lax is not None:  # the whole result is unmasked, so what the patch adds must be masked too
            merge = merge and (yield from masked(merge))
            add = {masked_path(path): number for path, number in add.items()}
        members = yield from self._members(lax or value)
        if merge:
            yield from self._merge(members, merge)
        for path, number in sorted(add.items()):
            yield from self._add(members, path, number)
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
        first, *inner = (path if lax is None else masked_path(path)).split(".")
        member = (yield from self._members(lax or value)).get(first)
        for name in inner:
            member = ((yield from self._object(member)) or {}).get(name)
        if not isinstance(member, Raw):
            return None
        return bytes(member) if lax is None else unmasked(bytes(member))

    def _masked_if_lax(self, value: bytes) -> Sliced[bytes | None]:
        """None if a stored value is an object in strict JSON. Raises NotPatchable if it is no object at all."""
        self._spend(len(value))
        problem = _why_no_object(value)
        is_lax = not problem and not is_strict(value)
        yield self._take_work()
        if problem:
            raise NotPatchable(f"the stored value {problem}")
        try:
            return (yield from masked(value)) if is_lax else None
        except BrokenJson:  # where it is broken is not for a user who may only write
            raise NotPatchable("the stored value is not valid JSON in UTF-8") from None

    def _merge(self, target: Members, patch: bytes | Raw) -> Sliced[None]:
        changes = yield from self._members(patch)
        self._spend(len(changes) * CHANGE_WORK_BYTES)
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
        *outer, last = path.split(".")
        self._spend((len(outer) + 4) * CHANGE_WORK_BYTES)
        for name in outer:
            inner = yield from self._object(target.get(name, {}))
            if inner is None:
                raise NotPatchable(f"nothing can be added to {_shown(path)}: {_shown(name)} is not an object")
            target[name] = inner
            target = inner
        stored = target.get(last, _ZERO)
        if isinstance(stored, dict) or memoryview(stored)[0] not in b"-0123456789":
            raise NotPatchable(f"nothing can be added to {_shown(path)}: it is not a number")
        present, added = exact_number(bytes(stored).decode()), exact_number(number)
        assert added is not None, "the patch was not checked"
        if present is None:
            raise NotPatchable(f"the number in {_shown(path)} must have at most {NUMBER_LIMITS}")
        try:
            target[last] = Raw(_EXACT.to_sci_string(_EXACT.add(present, added)).encode())
        except decimal.DecimalException:
            raise NotPatchable(f"the exact sum in {_shown(path)} must have at most {NUMBER_LIMITS}") from None

    def _object(self, member: "Raw | Members | None") -> Sliced[Members | None]:
        """The members of a member; None if it is no object."""
        if isinstance(member, Raw):
            return (yield from self._members(member)) if _is_object(member) else None
        return member

    def _members(self, text: bytes | Raw) -> Sliced[Members]:
        self._spend(len(text))
        members: Members = yield from members_of(text)  # type: ignore[assignment]  # nothing else refers to the dict
        self._spend(len(members) * MEMBER_WORK_BYTES)
        yield self._take_work()
        return members

    def _take_work(self) -> int:
        """What was spent since the last call."""
        work = self._work_left_at_pause - self._work_left
        self._work_left_at_pause = self._work_left
        return work

    def _spend(self, work_bytes: int) -> None:
        self._work_left -= work_bytes
        if self._work_left < 0:
            raise TooMuchWork


def _why_no_object(text: bytes) -> str:
    """Empty if the text begins like a JSON object, and is not too deep."""
    if not begins_like_object(text):
        return "is not a JSON object"
    if is_too_deep(text):
        return f"is nested more than {DEPTH_MAX} levels deep"
    return ""


def _is_object(text: Raw) -> bool:
    return memoryview(text)[0] == ord("{")


def exact_number(number: str) -> decimal.Decimal | None:
    """None unless it is a JSON number within the limits."""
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
