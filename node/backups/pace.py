"""The share of the event loop's time that a node gives to reading instants. Pure. See docs/internals/backup.md.

A step of reading takes about a millisecond, and leaves the engine no work for later. So unlike a snapshot, a backup
starts at its full share, and only gives way when commands show that they suffer.
"""

from ..replication.command_latency import CommandLatency
from ..snapshots.throttle import LOOP_SHARE_MAX

SHARE_MAX = 1 / 3
"""Raising it makes a backup faster if the nodes limit it, and lets more commands wait for a step."""

SHARE_MIN = 1 / 32
"""A backup must end, because its instant takes more space with every change."""

SHARE_GROWTH = 1 / 32
"""Added in each interval in which commands do not suffer. In any other one the share is halved."""

ADJUST_INTERVAL_S = 1.0

SLOWDOWN_MAX = 2.0
DELAY_S_HARMLESS = 0.003
"""Commands suffer if their p99 exceeds the baseline by that factor, and also by this time. A command may meet a step at
its leader, at a follower and at its leader again, however small the share is."""

BASELINE_S_ASSUMED = 0.01
"""For a node that had too few commands before the backup to measure them."""


class JournalPacer:
    """A journal has only what was just written, at a far higher cost. Reading it more slowly would only add lag."""

    def observe_chunk(self, now: float) -> float:
        return SHARE_MAX / LOOP_SHARE_MAX


class InstantPacer:
    """The pacer of a SnapshotThrottle for pages of instants."""

    def __init__(self, command_latency: CommandLatency) -> None:
        self._command_latency = command_latency
        self._share = SHARE_MAX
        self._adjust_at = 0.0

    def observe_chunk(self, now: float) -> float:
        """Note that a step was read. Returns the factor for the throttle's limits."""
        latency = self._command_latency
        if latency.is_baseline(now):  # a backup begins
            self._share, self._adjust_at = SHARE_MAX, now + ADJUST_INTERVAL_S
        elif now >= self._adjust_at:
            self._adjust_at = now + ADJUST_INTERVAL_S
            self._adjust(latency.p99_s(now))
        latency.observe_snapshot_chunk(now)  # the baseline must not follow the delays that the backup causes
        return self._share / LOOP_SHARE_MAX

    def _adjust(self, p99_s: float | None) -> None:
        baseline_s = self._command_latency.baseline_p99_s or BASELINE_S_ASSUMED
        if p99_s is None or p99_s <= max(SLOWDOWN_MAX * baseline_s, baseline_s + DELAY_S_HARMLESS):
            self._share = min(SHARE_MAX, self._share + SHARE_GROWTH)
        elif self._share > SHARE_MIN:
            self._share = max(SHARE_MIN, self._share / 2)
            self._command_latency.reset_recent()  # they were measured at the previous share
