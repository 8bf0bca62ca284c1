"""Translates between positions in an index and in a sort that begins with the same fields (indexed_sorts.py).

The pairs of a sort have the values of `SortValues`. *Ties* are the records with equal values in the shared fields.
"""

from collections.abc import Container, Sequence

from ....api._internal.indexes.index_definitions import FIELDS_MAX
from ....api._internal.indexes.index_values import (
    COMPOUND,
    ESCAPED_ZERO,
    FIELD_END,
    INVERTED_BYTES,
    NULL_FIELD,
    ascending_value,
    field_end,
    join_fields,
    with_directions,
)
from ....api._internal.indexes.sort_values import sort_value_of
from ....api._internal.keys import prefix_end
from ...statemachine.query_spec import SortIndex, Sorting
from ...storage.keyspace import END, Bounds, escape

AFTER_ALL_FIELDS = b"\xff" * (len(NULL_FIELD) * FIELDS_MAX)
"""Sorts after any further fields of a pair, even inverted nulls."""


class SortPositions:
    """For one sort and its index."""

    def __init__(self, sorting: Sorting, index: SortIndex) -> None:
        self._inverted = sorting.inverted
        self._index = index
        self.is_mirrored = 0 in index.descending
        self.orders_ties = not self.is_mirrored and index.shared_fields == index.fields == len(sorting.fields)
        """Whether the index also has ties in the order of the sort, which is by key."""

    def ties_of(self, values: Sequence[bytes | None]) -> Bounds:
        """The pairs of the sort that begin with these values. Neither bound is the pair of a record."""
        start = escape(sort_value_of(values, self._inverted)).removesuffix(END)
        return Bounds(start, start + AFTER_ALL_FIELDS)

    def reached_at(self, entry: bytes, *, descending: bool) -> bytes:
        """The position up to which the sort is complete once the index has been read up to an entry."""
        value, key = _split(entry)
        stored = _leading_values(value, self._index.shared_fields, ()) if self._index.fields > 1 else [value]
        ties = self.ties_of(list(map(ascending_value, stored)))
        if self.orders_ties:
            return ties.start + END + key
        return ties.end if descending else ties.start

    def entries_within(self, bounds: Bounds) -> Bounds:
        """A range of the index that has all records within bounds of the sort. It may have more."""
        low, high = map(self._entries_at, bounds)
        return Bounds(high.start, low.end) if self.is_mirrored else Bounds(low.start, high.end)

    def _entries_at(self, position: bytes) -> Bounds:
        """The entries whose records may lie on either side of a position. Unbounded if it has no value."""
        value, key = _split(position)
        values = _leading_values(value, self._index.shared_fields, self._inverted)
        if not values or values[0] is None:
            return Bounds(b"", b"")
        stored = with_directions(values, self._index.descending)
        is_compound = self._index.fields > 1
        start = escape(join_fields(stored) if is_compound else stored[0] or b"")
        if self.orders_ties and key:
            return Bounds(start + key, start + key)
        if is_compound:
            start = start.removesuffix(END)
        return Bounds(start, prefix_end(start))


def _split(position: bytes) -> tuple[bytes, bytes]:
    """Like `split_pair`, but also for a position between pairs, which has no key."""
    value, _, key = position.partition(END)
    return value.replace(ESCAPED_ZERO, b"\x00"), key


def _leading_values(compound: bytes, count: int, inverted: Container[int]) -> list[bytes | None]:
    """Decodes at most `count` fields. A page token may have fewer."""
    values: list[bytes | None] = []
    rest = compound[len(COMPOUND) :]
    for place in range(count):
        upright = rest.translate(INVERTED_BYTES) if place in inverted else rest
        if not upright.startswith(NULL_FIELD) and FIELD_END not in upright:
            break
        field = upright[: field_end(upright, 0)]
        values.append(None if field == NULL_FIELD else field.removesuffix(FIELD_END).replace(ESCAPED_ZERO, b"\x00"))
        rest = rest[len(field) :]
    return values
