"""The event loop of a node: asyncio's, which also measures its idle time and lets expensive requests take turns."""

import asyncio
import selectors
import time
from collections.abc import Awaitable, Callable

GIVE_WAY_S_MAX = 0.001
"""See `next_idle_slice`. Higher: a busy node answers short requests sooner, and long reads later."""

TURN_SHARE = 0.5
TURN_S_MAX = 0.005
"""A turn lasts for this share of the time that it has given way, at most this long. A node that lacks CPU has long
iterations, so a single slice in each would leave queries a few percent of its time. Higher: short requests wait longer.
"""


class TimingSelector(selectors.DefaultSelector):
    """The system's selector, which adds up the time that it waits for events."""

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__()
        self._now = now
        self.idle_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0:
            return super().select(timeout)
        began_at = self._now()
        events = super().select(timeout)
        self.idle_s += self._now() - began_at
        return events


class LoopTurns:
    """Lets the tasks of expensive requests run one after the other, with other callbacks in between."""

    def __init__(self, loop: "NodeEventLoop") -> None:
        self._loop = loop
        self._lock = asyncio.Lock()
        self._task_id = 0
        """Identifies the task that has the turn. A reference would keep its result in memory."""
        self._ends_at = 0.0

    def has_turn(self) -> bool:
        return id(asyncio.current_task()) == self._task_id and self._loop.time() < self._ends_at

    async def wait(self, give_way_s_max: float) -> None:
        """Wait for the current task's turn. A new turn first gives way for at least one iteration."""
        if self.has_turn():
            return
        now = self._loop.time
        async with self._lock:
            began_at = now()
            await asyncio.sleep(0)
            while now() - began_at < give_way_s_max and self._loop.has_ready_callbacks:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0)
        resumed_at = now()
        self._task_id = id(asyncio.current_task())
        self._ends_at = resumed_at + min(TURN_S_MAX, TURN_SHARE * (resumed_at - began_at))


class NodeEventLoop(asyncio.SelectorEventLoop):
    """asyncio's event loop with a TimingSelector."""

    time = staticmethod(time.monotonic)  # as in asyncio, but without a method around it: a slice reads it at each step

    def __init__(self) -> None:
        self._timing_selector = TimingSelector(self.time)
        super().__init__(self._timing_selector)
        self.turns = LoopTurns(self)

    @property
    def idle_s(self) -> float:
        return self._timing_selector.idle_s

    @property
    def has_ready_callbacks(self) -> bool:
        """Whether other callbacks are ready. If asyncio stops exposing that, long reads give way for one iteration."""
        return bool(getattr(self, "_ready", False))


def idle_s() -> float:
    """The time for which the running loop has waited for events so far. Other kinds of loops count as always idle."""
    loop = asyncio.get_running_loop()
    return loop.idle_s if isinstance(loop, NodeEventLoop) else loop.time()


async def next_iteration() -> None:
    """The pause of work that must not queue behind expensive requests, such as the metrics that would show them."""
    await asyncio.sleep(0)


async def next_slice() -> None:
    """Wait for the turn of an expensive request to use the event loop for a millisecond or two (P8, P12).

    After a plain `asyncio.sleep(0)`, each iteration would run a slice of every such request, and a cheap request, which
    needs a few iterations, would wait for all of them several times. On a NodeEventLoop they take turns instead,
    one in every second iteration.
    """
    await _next_turn(0.0)


async def next_idle_slice() -> None:
    """`next_slice` for a long read: it also gives way until the loop has nothing else to do, or for a millisecond.

    A task that has slept runs before the events that have arrived meanwhile. So a short request would wait for a slice
    in each of the iterations that it needs. This way it waits only for the slice during which it has arrived.
    """
    await _next_turn(GIVE_WAY_S_MAX)


def has_loop_turn() -> bool:
    """Whether the current task's turn still lasts, so that `next_slice` would return at once."""
    loop = asyncio.get_running_loop()
    return isinstance(loop, NodeEventLoop) and loop.turns.has_turn()


def _next_turn(give_way_s_max: float) -> Awaitable[None]:
    loop = asyncio.get_running_loop()
    return loop.turns.wait(give_way_s_max) if isinstance(loop, NodeEventLoop) else asyncio.sleep(0)
