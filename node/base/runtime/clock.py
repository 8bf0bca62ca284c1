"""Clocks are injected: I/O code calls a `Clock`, pure code gets `now`. P7 lists what depends on the wall clock."""

import asyncio
import time
from typing import Protocol

from ringhold.core.host.system import now_s


def wall_clock_ms() -> int:
    """Unix time, only for what outlasts a process (the expiry of credentials, a scrub's age) and to report its skew."""
    return time.time_ns() // 1_000_000


class Clock(Protocol):
    """A clock that includes the time while the machine is suspended. Its rate may deviate by at most 10 %."""

    def now(self) -> float:
        """Return the seconds since an arbitrary point in time. Never decreases."""

    async def sleep(self, seconds: float) -> None:
        """Return when at least `seconds` have passed on this clock."""


class BootClock:
    """The machine's clock: CLOCK_BOOTTIME on Linux."""

    now = staticmethod(now_s)  # a method around it would double the cost, and every request reads it several times

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class LoopClock:
    """The running event loop's time, for tests and measurements under virtual time."""

    def now(self) -> float:
        return asyncio.get_running_loop().time()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
