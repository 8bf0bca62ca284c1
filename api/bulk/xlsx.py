"""Reads the rows of a sheet of an Excel workbook with openpyxl, which is an extra."""

import re
import warnings as python_warnings
import zipfile
import zlib
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from copy import copy
from datetime import date, datetime, time, timedelta
from itertools import count, islice, repeat
from math import isfinite, isinf
from typing import Any, BinaryIO

from openpyxl.utils.exceptions import InvalidFileException

from ..limits import MIB
from .formats import OLD_OFFICE_MARK
from .headers import (
    TableColumns,
    check_is_header,
    check_required,
    find_header,
    header_at,
    header_width_min,
    needs_evidence,
)
from .iso_times import duration_text
from .layout import FileLayout
from .rows import BadRow, FieldMissing, ImportWarnings, Row, RowError, quoted_names
from .text_lines import LINE_CHARACTERS_MAX, too_long_text
from .workbook_reader import open_workbook, unescaped

UNPACKED_BYTES_MIN = 16 * MIB
UNPACKED_RATIO_MAX = 100
"""A workbook may unpack to UNPACKED_BYTES_MIN, or to this multiple of its size. A table unpacks to about 10 times."""

TAGS_MIN = 500_000
TAGS_PER_BYTE_MAX = 5
"""The limits on XML tags, each of which may take 100 bytes of memory. A table has one or two for each byte."""

SHEET_ROWS_MAX = 1_048_576
"""The limit of the format. openpyxl would yield each empty row before one with any number."""

SAMPLE_ROWS_MAX = 200
"""The rows below a header that show whether it is one."""

FORMULA_TAG = re.compile(rb"<(?:\w+:)?f[ >]")

READ_ERRORS = (
    *(zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, OSError, SyntaxError, InvalidFileException),
    *(ValueError, TypeError, LookupError, AttributeError, ArithmeticError),
)
"""zipfile, the XML parser and openpyxl check little, so damage shows in many ways."""

SheetRow = tuple[int, list[Any], str]
"""The number of a row, its values, and why one of its cells can't be read, or ""."""


def xlsx_rows(source: BinaryIO, layout: FileLayout, warnings: ImportWarnings) -> Iterator[Row | BadRow]:
    """The rows of `layout.sheet`, or of the only visible sheet with the required fields. Raises RowError."""
    try:
        with ExitStack() as stack:
            # openpyxl reads either the results of formulas or the formulas, and gives a missing result as no value.
            views = (True, False) if inspect_archive(source) else (True,)
            books = [stack.enter_context(closing(open_workbook(source, results=each))) for each in views]
            name = choose_sheet(books[0], layout)
            rows = stack.enter_context(closing(sheet_rows([book[name] for book in books], warnings)))
            header = list(layout.columns) or take_header(rows, books[0][name], layout, warnings)
            if not header:
                return
            columns = TableColumns(header=header, layout=layout, warnings=warnings)
            for number, values, problem in rows:
                if layout.columns and len(values) > len(header):
                    yield BadRow(number, f"{len(values)} cells, but --columns has {len(header)}")
                    continue
                cells = [cell.strip() if layout.trim and isinstance(cell, str) else cell for cell in values]
                cells += [None] * (columns.width - len(cells))
                if len(cells) > len(header):  # the empty cells at the end of the header are not in the file
                    header += [""] * (len(cells) - len(header))
                    columns = TableColumns(header=header, layout=layout, warnings=warnings)
                if problem:
                    yield BadRow(number, problem)
                elif sum(len(cell) for cell in cells if isinstance(cell, str)) > LINE_CHARACTERS_MAX:
                    yield BadRow(number, too_long_text())
                elif not columns.is_header(number, cells):
                    yield columns.row(number, cells)
    except RowError:
        raise
    except READ_ERRORS as error:
        raise RowError(f"the file can't be read as xlsx: {str(error)[:200]!r}") from error


def take_header(rows: Iterator[SheetRow], sheet: Any, layout: FileLayout, warnings: ImportWarnings) -> list[str]:
    """Reads the `rows` of the `sheet` up to its header, and returns the names. An empty sheet has none."""
    if layout.header_line:
        return header_at(as_names(rows), layout.header_line)[1]
    with closing(sheet_rows([sheet], warnings)) as ahead:
        width_min = 0 if layout.required_columns else header_width_min(as_names(ahead))
    line, header = find_header(as_names(rows), layout.required_columns, warnings, width_min)
    if header and needs_evidence(header, layout):
        with closing(sheet_rows([sheet], warnings)) as ahead:
            below = (cells for number, cells in as_names(ahead) if number > line)
            check_is_header(line, header, list(islice(below, SAMPLE_ROWS_MAX)), layout)
    return header


def inspect_archive(source: BinaryIO) -> bool:
    """Returns whether the workbook may have formulas. Raises RowError if it unpacks to too much.

    The parts are unpacked here in pieces, because the sizes that the archive states may be wrong.
    """
    if source.read(len(OLD_OFFICE_MARK)) == OLD_OFFICE_MARK:
        raise RowError("the workbook has a password or the old format .xls: save it as .xlsx without a password")
    size, has_formulas = source.seek(0, 2), False
    bytes_left, tags_left = max(UNPACKED_BYTES_MIN, UNPACKED_RATIO_MAX * size), max(TAGS_MIN, TAGS_PER_BYTE_MAX * size)
    with zipfile.ZipFile(source) as archive:
        for entry in map(copy, archive.infolist()):
            if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                raise RowError("the file is not compressed as a workbook is")
            entry.file_size, tail = bytes_left + 2 * MIB, b""  # zipfile would stop at the stated size
            with archive.open(entry) as part:
                while piece := part.read(MIB):
                    bytes_left, tags_left = bytes_left - len(piece), tags_left - piece.count(b"<")
                    text = tail + piece.replace(b"\0", b"")  # XML may be in UTF-16
                    if bytes_left < 0 or tags_left < 0 or b"<!ENTITY" in text:
                        raise RowError("the workbook unpacks to too much memory for its size: save the sheet as CSV")
                    has_formulas, tail = has_formulas or bool(FORMULA_TAG.search(text)), text[-20:]
    return has_formulas


def choose_sheet(book: Any, layout: FileLayout) -> str:
    names = [sheet.title for sheet in book.worksheets]
    if not names:
        raise RowError("the workbook has no sheet that can be read: save it as a plain, not a strict, .xlsx file")
    if layout.sheet is not None:
        if layout.sheet not in names:
            raise RowError(f"the workbook has no sheet {layout.sheet!r}; its sheets are {quoted_names(names)}")
        return layout.sheet
    fitting, problems, ignored = [], [], ImportWarnings(lambda _: None)
    required = [] if layout.columns else layout.required_columns  # without a header, any sheet with rows fits
    for sheet in (sheet for sheet in book.worksheets if sheet.sheet_state == "visible"):
        try:
            with closing(sheet_rows([sheet], ignored)) as rows:
                from_header = (row for row in as_names(rows) if row[0] >= (layout.header_line or 1))
                if header := find_header(from_header, required, ignored)[1]:
                    check_required(header, required)
                    fitting.append(sheet.title)
        except FieldMissing as error:
            where = f"in the sheet {sheet.title!r}; the sheets are {quoted_names(names)}"
            problems.append(FieldMissing(f"{error} ({where})", error.name))
    if not fitting and problems:
        raise problems[0]
    if fitting[1:]:
        raise RowError(f"the sheets {quoted_names(fitting)} have rows to import: name one with --sheet")
    return str([*fitting, *names][0])


def as_names(rows: Iterator[SheetRow]) -> Iterator[tuple[int, list[str]]]:
    for number, values, _ in rows:
        if sum(len(str(value)) for value in values) > LINE_CHARACTERS_MAX:
            raise RowError(f"the header is {too_long_text()}")
        if values:
            yield number, ["" if value is None else str(value).strip() for value in values]


def sheet_rows(views: Sequence[Any], warnings: ImportWarnings) -> Generator[SheetRow]:
    """The rows that are not empty. `views` are the sheet with its results, and maybe the same with its formulas."""
    with ExitStack() as stack:
        for view in views:
            view.reset_dimensions()  # some programs write wrong ones, at which openpyxl would stop
        results, *formulas = [stack.enter_context(closing(view.iter_rows())) for view in views]
        both = zip(results, formulas[0] if formulas else repeat(()), strict=False)
        for number in count(1):
            with python_warnings.catch_warnings(action="ignore"):
                cells, written = next(both, (None, ()))
            if cells is None:
                return
            if number > SHEET_ROWS_MAX:
                raise RowError(f"the sheet has more than {SHEET_ROWS_MAX:,} rows")
            values = [None if cell.value is None else cell_value(cell, warnings) for cell in cells]
            while values and (values[-1] is None or (isinstance(values[-1], str) and not values[-1].strip())):
                values.pop()
            problem = uncalculated_problem(cells, written) or lost_number_problem(cells)
            if values or problem:
                yield number, values, problem


def uncalculated_problem(cells: Sequence[Any], written: Sequence[Any]) -> str:
    for cell, formula in zip(cells, written, strict=False):
        if formula.data_type == "f" and cell.value is None and cell.data_type == "n":  # f: formula; n: number
            return f"the formula in {cell.coordinate} has no stored result: open the file in a spreadsheet and save it"
    return ""


def lost_number_problem(cells: Sequence[Any]) -> str:
    """JSON has no infinity, and openpyxl replaces a number that is too large for its date format by an error."""
    for cell in cells:
        if isinstance(cell.value, float) and isinf(cell.value):
            return f"the cell {cell.coordinate} has an infinity, which JSON lacks: empty it, or make it text"
        if cell.data_type == "e" and cell.value == "#VALUE!" and cell._style_id in cell.parent.parent._date_formats:  # noqa: SLF001
            return f"the cell {cell.coordinate} has the format of a date, but no valid date: correct it or its format"
    return ""


def cell_value(cell: Any, warnings: ImportWarnings) -> Any:
    """What JSON has for a cell. A number that is shown with leading zeros, such as a postal code, keeps them."""
    if cell.data_type == "e":
        warnings.add("error", f"the cell {cell.coordinate} has the error {cell.value}, which is imported as text")
    match cell.value:
        case str(text):
            return unescaped(text)
        case bool(truth):
            return truth
        case int(number) if cell.number_format.startswith("00") and not cell.number_format.strip("0"):
            return f"{number:0{len(cell.number_format)}}"
        case float(number) if not isfinite(number):
            return None
        case datetime() as moment if moment.time() == time() and "h" not in cell.number_format.lower():
            return moment.date().isoformat()
        case date() | time() as moment:
            return moment.isoformat()
        case timedelta() as duration:
            return duration_text(duration // timedelta(microseconds=1) * 1_000)
        case value:
            return value
