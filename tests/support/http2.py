"""The client's side of HTTP/2, as far as a gRPC call needs it: for clients that do what no gRPC library does."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import cache

import hpack

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, END_HEADERS, PADDED, PRIORITY, ACK = 1, 4, 8, 32, 1
FRAME_BYTES = 16_384
CLOSED_WINDOWS = bytes((0, 4, 0, 0, 0, 0))
"""The SETTINGS with which a server can send no messages."""
CANCEL = (8).to_bytes(4, "big")


@dataclass(frozen=True)
class HttpFrame:
    kind: int
    flags: int
    stream: int
    payload: bytes
    headers: dict[str, str]


class HttpConnection:
    """Sends frames, and reads those of the server. It answers nothing by itself."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._decoder = hpack.Decoder()

    def send(self, kind: int, payload: bytes = b"", *, flags: int = 0, stream: int = 0) -> None:
        head = len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big")
        self._writer.write(head + payload)

    def send_bytes(self, sent: bytes) -> None:
        """Send anything, without a frame."""
        self._writer.write(sent)

    async def drain(self) -> None:
        """Wait until the operating system has accepted what was sent, unless the server has disconnected."""
        with suppress(ConnectionError):
            await self._writer.drain()

    def call(self, stream: int, path: str, headers: Iterable[tuple[str, str]] = ()) -> None:
        """Start a gRPC call. Streams have odd numbers that increase."""
        fields = (
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "test"),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            *headers,
        )
        self._send_split(HEADERS, CONTINUATION, b"".join(literal(*field) for field in fields), END_HEADERS, stream)

    def _send_split(self, first: int, further: int, payload: bytes, last_flags: int, stream: int) -> None:
        for start in range(0, len(payload), FRAME_BYTES):
            flags = last_flags if start + FRAME_BYTES >= len(payload) else 0
            self.send(further if start else first, payload[start : start + FRAME_BYTES], flags=flags, stream=stream)

    def data(self, stream: int, data: bytes, *, is_last: bool = False) -> None:
        self._send_split(DATA, DATA, data, END_STREAM if is_last else 0, stream)

    def message(self, stream: int, message: bytes, *, is_compressed: bool = False, is_last: bool = True) -> None:
        self.data(stream, prefix(len(message), is_compressed=is_compressed) + message, is_last=is_last)

    def disconnect(self) -> None:
        self._writer.transport.abort()

    async def frame(self) -> HttpFrame:
        """The next frame. Raises IncompleteReadError if the server has closed the connection."""
        head = await self._reader.readexactly(9)
        payload = await self._reader.readexactly(int.from_bytes(head[:3], "big"))
        headers = dict(self._decoder.decode(payload)) if head[3] == HEADERS else {}
        return HttpFrame(head[3], head[4], int.from_bytes(head[5:], "big"), payload, headers)

    async def status(self) -> tuple[int, int, str]:
        """The stream, code and message of the next gRPC status."""
        while "grpc-status" not in (frame := await self.frame()).headers:
            """Skipped."""
        return frame.stream, int(frame.headers["grpc-status"]), frame.headers.get("grpc-message", "")

    async def sync(self) -> list[HttpFrame]:
        """Return the frames that arrive until the server has handled everything that was sent."""
        frames = []
        for _ in range(2):  # the answer to a ping overtakes other frames
            self.send(PING, b"sync....")
            while ((frame := await self.frame()).kind, frame.payload) != (PING, b"sync...."):
                frames.append(frame)
        return frames

    async def frame_of(self, kind: int) -> HttpFrame:
        """The next frame of a kind. Skips all others."""
        while (frame := await self.frame()).kind != kind:
            """Skipped."""
        return frame


@cache
def literal(name: str, value: str) -> bytes:
    """A header field without compression (RFC 7541, section 6.2.2).

    >>> literal("te", "x")
    b'\\x00\\x02te\\x01x'
    """
    return b"\0" + string(name.encode()) + string(value.encode("latin1"))


def string(text: bytes) -> bytes:
    return bytes(hpack.hpack.encode_integer(len(text), 7)) + text


def prefix(length: int, *, is_compressed: bool = False) -> bytes:
    """What precedes a gRPC message."""
    return bytes((is_compressed,)) + length.to_bytes(4, "big")


@asynccontextmanager
async def http_connection(
    port: int, settings: bytes = b"", source: str = "127.0.0.1", tls: ssl.SSLContext | None = None
) -> AsyncIterator[HttpConnection]:
    """Connect to a port of this machine."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0), ssl=tls)
    connection = HttpConnection(reader, writer)
    writer.write(PREFACE)
    connection.send(SETTINGS, settings)
    try:
        yield connection
    finally:
        writer.close()
