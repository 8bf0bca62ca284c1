"""The archiver's timing rules: which time a restore point gets if the clock steps, and how long to wait after a gap."""

from collections.abc import Iterable
from typing import NamedTuple

from ringhold.core.wire.backoff import longest_pause_s

BEHIND_MS_MAX = 500
"""A clock that is further behind the times of the restore points gets a warning."""

BEHIND_STORE_MS_MAX = 2_000
"""A clock that is further behind the destination's gets a warning. A destination may report only whole seconds."""

UNRECORDED_DELAY_MS_MAX = 200
"""An answer that is later than its series says, by more than this, begins a new series, whose head has the delay."""

STEP_MS_MAX = 3_600_000
"""A larger step back is believed. Otherwise a clock that was once years ahead would spoil all later times."""

SLEW = 0.99
"""Times that are ahead of the clock advance at this rate, so that it catches up."""

GAPS_WITHIN_MS = 86_400_000
FIRST_GAP_PAUSE_S = 30.0
GAP_PAUSE_S_MAX = 3600.0


class ClockReading(NamedTuple):
    """The wall clock, the time that a restore point was given for it, and the monotonic clock right after that."""

    clock_ms: int
    given_ms: int
    monotonic_ms: float

    def earliest_at(self, monotonic_ms: float) -> int:
        """A time that is not below anything the wall clock has shown since, even if it has stepped back.

        >>> [ClockReading(1_000, given_ms, 0).earliest_at(10_000) for given_ms in (1_000, 4_000)]
        [11000, 13900]
        """
        elapsed_ms = monotonic_ms - self.monotonic_ms
        return max(self.clock_ms + int(elapsed_ms), self.given_ms + int(SLEW * elapsed_ms))


def time_of_point(clock_ms: int, earliest_ms: Iterable[int]) -> int:
    """The time to give a restore point. It ignores a step back of the clock, or `--at` would include later writes.

    `earliest_ms` has several estimates of what the clock would show without a step.

    >>> [time_of_point(clock_ms, [5_000_001, 5_010_000]) for clock_ms in (5_010_003, 4_980_000, 1_000)]
    [5010003, 5010000, 1000]
    """
    return max(each for each in (clock_ms, *earliest_ms) if each - clock_ms <= STEP_MS_MAX)


def pause_after_gap_s(bases_ms: list[int], last_ms: int) -> float:
    """How long to wait before the backup after a gap. The pause grows with the number of recent gaps.

    The cause of a gap, such as a full disk, may end each new journal at once, and each backup reads all records. The
    times of the backups (`bases_ms`) and of the last restore point (`last_ms`) are stored, so they survive a restart.

    >>> [pause_after_gap_s([0] * count, 2_000) for count in (1, 2, 3, 20)]
    [0.0, 28.0, 58.0, 3598.0]
    """
    recent = [each for each in bases_ms if last_ms - GAPS_WITHIN_MS < each <= last_ms]
    if len(recent) < 2:
        return 0.0
    lasted_s = (last_ms - max(recent)) / 1000
    return max(0.0, longest_pause_s(len(recent) - 2, FIRST_GAP_PAUSE_S, GAP_PAUSE_S_MAX) - lasted_s)
