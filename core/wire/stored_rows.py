"""The form in which the matches of a page travel to Ringhold's own clients: as nodes store them.

    pair    escaped index value | key; in a scan only the key
    row     kind (1) | version (8) | create version (8) | size of the entries (4) | entries | value | TTL in ms (8)
    entry   size (4) | escaped name | escaped value

Numbers are unsigned and big-endian. Only a row of kind 2 has the TTL, and the others have kind 1. In an escaped part
0x00 has become 0x00 0xFF, and 0x00 0x01 ends it. See docs/internals/formats.md, "Records and commands".
"""

from struct import Struct, error

from .merge import VALUE_END

STORED_FORMAT = 1
"""If nodes come to store rows differently, they must convert them for callers that ask for this format."""

PLAIN_KIND, EXPIRING_KIND = 1, 2
HEAD = Struct(">BQQI")
HEAD_BYTES = HEAD.size
TTL_BYTES = 8
SIZE_BYTES = 4
ESCAPED_ZERO = b"\x00\xff"

_read_size = Struct(">I").unpack_from


def decode_entry_pairs(entries: bytes) -> tuple[tuple[str, bytes], ...]:
    r"""The name and the value of each entry, in their order. Raises ValueError and struct.error.

    >>> decode_entry_pairs(b"\0\0\0\x0bcity\0\1\0\xffa\0\1")
    (('city', b'\x00a'),)
    """
    found, start, end = [], 0, len(entries)
    while start < end:
        entry_start = start + SIZE_BYTES
        start = entry_start + _read_size(entries, start)[0]
        name, value, _ = entries[entry_start:start].split(VALUE_END)
        found.append((name.replace(ESCAPED_ZERO, b"\x00").decode(), value.replace(ESCAPED_ZERO, b"\x00")))
    if start != end:
        raise ValueError("the index entries are incomplete")
    return tuple(found)


def decode_entries(entries: bytes) -> dict[str, list[bytes]]:
    r"""The values of each index, in their order. Raises ValueError.

    >>> decode_entries(b"\0\0\0\x0bcity\0\1\0\xffa\0\1")
    {'city': [b'\x00a']}
    """
    found: dict[str, list[bytes]] = {}
    start, end, has_zeros = 0, len(entries), entries.find(ESCAPED_ZERO) >= 0
    try:
        while start < end:
            entry_start = start + SIZE_BYTES
            start = entry_start + _read_size(entries, start)[0]
            name, value, _ = entries[entry_start:start].split(VALUE_END)
            if has_zeros:
                name, value = name.replace(ESCAPED_ZERO, b"\x00"), value.replace(ESCAPED_ZERO, b"\x00")
            if (text := name.decode()) in found:
                found[text].append(value)
            else:
                found[text] = [value]
    except error as problem:
        raise ValueError("the index entries are incomplete") from problem
    if start != end:
        raise ValueError("the index entries are incomplete")
    return found
