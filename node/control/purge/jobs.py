"""A *job* is one task of a purge, for one partition or for the node. It runs for as long as a coordinator asks."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from ...base.runtime.clock import Clock
from ...cluster.replication.throttle import Throttle

ABANDONED_AFTER_S = 60.0
"""A job ends if nobody has asked for it this long. It covers the time in which a client finds another node."""

POLL_S = 0.1


class Abandoned(Exception):
    """Nobody waits for the job. Cancelling its task instead would leave the engine's thread at work."""


class Obstacle(Exception):
    """The purge can't end until an operator acts. The message continues a sentence that begins with the node's name."""


class Job:
    """What a coordinator learns of a job. `mark` is its result if it is that of a partition.

    The jobs of a node share the `throttle`, and the lock `working`, so that only one of them works at a time.
    """

    def __init__(self, *, clock: Clock, throttle: Throttle, working: asyncio.Lock) -> None:
        self.asked_at = clock.now()
        self.waiting_for = ""
        self.share_done = 0.0
        self.mark = 0
        self.obstacle = ""
        self.ended = asyncio.Event()
        self._clock = clock
        self._throttle = throttle
        self._working = working

    @property
    def is_abandoned(self) -> bool:
        return self._clock.now() - self.asked_at > ABANDONED_AFTER_S

    @asynccontextmanager
    async def step(self) -> AsyncIterator[None]:
        """One bounded piece of work. Raises Abandoned."""
        if self.is_abandoned:
            raise Abandoned
        self.waiting_for = ""
        async with self._working:
            began_at = self._clock.now()
            yield
            await self._throttle.spend(0, self._clock.now() - began_at)

    async def wait(self, what: str, seconds: float = POLL_S) -> None:
        """Pause, and tell the operator why. Raises Abandoned."""
        if self.is_abandoned:
            raise Abandoned
        self.waiting_for = what
        await self._clock.sleep(seconds)

    async def wait_while(self, condition: Callable[[], object], what: str) -> None:
        while condition():
            await self.wait(what)
        self.waiting_for = ""
