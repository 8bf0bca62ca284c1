"""Gives the columns of a CSV file their types: those of `--type`, and those that its first rows suggest."""

import re
from collections.abc import Iterator
from itertools import chain
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from .._internal.documents.json_forms import TypeName
from .cell_types import ColumnType, UnfitCell, bool_of, date_text, datetime_text, number_text
from .formats import Format
from .layout import TEXT, FileLayout, IndexedField
from .rows import BadRow, ImportWarnings, Row, RowError, quoted_names

SAMPLE_ROWS_MAX = 1000
SAMPLE_BYTES_MAX = 8 * 2**20
INFERRED_DIGITS_MAX = 15
"""A reader that uses doubles keeps this many digits. A longer number is likely an id."""

PLAIN_NUMBERS = {mark: re.compile(rf"-?(?:0|[1-9][0-9]*+)(?:[{mark}][0-9]++)?") for mark in ".,"}
MAYBE_THOUSANDS = re.compile(r"-?[1-9][0-9]{0,2}\.[0-9]{3}")


class TypedColumns:
    """The types of the columns of one file. `surveyed` must pass on a row before `typed` gets it."""

    def __init__(self, layout: FileLayout, warnings: ImportWarnings) -> None:
        self.changes_rows = bool(layout.types or layout.infer_types or layout.nulls)
        self._layout = layout
        self._warnings = warnings
        self._types = {each.column: each for each in map(ColumnType.parse, layout.types)}
        self._inferred: set[str] = set()
        self._zone = ZoneInfo(layout.time_zone) if layout.time_zone else None

    def surveyed(self, rows: Iterator[Row | BadRow]) -> Iterator[Row | BadRow]:
        """The same rows. The first ones give the inferred types, or the warning about columns that look numeric."""
        if self._layout.form is not Format.CSV or not self._layout.keys:
            return rows
        return chain(self._first_rows(rows), rows)

    def typed(self, row: Row) -> Row:
        """The row with its typed value. Its fields are for `--index`, which reads numbers itself. Raises RowError."""
        fields, stored = dict(row.fields), dict(row.fields)
        for name, cell in row.fields.items():
            column = self._types.get(name)
            is_typed = column is not None and column.kind != TEXT
            if self._is_null(cell) or (is_typed and not cell.strip()):
                if name in self._layout.keys:
                    raise RowError(f"the key field {name!r} is null")
                fields[name] = stored[name] = None
            elif column is not None and is_typed:
                stored[name] = self._value(column, cell.strip())
                if column.kind != TypeName.NUMBER:
                    fields[name] = stored[name]
        return Row(row.line, fields, msgspec.json.encode(stored))

    def _is_null(self, cell: str) -> bool:
        return cell in self._layout.nulls or cell.strip() in self._layout.nulls

    def _value(self, column: ColumnType, text: str) -> Any:
        name, kind, pattern = column
        try:
            if name in self._inferred and self._kind_of(text) != kind:
                raise UnfitCell(f"is not a plain {kind} as in the first rows; add --type {name}:text or --null")
            if kind == TypeName.NUMBER:
                return msgspec.Raw(number_text(text, self._layout.decimal_comma))
            if kind == TypeName.BOOL:
                return bool_of(text)
            return date_text(text, pattern) if kind == TypeName.DATE else datetime_text(text, pattern, self._zone)
        except UnfitCell as error:
            raise RowError(f"column {name!r}: {quoted_names([text])} {error}") from error

    def _first_rows(self, rows: Iterator[Row | BadRow]) -> Iterator[Row | BadRow]:
        """Rows are held back only to infer types, so that other imports from a pipe store each row when it comes."""
        sample: list[Row | BadRow] = []
        size = 0
        for row in rows:
            sample.append(row)
            if not self._layout.infer_types:
                yield row
            size += len(row.value) if isinstance(row, Row) else 0
            if len(sample) == SAMPLE_ROWS_MAX or size > SAMPLE_BYTES_MAX:
                break
        found = self._suggested([row for row in sample if isinstance(row, Row)])
        if self._layout.infer_types:
            self._types |= {name: ColumnType(name, kind) for name, kind in found.items()}
            self._inferred = set(found)
            yield from sample
            return
        named = {*self._layout.keys, *(IndexedField.parse(argument).path for argument in self._layout.indexes)}
        if numeric := [name for name, kind in found.items() if kind == TypeName.NUMBER and name not in named]:
            problem = "are stored as text, which a declared index on a number does not find"
            advice = "add --infer-types, or --type COLUMN:number or COLUMN:text"
            self._warnings.add("numeric", f"the numbers in {quoted_names(numeric)} {problem}; {advice}")

    def _suggested(self, sample: list[Row]) -> dict[str, str]:
        """The columns without a type in which all cells are numbers, or all are booleans."""
        cells: dict[str, set[str]] = {}
        for row in sample:
            for name, cell in row.fields.items():
                if name not in self._types and cell.strip() and not self._is_null(cell):
                    cells.setdefault(name, set()).add(cell.strip())
        found = {}
        for name, texts in cells.items():
            kind = self._kind_of(next(iter(texts)))
            if kind == TEXT or any(self._kind_of(text) != kind for text in texts):
                continue
            fractions = [text for text in texts if "." in text]
            if not fractions or not all(map(MAYBE_THOUSANDS.fullmatch, fractions)):
                found[name] = kind
        return found

    def _kind_of(self, text: str) -> str:
        if text.lower() in ("true", "false"):
            return TypeName.BOOL
        is_number = PLAIN_NUMBERS["," if self._layout.decimal_comma else "."].fullmatch(text)
        return TypeName.NUMBER if is_number and sum(map(str.isdigit, text)) <= INFERRED_DIGITS_MAX else TEXT
