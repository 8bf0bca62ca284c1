"""Writes and reads the files of exports and imports in memory."""

import json
from collections.abc import Callable, Mapping, Sequence
from io import BytesIO
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import openpyxl

from ringhold import Record
from ringhold.api.bulk.exporting import encoding_of, write_stream
from ringhold.api.bulk.formats import Format
from ringhold.api.bulk.importing import records_of
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.record_fields import ExportPage
from ringhold.api.bulk.rows import BadRow, ImportWarnings, NewRecord


def exported(records: Sequence[Record], form: Format, read_at_ms: int = 0) -> bytes:
    """The content of an export."""
    write_stream([ExportPage(records, read_at_ms)], encoding_of(form, ""), file := BytesIO())
    return file.getvalue()


def imported(content: bytes, layout: FileLayout, warnings: list[str] | None = None) -> list[NewRecord | BadRow]:
    """What an import reads. Its warnings are appended to `warnings`. Raises RowError."""
    return list(records_of(BytesIO(content), layout, ImportWarnings(([] if warnings is None else warnings).append)))


def read_table(content: bytes, layout: FileLayout) -> tuple[list[Any], str]:
    """The parsed value of each record or the problem of its row, and the warnings, one on each line."""
    warnings: list[str] = []
    found = imported(content, layout, warnings)
    return [each.problem if isinstance(each, BadRow) else json.loads(each.value) for each in found], "\n".join(warnings)


def workbook(sheets: Mapping[str, Sequence[Sequence[object]]], formats: Mapping[str, str] | None = None) -> bytes:
    """An xlsx file with these rows in its sheets. `formats` are the number formats of cells in the last one."""
    book = openpyxl.Workbook()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    for cell, code in (formats or {}).items():
        sheet[cell].number_format = code
    book.save(file := BytesIO())
    return file.getvalue()


def repacked(content: bytes, change: Callable[[str, bytes], bytes]) -> bytes:
    """A ZIP archive in which each part is replaced by what `change` returns for its name and content."""
    with ZipFile(BytesIO(content)) as source, ZipFile(file := BytesIO(), "w", ZIP_DEFLATED) as target:
        for name in source.namelist():
            target.writestr(ZipInfo(name), change(name, source.read(name)), ZIP_DEFLATED)
    return file.getvalue()


def assert_read_back(records: Sequence[Record], form: Format) -> None:
    """An import reads exactly what an export has written."""
    found = imported(exported(records, form), FileLayout(form))
    assert [
        each if isinstance(each, BadRow) else (each.key, each.value, each.indexes, each.ttl_s) for each in found
    ] == [(each.key, each.value, each.indexes, each.ttl_s) for each in records]
    assert [each.expires_at_s for each in found] == [each.ttl_s for each in records]
