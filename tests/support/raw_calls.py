"""gRPC calls that are described down to their frames, and what a client can observe of their answers."""

from dataclasses import dataclass
from typing import Literal

import hpack

from .http2 import (
    ACK,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    GOAWAY,
    HEADERS,
    PADDED,
    PING,
    PRIORITY,
    RST_STREAM,
    SETTINGS,
    HttpConnection,
    HttpFrame,
)

INTERNAL, RESOURCE_EXHAUSTED, DEADLINE_EXCEEDED = "13", "8", "4"


@dataclass(frozen=True, kw_only=True)
class RawCall:
    fields: tuple[tuple[bytes, bytes], ...]
    body: bytes
    uses_huffman: bool = True
    uses_table: bool = True
    table_bytes: int | None = None
    """A new size of HPACK's table."""
    frame_bytes: int = FRAME_BYTES
    header_padding: int | None = None
    data_padding: int | None = None
    has_priority: bool = False
    waits_before_body: bool = False
    """The server has handled the headers before the body is sent."""
    end: Literal["with the body", "in its own frame", "after a round trip", "after the status"] = "with the body"


@dataclass(frozen=True)
class Answer:
    outcome: str
    """`status 0`, `HTTP 405`, `reset` or `GOAWAY`."""
    body: bytes = b""
    explanation: tuple[str | None, str | None] = (None, None)
    """The message and the details of a status, unless each server has its own words for it."""
    is_retriable_form: bool = False
    """Whether a status came without separate headers. Clients retry only that form."""


class RawCaller:
    """Makes calls one after the other on a connection. Their bodies must fit into its first window."""

    def __init__(self, connection: HttpConnection) -> None:
        self._connection = connection
        self._encoder = hpack.Encoder()
        self._stream = -1
        self._frames: list[HttpFrame] = []

    async def call(self, call: RawCall) -> Answer:
        if self._stream < 0:
            await self._round_trip()  # the server's settings apply from then on
        self._stream += 2
        self._frames = []
        self._send_headers(call)
        if call.waits_before_body:
            await self._round_trip()
        pieces = cut(call.body, call.frame_bytes)
        for number, piece in enumerate(pieces, 1):
            is_end = number == len(pieces) and call.end == "with the body"
            self._send_padded(DATA, piece, END_STREAM if is_end else 0, call.data_padding)

        if call.end == "after a round trip":
            await self._round_trip()
        elif call.end == "after the status":
            await self._answer()
        if call.end != "with the body":
            self._connection.send(DATA, flags=END_STREAM, stream=self._stream)
        return await self._answer()

    def _send_headers(self, call: RawCall) -> None:
        if call.table_bytes is not None:
            self._encoder.header_table_size = call.table_bytes
        block = self._encoder.encode([(*each, not call.uses_table) for each in call.fields], call.uses_huffman)
        first, *others = cut(block, min(max(call.frame_bytes, len(block) // 8), FRAME_BYTES - 300))
        flags = 0 if others else END_HEADERS
        if call.has_priority:
            first, flags = bytes(5) + first, flags | PRIORITY
        self._send_padded(HEADERS, first, flags, call.header_padding)
        for number, fragment in enumerate(others, 1):
            flags = END_HEADERS if number == len(others) else 0
            self._connection.send(CONTINUATION, fragment, flags=flags, stream=self._stream)

    def _send_padded(self, kind: int, payload: bytes, flags: int, padding: int | None) -> None:
        if padding is not None:
            payload, flags = bytes((padding,)) + payload + bytes(padding), flags | PADDED
        self._connection.send(kind, payload, flags=flags, stream=self._stream)

    async def _round_trip(self) -> None:
        self._connection.send(PING, bytes(8))
        while ((frame := await self._next_frame()).kind, frame.flags) != (PING, ACK):
            """`_next_frame` keeps what belongs to the call."""

    async def _next_frame(self) -> HttpFrame:
        frame = await self._connection.frame()
        if frame.kind in (SETTINGS, PING) and not frame.flags & ACK:
            self._connection.send(frame.kind, frame.payload if frame.kind == PING else b"", flags=ACK)
        elif frame.stream == self._stream or frame.kind == GOAWAY:
            self._frames.append(frame)
        return frame

    async def _answer(self) -> Answer:
        while (answer := answer_in(self._frames)) is None:
            await self._next_frame()
        return answer


def cut(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data) or 1, size)]


def answer_in(frames: list[HttpFrame]) -> Answer | None:
    body = b""
    for frame in frames:
        headers = frame.headers
        if frame.kind == DATA:
            body += frame.payload
        elif frame.kind in (RST_STREAM, GOAWAY):
            return Answer("reset" if frame.kind == RST_STREAM else "GOAWAY", body)
        elif headers.get(":status", "200") != "200":
            return Answer(f"HTTP {headers[':status']}")
        elif (code := headers.get("grpc-status")) is not None:
            explanation = headers.get("grpc-message") or None, headers.get("grpc-status-details-bin")
            if code in (INTERNAL, RESOURCE_EXHAUSTED, DEADLINE_EXCEEDED):
                explanation = None, None
            return Answer(f"status {code}", body, explanation, ":status" in headers)
    return None
