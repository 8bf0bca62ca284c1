"""A *job* is one task of a purge, for one partition or for the node. It runs for as long as a coordinator asks."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from ...base.runtime.clock import Clock
from ...cluster.replication.pacer import Job as PacedWork
from ...cluster.replication.pacer import Pacer

ABANDONED_AFTER_S = 60.0
"""A job ends if nobody has asked for it this long. It covers the time in which a client finds another node."""

POLL_S = 0.1

TIME_SHARE = 1 / 3
"""The share of the time that the jobs of a node work while clients write, at the pacer's full rate, as for a scrub."""

PAUSE_S_MAX = 30.0
"""Limits the pause after a step that took very long, such as a compaction on a busy machine."""


class Abandoned(Exception):
    """Nobody waits for the job. Cancelling its task instead would leave the engine's thread at work."""


class Obstacle(Exception):
    """The purge can't end until an operator acts. The message continues a sentence that begins with the node's name."""


class Pace:
    """Lets the jobs of a node take turns, and slows them down while they delay the commands of clients."""

    def __init__(self, clock: Clock, pacer: Pacer) -> None:
        self.clock = clock
        self._pacer = pacer
        self._turn = asyncio.Lock()

    @asynccontextmanager
    async def step(self) -> AsyncIterator[None]:
        """Wait for a turn, run the block, and pause in proportion to its duration."""
        async with self._turn:
            began_at = self.clock.now()
            yield
            now = self.clock.now()
            share = 1.0 if self._pacer.is_idle(now) else TIME_SHARE * self._pacer.observe_work(PacedWork.SCRUB, now)
            await self.clock.sleep(min(PAUSE_S_MAX, (now - began_at) * (1 / share - 1)))


class Job:
    """What a coordinator learns of a job. `mark` is its result if it is that of a partition."""

    def __init__(self, pace: Pace) -> None:
        self.asked_at = pace.clock.now()
        self.waiting_for = ""
        self.share_done = 0.0
        self.mark = 0
        self.obstacle = ""
        self.ended = asyncio.Event()
        self._pace = pace

    @property
    def is_abandoned(self) -> bool:
        return self._pace.clock.now() - self.asked_at > ABANDONED_AFTER_S

    @asynccontextmanager
    async def step(self) -> AsyncIterator[None]:
        """One bounded piece of work. Raises Abandoned."""
        if self.is_abandoned:
            raise Abandoned
        self.waiting_for = ""
        async with self._pace.step():
            yield

    async def wait(self, what: str, seconds: float = POLL_S) -> None:
        """Pause, and tell the operator why. Raises Abandoned."""
        if self.is_abandoned:
            raise Abandoned
        self.waiting_for = what
        await self._pace.clock.sleep(seconds)

    async def wait_while(self, condition: Callable[[], object], what: str) -> None:
        while condition():
            await self.wait(what)
        self.waiting_for = ""
