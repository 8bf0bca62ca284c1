"""Slows snapshot transfers down while they delay commands.

Additive increase, multiplicative decrease, as in TCP's congestion control: the rate is halved if the p99 of commands is
more than twice the baseline, and grows in steps otherwise. Transfers start slowly if there are commands, because a
single second at too high a rate determines the p99 of a whole minute. Pure. See docs/operate/scale.md.
"""

from math import inf

from ..replication.command_latency import CommandLatency

ADJUST_INTERVAL_S = 1.0
"""The interval between two adjustments. Lowering it bases each on fewer commands."""

SLOWDOWN_MAX = 2.0
"""The highest acceptable p99, as a multiple of the baseline. Lowering it makes transfers react to noise."""

GOOD_P99_S = 0.005
"""A p99 below this is always acceptable."""

FACTOR_MIN = 1 / 8
"""The lowest rate. Transfers must finish, because a replica that waits for a snapshot can't replace a failed one."""

GROWTH = 1 / 32
"""The increase with each adjustment. Raising it makes the rate exceed the right value for more of the time."""

IDLE_GROWTH = 1 / 4
"""The increase with each adjustment while there are too few commands to measure."""

HOLD_S = 5.0
"""How long the rate stays constant after it was halved, if there are too few commands to measure the effect."""


class SnapshotPacer:
    """Determines which part of their maximum rate all snapshot transfers of this node may use."""

    def __init__(self, command_latency: CommandLatency, now: float) -> None:
        self._command_latency = command_latency
        self._factor = 1.0
        self._stepped_at = now
        self._halved_at = -inf

    def observe_chunk(self, now: float) -> float:
        """Note that a chunk was sent or received. Returns the factor for the next one."""
        factor = self.rate_factor(now)
        if self._command_latency.is_baseline(now) and self._command_latency.p99_s(now) is not None:
            factor = self._factor = FACTOR_MIN
        self._command_latency.observe_snapshot_chunk(now)
        return factor

    def rate_factor(self, now: float) -> float:
        """The factor for the maximum rate, from FACTOR_MIN to 1. Adjusts it if it is time."""
        steps = int((now - self._stepped_at) / ADJUST_INTERVAL_S)
        if steps:
            self._stepped_at += steps * ADJUST_INTERVAL_S
            self._step(steps, now)
        return self._factor

    def _step(self, steps: int, now: float) -> None:
        p99_s = self._command_latency.p99_s(now)
        if p99_s is not None and self._is_too_slow(p99_s, now):
            self._halve(now)
        elif p99_s is not None:
            self._grow(steps * GROWTH)
        elif now - self._halved_at >= HOLD_S:
            self._grow(steps * IDLE_GROWTH)

    def _grow(self, by: float) -> None:
        self._factor = min(1.0, self._factor + by)

    def _halve(self, now: float) -> None:
        self._halved_at = now
        if self._factor > FACTOR_MIN:
            self._factor = max(FACTOR_MIN, self._factor / 2)
            self._command_latency.reset_recent()  # they were measured at the previous rate

    def _is_too_slow(self, p99_s: float, now: float) -> bool:
        """Whether transfers are in progress and delay commands."""
        baseline_s = self._command_latency.baseline_p99_s
        if baseline_s is None or self._command_latency.is_baseline(now):
            return False
        return p99_s > max(GOOD_P99_S, SLOWDOWN_MAX * baseline_s)
