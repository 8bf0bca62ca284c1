"""Converts the lifetimes that frameworks accept to TTLs, which Ringhold limits to between 1 ms and 100 years.

A TTL is always a timedelta here, because the client refuses a number of seconds that looks like a Unix time.
"""

from datetime import timedelta
from typing import Any

TTL_MIN = timedelta(milliseconds=1)
TTL_MAX = timedelta(days=100 * 365)


def seconds_of(lifetime: Any) -> float:
    """Takes a timedelta, or seconds as any number or its text."""
    return lifetime.total_seconds() if isinstance(lifetime, timedelta) else float(lifetime)


def ttl_of(lifetime: Any) -> timedelta | None:
    """The TTL for a lifetime. The record never expires if it is None or too long, and at once if it is not positive.

    >>> [str(ttl_of(each)) for each in (60, -1, None, 2**63)]
    ['0:01:00', '0:00:00.001000', 'None', 'None']
    """
    if lifetime is None or (seconds := seconds_of(lifetime)) > TTL_MAX.total_seconds():
        return None
    return timedelta(seconds=max(seconds, TTL_MIN.total_seconds()))
