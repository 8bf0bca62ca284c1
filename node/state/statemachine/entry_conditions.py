"""The operand of DELETE_MATCHING: conditions on the index entries of a record.

A list is the sizes (4) and bytes of its items. The operand is a list of conditions, each a list of the starts and ends
of ranges of entries. All bytes can be read as an operand, so none stops a replica (P11).
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence

from .encoding import ROW_HEAD_BYTES, SIZE_BYTES, split_indexes

CONDITIONS_MAX = 9
EDGES_MAX = 512
"""The conditions and range edges of the largest query. Replicas read no further, so neither may change."""


def encode_conditions(conditions: Iterable[Sequence[bytes]]) -> bytes:
    return _join(map(_join, conditions))


def meets_conditions(row: bytes, operand: bytes) -> bool:
    """Whether a valid row has an entry within each condition."""
    entries = split_indexes(row[ROW_HEAD_BYTES:])
    conditions = [_split(each, EDGES_MAX) for each in _split(operand, CONDITIONS_MAX)]
    return all(any(bisect_right(edges, entry) % 2 for entry in entries) for edges in conditions)  # odd: inside a range


def _join(items: Iterable[bytes]) -> bytes:
    return b"".join(len(item).to_bytes(SIZE_BYTES) + item for item in items)


def _split(encoded: bytes, items_max: int) -> list[bytes]:
    items: list[bytes] = []
    end = 0
    while end < len(encoded) and len(items) < items_max:
        start = end + SIZE_BYTES
        end = start + int.from_bytes(encoded[end:start])
        items.append(encoded[start:end])
    return items
