"""Slows the writers of a group while they outrun its repair (precedence.py), as a last resort.

Chunks that make up for writes are urgent, and wait for no rate limit. So writers outrun a copy only if the network, the
target or this event loop can't go faster. They then get half of the stream. See docs/internals/consensus.md.
"""

import asyncio
from math import inf

from ..replication.write_loop import WriteLoop
from ..runtime.clock import Clock

WRITERS_SHARE = 0.5
"""Of the chunks of a copy that is outrun. Raising it lengthens the copy, which would never end at 1."""

LEAD_CHUNKS_MAX = 16
"""By how much writers may exceed their share before they wait. Lowering it: short bursts wait, too."""

WAIT_S_MAX = 0.5
"""After this time the group gets an extra write cycle, so that small writes pass while a burst is made up for. If no
chunk was sent meanwhile, the brake is released, so that a target that hangs fails no request."""

PRIORITY_S = 1.0
"""For this time after writers have waited, all chunks are urgent."""


class Brake:
    """Compares what writers add to one copy with what it sends. Both are counted in chunks."""

    def __init__(self, *, group: int, write_loop: WriteLoop, clock: Clock) -> None:
        self._group = group
        self._write_loop = write_loop
        self._clock = clock
        self._lead = 0.0
        self._lead_at_extra_cycle = inf
        """The next extra cycle waits until the stream has made up for the last, or they alone might outrun it."""
        self._is_hurrying = False
        """Whether the last chunk was urgent. Writers never wait for a copy that waits for its rate limit."""
        self._has_sent = False
        """Since the timer was started."""
        self._timer: asyncio.TimerHandle | None = None
        self._released_at = -inf

    @property
    def has_priority(self) -> bool:
        """Whether the copy must go as fast as it can, because writers wait for it."""
        return self._timer is not None or self._clock.now() - self._released_at < PRIORITY_S

    def count_written(self, chunks: float) -> None:
        if not self._is_hurrying or not chunks:
            return
        self._lead += chunks
        if self._lead > LEAD_CHUNKS_MAX and self._timer is None:
            self._write_loop.suspend(self._group)
            self._start_timer()

    def count_sent(self, *, is_urgent: bool) -> None:
        if not is_urgent:
            self.reset()
            return
        self._is_hurrying = self._has_sent = True
        self._lead = max(0.0, self._lead - WRITERS_SHARE)
        if self._lead <= LEAD_CHUNKS_MAX:
            self._release()

    def reset(self) -> None:
        """The copy has caught up with the writers or is no repair, or its stream has ended."""
        self._is_hurrying = False
        self._lead = 0.0
        self._release()

    def _start_timer(self) -> None:
        self._has_sent = False
        self._timer = asyncio.get_running_loop().call_later(WAIT_S_MAX, self._time_out)

    def _time_out(self) -> None:
        if self._has_sent:
            if self._lead <= self._lead_at_extra_cycle:
                self._lead_at_extra_cycle = self._lead
                self._write_loop.store_once(self._group)
            self._start_timer()
        else:  # the stream stands still, and what is written meanwhile is no fault of the writers
            self._is_hurrying = False
            self._release()

    def _release(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._lead_at_extra_cycle = inf
            self._released_at = self._clock.now()
            self._write_loop.resume(self._group)
