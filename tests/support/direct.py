"""The direct interface of a dispatcher on a free port, and a client of it that sends any frames."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from math import ceil

from aiohttp import web
from google.rpc.status_pb2 import Status

from ringhold.api.limits import MIB, Limits
from ringhold.core.wire import frames
from ringhold.core.wire.status import from_status
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.server.direct.server import DirectServer
from ringhold.node.server.dispatcher import Dispatcher
from ringhold.node.server.http_connections import serving_http

IDENTITY = ("0123456789abcdef", "a")


@dataclass
class ListeningServer:
    interface: DirectServer
    port: int


@asynccontextmanager
async def direct_server(
    calls: Dispatcher, limits: Limits | None = None, *, context: ssl.SSLContext | None = None, **given
) -> AsyncIterator[ListeningServer]:
    """`given` replaces arguments of `DirectServer`."""
    usual = {"identity": lambda: IDENTITY, "limits": limits or Limits(), "memory": MemoryBudget()}
    arguments = usual | given
    interface = DirectServer(dispatcher=calls, **arguments)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * 1024)  # the system's default may hold megabytes
        async with serving_http(web.Application(), no_rest, [listener], context, arguments["memory"], interface):
            try:
                yield ListeningServer(interface, listener.getsockname()[1])
            finally:
                await interface.stop(0)


async def no_rest(_request: web.BaseRequest) -> web.Response:
    return web.Response(status=404)


def request_frame(number: int, method: int, body: bytes, timeout_s: float | None = None) -> bytes:
    return frames.HEAD.pack(len(body), number, frames.REQUEST, method, ceil(1000 * (timeout_s or 0))) + body


class RawDirect:
    """It reads only in `next_frame`, and while a `call` waits."""

    def __init__(self, connected: socket.socket) -> None:
        self.hello: frames.NodeHello
        self._socket = connected
        self._reader = frames.FrameReader(64 * MIB)
        self._last_number = 0
        self._writing = asyncio.Lock()
        self._waiting: dict[int, asyncio.Future[frames.Frame]] = {}
        self._dispatching: asyncio.Task[None] | None = None

    @classmethod
    @asynccontextmanager
    async def connected(cls, port: int, source: str = "127.0.0.1") -> AsyncIterator["RawDirect"]:
        with socket.socket() as connected:
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connected.setblocking(False)
            with suppress(OSError):  # macOS has only one such address
                connected.bind((source, 0))
            await asyncio.get_running_loop().sock_connect(connected, ("127.0.0.1", port))
            raw = cls(connected)
            await raw.write(frames.PREAMBLE)
            raw.hello = frames.decode_hello(await raw.next_frame())
            try:
                yield raw
            finally:
                if raw._dispatching is not None:
                    raw._dispatching.cancel()
                    await asyncio.gather(raw._dispatching, return_exceptions=True)

    async def write(self, written: bytes) -> None:
        async with self._writing:
            await asyncio.get_running_loop().sock_sendall(self._socket, written)

    async def next_frame(self) -> frames.Frame:
        """Raises ConnectionError at the end."""
        async with asyncio.timeout(60):
            while (frame := self._reader.take()) is None:
                if not (received := await asyncio.get_running_loop().sock_recv(self._socket, MIB)):
                    raise ConnectionResetError
                self._reader.feed(received)
        return frame

    async def call(self, method: str, body: bytes, timeout_s: float | None = 5.0, headers=()) -> bytes:
        """Raises RingholdError. If it is cancelled, so is the call."""
        self._dispatching = self._dispatching or asyncio.create_task(self._dispatch())
        number = self._last_number = self._last_number + 1
        answer = self._waiting[number] = asyncio.get_running_loop().create_future()
        position = self.hello.methods.index(method)
        await self.write(frames.encode_headers(headers) + request_frame(number, position, body, timeout_s))
        try:
            async with asyncio.timeout(60):
                _, kind, _, _, response = await answer
        except asyncio.CancelledError:
            await self.write(frames.encode_frame(frames.CANCEL, number))
            raise
        if kind == frames.ERROR:
            raise from_status(Status.FromString(response))
        return response

    async def _dispatch(self) -> None:
        while True:
            frame = await self.next_frame()
            if (answer := self._waiting.pop(frame[0], None)) is not None and not answer.done():
                answer.set_result(frame)
