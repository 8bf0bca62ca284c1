"""Reads and writes Parquet files with pyarrow, which is an extra. See docs/guide/import-and-export.md.

A Parquet file can't be continued after a crash, because its index is at its end. An export therefore appends Arrow
record batches to its partial file, and converts them when it has all records.
"""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from datetime import date, time
from math import isfinite
from typing import Any, BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from ....api.client import Record
from ....api.json_forms import json_bytes
from ....api.limits import MIB
from .record_fields import ENCODER, exported_record, index_value_field
from .rows import BadRow, NewRecord, Row, RowError, check_field_names

TEXT = "text"
"""The type of an index value that is a string in JSON."""

INDEX_ENTRY = pa.struct([("name", pa.string()), ("type", pa.string()), ("value", pa.string())])
SCHEMA = pa.schema(
    [("key", pa.binary()), ("value", pa.binary()), ("indexes", pa.list_(INDEX_ENTRY)), ("ttl_s", pa.float64())]
)

ROW_GROUP_BYTES = 16 * MIB
"""Larger row groups need more memory. Smaller ones make the index at the end of the file larger."""

READ_ROWS_MAX = 256
READ_BYTES_MAX = 4 * MIB
"""How much is converted to Python objects at a time. The size is estimated from the mean of a row group."""

EXPANDED_BYTES_MAX = 64 * MIB
"""How much one read may take if each of its cells repeats the largest value of its column."""

COMPRESSION_RATIO_MAX = 1_000
"""A column that is larger than EXPANDED_BYTES_MAX in a row group may be compressed by this factor."""

CELL_BYTES = 8

READ_ERRORS = (pa.ArrowException, OSError, ValueError, OverflowError, LookupError)
"""pyarrow reports damage in many ways, also by values that Python can't represent."""


def arrow_batch(records: Sequence[Record]) -> bytes:
    """The records as one message of Arrow's streaming format."""
    columns = [
        [record.key for record in records],
        [record.value for record in records],
        [[index_entry(name, each) for name, values in record.indexes.items() for each in values] for record in records],
        [record.ttl_s for record in records],
    ]
    return bytes(pa.record_batch(columns, schema=SCHEMA).serialize())


def index_entry(name: str, value: bytes) -> tuple[str, str, str]:
    field = index_value_field(value)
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


def parquet_fields(source: BinaryIO, required: Sequence[str]) -> Iterator[tuple[int, dict[str, Any]]]:
    """The number of each row, from 1, and its cells. Raises RowError for damage, or if a `required` one is missing."""
    number = 0
    with ExitStack() as stack:
        try:
            if not source.seekable():
                shutil.copyfileobj(source, source := stack.enter_context(tempfile.TemporaryFile()))
            file = pq.ParquetFile(source, buffer_size=MIB, pre_buffer=False, page_checksum_verification=True)
            check_field_names(file.schema_arrow.names, required)
            for group in range(file.num_row_groups):
                rows = rows_per_read(file.metadata.row_group(group), source, number + 1)
                for batch in file.iter_batches(rows, row_groups=[group], use_threads=False):
                    for fields in without_nanoseconds(batch).to_pylist():
                        number += 1
                        yield number, fields
        except RowError:
            raise
        except READ_ERRORS as error:
            where = f" after row {number}" if number else ""
            raise RowError(f"the file can't be read as Parquet{where}: {str(error)[:200]!r}") from error


def rows_per_read(group: Any, source: BinaryIO, first_row: int) -> int:
    """How many rows of a row group to decode at a time. Raises RowError if its sizes show that even one is too many.

    The stored size is no bound: a dictionary, or a shared prefix, stores a value once for any number of cells.
    """
    mean_bytes = worst_bytes = 0
    for column in map(group.column, range(group.num_columns)):
        size, cells = column.total_uncompressed_size, -(-column.num_values // max(1, group.num_rows))
        mean_bytes += size // max(1, group.num_rows) + cells * CELL_BYTES
        is_inflated = size > max(EXPANDED_BYTES_MAX, COMPRESSION_RATIO_MAX * column.total_compressed_size)
        if is_inflated or mean_bytes > EXPANDED_BYTES_MAX:
            raise RowError(
                f"from row {first_row} on, column {column.path_in_schema[:100]!r} unpacks to too much memory: remove "
                "its largest values, or write the file with smaller row groups"
            )
        if "DELTA_BYTE_ARRAY" in column.encodings:
            worst_bytes += cells * size
        elif column.has_dictionary_page and column.physical_type.endswith("BYTE_ARRAY"):
            worst_bytes += cells * page_bytes(source, column.dictionary_page_offset)
    return max(1, min(READ_ROWS_MAX, READ_BYTES_MAX // max(1, mean_bytes), EXPANDED_BYTES_MAX // max(1, worst_bytes)))


def page_bytes(source: BinaryIO, offset: int) -> int:
    """The uncompressed size of a page, which pyarrow does not tell.

    It is the second field of the page's header, a zigzag varint of Thrift's compact protocol, after three bytes.
    """
    source.seek(offset + 3)
    number = 0
    for position, byte in enumerate(source.read(5)):
        number |= (byte & 0x7F) << 7 * position
        if byte < 0x80:
            break
    return number >> 1


def without_nanoseconds(batch: Any) -> Any:
    """Convert the columns with nanoseconds, which Python's types don't have, to text."""
    columns = [each.cast(pa.string()) if getattr(each.type, "unit", "") == "ns" else each for each in batch.columns]
    return pa.record_batch(columns, names=batch.schema.names)


def exported_parquet_record(number: int, fields: dict[str, Any]) -> NewRecord | BadRow:
    """The record in a row of SCHEMA."""
    entries = fields.get("indexes") or []
    indexes: dict[str, list[object]] = {}
    for entry in entries if isinstance(entries, list) else [None]:
        match entry:
            case {"name": str(name), "type": str(kind), "value": str(text)}:
                indexes.setdefault(name, []).append(text if kind == TEXT else {kind: text})
            case _:
                return BadRow(number, "'indexes' is not a list of entries with a name, a type and a value")
    return exported_record(number, {**fields, "indexes": indexes})


def parquet_row(number: int, cells: dict[str, Any]) -> Row:
    """A row of any schema, as JSON."""
    fields = json_cell(cells)
    return Row(number, fields, ENCODER.encode(fields))


def json_cell(cell: object) -> Any:
    """What JSON has for a cell. Types that it does not have become text.

    >>> json_cell({"day": date(2026, 1, 31), "list": [b"a", float("nan")]})
    {'day': '2026-01-31', 'list': ['a', None]}
    """
    match cell:
        case str() | int() | None:
            return cell
        case float():
            return cell if isfinite(cell) else None
        case bytes():
            return json_bytes(cell)
        case dict():
            return {name: json_cell(each) for name, each in cell.items()}
        case list() | tuple():
            return [json_cell(each) for each in cell]
        case date() | time():
            return cell.isoformat()
        case _:
            return str(cell)
