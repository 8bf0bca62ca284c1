"""The WebSockets between nodes, on the HTTP port, with the interface of a gRPC stream of bytes."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc
from aiohttp import (
    ClientError,
    ClientSession,
    ClientTimeout,
    ClientWebSocketResponse,
    ClientWSTimeout,
    DummyCookieJar,
    TCPConnector,
    WebSocketError,
    WSCloseCode,
    WSMsgType,
    web,
)

from ...gossip.http import HttpTls
from ..tls.credentials import uris_in

RAFT_PATH = "/raft/v1"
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


class WebSocketFailed(ConnectionError):
    """The WebSocket can't be opened, or the peer has refused it."""


class OpeningLimit:
    """Stands between a connection and the parser of its WebSocket until the caller is authenticated.

    The parser keeps each message in memory until it is complete, and its own limit can't be changed later.
    """

    def __init__(self, parser: Any, messages: Any) -> None:
        self._parser = parser
        self._messages = messages
        self._bytes_left = OPENING_BYTES_MAX

    def feed_data(self, received: bytes) -> tuple[bool, bytes]:
        """Called by aiohttp with what has arrived. Returns whether the WebSocket is over, and what is left."""
        self._bytes_left -= len(received)
        if self._bytes_left >= 0:
            fed: tuple[bool, bytes] = self._parser.feed_data(received)
            return fed
        reason = f"a caller must authenticate itself within {OPENING_BYTES_MAX} bytes"
        self._messages.set_exception(WebSocketError(WSCloseCode.MESSAGE_TOO_BIG, reason))
        return True, b""

    def feed_eof(self) -> None:
        self._parser.feed_eof()


class AcceptedWebSocket(web.WebSocketResponse):
    """A WebSocket on which a caller can send only OPENING_BYTES_MAX until `remove_opening_limit` is called.

    Only this class and `RaftWebSocket` use private attributes of aiohttp, which has no interface for what
    they do. So setup.cfg allows only the minor version that is tested.
    """

    async def prepare(self, request: web.BaseRequest) -> Any:
        was_prepared = self.prepared  # aiohttp prepares each response again when its handler has returned
        writer = await super().prepare(request)
        if not was_prepared:
            self._connection: Any = request.protocol
            # If aiohttp kept its parser elsewhere, the assignment would succeed and limit nothing.
            assert self._connection._payload_parser is self._parser, "this aiohttp is not supported"  # noqa: SLF001
            self._connection._payload_parser = OpeningLimit(self._parser, self._reader)  # noqa: SLF001
        return writer

    def remove_opening_limit(self) -> None:
        if self._connection._payload_parser is not None:  # noqa: SLF001 - None after a disconnect
            self._connection._payload_parser = self._parser  # noqa: SLF001


class RaftWebSocket:
    """One end of a WebSocket, as an `AcceptedStream`."""

    def __init__(
        self, *, socket: ClientWebSocketResponse | web.WebSocketResponse, peer: str, kind: str, has_tls: bool
    ) -> None:
        self.kind = kind
        """The `KIND_PARAMETER`; empty without one."""
        self._socket = socket
        self._peer = peer
        self._writer: Any = socket._writer  # noqa: SLF001
        self._has_tls = has_tls

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {"peer_uri": [uri.encode() for uri in uris_in(self._socket.get_extra_info("peercert"))]}

    def set_authenticated(self) -> None:
        """The peer that has opened this WebSocket knows the cluster secret, so it may send large messages."""
        if isinstance(self._socket, AcceptedWebSocket):
            self._socket.remove_opening_limit()

    async def write(self, message: bytes, /) -> None:
        await self._socket.send_bytes(message)

    @property
    def is_writable(self) -> bool:
        """Whether the WebSocket is open, and the system has taken all that was written before."""
        transport = self._writer.transport
        return not (self._socket.closed or transport.is_closing() or transport.get_write_buffer_size())

    def write_now(self, message: bytes, /) -> None:
        """What `write` does before it waits for room, since no end asks for compression. Requires `is_writable`."""
        self._writer._write_websocket_frame(message, WSMsgType.BINARY, 0)  # noqa: SLF001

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
                self._writer.transport.abort()
            if not self._writer.transport.is_closing():
                self._writer.transport.close()
            await self._socket.close()  # it can't write any more, and only ends the pings

    @property
    def _has_unsent_bytes(self) -> bool:
        transport = self._writer.transport
        if self._has_tls and transport.is_closing():  # it may not be asked any more, and asyncio limits its shutdown
            return False
        return bool(transport.get_write_buffer_size())


def frame_bytes_max_for(message_bytes_max: int) -> int:
    """A frame must hold the largest request or page that the settings allow, beside other messages."""
    return max(FRAME_BYTES_MAX, 4 * message_bytes_max)


def make_client_session() -> ClientSession:
    """The client for `connect`. Needs a running event loop. The caller must close it."""
    connector = TCPConnector(limit=0, use_dns_cache=False)  # a peer that is connected again may have a new address
    return ClientSession(connector=connector, cookie_jar=DummyCookieJar(), timeout=ClientTimeout())


@asynccontextmanager
async def connect(
    client: ClientSession,
    address: str,
    tls: HttpTls | None = None,
    timeout_factor: float = 1.0,
    kind: str = "",
    frame_bytes_max: int = FRAME_BYTES_MAX,
) -> AsyncIterator[RaftWebSocket]:
    """A WebSocket to the node at this HTTP address, closed when the block ends. Raises WebSocketFailed."""
    scheme, options = ("https", tls.options) if tls else ("http", {})
    timeout_s = CONNECT_S_MAX * timeout_factor
    try:
        async with asyncio.timeout(timeout_s):
            socket = await client.ws_connect(
                f"{scheme}://{address}{RAFT_PATH}",
                params={KIND_PARAMETER: kind} if kind else None,
                heartbeat=PING_S,
                autoclose=False,
                timeout=ClientWSTimeout(ws_close=CLOSE_S_MAX),
                max_msg_size=frame_bytes_max,
                **options,
            )
    except (ClientError, TimeoutError) as error:
        raise WebSocketFailed(str(error) or f"no answer within {timeout_s:.1f} s") from error
    stream = RaftWebSocket(socket=socket, peer=address, kind=kind, has_tls=tls is not None)
    try:
        yield stream
    finally:
        await stream.close()


def raft_route(
    serve: Callable[[RaftWebSocket], Awaitable[None]], frame_bytes_max: int = FRAME_BYTES_MAX
) -> web.RouteDef:
    """The route of the HTTP server. `serve` is called with each WebSocket, which is closed when it returns."""

    async def handle(request: web.Request) -> web.StreamResponse:
        socket = AcceptedWebSocket(
            heartbeat=PING_S, autoclose=False, timeout=CLOSE_S_MAX, max_msg_size=frame_bytes_max, compress=False
        )
        await socket.prepare(request)
        stream = RaftWebSocket(
            socket=socket, peer=request.remote or "", kind=request.query.get(KIND_PARAMETER, ""), has_tls=request.secure
        )
        try:
            await serve(stream)
        finally:
            await stream.close()
        return socket

    return web.get(RAFT_PATH, handle)
