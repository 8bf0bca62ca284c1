"""Returns the space of deleted rows to the device, by compacting all tables while the RocksDB engine is idle.

RocksDB compacts only when writes fill a level, so without writes it keeps deleted rows forever. A *pass* rewrites the
store from its first key to its last, a few tables in each step. It begins when a tenth of the store is garbage, so it
writes at most about ten bytes for each deleted one. If that garbage is *short-lived* (in the key ranges SHORT_LIVED,
such as logs, outcomes and history, which every write passes through), the pass covers only those ranges.
See docs/internals/storage.md.
"""

import threading
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from typing import Any

from rocksdict import BottommostLevelCompaction, CompactOptions, Rdict
from rocksdict import WriteBatch as NativeBatch

from ringhold.node.base.runtime.clock import Clock

from .garbage import SHORT_LIVED, GarbageEstimate
from .options import MIB, RocksdbConfig
from .room import BLOCK_BYTES, CompactionRoom, number_of, table_bytes_of

GARBAGE_SHARE_MIN = 0.1
IDLE_BYTES_MAX = 4 * MIB
"""The engine is idle if less than this is written within `idle_s`. Without clients, each replica with a TTL still
writes its log time: up to 20 kB in that time."""

ROW_OVERHEAD_BYTES = 16
TOMBSTONE_BYTES = 32
LAST_LEVEL = 6
FLUSH_POLL_S = 0.0002


@dataclass(slots=True)
class CompactionPass:
    """A running pass: the garbage that it removes, the tables at its start, and the ranges left (None: open end)."""

    garbage_bytes: int
    short_lived_bytes: int
    old_tables: frozenset[str]
    ranges: list[tuple[bytes, bytes | None]]


class Reclaimer:
    """Decides when to compact, and does it. Its methods raise the errors of rocksdict, and OSError.

    The engine adds the size of each batch to `written_bytes`, and sets `is_stopped` before it aborts compactions.
    """

    def __init__(
        self,
        *,
        database: Rdict,
        config: RocksdbConfig,
        garbage: GarbageEstimate,
        room: CompactionRoom,
        write_lock: threading.Lock,
        clock: Clock,
    ) -> None:
        self.written_bytes = 0
        self.is_stopped = False
        self._database = database
        self._config = config
        self._garbage = garbage
        self._room = room
        self._write_lock = write_lock
        self._clock = clock
        self._pass: CompactionPass | None = None
        # `_waiting_since` is when the engine was last busy, or a step could not run: the next is due `idle_s` later.
        # `_counting_since` is when `written_bytes` was last reset, so that a trickle of writes never adds up to busy.
        self._waiting_since = self._counting_since = self._clock.now()

    def is_due(self) -> bool:
        """Whether the engine is idle and has enough garbage for a `step`. Takes microseconds."""
        now = self._clock.now()
        if self.written_bytes > IDLE_BYTES_MAX:
            self._waiting_since = now
        if self.written_bytes > IDLE_BYTES_MAX or now - self._counting_since >= self._config.idle_s:
            self.written_bytes, self._counting_since = 0, now
        if now - self._waiting_since < self._config.idle_s:
            return False
        return self._pass is not None or self._is_worthwhile(max(self._garbage.bytes, self._garbage.short_lived_bytes))

    def abandon_pass(self) -> None:
        """Forget the running pass, whose position may be the key of a deleted row. Not during a `step`."""
        self._pass = None

    def _is_worthwhile(self, garbage_bytes: int) -> bool:
        stored_bytes = number_of(self._database, "live-sst-files-size")
        return garbage_bytes >= max(self._config.garbage_bytes_min, GARBAGE_SHARE_MIN * stored_bytes)

    def _new_pass(self, old_tables: frozenset[str]) -> CompactionPass:
        garbage = self._garbage
        if self._is_worthwhile(garbage.bytes):
            return CompactionPass(garbage.bytes, garbage.short_lived_bytes, old_tables, [(b"", None)])
        return CompactionPass(0, garbage.short_lived_bytes, old_tables, list(SHORT_LIVED))

    def step(self) -> bool:
        """Compact the next tables of the pass. Blocks for seconds. Returns whether the next step can follow at once."""
        tables = self._database.live_files()
        if self.is_busy() or not self.has_room(tables):
            self._waiting_since = self._clock.now()
            return False
        if self._pass is None:
            self._pass = self._new_pass(frozenset(table["name"] for table in tables))
        current = self._pass
        start, end = current.ranges[0]
        ahead = [table for table in tables if table["level"] == LAST_LEVEL and table["end_key"] >= start]
        ahead = [table for table in ahead if end is None or table["start_key"] < end]
        ahead.sort(key=lambda table: table["end_key"])
        # An earlier step rewrites tables beyond its range if a table of a higher level spans them. Once is enough.
        is_old = not ahead or ahead[0]["name"] in current.old_tables
        # Take the next tables that are all old or all new, as many as one compaction may read.
        count = 1
        while count < min(len(ahead), self._config.compaction_bytes // self._config.table_bytes):
            if (ahead[count]["name"] in current.old_tables) != is_old:
                break
            count += 1
        last = ahead[count - 1]["end_key"] if count < len(ahead) else None
        options = CompactOptions()
        options.set_exclusive_manual_compaction(False)
        options.set_bottommost_level_compaction(
            BottommostLevelCompaction.force_optimized() if is_old else BottommostLevelCompaction.skip()
        )
        if not self.compact(start, end if last is None else last, options):
            self._waiting_since = self._clock.now()
            return False
        if last is not None:
            current.ranges[0] = last + b"\x00", end
            return True
        del current.ranges[0]
        if current.ranges:
            return True
        with self._write_lock:
            self._garbage.subtract(current.garbage_bytes, current.short_lived_bytes)
        self._pass = None
        return False

    def is_busy(self) -> bool:
        """Whether RocksDB is about to delay writes. A flush would then wait for compactions, holding the write lock."""
        unsorted_files = number_of(self._database, "num-files-at-level0")
        return not self._room.is_suspended and unsorted_files >= self._config.unsorted_files_max // 2 - 2

    def has_room(self, tables: list[dict[str, Any]]) -> bool:
        """Whether the device can hold what a compaction writes, before it deletes what it has read."""
        if self._room.is_enough():
            return True
        # What is deleted needs no room, so count what is not. Tombstones are copied until they reach the last level.
        tombstones = number_of(self._database, "num-deletes-active-mem-table")
        if any(0 < table["level"] < LAST_LEVEL for table in tables):
            tombstones += sum(table["num_deletions"] for table in tables)
        room = self._room.free_bytes() - tombstones * TOMBSTONE_BYTES
        rows = self._database.iter()
        rows.seek_to_first()
        block = bytearray()
        while room >= 0 and not self.is_stopped and (key := rows.key()) is not None:
            room -= ROW_OVERHEAD_BYTES
            block += key + rows.value()
            if len(block) >= BLOCK_BYTES:
                room -= table_bytes_of(block)
                block.clear()
            rows.next()
        rows.status()
        return room >= len(block)

    def compact(self, start: bytes, last: bytes | None, options: CompactOptions) -> bool:
        """Compact start <= key <= last. Returns whether that has succeeded.

        `compact_range` begins with a flush if the memtable has a key of the range, and a flush starts a new WAL file.
        So the old file is synced first, and writes wait until the flush has begun. A write of such a key makes sure
        that there is a flush to wait for.
        """
        errors = number_of(self._database, "background-errors")  # rocksdict drops the error of `compact_range`
        self._database.flush_wal(True)  # most of it, while writes continue
        with ThreadPoolExecutor(1, thread_name_prefix="engine-compaction") as thread:
            with self._write_lock:
                if self.is_stopped:
                    return False
                self._rewrite(start)
                self._database.flush_wal(True)
                compaction = thread.submit(self._database.compact_range, start, last, options)
                while number_of(self._database, "num-entries-active-mem-table") and not compaction.done():
                    wait([compaction], FLUSH_POLL_S)
                # The first write makes the new WAL file reserve space, before the compaction reserves what is left.
                self._database.write(NativeBatch(raw_mode=True))
            compaction.result()
        if number_of(self._database, "background-errors") == errors:
            return not self.is_stopped
        with self._write_lock:  # rocksdict drops the error of a compaction, but a write raises it if it is serious
            self._database.write(NativeBatch(raw_mode=True))
        return False

    def _rewrite(self, key: bytes) -> None:
        """Write a key without changing its row."""
        value = self._database.get(key)
        if value is None:
            self._database.delete(key)
        else:
            self._database.put(key, value)
