"""Recognizes stored numbers and times after a decoder has rounded them, so that a rewrite can keep their digits.

A float holds about 16 digits, and Python's times hold microseconds. All values here are parsed JSON with Raw numbers.
"""

import re
from collections.abc import Hashable
from contextlib import suppress
from datetime import time, timedelta
from decimal import Decimal
from typing import Any

import msgspec
from msgspec import Raw

from ringhold.core.language.subclasses import Exact

_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?(?:[eE][-+]?[0-9]{1,9})?")
_NANOSECONDS = re.compile(r"(?<=\.[0-9]{6})[0-9]+")
_PUNCTUATION = re.compile(r"[\W_]+")


def is_read_as(stored: Any, loaded: Any) -> bool:
    """Whether two scalars are equal apart from rounding and the notation of numbers.

    >>> is_read_as(Raw(b"0.10000000000000000001"), Raw(b"0.1")), is_read_as(Raw(b"0.11"), Raw(b"0.1"))
    (True, False)
    """
    return stored == loaded or any(each == _value(loaded) for each in _readings(stored))


def is_rounded(stored: Any, loaded: Any) -> bool:
    """Whether a scalar is read with less precision than it has, and not merely in another notation.

    >>> is_rounded(Raw(b"0.10000000000000000001"), Raw(b"0.1")), is_rounded(Raw(b"0.10"), Raw(b"0.1"))
    (True, False)
    """
    if stored == loaded or not is_read_as(stored, loaded):
        return False
    if _NUMBER.fullmatch(text := _text(stored)):
        return _value(stored) != _value(loaded)
    return any(map(int, _NANOSECONDS.findall(text)))


def rough_forms(scalar: Any) -> list[Hashable]:
    """Returns what usually remains of a scalar when a model converts or normalizes it. Equal forms prove nothing.

    >>> rough_forms(" Ann-Marie")
    ['annmarie']
    """
    letters = _PUNCTUATION.sub("", _text(scalar)).casefold().lstrip("0")
    return [each for each in (*_readings(scalar), _value(scalar), letters or None) if each is not None]


def is_respelling(stored: Any, loaded: Any) -> bool:
    """Whether a model has only converted or normalized a scalar, and has not replaced it with a fallback.

    >>> is_respelling(" Ann", "ann"), is_respelling("5", Raw(b"5")), is_respelling("refunded", "other")
    (True, True, False)
    """
    return not set(rough_forms(stored)).isdisjoint(rough_forms(loaded))


def in_type_of(stored: Any, written: Any) -> Any:
    """Returns the stored digits in the JSON type of `written`, which is what `stored` was read as.

    >>> in_type_of(Raw(b"19.90"), "19.9"), bytes(in_type_of("5.0", Raw(b"5")))
    ('19.90', b'5')
    """
    digits = _text(stored)
    if not _NUMBER.fullmatch(digits):
        return stored
    if isinstance(stored, str) and isinstance(written, str):
        return written  # no float was involved, so the model has changed it on purpose
    if _value(stored) == _value(written) and _text(written) != repr(float(digits)):
        return written  # nothing is lost, and the notation is the model's choice, such as an int's
    return digits if isinstance(written, str) else Raw(digits.encode())


def _readings(stored: Any) -> list[Hashable]:
    """Returns the values that a decoder may make of a scalar, the most exact one first."""
    text = _text(stored)
    if _NUMBER.fullmatch(text):
        return [Decimal(text), Decimal(repr(float(text)))]
    if _NANOSECONDS.search(text):
        truncated, rounded = _value(_NANOSECONDS.sub("", text)), _value(text)
        return [each for each in (truncated, rounded) if each is not None]
    return []


def _value(scalar: Any) -> Hashable:
    """Returns the number or time that a scalar spells, or None."""
    text = _text(scalar)
    if _NUMBER.fullmatch(text):
        return Decimal(text)
    for kind in Exact.datetime, time, timedelta:
        with suppress(ValueError):
            return msgspec.convert(text, kind)
    return None


def _text(scalar: Any) -> str:
    if isinstance(scalar, Raw):
        return bytes(scalar).decode()
    return scalar if isinstance(scalar, str) else ""
