"""Fills in the empty `:authority` that grpc-go sends for a target without a name, such as `static:///`. No I/O.

Nodes up to 0.6.0 served such calls. libnghttp2 resets them, and its binding has no option to accept them.

HPACK's static table has an entry for the empty authority, so the field is a single byte. A literal that is not indexed
can replace it without any effect on the dynamic table (RFC 7541, sections 6.1 and 6.2.2). Nothing is decompressed or
validated here: the library gets bytes that the client could have sent, and applies all its checks and limits to them.
"""

PREFACE_BYTES = 24
FRAME_HEADER_BYTES = 9  # the length of the payload (3), the type (1), flags (1) and the stream (4)
HEADERS, CONTINUATION = 1, 9
END_HEADERS = 0x04
PADDED_OR_PRIORITY = 0x28
"""The flags of a frame that has more than header fields. grpc-go sets neither."""

EMPTY_AUTHORITY = 0x81
PLACEHOLDER = b"\x01\x01-"
"""The field `:authority: -`. No handler sees the authority."""

SEARCHED_FIELDS_MAX = 6
"""A request begins with up to two changes of the table's size, and four pseudo-headers."""
SEARCHED_BYTES_MAX = 256


class EmptyAuthorityFilter:
    """Rewrites the input of one connection, from its first byte on.

    The authority belongs to the client's channel, so the first request shows whether the connection needs the filter.
    If not, `is_needed` becomes False, and further input must bypass it.
    """

    def __init__(self) -> None:
        self.is_needed = True
        self._has_replaced = False
        self._skipped_bytes = PREFACE_BYTES
        """The distance to the next frame."""
        self._held = b""
        """The beginning of a frame, while it is too short to be searched."""

    def rewrite(self, received: bytes | bytearray | memoryview) -> bytearray:
        """Return the input for the library. The stream of bytes may be cut anywhere."""
        data = bytearray(self._held)
        data += received
        start = self._skipped_bytes
        while (payload := start + FRAME_HEADER_BYTES) <= len(data):
            end = payload + int.from_bytes(data[start : start + 3], "big")
            if data[start + 3] == HEADERS and not data[start + 4] & PADDED_OR_PRIORITY:
                searched_end = min(end, payload + SEARCHED_BYTES_MAX)
                if searched_end > len(data):
                    break
                offset = find_empty_authority(data[payload:searched_end])
                if offset is not None:
                    replaced = data[start : payload + offset + 1]
                    replacement = fill_authority(replaced, end - payload - offset - 1)
                    data[start : start + len(replaced)] = replacement
                    end += len(replacement) - len(replaced)
                    self._has_replaced = True
            if data[start + 3] == HEADERS and not self._has_replaced:
                self.is_needed = False
                return data
            start = end
        self._skipped_bytes = max(start - len(data), 0)
        self._held = bytes(data[start:])
        del data[start:]
        return data


def fill_authority(beginning: bytearray, remaining_bytes: int) -> bytearray:
    """Rewrite the beginning of a HEADERS frame, up to and including its empty authority.

    The frame may already have the maximum size, so its remaining bytes become a CONTINUATION (RFC 9113, section 6.10).
    """
    flags, stream = beginning[4], beginning[5:FRAME_HEADER_BYTES]
    fields = beginning[FRAME_HEADER_BYTES:-1] + PLACEHOLDER
    headers = len(fields).to_bytes(3, "big") + bytes((HEADERS, flags & ~END_HEADERS)) + stream
    continuation = remaining_bytes.to_bytes(3, "big") + bytes((CONTINUATION, flags & END_HEADERS)) + stream
    return bytearray().join((headers, fields, continuation))


def find_empty_authority(block: bytes | bytearray) -> int | None:
    r"""Return the position of the empty authority among the first fields of a header block (RFC 7541, section 6).

    >>> find_empty_authority(b"\x83\x86\x44\x02/\x81\x81")  # the first 0x81 is part of the path
    6
    """
    position = 0
    try:
        for _ in range(SEARCHED_FIELDS_MAX):
            first = block[position]
            if first == EMPTY_AUTHORITY:
                return position
            if first & 0x80:  # an indexed field
                _, position = read_integer(block, position, 0x7F)
            elif first & 0x60 == 0x20:  # a change of the table's size
                _, position = read_integer(block, position, 0x1F)
            else:  # a literal value, after a literal name if the name has no index
                name_index, position = read_integer(block, position, 0x3F if first & 0x40 else 0x0F)
                for _ in range(1 if name_index else 2):
                    length, position = read_integer(block, position, 0x7F)
                    position += length
    except IndexError:  # the block has ended
        return None
    return None


def read_integer(block: bytes | bytearray, position: int, mask: int) -> tuple[int, int]:
    r"""Return an integer that begins in the bits `mask`, and the position after it (RFC 7541, section 5.1).

    >>> read_integer(b"\x1f\x9a\x0a", 0, 0x1F)
    (1337, 3)
    """
    value = block[position] & mask
    has_more = value == mask
    shift = 0
    while has_more:
        position += 1
        value += (block[position] & 0x7F) << shift
        has_more = block[position] >= 0x80
        shift += 7
    return value, position + 1
