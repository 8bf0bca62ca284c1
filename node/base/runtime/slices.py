"""The one way in which a node runs a long computation: in slices, between which other callbacks run (P8).

Counted work ends a slice at the same place on every machine, and in the simulator. Elapsed time ends it where the count
is too low, or the disk or the processor is slow. No result depends on either. See docs/internals/network.md.

A `Sliced` generator yields the work since its last yield, or NEEDS_MEMORY before it takes a large record apart.
Write a long computation as such a generator, and run it with `await with_pauses(steps)` or with `yield from` in
another one. In a plain loop, call `Slice.spend` for each item or use `in_portions`. Methods that return
their result at once, such as `Filter.matches`, are for clients: tests/unit/node/base/runtime/test_slices.py fails if a
node calls one or drives a generator by hand.

Derive every slice size from WORK_PER_SLICE, using `per_slice(price)` for items that are handled in one call.
tests/test_tidy.py enforces this. Messages, log entries and engine writes cannot pause, and have their own size limits.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from math import inf

from ringhold.core.language.slicing import NEEDS_MEMORY, WORK_PER_SLICE, Result, Sliced

from .event_loop import next_slice

SLICE_S_MAX = 0.005
"""The time limit of a slice. Higher: undercounted work delays other requests for longer. Lower: more pauses."""

COMMANDS_S_MAX = 0.02
"""The limit to check, prepare and apply commands. Ordinary ones use up the work first, so batches stay large."""

ITEM_WORK = 256
"""The work of a little Python for one item, such as a record of a page or a result of a batch."""


class Slice:
    """The budget of work and time until the next pause. The defaults are WORK_PER_SLICE and the loop's clock."""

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

    def resume(self) -> None:
        """Go on after other callbacks have run, whose time does not count."""
        self._timed_at = self._now()

    async def pause(self, turn: Callable[[], Awaitable[object]] = next_slice) -> None:
        await turn()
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


class IterationSlice(Slice):
    """The slice that all callbacks of one iteration of the event loop share. Each calls `resume` before it works."""

    __slots__ = ("_is_used",)

    def renew(self) -> None:
        super().renew()
        self._is_used = False

    def resume(self) -> None:
        self._timed_at = self._now()
        if not self._is_used:
            self._is_used = True
            asyncio.get_running_loop().call_soon(self.renew)


async def in_portions[Item](
    handle: Callable[[Sequence[Item]], None], items: Sequence[Item], item_work: int = ITEM_WORK
) -> None:
    """Handle a quarter of a slice at a time, for items that are too cheap to read the clock after each."""
    count = WORK_PER_SLICE // 4 // item_work or 1
    if len(items) <= count:
        handle(items)
        return
    slice_ = Slice()
    for start in range(0, len(items), count):
        if start and slice_.spend(count * item_work):
            await slice_.pause()
        handle(items[start : start + count])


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
                await slice_.pause(pause)
                needs_memory = slice_.advance(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
    finally:
        steps.close()  # the traceback of an error would keep what they hold
        if held is not None:
            held.release()
