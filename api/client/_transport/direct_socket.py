"""Opens the client's end of a direct connection, and reads and writes without blocking (docs/internals/network.md)."""

import select
import socket
import ssl
from collections.abc import Mapping
from contextlib import closing
from math import ceil
from typing import Any
from weakref import finalize

from google.protobuf.message import DecodeError
from google.rpc.status_pb2 import Status

from ringhold.core.host.forks import FORKS
from ringhold.core.text.addresses import Address
from ringhold.core.wire.frames import (
    HEAD,
    PONG,
    PREAMBLE,
    REQUEST,
    RESPONSE,
    TIMEOUT_MS_MAX,
    FrameReader,
    InvalidFrame,
    NodeHello,
    decode_hello,
    encode_headers,
)
from ringhold.core.wire.status import from_status

from ...connecting.dialer import READ_BYTES, Dialer, shut_down, wait_for_socket
from ...errors import Reason, error_for
from ...limits import KIB, MIB
from .._core.calls import AttemptFailed, Event, ResponseReceived
from .._core.routing import KnownNode, Metadata
from .channels import METHODS, now_s

HELLO_BYTES_MAX = 64 * KIB
RESPONSE_BYTES_MAX = 64 * MIB
"""A larger frame ends the connection, unless the configuration allows such messages."""

WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class DirectSocket:
    """A connection to a node. One thread uses it at a time; `interrupt` is for the others."""

    def __init__(self, *, connected: socket.socket, reader: FrameReader, message_bytes_max: int) -> None:
        connected.setblocking(False)
        self.descriptor = connected.fileno()
        self.is_encrypted = hasattr(connected, "cipher")  # gevent has an SSLSocket of its own
        self.reader = reader
        self.methods: Mapping[type, tuple[int, Any]] = {}
        """The number of each method and the parser of its response, by request type."""
        self.request_bytes_max = self.calls_max = 0
        self.last_number = 0
        self.has_answered = self.is_closed = False
        self.opened_at = self.used_at = now_s()
        self._socket = connected
        self._message_bytes_max = message_bytes_max
        self._metadata: Metadata = ()
        self._closer = finalize(self, connected.close)
        self._poll = select.poll() if hasattr(select, "poll") else None  # `select` fails for descriptors above 1,023
        if self._poll is not None:
            self._poll.register(self.descriptor, select.POLLIN)
        FORKS.sockets.add(self)

    def accept_hello(self, hello: NodeHello) -> None:
        numbers = {f"/{name}": number for number, name in enumerate(hello.methods)}
        self.methods = {
            request: (numbers[method.path], method.response.FromString)
            for request, method in METHODS.items()
            if method.path in numbers and not method.is_stream
        }
        self.request_bytes_max = min(hello.body_bytes_max, self._message_bytes_max)
        self.calls_max = hello.calls_max
        self.reader.body_bytes_max = max(RESPONSE_BYTES_MAX, self._message_bytes_max)

    def request_frame(self, method: int, body: bytes, timeout_s: float, metadata: Metadata) -> bytes:
        """Encodes the next request, preceded by a headers frame if the headers have changed."""
        self.last_number += 1
        timeout_ms = ceil(timeout_s * 1000) if timeout_s < TIMEOUT_MS_MAX // 1000 else TIMEOUT_MS_MAX
        frame = HEAD.pack(len(body), self.last_number, REQUEST, method, timeout_ms) + body
        if metadata is self._metadata:
            return frame
        previous, self._metadata = self._metadata, metadata
        return frame if metadata == previous else encode_headers(metadata) + frame

    def event_of(self, kind: int, body: bytes, parse: Any) -> Event:
        """Decodes a RESPONSE or an ERROR frame. Raises InvalidFrame."""
        try:
            if kind != RESPONSE:
                error = from_status(Status.FromString(body))
            elif len(body) <= self._message_bytes_max:
                self.has_answered = True
                return ResponseReceived(parse(body))
            else:
                sizes = f"the response has {len(body)} bytes, the client accepts {self._message_bytes_max}"
                error = error_for(Reason.MESSAGE_TOO_LARGE, f"the message is too large: {sizes}")
        except DecodeError as failure:
            raise InvalidFrame(f"a response can't be read: {failure}") from failure
        if error is None:
            raise InvalidFrame("an error has no reason")
        self.has_answered = True
        return AttemptFailed(error)

    def write(self, unsent: bytes) -> bytes:
        """Writes what fits, and returns the rest, which TLS needs unchanged in the next call. Raises OSError."""
        try:
            return unsent[self._socket.send(unsent) :]
        except WOULD_BLOCK:
            return unsent

    def read(self) -> bool:
        """Passes what has arrived to `reader`. Returns whether there was anything. Raises OSError, also at the end."""
        try:
            received = self._socket.recv(READ_BYTES)
        except WOULD_BLOCK:
            return False
        if not received:
            raise ConnectionResetError("the node has closed it")
        self.reader.feed(received)
        return True

    def is_idle(self) -> bool:
        """Whether nothing has arrived since the last response. Discards the PONGs that a response has overtaken."""
        try:
            while self.reader.unread_bytes or (self.wait_readable(0) and self.read()):
                if (frame := self.reader.take()) is None or frame[1] != PONG:
                    return False
        except (OSError, InvalidFrame) as error:
            if not is_connection_error(error):
                raise
            return False
        return True

    def wait_readable(self, seconds: float) -> bool:
        """Waits for data, and returns False if none arrives within `seconds`. Raises OSError."""
        if self._poll is None:
            return bool(select.select([self.descriptor], [], [], seconds)[0])
        return bool(self._poll.poll(seconds * 1000))

    def wait_writable(self, seconds: float) -> None:
        """Waits at most `seconds` until the socket can be written to. Raises OSError."""
        wait_for_socket(self.descriptor, seconds, for_writing=True)

    def interrupt(self) -> None:
        """Ends the connection, and so the wait of the thread that uses it. That thread closes it."""
        shut_down(self._socket)

    def close(self) -> None:
        self.is_closed = True
        self._closer.detach()
        self._socket.close()


def open_direct(
    dialer: Dialer, address: Address, node: KnownNode, tls: tuple[ssl.SSLContext, str] | None, message_bytes_max: int
) -> DirectSocket:
    """Connects to `node`, and blocks meanwhile. `tls` has the host for which its certificate must be valid.

    The other end learns nothing, and must name the cluster and the node by itself. Raises OSError and InvalidFrame.
    """
    with closing(dialer):
        dialer.connect_to_host(*address)
        dialer.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            dialer.start_tls(*tls)
        dialer.send(PREAMBLE)

        reader, deadline = FrameReader(HELLO_BYTES_MAX), now_s() + dialer.timeout_s
        while (frame := reader.take()) is None:
            if now_s() >= deadline:
                raise TimeoutError("no hello came in time")
            if not (received := dialer.receive()):
                raise ConnectionResetError("the node has closed it")
            reader.feed(received)
        hello = decode_hello(frame)
        if (hello.cluster_id, hello.node_id) != (node.cluster_id, node.node_id):
            raise InvalidFrame("another node has this address")
        opened = DirectSocket(connected=dialer.detach(), reader=reader, message_bytes_max=message_bytes_max)
    opened.accept_hello(hello)
    return opened


def no_answer() -> AttemptFailed:
    return AttemptFailed(error_for(Reason.NO_ANSWER, "no answer came in time"))


def connection_lost(cause: object) -> AttemptFailed:
    """The failure of a request that the node may have received."""
    return AttemptFailed(
        error_for(Reason.CONNECTION_LOST, f"the connection was lost before the answer arrived: {cause}")
    )


def not_accepted(cause: object) -> AttemptFailed:
    """The failure of a request that the node has certainly not processed."""
    return AttemptFailed(
        error_for(Reason.NO_ENDPOINT, f"the connection ended before the node took the request: {cause}")
    )


def is_connection_error(error: Exception) -> bool:
    """Whether an error comes from the connection, unlike a TimeoutError from a signal handler, which has no errno."""
    return not isinstance(error, OSError) or error.errno is not None or isinstance(error, ConnectionError)
