"""Takes the headers out of a connection's input before libnghttp2 reads it. No I/O.

The library resets a request with a header that HTTP/2 forbids, such as a value that ends with a space, and its binding
can't turn that off. grpcio's server accepts such headers, real clients send them, and proxies count a reset as a
failure of the node. So the library never sees a client's headers. It gets a constant *placeholder* for each block and
all other frames unchanged, and still enforces the rules for streams. See docs/internals/network.md, "The gRPC server".
"""

import struct
from collections.abc import Generator
from typing import TypeAlias

from ringhold.api.limits import KIB, MIB

from .header_decoder import HeaderDecoder
from .headers import Fields
from .huffman import InvalidBlock

PREFACE_BYTES = 24
FRAME_HEAD = struct.Struct(">IBI")
"""The length of the payload (three bytes) with the type (one), the flags, and the stream."""
FRAME_HEAD_BYTES = FRAME_HEAD.size
FRAME_BYTES_MAX = 16 * KIB
STREAM_BITS = 0x7FFF_FFFF

HEADERS, CONTINUATION = 1, 9
END_STREAM, END_HEADERS, PADDED, PRIORITY = 0x01, 0x04, 0x08, 0x20
LAYOUT_FLAGS = END_HEADERS | PADDED | PRIORITY
PRIORITY_BYTES = 5
PROTOCOL_ERROR, FRAME_SIZE_ERROR, COMPRESSION_ERROR, ENHANCE_YOUR_CALM = 1, 6, 9, 11

PLACEHOLDER = b"\x83\x86\x84\x01\x01-"
"""The block of `POST http://-/`. The placeholder of trailers is an empty block."""
PLACEHOLDER_LENGTH_AND_TYPE = len(PLACEHOLDER) << 8 | HEADERS

FRAGMENT_BYTES_MAX = 2 * KIB
"""A large block is decoded in steps of this size as it arrives, so that no step takes long (P8)."""

BLOCK_BYTES_MAX = MIB
"""The frames of one block may exceed the limit for headers by this much, and fail only their call."""

Requests: TypeAlias = dict[int, Fields | None]
"""The headers of new streams. None stands for headers that exceed the limit."""

Block: TypeAlias = tuple[int, int, Fields | None]
"""The flags and the stream of a HEADERS frame, and the fields of its block."""


class InvalidFrames(Exception):
    """The connection must end with the HTTP/2 error `code`."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


class HeaderFrames:
    """Reads the input of one connection, from its first byte on. The input may be cut anywhere."""

    def __init__(self, header_bytes_max: int) -> None:
        self._decoder = HeaderDecoder(header_bytes_max)
        self._block_bytes_max = header_bytes_max + BLOCK_BYTES_MAX
        self._last_stream = 0
        self._passing_bytes = PREFACE_BYTES
        """The rest of a frame that goes to the library unchanged."""
        self._held = b""
        """Input that is too short for the next step."""
        self.open_block: Generator[int, bytes, Block] | None = None
        """The reader of a block that has begun and not ended."""
        self._wanted_bytes = 0

    @property
    def held_bytes(self) -> int:
        return len(self._held) + self._decoder.held_bytes

    def read(self, piece: bytes | memoryview) -> tuple[bytes, Requests]:
        """Return the input for the library, and the headers of the requests in it. Raises InvalidFrames."""
        data = self._held + piece
        passed: list[bytes] = []
        requests: Requests = {}
        position = 0
        try:
            if self.open_block is None:
                position = self._read_frames(data, position, passed, requests)
            while self.open_block is not None:
                position, block = self._continue_block(data, position)
                if block is None:
                    break
                passed.append(self._replace(*block, requests))
                position = self._read_frames(data, position, passed, requests)
        except InvalidBlock as error:
            raise InvalidFrames(COMPRESSION_ERROR, str(error)) from None
        self._held = data[position:]
        return b"".join(passed), requests

    def _read_frames(self, data: bytes, start: int, passed: list[bytes], requests: Requests) -> int:
        """Read up to the end of `data`, or up to a block that is not one plain frame. Returns the position reached."""
        size = len(data)
        position = start + self._passing_bytes
        while (payload := position + FRAME_HEAD_BYTES) <= size:
            length_and_type, flags, stream = FRAME_HEAD.unpack_from(data, position)
            end = payload + (length_and_type >> 8)
            if length_and_type & 0xFF == HEADERS:
                if flags & LAYOUT_FLAGS != END_HEADERS or end > size or end - payload > FRAGMENT_BYTES_MAX:
                    self.open_block = read_block(self._decoder, self._block_bytes_max)
                    self._wanted_bytes = next(self.open_block)
                    break
                fields = self._decoder.decode(data[payload:end])
                passed += data[start:position], self._replace(flags, stream, fields, requests)
                start = end
            position = end
        passed.append(data[start:position])
        self._passing_bytes = position - size if position > size else 0
        return position

    def _continue_block(self, data: bytes, position: int) -> tuple[int, Block | None]:
        """Return the position reached, and the block if it has ended."""
        assert self.open_block is not None
        while (end := position + self._wanted_bytes) <= len(data):
            try:
                self._wanted_bytes = self.open_block.send(data[position:end])
            except StopIteration as stop:
                self.open_block = None
                return end, stop.value
            position = end
        return position, None

    def _replace(self, flags: int, stream: int, fields: Fields | None, requests: Requests) -> bytes:
        """Note the fields of a block, and return the frame that the library gets instead."""
        flags = flags & END_STREAM | END_HEADERS
        stream &= STREAM_BITS
        if stream <= self._last_stream:  # trailers, which no handler reads
            return FRAME_HEAD.pack(HEADERS, flags, stream)
        self._last_stream = stream
        requests[stream] = fields
        return FRAME_HEAD.pack(PLACEHOLDER_LENGTH_AND_TYPE, flags, stream) + PLACEHOLDER


def read_block(decoder: HeaderDecoder, bytes_max: int) -> Generator[int, bytes, Block]:
    """Read a HEADERS frame and its continuations (RFC 9113, sections 6.2 and 6.10). Yields how many bytes it wants."""
    length, _, first_flags, stream = parse_head((yield FRAME_HEAD_BYTES))
    total_bytes = FRAME_HEAD_BYTES + length
    padding_bytes = 0
    if first_flags & PADDED:
        (padding_bytes,) = yield 1
        length -= 1 + padding_bytes
    if first_flags & PRIORITY:
        yield PRIORITY_BYTES
        length -= PRIORITY_BYTES
    if length < 0:
        raise InvalidFrames(PROTOCOL_ERROR, "a frame is too short for its padding and priority")
    yield from read_fragments(decoder, length)
    yield padding_bytes

    flags = first_flags
    while not flags & END_HEADERS:
        length, kind, flags, continued_stream = parse_head((yield FRAME_HEAD_BYTES))
        if (kind, continued_stream) != (CONTINUATION, stream):
            raise InvalidFrames(PROTOCOL_ERROR, "another frame interrupts a header block")
        total_bytes += FRAME_HEAD_BYTES + length
        if total_bytes > bytes_max:
            raise InvalidFrames(ENHANCE_YOUR_CALM, "a header block does not end")
        yield from read_fragments(decoder, length)
    return first_flags, stream, decoder.end_fragments()


def read_fragments(decoder: HeaderDecoder, length: int) -> Generator[int, bytes]:
    for start in range(0, length, FRAGMENT_BYTES_MAX):
        decoder.add_fragment((yield min(length - start, FRAGMENT_BYTES_MAX)))


def parse_head(head: bytes) -> tuple[int, int, int, int]:
    """Return the length of the payload, the type, the flags and the stream of a frame. Raises InvalidFrames."""
    length_and_type, flags, stream = FRAME_HEAD.unpack(head)
    length, kind = divmod(length_and_type, 256)
    if length > FRAME_BYTES_MAX:
        raise InvalidFrames(FRAME_SIZE_ERROR, "a frame is too large")
    return length, kind, flags, stream & STREAM_BITS
