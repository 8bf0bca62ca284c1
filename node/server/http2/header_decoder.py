"""Decodes the header blocks of one connection (HPACK, RFC 7541). Names and values may have any bytes. No I/O.

A *block* has the header fields of one request. A field is either the index of an entry in a table, or a *literal* with
its value, and with its name or the index of an entry that has that name. The client can add a literal to the table, so
every block must be decoded, even that of a request which is refused.
"""

from typing import TypeAlias

from ringhold.api.limits import KIB

from .headers import FIELD_OVERHEAD_BYTES, Fields, size_of
from .huffman import InvalidBlock, decode_huffman

Field: TypeAlias = tuple[bytes, bytes]

STATIC_NAMES = b"""
    accept-language accept-ranges accept access-control-allow-origin age allow authorization cache-control
    content-disposition content-encoding content-language content-length content-location content-range content-type
    cookie date etag expect expires from host if-match if-modified-since if-none-match if-range if-unmodified-since
    last-modified link location max-forwards proxy-authenticate proxy-authorization range referer refresh retry-after
    server set-cookie strict-transport-security transfer-encoding user-agent vary via www-authenticate
"""
STATIC_TABLE: Fields = (
    (b"", b""),  # indexes begin at 1
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    *((b":status", status) for status in b"200 204 206 304 400 404 500".split()),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    *((name, b"") for name in STATIC_NAMES.split()),
)
"""RFC 7541, appendix A. The client's entries follow, the newest first."""
NEWEST_INDEX = len(STATIC_TABLE)

TABLE_BYTES_MAX = 4 * KIB
"""HTTP/2's default for the client's entries, which the server never changes."""

INTEGER_BITS_MAX = 35

KEPT_STRINGS_BYTES_MAX = 2 * KIB
"""nginx and HAProxy never refer to the table, and send the same strings again and again. So many stay decoded."""

SKIPPED_FIELD_BYTES_MIN = 4 * TABLE_BYTES_MAX
"""A field of this length exceeds the table even when it is decoded, because no Huffman code takes four bytes."""
SKIPPED_STRING = b"\x7f\x81\x1f" + bytes(TABLE_BYTES_MAX)
"""Stands in for a string that is too long to keep. It has the same effect on the table: its entry empties it."""


class CutField(Exception):
    """A field goes on in the next fragment. `end` is the position up to which it is known to reach."""

    def __init__(self, end: int, string_start: int | None = None) -> None:
        self.end = end
        self.string_start = string_start
        """The position of the string that is cut, with its length."""


class HeaderDecoder:
    """Decodes blocks in order, each at once or in fragments that may be cut anywhere. Methods raise InvalidBlock.

    Work is linear in the input. The decoder keeps at most `header_bytes_max` of a block's fields, and one cut field.
    """

    def __init__(self, header_bytes_max: int) -> None:
        self._header_bytes_max = header_bytes_max
        self._table = list(STATIC_TABLE)
        self._table_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX
        self._kept_strings: dict[bytes, bytes] = {}
        self._kept_strings_bytes = 0

        # The block that arrives in fragments
        self._fields: list[Field] = []
        self._fields_bytes = 0
        """Includes the fields that were dropped because of the limit."""
        self._cut_field = bytearray()
        self._cut_field_bytes_min = 0
        self._skipped_bytes = 0

    @property
    def held_bytes(self) -> int:
        """The memory for a block that has not ended."""
        return min(self._fields_bytes, self._header_bytes_max) + len(self._cut_field)

    def decode(self, block: bytes) -> Fields:
        """Decode a small block that has arrived at once. The caller checks the size of the result."""
        fields: list[Field] = []
        if self._read_fields(block, fields) is not None:
            raise InvalidBlock("the block ends within a field")
        return tuple(fields)

    def add_fragment(self, fragment: bytes) -> None:
        skipped_bytes = min(self._skipped_bytes, len(fragment))
        self._skipped_bytes -= skipped_bytes
        self._cut_field += fragment[skipped_bytes:]
        if self._skipped_bytes or len(self._cut_field) < self._cut_field_bytes_min:
            return

        data = bytes(self._cut_field)
        self._cut_field.clear()
        self._cut_field_bytes_min = 0
        fields: list[Field] = []
        if (cut := self._read_fields(data, fields)) is not None:
            self._keep_cut_field(data, *cut)
        self._fields_bytes += size_of(fields)
        if self._fields_bytes <= self._header_bytes_max:
            self._fields += fields

    def _keep_cut_field(self, data: bytes, start: int, cut: CutField) -> None:
        """Keep the field that begins at `start`, or skip its cut string if the field alone exceeds the limit."""
        field_bytes = cut.end - start
        if cut.string_start is not None and field_bytes > max(self._header_bytes_max, SKIPPED_FIELD_BYTES_MIN):
            self._cut_field += data[start : cut.string_start] + SKIPPED_STRING
            self._skipped_bytes = cut.end - len(data)
            self._fields_bytes += field_bytes
        else:
            self._cut_field += data[start:]
            self._cut_field_bytes_min = field_bytes

    def end_fragments(self) -> Fields | None:
        """Return the fields of the fragments, or None if they exceed the limit."""
        if self._cut_field:
            raise InvalidBlock("the block ends within a field")
        fields = tuple(self._fields) if self._fields_bytes <= self._header_bytes_max else None
        self._fields.clear()
        self._fields_bytes = 0
        return fields

    def _read_fields(self, data: bytes, fields: list[Field]) -> tuple[int, CutField] | None:
        """Append the whole fields in `data`. If another one is cut, return its position and how it is cut."""
        table = self._table
        position, end = 0, len(data)
        try:
            while position < end:
                first = data[position]
                if 0x80 < first < 0xFF:  # an index that fits into this byte
                    fields.append(table[first - 0x80])
                    position += 1
                elif first >= 0x80:
                    index, position = read_integer(data, position, 0x7F)
                    if not index:
                        raise InvalidBlock("an index is 0")
                    fields.append(table[index])
                elif first & 0x60 != 0x20:
                    position = self._read_literal(data, position, fields)
                elif fields or self._fields_bytes:
                    raise InvalidBlock("the size of the table changes after a field")
                else:
                    position = self._resize_table(data, position)
        except IndexError:
            raise InvalidBlock("an index is not in the table") from None
        except CutField as cut:
            return position, cut.with_traceback(None)
        return None

    def _read_literal(self, data: bytes, position: int, fields: list[Field]) -> int:
        """Append the literal at `position`, and return the position after it. A cut literal has no effect."""
        first = data[position]
        is_new_entry = first & 0x40
        mask = 0x3F if is_new_entry else 0x0F
        name_index = first & mask
        if name_index < mask:
            position += 1
        else:
            name_index, position = read_integer(data, position, mask)

        if name_index:
            name = self._table[name_index][0]
            value, is_value_coded, position = read_string(data, position)
        else:
            name, is_name_coded, position = read_string(data, position)
            value, is_value_coded, position = read_string(data, position)
            if is_name_coded:
                name = self._decode_repeated(name)
        if is_value_coded:
            value = decode_huffman(value) if is_new_entry else self._decode_repeated(value)

        field = name, value
        fields.append(field)
        if is_new_entry:
            self._table.insert(NEWEST_INDEX, field)
            self._table_bytes += len(name) + len(value) + FIELD_OVERHEAD_BYTES
            self._evict()
        return position

    def _decode_repeated(self, coded: bytes) -> bytes:
        string = self._kept_strings.get(coded)
        if string is not None:
            return string
        string = self._kept_strings[coded] = decode_huffman(coded)
        self._kept_strings_bytes += len(coded) + FIELD_OVERHEAD_BYTES
        if self._kept_strings_bytes > KEPT_STRINGS_BYTES_MAX:
            self._kept_strings.clear()
            self._kept_strings_bytes = 0
        return string

    def _resize_table(self, data: bytes, position: int) -> int:
        size, position = read_integer(data, position, 0x1F)
        if size > TABLE_BYTES_MAX:
            raise InvalidBlock("the table is larger than the server allows")
        self._table_bytes_max = size
        self._evict()
        return position

    def _evict(self) -> None:
        while self._table_bytes > self._table_bytes_max:
            name, value = self._table.pop()
            self._table_bytes -= len(name) + len(value) + FIELD_OVERHEAD_BYTES


def read_integer(data: bytes, position: int, mask: int) -> tuple[int, int]:
    r"""Return an integer that begins in the bits `mask`, and the position after it (RFC 7541, section 5.1).

    >>> read_integer(b"\x1f\x9a\x0a", 0, 0x1F)
    (1337, 3)
    """
    try:
        value = data[position] & mask
        if value < mask:
            return value, position + 1
        if (second := data[position + 1]) < 0x80:  # enough for any index
            return value + second, position + 2
        for shift in range(0, INTEGER_BITS_MAX, 7):
            position += 1
            value += (data[position] & 0x7F) << shift
            if data[position] < 0x80:
                return value, position + 1
    except IndexError:
        raise CutField(len(data) + 1) from None
    raise InvalidBlock("an integer is too long")


def read_string(data: bytes, position: int) -> tuple[bytes, bool, int]:
    """Return the bytes of a string, whether they are in the Huffman code, and the position after them."""
    try:
        first = data[position]
    except IndexError:
        raise CutField(position + 1) from None
    length, start = first & 0x7F, position + 1
    if length == 0x7F:
        length, start = read_integer(data, position, 0x7F)
    end = start + length
    if end > len(data):
        raise CutField(end, position)
    return data[start:end], first >= 0x80, end
