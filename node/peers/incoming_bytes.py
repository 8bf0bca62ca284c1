"""Observes the bytes of a WebSocket as they arrive, because aiohttp reports only complete messages."""

import asyncio
from math import inf
from typing import cast

PONG_EVERY_BYTES = 256 * 1024
"""A sender's ping waits behind its unsent data, so the receiver sends an unsolicited pong after this many bytes (RFC
6455, section 5.5.3). A connection that carries less within the ping timeout counts as dead."""

SERVER_PONG = b"\x8a\x00"
CLIENT_PONG = b"\x8a\x80\x00\x00\x00\x00"
"""Empty frames. A client's has a masking key, although there is no payload to mask."""


class IncomingBytes(asyncio.Protocol):
    """Stands between a connection and aiohttp. It aborts the connection if `count` exceeds `count_max`.

    aiohttp keeps each message in memory until it is complete, and its own limit can't be raised after authentication.
    """

    def __init__(self, *, transport: asyncio.Transport, pong: bytes, count_max: float = inf) -> None:
        self.count = 0
        self.count_max = count_max
        self._transport = transport
        self._pong = pong
        self._next_pong_count = PONG_EVERY_BYTES
        if not transport.is_closing():
            self._protocol = cast("asyncio.Protocol", transport.get_protocol())
            transport.set_protocol(self)

    def data_received(self, data: bytes) -> None:
        self.count += len(data)
        if self.count > self.count_max:
            self._transport.abort()
            return
        if self.count >= self._next_pong_count and not self._transport.is_closing():
            self._next_pong_count = self.count + PONG_EVERY_BYTES
            self._transport.write(self._pong)  # aiohttp writes each frame within one callback, so this splits none
        self._protocol.data_received(data)

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(exc)
