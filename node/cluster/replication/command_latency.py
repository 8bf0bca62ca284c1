"""Measures the latency of clients' commands, so that background work can be slowed down when it delays them.

The recent p99 is compared with a *baseline*, the p99 while no background job runs. Latencies are counted in buckets
whose width grows with the latency, and in windows of one second. One observation takes less than a microsecond. Pure.
See pacer.py.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from itertools import accumulate
from math import inf, log2

WINDOW_S = 1.0
WINDOWS = 4
"""Complete windows that count as recent, in addition to the current one. Raising it gives steadier figures, which show
later that jobs are too fast."""

SAMPLES_MIN = 50
"""The minimum number of commands for a p99. With fewer than twice as many, the p99 is the slowest command."""

WORK_EFFECT_S = 5.0
"""How long after the last step of a job the baseline is measured again. Until then disk and engine still work on
its data."""

BASELINE_FALL, BASELINE_RISE = 1 / 4, 1 / 16
"""How far the baseline moves towards the p99 of a new window: quickly if it is lower, because a load may have ended,
and slowly if it is higher, because it may be a short disturbance."""

STEPS_PER_OCTAVE = 4
MICROS_PER_S = 1_000_000
BUCKETS = STEPS_PER_OCTAVE * 26
"""Enough for latencies up to a minute. Longer ones count as a minute."""


class CommandLatency:
    """The p99 of the clients' commands that were proposed on this node, from proposal to outcome."""

    def __init__(self, now: float) -> None:
        self._window_ends_at = now + WINDOW_S
        self._current = [0] * BUCKETS
        self._recent: deque[Sequence[int]] = deque(maxlen=WINDOWS)
        self._baseline_s: float | None = None
        self._last_work_at = -inf
        self.last_command_at = -inf

    def observe(self, seconds: float, now: float) -> None:
        if now >= self._window_ends_at:
            self._rotate(now)
        self.last_command_at = now
        bucket = int(STEPS_PER_OCTAVE * log2(1 + seconds * MICROS_PER_S))  # an octave doubles the latency
        self._current[bucket if bucket < BUCKETS else -1] += 1

    def observe_background_work(self, now: float) -> None:
        if now >= self._window_ends_at:
            self._rotate(now)
        self._last_work_at = now

    def is_baseline(self, now: float) -> bool:
        """Whether no background job runs, so that latencies count towards the baseline."""
        return now - self._last_work_at >= WORK_EFFECT_S

    def p99_s(self, now: float, samples_min: int = SAMPLES_MIN) -> float | None:
        """The p99 of recent commands; None if there were too few."""
        if now >= self._window_ends_at:
            self._rotate(now)
        return p99_of(map(sum, zip(self._current, *self._recent, strict=True)), samples_min)

    @property
    def baseline_p99_s(self) -> float | None:
        """The approximate p99 without background jobs; None if there have never been enough commands.

        It does not change during jobs, and while there are no commands.
        """
        return self._baseline_s

    def reset_recent(self) -> None:
        """Forget the recent latencies, but not the baseline. Call it when the rate of jobs has changed."""
        self._current = [0] * BUCKETS
        self._recent.clear()

    def _rotate(self, now: float) -> None:
        """End the current window, and skip those that have passed since without a command."""
        ended, self._current = self._current, [0] * BUCKETS
        self._recent.append(ended)
        if self.is_baseline(self._window_ends_at - WINDOW_S) and any(ended):
            self._update_baseline(p99_of(map(sum, zip(*self._recent, strict=True))))
        missed = int((now - self._window_ends_at) / WINDOW_S)
        self._recent.extend([self._current] * min(missed, WINDOWS))  # empty windows, which share one list
        if missed:
            self._current = [0] * BUCKETS
        self._window_ends_at += (missed + 1) * WINDOW_S

    def _update_baseline(self, p99_s: float | None) -> None:
        if p99_s is None:
            return
        baseline_s = p99_s if self._baseline_s is None else self._baseline_s
        self._baseline_s = baseline_s + (p99_s - baseline_s) * (BASELINE_FALL if p99_s < baseline_s else BASELINE_RISE)


def p99_of(counts: Iterable[int], samples_min: int = SAMPLES_MIN) -> float | None:
    """The upper edge of the bucket with the 99th percentile, at most a fifth too high; None if there are too few.

    >>> p99_of([0] * 40 + [98, 1, 1])
    0.001447
    >>> p99_of([0] * 40 + [8]) is None
    True
    """
    summed = list(accumulate(counts))
    if summed[-1] < samples_min:
        return None
    bucket = next(number for number, count in enumerate(summed) if count >= 0.99 * summed[-1])
    return round(2 ** ((bucket + 1) / STEPS_PER_OCTAVE) - 1) / MICROS_PER_S
