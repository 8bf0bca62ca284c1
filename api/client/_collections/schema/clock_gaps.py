"""Handles naive times near a *gap*: the hour that clocks skip when daylight saving time begins.

Python compares them as a clock shows them. The nodes compare moments, and take a skipped 02:30 for 03:30.

The two orders differ only within the skipped interval and the equally long interval after it. If an operand without an
offset lies there, an index is read over both intervals, and the client rechecks their stored times. An order or an
aggregate that reaches those intervals looks for a skipped time, and raises if one can have changed its result.
"""

from bisect import bisect_left
from datetime import MAXYEAR, MINYEAR, UTC, date, datetime, time, timedelta, timezone
from functools import lru_cache
from typing import Any, NamedTuple

from ringhold.core.language.indexes.conversions import Conversion, convert_text
from ringhold.core.language.indexes.time_zones import TimeZone

DAYS_CACHED_MAX = 4_096

_NEAR = timedelta(days=3)
"""How far around a day a gap is searched. Some zones have skipped a whole day."""
_SECOND = timedelta(seconds=1)
_ASSUMED = "assumed"
"""The name of an offset that the application has not given."""


class ClockGap(NamedTuple):
    """The wall-clock times start <= time < end that a zone skips."""

    start: datetime
    end: datetime

    def has(self, naive: datetime) -> bool:
        return self.start <= naive < self.end

    @property
    def doubled(self) -> "ClockGap":
        """The gap plus the equally long interval after it, to which the nodes shift the skipped times."""
        return ClockGap(self.start, self.end + (self.end - self.start))

    @property
    def following(self) -> "ClockGap":
        return ClockGap(self.end, self.doubled.end)

    def stored_texts(self) -> list[dict[str, Any]]:
        """Filter operators of which one matches each stored naive time in this interval."""
        has_offset = {"$gte": {"$date": "0001-01-03T00:00:00Z"}}
        spellings = [[each.isoformat(separator).removesuffix(":00") for each in self] for separator in "T "]
        return [{"$gte": start, "$lt": end, "$not": has_offset} for start, end in spellings]


def has_gaps(zone: TimeZone | None) -> bool:
    return zone is not None and bool(zone.changes or zone.history)


def gap_at(zone: TimeZone | None, shown: date | None) -> ClockGap | None:
    """The gap that can make the nodes compare a stored time wrongly with this wall-clock time or day, if any.

    >>> berlin = TimeZone.parse("CET-1CEST,M3.5.0,M10.5.0/3")
    >>> [hour for hour in range(24) if gap_at(berlin, datetime(2026, 3, 29, hour))]
    [2, 3]
    """
    if shown is None or not has_gaps(zone) or (gap := _gap_near(zone, shown.toordinal())) is None:
        return None
    if isinstance(shown, datetime):
        return gap if gap.doubled.has(shown) else None
    midnights = [datetime.combine(shown + timedelta(days), time()) for days in (0, 1)]
    return gap if any(gap.start < each < gap.doubled.end for each in midnights) else None


@lru_cache(DAYS_CACHED_MAX)
def _gap_near(zone: TimeZone, day: int) -> ClockGap | None:
    midnight = datetime.fromordinal(day).replace(tzinfo=UTC)
    if not MINYEAR < midnight.year < MAXYEAR:
        return None
    first = midnight - _NEAR
    before, after = zone.offset_at(first), zone.offset_at(midnight + _NEAR)
    if before >= after:
        return None
    seconds = bisect_left(range(2 * _NEAR // _SECOND), after, key=lambda it: zone.offset_at(first + it * _SECOND))
    change = (first + seconds * _SECOND).replace(tzinfo=None)
    return ClockGap(change + before, change + after)


def in_zone(given: str | datetime, zone: TimeZone) -> datetime:
    """Adds the zone's offset to a naive time, such that `clock_time` can recover it. Raises InvalidRequest."""
    if isinstance(given, str):
        convert_text(given, Conversion.DATETIME, zone)  # it takes fewer forms than Python
        given = datetime.fromisoformat(given)
    if given.utcoffset() is not None:
        return given
    return given.replace(tzinfo=timezone(zone.localized(given).utcoffset() or timedelta(), _ASSUMED))


def clock_time(value: object) -> date | None:
    """Returns a date, or the wall-clock time of a datetime that was given without an offset. Otherwise None."""
    if isinstance(value, datetime):
        return value.replace(tzinfo=None) if value.utcoffset() is None or value.tzname() == _ASSUMED else None
    return value if isinstance(value, date) else None


def has_nanoseconds(value: object) -> bool:
    """Whether a time has nanoseconds, as those of pandas can. The nodes cut them off."""
    return bool(getattr(value, "nanosecond", 0))


def covering_bound(gap: ClockGap, *, is_lower: bool) -> datetime:
    """An inclusive bound for an index, which covers all times that it may misplace against a bound near the gap."""
    return gap.start if is_lower else gap.doubled.end


NEAR_GAP = (
    "is compared with a time that has nanoseconds, or is in or just after an hour that the clocks skip, where an index "
    "can misplace it: give a time with an offset and whole microseconds, or use the filter of a scan"
)
SKIPPED = (
    "has a time that the clocks skip, which the nodes take for a later one, so the result could be wrong: check() "
    "lists such records. Correct them, or store times with their offset"
)
