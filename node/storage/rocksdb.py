"""The production engine: RocksDB through rocksdict, with its own write-ahead log (WAL) and bounded memory.

`write` appends to the WAL without a sync. `sync` calls `flush_wal(True)` in a thread, which releases the GIL. Recovery
restores a prefix of the batches and stops at the first gap. See docs/durability.md.

This engine flushes the memtable itself, for the following reason. When a memtable is full, RocksDB starts a new WAL
file and leaves the old one unsynced. If a power loss truncates the old file between two records, recovery does not
notice the gap and continues with the new file (github.com/facebook/rocksdb/issues/12488). The memtable must therefore
never fill up. A sync that finds it large enough takes the write lock, syncs the rest of the WAL and flushes the
memtable, so that a new WAL file only follows a synced one. A caller that writes without syncing waits for this at twice
the size.
"""

import asyncio
import errno
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

import rocksdict
from rocksdict import Checkpoint, DbClosedError, DBRecoveryMode, Options, Rdict, RdictIter, ReadOptions
from rocksdict import WriteBatch as NativeBatch

from .durable_files import FolderLock, make_folder, sync_file, sync_folder
from .engine import EngineFailed, EngineStats, KeyRange, Row, ViewClosed, WriteBatch
from .failure import StickyFailure, engine_failure
from .sync_thread import SyncThread

MIB = 1024 * 1024
LOCK_FILE = "engine.lock"
FILES = "rows.rocksdb"

MEMTABLE_FILTER_RATIO = 0.005
"""The size of a memtable's Bloom filter, in relation to RocksDB's limit: 160 KiB, about 13 bits for each small row."""


@dataclass(frozen=True, slots=True)
class RocksdbConfig:
    """Memory of the engine: block cache (including filters and indexes) + write buffers.

    A larger cache makes reads of rarely used rows faster. Larger write buffers create fewer files and make recovery
    slower.

    write_buffer_bytes: the memtable is flushed at this size, or at twice this size if no sync is called.

    unsorted_files_max: with this number of files that are not compacted yet, writes stop; with half of it they slow
    down.

    metadata_block_bytes: indexes and filters are read in blocks of this size.

    views_max: if there are more views, the oldest is closed.
    """

    block_cache_bytes: int = 8 * MIB
    write_buffer_bytes: int = 8 * MIB
    write_buffers_max: int = 3
    unsorted_files_max: int = 128
    open_files_max: int = 256
    background_jobs_max: int = 2
    bloom_bits_per_key: int = 10
    metadata_block_bytes: int = 4 * 1024
    views_max: int = 64


def options_of(config: RocksdbConfig) -> Options:
    """The options of RocksDB. In raw mode keys and values are bytes; otherwise rocksdict would pickle them."""
    blocks = rocksdict.BlockBasedOptions()
    blocks.set_block_cache(rocksdict.Cache(config.block_cache_bytes))
    blocks.set_cache_index_and_filter_blocks(True)
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(True)
    blocks.set_bloom_filter(config.bloom_bits_per_key, False)
    # Partitioned: once the filters outgrow the cache, a lookup would otherwise read the whole filter of a file, 1 MB.
    blocks.set_index_type(rocksdict.BlockBasedIndexType.two_level_index_search())
    blocks.set_partition_filters(True)
    blocks.set_metadata_block_size(config.metadata_block_bytes)
    blocks.set_pin_top_level_index_and_filter(True)
    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.set_block_based_table_factory(blocks)
    options.set_write_buffer_size(4 * config.write_buffer_bytes)  # never reached: the engine flushes earlier
    # Each new command looks up its request id, and each new key its row. A filter answers these without a search.
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO)
    options.set_max_write_buffer_number(config.write_buffers_max)
    options.set_level_zero_slowdown_writes_trigger(config.unsorted_files_max // 2)
    options.set_level_zero_stop_writes_trigger(config.unsorted_files_max)
    options.set_max_open_files(config.open_files_max)
    options.set_max_background_jobs(config.background_jobs_max)
    # Commands have priority over compactions, see docs/decisions/0036-rocksdb-compactions-have-low-priority.md.
    environment = rocksdict.Env()
    environment.lower_thread_pool_cpu_priority()  # of the compaction threads; flushes have their own
    options.set_env(environment)
    options.set_wal_recovery_mode(DBRecoveryMode.point_in_time())
    options.set_bytes_per_sync(MIB)
    options.set_keep_log_file_num(2)
    options.set_max_log_file_size(MIB)
    return options


class ErrorTranslator:
    """Converts errors of rocksdict, which are plain `Exception`s. Other exceptions are bugs and pass through."""

    def __init__(self, error_of: Callable[[Exception], Exception]) -> None:
        self._error_of = error_of

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        if isinstance(error, Exception) and kind in {Exception, DbClosedError}:
            raise self._error_of(error) from error


class EngineCallGuard(ErrorTranslator):
    """Wraps every call of the engine: records its error as the failure, and rejects all calls after a failure."""

    def __init__(self, folder: Path, failure: StickyFailure) -> None:
        super().__init__(lambda error: failure.record(engine_failure(error, folder)))
        self._failure = failure

    def __enter__(self) -> None:
        self._failure.check()


def scan_rows(rows: RdictIter, start: bytes, end: bytes, limit: int, reverse: bool) -> list[Row]:
    """Scan row by row, because `items()` of rocksdict ends silently on an error.

    A truncated result must not look like a complete one.
    """
    found: list[Row] = []
    key, step = _seek_first(rows, start, end, reverse)
    for _ in range(limit):
        if key is None or not start <= key < end:
            break
        found.append((key, rows.value()))
        step()
        key = rows.key()
    rows.status()
    return found


def scan_keys(rows: RdictIter, start: bytes, end: bytes, limit: int, reverse: bool) -> list[bytes]:
    """Like `scan_rows`, without the values."""
    found: list[bytes] = []
    key, step = _seek_first(rows, start, end, reverse)
    for _ in range(limit):
        if key is None or not start <= key < end:
            break
        found.append(key)
        step()
        key = rows.key()
    rows.status()
    return found


def _seek_first(rows: RdictIter, start: bytes, end: bytes, reverse: bool) -> tuple[bytes | None, Callable[[], None]]:
    """Seek the first key of a scan. Returns it, and the function that steps to the next one.

    The key is None if there are no more rows, and may be outside of the range.
    """
    if not reverse:
        rows.seek(start)
        return rows.key(), rows.next
    rows.seek_for_prev(end)
    if rows.key() == end:
        rows.prev()
    return rows.key(), rows.prev


class RocksdbView:
    """An open iterator, which sees the state at its creation (those of rocksdict's Snapshot see the current state)."""

    def __init__(self, *, database: Rdict, guard: EngineCallGuard, views: "dict[RocksdbView, None]") -> None:
        self._rows: RdictIter | None = database.iter()
        self._guard = guard
        self._views = views
        views[self] = None

    def get(self, key: bytes) -> bytes | None:
        return self.get_many((key,))[0]

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        rows = self._open_iterator()
        found: list[bytes | None] = []
        with self._guard:
            for key in keys:
                rows.seek(key)
                found.append(rows.value() if rows.valid() and rows.key() == key else None)
                rows.status()
        return found

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> list[Row]:
        rows = self._open_iterator()
        with self._guard:
            return scan_rows(rows, start, end, limit, reverse)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        rows = self._open_iterator()
        with self._guard:
            return [scan_keys(rows, start, end, limit, reverse) for start, end in ranges]

    def close(self) -> None:
        self._rows = None
        self._views.pop(self, None)

    def _open_iterator(self) -> RdictIter:
        if self._rows is None:
            raise ViewClosed("the view is closed")
        return self._rows


class RocksdbEngine:
    """An Engine in the folder `path`, which it locks. Raises FolderError, or EngineFailed if the files are unusable."""

    def __init__(self, path: Path, config: RocksdbConfig | None = None) -> None:
        self._folder = path
        self._failure = StickyFailure()
        self._guard = EngineCallGuard(path, self._failure)
        self._config = config or RocksdbConfig()
        self._views: dict[RocksdbView, None] = {}  # oldest first
        self._write_lock = threading.Lock()  # held while a batch is written and counted, and while the WAL is rotated
        self._syncs = SyncThread(self._flush, self._failure)
        with ExitStack() as opened:
            opened.callback(FolderLock(path, LOCK_FILE).release)
            with self._guard:
                self._database = Rdict(str(path / FILES), options_of(self._config))
            sync_folder(path)
            opened.callback(self._close_database)
            opened.callback(self._syncs.close)
            self._opened = opened.pop_all()

    def get(self, key: bytes) -> bytes | None:
        with self._guard:
            value: bytes | None = self._database.get(key)
            return value

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        with self._guard:
            values = self._database.get(list(keys))
        assert isinstance(values, list), "a list of keys gives a list of values"
        return values

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> list[Row]:
        options = ReadOptions()
        options.set_iterate_lower_bound(start)
        options.set_iterate_upper_bound(end)
        with self._guard:
            return scan_rows(self._database.iter(options), start, end, limit, reverse)

    def write(self, batch: WriteBatch) -> None:
        with self._write_lock, self._guard:
            if batch:
                if self._memtable_bytes() >= 2 * self._config.write_buffer_bytes:
                    self._rotate_log()
                self._database.write(_native(batch))
                self._syncs.written += 1

    async def sync(self) -> None:
        await self._syncs.sync()

    def snapshot(self) -> RocksdbView:
        with self._guard:
            if len(self._views) >= self._config.views_max:
                next(iter(self._views)).close()
            return RocksdbView(database=self._database, guard=self._guard, views=self._views)

    async def checkpoint(self, path: Path) -> None:
        self._failure.check()
        await asyncio.to_thread(self._copy, path)

    def stats(self) -> EngineStats:
        sizes = [file.stat().st_size for file in self._folder.rglob("*") if file.is_file()]
        return EngineStats(sum(sizes), self._syncs.written, self._syncs.synced)

    def reusable_bytes(self) -> int:
        """Always 0: compaction returns the space of deleted rows to the device."""
        return 0

    def compaction_backlog(self) -> float:
        """The number of files that are not compacted yet, in relation to the number at which RocksDB delays writes."""
        with self._guard:
            if self._database.property_int_value("rocksdb.actual-delayed-write-rate"):
                return 1.0
            files = self._database.property_value("rocksdb.num-files-at-level0")
        assert files is not None, "every RocksDB has this property"
        return min(1.0, int(files) / (self._config.unsorted_files_max // 2))

    def allow_format(self, version: int) -> None:
        """All formats have the same layout."""

    async def maintain(self) -> bool:
        self._failure.check()
        return False

    def close(self) -> None:
        with self._opened:  # releases the resources in reverse order, even if the sync fails
            for view in list(self._views):
                view.close()  # an open iterator would keep the database open
            if self._failure.first is None:
                self._syncs.sync_now()
        self._failure.record(EngineFailed(f"the storage engine in {self._folder} is closed"))

    def _close_database(self) -> None:
        """After a failure the database stays open until the process ends: closing would write and fail again."""
        if self._failure.first is None:
            with self._guard:
                self._database.close()

    def _flush(self) -> None:
        """Runs in the sync thread."""
        with self._guard:
            self._database.flush_wal(True)
            if self._memtable_bytes() >= self._config.write_buffer_bytes:
                with self._write_lock:
                    self._rotate_log()

    def _rotate_log(self) -> None:
        """Sync the WAL and start a new WAL file by flushing the memtable in the background. Requires the write lock."""
        self._database.flush_wal(True)
        self._database.flush(wait=False)

    def _memtable_bytes(self) -> int:
        size = self._database.property_int_value("rocksdb.cur-size-active-mem-table")
        assert size is not None, "every RocksDB has this property"
        return size

    def _copy(self, path: Path) -> None:
        """Create hard links to the immutable files and copy the WAL. Writes wait."""
        make_folder(path.parent)
        path.mkdir()
        copy = path / FILES
        with self._write_lock:
            with self._guard:
                self._database.flush_wal(True)
            with ErrorTranslator(lambda error: OSError(errno.EIO, f"the copy failed: {error}", str(copy))):
                Checkpoint(self._database).create_checkpoint(str(copy))
        for file in copy.iterdir():
            sync_file(file)
        for folder in (copy, path, path.parent):
            sync_folder(folder)


def _native(batch: WriteBatch) -> NativeBatch:
    native = NativeBatch(raw_mode=True)
    for start, end in batch.range_deletes:
        native.delete_range(start, end)
    for key, value in batch.changes.items():
        if value is None:
            native.delete(key)
        else:
            native.put(key, value)
    return native
