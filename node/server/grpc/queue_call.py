"""A call on the server's side: its messages, metadata and status, and the task of its handler.

Handlers see it as the `grpc.aio.ServicerContext` that they know. Everything here runs on the event loop.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, NoReturn

import grpc

from ...runtime.eager_task import EagerTask
from ..access.caller import Caller
from .completion_queue import (
    CallEnded,
    CallEvent,
    CompletionQueue,
    Metadata,
    Operation,
    QueueEvent,
    Tag,
    auth_context_of,
    cancel_unread,
    identities_of,
    identity_key_of,
    peer_of,
    receive_close,
    receive_message,
    received_message,
    remaining_s,
    send_message,
    send_metadata,
    send_ok,
    send_status,
)
from .queue_poller import ignore
from .reception import Entrance, name_of

UNREAD_MESSAGES_MAX = 8
"""Messages of a stream that are received before its handler reads them. More wait at the client."""

WATCH_AFTER_S = 0.05
"""A higher value delays the cancellation of a handler whose client has gone."""

UNREAD_S_MAX = 60.0
"""How long an answer may wait until the client reads it. Then the call is cancelled. Only for calls with a callback
(`add_done_callback`), because a timer for each call would cost time."""

UNSENT_ANSWERS_MAX = 1_000
"""Above this number a client probably does not read its answers. Each of them needs about 25 KiB."""

OK = grpc.StatusCode.OK

LOG = logging.getLogger("grpc.server")
"""Logs like grpc itself, so that runtime/library_logs.py shortens what other machines can cause."""


@dataclass(frozen=True, slots=True)
class ServedMethod:
    """A method of a service, with its handler and codecs. A codec that is None leaves the bytes as they are."""

    name: str
    handler: Callable[..., Any]
    streams_requests: bool
    streams_responses: bool
    deserialize: Callable[[bytes], Any] | None
    serialize: Callable[[Any], bytes] | None
    entrance: Entrance | None


def method_of(name: str, found: "grpc.RpcMethodHandler[Any, Any]", entrance: Entrance | None = None) -> ServedMethod:
    """The method of one of grpc's handlers, as generated code makes them."""
    handler: Any = found.unary_unary or found.unary_stream or found.stream_unary or found.stream_stream
    return ServedMethod(
        name=name,
        handler=handler,
        streams_requests=found.request_streaming,
        streams_responses=found.response_streaming,
        deserialize=found.request_deserializer,
        serialize=found.response_serializer,
        entrance=entrance,
    )


class QueueCall(grpc.aio.ServicerContext[Any, Any]):
    """One call. `run` starts its handler as soon as the request is there, and the call ends with what it returns."""

    reads_ahead = True
    """Whether messages of a stream are received before the handler reads them."""
    _refusal: Exception | None = None
    _caller: Caller | None = None
    """Kept only until the request is there. It refers to this call, and gRPC refuses all calls of a connection on
    which too many old ones wait for the garbage collector."""

    def __init__(self, queue: CompletionQueue, method: ServedMethod, event: CallEvent, running: "RunningCalls") -> None:
        self._queue = queue
        self._method = method
        self._event = event
        self._running = running
        self._task: asyncio.Task[None] | EagerTask | None = None
        self._code: grpc.StatusCode = OK
        self._details = ""
        self._trailing_metadata: Metadata = ()
        self._has_sent_metadata = False
        self._is_watched = False
        self._is_over = False
        """The status was sent, or the client has gone. No more operations can be started."""
        self._is_cancelled = False
        self._done_callbacks: tuple[Callable[[Any], object], ...] = ()
        self._unread_timer: asyncio.TimerHandle | None = None
        self._unread: list[bytes | None] = []
        """Messages that the handler has not read. None is the end of the stream, and stays."""
        self._is_receiving = False
        self._is_sending = False
        self._reader: asyncio.Future[None] | None = None
        self._writer: asyncio.Future[None] | None = None

    def run(self) -> None:
        if self._method.streams_requests:
            self._start_handler(self._requests())
        elif (entrance := self._method.entrance) is None:
            self.start_receiving()
        elif isinstance(admitted := entrance.callers.admit(self), Exception):
            self._refusal = admitted
            is_waiting = EagerTask(asyncio.get_running_loop(), self._handle(b"")).step()
            assert not is_waiting, "a refusal only starts the operation that sends its status"
        else:
            self._caller = admitted
            entrance.arrivals.begin(self)

    def start_receiving(self) -> None:
        """With `refuse` and `caller`, this makes the request an `Arrival`."""
        try:
            self._start((receive_message(),), self._on_request)
        except CallEnded:  # the server has stopped while the call waited
            self._is_over = True

    def refuse(self, error: Exception) -> None:
        self._refusal = error
        self._start_handler(b"")

    def caller(self) -> str:
        return name_of(self._caller, self)

    def _on_request(self, event: QueueEvent) -> None:
        if self._method.entrance is not None:
            self._method.entrance.arrivals.end(self)
            if self._refusal is not None:
                return
        request = received_message(event)
        if request is not None:
            task = EagerTask(asyncio.get_running_loop(), self._handle(request))
            if task.step():
                self._task = task
                self._running.add(self)
        else:  # the client has sent none, or has gone, or gRPC has refused a message that is too large
            self._caller = None
            self._finish(grpc.StatusCode.UNIMPLEMENTED, "the method takes exactly one request")

    def _start_handler(self, request: "bytes | AsyncIterator[Any]") -> None:
        """For a stream, and for a refusal, which may come from the task of another call."""
        self._task = asyncio.create_task(self._handle(request))
        self._task.add_done_callback(lambda _: self._running.remove(self))  # also if it is cancelled before it starts
        self._running.add(self)

    async def _handle(self, request: "bytes | AsyncIterator[Any]") -> None:
        try:
            response = await self._respond(request)
            self._finish(self._code, self._details, self._trailing_metadata, response)
        except (grpc.aio.AbortError, CallEnded):  # the client has its status, or has gone
            return
        except asyncio.CancelledError:
            self._finish(grpc.StatusCode.CANCELLED, "the call was cancelled")
        except Exception as error:  # the same as in grpc.aio: the caller gets it, and the log
            LOG.exception("A call from %s to %s failed with an unexpected error", self.peer(), self._method.name)
            self._finish(grpc.StatusCode.UNKNOWN, f"Unexpected {type(error)}: {error}")
        finally:
            if self._task is not None:
                self._running.remove(self)
            if self._unread_timer is None and self._done_callbacks:
                self._run_done_callbacks()

    async def _respond(self, request: "bytes | AsyncIterator[Any]") -> bytes | None:
        """Run the handler. Returns the response of a method that has exactly one."""
        method, caller, self._caller = self._method, self._caller, None
        if self._refusal is not None and method.entrance is not None:
            await method.entrance.callers.refuse(self, self._refusal)
        argument = request
        if isinstance(request, bytes) and method.deserialize is not None:
            argument = method.deserialize(request)
        result = method.handler(argument, self) if caller is None else method.handler(argument, self, caller)
        if not method.streams_responses:
            response = await result
            return self._serialize(response) if self._code is OK else None
        if isinstance(result, AsyncGenerator):
            async with aclosing(result) as responses:
                async for response in responses:
                    await self.write(response)
        else:
            await result  # the handler calls `write`
        return None

    def _serialize(self, message: Any) -> bytes:
        encoded = message if self._method.serialize is None else self._method.serialize(message)
        if not isinstance(encoded, bytes):
            raise TypeError(f"a response must be bytes, not {type(encoded).__name__}")
        return encoded

    def _start(self, operations: Sequence[Operation], tag: Tag) -> None:
        if self._is_over:
            raise CallEnded("the call is over")
        self._queue.start_batch(self._event.call, operations, tag)

    def _finish(
        self, code: grpc.StatusCode, details: str, metadata: Metadata = (), response: bytes | None = None
    ) -> None:
        """Send the last response and the status, unless the call is already over. Raises InvalidMetadata."""
        if self._is_over:
            return
        is_plain = code is OK and not details and not metadata
        operations = [send_ok() if is_plain else send_status(code, details, metadata)]
        if response is not None:
            operations.append(send_message(response))
        if not self._has_sent_metadata:
            operations.append(send_metadata(()))
        if not self._is_watched:
            operations.append(receive_close())
        self._start(operations, self._on_left if self._done_callbacks else ignore)
        self._is_over = True
        if self._done_callbacks:
            call = self._event.call
            self._unread_timer = asyncio.get_running_loop().call_later(UNREAD_S_MAX, cancel_unread, call)

    def _on_left(self, _: QueueEvent) -> None:
        """The client has accepted the answer and the status, or has gone."""
        if self._unread_timer is not None:
            self._unread_timer.cancel()
        self._run_done_callbacks()

    @property
    def has_unsent_answers(self) -> bool:
        """Whether many answers of this server have not left, so that the next ones should get a callback."""
        return self._running.has_unsent_answers

    def _run_done_callbacks(self) -> None:
        callbacks, self._done_callbacks = self._done_callbacks, ()
        for callback in callbacks:
            callback(self)

    def watch(self) -> None:
        """Cancel the handler when the client disconnects or cancels the call, or the deadline passes."""
        if not self._is_over:
            self._start((receive_close(),), self._on_close)
            self._is_watched = True

    def _on_close(self, _: QueueEvent) -> None:
        if self._is_over:
            return
        self._is_over = self._is_cancelled = True
        wake(self._reader)
        wake(self._writer)
        if self._task is not None:
            self._task.cancel()

    # What handlers use

    async def read(self) -> Any:
        """The next message of the client; grpc.aio.EOF at the end. Raises CallEnded."""
        while not self._unread:
            self._receive()
            self._reader = asyncio.get_running_loop().create_future()
            await self._reader
        message = self._unread[0]
        if message is None:
            return grpc.aio.EOF
        del self._unread[0]
        if self.reads_ahead and not self._is_over:
            self._receive()
        return message if self._method.deserialize is None else self._method.deserialize(message)

    def _receive(self) -> None:
        """Receive the next message, unless enough are unread."""
        is_at_end = bool(self._unread) and self._unread[-1] is None
        if not self._is_receiving and not is_at_end and len(self._unread) < UNREAD_MESSAGES_MAX:
            self._start((receive_message(),), self._on_message)
            self._is_receiving = True

    def _on_message(self, event: QueueEvent) -> None:
        self._is_receiving = False
        self._unread.append(received_message(event))
        if self.reads_ahead and not self._is_over:
            self._receive()
        wake(self._reader)

    async def _requests(self) -> AsyncIterator[Any]:
        while (request := await self.read()) is not grpc.aio.EOF:
            yield request

    async def write(self, message: Any) -> None:
        """Send a message. Returns when the one before it has left. Raises CallEnded."""
        encoded = self._serialize(message)
        while self._is_sending and not self._is_over:
            self._writer = asyncio.get_running_loop().create_future()
            await self._writer
        operations = [send_message(encoded)]
        if not self._has_sent_metadata:
            operations.append(send_metadata(()))
        self._start(operations, self._on_sent)
        self._has_sent_metadata = self._is_sending = True

    def _on_sent(self, _: QueueEvent) -> None:
        self._is_sending = False
        wake(self._writer)

    async def send_initial_metadata(self, initial_metadata: Metadata) -> None:
        """Raises InvalidMetadata and CallEnded."""
        if self._has_sent_metadata:
            raise grpc.aio.UsageError("the initial metadata was already sent")
        self._start((send_metadata(initial_metadata),), ignore)
        self._has_sent_metadata = True

    async def abort(self, code: grpc.StatusCode, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        if code is grpc.StatusCode.OK:
            raise grpc.aio.UsageError("a call cannot be aborted with the status OK")
        self._finish(code, details, trailing_metadata or self._trailing_metadata)
        raise grpc.aio.AbortError("the handler has aborted the call")

    async def abort_with_status(self, status: grpc.Status) -> NoReturn:
        await self.abort(status.code, status.details, status.trailing_metadata)

    def set_trailing_metadata(self, trailing_metadata: Metadata) -> None:
        self._trailing_metadata = trailing_metadata

    def set_code(self, code: grpc.StatusCode) -> None:
        self._code = code

    def set_details(self, details: str) -> None:
        self._details = details

    def set_compression(self, compression: grpc.Compression) -> None:
        """Responses are never compressed."""
        if compression is not grpc.Compression.NoCompression:
            raise grpc.aio.UsageError("this server does not compress responses")

    def disable_next_message_compression(self) -> None:
        """Responses are never compressed."""

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        """Call `callback` with this context when the answer has left, or can no longer be sent."""
        self._done_callbacks += (callback,)

    def invocation_metadata(self) -> Any:
        return self._event.invocation_metadata

    def trailing_metadata(self) -> Any:
        return self._trailing_metadata

    def code(self) -> grpc.StatusCode:
        return self._code

    def details(self) -> str:
        return self._details

    def time_remaining(self) -> Any:
        """Seconds until the client's deadline; None if it has none."""
        return remaining_s(self._event)

    def cancelled(self) -> bool:
        """Whether the client has gone or the deadline has passed before the status was sent."""
        return self._is_cancelled

    def done(self) -> bool:
        return self._is_over

    def peer(self) -> str:
        return peer_of(self._event.call)

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return auth_context_of(self._event.call)

    def peer_identity_key(self) -> str | None:
        return identity_key_of(self._event.call)

    def peer_identities(self) -> Iterable[bytes] | None:
        return identities_of(self._event.call)


class RunningCalls:
    """The calls whose handlers run.

    Noticing that a client has gone costs an operation and an event. So only the calls that take longer than
    `WATCH_AFTER_S` are watched.
    """

    def __init__(self) -> None:
        self._calls: set[QueueCall] = set()
        self._has_none = asyncio.Event()
        self._unwatched: set[QueueCall] = set()
        self._is_timer_running = False
        self.has_unsent_answers = False

    def check_unsent_answers(self, open_operations: int) -> None:
        """`open_operations` are those of the server: about one for each call that runs or has an unsent answer."""
        self.has_unsent_answers = open_operations - len(self._calls) > UNSENT_ANSWERS_MAX

    async def wait_for_all(self) -> None:
        while self._calls:
            self._has_none.clear()
            await self._has_none.wait()

    def add(self, call: QueueCall) -> None:
        self._calls.add(call)
        self._unwatched.add(call)
        if not self._is_timer_running:
            self._is_timer_running = True
            asyncio.get_running_loop().call_later(WATCH_AFTER_S, self._watch)

    def remove(self, call: QueueCall) -> None:
        self._calls.discard(call)
        self._unwatched.discard(call)
        if not self._calls:
            self._has_none.set()

    def _watch(self) -> None:
        self._is_timer_running = False
        unwatched, self._unwatched = self._unwatched, set()
        for call in unwatched:
            call.watch()


def wake(waiting: "asyncio.Future[None] | None") -> None:
    if waiting is not None and not waiting.done():
        waiting.set_result(None)
