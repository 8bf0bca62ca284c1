"""Suspends RocksDB's own compactions while the device has no room for them.

A compaction writes its tables before it deletes the old ones, and RocksDB does not look at the free space first. On a
nearly full device it would use up the disk reserve, and the next write to the WAL would stop the node.
"""

import os
import shutil
import zlib
from contextlib import suppress

from rocksdict import Rdict

from ..engine import CompactionSpace
from .options import MIB, RocksdbConfig

SPARE_BYTES = 2 * MIB
"""A compaction leaves this much of the device free, for the WAL."""

MEMTABLE_BYTES_MIN = 3 * MIB // 2
"""A memtable grows in blocks of 1 MiB. With less, every sync would write a table."""

LEVEL_MULTIPLIER = 10
"""RocksDB's default ratio between the target sizes of two levels."""

USUAL_MEMTABLES = 5
"""At rest, level 0 has up to three flushed memtables, and the active one counts twice."""

AMPLE_FACTOR = 4
"""With this many times the space that compactions need, an exact figure is not worth listing the files."""

BLOCK_BYTES = 4096
"""RocksDB compresses rows in blocks of about this size."""

BLOCK_OVERHEAD_BYTES = 32
"""The space for a block's checksum and its entry in the index."""


def table_bytes_of(block: bytes | bytearray) -> int:
    """A cautious estimate of a block's compressed size. The existing tables are no guide, as they are mostly garbage.

    rocksdict does not expose Snappy. Deflate with fixed codes works alike, but finds shorter and longer matches.
    """
    deflate = zlib.compressobj(level=1, strategy=zlib.Z_FIXED)
    deflated_bytes = len(deflate.compress(block)) + len(deflate.flush())
    return min(len(block), deflated_bytes * 3 // 2 + len(block) // 16) + BLOCK_OVERHEAD_BYTES


def number_of(database: Rdict, name: str) -> int:
    """A property of RocksDB."""
    number = database.property_value(f"rocksdb.{name}")
    assert number is not None, "every RocksDB has this property"
    return int(number)


def level_sizes(database: Rdict) -> list[int]:
    """The size of each level in bytes, rounded to MiB."""
    statistics = database.property_value("rocksdb.levelstats")
    assert statistics is not None, "every RocksDB has this property"
    return [int(line.split()[2]) * MIB for line in statistics.splitlines()[2:]]


def first_merge_bytes(sizes: list[int], base_level: int, base_level_bytes: int) -> int:
    """The size of level 0 and the first sorted level. RocksDB merges them whole, whatever its limit.

    RocksDB chooses that base level by the size of the largest level. If that is not the last one, it may shrink to
    half as it drains, and the next level can suddenly become the base. Then it counts too.

    >>> [first_merge_bytes([5, 0, 0, 0, 10, *last], 4, 64) for last in [(100, 1000), (700, 300), (4000, 300)]]
    [15, 715, 15]
    """
    merged = sizes[0] + sizes[base_level]
    levels_below_next = len(sizes) - base_level - 2
    largest = max(sizes[-1], max(sizes[1:]) // 2)
    if levels_below_next > 0 and largest <= base_level_bytes * LEVEL_MULTIPLIER**levels_below_next:
        merged += sizes[base_level + 1]
    return merged


class CompactionRoom:
    """Compares the free space with what compactions need, and suspends or resumes them.

    The methods take microseconds, except `switch` and `space`. They raise the errors of rocksdict, and OSError.
    """

    def __init__(self, *, database: Rdict, config: RocksdbConfig, is_suspended: bool) -> None:
        self._database = database
        self._config = config
        self.is_suspended = is_suspended

    def free_bytes(self) -> int:
        """What a compaction may write."""
        return shutil.disk_usage(self._database.path()).free - SPARE_BYTES

    def is_enough(self) -> bool:
        return self.needed_bytes() <= self.free_bytes()

    def space(self) -> CompactionSpace:
        config = self._config
        usual = config.compaction_bytes + config.table_bytes + USUAL_MEMTABLES * config.write_buffer_bytes
        is_running = number_of(self._database, "num-running-compactions") > 0
        needed, free = self.needed_bytes(), self.free_bytes()
        if is_running and needed > usual and free < AMPLE_FACTOR * needed:
            needed -= self._unfinished_bytes()
        missing = 0 if is_running else max(0, needed - free)
        return CompactionSpace(usual_bytes=usual, extra_bytes=max(0, needed - usual), missing_bytes=missing)

    def _unfinished_bytes(self) -> int:
        """What running compactions have written. The free space lacks it only until they end."""
        on_disk = 0
        with os.scandir(self._database.path()) as files:
            for file in files:
                if file.name.endswith(".sst"):
                    with suppress(FileNotFoundError):  # a compaction has just deleted it
                        on_disk += file.stat().st_size
        return max(0, on_disk - number_of(self._database, "total-sst-files-size"))

    def needed_bytes(self, dropped_bytes: int = 0) -> int:
        """The space for any one compaction, if all of them together drop only this much, and for a flush beside it."""
        database, config = self._database, self._config
        unsorted = number_of(database, "num-files-at-level0") * config.write_buffer_bytes
        merged = first_merge_bytes(level_sizes(database), number_of(database, "base-level"), config.base_level_bytes)
        largest = max(unsorted + config.compaction_bytes, merged) + config.table_bytes
        tables = min(largest, max(0, number_of(database, "live-sst-files-size") - dropped_bytes))
        return tables + 2 * number_of(database, "cur-size-all-mem-tables")

    def is_flush_due(self, memtable_bytes: int) -> bool:
        """Whether to flush. The table is written before the WAL is deleted, so it comes early, or waits for room."""
        if memtable_bytes < min(self._config.write_buffer_bytes, MEMTABLE_BYTES_MIN):
            return False
        free = self.free_bytes()
        fits = memtable_bytes <= max(MEMTABLE_BYTES_MIN + MIB, free)
        return fits and memtable_bytes >= min(self._config.write_buffer_bytes, free // 4)

    def needs_switch(self) -> bool:
        return self.is_enough() == self.is_suspended  # suspended despite room, or running without it

    def switch(self) -> None:
        """Suspend or resume. RocksDB writes a new OPTIONS file for it."""
        self.is_suspended = not self.is_suspended
        self._database.set_options({"disable_auto_compactions": str(self.is_suspended).lower()})
