"""Tells the ages of backups by the log time of their cluster, which no wrong clock advances.

The writers, `prune` and a local folder may all share one clock. See docs/internals/backup.md.
"""

from collections.abc import Callable, Sequence
from itertools import pairwise
from math import inf
from typing import TypeAlias

from .contents import BackupManifest
from .origins import is_of_other_cluster

Measure: TypeAlias = Callable[[BackupManifest, BackupManifest], int]


def proven_ms(earlier: BackupManifest, later: BackupManifest) -> int:
    """The log times of two clusters can't be compared, so the time between their backups does not count."""
    if not earlier.log_time_ms or not is_of_same_cluster(earlier, later):
        return 0
    return max(0, later.log_time_ms - earlier.log_time_ms)


def believed_ms(earlier: BackupManifest, later: BackupManifest) -> int:
    """By the clock if the later backup has no log time. Otherwise those of version 0.3.0 would never grow old."""
    if not later.log_time_ms and is_of_same_cluster(earlier, later):
        return max(0, later.created_ms - earlier.created_ms)
    return proven_ms(earlier, later)


def is_of_same_cluster(earlier: BackupManifest, later: BackupManifest) -> bool:
    return earlier.origin is None if later.origin is None else not is_of_other_cluster(earlier, later.origin)


def older_s(backups: Sequence[BackupManifest], age_s: float, passed_ms: Measure = proven_ms) -> float:
    """Whatever has a time up to the result is at least `age_s` older than the last backup. Infinite without one.

    >>> times = [(10_000, 1_000), (20_000, 11_000), (9_030_000, 21_000)]  # the clock has jumped ahead
    >>> older_s([BackupManifest("", None, clock, False, log_time_ms=log) for clock, log in times], 15)
    15.0
    """
    if not backups:
        return inf
    left_ms = 1000 * age_s
    lowest_ms = inf  # of the younger backups, one of which may be from a clock that was behind
    for later, earlier in pairwise(reversed(backups)):
        lowest_ms = min(lowest_ms, later.created_ms - 1)
        left_ms -= passed_ms(earlier, later)
        if left_ms <= 0:
            return min(lowest_ms, earlier.created_ms - left_ms) / 1000
    return min(lowest_ms, backups[0].created_ms - left_ms) / 1000
