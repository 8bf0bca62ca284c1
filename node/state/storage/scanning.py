"""Iterates over all rows of a range with only one slice of them in memory."""

from collections.abc import Iterator

from .engine import Reader, Row

ROWS_PER_SCAN = 256
BYTES_PER_SCAN = 1024 * 1024


def scan_all(reader: Reader, start: bytes, end: bytes) -> Iterator[Row]:
    """Yield the rows with start <= key < end in ascending order. Includes rows written ahead of the current slice."""
    while start < end and (rows := reader.scan(start, end, limit=ROWS_PER_SCAN, bytes_max=BYTES_PER_SCAN)):
        yield from rows
        start = rows[-1][0] + b"\x00"
