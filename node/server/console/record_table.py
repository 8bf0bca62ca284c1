"""A page of records as a table, with a column for each of the fields that most of its JSON objects have.

Cells are cut from the stored text, so a number has its digits. Of a repeated name the last counts, as in an index.
*Masked* JSON has what strict parsers reject, such as NaN or a lone surrogate, replaced by strings with a NUL.
"""

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple, Protocol

import msgspec

from ringhold.core.language.documents.json_layout import readable_json
from ringhold.core.language.documents.json_texts import begins_like_object, masked_path, members_of, unmasked
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.paths import Path, names_of
from ringhold.core.text.escaping import escaped

from .column_paths import text_at
from .value_display import TOKEN_WORK, token_kind

COLUMNS_MAX = 16
MEMBERS_MAX = 64
"""Only this many members at the start of each object can become columns."""

CELL_CHARACTERS_MAX = 80
CELL_BYTES_MAX = 12 * CELL_CHARACTERS_MAX + 16
"""A character takes up to two escapes of six bytes."""

STRING_START = re.compile(r'"(?:[^"\\]|\\u[0-9a-fA-F]{4}|\\[^u])*')
LOOKS_LIKE_NO_STRING = re.compile(r'$|[\s"\[{]|.*\s$|(?:-?[0-9][0-9.eE+-]*|true|false|null|NaN|-?Infinity)$')


class StoredRecord(Protocol):
    """What the messages of scans and queries have in common."""

    @property
    def value(self) -> bytes: ...


class Cell(NamedTuple):
    """The text of a table cell, and its CSS class `kind`."""

    kind: str
    text: str


class Row(NamedTuple):
    """One record. `cells` is None if its value is no JSON object; one cell is None if the object lacks that field."""

    key: bytes
    record: StoredRecord
    cells: Sequence[Cell | None] | None


@dataclass(frozen=True, slots=True)
class RecordTable:
    """A table of records. Without `columns`, rows show the start of raw values.

    With `omits_fields`, some fields have no column. `absent` are the chosen columns that no record has.
    """

    columns: Sequence[Cell]
    rows: Sequence[Row]
    omits_fields: bool = False
    absent: Sequence[str] = ()


def record_table(records: Iterable[tuple[bytes, StoredRecord]], chosen: Sequence[str]) -> Sliced[RecordTable]:
    """The columns are the `chosen` paths, or else the most frequent fields, in the order in which records have them."""
    paths = [names_of(masked_path(each)) for each in chosen]
    found = []
    counts: Counter[Path] = Counter()
    for key, record in records:
        members = yield from short_members(record.value, paths)
        found.append((key, record, members))
        counts.update(list(members or ()))
    frequent = {path for path, _ in counts.most_common(COLUMNS_MAX)}
    paths = paths or [path for path in counts if path in frequent]
    rows = []
    for key, record, first in found:
        may_have_more = first is not None and len(first) == MEMBERS_MAX and not first.keys() >= set(paths)
        members = (yield from short_members(record.value, paths)) if may_have_more else first
        rows.append(Row(key, record, cells_of(members, paths)))
        yield len(paths) * CELL_BYTES_MAX
    columns = [Cell(column_kind(rows, at), heading_of(path)) for at, path in enumerate(paths)]
    absent = [heading_of(path) for path in paths if path not in counts]
    return RecordTable(columns, rows, omits_fields=not chosen and len(counts) > len(paths), absent=absent)


def plain_table(records: Iterable[tuple[bytes, StoredRecord]]) -> RecordTable:
    return RecordTable((), [Row(key, record, None) for key, record in records])


def short_members(value: bytes, chosen: Sequence[Path]) -> Sliced[dict[Path, bytes] | None]:
    """The start of each chosen field, or of the first members, masked as in json_texts.py. None if it is no object."""
    text = (yield from readable_json(value)) if begins_like_object(value) else None
    if text is None:
        return None
    yield len(text)
    members: Mapping[str, msgspec.Raw] = yield from members_of(text)
    paths = chosen or [(name,) for name in islice(members, MEMBERS_MAX)]
    yield len(text) + len(paths) * TOKEN_WORK
    found = {}
    for path in paths:
        if path[0] in members and (start := (yield from text_at(members[path[0]], path[1:], CELL_BYTES_MAX))):
            found[path] = start
    return found


def cells_of(members: Mapping[Path, bytes] | None, paths: Sequence[Path]) -> list[Cell | None] | None:
    if members is None or not paths:
        return None
    return [cell_of(members[path]) if path in members else None for path in paths]


def cell_of(beginning: bytes) -> Cell:
    r"""The cell for the start of a JSON value. A string keeps its quotes only if it would look like another type.

    >>> [cell_of(each).text for each in (b'"K\\u00f6ln"', b'"12"', b"1.50", b'{"a":\n 1}')]
    ['Köln', '"12"', '1.50', '{"a": 1}']
    """
    text = unmasked(beginning).decode(errors="ignore")
    kind = token_kind(text)
    if string := STRING_START.match(text):
        text = json.loads(string[0] + '"')
        text = f'"{text}"' if LOOKS_LIKE_NO_STRING.match(text) else text
    else:
        text = re.sub(r"[\t\r\n][ \t\r\n]*", " ", text)
    is_cut = len(text) > CELL_CHARACTERS_MAX or len(beginning) == CELL_BYTES_MAX
    return Cell(kind, escaped(text[:CELL_CHARACTERS_MAX]) + "…" * is_cut)


def column_kind(rows: Sequence[Row], at: int) -> str:
    """The CSS class of a column. Only a column of numbers is right-aligned."""
    kinds = {cell.kind for row in rows if row.cells and (cell := row.cells[at]) and cell.kind != "null"}
    return "figure" if kinds == {"number"} else ""


def heading_of(path: Path) -> str:
    """A path as it is typed under Columns, where a dot within a name has a backslash."""
    masked_name = ".".join(name[: CELL_CHARACTERS_MAX + 1].replace(".", "\\.") for name in path)
    name = escaped(masked_name[:CELL_CHARACTERS_MAX].replace("\0", "\\u"))
    return name + "…" * (len(masked_name) > CELL_CHARACTERS_MAX) or '""'
