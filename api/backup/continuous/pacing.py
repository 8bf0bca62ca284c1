"""The archiver's rules of time: what time a point gets, and how long it waits after a gap."""

from ..._internal.backoff import longest_pause_s

STEP_MS_MIN = 5_000
"""A point gets its time soon after its instant. Only beyond what that delay explains has a clock stepped back."""

STEP_MS_MAX = 3_600_000
"""Beyond this the clock is believed. Otherwise one that was once years ahead would spoil all later times."""

SLEW = 0.99
"""Times that are ahead of the clock advance at this rate, so that it catches up."""

GAPS_WITHIN_MS = 86_400_000
FIRST_GAP_PAUSE_S = 30.0
GAP_PAUSE_S_MAX = 3600.0


def time_of_point(clock_ms: int, previous_ms: int, elapsed_ms: int) -> int:
    """Times do not fall with the clock, or `--at` would give writes that began after its time.

    `elapsed_ms` is by the cluster, whose log time knows no steps.

    >>> [time_of_point(clock_ms, 5_000_000, 10_000) for clock_ms in (5_010_003, 4_980_000, 1_000)]
    [5010003, 5009900, 1000]
    """
    expected_ms = previous_ms + max(1, int(SLEW * elapsed_ms))
    has_stepped = clock_ms <= previous_ms or clock_ms < expected_ms - STEP_MS_MIN
    return expected_ms if has_stepped and expected_ms - clock_ms <= STEP_MS_MAX else clock_ms


def pause_after_gap_s(bases_ms: list[int], last_ms: int) -> float:
    """The cause of a gap, such as a full disk, may end each new journal at once, and each backup reads all records.

    The archiver has made backups at `bases_ms`, and its last point at `last_ms`. So a restart does not forget them.

    >>> [pause_after_gap_s([0] * count, 2_000) for count in (1, 2, 3, 20)]
    [0.0, 28.0, 58.0, 3598.0]
    """
    recent = [each for each in bases_ms if last_ms - GAPS_WITHIN_MS < each <= last_ms]
    if len(recent) < 2:
        return 0.0
    lasted_s = (last_ms - max(recent)) / 1000
    return max(0.0, longest_pause_s(len(recent) - 2, FIRST_GAP_PAUSE_S, GAP_PAUSE_S_MAX) - lasted_s)
