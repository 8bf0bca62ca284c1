"""Turns a file of any format into the records of an import."""

from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass
from typing import BinaryIO

from .formats import Format
from .record_fields import NOT_AN_EXPORT, REQUIRED_FIELDS, exported_csv_record, exported_record
from .rows import BadRow, FieldMissing, NewRecord, RowError, TextLines, csv_rows, json_rows, record_of


@dataclass(frozen=True, slots=True)
class FileLayout:
    """How to read a file. Without a `key` field it is an export. `encoding` is detected if it is None."""

    form: Format
    key: str | None = None
    indexes: Sequence[str] = ()
    encoding: str | None = None

    @property
    def required_fields(self) -> Sequence[str]:
        return REQUIRED_FIELDS if self.key is None else (self.key, *self.indexes)


def records_of(source: BinaryIO, layout: FileLayout) -> Generator[NewRecord | BadRow, None, None]:
    """The record, or the problem, of each row. Raises RowError if the rest of the file can't be read."""
    try:
        yield from (parquet_records if layout.form is Format.PARQUET else text_records)(source, layout)
    except FieldMissing as error:
        if layout.key is None:
            raise RowError(f"{error}; {NOT_AN_EXPORT}") from error
        raise
    except OSError as error:
        raise RowError(f"the file can't be read: {error.strerror or error}") from error


def text_records(source: BinaryIO, layout: FileLayout) -> Iterator[NewRecord | BadRow]:
    key, indexes, is_csv = layout.key, layout.indexes, layout.form is Format.CSV
    with TextLines(source, layout.encoding) as lines:
        for row in csv_rows(lines, layout.required_fields) if is_csv else json_rows(lines):
            if isinstance(row, BadRow):
                yield row
            elif key is not None:
                yield record_of(row, key, indexes, empty_is_missing=is_csv)
            else:
                yield exported_csv_record(row) if is_csv else exported_record(row.line, row.fields)


def parquet_records(source: BinaryIO, layout: FileLayout) -> Iterator[NewRecord | BadRow]:
    from .parquet import exported_parquet_record, parquet_fields, parquet_row

    for number, fields in parquet_fields(source, layout.required_fields):
        if layout.key is None:
            yield exported_parquet_record(number, fields)
        else:
            yield record_of(parquet_row(number, fields), layout.key, layout.indexes, empty_is_missing=False)
