"""Replaces the entries of one index in a row, without decoding its other entries. encoding.py has the format.

A build or a drop does this for every record. An *entry list* is a sequence of entries, each after its size.
"""

from struct import Struct, error

from ..storage.checksums import Damaged
from .encoding import DERIVED, EXPIRING_ROW, ROW, ROW_HEAD_BYTES, SIZE_BYTES

ENTRIES_AT = ROW_HEAD_BYTES + SIZE_BYTES

_read_head = Struct(">cQ8xI").unpack_from
_read_size = Struct(">I").unpack_from
_KINDS = (ROW, EXPIRING_ROW)


def split_row(row: bytes, name: bytes) -> tuple[int, bytes, bytes, bytes]:
    """Splits the payload of a row around the index with the escaped `name`. Raises Damaged.

    Returns the version, the entry list of all other indexes, the entry list of this one, and the value with its expiry.
    """
    try:
        kind, version, size = _read_head(row)
    except error as problem:
        raise Damaged("a row is incomplete") from problem
    end = ENTRIES_AT + size
    if kind not in _KINDS or end > len(row):
        raise Damaged("a row can't be read")
    listed = row[ENTRIES_AT:end]
    found = listed.find(name, SIZE_BYTES)
    if found < 0:
        return version, listed, b"", row[end:]
    # A value or another name can end like this name. But escaped bytes can't imitate the two zeros of a small size.
    start = found - SIZE_BYTES
    entry_size = _read_size(listed, start)[0] ^ DERIVED
    following = found + entry_size
    if entry_size < 0xFF and following <= size and listed.find(name, following) < 0:
        return version, listed[:start] + listed[following:], listed[start:following], row[end:]
    return version, *_split_by_index(listed, name), row[end:]


def _split_by_index(entry_list: bytes, name: bytes) -> tuple[bytes, bytes]:
    """The entry lists of the other indexes, and of the named one. Raises Damaged."""
    others: list[bytes] = []
    own: list[bytes] = []
    start = 0
    while start + SIZE_BYTES <= len(entry_list):
        (size,) = _read_size(entry_list, start)
        following = start + SIZE_BYTES + size % DERIVED
        is_own = size >= DERIVED and entry_list.startswith(name, start + SIZE_BYTES)
        (own if is_own else others).append(entry_list[start:following])
        start = following
    if start != len(entry_list):
        raise Damaged("the index entries of a row are incomplete")
    return b"".join(others), b"".join(own)


def split_entry_list(entry_list: bytes) -> list[bytes]:
    """The entries of a valid list, as index keys have them."""
    entries = []
    start = 0
    while start < len(entry_list):
        entry_start = start + SIZE_BYTES
        start = entry_start + _read_size(entry_list, start)[0] % DERIVED
        entries.append(entry_list[entry_start:start])
    return entries
