"""Parses durations such as 500ms, 2s and 1h30m, which etcdctl and kubectl write in the same way, and shows them."""

import re
from datetime import timedelta

from ...api.errors import InvalidRequest, Reason

UNITS = {"ms": "milliseconds", "s": "seconds", "m": "minutes", "h": "hours", "d": "days"}
PART = r"([0-9]{1,8}(?:\.[0-9]{1,6})?)(ms|[smhd])"
DURATION = f"(?:{PART}){{1,{len(UNITS)}}}"
NEVER = "never"


def duration_of(text: str) -> timedelta | None:
    """The duration that a string spells, which may be 0. None if it spells none, as a number without a unit does."""
    if not re.fullmatch(DURATION, text):
        return None
    return sum((timedelta(**{UNITS[unit]: float(number)}) for number, unit in re.findall(PART, text)), timedelta())


def parse_duration(text: str) -> timedelta:
    """Parses a duration above 0. Raises InvalidRequest.

    >>> [parse_duration(text).total_seconds() for text in ("500ms", "1.5s", "1h30m", "90d")]
    [0.5, 1.5, 5400.0, 7776000.0]
    """
    duration = duration_of(text)
    if not duration:
        raise InvalidRequest(
            Reason.ARGUMENT_INVALID, f"{text!r} is not a time above 0 such as 500ms, 2s, 5m, 1h or 90d"
        )
    return duration


def parse_ttl(text: str) -> timedelta | None:
    """A duration, or None for `never`. Raises InvalidRequest."""
    return None if text == NEVER else parse_duration(text)


def duration_text(seconds: float) -> str:
    """A rough duration for people.

    >>> duration_text(0.2), duration_text(90), duration_text(500), duration_text(86_400)
    ('1 s', '90 s', '8 min', '24 h')
    """
    if seconds < 120:
        return f"{max(1.0, seconds):.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7_200 else f"{seconds / 3_600:.0f} h"
