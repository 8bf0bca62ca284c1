"""The fast path of index_derivation.py: derives the index entries of ordinary records without costly generators.

An ordinary record is small, strict JSON. Its indexed fields are short scalars, and in each index one of them may be a
short array of scalars. This module gives exactly the entries of the general path, or leaves the record to it (P15).
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec
from msgspec import Raw

from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import KIB

from ..documents.json_texts import is_too_deep
from .field_values import (
    MISSING_MEMBER,
    SHORT_TEXT_BYTES,
    VALUE_WORK_BYTES,
    IndexPaths,
    MemberReader,
    NotIndexable,
    decode_array,
    encode_field,
)
from .index_values import entry_value

if TYPE_CHECKING:
    from ..filters.parsing import Filter

RECORD_BYTES_MAX = 16 * KIB
FILTERS_MAX = 4
ENTRIES_MAX = 32
"""These bound the work between two pauses (P8)."""

ENTRY_BYTES_MAX = 384
"""ENTRIES_MAX such values are within the limits of all rules, even under the longest name."""

FILTER_WORK = 4 * KIB

_ARRAY, _OBJECT = b"[{"


class _NotOrdinary(Exception):
    """The record needs the general path."""


class DirectDeriver:
    """Derives the entries of the indexes on one key. A call of `entries` costs `work` plus the size of the value."""

    def __init__(self, *, outermost: MemberReader, indexes: Sequence[IndexPaths], filters: Sequence["Filter"]) -> None:
        self.work = VALUE_WORK_BYTES * len(indexes) + FILTER_WORK * len(filters)
        self._read = outermost.read
        self._read_all = outermost.read_all
        self._indexes = [_DirectIndex(paths) for paths in indexes]
        self._filters = filters
        fields = [field for paths in indexes for field in paths.definition.fields]
        self.field_count = len(fields)
        self._has_words = any(field.is_words for field in fields)
        self._has_columns = not filters and not self._has_words and all(len(field.steps) == 1 for field in fields)

    def entries(self, value: bytes) -> list[tuple[str, bytes]] | None:
        """Returns a record's entries. None if it is not ordinary, which includes every record that an index refuses."""
        if not self._indexes:
            return []
        if self._has_words or len(value) > RECORD_BYTES_MAX or value[:1] != b"{" or is_too_deep(value):
            return None
        entries: list[tuple[str, bytes]] = []
        try:
            indexes = self._indexes_that_have(value) if self._filters else self._indexes
            members = self._read(value if value.isascii() else value.decode())
            for index in indexes:
                index.add_entries(members, entries)
        except _NotOrdinary, NotIndexable, InvalidRequest, msgspec.DecodeError, UnicodeDecodeError:
            return None
        return entries

    def columns(self, values: Sequence[bytes]) -> dict[str, list[bytes | None]] | None:
        """Derives from many records at a lower cost: by index, each record's entry, or None if it has none.

        None unless all indexed fields are short top-level scalars, and no index is partial.
        """
        if not self._indexes:
            return {}
        if not self._has_columns or max(map(len, values)) > RECORD_BYTES_MAX:
            return None
        not_flat = [value for value in values if value.rfind(_OBJECT) != 0 or _ARRAY in value]
        if any(value[:1] != b"{" or is_too_deep(value) for value in not_flat):
            return None
        try:
            members = self._read_all([value if value.isascii() else value.decode() for value in values])
            return dict([index.column(members) for index in self._indexes])
        except _NotOrdinary, NotIndexable, InvalidRequest, msgspec.DecodeError, UnicodeDecodeError:
            return None

    def _indexes_that_have(self, value: bytes) -> list["_DirectIndex"]:
        if len(self._filters) > FILTERS_MAX:
            raise _NotOrdinary
        matched = {""}  # the `filter_text` of an index that is not partial
        for each in self._filters:
            document = each.reader.read_at_once(value)
            matches = None if document is None else each.test_flat(document)[0]
            if matches is None:
                raise _NotOrdinary
            if matches:
                matched.add(each.text)
        return [index for index in self._indexes if index.filter_text in matched]


class _DirectIndex:
    """One index, with all that does not depend on the record looked up in advance."""

    def __init__(self, paths: IndexPaths) -> None:
        definition = paths.definition
        self.filter_text = definition.filter_text
        self._paths = paths
        self._name = definition.stored_name
        self._rules = definition.rules
        self._descending = definition.descending
        self._is_plain = len(definition.fields) == 1 and not definition.descending
        self._fields = [
            (field, first.positions[0], first, list(zip(paths.readers[1:], inner, strict=False)))
            for field, (first, *inner) in zip(definition.fields, paths.lookups, strict=True)
        ]

    def add_entries(self, members: Sequence[Raw], entries: list[tuple[str, bytes]]) -> None:
        """Appends a record's entries in this index. Raises _NotOrdinary, NotIndexable and InvalidRequest."""
        row: list[bytes | None] = []
        array = None  # the place in the row, and the JSON, of the one field that is an array
        for field, position, first, inner in self._fields:
            member = members[position]
            text = first.text_in(members) if member is MISSING_MEMBER else bytes(member)
            for reader, lookup in inner:
                if text[0] == _ARRAY or len(text) * len(inner) > VALUE_WORK_BYTES:
                    raise _NotOrdinary
                text = lookup.text_in(reader.read(text)) if text[0] == _OBJECT else b"null"
            if len(text) > SHORT_TEXT_BYTES and (len(text) > VALUE_WORK_BYTES or self._paths.folding_work(text)):
                raise _NotOrdinary
            if text[0] != _ARRAY:
                row.append(encode_field(text, field, self._rules))
            elif array is None:
                array = len(row), text
                row.append(None)
            else:
                raise _NotOrdinary
        for each in (row,) if array is None else self._rows_of_array(row, *array, ENTRIES_MAX - len(entries)):
            if each[0] is not None:
                value = each[0] if self._is_plain else entry_value(each, self._descending)
                if len(value) > ENTRY_BYTES_MAX:
                    raise _NotOrdinary
                entries.append((self._name, value))

    def column(self, records: Sequence[Sequence[Raw]]) -> tuple[str, list[bytes | None]]:
        """Returns the index's name and each record's entry, encoding equal values once. Raises like `add_entries`."""
        by_field = []
        for field, position, first, _ in self._fields:
            members = [first.text_in(each) if each[position] is MISSING_MEMBER else each[position] for each in records]
            texts = b"\0".join(members).split(b"\0")  # faster than `bytes` for each, and JSON has no zero byte
            distinct = set(texts)
            if max(map(len, distinct)) > SHORT_TEXT_BYTES or _ARRAY in [text[0] for text in distinct]:
                raise _NotOrdinary
            encoded = {text: encode_field(text, field, self._rules) for text in distinct}
            by_field.append([encoded[text] for text in texts])
        values = by_field[0]
        if not self._is_plain:
            rows = zip(*by_field, strict=True)
            values = [None if row[0] is None else entry_value(row, self._descending) for row in rows]
        if max(map(len, filter(None, values)), default=0) > ENTRY_BYTES_MAX:
            raise _NotOrdinary
        return self._name, values

    def _rows_of_array(
        self, row: list[bytes | None], place: int, array: bytes, elements_max: int
    ) -> list[list[bytes | None]]:
        """A copy of the row for each distinct value in the array at `place`. An empty array counts as null."""
        elements = decode_array(array)
        if len(elements) > elements_max or array.find(b"[", 1) >= 0:
            raise _NotOrdinary
        field = self._paths.definition.fields[place]
        values = {encode_field(bytes(element), field, self._rules): None for element in elements}
        return [[*row[:place], value, *row[place + 1 :]] for value in values] or [row]
