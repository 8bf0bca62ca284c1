"""Slows the writers of a group, as a last resort, while they outrun a snapshot transfer that repairs it.

Writers *outrun* a transfer if they change rows faster than it sends them. Chunks that resend such rows are *urgent*,
and wait for no rate limit. So that happens only if the network, the target or this event loop can't go faster. Writers
then get half of the stream. See precedence.py and docs/internals/consensus.md.
"""

import asyncio
from math import inf

from ...base.runtime.clock import Clock
from ..replication.write_loop import WriteLoop

WRITERS_SHARE = 0.5
"""The writers' share of the chunks of an outrun transfer. Higher lengthens the transfer; at 1 it would never end."""

LEAD_CHUNKS_MAX = 16
"""By how much writers may exceed their share before they wait. Lowering it: short bursts wait, too."""

WAIT_S_MAX = 0.5
"""After this time the group gets an extra group commit, so that small writes pass while a burst is made up for. If no
chunk was sent meanwhile, the brake is released, so that a target that hangs fails no request."""

PRIORITY_S = 1.0
"""For this time after writers have waited, all chunks are urgent."""


class Brake:
    """Suspends a group's writes while they add too much to one transfer. Both sides are counted in chunks."""

    def __init__(self, *, group: int, write_loop: WriteLoop, clock: Clock) -> None:
        self._group = group
        self._write_loop = write_loop
        self._clock = clock
        self._lead = 0.0  # the chunks that writers have added beyond their share
        self._lead_at_extra_commit = inf
        """An extra group commit waits until the stream has made up for the last, or they alone might outrun it."""
        self._was_urgent = False
        """Whether the last chunk was urgent. Writers never wait for a transfer that waits for its rate limit."""
        self._has_sent = False
        """Whether a chunk has been sent since the timer was started."""
        self._timer: asyncio.TimerHandle | None = None  # set exactly while the group is suspended
        self._released_at = -inf

    @property
    def has_priority(self) -> bool:
        """Whether the transfer must go as fast as it can, because writers wait for it."""
        return self._timer is not None or self._clock.now() - self._released_at < PRIORITY_S

    def count_written(self, chunks: float) -> None:
        if not self._was_urgent or not chunks:
            return
        self._lead += chunks
        if self._lead > LEAD_CHUNKS_MAX and self._timer is None:
            self._write_loop.suspend(self._group)
            self._start_timer()

    def count_sent(self, *, is_urgent: bool) -> None:
        if not is_urgent:
            self.reset()
            return
        self._was_urgent = self._has_sent = True
        self._lead = max(0.0, self._lead - WRITERS_SHARE)
        if self._lead <= LEAD_CHUNKS_MAX:
            self._release()

    def reset(self) -> None:
        """Release the writers, because the transfer has caught up with them, is no repair, or has lost its stream."""
        self._was_urgent = False
        self._lead = 0.0
        self._release()

    def _start_timer(self) -> None:
        self._has_sent = False
        self._timer = asyncio.get_running_loop().call_later(WAIT_S_MAX, self._time_out)

    def _time_out(self) -> None:
        if self._has_sent:
            if self._lead <= self._lead_at_extra_commit:
                self._lead_at_extra_commit = self._lead
                self._write_loop.store_once(self._group)
            self._start_timer()
        else:  # the stream stands still, and what is written meanwhile is no fault of the writers
            self._was_urgent = False
            self._release()

    def _release(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._lead_at_extra_commit = inf
            self._released_at = self._clock.now()
            self._write_loop.resume(self._group)
