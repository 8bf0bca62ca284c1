"""The timers of AsyncClient. They are the event loop's, unless a test of the application has frozen its clock.

freezegun replaces `time.monotonic`, from which asyncio reads the time, so no pause or timeout would ever end. Then each
timer waits in a thread instead. See docs/guide/testing.md.
"""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from math import inf
from types import BuiltinFunctionType
from typing import Protocol


class Timer(Protocol):
    def cancel(self) -> None:
        """Keeps the callback from running, if it has not run yet."""


def call_later(loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[[], object]) -> Timer:
    """Like `loop.call_later`."""
    if may_be_frozen(loop):
        return ThreadTimer(loop=loop, seconds=seconds, callback=callback)
    return loop.call_later(seconds, callback)


def timeout(seconds: float) -> AbstractAsyncContextManager[object]:
    """Like `asyncio.timeout`."""
    if seconds == inf:
        return asyncio.timeout(None)
    return timeout_in_thread(seconds) if may_be_frozen(asyncio.get_running_loop()) else asyncio.timeout(seconds)


async def sleep(seconds: float) -> None:
    """Like `asyncio.sleep`."""
    if may_be_frozen(asyncio.get_running_loop()):
        with suppress(TimeoutError):
            async with timeout_in_thread(seconds):
                await asyncio.Event().wait()
    else:
        await asyncio.sleep(seconds)


def may_be_frozen(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the loop reads a clock that has been replaced. Some loops, such as uvloop, have their own."""
    return type(time.monotonic) is not BuiltinFunctionType and type(loop).time is asyncio.BaseEventLoop.time


@asynccontextmanager
async def timeout_in_thread(seconds: float) -> AsyncIterator[None]:
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(None) as limit:
        timer = ThreadTimer(loop=loop, seconds=seconds, callback=lambda: limit.reschedule(-inf))
        try:
            yield
        finally:
            timer.cancel()


class ThreadTimer:
    """Waits in a thread, and then runs the callback in the loop."""

    def __init__(self, *, loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[[], object]) -> None:
        self._loop = loop
        self._callback = callback
        self._cancelled = threading.Event()
        threading.Thread(target=self._wait, args=(seconds,), name="ringhold-timer", daemon=True).start()

    def cancel(self) -> None:
        self._cancelled.set()

    def _wait(self, seconds: float) -> None:
        if not self._cancelled.wait(min(seconds, threading.TIMEOUT_MAX)):
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._expire)

    def _expire(self) -> None:
        if not self._cancelled.is_set():
            self._callback()
