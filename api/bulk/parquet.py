"""Reads and writes Parquet files with pyarrow, which is an extra. See docs/guide/import-and-export.md.

A Parquet file can't be continued after a crash, because its index is at its end. An export therefore appends Arrow
record batches to its partial file, and converts them when it has all records.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import tzinfo
from functools import partial
from typing import Any, BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from ...core.language.documents.json_forms import index_value_json
from ..limits import MIB
from .headers import check_required, column_names, warn_of_repeated_names
from .layout import TEXT, FileLayout
from .parquet_cells import has_infinity, int96_cells
from .parquet_sizes import rows_per_read
from .record_fields import ENCODER, ExportPage, exported_record
from .rows import BadRow, ImportWarnings, NewRecord, Row, RowError, quoted_names

INDEX_ENTRY = pa.struct([("name", pa.string()), ("type", pa.string()), ("value", pa.string())])
SCHEMA = pa.schema(
    [
        ("key", pa.binary()),
        ("value", pa.binary()),
        ("indexes", pa.list_(INDEX_ENTRY)),
        ("ttl_s", pa.float64()),
        ("expires_at", pa.string()),
    ]
)

ROW_GROUP_BYTES = 16 * MIB
"""Larger row groups need more memory. Smaller ones make the index at the end of the file larger."""

UNREADABLE_COLUMN = re.compile(r"field_id=\S+ (.*) \((Interval|Variant)(?:\(\d+\))?\)(?:;| \{)$", re.MULTILINE)
"""A line of the printed schema with a type that pyarrow gives as its encoding. Nothing else shows a group's type."""

READ_ERRORS = (pa.ArrowException, OSError, ValueError, OverflowError, LookupError)
"""pyarrow reports damage in many ways, also by values that Python can't represent."""


def arrow_batch(page: ExportPage) -> bytes:
    """The records as one message of Arrow's streaming format."""
    records = page.records
    columns = [
        [record.key for record in records],
        [record.value for record in records],
        [[index_entry(name, each) for name, values in record.indexes.items() for each in values] for record in records],
        [record.ttl_s for record in records],
        list(map(page.expiry_of, records)),
    ]
    return bytes(pa.record_batch(columns, schema=SCHEMA).serialize())


def index_entry(name: str, value: bytes) -> tuple[str, str, str]:
    field = index_value_json(value)
    return (name, TEXT, field) if isinstance(field, str) else (name, *field.popitem())


def write_parquet(batches: BinaryIO, target: BinaryIO) -> None:
    """Convert the results of `arrow_batch`. Raises OSError."""
    options = {"compression": "zstd", "use_dictionary": False, "write_statistics": False, "write_page_checksum": True}
    writer = pq.ParquetWriter(target, SCHEMA, **options)
    group, size = [], 0
    try:
        for message in pa.ipc.MessageReader.open_stream(batches):
            group.append(pa.ipc.read_record_batch(message, SCHEMA))
            size += message.body.size
            if size >= ROW_GROUP_BYTES:
                writer.write_table(pa.Table.from_batches(group))
                group, size = [], 0
        if group:
            writer.write_table(pa.Table.from_batches(group))
    except pa.ArrowInvalid as error:
        raise OSError(f"the partial file is damaged: {error}") from error
    finally:
        writer.close()


def parquet_rows(source: BinaryIO, layout: FileLayout, warnings: ImportWarnings) -> Iterator[Row | BadRow]:
    """The rows of any schema, as JSON. Raises RowError."""
    for number, fields, zones in parquet_fields(source, layout, warnings, int96_cells):
        value = ENCODER.encode(fields)  # it writes an infinity as null
        if b"null" in value and (names := [name for name, cell in fields.items() if has_infinity(cell)]):
            advice = "write the file with null in its place, or with that column cast to text"
            yield BadRow(number, f"column {quoted_names(names[:1])} has an infinity, which JSON lacks: {advice}")
        else:
            yield Row(number, fields, value, zones)


def exported_parquet_records(
    source: BinaryIO, layout: FileLayout, warnings: ImportWarnings
) -> Iterator[NewRecord | BadRow]:
    """The records of a file with SCHEMA. Raises RowError."""
    for number, fields, _ in parquet_fields(source, layout, warnings, lambda column, _: column.to_pylist()):
        entries = fields.get("indexes") or []
        indexes: dict[str, list[object]] = {}
        for entry in entries if isinstance(entries, list) else [None]:
            match entry:
                case {"name": str(name), "type": str(kind), "value": str(text)}:
                    indexes.setdefault(name, []).append(text if kind == TEXT else {kind: text})
                case _:
                    yield BadRow(number, "'indexes' is not a list of entries with a name, a type and a value")
                    break
        else:
            yield exported_record(number, {**fields, "indexes": indexes})


def zones_in(fields: Iterable[Any], base: str = "") -> Iterator[tuple[str, tzinfo]]:
    """The path and the zone of each column or member with times. A zone that this machine does not know is left out."""
    for each in fields:
        if pa.types.is_struct(each.type):
            yield from zones_in(each.type, f"{base}{each.name}.")
        elif pa.types.is_timestamp(each.type) and each.type.tz:
            with suppress(*READ_ERRORS):
                yield base + each.name, pa.scalar(0, pa.timestamp("s", each.type.tz)).as_py().tzinfo


def parquet_fields(
    source: BinaryIO, layout: FileLayout, warnings: ImportWarnings, cells_of: Callable[[Any, Any], list[Any]]
) -> Iterator[tuple[int, dict[str, Any], dict[str, tzinfo]]]:
    """The number of each row, from 1, its cells and `key_zones`. Raises RowError for damage, or for a missing column.

    `cells_of` gets a part of a column twice: with times of the type INT96 in microseconds, and in nanoseconds.
    """
    number = 0
    try:
        opened = partial(pq.ParquetFile, source, buffer_size=MIB, pre_buffer=False, page_checksum_verification=True)
        file = opened(coerce_int96_timestamp_unit="us")
        has_int96 = any(file.schema.column(place).physical_type == "INT96" for place in range(len(file.schema)))
        files = [file, opened(metadata=file.metadata)] if has_int96 else [file]
        if unreadable := UNREADABLE_COLUMN.search(str(file.schema)):
            problem = f"the column {quoted_names([unreadable[1]])} has the type {unreadable[2].upper()}"
            raise RowError(f"{problem}, which can't be imported: write the file with that column cast to text")
        header = file.schema_arrow.names
        check_required(header, layout.required_columns)
        names = header if len(set(header)) == len(header) else column_names(header)
        warn_of_repeated_names(header, names, warnings)
        zones = {path: zone for path, zone in zones_in(file.schema_arrow) if path in layout.keys}
        for group in range(file.num_row_groups):
            rows = rows_per_read(file, group, source, number + 1)
            readers = [each.iter_batches(rows, row_groups=[group], use_threads=False) for each in files]
            for batches in zip(*readers, strict=True):
                for cells in zip(*map(cells_of, batches[0].columns, batches[-1].columns), strict=True):
                    number += 1
                    yield number, dict(zip(names, cells, strict=False)), zones
    except RowError:
        raise
    except READ_ERRORS as error:
        where = f" after row {number}" if number else ""
        raise RowError(f"the file can't be read as Parquet{where}: {str(error)[:200]!r}") from error
