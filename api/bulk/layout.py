"""The options of an import that say how to read a file and how its rows become records."""

import io
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple, Self, TypeAlias
from zoneinfo import ZoneInfo

from ...core.language.documents.json_forms import TypeName
from .cell_types import ColumnType
from .errors import InvalidOptions
from .formats import ExtendedJson, Format, Quotes, format_of

EXPORT_FIELDS = ("key", "value")
"""The fields that each row of an export has."""

TEXT = "text"
"""The type of an index value that is a string in JSON."""

TAB_NAMES = ("tab", r"\t")
"""What `--delimiter` accepts for a tab, which is hard to type in a shell."""

Spellings: TypeAlias = Sequence[str]
"""The names under which a file may have a field. Messages show the first."""


class IndexedField(NamedTuple):
    """An `argument` of `--index`: a `path` and its type, which is None for text."""

    argument: str
    path: str
    kind: TypeName | None

    @classmethod
    def parse(cls, argument: str) -> Self:
        """A colon is a part of the path unless a type follows it.

        >>> IndexedField.parse("price:number").path, IndexedField.parse("dc:title").path
        ('price', 'dc:title')
        """
        path, _, kind = argument.rpartition(":")
        if not path or kind not in (TEXT, *TypeName):
            return cls(argument, argument, None)
        return cls(argument, path, None if kind == TEXT else TypeName(kind))


@dataclass(frozen=True, slots=True)
class FileLayout:
    """How to read a file. Without `keys` or `number_rows` it is an export, which is stored as it is.

    With `keys`, the value of each record is its row as JSON, and its key is `prefix` and these fields, joined with `/`.
    With `number_rows`, the key is `prefix` and the number of the row.
    Each of the `indexes` is `FIELD` or `FIELD:TYPE`. A field may be a dotted path. `trim` removes spaces around cells,
    `decimal_comma` reads numbers as 1.234,5 and `decimal_point` as 1,234.5. `time_zone` is for naive datetimes.

    Cells of CSV are text, unless `types` has `COLUMN:TYPE` or `COLUMN:TYPE:FORMAT` for their column, or `infer_types`
    finds numbers or booleans in it. Cells that equal one of the `nulls` are null.

    `delimiter` is the character between the cells of CSV. `columns` are the names for a CSV file or a sheet that has no
    header, so that its first row is imported too. `header_line` is the number of the header's line, from 1.

    A file with the objects of MongoDB's Extended JSON needs `extended_json`: "convert" for plain JSON, or "keep".

    What is None follows from the file, or the import is refused. An import is resumed only with the same layout.
    """

    form: Format | None = None
    keys: Sequence[str] = ()
    indexes: Sequence[str] = ()
    encoding: str | None = None
    prefix: bytes = b""
    trim: bool = False
    quotes: Quotes | None = None
    sheet: str | None = None
    decimal_comma: bool = False
    time_zone: str | None = None
    types: Sequence[str] = ()
    infer_types: bool = False
    nulls: Sequence[str] = ()
    number_rows: bool = False
    decimal_point: bool = False
    delimiter: str | None = None
    columns: Sequence[str] = ()
    header_line: int | None = None
    extended_json: ExtendedJson | Literal["convert", "keep"] | None = None

    def checked(self, file: str) -> Self:
        """The layout with the format of `file`. Raises InvalidOptions if an option is invalid or has no effect."""
        form = format_of(file, self.form)
        if isinstance(self.keys, str) or isinstance(self.indexes, str) or type(self.prefix) is not bytes:
            raise InvalidOptions("`keys` and `indexes` are lists of fields, and `prefix` is bytes")
        types, nulls = self._checked_types(form)
        self._check_keys(form)
        self._check_header_line(form)
        if self.decimal_comma and self.decimal_point:
            raise InvalidOptions("give either --decimal-comma or --decimal-point")
        if self.quotes and form is not Format.CSV:
            raise InvalidOptions("--quotes is for CSV files")
        if self.sheet is not None and form is not Format.XLSX:
            raise InvalidOptions("--sheet is for xlsx files")
        if self.extended_json not in (None, *ExtendedJson):
            raise InvalidOptions(f"--extended-json is convert or keep, not {self.extended_json!r}")
        if self.extended_json and form in (Format.CSV, Format.XLSX):
            raise InvalidOptions("--extended-json is for JSON and Parquet files")
        try:
            io.TextIOWrapper(io.BytesIO(), self.encoding or "utf-8").close()
        except LookupError as error:
            raise InvalidOptions(f"unknown encoding: {self.encoding}") from error
        try:
            if self.time_zone:
                ZoneInfo(self.time_zone)
        except (LookupError, ValueError, OSError) as error:
            advice = "write a name like UTC or Europe/Paris"
            raise InvalidOptions(f"unknown time zone {self.time_zone}: {advice}") from error
        keys, indexes = list(dict.fromkeys(self.keys)), list(dict.fromkeys(self.indexes))
        quotes = self.quotes and Quotes(self.quotes)
        checked = replace(self, form=form, keys=keys, indexes=indexes, quotes=quotes, types=types, nulls=nulls)
        checked = replace(checked, extended_json=self.extended_json and ExtendedJson(self.extended_json))
        return replace(checked, delimiter=self._checked_delimiter(form), columns=self._checked_columns(form))

    def _checked_delimiter(self, form: Format) -> str | None:
        if self.delimiter is None:
            return None
        if form is not Format.CSV:
            raise only_for_csv("--delimiter", form)
        delimiter = "\t" if self.delimiter in TAB_NAMES else self.delimiter
        if not isinstance(delimiter, str) or len(delimiter) != 1 or delimiter in '"\r\n':
            raise InvalidOptions("--delimiter is `tab`, or one character that is neither a quote nor a line end")
        return delimiter

    def _checked_columns(self, form: Format) -> tuple[str, ...]:
        columns = tuple(self.columns)
        if isinstance(self.columns, str | set | frozenset) or not all(isinstance(name, str) for name in columns):
            raise InvalidOptions("`columns` is a list of names")
        if columns and form not in (Format.CSV, Format.XLSX):
            raise only_for_csv("--columns", form)
        if "" in columns:
            raise InvalidOptions("--columns has an empty name: name each column of the file")
        for name in (name for name, count in Counter(columns).items() if count > 1):
            raise InvalidOptions(f"--columns has {name!r} more than once")
        return columns

    def _check_header_line(self, form: Format) -> None:
        if self.header_line is None:
            return
        if form not in (Format.CSV, Format.XLSX):
            raise only_for_csv("--header-line", form)
        if type(self.header_line) is not int or self.header_line < 1:
            raise InvalidOptions("--header-line is the number of a line, from 1")
        if self.columns:
            raise InvalidOptions("--columns is for a file without a header: give it, or --header-line")

    def _check_keys(self, form: Format) -> None:
        if self.keys and self.number_rows:
            raise InvalidOptions("--number-rows is for a file without a key column: give it, or --key")
        for_tables = {
            **self._type_options,
            "--index": self.indexes,
            "--prefix": self.prefix,
            "--trim": self.trim,
            "--decimal-comma": self.decimal_comma,
            "--decimal-point": self.decimal_point,
            "--time-zone": self.time_zone,
            "--extended-json": self.extended_json,
            "a workbook": form is Format.XLSX,
        }
        for name in (name for name, is_given in for_tables.items() if is_given and not self.is_table):
            raise InvalidOptions(f"{name} needs --key or --number-rows: else FILE is an export and is stored as it is")

    def _checked_types(self, form: Format) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """The distinct types and null markers."""
        if isinstance(self.types, str) or isinstance(self.nulls, str):
            raise InvalidOptions("`types` and `nulls` are lists of strings")
        for name in (name for name, is_given in self._type_options.items() if is_given and form is not Format.CSV):
            raise only_for_csv(name, form)
        types, nulls = tuple(dict.fromkeys(self.types)), tuple(dict.fromkeys(self.nulls))
        columns = [ColumnType.parse(argument).column for argument in types]
        for column in (column for column in columns if columns.count(column) > 1):
            raise InvalidOptions(f"--type gives {column!r} more than one type")
        return types, nulls

    @property
    def is_table(self) -> bool:
        """Whether the file is any table, and not an export."""
        return bool(self.keys) or self.number_rows

    @property
    def _type_options(self) -> dict[str, object]:
        return {"--type": self.types, "--infer-types": self.infer_types, "--null": self.nulls}

    @property
    def required_columns(self) -> list[Spellings]:
        """The columns that a header must have. In Parquet a path may lead into a column."""
        # Each is a path, and the whole argument, which may itself name a column.
        paths = [(name, name) for name in (self.keys if self.is_table else EXPORT_FIELDS)]
        paths += [(IndexedField.parse(argument).path, argument) for argument in self.indexes]
        paths += [(column, column) for column, _, _ in map(ColumnType.parse, self.types)]
        if self.form is not Format.PARQUET:
            return list(paths)
        return [(path, whole, *(path[:at] for at, sign in enumerate(path) if sign == ".")) for path, whole in paths]


def only_for_csv(option: str, form: Format) -> InvalidOptions:
    return InvalidOptions(f"{option} is for CSV, and this is read as {form}; if it is CSV, add --format csv")
