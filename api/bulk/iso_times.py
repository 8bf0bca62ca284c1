"""Writes dates, times and durations in ISO 8601, also those that Python's types can't hold."""

from datetime import date, datetime, timedelta, tzinfo

NS_PER_S = 10**9
S_PER_DAY = 86_400
DAYS_PER_400_YEARS = 146_097
"""The period of the Gregorian calendar."""

FIRST_DAY = date(1970, 1, 1)

UTC_OFFSET = "+00:00"
"""An import stores all times with a zone in UTC, because times with different offsets do not sort as text."""


def date_text(days: int) -> str:
    """The date `days` after 1970-01-01. A year that does not have four digits has a sign.

    >>> date_text(20_484), date_text(-719_163), date_text(3_000_000)
    ('2026-01-31', '0000-12-31', '+10183-09-21')
    """
    cycles, days_in_cycle = divmod(days, DAYS_PER_400_YEARS)
    day = FIRST_DAY + timedelta(days_in_cycle)
    if not cycles:
        return day.isoformat()
    year = day.year + 400 * cycles
    return (f"{year:04}" if 0 <= year <= 9_999 else f"{year:+05}") + day.isoformat()[4:]


def time_text(nanoseconds: int) -> str:
    """The time of day, as `isoformat` writes it, but with nine digits after the point if six are too few.

    >>> time_text(45_000 * NS_PER_S), time_text(5_000), time_text(5)
    ('12:30:00', '00:00:00.000005', '00:00:00.000000005')
    """
    seconds, fraction = divmod(nanoseconds, NS_PER_S)
    text = f"{seconds // 3_600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
    return f"{text}.{fraction:09}".removesuffix("000") if fraction else text


def in_zone(text: str, zone: tzinfo) -> str:
    """A time in UTC with the offset of a zone. Outside of the years 1 to 9999 it stays as it is.

    >>> in_zone("2026-01-31T23:30:00.000000001+00:00", datetime.fromisoformat("2026-01-01T00:00+01:00").tzinfo)
    '2026-02-01T00:30:00.000000001+01:00'
    """
    end = len("2026-01-31T12:00:00")
    try:
        local = datetime.fromisoformat(text[:end] + UTC_OFFSET).astimezone(zone).isoformat()
    except ValueError, OverflowError:
        return text
    return local[:end] + text[end:].removesuffix(UTC_OFFSET) + local[end:]


def timestamp_text(nanoseconds: int) -> str:
    """The time after the start of 1970, without an offset.

    >>> timestamp_text(1), timestamp_text(-NS_PER_S)
    ('1970-01-01T00:00:00.000000001', '1969-12-31T23:59:59')
    """
    days, time = divmod(nanoseconds, S_PER_DAY * NS_PER_S)
    return f"{date_text(days)}T{time_text(time)}"


def duration_text(nanoseconds: int) -> str:
    """A duration in seconds.

    >>> duration_text(90 * NS_PER_S), duration_text(-1_500_000)
    ('PT90S', '-PT0.0015S')
    """
    seconds, fraction = divmod(abs(nanoseconds), NS_PER_S)
    return f"{'-' if nanoseconds < 0 else ''}PT{seconds}{f'.{fraction:09}'.rstrip('0').rstrip('.')}S"
