"""Finds the objects of MongoDB's Extended JSON in a row, and converts them to plain JSON. See docs/guide/migrating.md.

mongoexport writes a date, a decimal or an ID as a *wrapper*, such as `{"$date": "2026-01-31T12:00:00Z"}`. A filter on
such a field matches nothing, so the user must choose between converting the wrappers and keeping them. The rules are
those of the Extended JSON specification, version 2, for both its canonical and its relaxed format:
https://github.com/mongodb/specifications/blob/master/source/extended-json/extended-json.md
"""

import re
from base64 import b64decode
from collections.abc import Iterable
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec

from ...core.text.wording import worded
from .iso_times import UTC_OFFSET, timestamp_text
from .record_fields import ENCODER, EPOCH
from .rows import BadRow, Row, RowError

WRAPPER_NAMES = frozenset(
    "$oid $symbol $numberInt $numberLong $numberDouble $numberDecimal $binary $uuid $code $timestamp "  # noqa: SIM905
    "$regularExpression $dbPointer $date $minKey $maxKey $undefined".split()
)
"""An object with other names, also a DBRef with its `$ref` and `$id`, is an ordinary one."""

OBJECT_ID = re.compile(r"[0-9a-fA-F]{24}")
INTEGER = re.compile(r"-?[0-9]{1,19}")
NUMBER = re.compile(r"-?[0-9]++(?:\.[0-9]++)?(?:[eE][-+]?[0-9]{1,4})?")
RFC_3339 = re.compile(r"[0-9]{4}(?:-[0-9]{2}){2}T[0-9]{2}(?::[0-9]{2}){2}(?:\.[0-9]{1,6})?(?:Z|[-+][0-9]{2}:?[0-9]{2})")
UUID_SUBTYPES = ("4", "04")
UUID_BYTES = 16
SHOWN_CHARACTERS_MAX = 80


def exact_number(text: str) -> float | Decimal:
    """A float if that has the same digits, so that keys and index entries are those of a row without wrappers."""
    return number if repr(number := float(text)) == text else Decimal(text)


DECODER = msgspec.json.Decoder(float_hook=exact_number)


def first_wrapper(row: Row) -> dict[str, Any] | None:
    """A wrapper in the row, if it has any. The row itself is never one."""
    if b'"$' not in row.value and rb"\u0024" not in row.value:
        return None
    waiting = list(row.fields.values())
    for content in waiting:
        if isinstance(content, list):
            waiting.extend(content)
        elif isinstance(content, dict):
            if not WRAPPER_NAMES.isdisjoint(content):
                return content
            waiting.extend(content.values())
    return None


def choice_needed(row: Row, wrapper: dict[str, Any]) -> RowError:
    convert, keep = (
        worded(python=f'give the layout extended_json="{choice}"', command=f"add --extended-json {choice}")
        for choice in ("convert", "keep")
    )
    return RowError(
        f"line {row.line} has a {min(WRAPPER_NAMES.intersection(wrapper))} object of MongoDB's Extended JSON, which no "
        f"filter on its field would match: {convert} to store plain JSON, or {keep} to store such objects as they are"
    )


def converted_row(row: Row) -> Row | BadRow:
    """The row with plain values in place of its wrappers. All other numbers keep their digits."""
    try:
        fields = plain_members(DECODER.decode(row.value).items())
        return Row(row.line, fields, ENCODER.encode(fields))
    except RowError as error:
        return BadRow(row.line, str(error))
    except ValueError, ArithmeticError, RecursionError:
        return BadRow(row.line, "it has a lone surrogate or a number that is out of range, or is nested too deeply")


def plain_members(members: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    return {name: plain(member) for name, member in members}


def plain(content: Any) -> Any:
    """The value without wrappers. Raises RowError.

    >>> plain([{"$date": {"$numberLong": "-1000"}}, {"$ref": "users", "$id": {"$numberInt": "7"}}])
    ['1969-12-31T23:59:59+00:00', {'$ref': 'users', '$id': 7}]
    """
    if isinstance(content, list):
        return list(map(plain, content))
    if not isinstance(content, dict):
        return content
    if WRAPPER_NAMES.isdisjoint(content):
        return plain_members(content.items())
    try:
        return unwrapped(content)
    except RowError:
        raise
    except ValueError as error:
        raise unfit(content, "is not valid in version 2 of Extended JSON") from error


def unwrapped(wrapper: dict[str, Any]) -> Any:  # noqa: C901, PLR0912 - one case for each type
    """Raises ValueError if the wrapper lacks a name, has a further one, or has a value of another type."""
    match sorted(wrapper.items()):
        case [("$oid", str(text))] if OBJECT_ID.fullmatch(text):
            return text.lower()
        case [("$numberInt" | "$numberLong", str(text))] if INTEGER.fullmatch(text):
            return int(text)
        case [("$numberDouble", str(text))] if NUMBER.fullmatch(text):
            return exact_number(text)
        case [("$numberDecimal", str(text))] if NUMBER.fullmatch(text):
            return Decimal(text)
        case [("$numberDouble" | "$numberDecimal", "NaN")] | [("$undefined", True)]:
            return None
        case [("$numberDouble" | "$numberDecimal", "Infinity" | "-Infinity")] | [("$minKey" | "$maxKey", 1)]:
            raise unfit(wrapper, "has no equivalent in JSON: replace it in the file")
        case [("$date", str(text))] if RFC_3339.fullmatch(text):
            microseconds = (datetime.fromisoformat(text) - EPOCH) // timedelta(microseconds=1)
            return timestamp_text(microseconds * 1_000) + UTC_OFFSET
        case [("$date", {"$numberLong": _} as milliseconds)]:
            return timestamp_text(unwrapped(milliseconds) * 1_000_000) + UTC_OFFSET
        case [("$uuid", str(text))]:
            return str(UUID(text))
        case [("$binary", {"base64": str(text), "subType": str(subtype), **others})] if not others:
            content = b64decode(text, validate=True)
            return str(UUID(bytes=content)) if subtype in UUID_SUBTYPES and len(content) == UUID_BYTES else text
        case [("$symbol" | "$code", str(text))]:
            return text
        case [("$code", str(text)), ("$scope", dict(scope))]:
            return {"code": text, "scope": plain(scope)}
        case (
            [("$timestamp", {"t": int(), "i": int(), **others} as members)]
            | [("$regularExpression", {"pattern": str(), "options": str(), **others} as members)]
            | [("$dbPointer", {"$ref": str(), "$id": {"$oid": _}, **others} as members)]
        ) if not others:
            return plain_members(members.items())
    raise ValueError("no type has this form")


def unfit(wrapper: dict[str, Any], problem: str) -> RowError:
    return RowError(f"{ENCODER.encode(wrapper).decode()[:SHOWN_CHARACTERS_MAX]!r} {problem}")
