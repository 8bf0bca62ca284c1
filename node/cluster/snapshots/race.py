"""Paces a snapshot transfer that may not throttle writers, and detects that they outrun it. Pure."""

WINDOW_S = 10.0
"""Writes and sent chunks are compared over this time. Shorter reports bursts; longer delays the report and its end."""

WRITTEN_SHARE_MIN = 0.75
"""Writes outrun a transfer from this share of the chunks sent. It is below 1, as rewritten keys count only once."""

FIRST_PAUSE_S = 1.0
PAUSE_S_MAX = 3.0
"""The next chunk must still arrive before the target takes the stream for stalled."""

PAUSE_DECAY = 0.75
PAUSE_S_MIN = 0.01
"""Pauses shrink gradually, because a whole window of chunks at once would delay the writers again."""


class Race:
    """Compares writes with one transfer, in chunks. `is_outrun` is the verdict on the last complete window.

    A transfer is outrun if all its chunks were *urgent* (they only made up for writes) while nearly as many were
    written, or if it has paused for writers most of the time.
    """

    def __init__(self, now: float) -> None:
        self.is_outrun = False
        self._pause_s = 0.0
        self._begin_window(now)

    def _begin_window(self, now: float) -> None:
        self._ends_at = now + WINDOW_S
        self._written = self._paused_s = 0.0
        self._sent = 0
        self._has_caught_up = False

    def count_written(self, chunks: float) -> None:
        self._written += chunks

    def next_pause_s(self, *, are_writers_delayed: bool) -> float:
        """How long to leave the network to writers before the next chunk. They may be writing to other groups."""
        if are_writers_delayed:
            self._pause_s = min(PAUSE_S_MAX, max(FIRST_PAUSE_S, 2 * self._pause_s))
        else:
            self._pause_s = self._pause_s * PAUSE_DECAY if self._pause_s > PAUSE_S_MIN else 0.0
        self._paused_s += self._pause_s
        return self._pause_s

    def count_sent(self, now: float, *, is_urgent: bool) -> None:
        self._sent += 1
        self._has_caught_up |= not is_urgent
        if now >= self._ends_at:
            is_behind = not self._has_caught_up and self._written >= WRITTEN_SHARE_MIN * self._sent
            self.is_outrun = is_behind or self._paused_s >= WRITTEN_SHARE_MIN * WINDOW_S
            self._begin_window(now)
