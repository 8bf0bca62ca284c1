"""The pauses between attempts: exponential, so that those who retry do not keep an overloaded node busy."""

from collections.abc import Iterator
from itertools import count

REFUSALS_KEY = "ringhold-refusals"
"""The request header that says how often a call was refused as OVERLOADED, which gives it priority over new calls."""


def longest_pause_s(failures: int, first_s: float, pause_s_max: float) -> float:
    """The bound of the pause after some failures in a row. It doubles with each; the caller draws a part of it.

    >>> [longest_pause_s(failures, 0.1, 1.0) for failures in (0, 1, 2, 99)]
    [0.1, 0.2, 0.4, 1.0]
    """
    return min(pause_s_max, first_s * 2.0 ** min(failures, 16))


def growing_pauses_s(first_s: float, pause_s_max: float) -> Iterator[float]:
    """`longest_pause_s` for each failure of a series, without end."""
    return (longest_pause_s(failures, first_s, pause_s_max) for failures in count())


def transfer_allowance_s(size_bytes: int) -> int:
    """The extra time for an attempt to write this much, so that a slow link is not filled with its retries.

    The data crosses the network up to four times: to a gateway, the leader and two followers. At 10 Mbit/s, the
    minimum bandwidth, that takes almost a second for every 256 KiB.

    >>> transfer_allowance_s(100_000), transfer_allowance_s(1024 * 1024)
    (0, 4)
    """
    return size_bytes // (256 * 1024)
