"""Limits snapshot transfers: bytes per second, and the share of the event loop's time. The pacer lowers both limits."""

from collections.abc import Callable
from math import inf

from ...base.runtime.clock import Clock

BURST_S = 0.1
"""Unused capacity is kept for this time."""

LOOP_SHARE_MAX = 0.5
"""The largest share of the event loop's time. Raising it speeds transfers up if nothing else limits them, and delays
everything else."""

CHUNK_WORK_S_MAX = 0.05
"""The longest time that is counted for one chunk. A chunk takes a few milliseconds; if it took longer, the machine was
suspended or overloaded, and a long pause would not help."""

BYTES_PER_S_MIN = 1024 * 1024
"""The pacer does not lower the limit below this, because a chunk must arrive before its stream times out."""


class SnapshotThrottle:
    """Token buckets that are shared by all snapshots of one direction, first come, first served."""

    def __init__(
        self, *, clock: Clock, bytes_per_s_max: int, pace: Callable[[float], float], loop_share: float = LOOP_SHARE_MAX
    ) -> None:
        """`bytes_per_s_max` 0 means unlimited. `pace` is called for each chunk, and returns a factor for the limits."""
        self._clock = clock
        self._bytes_per_s_max = bytes_per_s_max
        self._pace = pace
        self._loop_share = loop_share
        self._bytes_free_at = -inf  # each of the three is the time by which the earlier chunks are paid for
        self._loop_free_at = -inf
        self._urgent_free_at = -inf

    async def spend(self, size: int, worked_s: float, *, is_urgent: bool = False) -> None:
        """Account for a chunk of `size` bytes that took the event loop `worked_s`, and wait until the next one may go.

        Other tasks get a turn in any case, and in total at least as much time as all snapshots together. An
        urgent chunk waits only for that, and neither for the rate limit nor for the pacer.
        """
        now = self._clock.now()
        factor = self._pace(now)
        worked_s = min(worked_s, CHUNK_WORK_S_MAX)
        if is_urgent:
            self._urgent_free_at = max(self._urgent_free_at, now - worked_s) + worked_s / self._loop_share
            await self._clock.sleep(max(0.0, self._urgent_free_at - now))
            return
        self._loop_free_at = max(self._loop_free_at, now - worked_s) + worked_s / (self._loop_share * factor)
        free_at = self._loop_free_at
        if self._bytes_per_s_max:
            rate = max(factor * self._bytes_per_s_max, min(self._bytes_per_s_max, BYTES_PER_S_MIN))
            self._bytes_free_at = max(self._bytes_free_at, now - BURST_S) + size / rate
            free_at = max(free_at, self._bytes_free_at)
        await self._clock.sleep(max(0.0, free_at - now))
