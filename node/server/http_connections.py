"""Accepts connections to the HTTP port, and closes those on which no request arrives or no answer is read.

aiohttp limits only the time between requests. Without these limits, anyone could keep connections open forever, or fill
the memory with requests that never end.
"""

import asyncio
import socket
import ssl
import sys
from asyncio import sslproto
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from http import HTTPStatus
from typing import TypeAlias, cast
from weakref import WeakSet

from aiohttp import web
from aiohttp.http_exceptions import BadHttpMessage, BadHttpMethod, InvalidURLError, LineTooLong

from ...api.errors import Reason, error_for
from ...api.limits import KIB
from ...core.wire.frames import PREAMBLE
from ...gossip.http import SERVER_KEEPALIVE_S
from ..base.memory_budget import MemoryBudget
from ..cluster.peers.peer_websocket import WEBSOCKET_PATH
from .access.unix_users import PeerSocket
from .admission.unchecked_bytes import UncheckedBytes
from .direct.server import DirectServer
from .rest.api import is_rest
from .rest.browsers import PROTECTIVE_HEADERS
from .rest.problems import malformed, problem_response
from .tls_connections import HandshakeLog, ServerTls

HttpHandler: TypeAlias = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

HANDSHAKE_S_MAX = 10.0
"""Limit for the TLS handshake."""
FIRST_REQUEST_S_MAX = 15.0
"""Limit for the headers of the first request."""
UNREAD_S_MAX = 30.0
"""A connection is closed if what was written to it waits for this long."""
LINGERING_S = 2.0
"""After an early error, the rest of the body is discarded for this long, so that the client receives the answer."""
SHUTDOWN_S_MAX = 1.0
"""How long requests may still run when the node has drained."""

URL_BYTES_MAX = 64 * KIB
"""Enough for two bounds of 4 KiB in percent-encoding and a page token."""
HEADER_BYTES_MAX = 17 * KIB
"""Enough for the id of an event in a cluster with 1,024 partitions."""
HEADERS_MAX = 64
BODY_BUFFER_BYTES = 64 * KIB
"""With twice as much of a body that no handler has read, the connection stops reading."""

HINTS: Mapping[type, str] = {
    InvalidURLError: ". Percent-encode spaces and all that is not ASCII",
    LineTooLong: f". A URL has at most {URL_BYTES_MAX} bytes, and a header {HEADER_BYTES_MAX}",
}


class HttpConnection(web.RequestHandler):
    """aiohttp's protocol with time limits. It answers requests in order, and reads at most 32 of them ahead."""

    peer_socket: PeerSocket

    def __init__(self, server: web.Server, unchecked: UncheckedBytes) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=SERVER_KEEPALIVE_S,
            lingering_time=LINGERING_S,
            access_log=None,  # type: ignore[arg-type]  # as documented for AppRunner
            auto_decompress=False,
            max_line_size=URL_BYTES_MAX,
            max_field_size=HEADER_BYTES_MAX,
            max_headers=HEADERS_MAX,
            read_bufsize=BODY_BUFFER_BYTES,
        )
        self.has_requests = False
        self.opened_at = asyncio.get_running_loop().time()
        self._unchecked = unchecked
        self._has_own_limit: Callable[[], bool] = lambda: False
        """Whether what arrives now is limited elsewhere: a body by the REST API, a WebSocket by `IncomingBytes`."""
        self._socket: asyncio.Transport | None = None
        """aiohttp forgets the transport when it begins to close it."""
        self._abort_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast("asyncio.Transport", transport)
        self.peer_socket = PeerSocket(transport)
        self._abort_after(self.opened_at + FIRST_REQUEST_S_MAX - asyncio.get_running_loop().time())
        super().connection_made(transport)

    def begin_requests(self, path: str) -> None:
        """Handle the first request. From now on each response waits until it is sent, except on Raft's WebSocket."""
        self._abort_after(None)
        if self._socket is not None and path != WEBSOCKET_PATH:
            self.has_requests = True
            self._socket.set_write_buffer_limits(high=1)

    def exempt_body(self, request: web.BaseRequest, path: str) -> None:
        """Stop counting what follows the headers of a request, if it has a limit of its own."""
        if is_rest(path):
            body = request.content
            self._has_own_limit = lambda: not body.is_eof()
            self._unchecked.remove(self, body.total_bytes)
        elif path == WEBSOCKET_PATH:
            self._has_own_limit = lambda: True

    def end_request(self, request: web.BaseRequest, path: str) -> None:
        """Stop counting the bytes of a request whose handler has ended."""
        size = len(request.raw_path) + sum([len(name) + len(value) for name, value in request.raw_headers])
        if not is_rest(path):
            self._has_own_limit = lambda: False
            size += request.content.total_bytes
        self._unchecked.remove(self, size)

    def data_received(self, data: bytes) -> None:
        if not self._has_own_limit():
            self._unchecked.add(self, len(data))
        super().data_received(data)

    def abort(self) -> None:
        if self._socket is not None:
            self._socket.abort()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._abort_after(UNREAD_S_MAX)

    def resume_writing(self) -> None:
        self._abort_after(None)
        super().resume_writing()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._abort_after(None)
        self._socket = None
        self._unchecked.remove(self, sys.maxsize)
        super().connection_lost(exc)

    def _abort_after(self, seconds: float | None) -> None:
        """Replace the time at which the connection is aborted. With None there is none."""
        if self._abort_timer is not None:
            self._abort_timer.cancel()
        if seconds is None or self._socket is None:
            self._abort_timer = None
        else:
            self._abort_timer = asyncio.get_running_loop().call_later(seconds, self._socket.abort)

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer a request that is not valid HTTP, or has caused an internal error."""
        error = error_for(Reason.UNKNOWN, "the node failed to process the request; its log has the error")
        if status == HTTPStatus.BAD_REQUEST:
            problem = (message or "").partition(":")[0]  # the rest quotes the input, which may be a token
            has_many_headers = problem.startswith("Too many headers")  # aiohttp has no class for this error
            hint = f". At most {HEADERS_MAX} are allowed" if has_many_headers else HINTS.get(type(exc), "")
            error = malformed(f"the request is not valid HTTP/1.1: {problem}{hint}")
            exc = exc if isinstance(exc, BadHttpMethod) else BadHttpMessage(problem)
        super().handle_error(request, status, exc, message)
        response = problem_response(error, list(PROTECTIVE_HEADERS))
        response.force_close()
        return response


class UndecidedConnection(asyncio.Protocol):
    """Becomes a direct connection if it begins with the preamble, and otherwise one for HTTP.

    Until then its transport is in `undecided`, because neither aiohttp nor the direct server would close it.
    """

    _transport: asyncio.Transport
    _timer: asyncio.TimerHandle

    def __init__(
        self, *, server: web.Server, direct: DirectServer, unchecked: UncheckedBytes, undecided: set[asyncio.Transport]
    ) -> None:
        self._undecided = undecided
        self._server = server
        self._direct = direct
        self._unchecked = unchecked
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._timer = asyncio.get_running_loop().call_later(FIRST_REQUEST_S_MAX, self._transport.abort)
        self._undecided.add(self._transport)

    def data_received(self, data: bytes) -> None:
        received = self._received = self._received + data
        protocol: asyncio.Protocol
        if received.startswith(PREAMBLE) and self._direct.is_accepting:
            protocol, received = self._direct.connection(self._unchecked), received[len(PREAMBLE) :]
        elif len(received) < len(PREAMBLE) and PREAMBLE.startswith(received):
            return
        else:
            protocol = HttpConnection(self._server, self._unchecked)
            protocol.opened_at = self._timer.when() - FIRST_REQUEST_S_MAX
        self._timer.cancel()
        self._undecided.discard(self._transport)
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(received)

    def connection_lost(self, _error: Exception | None) -> None:
        self._timer.cancel()
        self._undecided.discard(self._transport)


class BackpressureTls(ServerTls):
    """TLS that also pauses its writer for what waits in the buffer of the TCP transport.

    asyncio passes all of a write on to that buffer, and then reports it as sent. So each connection could keep one
    large response that neither counts as unread nor starts the timer for UNREAD_S_MAX.
    """

    _ssl_writing_paused: bool
    _state: sslproto.SSLProtocolState

    def abort_handshake(self) -> None:
        """Close the connection if its handshake is running, because no other protocol knows it yet."""
        if self._state is sslproto.SSLProtocolState.DO_HANDSHAKE:
            cast("asyncio.Transport", self._transport).abort()

    def _get_write_buffer_size(self) -> int:
        size: int = super()._get_write_buffer_size()  # type: ignore[misc]
        # Only while the TCP transport is full, because only then will it report that it has room again.
        if self._ssl_writing_paused and self._transport is not None:
            size += cast("asyncio.Transport", self._transport).get_write_buffer_size()
        return size


@asynccontextmanager
async def serving_http(
    application: web.Application,
    rest: HttpHandler,
    listeners: Sequence[socket.socket],
    context: ssl.SSLContext | None,
    memory: MemoryBudget | None = None,
    direct: DirectServer | None = None,
) -> AsyncIterator[None]:
    """Accept connections during the block. `rest` gets the requests of the REST API, and `application` all others.

    The REST API needs paths as they were sent, and decides itself when to accept a body. So it uses no router.
    """
    runner = web.AppRunner(application, shutdown_timeout=SHUTDOWN_S_MAX)
    await runner.setup()
    async with AsyncExitStack() as stack:
        stack.push_async_callback(runner.cleanup)
        server = cast("web.Server", runner.server)
        others = server.request_handler
        unchecked = UncheckedBytes((memory or MemoryBudget()).unfinished_http_bytes)
        undecided: set[asyncio.Transport] = set()
        with_tls: WeakSet[BackpressureTls] = WeakSet()
        handshake_log = HandshakeLog("http")

        @stack.push_async_callback
        async def abort_undecided() -> None:
            await asyncio.sleep(0)  # a transport that was just created calls `connection_made` in the next iteration
            for transport in list(undecided):
                transport.abort()
            for tls in list(with_tls):
                tls.abort_handshake()

        async def dispatch(request: web.BaseRequest) -> web.StreamResponse:
            connection, path = cast("HttpConnection", request.protocol), request.rel_url.raw_path
            if not connection.has_requests:
                connection.begin_requests(path)
            connection.exempt_body(request, path)
            try:
                return await (rest if is_rest(path) else others)(request)
            finally:
                connection.end_request(request, path)

        def accept() -> asyncio.BaseProtocol:
            protocol: asyncio.Protocol
            if direct is None:
                protocol = HttpConnection(server, unchecked)
            else:
                protocol = UndecidedConnection(server=server, direct=direct, unchecked=unchecked, undecided=undecided)
            if context is None:
                return protocol
            tls = BackpressureTls(
                protocol=protocol, context=context, log=handshake_log, handshake_s_max=HANDSHAKE_S_MAX
            )
            with_tls.add(tls)
            return tls

        server.request_handler = dispatch
        for listener in listeners:
            accepting = await asyncio.get_running_loop().create_server(accept, sock=listener)
            stack.callback(accepting.close)
            stack.push_async_callback(stop_accepting, listener)
        yield


async def stop_accepting(listener: socket.socket) -> None:
    """Stop accepting, and let asyncio create the last transports. After the close, that would print a traceback."""
    asyncio.get_running_loop().remove_reader(listener)
    await asyncio.sleep(0)
