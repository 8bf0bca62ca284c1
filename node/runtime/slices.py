"""The one way in which a node runs a long computation: in slices, between which other callbacks run (P8).

Counted work ends a slice at the same place on every machine, and in the simulator. Elapsed time ends it where the count
is too low, or the disk or the processor is slow. No result depends on either. See docs/internals/cost.md.
"""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf

from ...api._internal.slicing import NEEDS_MEMORY, WORK_PER_SLICE, Result, Sliced
from .event_loop import next_slice

SLICE_S_MAX = 0.005
"""Raising it lets work that is counted too low delay other requests for longer. Lowering it causes more pauses."""


class Slice:
    """What may still be done before the next pause. By default it has WORK_PER_SLICE, and the running loop's clock."""

    __slots__ = ("_now", "_seconds", "_seconds_max", "_timed_at", "_work", "_work_max", "is_over")

    def __init__(
        self, *, now: Callable[[], float] | None = None, work_max: int = 0, seconds_max: float = SLICE_S_MAX
    ) -> None:
        self._now = now or asyncio.get_running_loop().time
        self._work_max = work_max or WORK_PER_SLICE
        self._seconds_max = seconds_max
        self.renew()

    def renew(self) -> None:
        """Begin the next slice, after a pause."""
        self._work = 0
        self._seconds = 0.0
        self._timed_at = self._now()
        self.is_over = False

    async def pause(self) -> None:
        await next_slice()
        self.renew()

    def spend(self, work: int) -> bool:
        """Count work, and the time since the slice was last used. Returns whether it is over."""
        now = self._now()
        self._work += work
        self._seconds += now - self._timed_at
        self._timed_at = now
        self.is_over = self._work >= self._work_max or self._seconds >= self._seconds_max
        return self.is_over

    def advance(self, steps: Sliced[object]) -> bool:
        """Take at least one step, and go on until the slice is over. Raises StopIteration with their result.

        Returns True if they have stopped at NEEDS_MEMORY. The time between two calls does not count, so computations
        in different callbacks can share a slice.
        """
        now = self._now
        self._timed_at = now()
        ends_at = self._timed_at + self._seconds_max - self._seconds
        work_left = self._work_max - self._work
        work = 0
        try:
            while (step := next(steps)) is not NEEDS_MEMORY:
                work += step
                if work >= work_left or now() >= ends_at:
                    return False
            return True
        finally:
            self.spend(work)


async def with_pauses(
    steps: Sliced[Result],
    *,
    work_max: int = 0,
    pause: Callable[[], Awaitable[object]] = next_slice,
    large_turns: asyncio.Semaphore | None = None,
    until: float = inf,
) -> Result:
    """Run a computation, and wait for `pause` after each slice. Raises TimeoutError at `until`, a time of the loop.

    From its first NEEDS_MEMORY on, it holds one of the `large_turns`.
    """
    slice_ = Slice(work_max=work_max)
    held = None
    try:
        needs_memory = slice_.advance(steps)  # most end here, and need no timer
        async with asyncio.timeout_at(None if until == inf else until):
            while True:
                if needs_memory and large_turns is not None and held is None:
                    await large_turns.acquire()
                    held = large_turns
                await pause()
                slice_.renew()
                needs_memory = slice_.advance(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
    finally:
        steps.close()  # the traceback of an error would keep what they hold
        if held is not None:
            held.release()
