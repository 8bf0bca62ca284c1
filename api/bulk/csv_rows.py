"""Parses a CSV file into rows, whichever delimiter and quotes its writer has used."""

import csv
import re
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import tee

from .formats import Quotes
from .headers import TableColumns, find_header, header_width_min, missing_names, name_count
from .layout import FileLayout
from .rows import BadRow, ImportWarnings, Row, RowError, counted
from .text_lines import LINE_CHARACTERS_MAX, TextLines, too_long_text

DELIMITERS = ",;\t|"
DELIMITER_PREFIX = "sep="  # spreadsheets write and read a first line like `sep=;`

QUOTES_ARE_TEXT = "if quotes are part of the text, add --quotes none"
UNDECODED = re.compile("[\udc80-\udcff]")
BACKSLASH_ESCAPE = re.compile(r'\\(["\\])')


class RowTooLong(csv.Error):
    """A row of a CSV file exceeds LINE_CHARACTERS_MAX."""


class CsvLines(Iterator[str]):
    """Feeds lines to csv.reader. `row` has those of the current row, which can be pushed back and read again."""

    def __init__(self, lines: Iterator[str]) -> None:
        self._lines = lines
        self._unread: deque[str] = deque()
        self.row: list[str] = []
        self.first_line = 1
        self._characters = 0

    def __next__(self) -> str:
        text = self._unread.popleft() if self._unread else next(self._lines)
        self.row.append(text)
        self._characters += len(text)
        if self._characters > LINE_CHARACTERS_MAX:
            raise RowTooLong
        return text

    def start_row(self) -> None:
        self.first_line += len(self.row)
        self.row.clear()
        self._characters = 0

    def unread(self, kept: int = 0) -> None:
        """Push back the lines of the current row, except for the first `kept`."""
        self._unread.extendleft(reversed(self.row[kept:]))
        del self.row[kept:]
        self._characters = sum(map(len, self.row))


class CsvTable:
    """The rows of a CSV file as objects with string fields. The number of a row is the number of its first line."""

    def __init__(self, *, lines: TextLines, layout: FileLayout, warnings: ImportWarnings) -> None:
        self._text = lines
        self._lines = CsvLines(iter(lines))
        self._layout = layout
        self._warnings = warnings
        self._delimiter = DELIMITERS[0]

    def rows(self) -> Iterator[Row | BadRow]:
        """The rows below the header. Raises RowError if the file has no header with the required fields."""
        # The limit is global, and the application may need a higher one. CsvLines enforces ours.
        csv.field_size_limit(max(csv.field_size_limit(), LINE_CHARACTERS_MAX))
        required = self._layout.required_columns
        width_min = 0 if required else self._header_width_min()
        header = find_header(self._leading_rows(), required, self._warnings, width_min)
        if UNDECODED.search("".join(header)):
            raise RowError(f"the header is {self._text.decoding_problem}")
        if header:
            yield from self._rows_below(TableColumns(header=header, required=required, warnings=self._warnings))

    def _header_width_min(self) -> int:
        """The least width of a header, judged by the first rows. Reading then goes back to the start."""
        ahead, again = tee(self._text)
        self._lines = CsvLines(ahead)
        width_min = header_width_min(self._leading_rows())
        self._lines = CsvLines(again)
        return width_min

    def _rows_below(self, columns: TableColumns) -> Iterator[Row | BadRow]:
        lines, layout, width = self._lines, self._layout, len(columns.names)
        delimiter, text = self._delimiter, "".join(lines.row)
        # Spaces after delimiters are also skipped if the header has one after each.
        reader = self._reader(delimiter, layout.trim or text.count(delimiter) == text.count(delimiter + " "))
        # An export has the quotes of RFC 4180, and so has a file with quotes in its header.
        are_quotes_known = layout.quotes is not None or not layout.is_table or '"' in text
        while True:
            lines.start_row()
            try:
                cells = next(reader, None)
            except csv.Error as error:
                yield BadRow(lines.first_line, self._syntax_problem(error, width))
                continue
            if cells is None:
                return
            if not any(map(str.strip, cells)):
                continue
            problem = "" if len(cells) == width else self._width_problem(cells, columns)
            if not (problem or are_quotes_known) and (len(lines.row) > 1 or delimiter == "\t"):
                problem = self._check_quotes(cells)
            if problem:
                yield BadRow(lines.first_line, problem)
            elif not columns.is_header(lines.first_line, cells):
                try:
                    yield columns.row(lines.first_line, list(map(str.strip, cells)) if layout.trim else cells)
                except UnicodeEncodeError:
                    yield BadRow(lines.first_line, self._text.decoding_problem)

    def _reader(self, delimiter: str, skips_spaces: bool) -> Iterator[list[str]]:
        quotes = self._layout.quotes
        lines = map(self._with_doubled_quotes(delimiter), self._lines) if quotes is Quotes.BACKSLASH else self._lines
        if quotes is Quotes.NONE:
            return csv.reader(lines, delimiter=delimiter, skipinitialspace=skips_spaces, quoting=csv.QUOTE_NONE)
        return csv.reader(lines, delimiter=delimiter, skipinitialspace=skips_spaces, strict=True)

    def _with_doubled_quotes(self, delimiter: str) -> Callable[[str], str]:
        """Translates the escapes in quoted cells. `escapechar` of csv would also drop the backslashes of the others."""
        quoted_cell = re.compile(rf'(?:^|(?<={re.escape(delimiter)})) *+"(?:[^"\\]|\\.?)*+"?')

        def translate_cell(cell: re.Match[str]) -> str:
            return BACKSLASH_ESCAPE.sub(lambda escape: '""' if escape[1] == '"' else "\\", cell[0])

        def translate_line(text: str) -> str:
            opening = '"' if len(self._lines.row) > 1 else ""  # a further line of a row begins within a quoted cell
            return quoted_cell.sub(translate_cell, opening + text).removeprefix(opening)

        return translate_line

    def _leading_rows(self) -> Iterator[tuple[int, list[str]]]:
        """The rows that may be the header. Each is split at the delimiter that gives the required and most names."""
        lines, delimiters, required = self._lines, DELIMITERS, self._layout.required_columns
        is_first = True
        while True:
            lines.start_row()
            try:
                text = next(lines, None)
            except RowTooLong as error:
                raise RowError(f"the header is {too_long_text()}") from error
            if text is None:
                return
            if text.lower().startswith(DELIMITER_PREFIX):
                named = text.strip()[len(DELIMITER_PREFIX) :].replace('"', "")  # a quote can't be a delimiter
                delimiters = named[:1] or DELIMITERS
                continue
            if not text.strip().strip(delimiters):
                continue
            found = {delimiter: names for delimiter in delimiters if (names := self._names(delimiter))}
            if not found and not is_first:
                return
            if not found:
                raise RowError(f"the header is not valid CSV; {QUOTES_ARE_TEXT}")
            self._delimiter = max(
                found, key=lambda each: (not missing_names(found[each], required), name_count(found[each]))
            )
            is_first = False
            yield lines.first_line, self._names(self._delimiter)

    def _names(self, delimiter: str) -> list[str]:
        """Read the current row again. Returns no names if it is not valid with this delimiter."""
        self._lines.unread()
        with suppress(csv.Error):
            return [name.strip() for name in next(self._reader(delimiter, skips_spaces=True))]
        return []

    def _width_problem(self, cells: Sequence[str], columns: TableColumns) -> str:
        """Why a row has the wrong width, or "". Empty cells may be missing or extra after the last named column."""
        if len(cells) >= columns.width and not any(cells[columns.width :]):
            return ""
        expected = columns.width if len(cells) < columns.width else len(columns.names)
        return f"{counted(len(cells), 'cell')}, but the header has {expected}{self._backslash_advice()}"

    def _check_quotes(self, cells: Sequence[str]) -> str:
        """Warn if the quotes of a valid row may be text. Returns a problem if they likely are.

        Many writers of tab-separated files know no quotes, and a cell hardly has as many tabs as a row in each line.
        """
        row, line = self._lines.row, self._lines.first_line
        if len(row) > 1 and self._are_rows(row, len(cells)):
            joined = f"quotes join it with the lines up to {line + len(row) - 1}, which look like rows"
            if self._delimiter == "\t":
                return f"{joined}; {QUOTES_ARE_TEXT}, otherwise --quotes double"
            self._warnings.add("joined", f"line {line}: {joined}; {QUOTES_ARE_TEXT}")
        elif self._delimiter == "\t" and len(row) == 1 and '"' in row[0]:
            written = set(row[0].rstrip("\r\n").split("\t"))
            if any(f'"{cell}"' in written for cell in cells if cell):
                self._warnings.add("quotes", f"line {line}: the quotes around a cell are removed; {QUOTES_ARE_TEXT}")
        return ""

    def _syntax_problem(self, error: csv.Error, width: int) -> str:
        """Describe the error. Lines that an unclosed quote has swallowed are pushed back if they are separate rows.

        They are if the quote that seemed to close the cell opens another cell, if there is no such quote until the end
        of the file, or if each line in between has as many cells as the header.
        """
        advice = self._backslash_advice() or f"; {QUOTES_ARE_TEXT}"
        if further_lines := self._lines.row[1:]:
            before, quote, _ = further_lines[-1].partition('"')
            if not quote or not before or before.endswith(self._delimiter) or self._are_rows(further_lines[:-1], width):
                self._lines.unread(kept=1)
                return f"unclosed quote{advice}"
        return too_long_text() if isinstance(error, RowTooLong) else f"not valid CSV: {error}{advice}"

    def _are_rows(self, lines: Sequence[str], width: int) -> bool:
        return width > 1 and bool(lines) and all(text.count(self._delimiter) == width - 1 for text in lines)

    def _backslash_advice(self) -> str:
        is_escaped = self._layout.quotes is None and any('\\"' in text for text in self._lines.row)
        return '; if \\" stands for a quote, as Spark writes it, add --quotes backslash' if is_escaped else ""
