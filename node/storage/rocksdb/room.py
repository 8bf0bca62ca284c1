"""Suspends RocksDB's own compactions while the device has no room for them.

A compaction writes its tables before it deletes the old ones, and RocksDB does not look at the free space first. On a
nearly full device it would use up the disk reserve, and the next write to the WAL would stop the node.
"""

import shutil
import zlib

from rocksdict import Rdict

from .options import MIB, RocksdbConfig

SPARE_BYTES = 2 * MIB
"""A compaction leaves this much of the device free, for the WAL."""

MEMTABLE_BYTES_MIN = 3 * MIB // 2
"""A memtable grows in blocks of 1 MiB. With less, every sync would write a table."""

BLOCK_BYTES = 4096
"""RocksDB compresses rows in blocks of about this size."""

BLOCK_OVERHEAD_BYTES = 32
"""For its checksum and its entry in the index."""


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


def first_merge_bytes(database: Rdict) -> int:
    """The size of level 0 and the first sorted level, to the MiB. RocksDB merges them whole, whatever its limit."""
    statistics = database.property_value("rocksdb.levelstats")
    assert statistics is not None, "every RocksDB has this property"
    sizes_mib = [int(line.split()[2]) for line in statistics.splitlines()[2:]]
    return (sizes_mib[0] + sizes_mib[number_of(database, "base-level")]) * MIB


class CompactionRoom:
    """Its methods take microseconds, unless they suspend or resume. They raise the errors of rocksdict, and OSError."""

    def __init__(self, *, database: Rdict, config: RocksdbConfig, is_suspended: bool) -> None:
        self._database = database
        self._config = config
        self.is_suspended = is_suspended

    def free_bytes(self) -> int:
        """What a compaction may write."""
        return shutil.disk_usage(self._database.path()).free - SPARE_BYTES

    def is_enough(self) -> bool:
        """Whether any compaction fits, even if it finds nothing to drop, and a flush next to it."""
        database, config = self._database, self._config
        unsorted = number_of(database, "num-files-at-level0") * config.write_buffer_bytes
        largest = max(unsorted + config.compaction_bytes, first_merge_bytes(database)) + config.table_bytes
        tables = min(largest, number_of(database, "live-sst-files-size"))
        return tables + 2 * number_of(database, "cur-size-all-mem-tables") <= self.free_bytes()

    def is_flush_due(self, memtable_bytes: int) -> bool:
        """The table is written before the WAL is deleted, so a flush comes early, and waits if it does not fit."""
        if memtable_bytes < min(self._config.write_buffer_bytes, MEMTABLE_BYTES_MIN):
            return False
        free = self.free_bytes()
        fits = memtable_bytes <= max(MEMTABLE_BYTES_MIN + MIB, free)
        return fits and memtable_bytes >= min(self._config.write_buffer_bytes, free // 4)

    def needs_switch(self) -> bool:
        return self.is_enough() == self.is_suspended

    def switch(self) -> None:
        """Suspend or resume. RocksDB writes a new OPTIONS file for it."""
        self.is_suspended = not self.is_suspended
        self._database.set_options({"disable_auto_compactions": str(self.is_suspended).lower()})
