"""`Route` describes a REST route. `RestCall` is one HTTP request, through which its handler calls the dispatcher."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final, cast

from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError
from google.protobuf.message import Message

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.limits import Limits, too_large
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest, WatchResponse

from ...base.runtime.reclaiming import drop_tracebacks
from ...base.tls.credentials import uris_in
from ...base.tls.subject import Subject
from ..access.caller import PROXY_HEADERS, Caller, peer_address
from ..admission.lane_change import check_caller_present
from ..admission.unread_answers import SMALL_ANSWER_BYTES_MAX
from ..dispatcher import Dispatcher, Release
from ..methods import KV, METHODS, Method
from .models import AnswerModel
from .problems import malformed

JSON_TYPE: Final = "application/json"

METHOD_BY_REQUEST: Final = {method.request_type: method for method in METHODS.values()}

PRESENCE_INTERVAL_S = 0.1
"""How often a query checks that its client is still connected."""


def http_caller(request: web.BaseRequest, headers: Iterable[tuple[str, str]]) -> Caller:
    def address() -> str:
        return peer_address(request.remote or "", int((request.protocol.peername or ("", 0))[1]))

    forwarding = [(name, "") for name in PROXY_HEADERS if name in request.headers]
    return Caller(
        [*headers, *forwarding] if forwarding else headers,
        address,
        certificate=lambda: Subject.find(uris_in(request.get_extra_info("peercert"))),
        has_gone=lambda: request.transport is None or request.transport.is_closing(),
        unix_user=cast("Any", request.protocol).peer_socket.unix_user,  # of `HttpConnection`, which imports this module
    )


async def while_present(caller: Caller, query: Awaitable[Any]) -> Any:
    """Await a query, but cancel it if its client goes, as gRPC does. Raises RingholdError then."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        if caller.has_gone():
            presence.reschedule(loop.time())
        else:
            timer = loop.call_later(PRESENCE_INTERVAL_S, check)

    timer = loop.call_later(PRESENCE_INTERVAL_S, check)
    try:
        async with asyncio.timeout(None) as presence:
            return await query
    except TimeoutError:
        check_caller_present(caller)
        raise
    finally:
        timer.cancel()


class RestCall:
    """One HTTP request. `headers` are for the response. `held` releases the memory of the body or last response."""

    caller: Caller
    _method: Method

    def __init__(self, *, request: web.BaseRequest, dispatcher: Dispatcher, limits: Limits) -> None:
        self.request = request
        self.limits = limits
        self.request_headers: list[tuple[str, str]] = []
        self.session_id = b""
        self.headers: list[tuple[str, str]] = []
        self.body = b""
        self.timeout_s = limits.deadline_default_s
        self.held: Release | None = None
        self.is_counted = False
        """Whether the metrics have the error of this request."""
        self._dispatcher = dispatcher

    def admit(self, method: Method) -> None:
        """Identify the caller. Call it before `receive`, `run` and `watch`. Raises RingholdError."""
        self._method, self.caller = method, http_caller(self.request, self.request_headers)
        self.caller.session_id = self.session_id
        self._dispatcher.admit(method, self.caller)

    async def run(self, request: Message) -> Any:
        """Call the route's method through the dispatcher, and return its response. Raises RingholdError."""
        self.release()
        try:
            call = self._dispatcher.call(self._method, request, self.caller, self.timeout_s)
            may_be_large_query = self._method.later_lane is not None
            response = await (while_present(self.caller, call) if may_be_large_query else call)
        except RingholdError:
            self.is_counted = True
            raise
        # A connection waits until each response has left, so small ones can't accumulate.
        if (size := response.ByteSize()) > SMALL_ANSWER_BYTES_MAX:
            self.held = self._dispatcher.hold(size, self.caller)
        return response

    async def run_other(self, request: Message) -> Any:
        """Like `run`, for whichever method takes this request. That method's permissions apply."""
        self.admit(METHOD_BY_REQUEST[type(request)])
        return await self.run(request)

    async def watch(self, request: WatchRequest, write: Callable[[WatchResponse], Awaitable[None]]) -> None:
        """Pass each response of one watch to `write`. Raises RingholdError."""

        async def requests() -> AsyncIterator[WatchRequest]:
            yield request

        self.release()
        self.is_counted = True
        with self._dispatcher.watch(self._method, self.caller) as call:
            self.held = call.forget_unsent
            await call.run(requests(), write, encoded=False)

    @contextmanager
    def holding_event(self, event: bytes, page: WatchResponse) -> Iterator[None]:
        """Count the JSON of a response of `watch`, which can be six times its protobuf size. Raises Overloaded."""
        counted = page.ByteSize()
        if len(event) - counted <= SMALL_ANSWER_BYTES_MAX:
            yield
            return
        release = self._dispatcher.hold_growth(counted, len(event), self.caller)
        try:
            yield
        finally:
            release()

    async def receive(self, reason: Reason, what: str, bytes_max: int) -> bytes:
        """Read the body. Until a method is called, it counts like an unread answer. Raises RingholdError."""
        request = self.request
        announced = request.content_length
        if announced is not None and announced > bytes_max:
            raise too_large(reason, what, announced, bytes_max)
        self.held = self._dispatcher.hold_body(announced or bytes_max, self.caller)
        body = bytearray()
        try:
            async with asyncio.timeout(self.timeout_s):
                if request.version >= HttpVersion11 and request.headers.get("Expect", "").lower() == "100-continue":
                    await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
                    request.writer.output_size = 0  # as aiohttp does: the answer has not begun
                while chunk := await request.content.readany():
                    body += chunk
                    if len(body) > bytes_max:
                        raise too_large(reason, f"{what} so far", len(body), bytes_max)
        except TimeoutError as error:
            raise error_for(Reason.BODY_TIMED_OUT, f"the body did not arrive within {self.timeout_s:g} s") from error
        except (OSError, HttpProcessingError, web.RequestPayloadError) as error:
            drop_tracebacks(error)  # the request keeps it, and so this frame with the body
            raise malformed("the body is incomplete, or its chunks are not valid") from error
        return bytes(body)

    async def send_counted(self, response: web.StreamResponse, size: int) -> None:
        """Send a large answer. Until it has left, it counts against the caller's share of the memory."""
        self.held = self._dispatcher.hold(size, self.caller)
        try:
            await response.prepare(self.request)
            await response.write_eof()
        except ConnectionError as error:  # the client has gone
            drop_tracebacks(error)
            if isinstance(response, web.Response):
                response.body = None  # it stops counting now, but a reference cycle keeps the response
        finally:
            self.release()

    @contextmanager
    def holding(self, size: int) -> Iterator[None]:
        """Count what a handler keeps across its calls like an answer that is not read. Raises Overloaded."""
        release = self._dispatcher.hold_unfinished(size, self.caller) if size > SMALL_ANSWER_BYTES_MAX else None
        try:
            yield
        finally:
            if release is not None:
                release()

    def release(self) -> None:
        held, self.held = self.held, None
        if held is not None:
            held()


@dataclass(frozen=True, slots=True)
class Route:
    """A REST route. The permissions and limits of the method `rpc` of `service` apply; without one it has no user data.

    The handler translates its parameters, runs the method, and translates the response. It raises RingholdError. Its
    annotations and its docstring go into api/openapi.json, and so do the `headers` of its response. `body` is the
    model of the request's body, or `bytes`.
    """

    method: str
    path: str
    rpc: str
    handler: Callable[[RestCall, Any], Awaitable[web.StreamResponse | AnswerModel]]
    _: KW_ONLY
    service: str = KV
    body: type | None = None
    is_body_optional: bool = False
    headers: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return (self.handler.__doc__ or "").partition("\n")[0].rstrip(".")
