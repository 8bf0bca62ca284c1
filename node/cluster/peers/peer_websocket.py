"""The WebSockets between nodes, on the HTTP port, with the interface of a gRPC stream of bytes.

They carry Raft frames, requests and heartbeats, each kind on a WebSocket of its own.
"""

import asyncio
import types
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable, Mapping
from contextlib import asynccontextmanager, closing, suppress
from contextvars import ContextVar
from math import inf
from typing import Any, cast

import grpc
from aiohttp import (
    ClientError,
    ClientHandlerType,
    ClientRequest,
    ClientResponse,
    ClientSession,
    ClientTimeout,
    ClientWebSocketResponse,
    ClientWSTimeout,
    DummyCookieJar,
    TCPConnector,
    WSCloseCode,
    WSMsgType,
    web,
)

from ringhold.gossip.http import HttpTls

from ...base.runtime.eager_task import raise_failure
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

SERVER_PONG = b"\x8a\x00"
CLIENT_PONG = b"\x8a\x80\x00\x00\x00\x00"
"""Empty frames. A client's has a masking key, although there is no payload to mask."""


class WebSocketFailed(ConnectionError):
    """The WebSocket can't be opened, or the peer has refused it."""


class IncomingBytes(asyncio.Protocol):
    """Counts a WebSocket's bytes on their way to aiohttp, and aborts the connection if `count` exceeds `count_max`.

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


class PeerWebSocket:
    """One end of a WebSocket, as an `AcceptedStream`."""

    def __init__(
        self,
        *,
        socket: ClientWebSocketResponse | web.WebSocketResponse,
        transport: asyncio.Transport,
        peer: str,
        kind: str,
        has_tls: bool,
        incoming: IncomingBytes,
    ) -> None:
        self.kind = kind
        """The `KIND_PARAMETER`; empty without one."""
        self._socket = socket
        self._transport = transport
        self._peer = peer
        self._has_tls = has_tls
        self.incoming = incoming
        self._unfinished_write: asyncio.Task[None] | None = None
        """What is left of a `write_now` that has had to wait."""
        self._write_has_finished = asyncio.Event()

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {"peer_uri": [uri.encode() for uri in uris_in(self._socket.get_extra_info("peercert"))]}

    def set_authenticated(self) -> None:
        """Allow large messages, because the peer that opened this WebSocket has proved that it knows the secret."""
        self.incoming.count_max = inf

    async def write(self, message: bytes, /) -> None:
        if self._unfinished_write is not None:
            await self._write_has_finished.wait()
        await self._socket.send_bytes(message)

    @property
    def is_writable(self) -> bool:
        """Whether the WebSocket is open, and the system has taken all that was written before."""
        transport = self._transport
        if self._socket.closed or transport.is_closing():
            return False
        return self._unfinished_write is None and not transport.get_write_buffer_size()

    def write_now(self, message: bytes, /) -> None:
        """Send a message without waiting. Requires `is_writable`.

        aiohttp writes only in a coroutine, which ends in its first step unless the message fills the buffer.
        """
        sending = self._socket.send_bytes(message)
        try:
            awaited = sending.send(None)  # run the coroutine's first step here, without a task
        except StopIteration:
            return  # it has ended, so the message is written
        self._write_has_finished.clear()
        self._unfinished_write = asyncio.create_task(self._finish_write(resume_coroutine(sending, awaited)))
        self._unfinished_write.add_done_callback(self._forget_write)

    async def _finish_write(self, rest: Awaitable[None]) -> None:
        try:
            await rest
        except ConnectionError:  # the reader sees the end of the stream
            self._transport.abort()

    def _forget_write(self, task: asyncio.Task[None]) -> None:
        self._unfinished_write = None
        self._write_has_finished.set()
        raise_failure(task)

    async def read(self) -> bytes | None:
        """The next message; None at the end. Raises WebSocketFailed if the peer has refused the stream."""
        received = await self._socket.receive()
        if received.type is WSMsgType.CLOSE and received.data == WSCloseCode.POLICY_VIOLATION:
            raise WebSocketFailed(str(received.extra))
        return received.data if received.type is WSMsgType.BINARY else None

    async def abort(self, code: grpc.StatusCode, details: str, /) -> None:
        reason = f"{code.name}: {details}".encode()[:REASON_BYTES_MAX].decode(errors="ignore")
        await self.close(WSCloseCode.POLICY_VIOLATION, reason.encode())

    async def close(self, code: int = WSCloseCode.OK, reason: bytes = b"") -> None:
        """End the connection within CLOSE_S_MAX, also if the peer has stopped reading.

        aiohttp must not wait for room here. It does so without a limit, and on a future that it shares with `write`,
        which a cancelled `write` leaves cancelled.
        """
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_S_MAX):
                    while self._has_unsent_bytes:  # noqa: ASYNC110 - a transport has no event for this
                        await asyncio.sleep(UNSENT_POLL_S)
                    await self._socket.close(code=code, message=reason)
        finally:
            if self._has_unsent_bytes:  # a transport that is merely closed keeps them, and its descriptor
                self._transport.abort()
            if not self._transport.is_closing():
                self._transport.close()
            if self._unfinished_write is not None:
                self._unfinished_write.cancel()
            await self._socket.close()  # it can't write any more, and only ends the pings

    @property
    def _has_unsent_bytes(self) -> bool:
        transport = self._transport
        if self._has_tls and transport.is_closing():  # it may not be asked any more, and asyncio limits its shutdown
            return False
        return bool(transport.get_write_buffer_size())


@types.coroutine
def resume_coroutine(coroutine: Coroutine[Any, Any, None], awaited: Any) -> Generator[Any]:
    """Goes on with a coroutine whose first step has yielded `awaited`."""
    with closing(coroutine), suppress(StopIteration):
        while True:
            yield awaited
            awaited = coroutine.send(None)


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
    """A WebSocket to the node at this HTTP address, closed when the block ends. Raises WebSocketFailed."""
    scheme, options = ("https", tls.options) if tls else ("http", {})
    timeout_s = CONNECT_S_MAX * timeout_factor
    try:
        async with asyncio.timeout(timeout_s):
            socket = await client.ws_connect(
                f"{scheme}://{address}{WEBSOCKET_PATH}",
                params={KIND_PARAMETER: kind} if kind else None,
                heartbeat=PING_S,
                autoclose=False,
                timeout=ClientWSTimeout(ws_close=CLOSE_S_MAX),
                max_msg_size=frame_bytes_max,
                **options,
            )
    except (ClientError, TimeoutError) as error:
        raise WebSocketFailed(str(error) or f"no answer within {timeout_s:.1f} s") from error
    transport = OPENED_TRANSPORT.get()
    assert transport is not None, "aiohttp makes no WebSocket without one"
    stream = PeerWebSocket(
        socket=socket,
        transport=transport,
        peer=address,
        kind=kind,
        has_tls=tls is not None,
        incoming=IncomingBytes(transport=transport, pong=CLIENT_PONG),
    )
    try:
        yield stream
    finally:
        await stream.close()


def websocket_route(
    serve: Callable[[PeerWebSocket], Awaitable[None]], frame_bytes_max: int = FRAME_BYTES_MAX
) -> web.RouteDef:
    """The route of the HTTP server. `serve` is called with each WebSocket, which is closed when it returns."""

    async def handle(request: web.Request) -> web.StreamResponse:
        if (transport := request.transport) is None:
            raise ConnectionResetError("the caller has gone")
        socket = web.WebSocketResponse(
            heartbeat=PING_S, autoclose=False, timeout=CLOSE_S_MAX, max_msg_size=frame_bytes_max, compress=False
        )
        await socket.prepare(request)
        stream = PeerWebSocket(
            socket=socket,
            transport=transport,
            peer=request.remote or "",
            kind=request.query.get(KIND_PARAMETER, ""),
            has_tls=request.secure,
            incoming=IncomingBytes(transport=transport, pong=SERVER_PONG, count_max=OPENING_BYTES_MAX),
        )
        try:
            await serve(stream)
        finally:
            await stream.close()
        return socket

    return web.get(WEBSOCKET_PATH, handle)
