"""The only module that uses `grpc._cython.cygrpc`, the private layer of grpcio between its C core and `grpc.aio`.

It starts operations on the core and returns their events. Three mistakes make the core end or block the process:
an operation on a queue that was shut down, a port that is added to a destroyed server, and destroying a server whose
calls are open. `CompletionQueue` rules them out. See docs/internals/reasons.md.
Whatever is used here, queue_self_test.py must try.

Invalid metadata makes the core lose a call or its status, so it is validated first. grpcio must be at least 1.86.1: in
earlier versions, a path that is not UTF-8 can stop a `grpc.aio` server.
"""

import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeAlias

import grpc
from grpc._cython import cygrpc  # type: ignore[attr-defined] # it has no types

DEADLINE_S_MAX = 1e11
"""A call without a deadline has one far in the future, in the years after 5138."""

METADATA_KEY = re.compile(r"[0-9a-z_.-]+")
METADATA_TEXT = re.compile(r"[\x20-\x7e]*")

Metadata: TypeAlias = Iterable[tuple[str, str | bytes]]
Operation: TypeAlias = Any


class QueueEvent(Protocol):
    """Something that has completed. `success` is false if the call or the server has ended instead."""

    success: bool
    tag: "Callable[[Any], None]"
    batch_operations: Sequence[Any]
    """The operations that were started together. Those that receive something have it now."""


class CallEvent(QueueEvent, Protocol):
    """A call that a client has started."""

    call: Any
    call_details: Any
    invocation_metadata: tuple[tuple[str, str | bytes], ...]


Tag: TypeAlias = Callable[[Any], None]
"""What the poller calls with the event."""


class CallEnded(grpc.aio.InternalError):
    """The client has disconnected or cancelled the call, or its deadline has passed. Nothing more can be sent."""


class InvalidMetadata(ValueError):
    """gRPC cannot send this metadata."""


class CompletionQueue:
    """A server in the core, and the queue of its events.

    Operations are started by one thread, the event loop's. Only one thread at a time may call `poll` or `wait`.
    """

    def __init__(self, options: Iterable[tuple[str, Any]]) -> None:
        self._server = cygrpc.Server(tuple(options), False)
        self._queue = cygrpc.CompletionQueue()
        self._server.register_completion_queue(self._queue)
        self._started = 0
        self._completed = 0
        """Counted by the thread that polls, so the difference is exact only when nothing is being started."""
        self._is_closed = False
        self.is_started = False
        self.is_stopping = False

    @property
    def is_idle(self) -> bool:
        """Whether every started operation has completed."""
        return self._started == self._completed

    @property
    def open_operations(self) -> int:
        """About how many started operations have not completed."""
        return self._started - self._completed

    def add_port(self, address: str, credentials: grpc.ServerCredentials | None = None) -> int:
        """Listen on an address, and return the port. Raises RuntimeError if that fails."""
        assert not self._is_closed, "a port is added after the server was closed"
        if credentials is None:
            port: int = self._server.add_http2_port(address.encode())
        else:
            port = self._server.add_http2_port(address.encode(), credentials._credentials)  # type: ignore[attr-defined]  # noqa: SLF001
        if not port:
            raise RuntimeError(f"gRPC can't listen on {address}")
        return port

    def start(self) -> None:
        self._server.start()
        self.is_started = True

    def request_call(self, tag: Tag) -> None:
        """Accept one more call, whose event goes to `tag`."""
        self._started += 1
        self._server.request_call(self._queue, self._queue, tag)

    def start_batch(self, call: Any, operations: Sequence[Operation], tag: Tag) -> None:
        """Start operations of a call. One event follows when all of them have completed. Raises CallEnded."""
        if self._is_closed:
            raise CallEnded("the server has stopped")
        error = call.start_server_batch(operations, tag)
        assert not error, f"gRPC refused the operations: error {error}"  # their event would never come
        self._started += 1

    def wait(self) -> QueueEvent | None:
        """Block until something has completed. Returns None after `close`."""
        return self._next(None)

    def poll(self) -> QueueEvent | None:
        """What has completed; None if there is nothing."""
        return self._next(0)

    def _next(self, deadline: float | None) -> QueueEvent | None:
        event = self._queue.poll(deadline)
        if event.tag is None:
            return None
        self._completed += 1
        return event  # type: ignore[no-any-return]

    def stop(self, tag: Tag) -> None:
        """Accept no more calls, and ask clients to disconnect. `tag` gets an event when no calls are left."""
        self.is_stopping = True
        self._started += 1
        self._server.shutdown(self._queue, tag)

    def cancel_calls(self) -> None:
        """End all calls. Only after `stop`."""
        self._server.cancel_all_calls()

    def close(self) -> None:
        """Release the server. Only after `stop`, when everything has completed."""
        assert self.is_stopping, "the server is closed before it was stopped"
        assert self.is_idle, "the server is closed before its operations have completed"
        if not self._is_closed:
            self._is_closed = True
            self._server.destroy()
            self._queue.shutdown()


def receive_message() -> Operation:
    return cygrpc.ReceiveMessageOperation(0)


def received_message(event: QueueEvent) -> bytes | None:
    """The message; None if the client has ended its side of the call, or the call itself."""
    message: bytes | None = event.batch_operations[0].message()
    return message


def receive_close() -> Operation:
    """Completes when the call is over."""
    return cygrpc.ReceiveCloseOnServerOperation(0)


def send_metadata(metadata: Metadata) -> Operation:
    return cygrpc.SendInitialMetadataOperation(check_metadata(metadata) if metadata else (), 0)


def send_message(message: bytes) -> Operation:
    return cygrpc.SendMessageOperation(message, 0)


def send_ok() -> Operation:
    """The usual status, which needs none of the checks of `send_status`."""
    return cygrpc.SendStatusFromServerOperation((), 0, b"", 0)


def send_status(code: grpc.StatusCode, details: str, metadata: Metadata) -> Operation:
    number: int = code.value[0]
    text = details.encode(errors="replace")
    return cygrpc.SendStatusFromServerOperation(check_metadata(metadata), number, text, 0)


def check_metadata(metadata: Metadata) -> Metadata:
    """Raises InvalidMetadata for what the core refuses, because then the client would get no status or a wrong one."""
    checked = tuple(metadata)
    for key, value in checked:
        is_valid = METADATA_KEY.fullmatch(key) is not None and (
            isinstance(value, bytes)
            if key.endswith("-bin")
            else isinstance(value, str) and METADATA_TEXT.fullmatch(value) is not None
        )
        if not is_valid:
            raise InvalidMetadata(f"{key!r} is no valid metadata")
    return checked


def remaining_s(event: CallEvent) -> float | None:
    """The time until the deadline of a new call; None if the client has set none."""
    deadline: float = event.call_details.deadline
    return None if deadline > DEADLINE_S_MAX else max(0.0, deadline - time.time())


def cancel_unread(call: Any) -> None:
    """End a call whose answer the client does not read. Its operations complete."""
    call.cancel(grpc.StatusCode.CANCELLED.value[0], "the client does not read the answer")


def peer_of(call: Any) -> str:
    address: bytes | str = call.peer()
    return address.decode() if isinstance(address, bytes) else address


def auth_context_of(call: Any) -> Mapping[str, Iterable[bytes]]:
    """What TLS says about the client."""
    found: Mapping[bytes, Iterable[bytes]] = cygrpc.auth_context(call) or {}
    return {key.decode(): values for key, values in found.items()}


def identity_key_of(call: Any) -> str | None:
    """The key of the identity in `auth_context_of`; None if the client has no certificate."""
    key: bytes | None = cygrpc.peer_identity_key(call)
    return None if key is None else key.decode()


def identities_of(call: Any) -> Iterable[bytes] | None:
    identities: Iterable[bytes] | None = cygrpc.peer_identities(call)
    return identities
