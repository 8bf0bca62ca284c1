"""The child process that writes one table from the files of a running RocksDB engine.

It reads a TableOrder from stdin, and writes TableParts to stdout, each after a FRAME. The pipe paces it, and ends it
when the node is gone. See docs/internals/storage.md, "Table files".
"""

import json
import os
import resource
import sys
import tempfile
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from typing import NamedTuple, NoReturn

from rocksdict import Rdict, SstFileWriter

from ....api._internal.host.system import now_s
from ..engine import Row
from ..row_checks import verify_rows
from ..tables import TableFailed, TablePart
from .errors import ErrorTranslator
from .options import open_read_only, table_options
from .views import scan_forward

FRAME = Struct(">Id")
"""The length of an encoded part, and its `cpu_s`."""

PART_BYTES_MAX = 256 * 1024
"""As large as a chunk of rows, so that a slow link delivers it in the same time."""

ROWS_PER_SCAN = 1024

TABLE_S_MAX = 30.0
"""A table ends early on a slow link. Until it ends, its changed keys pile up and the process keeps old files open.
Lowering it: a saturated machine, where a child needs seconds to start, spends much of its time on starts."""


class TableOrder(NamedTuple):
    """Keys are in hexadecimal. `sequence` is RocksDB's number of the last write that the table must reflect."""

    database: str
    scratch: str
    start: str
    end: str
    sequence: int
    table_bytes: int


class StreamedTable:
    """A table file that has no name, and whose bytes are dropped once they are read. RocksDB can't write to a pipe."""

    def __init__(self, scratch: str, start: bytes) -> None:
        self._writer = SstFileWriter(table_options(PART_BYTES_MAX))
        Path(scratch).mkdir(exist_ok=True)
        self._file, name = tempfile.mkstemp(dir=scratch)
        self._writer.open(name)
        os.unlink(name)
        self._unsent = b""
        self._last_key = start
        self._rows = self._row_bytes = self._value_bytes = 0
        self.sent_bytes = 0
        self.has_rows = False

    def add(self, rows: list[Row]) -> Iterator[TablePart]:
        """Raises Damaged."""
        keys, values = zip(*rows, strict=True)
        verify_rows(keys[0][0], values)
        deque(map(self._writer.__setitem__, keys, values), maxlen=0)  # a loop in C
        value_bytes = sum(map(len, values))
        self._rows += len(rows)
        self._value_bytes += value_bytes
        self._row_bytes += value_bytes + sum(map(len, keys))
        self._last_key = keys[-1]
        self.has_rows = True
        yield from self._full_parts()

    def finish(self, *, ends_range: bool) -> Iterator[TablePart]:
        if self.has_rows:  # RocksDB refuses to finish an empty table
            self._writer.finish()
        yield from self._full_parts()
        yield self._cut()._replace(ends_table=True, ends_range=ends_range)

    def _full_parts(self) -> Iterator[TablePart]:
        while content := os.read(self._file, 4 * PART_BYTES_MAX):
            self._unsent += content
        if len(self._unsent) > PART_BYTES_MAX:
            os.ftruncate(self._file, 0)  # the writer and the reader keep their offsets, so the file becomes sparse
        while len(self._unsent) > PART_BYTES_MAX:
            yield self._cut()

    def _cut(self) -> TablePart:
        content, self._unsent = self._unsent[:PART_BYTES_MAX], self._unsent[PART_BYTES_MAX:]
        part = TablePart(
            offset=self.sent_bytes,
            rows=self._rows,
            row_bytes=self._row_bytes,
            value_bytes=self._value_bytes,
            ends_table=False,
            ends_range=False,
            last_key=self._last_key,
            content=content,
        )
        self.sent_bytes += len(content)
        self._rows = self._row_bytes = self._value_bytes = 0
        return part


def parts_of(database: Rdict, order: TableOrder) -> Iterator[TablePart]:
    start, end = bytes.fromhex(order.start), bytes.fromhex(order.end)
    table = StreamedTable(order.scratch, start)
    ends_at = now_s() + TABLE_S_MAX
    while not table.has_rows or (table.sent_bytes < order.table_bytes and now_s() < ends_at):
        try:
            with ErrorTranslator(TableFailed):
                rows = scan_forward(database, start, end, ROWS_PER_SCAN, PART_BYTES_MAX)
        except TableFailed:
            if not table.has_rows:
                raise
            break  # a compaction may have deleted a file; any other error recurs at the start of the next table
        if not rows:
            yield from table.finish(ends_range=True)
            return
        yield from table.add(rows)
        start = rows[-1][0] + b"\x00"
    yield from table.finish(ends_range=False)


def open_complete(order: TableOrder) -> Rdict:
    logs = list(Path(order.database).glob("*.log"))
    database = open_read_only(Path(order.database))
    # After a flush between reading the manifest and listing the WAL files, rows would be missing without an error.
    # Every earlier write is in one of `logs`, or in a table that the manifest had before its WAL file was deleted.
    if not all(log.exists() for log in logs) or database.latest_sequence_number() < order.sequence:
        raise TableFailed("the engine's files changed while they were being opened")
    return database


def send(parts: Iterator[TablePart]) -> None:
    reported_s = 0.0
    for part in parts:
        encoded = part.encode()
        usage = resource.getrusage(resource.RUSAGE_SELF)
        cpu_s = usage.ru_utime + usage.ru_stime
        sys.stdout.buffer.write(FRAME.pack(len(encoded), cpu_s - reported_s) + encoded)
        sys.stdout.buffer.flush()
        reported_s = cpu_s


def main() -> NoReturn:
    """Never closes the database: RocksDB might take the files that the node has created since for obsolete."""
    try:
        order = TableOrder(*json.load(sys.stdin))
        database = open_complete(order)
        send(parts_of(database, order))
    finally:
        error = sys.exception()
        try:
            if error is not None:
                os.write(sys.stderr.fileno(), repr(error).encode())
        finally:
            os._exit(error is not None)


if __name__ == "__main__":
    main()
