"""An HTTP request as the context of gRPC calls, so that the handlers of server/calls.py serve it like any other."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, NoReturn, TypeAlias, TypeVar

from aiohttp import web
from google.protobuf.message import Message

from ....api.limits import Limits
from ....api.status import ErrorStatus
from ...tls.credentials import uris_in

Response = TypeVar("Response", bound=Message)
MethodHandler: TypeAlias = Callable[[bytes | AsyncIterator[bytes], "RestCall"], Awaitable[Any]]
"""The handler of a gRPC method. It returns the encoded response to an encoded request, or reads and writes several."""


class RestCall:
    """One HTTP request. `headers` are those of its answer so far."""

    has_unsent_answers = False
    """A connection waits until each answer has left, so small ones can't accumulate."""

    handler: MethodHandler
    write: Callable[[bytes], Awaitable[None]]

    def __init__(self, request: web.BaseRequest, limits: Limits) -> None:
        self.request = request
        self.limits = limits
        self.metadata: list[tuple[str, str]] = []
        self.headers: list[tuple[str, str]] = []
        self.body = b""
        self.is_counted = False
        """Whether the metrics have the error of this request."""
        self.timeout_s = limits.deadline_default_s
        self._called_at = 0.0
        self._done_callbacks: list[Callable[[Any], object]] = []

    async def run(self, request: Message, response_type: type[Response]) -> Response:
        """Call the method of the route. It counts the request from now on. Raises RingholdError."""
        self.release()
        self._called_at = asyncio.get_running_loop().time()
        return response_type.FromString(await self.handler(request.SerializeToString(), self))

    async def run_stream(self, request: Message, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Call the method of the route, and pass each encoded response to `write`. Raises RingholdError."""

        async def requests() -> AsyncIterator[bytes]:
            yield request.SerializeToString()

        self.release()
        self.write = write
        await self.handler(requests(), self)

    def release(self) -> None:
        """Give back the room that the request and its responses have had so far."""
        while self._done_callbacks:
            self._done_callbacks.pop()(self)

    # What the handlers of gRPC methods use

    def invocation_metadata(self) -> Sequence[tuple[str, str]]:
        return self.metadata

    def time_remaining(self) -> float:
        return self.timeout_s - (asyncio.get_running_loop().time() - self._called_at)

    def peer(self) -> str:
        """In gRPC's notation, so that both protocols count as one caller."""
        host = (self.request.remote or "").removeprefix("::ffff:")
        port = (self.request.protocol.peername or ("", 0))[1]
        return f"ipv6:%5B{host}%5D:{port}" if ":" in host else f"ipv4:{host}:{port}"

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {"peer_uri": [uri.encode() for uri in uris_in(self.request.get_extra_info("peercert"))]}

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        self._done_callbacks.append(callback)

    def done(self) -> bool:
        """Whether the client has gone."""
        transport = self.request.transport
        return transport is None or transport.is_closing()

    async def send_initial_metadata(self, _metadata: object) -> None:
        """The headers wait for the first response, so that an early error has its own HTTP status."""

    async def abort_with_status(self, status: object) -> NoReturn:
        """Raises the error in the status."""
        assert isinstance(status, ErrorStatus), "the handlers abort calls only with errors of api/errors.py"
        self.is_counted = True
        raise status.error
