"""Parses and formats the times by which users name restore points. No order depends on these times (P7)."""

import re
import time
from datetime import UTC, datetime, timedelta
from typing import Literal

from ..contents import TIME_MS_MAX
from ..errors import InvalidBackupOptions

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LATEST_MS = TIME_MS_MAX
AHEAD_S_MAX = 60.0
"""The allowed clock skew. A later time has a wrong day or zone, and would restore the mistake that is to be undone."""

MOMENT = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:[.,]\d+)?)?) ?(Z|UTC|[+-]\d\d(?::?[0-5]\d)?)", re.ASCII)
"""The accepted forms. Python alone would also read `14.30` as 14:00:00.3."""


def parse_moment(text: str) -> datetime | Literal["latest"]:
    """Parse `--at`. It needs a zone, since a wrong guess would restore another hour. Raises InvalidBackupOptions.

    >>> [time_text(time_ms_of(parse_moment(each))) for each in ("2026-01-31 14:30+01:00", "2026-01-31 13:30:00 UTC")]
    ['2026-01-31T13:30:00.000Z', '2026-01-31T13:30:00.000Z']
    """
    if text == "latest":
        return "latest"
    problem = f"--at is `latest`, or a time with its zone such as 2026-01-31T14:30:00+01:00, not {text!r}"
    found = MOMENT.fullmatch(text.strip().upper())
    if found is None:
        raise InvalidBackupOptions(problem)
    try:
        return datetime.fromisoformat(found[1] + found[2].replace("UTC", "Z"))
    except ValueError as error:
        raise InvalidBackupOptions(f"{problem}: {error}") from error


def time_ms_of(at: object) -> int:
    """The Unix time in ms of a datetime with a zone, or LATEST_MS for "latest". Raises InvalidBackupOptions."""
    if at == "latest":
        return LATEST_MS
    if not isinstance(at, datetime) or at.utcoffset() is None:
        raise InvalidBackupOptions(f'at is "latest" or a datetime with a zone, not {at!r}')
    if at.timestamp() > time.time() + AHEAD_S_MAX:
        raise InvalidBackupOptions(f"{at.isoformat()} is in the future: check its zone, or use --at latest")
    return max(0, (at - EPOCH) // timedelta(milliseconds=1))


def time_text(time_ms: int) -> str:
    """A time in the form that `--at` takes."""
    return (EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds").replace("+00:00", "Z")
