"""Limits how often a repeated event is logged, so that events caused by other machines can't fill the disk."""

from dataclasses import dataclass

from .events import EventLog

INTERVAL_S_MIN = 10.0
INTERVAL_S_MAX = 3_600.0
RESET_S = 600.0
"""After this time without the event, it is logged immediately again."""

KEYS_MAX = 256


@dataclass(slots=True)
class Repetition:
    """An event that has been logged. Until `next_at` its repetitions are only counted."""

    next_at: float
    interval_s: float
    last_at: float
    skipped: int = 0


class LogRateLimit:
    """Admits an event immediately, then after 10 s, 20 s and so on, up to once an hour, while it continues.

    After RESET_S without the event the limit is reset. Events beyond KEYS_MAX share one limit.

    >>> limit = LogRateLimit()
    >>> [limit.admit("x", now) for now in (0.0, 1.0, 9.0, 10.0, 20.0, 30.0, 100.0)]
    [0, None, None, 2, None, 1, 0]
    """

    def __init__(self) -> None:
        self._repetitions: dict[str, Repetition] = {}

    def admit(self, key: str, now: float) -> int | None:
        """Return None if the event must not be logged, otherwise how many were skipped since it was last logged."""
        if key not in self._repetitions and len(self._repetitions) >= KEYS_MAX:
            old = [other for other, each in self._repetitions.items() if now - each.last_at >= RESET_S]
            for other in old:
                del self._repetitions[other]
            key = key if len(self._repetitions) < KEYS_MAX else ""
        known = self._repetitions.get(key)
        if known is None or now - known.last_at >= RESET_S:
            self._repetitions[key] = Repetition(now + INTERVAL_S_MIN, INTERVAL_S_MIN, now)
            return 0 if known is None else known.skipped
        known.last_at = now
        if now < known.next_at:
            known.skipped += 1
            return None
        skipped, known.skipped = known.skipped, 0
        known.interval_s = min(INTERVAL_S_MAX, 2 * known.interval_s)
        known.next_at = now + known.interval_s
        return skipped

    def log(self, write: EventLog, event: str, key: str, now: float, **figures: object) -> None:
        """Log an event with `write`, if it is admitted, with the number of those that were skipped before it."""
        skipped = self.admit(key, now)
        if skipped is not None:
            write(event, **figures, skipped=skipped)
