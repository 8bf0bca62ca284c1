"""Cuts the entries of one index out of a row, so that they can be replaced without decoding the row's other entries.

An index build or drop does this for every record, so it works on bytes. encoding.py has the whole format:

    row         kind (1) | version (8) | create version (8) | size of the entry list (4) | entry list | value, expiry
    entry list  size word (4) | entry | size word (4) | entry | ...
    entry       escaped name of the index | escaped value

A *size word* has the size of its entry. Its highest bit, DERIVED, is set if a declared index has derived the entry from
the value, and clear if the client has written an *explicit* entry. Only derived entries are ever cut out, so an
explicit one stays even if it has the same name.

*Escaping* turns each byte 00 into 00 FF, and appends the terminator 00 01 (storage/keyspace.py).
"""

from struct import Struct, error

from ..storage.checksums import Damaged
from .encoding import DERIVED, EXPIRING_ROW, ROW, ROW_HEAD_BYTES, SIZE_BYTES

ENTRIES_AT = ROW_HEAD_BYTES + SIZE_BYTES

SIZE_BITS = DERIVED - 1
"""The bits of a size word that have the size."""

SHORT_ENTRY_BYTES_MAX = 0xFE
"""The size word of a derived entry up to this size, 80 00 00 nn, can occur nowhere else in an entry list.

So `split_row` knows from these four bytes that an entry begins after them, without walking the list. Within an entry,
00 is followed by FF or 01, so the first of two zeros in a row is a byte of a size word. It can only be the second byte:

* Before the first byte is the 01 that ends the previous entry, not 80.
* If it were the third, the second would be 80, and the entry would have at least 8 MiB, far beyond the limits.
* If it were the fourth, the other zero would begin a name. Then nn would be FF, which this limit excludes.
"""

_read_head = Struct(">cQ8xI").unpack_from  # the kind, the version and the size of the entry list
_read_size = Struct(">I").unpack_from
_KINDS = (ROW, EXPIRING_ROW)


def split_row(row: bytes, name: bytes) -> tuple[int, bytes, bytes, bytes]:
    """Splits the payload of a row around the index with the escaped `name`. Raises Damaged.

    Returns the version, the entry list of all other indexes, the entry list of this one, and the value with its expiry.

    >>> from .encoding import encode_content, encode_derived, with_derived
    >>> age, city = encode_derived([("age", b"36")]), encode_derived([("city", b"Oslo")])
    >>> row = ROW + bytes(16) + with_derived(encode_content(b"{}", []), age + city)
    >>> split_row(row, b"city\\x00\\x01") == (0, age, city, b"{}")
    True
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
    if found < 0:  # the row has no entry in this index
        return version, listed, b"", row[end:]

    # Usually the index has one short entry, which the search has found. But a value or a longer name can also end like
    # this name. The size word before the match rules that out (SHORT_ENTRY_BYTES_MAX), and a second search rules out
    # further entries. In any other case, walk the whole list.
    start = found - SIZE_BYTES
    entry_size = _read_size(listed, start)[0] - DERIVED  # negative unless the bit is set
    following = found + entry_size
    if 0 <= entry_size <= SHORT_ENTRY_BYTES_MAX and following <= size and listed.find(name, following) < 0:
        return version, listed[:start] + listed[following:], listed[start:following], row[end:]
    return version, *_split_by_index(listed, name), row[end:]


def _split_by_index(entry_list: bytes, name: bytes) -> tuple[bytes, bytes]:
    """The entry lists of the other indexes, and of the named one. Raises Damaged."""
    others: list[bytes] = []
    own: list[bytes] = []
    start = 0
    while start + SIZE_BYTES <= len(entry_list):
        (size_word,) = _read_size(entry_list, start)
        following = start + SIZE_BYTES + (size_word & SIZE_BITS)
        is_own = size_word & DERIVED and entry_list.startswith(name, start + SIZE_BYTES)
        (own if is_own else others).append(entry_list[start:following])
        start = following
    if start != len(entry_list):
        raise Damaged("the index entries of a row are incomplete")
    return b"".join(others), b"".join(own)


def split_entry_list(entry_list: bytes) -> list[bytes]:
    """The entries of a valid list without their size words, which is how index keys have them."""
    entries = []
    start = 0
    while start < len(entry_list):
        entry_start = start + SIZE_BYTES
        start = entry_start + (_read_size(entry_list, start)[0] & SIZE_BITS)
        entries.append(entry_list[entry_start:start])
    return entries
