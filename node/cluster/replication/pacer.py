"""Slows index builds, snapshot transfers, backups, scrubs and purges down while they delay clients' commands.

Additive increase, multiplicative decrease, as in TCP's congestion control: the rate is halved if the p99 of commands is
over twice the baseline or about a second, and grows otherwise. Pure. See docs/internals/network.md, "Background work".
"""

from enum import Enum, auto
from math import inf

from .command_latency import WORK_EFFECT_S, CommandLatency

ADJUST_INTERVAL_S = 1.0
"""The interval between two adjustments. Lowering it bases each on fewer commands."""

SLOWDOWN_MAX = 2.0
"""The highest acceptable p99, as a multiple of the baseline. Lowering it makes the pacer react to noise."""

GOOD_P99_S = 0.005
"""A p99 below this is always acceptable."""

BAD_P99_S = 1.0
"""A p99 above this is never acceptable. After a restart or an overload, the baseline is missing or far too high."""

FACTOR_MIN = 1 / 8
"""The lowest rate. Every job must finish: a replica that waits for a snapshot can't replace a failed one."""

GROWTH = 1 / 32
"""The increase with each adjustment. Raising it makes the rate exceed the right value for more of the time."""

UNMEASURED_GROWTH = 1 / 4
"""The increase with each adjustment while there are too few commands to measure."""

HOLD_S = 5.0
"""How long the rate stays constant after it was halved, if there are too few commands to measure the effect."""


class Job(Enum):
    SNAPSHOT = auto()
    INDEX_BUILD = auto()
    BACKUP = auto()
    MAINTENANCE = auto()


INITIAL_FACTORS = {Job.SNAPSHOT: FACTOR_MIN, Job.INDEX_BUILD: 1 / 2, Job.BACKUP: 1.0, Job.MAINTENANCE: 1.0}
"""The highest rate at which a job starts under load, because one second at too high a rate determines the p99 of a
whole minute. The more a job writes, the more work it leaves to the engine, and the later its effect shows."""


class Pacer:
    """Determines which part of their maximum rate all background jobs of this node may use."""

    def __init__(self, command_latency: CommandLatency, now: float) -> None:
        self._command_latency = command_latency
        self._factor = 1.0
        self._adjusted_at = now
        self._halved_at = -inf
        self._worked_at = dict.fromkeys(Job, -inf)

    def observe_work(self, job: Job, now: float) -> float:
        """Note that a job has done a piece of work. Returns the factor for the next one."""
        factor = self.rate_factor(now)
        is_starting = now - self._worked_at[job] >= WORK_EFFECT_S
        if is_starting and self._command_latency.p99_s(now) is not None:
            self._factor = min(factor, INITIAL_FACTORS[job])
        self._worked_at[job] = now
        self._command_latency.observe_background_work(now)
        return self._factor

    def rate_factor(self, now: float) -> float:
        """The factor for the maximum rate, from FACTOR_MIN to 1. Adjusts it if it is time."""
        intervals = int((now - self._adjusted_at) / ADJUST_INTERVAL_S)
        if intervals:
            self._adjusted_at += intervals * ADJUST_INTERVAL_S
            self._adjust(intervals, now)
        return self._factor

    def _adjust(self, intervals: int, now: float) -> None:
        p99_s = self._command_latency.p99_s(now)
        if p99_s is not None and self._is_too_slow(p99_s, now):
            self._halve(now)
        elif p99_s is not None:
            self._grow(intervals * GROWTH)
        elif now - self._halved_at >= HOLD_S:
            self._grow(intervals * UNMEASURED_GROWTH)

    def _grow(self, by: float) -> None:
        self._factor = min(1.0, self._factor + by)

    def _halve(self, now: float) -> None:
        self._halved_at = now
        if self._factor > FACTOR_MIN:
            self._factor = max(FACTOR_MIN, self._factor / 2)
            self._command_latency.reset_recent()  # they were measured at the previous rate

    def _is_too_slow(self, p99_s: float, now: float) -> bool:
        """Whether jobs are in progress and delay commands."""
        if self._command_latency.is_baseline(now):
            return False
        if p99_s > BAD_P99_S:
            return True
        baseline_s = self._command_latency.baseline_p99_s
        return baseline_s is not None and p99_s > max(GOOD_P99_S, SLOWDOWN_MAX * baseline_s)
