"""Turns a file of any format into the records of an import."""

import shutil
import tempfile
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import BinaryIO

from .csv_rows import CsvTable
from .formats import Format
from .json_rows import json_rows
from .layout import FileLayout
from .record_fields import NOT_AN_EXPORT, exported_csv_record, exported_record
from .rows import NUMBERING_ADVICE, BadRow, FieldMissing, ImportWarnings, NewRecord, Row, RowError
from .table_records import TableRecords
from .text_lines import TextLines


def records_of(
    source: BinaryIO, layout: FileLayout, warnings: ImportWarnings
) -> Generator[NewRecord | BadRow, None, None]:
    """The record, or the problem, of each row. Raises RowError if the rest of the file can't be read."""
    try:
        if layout.form is Format.PARQUET and not layout.is_table:
            from .parquet import exported_parquet_records

            with seekable(source) as file:
                yield from exported_parquet_records(file, layout, warnings)
            return
        table = TableRecords(layout, warnings)
        exported = (
            exported_csv_record if layout.form is Format.CSV else lambda row: exported_record(row.line, row.fields)
        )
        with rows_of(source, layout, warnings) as rows:
            # A bad row has a number too, so that mending it changes no other key.
            for number, row in enumerate(table.columns.surveyed(rows), 1):
                if isinstance(row, BadRow):
                    yield row
                else:
                    yield table.record_of(row, number) if layout.is_table else exported(row)
        table.warn_at_end()
    except FieldMissing as error:
        if not layout.is_table:
            raise RowError(f"{error}; {NOT_AN_EXPORT}") from error
        if error.name in layout.keys:
            raise RowError(f"{error}; {NUMBERING_ADVICE}") from error
        raise
    except OSError as error:
        raise RowError(f"the file can't be read: {error.strerror or error}") from error


@contextmanager
def rows_of(source: BinaryIO, layout: FileLayout, warnings: ImportWarnings) -> Iterator[Iterator[Row | BadRow]]:
    match layout.form:
        case Format.JSONL | Format.JSON:
            with TextLines(source, layout.encoding) as lines:
                yield json_rows(lines)
        case Format.CSV:
            with TextLines(source, layout.encoding) as lines:
                yield CsvTable(lines=lines, layout=layout, warnings=warnings).rows()
        case Format.PARQUET:
            from .parquet import parquet_rows

            with seekable(source) as file:
                yield parquet_rows(file, layout, warnings)
        case Format.XLSX:
            from .xlsx import xlsx_rows

            with seekable(source) as file:
                yield xlsx_rows(file, layout, warnings)


@contextmanager
def seekable(source: BinaryIO) -> Iterator[BinaryIO]:
    """The file, or a copy of a pipe: Parquet files and workbooks have their index at the end."""
    if source.seekable():
        yield source
        return
    with tempfile.TemporaryFile() as file:
        shutil.copyfileobj(source, file)
        file.seek(0)
        yield file
