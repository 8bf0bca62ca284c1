"""Limits the memory that connections to the HTTP port hold outside of any request that the dispatcher counts."""

import sys
from typing import Protocol

from ringhold.api.limits import KIB

FRAMING_BYTES_MAX = KIB
"""About this much of a request, such as spaces between headers, is not known from what aiohttp has parsed."""


class Abortable(Protocol):
    def abort(self) -> None:
        """Close the connection, and discard what it has not sent."""


class UncheckedBytes:
    """The bytes that each connection has sent before any credential check: headers, frames, and gossip bodies.

    One connection may have a quarter of `bytes_max`. If all together have more, the one with the most is closed.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._by_connection: dict[Abortable, int] = {}
        self._bytes = 0

    def add(self, connection: Abortable, size: int) -> None:
        own = self._by_connection[connection] = self._by_connection.get(connection, 0) + size
        self._bytes += size
        if own > self._bytes_max // 4:
            self._close(connection)
        while self._bytes > self._bytes_max:
            self._close(max(self._by_connection, key=self._by_connection.__getitem__))

    def remove(self, connection: Abortable, size: int) -> None:
        """Stop counting `size` bytes, or all with sys.maxsize. A remainder up to FRAMING_BYTES_MAX is dropped too."""
        own = self._by_connection.pop(connection, 0)
        self._bytes -= own
        if own - size > FRAMING_BYTES_MAX:
            self._by_connection[connection] = own - size
            self._bytes += own - size

    def replace(self, connection: Abortable, size: int) -> None:
        """Set the number of bytes that a connection holds."""
        self.remove(connection, sys.maxsize)
        if size:
            self.add(connection, size)

    def _close(self, connection: Abortable) -> None:
        self.remove(connection, sys.maxsize)
        connection.abort()
