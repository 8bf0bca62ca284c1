"""Computes the sort key of a record for an order that no index has. See docs/internals/query-execution.md.

The fields are read and encoded by the code that derives index entries, so both orders agree (P19).
"""

from collections.abc import Callable, Sequence
from functools import lru_cache

import msgspec

from ..documents.json_texts import DEPTH_MAX, BrokenJson, begins_like_object, is_too_deep, masked
from ..slicing import Sliced
from .field_values import ENTRIES_MAX, VALUE_WORK_BYTES, IndexPaths, MemberReader, NotIndexable, PathWalk, Row
from .index_definitions import POSITION_RULES, IndexDefinition
from .index_derivation import VALUE_BYTES_MAX
from .index_fields import IndexField
from .index_values import COMPOUND, INVERTED_BYTES, join_fields

ORDERS_CACHED_MAX = 64


class _SortPaths(IndexPaths):
    keeps_nulls = True

    def refusal(self, places: Sequence[int], problem: str) -> NotIndexable:
        return NotIndexable(f"{', '.join(self.definition.fields[place].path for place in places)}: {problem}")


class SortValues:
    """Computes the sort keys of one order. The fields at the `inverted` positions run against the first field."""

    def __init__(self, fields: tuple[IndexField, ...], inverted: frozenset[int]) -> None:
        self._outermost = MemberReader(name for field in fields for name in field.steps[0].member_names)
        self._paths = _SortPaths(IndexDefinition("order", b"", fields, rules=POSITION_RULES), self._outermost)
        self._inverted = inverted
        self._places = range(len(fields))

    def of(self, value: bytes, *, descending: bool, selected: Callable[[list[Row]], list[Row]] = list) -> Sliced[bytes]:
        """A record's sort key. Of several, the first `selected` one counts. Raises NotIndexable as an index would.

        >>> from ringhold.core.language.slicing import finished
        >>> values = SortValues((IndexField.parse("a"), IndexField.parse("b")), frozenset({1}))
        >>> records = [b'{"a": 1, "b": 1}', b'{"a": 1, "b": 2}', b'{"b": 3}']
        >>> sorted(records, key=lambda each: finished(values.of(each, descending=False)))
        [b'{"b": 3}', b'{"a": 1, "b": 2}', b'{"a": 1, "b": 1}']
        """
        rows = yield from self._rows(value)
        if len(rows) == 1:
            return self._encoded(rows[0])
        if len(rows) > ENTRIES_MAX:
            raise self._paths.refusal(self._places, f"the record has more than {ENTRIES_MAX} combinations of values")
        yield len(rows) * VALUE_WORK_BYTES
        return (max if descending else min)(map(self._encoded, selected(rows) or rows))

    def _rows(self, value: bytes) -> Sliced[list[Row]]:
        """The record's combinations of field values. As in a filter, a value that is no JSON object has no fields."""
        yield len(value) + VALUE_WORK_BYTES
        nulls: list[Row] = [(None,) * len(self._places)]
        if not begins_like_object(value) or (len(value) > DEPTH_MAX and is_too_deep(value)):
            return nulls
        try:
            members = self._outermost.read(value if value.isascii() else value.decode())
        except msgspec.DecodeError, UnicodeDecodeError:
            try:
                members = self._outermost.read((yield from masked(value)))
            except BrokenJson:
                return nulls
            return (yield from PathWalk(self._paths, is_masked=True).rows(members))
        if (row := self._paths.single_row(members)) is not None:
            return [row]
        return (yield from PathWalk(self._paths, is_masked=False).rows(members))

    def _encoded(self, row: Row) -> bytes:
        for place, field in enumerate(row):
            if field is not None and len(field) > VALUE_BYTES_MAX:
                raise self._paths.refusal([place], f"the value has more than {VALUE_BYTES_MAX} bytes")
        return sort_value_of(row, self._inverted)


def sort_value_of(fields: Sequence[bytes | None], inverted: frozenset[int]) -> bytes:
    """Joins encoded fields into a sort key. No field is a prefix of another, so inverting one reverses its order."""
    if not inverted:
        return join_fields(fields)
    parts = [join_fields([field])[len(COMPOUND) :] for field in fields]
    directed = [part.translate(INVERTED_BYTES) if place in inverted else part for place, part in enumerate(parts)]
    return COMPOUND + b"".join(directed)


@lru_cache(maxsize=ORDERS_CACHED_MAX)
def sort_values(fields: tuple[IndexField, ...], inverted: frozenset[int]) -> SortValues:
    """A cached `SortValues`, because creating one takes as long as reading dozens of records."""
    return SortValues(fields, inverted)
