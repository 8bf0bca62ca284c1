"""Gives the columns of a CSV file their types: those of `--type`, and those that its first rows suggest."""

import re
import shlex
from collections.abc import Iterator
from itertools import chain
from typing import Any, TypeAlias
from zoneinfo import ZoneInfo

import msgspec

from ...core.language.documents.json_forms import TypeName
from .cell_types import (
    AMBIGUOUS_COMMA,
    GROUPED_NUMBER,
    JSON_NUMBER,
    ColumnType,
    UnfitCell,
    bool_of,
    commas_separate_thousands,
    date_text,
    datetime_text,
    number_text,
)
from .formats import Format
from .layout import TEXT, FileLayout, IndexedField
from .rows import BadRow, ImportWarnings, Row, RowError, quoted_names

SAMPLE_ROWS_MAX = 1000
SAMPLE_BYTES_MAX = 8 * 2**20
INFERRED_DIGITS_MAX = 15
"""Before the decimal mark. A reader that uses doubles keeps this many digits, so a longer number is likely an id."""

PLAIN_NUMBERS = {
    mark: re.compile(
        rf"-?(?:(?:0|[1-9][0-9]{{,{INFERRED_DIGITS_MAX - 1}}})(?:[{mark}][0-9]{{1,40}})?"
        rf"|[1-9](?:[{mark}][0-9]{{1,40}})?[eE]-[0-9]{{1,3}})"
    )
    for mark in ".,"
}
"""The inferred numbers, by decimal mark. Small floats are printed as 1.5e-05; other exponents may be codes, as 1E5."""

MAYBE_THOUSANDS = re.compile(r"[-+]?[1-9][0-9]{0,2}\.[0-9]{3}")
BELOW_THOUSAND = re.compile(r"-?[1-9][0-9]{0,2}")
LIKE_A_NUMBER = re.compile(r"\W{0,3}\d[\d.,'\u2019\s]*+(?:[eE][-+]?\d++)?\W{0,3}")
"""What a person would call a number, also with a currency, a percent sign or brackets."""

Cells: TypeAlias = dict[str, int]
"""The distinct strings in a column that are not null, each with its first line."""


class TypedColumns:
    """The types of the columns of one file. `surveyed` must pass on a row before `typed` gets it."""

    def __init__(self, layout: FileLayout, warnings: ImportWarnings) -> None:
        self.changes_rows = bool(layout.types or layout.infer_types or layout.nulls)
        self._layout = layout
        self._warnings = warnings
        self._types = {each.column: each for each in map(ColumnType.parse, layout.types)}
        self._inferred: set[str] = set()
        self._with_thousands_commas: set[str] = set()
        self._with_fractions: set[str] = set()  # the columns in which a dot was surely a decimal point
        self._with_thousands_points: set[str] = set()
        self._has_semicolons = False
        self._zone = ZoneInfo(layout.time_zone) if layout.time_zone else None

    def note_delimiter(self, delimiter: str) -> None:
        """Spreadsheets write semicolons in the countries where the comma is the decimal mark."""
        self._has_semicolons = delimiter == ";"

    def surveyed(self, rows: Iterator[Row | BadRow]) -> Iterator[Row | BadRow]:
        """Pass the rows on, and use the first ones to infer types, or to warn about columns that look numeric."""
        if self._layout.form is not Format.CSV or not self._layout.is_table:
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

    def decimal_mark(self, name: str) -> str | None:
        """Returns the decimal mark of a column, or None if neither an option nor its first rows determine it."""
        if self._layout.decimal_comma:
            return ","
        return "." if self._layout.decimal_point or name in self._with_thousands_commas else None

    def check_point(self, name: str, text: str) -> None:
        """Raises UnfitCell if the file suggests that a point separates thousands, and no cell has disproved it."""
        if not (self._has_semicolons or name in self._with_thousands_points):
            return
        if "." not in text or name in self._with_fractions or self.decimal_mark(name):
            return
        if MAYBE_THOUSANDS.fullmatch(text):
            whole = text.replace(".", "")
            raise UnfitCell(f"is ambiguous; for {text} add --decimal-point, and for {whole} add --decimal-comma")
        self._with_fractions.add(name)

    def _is_null(self, cell: str) -> bool:
        return cell in self._layout.nulls or cell.strip() in self._layout.nulls

    def _value(self, column: ColumnType, text: str) -> Any:
        name, kind, pattern = column
        try:
            if name in self._inferred and self._kind_of(text) != kind:
                raise UnfitCell(f"is not a plain {kind} as in the first rows; add --type {name}:text or --null")
            if kind == TypeName.NUMBER:
                number = number_text(text, self.decimal_mark(name))
                self.check_point(name, text)
                return msgspec.Raw(number)
            if kind == TypeName.BOOL:
                return bool_of(text)
            return date_text(text, pattern) if kind == TypeName.DATE else datetime_text(text, pattern, self._zone)
        except UnfitCell as error:
            raise RowError(f"column {name!r}: {quoted_names([text])} {error}") from error

    def _first_rows(self, rows: Iterator[Row | BadRow]) -> Iterator[Row | BadRow]:
        """Sample the first rows. They are held back only if they depend on later ones, so a pipe is stored promptly."""
        sample: list[Row | BadRow] = []
        held: list[Row | BadRow] = []
        size = 0
        typed = {name for name, column in self._types.items() if column.kind == TypeName.NUMBER}
        indexed = map(IndexedField.parse, self._layout.indexes)
        numbers = typed | {field.path for field in indexed if field.kind is TypeName.NUMBER}
        for row in rows:
            sample.append(row)
            if held or self._layout.infer_types or self._is_ambiguous(row, numbers):
                held.append(row)
            else:
                yield row
            size += len(row.value) if isinstance(row, Row) else 0
            if len(sample) == SAMPLE_ROWS_MAX or size > SAMPLE_BYTES_MAX:
                break
        columns = self._cells_by_column([row for row in sample if isinstance(row, Row)])
        self._with_thousands_commas = {name for name, cells in columns.items() if commas_separate_thousands(cells)}
        self._with_fractions |= {name for name, cells in columns.items() if any(map(is_surely_fraction, cells))}
        self._with_thousands_points = {name for name, cells in columns.items() if suggest_thousands(cells)}
        self._infer_or_warn(columns)
        yield from held

    def _is_ambiguous(self, row: Row | BadRow, names: set[str]) -> bool:
        if isinstance(row, BadRow):
            return False
        cells = [row.fields.get(name, "").strip() for name in names if self.decimal_mark(name) is None]
        return any(AMBIGUOUS_COMMA.fullmatch(cell) or MAYBE_THOUSANDS.fullmatch(cell) for cell in cells)

    def _infer_or_warn(self, columns: dict[str, Cells]) -> None:
        kinds = {name: self._suggested(cells) for name, cells in columns.items() if name not in self._types}
        found = {name: kind for name, kind in kinds.items() if kind != TEXT}
        if self._layout.infer_types:
            self._types |= {name: ColumnType(name, kind) for name, kind in found.items()}
            self._inferred = set(found)
            for name, cells in columns.items():
                self._warnings.note(f"column {quoted_names([name])}: {self._description(name, cells)}")
            return
        named = {*self._layout.keys, *(IndexedField.parse(argument).path for argument in self._layout.indexes)}
        if numeric := [name for name, kind in found.items() if kind == TypeName.NUMBER and name not in named]:
            problem = "are stored as text, which a declared index on a number does not find"
            advice = "add --infer-types, or --type COLUMN:number or COLUMN:text"
            self._warnings.add("numeric", f"the numbers in {quoted_names(numeric)} {problem}; {advice}")

    def _cells_by_column(self, sample: list[Row]) -> dict[str, Cells]:
        columns: dict[str, Cells] = {}
        for row in sample:
            for name, cell in row.fields.items():
                cells = columns.setdefault(name, {})
                if cell.strip() and not self._is_null(cell):
                    cells.setdefault(cell.strip(), row.line)
        return columns

    def _suggested(self, cells: Cells) -> str:
        """The type of a column: text, unless all cells are numbers, or all are booleans."""
        kind = self._kind_of(next(iter(cells), ""))
        if kind == TEXT or any(self._kind_of(text) != kind for text in cells):
            return TEXT
        if self._layout.decimal_point:
            return kind
        fractions = [text for text in cells if "." in text]
        return TEXT if fractions and all(map(MAYBE_THOUSANDS.fullmatch, fractions)) else kind

    def _description(self, name: str, cells: Cells) -> str:
        """The type of a column. If it stays text although it has numbers or booleans, also the cell that is why."""
        if name in self._types:
            return self._types[name].kind
        if not cells:
            return "text, because its first rows have no value"
        if any(map(LIKE_A_NUMBER.fullmatch, cells)):
            kind = TypeName.NUMBER
        elif any(self._kind_of(text) == TypeName.BOOL for text in cells):
            kind = TypeName.BOOL
        else:
            return TEXT
        unfit = [text for text in cells if self._kind_of(text) != kind] or [text for text in cells if "." in text]
        text = unfit[0]
        return f"text, because {quoted_names([text])} in line {cells[text]} {self._obstacle(name, text, kind)}"

    def _obstacle(self, name: str, text: str, kind: str) -> str:
        """Why a cell keeps its column from having a type, and the option that helps."""
        as_number = f"--type {shlex.quote(f'{name}:number')}"
        if self._kind_of(text) == kind:
            return f"may have thousands; if so, add --decimal-comma, and in any case {as_number}"
        if not any(map(str.isdigit, text)):
            return f"is no {kind}; if it stands for a missing value, give it to --null"
        try:
            number_text(text, self.decimal_mark(name))
        except UnfitCell as error:
            return str(error)
        if self._layout.decimal_comma and "." in text:
            return f"has a dot, which is taken for a separator of thousands only with {as_number}"
        if GROUPED_NUMBER.fullmatch(text):
            return f"has thousands separators, which are read only with {as_number}"
        return f"may be a code; if it is a number, add {as_number}"

    def _kind_of(self, text: str) -> str:
        if text.lower() in ("true", "false"):
            return TypeName.BOOL
        is_number = PLAIN_NUMBERS["," if self._layout.decimal_comma else "."].fullmatch(text)
        return TypeName.NUMBER if is_number else TEXT


def is_surely_fraction(text: str) -> bool:
    return "." in text and bool(JSON_NUMBER.fullmatch(text)) and not MAYBE_THOUSANDS.fullmatch(text)


def suggest_thousands(cells: Cells) -> bool:
    """Whether a column has numbers like both 66.740 and 812. A program that writes a final zero would write 812.000."""
    has_final_zero = any(MAYBE_THOUSANDS.fullmatch(text) and text.endswith("0") for text in cells)
    return has_final_zero and any(map(BELOW_THOUSAND.fullmatch, cells))
