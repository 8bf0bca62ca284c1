"""The child process that writes tables from a checkpoint of a RocksDB engine.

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
from typing import NamedTuple

from rocksdict import Rdict, SstFileWriter

from ringhold.core.host.system import now_s

from ..checksums import verify_rows
from ..engine import Row
from ..tables import TablePart
from .options import open_checkpoint, table_options
from .views import scan_forward

FRAME = Struct(">Id?I")
"""The length of an encoded part, and its `cpu_s`, `has_next_table` and `scans`."""

PART_BYTES_MAX = 256 * 1024
"""A part is as large as a chunk of rows, so that a slow link delivers it in the same time."""

ROWS_PER_SCAN = 1024
"""As in a chunk of rows, so that each full scan replaces at least one such chunk."""

EXPORT_S_MAX = 30.0
"""A table ends early on a slow link. Until it ends, its changed keys pile up and the checkpoint pins old files.
Lowering it: a saturated machine, where a child needs seconds to start, spends much of its time on starts."""


class TableOrder(NamedTuple):
    """The range of a checkpoint that the child process is to export. Keys are in hexadecimal."""

    checkpoint: str
    start: str
    end: str
    table_bytes: int
    reuse_s: float


class StreamedTable:
    """A table file that has no name, and whose bytes are dropped once they are read. RocksDB can't write to a pipe."""

    def __init__(self, scratch: str, start: bytes) -> None:
        self._writer = SstFileWriter(table_options(PART_BYTES_MAX))
        self._file, name = tempfile.mkstemp(dir=scratch)
        self._writer.open(name)
        os.unlink(name)
        self._unsent = b""
        self._last_key = start
        self._rows = self._row_bytes = self._value_bytes = 0
        self.sent_bytes = 0
        self.scans = 0

    def add(self, rows: list[Row]) -> Iterator[TablePart]:
        """Write the rows of a scan into the table, and yield the parts that are full. Raises Damaged."""
        keys, values = zip(*rows, strict=True)
        verify_rows(keys[0][0], values)
        deque(map(self._writer.__setitem__, keys, values), maxlen=0)  # a loop in C
        value_bytes = sum(map(len, values))
        self._rows += len(rows)
        self._value_bytes += value_bytes
        self._row_bytes += value_bytes + sum(map(len, keys))
        self._last_key = keys[-1]
        self.scans += 1
        yield from self._full_parts()

    def finish(self, *, ends_range: bool, has_next_table: bool) -> Iterator[TablePart]:
        if self.scans:  # RocksDB refuses to finish an empty table
            self._writer.finish()
        yield from self._full_parts()
        os.close(self._file)
        last = self._cut()
        yield last._replace(ends_table=True, ends_range=ends_range, has_next_table=has_next_table, scans=self.scans)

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
    began_at = now_s()
    table = StreamedTable(order.checkpoint, start)
    while rows := scan_forward(database, start, end, ROWS_PER_SCAN, PART_BYTES_MAX):
        age_s = now_s() - began_at
        if table.scans and (table.sent_bytes >= order.table_bytes or age_s >= EXPORT_S_MAX):
            has_next_table = age_s < min(order.reuse_s, EXPORT_S_MAX)
            yield from table.finish(ends_range=False, has_next_table=has_next_table)
            if not has_next_table:
                return
            table = StreamedTable(order.checkpoint, start)
        yield from table.add(rows)
        start = rows[-1][0] + b"\x00"
    yield from table.finish(ends_range=True, has_next_table=False)


def send(parts: Iterator[TablePart]) -> None:
    reported_s = 0.0
    for part in parts:
        encoded = part.encode()
        usage = resource.getrusage(resource.RUSAGE_SELF)
        cpu_s = usage.ru_utime + usage.ru_stime
        frame = FRAME.pack(len(encoded), cpu_s - reported_s, part.has_next_table, part.scans)
        sys.stdout.buffer.write(frame + encoded)
        sys.stdout.buffer.flush()
        reported_s = cpu_s


def main() -> None:
    order = TableOrder(*json.load(sys.stdin))
    send(parts_of(open_checkpoint(Path(order.checkpoint)), order))


if __name__ == "__main__":
    main()
