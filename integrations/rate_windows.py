"""The arithmetic of moving and sliding windows, whose hits are counted in one JSON record.

The record maps a time in milliseconds of the wall clock, as text, to a number of hits. A caller adds its hit with a
patch and reads the sums in the same transaction, so it sees every hit before its own, and no caller has to try again.
If the sums exceed the limit, it subtracts its hit. So no more than the limit is ever granted, and a caller that fails
in between only leaves a hit too many.
"""

import json
from dataclasses import dataclass
from datetime import timedelta
from math import floor

from ..api.client import Get, Patch, Record, Touch
from .lifetimes import TTL_MAX, ttl_of

Counts = dict[int, int]

EXACT_TIMES_MAX = 64
"""With more times in a moving window, a hit is rounded up to a 64th of the window. That bounds the record at 3 KiB."""


def window_ttl(seconds: float) -> timedelta:
    """Even the longest window has a TTL, because that of a fixed window is all that says when it ends."""
    return ttl_of(seconds) or TTL_MAX


def counts_of(record: Record | int | None) -> Counts:
    """Parses the hits by time. A negative count, from a subtraction after the record was cleared, is read as 0."""
    fields = json.loads(record.value) if isinstance(record, Record) else {}
    return {int(at_ms): max(0, count) for at_ms, count in fields.items()}


@dataclass(frozen=True, slots=True)
class MovingWindow:
    """Counts the hits of the last `length_ms`.

    >>> MovingWindow(now_ms=10_000, length_ms=1_000).statistics({8_900: 5, 9_100: 2, 9_900: 1})
    (9.1, 3)
    """

    now_ms: int
    length_ms: int

    @property
    def start_ms(self) -> int:
        """The earliest time that still counts."""
        return self.now_ms - self.length_ms + 1

    def time_of_hit(self, counts: Counts) -> int:
        if sum(at_ms >= self.start_ms for at_ms in counts) < EXACT_TIMES_MAX:
            return self.now_ms
        return self.now_ms + -self.now_ms % (self.length_ms // EXACT_TIMES_MAX + 1)  # rounds up to a multiple

    def used(self, counts: Counts) -> int:
        return sum(count for at_ms, count in counts.items() if at_ms >= self.start_ms)

    def statistics(self, counts: Counts) -> tuple[float, int]:
        """The time of the oldest hit in seconds, and the number of hits."""
        times_ms = (at_ms for at_ms, count in counts.items() if count and at_ms >= self.start_ms)
        return min(times_ms, default=self.now_ms) / 1000, self.used(counts)


@dataclass(frozen=True, slots=True)
class SlidingWindow:
    """Counts the hits of the current period of `length_ms`, plus a shrinking fraction of those of the previous one.

    >>> SlidingWindow(now_ms=10_250, length_ms=1_000).used({8_000: 9, 9_000: 4, 10_000: 2})
    5
    """

    now_ms: int
    length_ms: int

    @property
    def start_ms(self) -> int:
        """The beginning of the previous period."""
        return self.now_ms - self.now_ms % self.length_ms - self.length_ms

    def time_of_hit(self, _counts: Counts) -> int:
        return self.start_ms + self.length_ms

    def used(self, counts: Counts) -> int:
        previous, previous_left_s, current, _ = self.statistics(counts)
        return floor(previous * previous_left_s / (self.length_ms / 1000)) + current

    def statistics(self, counts: Counts) -> tuple[int, float, int, float]:
        """The hits of the previous period and the seconds for which they still count, then the same for this one."""
        previous = counts.get(self.start_ms, 0)
        # A later period has hits if another caller has overtaken this one, or its clock is ahead.
        current = sum(count for at_ms, count in counts.items() if at_ms > self.start_ms)
        left_ms = self.length_ms - self.now_ms % self.length_ms
        return previous, left_ms / 1000 if previous else 0.0, current, (left_ms + self.length_ms) / 1000


@dataclass(frozen=True, slots=True)
class Hit:
    """An attempt to take `amount` of the `limit` of a window."""

    key: str
    window: MovingWindow | SlidingWindow
    limit: int
    amount: int

    def fits(self, counts: Counts) -> bool:
        return self.window.used(counts) + self.amount <= self.limit

    def addition(self, counts: Counts) -> tuple[Patch, Touch, Get]:
        """The transaction that counts the hit, removes old times, and ends with the record."""
        old = {str(at_ms): None for at_ms in counts if at_ms < self.window.start_ms}
        patch = Patch(self.key, old, add={str(self.window.time_of_hit(counts)): self.amount}, upsert=True)
        return patch, Touch(self.key, window_ttl(2 * self.window.length_ms / 1000)), Get(self.key)

    def is_granted(self, after_addition: Record | int | None) -> bool:
        return self.window.used(counts_of(after_addition)) <= self.limit

    def subtraction(self, counts: Counts) -> dict[str, int]:
        """What undoes the `addition` with the same counts."""
        return {str(self.window.time_of_hit(counts)): -self.amount}
