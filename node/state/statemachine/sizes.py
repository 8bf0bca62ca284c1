"""The size of a record, as `ringhold du` and quotas count it. See node/requests/usage/."""

from struct import Struct

from ..storage.checksums import HEADER_BYTES
from .encoding import DERIVED, EXPIRING_ROW, NO_INDEXES, NUMBER_BYTES, ROW_HEAD_BYTES, SIZE_BYTES

CONTENT_AT = HEADER_BYTES + ROW_HEAD_BYTES
"""Where the content begins in a stored row."""

ENTRIES_AT = CONTENT_AT + SIZE_BYTES

ENTRIES_SIZE = slice(CONTENT_AT, ENTRIES_AT)
"""Where a stored row has the size of its index entries."""

_read_size = Struct(">I").unpack_from
_EXPIRING = EXPIRING_ROW[0]


def sizes_of(key_bytes: int, content: bytes) -> tuple[int, int]:
    """The bytes of key and value, and those of the index entries. Each entry repeats the key, as its row does.

    A damaged content gives wrong numbers, and no error.

    >>> from .encoding import encode_content
    >>> sizes_of(len("user:1"), encode_content(b"Ann", [("city", b"Paris")]))
    (9, 19)
    """
    if len(content) < SIZE_BYTES or content.startswith(NO_INDEXES):
        return key_bytes + max(0, len(content) - SIZE_BYTES), 0
    end = min(SIZE_BYTES + _read_size(content)[0], len(content))
    start = SIZE_BYTES
    entries = 0
    while start + SIZE_BYTES <= end:
        start += SIZE_BYTES + _read_size(content, start)[0] % DERIVED  # without the flag bit
        entries += 1
    return key_bytes + len(content) - end, end - SIZE_BYTES + entries * (key_bytes - SIZE_BYTES)


def stored_size(key_bytes: int, stored: bytes | None) -> int:
    """The sum of `sizes_of` for a row with its checksum, which is not verified. 0 if there is no row."""
    if stored is None or len(stored) < CONTENT_AT:
        return 0
    end = len(stored) - NUMBER_BYTES if stored[HEADER_BYTES] == _EXPIRING else len(stored)
    if stored[ENTRIES_SIZE] == NO_INDEXES:  # as below, but faster
        return key_bytes + end - ENTRIES_AT
    return sum(sizes_of(key_bytes, stored[CONTENT_AT:end]))
