"""The text of /metrics. Creating it takes milliseconds, so it is made in slices, in a limited share of the time."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from math import inf

from ...base.runtime.clock import Clock
from ...base.runtime.event_loop import next_iteration
from ...base.runtime.slices import Slice
from .metric_families import Family, texts_of

METRICS_SHARE_MAX = 0.1
"""The share of the time in which the event loop may create the text. Higher: frequent requests delay heartbeats and
clients. Lower: a second request waits longer."""

PAUSE_S_MAX = 1.0
"""The limit of the pause after a text. If one takes longer than its share of this, other tasks have used the time."""


class MetricsPage:
    """Creates the text on request. Requests that have to wait share one text."""

    def __init__(self, collectors: Sequence[Callable[[], AsyncIterator[Family]]], clock: Clock) -> None:
        self._collectors = collectors
        self._clock = clock
        self._creating = asyncio.Lock()
        self._text = b""
        self._created_at = -inf
        self._next_at = -inf

    async def text(self) -> bytes:
        """The text of the metrics, collected no earlier than this call."""
        requested_at = self._clock.now()
        async with self._creating:
            if self._created_at < requested_at:
                await self._clock.sleep(max(0.0, self._next_at - self._clock.now()))
                began_at = self._clock.now()
                try:
                    self._text, self._created_at = await self._create(), began_at
                finally:  # also if the caller has gone
                    ended_at = self._clock.now()
                    self._next_at = ended_at + min(PAUSE_S_MAX, (ended_at - began_at) * (1 / METRICS_SHARE_MAX - 1))
            return self._text

    async def _create(self) -> bytes:
        parts: list[str] = []
        metrics = [each for collect in self._collectors async for each in collect()]
        slice_ = Slice()
        for metric in metrics:
            for part in texts_of(metric):
                parts.append(part)
                if slice_.spend(len(part)):
                    await slice_.pause(next_iteration)
        return "".join(parts).encode()
