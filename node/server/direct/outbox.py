"""The frames that a direct connection has not sent yet. Small ones share a write, and overtake large ones."""

import asyncio
from collections import deque

from ....api.limits import KIB
from ..dispatcher import Release

PIECE_BYTES = 64 * KIB
"""A large response is passed to the transport in pieces, so that the transport holds little that is not counted."""


class Outbox:
    """A small frame waits for at most one large one. The owner sets `is_blocked` while the transport is full."""

    def __init__(self, transport: asyncio.WriteTransport) -> None:
        self.is_blocked = False
        self.small: list[bytes] = []
        self.small_bytes = 0
        self.large: deque[tuple[bytes, Release]] = deque()
        """Each with what gives back its room."""
        self._written_bytes = 0
        """Of the first large frame."""
        self._transport = transport

    def flush(self) -> None:
        """Write as much as the transport takes."""
        transport = self._transport
        while not self.is_blocked and not transport.is_closing():
            if self.small and not self._written_bytes:
                frames, self.small, self.small_bytes = self.small, [], 0
                transport.write(b"".join(frames))
            if not self.large or self.is_blocked:
                return
            (frame, release), start = self.large[0], self._written_bytes
            self._written_bytes += PIECE_BYTES
            if self._written_bytes >= len(frame):
                self._written_bytes = 0
                self.large.popleft()
                release()
            transport.write(frame[start : start + PIECE_BYTES])

    def discard(self) -> None:
        self.small, self.small_bytes = [], 0
        while self.large:
            self.large.popleft()[1]()
