"""Parses a CSV file into rows, whichever delimiter and quotes its writer has used.

A cell in double quotes can contain delimiters and line ends, but two stray quotes look the same. If neither `--quotes`
nor a header with quotes says which it is, a row that could be either is invalid, and its message names the option.
"""

import csv
import re
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, tee

from ...core.text.listing import count_text
from .delimiters import COMMA, DELIMITERS, TAB, Split, choose_split
from .formats import Quotes
from .headers import TableColumns, check_is_header, find_header, header_at, header_width_min, needs_evidence
from .layout import FileLayout
from .rows import BadRow, ImportWarnings, Row, RowError
from .text_lines import LINE_CHARACTERS_MAX, TextLines, too_long_text

SAMPLE_LINES_MAX = 200
"""The lines that are not blank, from the start of a file, that show its delimiter and its header."""
DELIMITER_PREFIX = "sep="  # spreadsheets write and read a first line like `sep=;`

QUOTES_ARE_TEXT = "if quotes are part of the text, add --quotes none"
QUOTES_ARE_UNKNOWN = f"{QUOTES_ARE_TEXT}, otherwise --quotes double"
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

    def __init__(self, *, lines: TextLines, layout: FileLayout, warnings: ImportWarnings, file_name: str = "") -> None:
        self._text = lines
        self._lines = CsvLines(iter(lines))
        self._layout = layout
        self._warnings = warnings
        self._is_tsv = file_name.lower().endswith(".tsv")
        self._delimiter = COMMA
        self._rows_without_header = ""  # the first lines of such a file, which show whether its cells are padded

    def rows(self, on_delimiter: Callable[[str], object] = lambda _delimiter: None) -> Iterator[Row | BadRow]:
        """The rows of the table. Raises RowError if the required fields are missing or the delimiter is ambiguous."""
        # The limit is global, and the application may need a higher one. CsvLines enforces ours.
        csv.field_size_limit(max(csv.field_size_limit(), LINE_CHARACTERS_MAX))
        lines = iter(self._text)
        sample = take_sample(lines)
        named = remove_delimiter_line(sample)
        if self._layout.header_line:  # a title need not be valid CSV, and may be longer than the sample
            lines = without_titles(chain(sample, lines), self._layout.header_line)
            sample = take_sample(lines)
        if given := self._layout.delimiter or named:
            split = self._split(sample, given)
        else:
            split = choose_split([self._split(sample, each) for each in DELIMITERS], self._layout, is_tsv=self._is_tsv)
        self._delimiter = split.delimiter
        on_delimiter(split.delimiter)
        line, header = self._read_header(chain(sample, lines), self._warnings)
        if self._layout.columns:
            self._rows_without_header = "".join(sample)
        if UNDECODED.search("".join(header)):
            raise RowError(f"the header is {self._text.decoding_problem}")
        if not header:
            return
        columns = TableColumns(header=header, layout=self._layout, warnings=self._warnings)
        if self._layout.quotes is None and (problem := self._joining_problem(len(header))):
            raise RowError(f"the header is line {line}, and {problem}")
        if needs_evidence(header, self._layout):
            check_is_header(line, header, [cells for cells in split.rows if len(cells) >= columns.width], self._layout)
        yield from self._rows_below(columns)

    def _read_header(self, lines: Iterator[str], warnings: ImportWarnings) -> tuple[int, list[str]]:
        """Start to read `lines`, up to the header. Returns its line and its names, or 0 and the given columns."""
        layout, width_min = self._layout, 0
        if not (layout.required_columns or layout.columns or layout.header_line):
            ahead, lines = tee(lines)  # the first rows tell a header from a title
            self._lines = CsvLines(ahead)
            width_min = header_width_min(self._leading_rows())
        self._lines = CsvLines(lines)
        if layout.columns:
            return 0, list(layout.columns)
        if layout.header_line:
            return header_at(self._leading_rows(), layout.header_line)
        return find_header(self._leading_rows(), layout.required_columns, warnings, width_min)

    def _split(self, sample: Sequence[str], delimiter: str) -> Split:
        """How the sample is read with this delimiter."""
        self._delimiter = delimiter
        try:
            line, names = self._read_header(iter(sample), ImportWarnings(lambda _text: None))
        except RowError:  # it is raised again if this delimiter is chosen
            return Split(delimiter, 0, [], [])
        return Split(delimiter, line, names, self._remaining_cells(delimiter))

    def _remaining_cells(self, delimiter: str) -> list[list[str]]:
        """The cells of each remaining row of a sample that is not blank. A row that is not valid CSV has none."""
        reader = self._row_reader(delimiter)
        rows: list[list[str]] = []
        while True:
            self._lines.start_row()
            try:
                cells = next(reader, None)
            except csv.Error:
                rows.append([])
                continue
            if cells is None:
                return rows
            if "".join(cells).strip().strip(DELIMITERS):
                rows.append(cells)

    def _rows_below(self, columns: TableColumns) -> Iterator[Row | BadRow]:
        lines, layout, width = self._lines, self._layout, len(columns.names)
        delimiter, text = self._delimiter, "".join(lines.row)
        reader = self._row_reader(delimiter)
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
            if not (problem or are_quotes_known) and (len(lines.row) > 1 or delimiter == TAB):
                problem = self._joining_problem(len(cells)) or self._removed_quotes_problem(cells)
            if problem:
                yield BadRow(lines.first_line, problem)
            elif not columns.is_header(lines.first_line, cells):
                try:
                    yield columns.row(lines.first_line, list(map(str.strip, cells)) if layout.trim else cells)
                except UnicodeEncodeError:
                    yield BadRow(lines.first_line, self._text.decoding_problem)

    def _row_reader(self, delimiter: str) -> Iterator[list[str]]:
        """Reads the rows below the header. It also skips spaces after delimiters if the header has one after each."""
        text = "".join(self._lines.row) or self._rows_without_header
        is_padded = bool(text) and text.count(delimiter) == text.count(delimiter + " ")
        return self._reader(delimiter, self._layout.trim or is_padded or delimiter == " ")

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
        """The rows that may be the header, up to one that is not valid CSV. Raises RowError if that is the first."""
        lines, is_first = self._lines, True
        reader = self._reader(self._delimiter, skips_spaces=True)
        while True:
            lines.start_row()
            try:
                cells = next(reader, None)
            except RowTooLong as error:
                raise RowError(f"the header is {too_long_text()}") from error
            except csv.Error as error:
                if is_first:
                    raise RowError(f"the header is not valid CSV; {QUOTES_ARE_TEXT}") from error
                return
            if cells is None:
                return
            if "".join(cells).strip().strip(DELIMITERS):
                is_first = False
                yield lines.first_line, [name.strip() for name in cells]

    def _width_problem(self, cells: Sequence[str], columns: TableColumns) -> str:
        """Why a row has the wrong width, or "". Empty cells may be missing or extra after the last named column."""
        if len(cells) >= columns.width and not any(cells[columns.width :]):
            return ""
        source = "--columns" if self._layout.columns else "the header"
        expected = columns.width if len(cells) < columns.width else len(columns.names)
        return f"{count_text(len(cells), 'cell')}, but {source} has {expected}{self._backslash_advice()}"

    def _joining_problem(self, width: int) -> str:
        """Why the current row may be several that stray quotes have joined, or "".

        The quotes would be in its first and its last line, and each of these would be a row without them. In a table
        of one column every line would, so nothing speaks against the quotes.
        """
        row, sign = self._lines.row, re.escape(self._delimiter)
        if len(row) < 2 or width < 2:
            return ""
        spaced = self._delimiter + " "
        if spaced in row[-1].partition('"')[0] and spaced not in row[0].partition('"')[0]:
            return ""  # that is punctuation, as in the last line of an address
        quoted_cell = re.compile(rf'(?:^|(?<={sign})) *+"(?:[^"]|"")*+"(?={sign}|[\r\n]*$)')
        if any(quoted_cell.sub("", text).count(self._delimiter) != width - 1 for text in (row[0], row[-1])):
            return ""
        last_line = self._lines.first_line + len(row) - 1
        return f"quotes join it with the lines up to {last_line}, which look like rows; {QUOTES_ARE_UNKNOWN}"

    def _removed_quotes_problem(self, cells: Sequence[str]) -> str:
        """Why the quotes around a cell may be text, or "". Many writers of tab-separated files know no quotes."""
        row = self._lines.row
        if self._delimiter != TAB or len(row) > 1 or '"' not in row[0]:
            return ""
        written = set(row[0].rstrip("\r\n").split(TAB))
        is_quoted = any(f'"{cell}"' in written for cell in cells if cell)
        return f"a cell has quotes that it does not need between tabs; {QUOTES_ARE_UNKNOWN}" if is_quoted else ""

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


def remove_delimiter_line(sample: list[str]) -> str:
    """Blanks a first line like `sep=;`, so that the others keep their numbers. Returns its delimiter, or ""."""
    at, text = next(((at, text) for at, text in enumerate(sample) if text.strip()), (0, ""))
    if not text.lower().startswith(DELIMITER_PREFIX):
        return ""
    sample[at] = "\n"
    return text[len(DELIMITER_PREFIX) :].strip(' "\r\n')[:1]  # a quote can't be a delimiter


def without_titles(lines: Iterator[str], header_line: int) -> Iterator[str]:
    """The lines, with blank ones in place of those above the header."""
    return (text if number >= header_line else "\n" for number, text in enumerate(lines, 1))


def take_sample(lines: Iterator[str]) -> list[str]:
    """Takes the first lines: SAMPLE_LINES_MAX that are not blank, or fewer if they are as long as a row may be."""
    sample: list[str] = []
    filled = characters = 0
    for text in lines:
        sample.append(text)
        filled += bool(text.strip())
        characters += len(text)
        if filled >= SAMPLE_LINES_MAX or characters > LINE_CHARACTERS_MAX:
            break
    return sample
