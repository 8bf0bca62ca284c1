"""Limits a background job in bytes per second, and in its share of the time. The pacer lowers both limits."""

from collections.abc import Callable
from math import inf

from ...base.runtime.clock import Clock
from .client_activity import ClientActivity, Load
from .pacer import Job, Pacer

BURST_S = 0.1
"""Unused capacity is kept for this time."""

LOOP_SHARE_MAX = 0.5
"""The largest share of the event loop's time. Raising it speeds transfers up if nothing else limits them, and delays
everything else."""

MAINTENANCE_SHARE = 1 / 3
"""The largest share for a requested scrub or a purge while clients write."""

WORK_S_MAX = 0.05
"""The longest time that is counted for one piece of work on the event loop. A piece takes a few milliseconds; if it
took longer, the machine was suspended or overloaded, and a long pause would not help."""

PAUSE_S_MAX = 30.0
"""Limits the pause after work in another thread that took very long, such as a compaction on a busy machine."""

BYTES_PER_S_MIN = 1024 * 1024
"""The pacer does not lower the limit below this, because a snapshot's chunk must arrive before its stream times out."""


class Throttle:
    """Token buckets that are shared by all tasks of one job, first come, first served.

    `bytes_per_s_max` 0 means unlimited. `pace` is called for each piece of work, and returns a factor for the limits.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        bytes_per_s_max: int = 0,
        pace: Callable[[float], float] = lambda _: 1.0,
        loop_share: float = LOOP_SHARE_MAX,
        work_s_max: float = WORK_S_MAX,
        burst_s: float = BURST_S,
    ) -> None:
        self._clock = clock
        self._bytes_per_s_max = bytes_per_s_max
        self._pace = pace
        self._loop_share = loop_share
        self._work_s_max = work_s_max
        self._burst_s = burst_s
        self._bytes_free_at = -inf  # each of the three is the time by which the earlier pieces are paid for
        self._loop_free_at = -inf
        self._urgent_free_at = -inf

    async def spend(self, size: int, worked_s: float, *, is_urgent: bool = False) -> None:
        """Account for a piece of `size` bytes that took `worked_s`, and wait until the next one may begin.

        Other tasks get to run in any case. An urgent piece waits only for the share of the time, and neither for the
        rate limit nor for the pacer.
        """
        now = self._clock.now()
        factor = self._pace(now)
        worked_s = min(worked_s, self._work_s_max)
        if is_urgent:
            self._urgent_free_at = max(self._urgent_free_at, now - worked_s) + worked_s / self._loop_share
            await self._clock.sleep(max(0.0, self._urgent_free_at - now))
            return
        free_at = max(self._loop_free_at, now - worked_s) + worked_s / (self._loop_share * factor)
        self._loop_free_at = free_at = min(free_at, now + PAUSE_S_MAX)
        if self._bytes_per_s_max:
            rate = max(factor * self._bytes_per_s_max, min(self._bytes_per_s_max, BYTES_PER_S_MIN))
            self._bytes_free_at = max(self._bytes_free_at, now - self._burst_s) + size / rate
            free_at = max(free_at, self._bytes_free_at)
        await self._clock.sleep(max(0.0, free_at - now))


def maintenance_throttle(
    clock: Clock, pacer: Pacer, clients: ClientActivity, work_s_max: float = WORK_S_MAX
) -> Throttle:
    """The throttle of a requested scrub or a purge. An operator waits for them, so they give way only to writes."""

    def pace(now: float) -> float:
        return pacer.observe_work(Job.MAINTENANCE, now) if clients.load(now) is Load.WRITES else inf

    return Throttle(clock=clock, pace=pace, loop_share=MAINTENANCE_SHARE, work_s_max=work_s_max)
