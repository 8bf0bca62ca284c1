"""Makes the records of any table: takes the key and the index entries from the fields of each row."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

from ...core.language.documents.json_forms import TypeName, parse_index_value
from ...core.language.indexes.index_values import encode_index_value
from ..errors import InvalidRequest
from .cell_types import GROUPED_NUMBER, MISREAD_AS_ISO, UnfitCell, without_separators
from .extended_json import choice_needed, converted_row, first_wrapper
from .field_spellings import ROWS_EXAMINED_MAX, FieldSpellings
from .formats import ExtendedJson, Format
from .iso_times import in_zone
from .layout import FileLayout, IndexedField
from .row_numbers import numbered_key
from .rows import (
    NUMBERING_ADVICE,
    BadRow,
    ImportWarnings,
    NewRecord,
    Row,
    RowError,
    quoted_names,
    scalar_bytes,
    similar_name_text,
)
from .typed_columns import TypedColumns

KEY_SEPARATOR = b"/"
WHOLE_FLOAT_MAX = 2**53
TOTALS = frozenset({b"total", b"totals", b"grand total", b"sum"})
MONGODB_IDS = frozenset({"$oid", "$numberInt", "$numberLong"})

NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:[.,][0-9]++)?")
"""A string with leading zeros is a code, not a number."""

NUMBER_WITH_COMMA = re.compile(
    r"[-+]?(?:[0-9]++|[1-9][0-9]{0,2}(?:[.\s'][0-9]{3})++)(?:,[0-9]++)?(?:[eE][-+]?[0-9]++)?"
)
MIDNIGHT = re.compile(r"[T ]00:00(?::00(?:\.0+)?)?$")

EXACT_DECODER = json.JSONDecoder(parse_float=Decimal)


class KeyMissing(RowError):
    """A row has no value in a key field."""


@dataclass(slots=True)
class IndexState:
    """One `--index`, and what its values so far say about mistakes."""

    field: IndexedField
    has_values: bool = False
    has_words: bool = False


class TableRecords:
    """Makes the record for each row of one file. Missing and null fields give no index entry."""

    def __init__(self, layout: FileLayout, warnings: ImportWarnings) -> None:
        self.columns = TypedColumns(layout, warnings)
        self._layout = layout
        self._warnings = warnings
        self._indexes = [IndexState(IndexedField.parse(argument)) for argument in layout.indexes]
        self._is_sheet = layout.form in (Format.CSV, Format.XLSX)
        self._zone = ZoneInfo(layout.time_zone) if layout.time_zone else None
        self._last_row: Row | None = None
        self._last_key = b""
        self._lacks_keys = False
        self._spellings = FieldSpellings()
        self._seeks_wrappers = not self._is_sheet and layout.extended_json != ExtendedJson.KEEP

    def record_of(self, row: Row, number: int = 0) -> NewRecord | BadRow:
        """The record for a row. Raises RowError if the file needs `--extended-json`."""
        if not (self._seeks_wrappers and (wrapper := first_wrapper(row))):
            return self._record_of(row, number)
        if self._layout.extended_json is None:
            raise choice_needed(row, wrapper)
        converted = converted_row(row)
        return converted if isinstance(converted, BadRow) else self._record_of(converted, number)

    def _record_of(self, row: Row, number: int) -> NewRecord | BadRow:
        """Clean ASCII fields are handled inline, because each further call slows an import."""
        keys, fields = self._layout.keys, row.fields
        if number <= ROWS_EXAMINED_MAX:
            self._spellings.examine(fields)
        try:
            if len(keys) != 1 or row.key_zones:  # a time has nothing to escape
                key = self._joined_key(row) if keys else numbered_key(number)
            elif type(text := fields.get(keys[0])) is str and text.isascii() and text and text == text.strip():
                key = text.encode()
            else:
                key = self._key_part(row, keys[0])
            if self.columns.changes_rows:  # after the key, which is the text of the file whatever the types are
                row = self.columns.typed(row)
                fields = row.fields
            indexes: dict[str, list[bytes]] = {}
            for index in self._indexes:
                name = index.field.argument
                text = fields.get(name)
                if index.has_words and type(text) is str and text.isascii() and text and text == text.strip():
                    values = [text.encode()]
                else:
                    name, values = self._entries(row, index)
                if values:
                    index.has_values = True
                    indexes[name] = list(dict.fromkeys(indexes[name] + values)) if name in indexes else values
        except KeyMissing as error:
            self._lacks_keys = True
            return BadRow(row.line, str(error), tuple(row.fields))
        except RowError as error:
            return BadRow(row.line, str(error))
        self._last_row, self._last_key = row, key
        return NewRecord(row.line, self._layout.prefix + key, row.value, indexes)

    def warn_at_end(self) -> None:
        """Add the warnings that depend on all rows."""
        if (row := self._last_row) is None:
            if self._lacks_keys:
                self._warnings.add("keys", f"no row has a key; {NUMBERING_ADVICE}")
            return
        label = self._last_key
        if self._layout.number_rows:
            label = str(next(iter(row.fields.values()), "")).encode(errors="replace")
            self._warn_of_nested_rows(row)
        if self._is_sheet and label.lower().strip(b": ") in TOTALS:
            self._warnings.add("total", f"line {row.line} looks like a row of totals, and is imported like the others")
        self._spellings.report(self._warnings)
        for index in self._indexes:
            argument, path, _ = index.field
            if not index.has_values:
                text = f"no row has a value for {path!r}{similar_name_text(path, row.fields)}, so it is not indexed"
            elif argument == path and not index.has_words:  # no type was given
                text = (
                    f"the numbers in {path!r} are indexed as text, in which 100 is before 25; for ranges use "
                    f"--index {path}:number, otherwise {path}:text"
                )
            else:
                continue
            self._warnings.add(f"index {argument}", text)

    def _warn_of_nested_rows(self, last: Row) -> None:
        """Warn if the file is one object around the rows, as many web services and pandas write it."""
        if self._last_key == numbered_key(1) and any(isinstance(each, list | dict) for each in last.fields.values()):
            advice = 'if the rows are in a field, import the output of `jq .FIELD`; in pandas, use orient="records"'
            self._warnings.add("nested", f"the file is one row; {advice}")

    def _joined_key(self, row: Row) -> bytes:
        """The key from several fields. The separator is escaped, so that different fields never give the same key."""
        parts = [self._key_part(row, path) for path in self._layout.keys]
        return KEY_SEPARATOR.join([part.replace(b"%", b"%25").replace(KEY_SEPARATOR, b"%2F") for part in parts])

    def _key_part(self, row: Row, path: str) -> bytes:
        content = unwrapped_id(row.fields[path] if path in row.fields else field_at(row.fields, path))
        if isinstance(content, str):
            zone = row.key_zones and row.key_zones.get(path)  # a key is the time of the file, as in a CSV file
            content = in_zone(content, zone) if zone else self._trimmed(row, path, content)
        elif isinstance(content, float) and content.is_integer() and abs(content) <= WHOLE_FLOAT_MAX:
            self._warnings.add("whole", f"line {row.line}: the key field {path!r} has {content}, read as {content:.0f}")
            content = int(content)  # pandas writes whole numbers in this way if one of them is missing
        elif content is not None and (isinstance(content, bool) or not isinstance(content, int | float | Decimal)):
            raise RowError(f"the key field {path!r} is neither text nor a number{object_advice(row, path, content)}")
        if content is None or content == "":
            raise KeyMissing(f"the key field {path!r} is missing{nested_rows_advice(row, path)}")
        return scalar_bytes(path, content)

    def _trimmed(self, row: Row, path: str, text: str) -> str:
        trimmed = text.strip()
        if trimmed == text or self._layout.trim:
            return trimmed
        shown = quoted_names([text])
        self._warnings.add(f"spaces {path}", f"line {row.line}: {path!r} has spaces in {shown}; --trim removes them")
        return text

    def _entries(self, row: Row, index: IndexState) -> tuple[str, list[bytes]]:
        """The name of the index and its distinct values. A field with the whole argument as its name goes first."""
        argument, path, kind = index.field
        if argument in row.fields:
            path, kind, content = argument, None, row.fields[argument]
        else:
            content = field_at(row.fields, path)
        if kind is None and isinstance(content, str):
            value = self._text_value(row, path, content, index)
            return path, [value] if value or not self._is_sheet else []
        items = items_of(content)
        if kind is TypeName.NUMBER and float in map(type, items):  # a float may have lost digits
            items = items_of(field_at(exact_fields(row), path))
        values: dict[bytes, None] = {}
        for item in map(unwrapped_id, items):
            if isinstance(item, dict | list):
                problem = f"it contains values that are neither text nor numbers{object_advice(row, path, item)}"
                raise RowError(f"can't index {path!r}: {problem}")
            if item is not None and kind is None:
                values[self._text_value(row, path, item, index)] = None
            elif item is not None and kind is not None and str(item).strip():
                values[self._typed_value(kind, item, index)] = None
        return path, list(values)

    def _text_value(self, row: Row, path: str, item: Any, index: IndexState) -> bytes:
        if isinstance(item, str):
            item = self._trimmed(row, path, item)
            index.has_words = index.has_words or not (NUMBER.fullmatch(item) if item else self._is_sheet)
        elif isinstance(item, bool):
            index.has_words = True
        elif index.field.argument == path:  # no type was given
            advice = f"write --index {path}:number, or {path}:text for a code"
            raise RowError(f"can't index {path!r}: as text, a number would sort and compare wrongly; {advice}")
        return scalar_bytes(path, item)

    def _typed_value(self, kind: TypeName, item: object, index: IndexState) -> bytes:
        text, advice = str(item).strip(), ""
        if kind is TypeName.NUMBER and isinstance(item, str):
            text = self._number_text(text, index)
            advice = (
                "; for a decimal comma, add --decimal-comma"
                if "," in text and NUMBER_WITH_COMMA.fullmatch(text)
                else ""
            )
        elif kind is TypeName.BOOL:
            text = text.lower()
        elif kind is TypeName.DATE:
            text = MIDNIGHT.sub("", text)  # pandas and spreadsheets have no dates without a time
        elif kind is TypeName.DATETIME:
            if MISREAD_AS_ISO.match(text):
                problem = f"{quoted_names([text])} is not a datetime such as 2026-01-31T12:00:00Z"
                raise RowError(f"can't index {index.field.path!r}: {problem}")
            with suppress(ValueError):  # reported below
                if (moment := datetime.fromisoformat(text)).tzinfo is None:
                    text = moment.replace(tzinfo=self._zone).isoformat() if self._zone else text
                    advice = "" if self._zone else ", or add --time-zone"
        try:
            return encode_index_value(parse_index_value(kind, text), quoted_names([text]))
        except InvalidRequest as error:
            raise RowError(f"can't index {index.field.path!r}: {error.message}{advice}") from error

    def _number_text(self, text: str, index: IndexState) -> str:
        """The text with a decimal point."""
        if self._layout.decimal_comma:
            if not NUMBER_WITH_COMMA.fullmatch(text):
                problem = f"{quoted_names([text])} is not a number with a decimal comma, such as 1.234,5"
                raise RowError(f"can't index {index.field.path!r}: {problem}")
            return re.sub(r"[.\s']", "", text).replace(",", ".")
        try:
            if GROUPED_NUMBER.fullmatch(text):
                return without_separators(text, self.columns.decimal_mark(index.field.path))
            if self._is_sheet:
                self.columns.check_point(index.field.path, text)
        except UnfitCell as error:
            raise RowError(f"can't index {index.field.path!r}: {quoted_names([text])} {error}") from error
        return text


def field_at(content: object, path: str) -> Any:
    """The value at a dotted path, None if there is none. A name may itself have dots; the longest one goes first.

    In a list, a number selects an item, and a name selects that field of each item, as in MongoDB.

    >>> field_at({"a": [{"b.c": 1}, {"b": {"c": [2, 3]}}]}, "a.b.c"), field_at({"a": [5, 6]}, "a.1")
    ([1, 2, 3], 6)
    """
    if isinstance(content, list):
        step, dot, rest = path.partition(".")
        if step.isdecimal():
            item = content[int(step)] if int(step) < len(content) else None
            return field_at(item, rest) if dot else item
        found = [field_at(item, path) for item in content if isinstance(item, dict)]
        return [each for value in found if value is not None for each in items_of(value)] or None
    if not isinstance(content, Mapping):
        return None
    if path in content:
        return content[path]
    end = len(path)
    while (end := path.rfind(".", 0, end)) >= 0:
        if (value := field_at(content.get(path[:end]), path[end + 1 :])) is not None:
            return value
    return None


def unwrapped_id(content: Any) -> Any:
    """The string in an ObjectId or an integer of MongoDB's Extended JSON. Other values are returned as they are.

    >>> unwrapped_id({"$oid": "65a1"}), unwrapped_id({"$numberLong": "7"}), unwrapped_id(7)
    ('65a1', '7', 7)
    """
    if isinstance(content, dict) and len(content) == 1:
        ((name, text),) = content.items()
        if name in MONGODB_IDS and isinstance(text, str):
            return text
    return content


def items_of(content: Any) -> list[Any]:
    return content if isinstance(content, list) else [content]


def exact_fields(row: Row) -> Any:
    try:
        return EXACT_DECODER.decode(row.value.decode())
    except (ArithmeticError, ValueError, RecursionError) as error:
        raise RowError("it has a number that is out of range, or is nested too deeply") from error


def object_advice(row: Row, path: str, content: object) -> str:
    """What to do if a field that should have a value has an object."""
    if not isinstance(content, dict) or not content:
        return ""
    if "0" in content and all(isinstance(each, dict) for each in row.fields.values()):
        return '; if pandas wrote the file, use to_json(orient="records")'
    return f"; name a field in it, such as {quoted_names([f'{path}.{next(iter(content))}'])}"


def nested_rows_advice(row: Row, path: str) -> str:
    """What to do if the file is one object around the rows, as many web services answer."""
    for name, content in row.fields.items():
        if isinstance(content, list) and content and field_at(content[:1], path) is not None:
            return f"; if the rows are in {quoted_names([name])}, import the output of `jq .{name}`"
    if row.fields.keys() >= {"columns", "data"}:
        return '; if pandas wrote the file, use to_json(orient="records")'
    return ""
