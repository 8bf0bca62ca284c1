"""Finds the header of a table, gives each column a name of its own, and makes rows of the cells below it."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import islice
from statistics import median_high
from typing import Any

from .layout import FileLayout, Spellings
from .rows import FieldMissing, ImportWarnings, Row, RowError, quoted_names, similar_name_text

HEADER_ROWS_MAX = 20
"""The number of non-empty rows that are searched for the header."""

COLUMNS_MAX = 16_384
"""As in Excel, and with the unnamed ones. Each column takes about 200 bytes of memory for its name."""

NUMBER_OR_DATE = re.compile(r"[-+]?[0-9][-0-9.,/: TZ]*")

SIGN_OF_DATA = re.compile(r"\d|@|://")

MISSING_VALUES = ("", "-", "?", "na", "n/a", "#n/a", "nan", "null", "none", "nil", "\\n", "unknown", "missing")
"""What a column of numbers has in place of one, in lower case."""

ROW_ENCODER = json.JSONEncoder(ensure_ascii=False, check_circular=False)


def find_header(
    rows: Iterable[tuple[int, list[str]]], required: Sequence[Spellings], warnings: ImportWarnings, width_min: int = 0
) -> tuple[int, list[str]]:
    """The line and the cells of the header; no cells if there are no rows. Takes no row after it.

    It is the first row with the required names that has more names than each row above it, which is then a title. If
    there is none, the row that looks most like a header is returned, for the error of `check_required`.
    A row that is narrower than `width_min` is a title too.
    """
    wider: list[tuple[int, list[str]]] = []  # the rows rejected so far
    for line, cells in islice(rows, HEADER_ROWS_MAX):
        if wider and name_count(cells) <= name_count(wider[-1][1]) and not width_min:
            continue
        if width_of(cells) >= width_min and has_required(cells, required):
            if wider:
                warnings.add("title", f"the header is line {line}; the lines above it are skipped")
            return line, cells
        wider.append((line, cells))
    # The first with at least half as many names as the last.
    return next((row for row in wider if 2 * name_count(row[1]) >= name_count(wider[-1][1])), (0, []))


def header_at(rows: Iterable[tuple[int, list[str]]], wanted: int) -> tuple[int, list[str]]:
    """The header in the `wanted` line. Takes no row after it. Raises RowError if no row begins there."""
    line, cells = next((row for row in rows if row[0] >= wanted), (0, []))
    if line != wanted:
        raise RowError(f"--header-line is {wanted}, but that line has no names")
    return line, cells


def header_width_min(rows: Iterable[tuple[int, list[str]]]) -> int:
    """The least width of a header if no option names a column: half the median width of the first rows."""
    widths = [width_of(cells) for _, cells in islice(rows, HEADER_ROWS_MAX)]
    return (median_high(widths) + 1) // 2 if widths else 0


def needs_evidence(header: Sequence[str], layout: FileLayout) -> bool:
    """Whether no option shows that the header is one. It may then be the first row of a file that has none."""
    if layout.columns or layout.header_line:
        return False
    return not layout.required_columns or are_column_numbers(layout.keys, len(header))


def check_is_header(line: int, header: Sequence[str], rows: Sequence[Sequence[str]], layout: FileLayout) -> None:
    """Raises RowError if the header looks like one of the `rows` below it, or like a title above the real one."""
    missing = {*MISSING_VALUES, *map(str.lower, layout.nulls)}
    if is_above_numbers(header, rows, missing):
        return
    stripped = ([cell.strip() for cell in row] for row in rows)
    others = [row for row in stripped if row != list(header)]  # concatenated files repeat their header
    has_value = any(is_like_cells(name, column_of(others, at), missing) for at, name in enumerate(header) if name)
    if has_value or (others and is_above_numbers(others[0], others[1:], missing)):
        raise RowError(
            f"line {line} may be the header or a row ({quoted_names(header)}): add --header-line with the number of "
            "the header's line, or --columns with the names if the file has none"
        )


def is_above_numbers(names: Sequence[str], rows: Sequence[Sequence[str]], missing: set[str]) -> bool:
    """Whether no name is a number or a date, and one is a word above a column that has nothing else."""
    words = [at for at, name in enumerate(names) if any(map(str.isalpha, name)) and name.lower() not in missing]
    return not any(map(NUMBER_OR_DATE.fullmatch, names)) and any(
        are_numbers(column_of(rows, at), missing) for at in words
    )


def is_like_cells(name: str, cells: Sequence[str], missing: set[str]) -> bool:
    """Whether a name looks like a value of its column.

    >>> [is_like_cells(name, ["B-17", "red"], set()) for name in ("2026", "red", "AX-5", "code", "code2")]
    [True, True, True, False, False]
    """
    if NUMBER_OR_DATE.fullmatch(name) or name in cells:
        return True
    if name.lower() in missing:
        return are_numbers(cells, missing)
    return bool(SIGN_OF_DATA.search(name)) and shape_of(name) in map(shape_of, cells)


def shape_of(text: str) -> str:
    return re.sub(r"\d+", "0", re.sub(r"[^\W\d]+", "a", text))


def are_numbers(cells: Sequence[str], missing: set[str]) -> bool:
    present = [cell for cell in cells if cell.lower() not in missing]
    return bool(present) and all(map(NUMBER_OR_DATE.fullmatch, present))


def column_of(rows: Sequence[Sequence[str]], at: int) -> list[str]:
    return [row[at].strip() for row in rows if at < len(row)]


def are_column_numbers(keys: Sequence[str], width: int) -> bool:
    """Whether the keys may be meant as positions, counted from 0 or 1, which a first row can contain by chance."""
    return bool(keys) and set(keys) <= set(map(str, range(width + 1)))


def width_of(cells: Sequence[str]) -> int:
    return max((number for number, cell in enumerate(cells, 1) if cell), default=0)


def name_count(cells: Sequence[str]) -> int:
    return len(cells) - cells.count("")


def missing_names(names: Sequence[str], required: Sequence[Spellings]) -> list[str]:
    return [spellings[0] for spellings in required if not any(each in names for each in spellings)]


def has_required(header: Sequence[str], required: Sequence[Spellings]) -> bool:
    if not missing_names(header, required):
        return True
    return len(header) <= COLUMNS_MAX and not missing_names([*header, *column_names(header)], required)


def check_required(header: Sequence[str], required: Sequence[Spellings]) -> None:
    """Raises FieldMissing if a required name is missing, RowError if it is repeated or the header is too wide."""
    if len(header) > COLUMNS_MAX:
        raise RowError(f"the file has {len(header):,} columns, also counting empty ones; the limit is {COLUMNS_MAX:,}")
    names = column_names(header)
    for wanted in missing_names([*header, *names], required):
        found = f"its fields are {quoted_names(names)}"
        raise FieldMissing(f"the file has no field {wanted!r}{similar_name_text(wanted, names)}; {found}", wanted)
    for name in (name for spellings in required for name in spellings if header.count(name) > 1):
        raise RowError(f"the header has two fields named {name!r}: rename one of them")


def column_names(header: Sequence[str]) -> list[str]:
    """A distinct name for each column.

    >>> column_names(["", "phone", "phone", "phone_2"])
    ['column_1', 'phone', 'phone_3', 'phone_2']
    """
    names, given = [], set(header)
    taken: set[str] = set()
    uses: Counter[str] = Counter()
    for number, cell in enumerate(header, 1):
        name = stem = cell or f"column_{number}"
        while name in taken or (name != cell and name in given):
            uses[stem] += 1
            name = f"{stem}_{uses[stem] + 1}"
        taken.add(name)
        names.append(name)
    return names


def warn_of_repeated_names(header: Sequence[str], names: Sequence[str], warnings: ImportWarnings) -> None:
    if renamed := [name for cell, name in zip(header, names, strict=True) if cell and name != cell]:
        warnings.add(
            "repeated", f"columns that repeat the name of an earlier one are stored as {quoted_names(renamed)}"
        )


class TableColumns:
    """Makes the rows of a CSV file or a sheet. `width` is the number of cells up to the last one with a name."""

    def __init__(self, *, header: Sequence[str], layout: FileLayout, warnings: ImportWarnings) -> None:
        """Check the header, which may be the layout's `columns`. Raises RowError like `check_required`."""
        required = layout.required_columns
        check_required(header, required)
        self.width = width_of(header)
        self._header = list(header[: self.width])
        self._warnings = warnings
        self.names = column_names(header)
        warn_of_repeated_names(header, self.names, warnings)
        if "" in header and any("" in spellings for spellings in required):  # `--key ''`, for the index of pandas
            self.names[header.index("")] = ""
        self._unnamed = [(at, name) for at, name in enumerate(self.names) if name != header[at] == ""]

    def is_header(self, line: int, cells: Sequence[Any]) -> bool:
        """Whether the row repeats the header, as in files that were concatenated. A single cell may be a value."""
        if self.width < 2 or str(cells[self.width - 1]).strip() != self._header[-1]:
            return False
        if ["" if cell is None else str(cell).strip() for cell in cells[: self.width]] != self._header:
            return False
        self._warnings.add("header", f"line {line} repeats the header; such lines are skipped")
        return True

    def row(self, line: int, cells: Sequence[Any]) -> Row:
        """The row with these cells, without empty ones in unnamed columns. Raises UnicodeEncodeError."""
        fields = dict(zip(self.names, cells, strict=False))
        for at, name in self._unnamed:
            if at >= len(cells):  # a header may end with thousands of empty cells that its rows lack
                break
            if fields.get(name) in ("", None):
                fields.pop(name, None)
            else:
                self._warnings.add("unnamed", f"line {line}: a column without a name is stored as {name!r}")
        return Row(line, fields, ROW_ENCODER.encode(fields).encode())
