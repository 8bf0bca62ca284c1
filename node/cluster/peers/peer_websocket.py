"""The WebSockets between nodes, on the HTTP port, with the interface of a gRPC stream of bytes.

They carry Raft frames, requests and heartbeats, each kind on a WebSocket of its own.

aiohttp makes the HTTP handshake, and `PeerWebSocket` then takes over the connection and its framing (RFC 6455, section
5). aiohttp reads and writes only in coroutines, which would cost each message a task's wake-up and an iteration of the
event loop. And it can't raise its limit for messages once the peer has authenticated itself.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from contextvars import ContextVar
from math import inf
from typing import cast

import grpc
from aiohttp import (
    ClientError,
    ClientHandlerType,
    ClientRequest,
    ClientResponse,
    ClientSession,
    ClientTimeout,
    ClientWSTimeout,
    DummyCookieJar,
    TCPConnector,
    WSCloseCode,
    WSMsgType,
    web,
)

from ringhold.gossip.http import HttpTls

from ...base.tls.credentials import uris_in

WEBSOCKET_PATH = "/raft/v1"
KIND_PARAMETER = "kind"
"""Names the messages of a WebSocket in its URL, unless they are Raft frames."""

CONNECT_S_MAX = 2.0
"""Limit for the WebSocket handshake. A peer that hangs still accepts TCP connections."""
PING_S = 5.0
"""Idle time before a ping. Without an answer the connection is closed after half of this time."""
CLOSE_S_MAX = 1.0
"""How long to wait until the last frames have left and the peer's close frame has arrived."""
UNSENT_POLL_S = 0.01
FRAME_BYTES_MAX = 64 * 1024 * 1024
"""Limit for received frames, unless `frame_bytes_max_for` raises it. Nodes send much smaller ones."""
OPENING_BYTES_MAX = 2_048
"""Limit for everything that a caller sends before it has proved that it knows the cluster secret. A node sends about
250 bytes."""
REASON_BYTES_MAX = 123
"""The space for a reason in a close frame (RFC 6455, section 5.5)."""

OPENED_TRANSPORT: ContextVar[asyncio.Transport | None] = ContextVar("opened_transport")
"""The transport of the last handshake that the current task has made."""

PONG_EVERY_BYTES = 256 * 1024
"""A sender's ping waits behind its unsent data, so the receiver sends an unsolicited pong after this many bytes (RFC
6455, section 5.5.3). A connection that carries less within the ping timeout counts as dead."""

CONTINUATION, BINARY, CLOSE, PING, PONG = 0x0, 0x2, 0x8, 0x9, 0xA
"""The kinds of frames that nodes use. The first byte of a frame has its kind, and FINAL unless the message goes on."""
FINAL = 0x80
MASKED = 0x80
"""The second byte has this flag, and the size of the payload or one of the keys of SIZE_BYTES."""
SIZE_BYTES = {126: 2, 127: 8}

NO_MASK = bytes(4)
"""The masking key of the node that has opened a WebSocket. Random keys serve to keep scripts in browsers from
confusing proxies, and would cost both ends a pass over each message."""


class WebSocketFailed(ConnectionError):
    """The WebSocket can't be opened, or the peer has refused it."""


class PeerWebSocket(asyncio.Protocol):
    """One end of a WebSocket, as an `AcceptedStream`. The hellos are `read`, and all later messages are delivered."""

    def __init__(
        self,
        *,
        transport: asyncio.Transport,
        peer: str,
        kind: str,
        has_tls: bool,
        is_opener: bool,
        frame_bytes_max: int,
    ) -> None:
        self.kind = kind
        """The `KIND_PARAMETER`; empty without one."""
        self.bytes_received = 0
        """Includes those of a message that is not complete yet."""
        self._transport = transport
        self._peer = peer
        self._mask = NO_MASK if is_opener else b""
        self._has_tls = has_tls
        self._frame_bytes_max = frame_bytes_max
        self._bytes_received_max = inf if is_opener else OPENING_BYTES_MAX
        self._next_pong_bytes = PONG_EVERY_BYTES

        self._unparsed = bytearray()
        self._fragments = bytearray()
        self._unread: deque[bytes] = deque()
        self._handle: Callable[[bytes], None] = self.keep
        self._has_news = asyncio.Event()
        """Set when a message is kept for `read`, and at the end."""
        self._has_ended = False
        self._refusal: str | None = None

        self._has_sent_close = False
        self._has_room = asyncio.Event()
        self._has_room.set()

        self._loop = asyncio.get_running_loop()
        self._received_at = self._loop.time()
        self._ping_timer = self._loop.call_later(PING_S, self._ping_if_idle)
        if transport.is_closing():
            self._end()
        else:
            self._http = cast("asyncio.Protocol", transport.get_protocol())
            transport.set_protocol(self)

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        certificate = None if self._transport.is_closing() else self._transport.get_extra_info("peercert")
        return {"peer_uri": [uri.encode() for uri in uris_in(certificate)]}

    def set_authenticated(self) -> None:
        """Allow large messages, because the peer that opened this WebSocket has proved that it knows the secret."""
        self._bytes_received_max = inf

    # Sending

    async def write(self, message: bytes, /) -> None:
        """Send a message, and wait while the connection's buffer is full. Raises ConnectionResetError."""
        if not self._is_open:
            raise ConnectionResetError("the WebSocket is closed")
        self.write_now(message)
        await self._has_room.wait()

    @property
    def is_writable(self) -> bool:
        """Whether the WebSocket is open, and the system has taken all that was written before."""
        return self._is_open and not self._transport.get_write_buffer_size()

    @property
    def _is_open(self) -> bool:
        return not self._has_sent_close and not self._transport.is_closing()

    def write_now(self, payload: bytes, /, kind: int = BINARY) -> None:
        """Send a frame without waiting. The WebSocket must be open."""
        size, masked = len(payload), MASKED if self._mask else 0
        if size < 126:
            header = bytes([FINAL | kind, masked | size])
        else:
            code = 126 if size < 1 << 16 else 127
            header = bytes([FINAL | kind, masked | code]) + size.to_bytes(SIZE_BYTES[code])
        self._transport.write(header + self._mask + payload)

    def _send_control(self, kind: int, payload: bytes = b"") -> None:
        """Send a ping or a pong, unless it would only pile up for a peer that reads nothing."""
        if self._is_open and self._has_room.is_set():
            self.write_now(payload, kind)

    def pause_writing(self) -> None:
        self._has_room.clear()
        self._http.pause_writing()  # the HTTP server limits how long that may last

    def resume_writing(self) -> None:
        self._has_room.set()
        self._http.resume_writing()

    # Receiving

    async def read(self) -> bytes | None:
        """The next message; None at the end. Raises WebSocketFailed if the peer has refused the stream."""
        while not self._unread and not self._has_ended:
            await self._wait_for_news()
        if self._unread:
            return self._take_unread()
        if self._refusal is not None:
            raise WebSocketFailed(self._refusal)
        return None

    async def deliver(self, handle: Callable[[bytes], None]) -> None:
        """Call `handle` with each further message, in the callback that receives it. Returns at the end."""
        while self._unread:
            handle(self._take_unread())
        self._handle = handle
        while not self._has_ended:
            await self._wait_for_news()

    async def _wait_for_news(self) -> None:
        self._has_news.clear()
        await self._has_news.wait()

    def _take_unread(self) -> bytes:
        if len(self._unread) == 1 and not self._transport.is_closing():
            self._transport.resume_reading()
        return self._unread.popleft()

    def keep(self, message: bytes) -> None:
        """Keep a message for `read`, and receive no more until it is taken."""
        self._unread.append(message)
        self._has_news.set()
        if not self._transport.is_closing():
            self._transport.pause_reading()

    def data_received(self, data: bytes) -> None:
        self._received_at = self._loop.time()
        self.bytes_received += len(data)
        if self.bytes_received > self._bytes_received_max:
            self._transport.abort()
            return
        if self.bytes_received >= self._next_pong_bytes:
            self._next_pong_bytes = self.bytes_received + PONG_EVERY_BYTES
            self._send_control(PONG)
        if not self._has_ended:
            self._unparsed += data
        while self._unparsed and (frame := self._take_frame()) is not None:
            self._handle_frame(*frame)

    def _take_frame(self) -> tuple[int, bytes] | None:
        """Remove the next frame, and return its first byte and its payload. None if it is incomplete or too large."""
        unparsed = self._unparsed
        if len(unparsed) == 1:
            return None
        size = unparsed[1] & ~MASKED
        mask_at = 2 + SIZE_BYTES.get(size, 0)
        start = mask_at + len(NO_MASK) if unparsed[1] & MASKED else mask_at
        if size in SIZE_BYTES:
            size = int.from_bytes(unparsed[2:mask_at])  # too low while the header is incomplete, but so is the frame
        if len(self._fragments) + size > self._frame_bytes_max:
            self._end()
            return None
        if len(unparsed) < start + size:
            return None
        first, mask, payload = unparsed[0], unparsed[mask_at:start], bytes(unparsed[start : start + size])
        del unparsed[: start + size]
        return first, unmasked(payload, mask) if any(mask) else payload

    def _handle_frame(self, first: int, payload: bytes) -> None:
        kind = first & ~FINAL
        if first == FINAL | BINARY:
            self._handle(payload)
        elif kind in (BINARY, CONTINUATION):  # nodes send whole messages, but a proxy may divide them
            self._fragments += payload
            if first & FINAL:
                message, self._fragments = bytes(self._fragments), bytearray()
                self._handle(message)
        elif kind == PING:
            self._send_control(PONG, payload)
        elif kind != PONG:  # CLOSE, or a frame that no node sends
            if kind == CLOSE and int.from_bytes(payload[:2]) == WSCloseCode.POLICY_VIOLATION:
                self._refusal = payload[2:].decode(errors="replace")
            self._end()

    # The end

    def _ping_if_idle(self) -> None:
        if (idle_s := self._loop.time() - self._received_at) < PING_S:
            self._ping_timer = self._loop.call_later(PING_S - idle_s, self._ping_if_idle)
        else:
            self._send_control(PING)
            self._ping_timer = self._loop.call_later(PING_S / 2, self._check_answered, self.bytes_received)

    def _check_answered(self, bytes_before: int) -> None:
        if self.bytes_received > bytes_before:
            self._ping_if_idle()
        else:
            self._transport.abort()

    def eof_received(self) -> None:
        self._end()

    def connection_lost(self, exc: Exception | None) -> None:
        self._end()
        self._has_room.set()
        self._http.connection_lost(exc)

    def _end(self) -> None:
        """Receive nothing more."""
        self._has_ended = True
        self._has_news.set()
        self._unparsed.clear()
        self._ping_timer.cancel()

    async def abort(self, code: grpc.StatusCode, details: str, /) -> None:
        reason = f"{code.name}: {details}".encode()[:REASON_BYTES_MAX].decode(errors="ignore")
        await self.close(WSCloseCode.POLICY_VIOLATION, reason.encode())

    async def close(self, code: int = WSCloseCode.OK, reason: bytes = b"") -> None:
        """End the connection within CLOSE_S_MAX, also if the peer has stopped reading."""
        if self._is_open:
            self.write_now(code.to_bytes(2) + reason, CLOSE)
            self._has_sent_close = True
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_S_MAX):
                    await self.deliver(lambda _: None)  # closing with unread bytes would discard the unsent ones
                    while self._has_unsent_bytes:  # noqa: ASYNC110 - a transport has no event for this
                        await asyncio.sleep(UNSENT_POLL_S)
        finally:
            self._end()
            if self._has_unsent_bytes:  # a transport that is merely closed keeps them, and its descriptor
                self._transport.abort()
            if not self._transport.is_closing():
                self._transport.close()

    @property
    def _has_unsent_bytes(self) -> bool:
        transport = self._transport
        if self._has_tls and transport.is_closing():  # it may not be asked any more, and asyncio limits its shutdown
            return False
        return bool(transport.get_write_buffer_size())


def unmasked(payload: bytes, mask: bytes | bytearray) -> bytes:
    """The payload of a frame without its mask.

    >>> unmasked(bytes.fromhex("7f9f4d5158"), bytes.fromhex("37fa213d"))
    b'Hello'
    """
    size = len(payload)
    repeated = (mask * (size // len(mask) + 1))[:size]
    return (int.from_bytes(payload) ^ int.from_bytes(repeated)).to_bytes(size)


def frame_bytes_max_for(message_bytes_max: int) -> int:
    """The limit for frames, which must hold the largest allowed request or page beside other messages."""
    return max(FRAME_BYTES_MAX, 4 * message_bytes_max)


def make_client_session() -> ClientSession:
    """The client for `connect`. Needs a running event loop. The caller must close it."""
    connector = TCPConnector(limit=0, use_dns_cache=False)  # a peer that is connected again may have a new address
    return ClientSession(
        connector=connector, cookie_jar=DummyCookieJar(), timeout=ClientTimeout(), middlewares=[note_transport]
    )


async def note_transport(request: ClientRequest, send: ClientHandlerType) -> ClientResponse:
    """A middleware that notes the transport of a handshake, which aiohttp's client WebSocket does not expose."""
    response = await send(request)
    OPENED_TRANSPORT.set(response.connection and response.connection.transport)
    return response


@asynccontextmanager
async def connect(
    client: ClientSession,
    address: str,
    tls: HttpTls | None = None,
    timeout_factor: float = 1.0,
    kind: str = "",
    frame_bytes_max: int = FRAME_BYTES_MAX,
) -> AsyncIterator[PeerWebSocket]:
    """A WebSocket to the node at this HTTP address, closed when the block ends. Raises WebSocketFailed.

    The acceptor must send the first message, and no other before it has got one. That message may arrive together with
    the handshake, so aiohttp still reads it.
    """
    scheme, options = ("https", tls.options) if tls else ("http", {})
    timeout_s = CONNECT_S_MAX * timeout_factor
    url, params = f"{scheme}://{address}{WEBSOCKET_PATH}", {KIND_PARAMETER: kind} if kind else None
    async with AsyncExitStack() as opened:
        try:
            async with asyncio.timeout(timeout_s):
                handshake = await client.ws_connect(url, params=params, timeout=ClientWSTimeout(ws_close=0), **options)
                await opened.enter_async_context(handshake)
                first = await handshake.receive()
        except (ClientError, TimeoutError) as error:
            raise WebSocketFailed(str(error) or f"no answer within {timeout_s:.1f} s") from error
        if first.type is not WSMsgType.BINARY:
            raise WebSocketFailed(first.extra or "the peer closed the connection without a reason")
        transport = OPENED_TRANSPORT.get()
        assert transport is not None, "aiohttp makes no WebSocket without one"
        stream = PeerWebSocket(
            transport=transport,
            peer=address,
            kind=kind,
            has_tls=tls is not None,
            is_opener=True,
            frame_bytes_max=frame_bytes_max,
        )
        opened.push_async_callback(stream.close)
        stream.keep(first.data)
        yield stream


def websocket_route(
    serve: Callable[[PeerWebSocket], Awaitable[None]], frame_bytes_max: int = FRAME_BYTES_MAX
) -> web.RouteDef:
    """The route of the HTTP server. `serve` is called with each WebSocket, which is closed when it returns."""

    async def handle(request: web.Request) -> web.StreamResponse:
        if (transport := request.transport) is None:
            raise ConnectionResetError("the caller has gone")
        handshake = web.WebSocketResponse(compress=False)
        await handshake.prepare(request)
        stream = PeerWebSocket(
            transport=transport,
            peer=request.remote or "",
            kind=request.query.get(KIND_PARAMETER, ""),
            has_tls=request.secure,
            is_opener=False,
            frame_bytes_max=frame_bytes_max,
        )
        try:
            await serve(stream)
        finally:
            await stream.close()
        return handshake

    return web.get(WEBSOCKET_PATH, handle)
