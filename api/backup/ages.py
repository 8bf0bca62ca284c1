"""Tells the ages of backups by the log time of their cluster, which no wrong clock advances.

The writers, `prune` and a local folder may all share one clock. See docs/internals/timeline.md.
"""

from collections.abc import Sequence
from itertools import pairwise
from math import inf

from .contents import BackupManifest


def surely_older_s(backups: Sequence[BackupManifest], age_s: float) -> float:
    """Whatever has a time up to the result is at least `age_s` older than the last backup. Infinite if unknown.

    >>> times = [(10_000, 1_000), (20_000, 11_000), (9_030_000, 21_000)]  # the clock has jumped ahead
    >>> surely_older_s([BackupManifest("", None, clock, False, log_time_ms=log) for clock, log in times], 15)
    15.0
    """
    if not backups or not backups[-1].log_time_ms:
        return inf
    left_ms = 1000 * age_s
    lowest_ms = inf  # of the younger backups, one of which may be from a clock that was behind
    for later, earlier in pairwise(reversed(backups)):
        lowest_ms = min(lowest_ms, later.created_ms - 1)
        left_ms -= passed_ms(earlier, later)
        if left_ms <= 0:
            return min(lowest_ms, earlier.created_ms - left_ms) / 1000
    return min(lowest_ms, backups[0].created_ms - left_ms) / 1000


def passed_ms(earlier: BackupManifest, later: BackupManifest) -> int:
    if not later.log_time_ms or earlier.origin != later.origin:  # only their clocks can tell
        return max(0, later.created_ms - earlier.created_ms)
    return max(0, later.log_time_ms - earlier.log_time_ms) if earlier.log_time_ms else 0
