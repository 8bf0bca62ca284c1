"""The event loop of a node: asyncio's, which can also poll sources of events that have no file descriptor."""

import asyncio
import selectors
import time
from collections.abc import Callable
from contextlib import nullcontext
from typing import TypeAlias

Poll: TypeAlias = Callable[[bool], bool]
"""Called once in each iteration of the loop. The argument is whether the loop has nothing else to do and will wait.

Returns whether it has scheduled callbacks, so that the loop must not wait.
"""

GIVE_WAY_S_MAX = 0.001
"""See `next_idle_slice`. Higher: a busy node answers short requests sooner, and long reads later."""


class PollingSelector(selectors.DefaultSelector):
    """The system's selector. Polls other sources before it looks for events of files and sockets."""

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__()
        self._now = now
        self.polls: list[Poll] = []
        self.idle_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        is_idle = timeout is None or timeout > 0
        for poll in self.polls:
            if poll(is_idle):
                timeout = 0
        if timeout == 0:
            return super().select(timeout)
        began_at = self._now()
        events = super().select(timeout)
        self.idle_s += self._now() - began_at
        return events


class NodeEventLoop(asyncio.SelectorEventLoop):
    """asyncio's event loop with a PollingSelector."""

    time = staticmethod(time.monotonic)  # as in asyncio, but without a method around it: a slice reads it at each step

    def __init__(self) -> None:
        self._polling_selector = PollingSelector(self.time)
        super().__init__(self._polling_selector)
        self.slice_lock = asyncio.Lock()
        """See `next_slice`."""

    @property
    def idle_s(self) -> float:
        return self._polling_selector.idle_s

    @property
    def has_ready_callbacks(self) -> bool:
        """Besides the one that is running. If asyncio no longer tells, long reads give way for one iteration."""
        return bool(getattr(self, "_ready", False))

    def add_poll(self, poll: Poll) -> None:
        self._polling_selector.polls.append(poll)

    def remove_poll(self, poll: Poll) -> None:
        self._polling_selector.polls.remove(poll)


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
    needs a few iterations, would wait for all of them several times. On a NodeEventLoop the slices take turns instead,
    one in every second iteration.
    """
    loop = asyncio.get_running_loop()
    async with loop.slice_lock if isinstance(loop, NodeEventLoop) else nullcontext():
        await asyncio.sleep(0)


async def next_idle_slice() -> None:
    """`next_slice` for a long read: it also gives way until the loop has nothing else to do, or for a millisecond.

    A task that has slept runs before the events that have arrived meanwhile. So a short request would wait for a slice
    in each of the iterations that it needs. This way it waits only for the slice during which it has arrived.
    """
    loop = asyncio.get_running_loop()
    if not isinstance(loop, NodeEventLoop):
        await asyncio.sleep(0)
        return
    async with loop.slice_lock:
        ends_at = loop.time() + GIVE_WAY_S_MAX
        await asyncio.sleep(0)
        while loop.has_ready_callbacks and loop.time() < ends_at:  # noqa: ASYNC110 - no event says that
            await asyncio.sleep(0)
