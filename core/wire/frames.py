"""The frames of a direct connection between a client and a node. No I/O.

They cost a fraction of the processor time of a gRPC call. See docs/internals/network.md, "Direct connections".

A frame is a HEAD and a body. A timeout of 0 means none. Any frame that is not listed here closes the connection.

    HELLO     node    a NodeHello as JSON
    HEADERS   client  JSON: pairs of name and value, the gRPC metadata of all later requests
    REQUEST   client  the protobuf request; the numbers of calls rise from 1
    RESPONSE  node    the protobuf response, in any order
    ERROR     node    a google.rpc.Status
    CANCEL    client  no body; cancels the handler of the call
    PING      client  no body; tests a silent connection that has calls
    PONG      node    no body
    GOODBYE   node    no body; calls above its number are not processed, and the connection closes after the others
"""

from collections.abc import Sequence
from struct import Struct
from typing import Annotated, Final, TypeAlias

import msgspec

PREAMBLE: Final = b"GET /direct/v1 HTTP/1.1\r\nHost: ringhold\r\nConnection: close\r\n\r\n"
"""What a client sends first. It is valid HTTP, so that a server without direct connections refuses it at once."""

HEAD: Final = Struct(">IIHHI")
"""The size of the body, the number of the call, the kind, and for a REQUEST its method and timeout in milliseconds."""
HEAD_BYTES: Final = HEAD.size
TIMEOUT_MS_MAX: Final = 2**32 - 1

# Plain numbers, because reading a member of an enumeration takes as long as reading a head.
HELLO: Final = 1
HEADERS: Final = 2
REQUEST: Final = 3
RESPONSE: Final = 4
ERROR: Final = 5
CANCEL: Final = 6
PING: Final = 7
PONG: Final = 8
GOODBYE: Final = 9

IDLE_S_MAX = 300.0
AGE_S_MAX = 1_800.0
"""A node ends a connection that has been idle for IDLE_S_MAX, or open for AGE_S_MAX. Certificates are checked only when
a connection is opened."""

Frame: TypeAlias = tuple[int, int, int, int, bytes]
"""The number of the call, the kind, the method, the timeout, and the body."""

Positive: TypeAlias = Annotated[int, msgspec.Meta(ge=1)]


class InvalidFrame(ValueError):
    """The other end does not follow the protocol. The connection must be closed."""


class NodeHello(msgspec.Struct, frozen=True):
    """Who a node is, and what it accepts. A request names its method by the position in `methods`."""

    cluster_id: str
    node_id: str
    methods: Annotated[list[str], msgspec.Meta(max_length=2**16)]
    body_bytes_max: Positive
    calls_max: Positive


def encode_frame(kind: int, number: int = 0, body: bytes = b"") -> bytes:
    """Encodes any frame but a REQUEST.

    >>> encode_frame(CANCEL, 7).hex(" ", 4)
    '00000000 00000007 00060000 00000000'
    """
    return HEAD.pack(len(body), number, kind, 0, 0) + body


def encode_hello(hello: NodeHello) -> bytes:
    return encode_frame(HELLO, 0, msgspec.json.encode(hello))


def decode_hello(frame: Frame) -> NodeHello:
    """Parses the first frame of a node. Raises InvalidFrame."""
    _, kind, _, _, body = frame
    if kind != HELLO:
        raise InvalidFrame("the first frame is no hello")
    try:
        return msgspec.json.decode(body, type=NodeHello)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidFrame(f"the hello is not valid: {error}") from error


def encode_headers(headers: Sequence[tuple[str, str]]) -> bytes:
    return encode_frame(HEADERS, 0, msgspec.json.encode(headers))


def decode_headers(body: bytes) -> list[tuple[str, str]]:
    """Parses the body of a HEADERS frame. Raises InvalidFrame."""
    try:
        return msgspec.json.decode(body, type=list[tuple[str, str]])
    except (msgspec.DecodeError, UnicodeError) as error:
        raise InvalidFrame(f"the headers are not valid: {error}") from error


class FrameReader:
    """Divides the received bytes into frames. The time is linear in their number, however small the pieces are."""

    __slots__ = ("_at", "_buffer", "_later", "body_bytes_max")

    def __init__(self, body_bytes_max: int) -> None:
        self.body_bytes_max = body_bytes_max
        self._buffer = b""
        self._at = 0  # where the next frame begins in `_buffer`
        self._later = bytearray()
        """What follows `_buffer`. The two are joined when that completes a head or a frame."""

    @property
    def unread_bytes(self) -> int:
        return len(self._buffer) - self._at + len(self._later)

    def feed(self, received: bytes) -> None:
        if self._buffer:
            self._later += received
        else:
            self._buffer = received

    def take(self) -> Frame | None:
        """The next frame; None if it is not complete. Raises InvalidFrame if its head names too large a body."""
        buffer, at = self._buffer, self._at
        if not buffer:
            return None
        end = start = at + HEAD_BYTES  # of the body, which counts as empty until the head is complete
        length = len(buffer)
        if start <= length:
            size, number, kind, method, timeout_ms = HEAD.unpack_from(buffer, at)
            if size > self.body_bytes_max:
                raise InvalidFrame(f"a frame has {size} bytes, at most {self.body_bytes_max} are allowed")
            end += size
            if end < length or (end == length and self._later):
                self._at = end
                return number, kind, method, timeout_ms, buffer[start:end]
            if end == length:
                self._buffer, self._at = b"", 0
                return number, kind, method, timeout_ms, buffer[start:]
        if end > length + len(self._later):  # still incomplete: only drop the bytes that were taken
            if at:
                self._buffer, self._at = buffer[at:] or bytes(self._later), 0
                if at == length:
                    self._later.clear()
            return None
        self._buffer, self._at = buffer[at:] + self._later, 0  # together they complete the head or the frame
        self._later.clear()
        return self.take()
