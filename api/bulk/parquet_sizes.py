"""Decides how many rows of a Parquet file can be decoded at a time, before any of them is.

The stored size is no bound: a dictionary, or a shared prefix, stores a value once for any number of cells.
"""

import io
from contextlib import suppress
from typing import Any, BinaryIO

import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyarrow import types

from ..limits import MIB
from .parquet_cells import list_items
from .rows import RowError

READ_ROWS_MAX = 256
READ_BYTES_MAX = 4 * MIB
"""How much is converted to Python objects at a time. The size is estimated from the mean of a row group."""

EXPANDED_BYTES_MAX = 64 * MIB
"""How much one read may take if each of its cells repeats the largest value of its column."""

COMPRESSION_RATIO_MAX = 1_000
"""A column that is larger than EXPANDED_BYTES_MAX in a row group may be compressed by this factor."""

LIST_BYTES_MAX = 512 * MIB
"""The size above which that factor also limits a column of lists, at CELL_BYTES an item. One row may have them all."""

MEASURED_ROWS_MAX = 32_768
CELL_BYTES = 8


class PageRequested(Exception):
    """pyarrow has accepted the descriptions of all columns of a row group, and begins to read them."""


class FileWithoutPages(io.RawIOBase):
    """Stands for a file of this size, and ends a read before it has unpacked anything."""

    def __init__(self, size: int) -> None:
        self._size = size

    def readable(self) -> bool:
        return True

    def seek(self, _offset: int, _whence: int = 0, /) -> int:
        return self._size

    def read(self, _size: int = -1, /) -> bytes:
        raise PageRequested


def check_descriptions(source: BinaryIO, metadata: Any, group: int) -> None:
    """Check the column metadata of a row group by preparing a read. Raises OSError if it is damaged.

    pyarrow aborts the process if damaged metadata is asked for directly, and raises an error only in preparing a read.
    """
    pageless = FileWithoutPages(source.seek(0, io.SEEK_END))
    with suppress(PageRequested):
        file = pq.ParquetFile(pageless, metadata=metadata, buffer_size=MIB, pre_buffer=False)
        next(file.iter_batches(1, row_groups=[group], use_threads=False), None)


def rows_per_read(file: Any, number: int, source: BinaryIO, first_row: int) -> int:
    """How many rows of the row group with this number to decode at a time. Raises RowError if even one is too many."""
    check_descriptions(source, file.metadata, number)
    group, rows = file.metadata.row_group(number), READ_ROWS_MAX
    mean_bytes = worst_bytes = 0  # per row: on average, and if each cell repeats the largest value
    for place in range(group.num_columns):
        column, described = group.column(place), file.schema.column(place)
        # `cells` is the mean number of values in a row, rounded up.
        size, cells = column.total_uncompressed_size, -(-column.num_values // max(1, group.num_rows))
        cell_bytes = max(CELL_BYTES, described.length or 0)
        mean_bytes += size // max(1, group.num_rows) + cells * cell_bytes
        allowed = COMPRESSION_RATIO_MAX * column.total_compressed_size
        list_bytes = column.num_values * cell_bytes if described.max_repetition_level else 0
        is_inflated = size > max(EXPANDED_BYTES_MAX, allowed) or list_bytes > max(LIST_BYTES_MAX, allowed)
        if is_inflated or mean_bytes > EXPANDED_BYTES_MAX:
            rows = 0
        elif "DELTA_BYTE_ARRAY" in column.encodings:
            worst_bytes += cells * size
        elif column.has_dictionary_page and column.physical_type == "BYTE_ARRAY":
            dictionary_bytes = page_bytes(source, column.dictionary_page_offset)
            worst_bytes += cells * dictionary_bytes
            if list_bytes and column.num_values * dictionary_bytes > EXPANDED_BYTES_MAX:
                measured_rows = min(MEASURED_ROWS_MAX, EXPANDED_BYTES_MAX // max(1, mean_bytes))
                rows = min(rows, measure_lists(source, file.metadata, number, place, measured_rows))
        if not rows:
            raise RowError(
                f"from row {first_row} on, column {column.path_in_schema[:100]!r} unpacks to too much memory: remove "
                "its largest values, or write the file with smaller row groups"
            )
    return max(1, min(rows, READ_BYTES_MAX // max(1, mean_bytes), EXPANDED_BYTES_MAX // max(1, worst_bytes)))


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


def measure_lists(source: BinaryIO, metadata: Any, group: int, column: int, rows: int) -> int:
    """How many rows of a column of lists fit into one read, wherever its longest lists are. 0 if one row does not.

    The column is read as positions in its dictionary, which expands no value.
    """
    path = metadata.schema.column(column).path
    options = {"buffer_size": MIB, "pre_buffer": False, "arrow_extensions_enabled": False}
    file = pq.ParquetFile(source, metadata=metadata, read_dictionary=range(metadata.num_columns), **options)
    batches = file.iter_batches(rows, row_groups=[group], columns=[path], use_threads=False)
    return min((fitting_rows(array) for batch in batches for array in batch.columns), default=READ_ROWS_MAX)


def fitting_rows(array: Any) -> int:
    """The rows of an array that one read can take, found by halving it. 0 if a single row is too large."""
    if expanded_bytes(array) <= EXPANDED_BYTES_MAX:
        return READ_ROWS_MAX
    half = len(array) // 2
    first = half and fitting_rows(array[:half])
    return first and min(half, first, fitting_rows(array[half:]))


def expanded_bytes(array: Any) -> int:
    """The size of the values that an array takes from dictionaries."""
    if types.is_dictionary(array.type):
        return pc.sum(pc.binary_length(array.dictionary).take(array.indices)).as_py() or 0
    if types.is_struct(array.type):
        return sum(map(expanded_bytes, array.flatten()))
    return expanded_bytes(list_items(array)[0]) if types.is_nested(array.type) else 0
