"""The disk space that a row takes in SQLite, without compression. RocksDB needs less, so it is safe for both."""

from math import ceil

PAGE_BYTES = 4096
SMALL_VALUE_BYTES_MAX = 900
"""Repeated from `sqlite/`, which a node with another engine does not import. A test compares with real files."""

FILL_FACTOR = 1.25
"""The overhead for pages that are not full, and for the inner pages of the tree."""

CELL_BYTES = 8
"""The lengths of key and value, and the pointer to them."""

INLINE_BYTES_MAX = 1_002
INLINE_BYTES_MIN = 489
"""A row above the first size keeps about the second in the tree. The rest gets whole pages of its own."""


def row_disk_bytes(key_bytes: int, value_bytes: int) -> int:
    """The bytes on disk for a stored key and a stored value of these sizes.

    >>> [row_disk_bytes(*row) for row in [(32, 0), (32, 500), (32, 2_100), (32, 100_000), (1_100, 0)]]
    [50, 675, 4146, 102138, 4708]
    """
    size = key_bytes + value_bytes + CELL_BYTES
    if value_bytes > SMALL_VALUE_BYTES_MAX:
        in_own_table = PAGE_BYTES // (PAGE_BYTES // size) if size < PAGE_BYTES else size + PAGE_BYTES // 2
        return row_disk_bytes(key_bytes, 0) + in_own_table
    if size > INLINE_BYTES_MAX:
        return ceil(INLINE_BYTES_MIN * FILL_FACTOR) + ceil((size - INLINE_BYTES_MIN) / PAGE_BYTES) * PAGE_BYTES
    return ceil(size * FILL_FACTOR)
