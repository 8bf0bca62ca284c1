"""Writes records and aggregates as CSV with a column for each field. See docs/reference/cli.md.

Unlike an export, it is for people and their spreadsheets, and need not give back each byte.
"""

import codecs
import csv
import io
import json
import re
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ...core.language.documents.json_texts import is_too_deep
from ...core.language.values.paths import NoValue, escaped_name, names_of, values_at
from ...core.text.escaping import escaped, escaped_json
from ...core.text.listing import count_text
from ..bulk.headers import column_names
from ..bulk.record_fields import FORMULA, INNER_FORMULA, TEXT_MARK
from ..limits import MIB
from .errors import CommandFailed, print_note
from .output import write_stdout

if TYPE_CHECKING:
    from ..client import Record

KEY_COLUMN = "_key"
VALUE_COLUMN = "_value"
"""The column for a value that is no JSON object."""

COLUMNS_MAX = 16_384
"""The limit of Excel."""
HEADER_CHARACTERS_MAX = 4 * MIB
SPOOLED_BYTES_MAX = 8 * MIB
"""Rows beyond this size wait for their header in a temporary file."""

_KEPT_CONTROLS = re.compile(r"(\r?\n|\t)")


class Number(str):
    """A number with the digits that its JSON has."""

    __slots__ = ()


decode_json = json.JSONDecoder(parse_int=Number, parse_float=Number, parse_constant=Number).decode


class CsvOutput:
    def __init__(self, *, has_bom: bool) -> None:
        self._marked = 0
        self._start = codecs.BOM_UTF8 if has_bom else b""  # goes with the first row, so an early error writes nothing

    def cell(self, value: Any) -> str:
        if value is None:
            return ""
        if type(value) is Number and value != "-Infinity":
            return value
        text = value if isinstance(value, str) else json_text(value)
        if not text.isprintable():
            # The odd parts are the line ends and tabs, which are kept.
            text = "".join(part if at % 2 else escaped(part) for at, part in enumerate(_KEPT_CONTROLS.split(text)))
        marked = as_text(text)
        self._marked += marked != text
        return marked

    def write(self, values: Iterable[Any]) -> None:
        self.write_cells(map(self.cell, values))

    def write_cells(self, cells: Iterable[str]) -> None:
        line = io.StringIO()
        csv.writer(line).writerow(cells)
        write_stdout(self._start + line.getvalue().encode())
        self._start = b""

    def note_marks(self) -> None:
        if self._marked:
            cells = count_text(self._marked, "cell")
            print_note(
                f"{cells} got a {TEXT_MARK} before what a spreadsheet would compute; -o json has the exact strings"
            )


def as_text(cell: str) -> str:
    """Marks each place at which a spreadsheet could begin a formula.

    >>> as_text("=1+1"), as_text("-1.50"), as_text("a;@b")
    ("'=1+1", '-1.50', "a;'@b")
    """
    inner = INNER_FORMULA.sub(lambda found: f"{found[0][:-1]}{TEXT_MARK}{found[0][-1]}", cell)
    return TEXT_MARK + inner if FORMULA.match(inner) else inner


def json_text(value: Any) -> str:
    if isinstance(value, Number):
        return value
    if isinstance(value, list):
        return f"[{','.join(map(json_text, value))}]"
    if isinstance(value, dict):
        return "{" + ",".join(f"{json_text(name)}:{json_text(member)}" for name, member in value.items()) + "}"
    return escaped_json(json.dumps(value, ensure_ascii=False))


def write_table(header: Sequence[str], rows: Iterable[Iterable[Any]], output: CsvOutput) -> None:
    output.write(column_names(header))
    for row in rows:
        output.write(row)
    output.note_marks()


def write_records(records: Iterable["Record"], fields: Sequence[str], output: CsvOutput) -> None:
    """Write records as CSV. With `fields`, each row is written at once. Raises CommandFailed."""
    if fields:
        write_table([KEY_COLUMN, *fields], (_chosen(each, fields) for each in records), output)
    else:
        _write_all_fields(records, output)


def _chosen(record: "Record", fields: Sequence[str]) -> Iterator[Any]:
    """The key and the chosen fields of a record. A path through an array may lead to several values."""
    yield _text_of(record.key)
    document = _object_in(record.value)
    for field in fields:
        found = [it for it in values_at(document, names_of(field), with_elements=False) if not isinstance(it, NoValue)]
        yield found if len(found) > 1 else next(iter(found), None)


def _write_all_fields(records: Iterable["Record"], output: CsvOutput) -> None:
    """Write a column for every field. The last record may bring a new one, so all rows are spooled first."""
    places: dict[str | None, int] = {}  # the column of each path; column 0 has the key
    characters = 0
    with tempfile.SpooledTemporaryFile(SPOOLED_BYTES_MAX) as spool:
        for record in records:
            row = [(0, output.cell(_text_of(record.key)))]
            for path, value in _fields_of(record.value):
                characters += 0 if path in places else len(path or "")
                row.append((places.setdefault(path, len(places) + 1), output.cell(value)))
                if len(places) >= COLUMNS_MAX or characters > HEADER_CHARACTERS_MAX:
                    raise CommandFailed("the records have too many different fields for CSV: choose some with --field")
            try:
                spool.write(json.dumps(row).encode() + b"\n")
            except OSError as error:
                problem = f"can't keep the rows in the temporary directory: {error.strerror}"
                raise CommandFailed(f"{problem}; name the columns with --field, or set TMPDIR") from error
        spool.seek(0)
        output.write(column_names([KEY_COLUMN, *(VALUE_COLUMN if each is None else each for each in places)]))
        for line in spool:
            cells = dict(json.loads(line))
            output.write_cells(cells.get(place, "") for place in range(len(places) + 1))
    output.note_marks()


def _fields_of(value: bytes) -> Iterable[tuple[str | None, Any]]:
    """Each path with its value. The whole value has the path None."""
    document = _object_in(value)
    return [(None, _text_of(value))] if document is None else _flattened(document, "")


def _flattened(document: dict[str, Any], parent: str) -> Iterator[tuple[str, Any]]:
    for name, member in document.items():
        # Two paths must never have one column, also if a name ends in a backslash.
        path = parent + escaped_name(name.replace("\\", "\\\\"))
        if isinstance(member, dict) and member:
            yield from _flattened(member, f"{path}.")
        else:
            yield path, member


def _object_in(value: bytes) -> dict[str, Any] | None:
    with suppress(ValueError):
        if not is_too_deep(value) and isinstance(document := decode_json(value.decode()), dict):
            return document
    return None


def _text_of(content: bytes) -> str:
    return content.decode(errors="surrogateescape")
