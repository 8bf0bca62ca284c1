"""Parses JSON Lines and CSV files into rows and records. An invalid line gives a BadRow, not an exception."""

import codecs
import csv
import io
import json
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, BinaryIO, NoReturn, Self, TypeAlias

import msgspec

from ....api.limits import MIB

LINE_CHARACTERS_MAX = 8 * MIB
BYTE_ORDER_MARK = "\ufeff"  # at the start of a file, or in the middle if files were concatenated
LINE_ENDS = "\r\n"
ENCODING_PROBE_BYTES = 4  # enough to distinguish UTF-8, UTF-16 and UTF-32
DELIMITERS = ",;\t|"
DELIMITER_PREFIX = "sep="  # spreadsheets write and read a first line like `sep=;`
FIELDS_SHOWN_MAX = 50
NAME_CHARACTERS_SHOWN_MAX = 80

Scalar: TypeAlias = str | int | float | bool


class RowError(ValueError):
    """A line or the whole file can't be imported."""


class FieldMissing(RowError):
    """The file has no column of this name."""


class RowTooLong(csv.Error):
    """A row of a CSV file exceeds LINE_CHARACTERS_MAX."""


@dataclass(slots=True)
class Row:
    """A parsed line, and the JSON that is stored as the value."""

    line: int
    fields: Mapping[str, Any]
    value: bytes


@dataclass(frozen=True, slots=True)
class BadRow:
    """An invalid line. If its key is missing, `fields` are the fields that it has."""

    line: int
    problem: str
    fields: tuple[str, ...] = ()


@dataclass(slots=True)
class NewRecord:
    """A record to store, made from the row at `line`."""

    line: int
    key: bytes
    value: bytes
    indexes: Mapping[str, Sequence[bytes]]
    ttl_s: float | None = None

    @property
    def size(self) -> int:
        """Approximate size in a batch, in bytes."""
        size = len(self.key) + len(self.value)
        for name, values in self.indexes.items():
            size += len(name) * len(values) + sum(map(len, values))
        return size


class TextLines:
    """The lines of a file as text, including line ends. Bytes that can't be decoded become lone surrogates.

    A line that exceeds LINE_CHARACTERS_MAX is cut one character after it. The default encoding is UTF-8, or UTF-16 or
    UTF-32 if the first bytes look like it. Raises RowError.
    """

    def __init__(self, file: BinaryIO, encoding: str | None = None) -> None:
        raw = file if isinstance(file, io.BufferedReader) else io.BufferedReader(file)  # type: ignore[type-var]
        self.encoding = encoding or json.detect_encoding(raw.peek(ENCODING_PROBE_BYTES)[:ENCODING_PROBE_BYTES])
        self._text = io.TextIOWrapper(raw, self.encoding, errors="surrogateescape", newline="")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Leave the file open, because the caller owns it."""
        self._text.detach()

    def __iter__(self) -> Iterator[str]:
        try:
            while text := self._text.readline(LINE_CHARACTERS_MAX + 1):
                if len(text) <= LINE_CHARACTERS_MAX:
                    yield text.removeprefix(BYTE_ORDER_MARK)
                    continue
                rest = text
                while rest and rest[-1] not in LINE_ENDS:
                    rest = self._text.readline(LINE_CHARACTERS_MAX)
                yield text
        except UnicodeError as error:
            raise RowError(f"the file is not {self.encoding}: {error}") from error

    @property
    def decoding_problem(self) -> str:
        """The problem to report for a line with lone surrogates."""
        name = codecs.lookup(self.encoding).name.removesuffix("-sig").upper()
        return f"not {name}; set --encoding, for example windows-1252"


def json_rows(lines: TextLines) -> Iterator[Row | BadRow]:
    """The rows of a JSON Lines file. Empty lines are skipped."""
    for number, text in enumerate(lines, 1):
        if len(text) > LINE_CHARACTERS_MAX:
            yield BadRow(number, too_long_text())
        elif stripped := text.strip():
            yield json_row(number, stripped, lines)


def too_long_text() -> str:
    return f"longer than {LINE_CHARACTERS_MAX // MIB} MiB"


def json_row(number: int, text: str, lines: TextLines) -> Row | BadRow:
    try:
        value = text.encode()
        try:
            fields = msgspec.json.decode(value)
        except msgspec.DecodeError:  # the slower decoder explains the error, or accepts a lone surrogate
            fields = DECODER.decode(text)
    except UnicodeEncodeError:
        return BadRow(number, lines.decoding_problem)
    except json.JSONDecodeError as error:
        return BadRow(number, f"not valid JSON: {error.msg} at character {error.colno}")
    except (ValueError, RecursionError) as error:
        return BadRow(number, f"not valid JSON: {error}")
    if not isinstance(fields, dict):
        return BadRow(number, "not a JSON object")
    return Row(number, fields, value)


def reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not allowed")


DECODER = json.JSONDecoder(parse_constant=reject_constant)
ROW_ENCODER = json.JSONEncoder(ensure_ascii=False, check_circular=False)


class CsvLines(Iterator[str]):
    """Feeds lines to csv.reader. Lines that were swallowed by an unclosed quote can be pushed back and read again."""

    def __init__(self, lines: Iterator[str]) -> None:
        self._lines = lines
        self._unread: deque[str] = deque()
        self._row: list[str] = []
        self._number = 0
        self._characters = 0

    def __next__(self) -> str:
        text = self._unread.popleft() if self._unread else next(self._lines)
        self._row.append(text)
        self._number += 1
        self._characters += len(text)
        if self._characters > LINE_CHARACTERS_MAX:
            raise RowTooLong
        return text

    @property
    def first_line(self) -> int:
        """The line number at which the current row starts."""
        return self._number - len(self._row) + 1

    def start_row(self) -> None:
        """Mark the next line as the start of a row."""
        self._row.clear()
        self._characters = 0

    def unread_swallowed_lines(self, delimiter: str, cells: int) -> bool:
        """Push back all lines of the current row but the first, if they are separate rows. Returns whether they are.

        They are separate rows if the quote that seemed to close the cell opens another cell, if there is no such quote
        until the end of the file, or if each line in between has as many cells as the header.
        """
        rest = self._row[1:]
        if not rest:
            return False
        before, quote, _ = rest[-1].partition('"')
        opens = not quote or not before or before.endswith(delimiter)
        if not opens and not (
            cells > 1 and rest[:-1] and all(cell_count(text, delimiter) == cells for text in rest[:-1])
        ):
            return False
        self._unread.extendleft(reversed(rest))
        self._number -= len(rest)
        return True


def cell_count(text: str, delimiter: str) -> int:
    return text.count(delimiter) + 1


def csv_rows(lines: TextLines, required: Sequence[str] = ()) -> Iterator[Row | BadRow]:
    """The rows of a CSV file as objects with text fields. The number of a row is the number of its first line.

    The header is the first row that is not empty. The delimiter is the one with which the header has all `required`
    fields. Raises RowError if there is no such delimiter.
    """
    csv.field_size_limit(LINE_CHARACTERS_MAX)
    rows = CsvLines(iter(lines))
    filled = (text for text in rows if text.strip())
    delimiters = DELIMITERS
    try:
        text = next(filled, "")
        if text.lower().startswith(DELIMITER_PREFIX):
            named = text.strip()[len(DELIMITER_PREFIX) :].replace('"', "")  # a quote can't be a delimiter
            delimiters, text = named[:1] or DELIMITERS, next(filled, "")
    except RowTooLong as error:
        raise RowError(f"the header is {too_long_text()}") from error
    if not text:
        return
    header, delimiter = parse_header(text, delimiters, required)
    is_spaced = text.count(delimiter) == text.count(delimiter + " ")
    reader = csv.reader(rows, delimiter=delimiter, skipinitialspace=is_spaced, strict=True)
    while True:
        rows.start_row()
        try:
            cells = next(reader, None)
        except csv.Error as error:
            first = rows.first_line
            swallowed = rows.unread_swallowed_lines(delimiter, len(header))
            problem = too_long_text() if isinstance(error, RowTooLong) else f"not valid CSV: {error}"
            yield BadRow(first, "unclosed quote" if swallowed else problem)
            continue
        if cells is None:
            return
        if any(cell.strip() for cell in cells):
            yield csv_row(rows.first_line, header, cells, lines)


def parse_header(text: str, delimiters: str, required: Sequence[str]) -> tuple[list[str], str]:
    """The field names of a header, and its delimiter. Raises RowError."""
    found = [(names, delimiter) for delimiter in delimiters if (names := header_names(text, delimiter))]
    if not found:
        raise RowError("the header is not valid CSV")
    fitting = [each for each in found if set(required) <= set(each[0])]
    names, delimiter = max(fitting or found, key=lambda each: len(each[0]))
    check_field_names(names, required)
    return names, delimiter


def check_field_names(names: Sequence[str], required: Sequence[str]) -> None:
    """Raises RowError if a name occurs twice, FieldMissing if a required one does not occur."""
    if missing := [name for name in required if name not in names]:
        raise FieldMissing(f"the file has no field {missing[0]!r}; its fields are {quoted_names(names)}")
    if twice := [name for name, count in Counter(names).items() if count > 1]:
        raise RowError(f"the header has two fields named {quoted_names(twice[:1])}")


def header_names(text: str, delimiter: str) -> list[str]:
    """The stripped names of a header, without empty ones at the end, which spreadsheets add."""
    try:
        names = [name.strip() for name in next(csv.reader([text], delimiter=delimiter, strict=True))]
    except csv.Error:
        return []
    while names and not names[-1]:
        names.pop()
    return names


def quoted_names(names: Sequence[str]) -> str:
    """Names in quotes. A long list is cut.

    >>> quoted_names(["id", "first name"])
    "'id', 'first name'"
    """
    shown = ", ".join(repr(name[:NAME_CHARACTERS_SHOWN_MAX]) for name in names[:FIELDS_SHOWN_MAX])
    return shown if len(names) <= FIELDS_SHOWN_MAX else f"{shown} and {len(names) - FIELDS_SHOWN_MAX} more"


def csv_row(number: int, header: Sequence[str], cells: Sequence[str], lines: TextLines) -> Row | BadRow:
    if len(cells) < len(header) or any(cells[len(header) :]):
        return BadRow(number, f"{len(cells)} cells, but the header has {len(header)}")
    fields = dict(zip(header, cells, strict=False))
    try:
        return Row(number, fields, ROW_ENCODER.encode(fields).encode())
    except UnicodeEncodeError:
        return BadRow(number, lines.decoding_problem)


def record_of(row: Row, key_field: str, index_fields: Sequence[str], *, empty_is_missing: bool) -> NewRecord | BadRow:
    """The record for a row. Missing and null index fields give no index entry; for CSV, neither do empty ones."""
    content = row.fields.get(key_field)
    if content is None or content == "":
        return BadRow(row.line, f"the key field {key_field!r} is missing", tuple(row.fields))
    indexes: dict[str, list[bytes]] = {}
    try:
        for name in index_fields:
            values = index_values(name, row.fields.get(name))
            if empty_is_missing:
                values = list(filter(None, values))
            if values:
                indexes[name] = values
        return NewRecord(row.line, key_bytes(key_field, content), row.value, indexes)
    except RowError as error:
        return BadRow(row.line, str(error))


def key_bytes(field: str, key: object) -> bytes:
    if isinstance(key, bool) or not isinstance(key, str | int | float):
        raise RowError(f"the key field {field!r} is neither text nor a number")
    return scalar_bytes(field, key)


def index_values(field: str, content: object) -> list[bytes]:
    """The distinct index values of a field, which may be a list."""
    if isinstance(content, str):
        return [scalar_bytes(field, content)]
    items = content if isinstance(content, list) else [content]
    values: dict[bytes, None] = {}
    for item in items:
        if isinstance(item, str | int | float):
            values[scalar_bytes(field, item)] = None
        elif item is not None:
            raise RowError(f"can't index {field!r}: it contains values that are neither text nor numbers")
    return list(values)


def scalar_bytes(field: str, scalar: Scalar) -> bytes:
    """A scalar as in JSON, but text without quotes.

    >>> scalar_bytes("n", "Zürich"), scalar_bytes("n", True), scalar_bytes("n", 1.5)
    (b'Z\\xc3\\xbcrich', b'true', b'1.5')
    """
    text = scalar if isinstance(scalar, str) else json.dumps(scalar)
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise RowError(f"{field!r} contains a lone surrogate, which is not valid text") from None
