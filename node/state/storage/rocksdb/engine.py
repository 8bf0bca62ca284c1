"""The production engine: RocksDB through rocksdict, with its own write-ahead log (WAL) and bounded memory.

`write` appends to the WAL without a sync. `sync` calls `flush_wal(True)` in a thread, which releases the GIL. Recovery
restores a prefix of the batches and stops at the first gap. See docs/internals/storage.md.

This engine flushes the memtable itself, for the following reason. When a memtable is full, RocksDB starts a new WAL
file and leaves the old one unsynced. If a power loss truncates the old file between two records, recovery does not
notice the gap and continues with the new file (github.com/facebook/rocksdb/issues/12488). The memtable must therefore
never fill up. A sync that finds it large enough takes the write lock, syncs the rest of the WAL and flushes the
memtable, so that a new WAL file only follows a synced one. A caller that writes without syncing waits for this at twice
the size. Whatever else makes RocksDB flush (a checkpoint, a manual compaction, closing) follows the same rule.

RocksDB has an option that detects such a gap, but it is newer than the RocksDB 9.8.4 in rocksdict. Never replacing the
WAL would avoid the gap too, but would make recovery ever slower.
"""

import asyncio
import errno
import os
import shutil
import threading
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import TypeVar

from rocksdict import Cache, Checkpoint
from rocksdict import WriteBatch as NativeBatch

from ringhold.core.host.durability import make_directory, sync_directory, sync_file
from ringhold.core.host.system import complete_syncs
from ringhold.node.base.runtime.clock import BootClock

from ..directory_lock import DirectoryLock
from ..engine import (
    CompactionSpace,
    EngineDamaged,
    EngineFailed,
    EngineStats,
    FurtherKeys,
    PurgeFailed,
    PurgeStep,
    Row,
    WriteBatch,
)
from ..failure import StickyFailure
from ..prefetch_threads import PrefetchThreads, disk_reads_of_thread
from ..sync_thread import SyncThread
from ..tables import TableFailed, Tables
from .errors import EngineCallGuard, ErrorTranslator, ExpectedStatus
from .gaps import Gaps
from .garbage import GarbageEstimate, newest_options_number
from .options import RocksdbConfig, open_database
from .purging import (
    FILLER_KEY,
    PurgingPass,
    current_manifest,
    drop_filler,
    empty_info_logs,
    outdated_files,
    write_filler,
)
from .reclaiming import Reclaimer
from .room import MEMTABLE_BYTES_MIN, CompactionRoom, number_of
from .tables import CHECKPOINTS, TRANSFERS, RocksdbTables, delete_leftovers, try_ingest, unsorted_ingested_bytes
from .views import RocksdbView, scan_forward

Result = TypeVar("Result")

LOCK_FILE = "engine.lock"
FILES = "rows.rocksdb"
GARBAGE_FILE = "garbage-estimate"
FLUSH_POLL_S = 0.02

CHECKS_PER_MEMTABLE = 128
"""How often writes ask for the memtable's size while they fill it. Asking costs a fifth as much as a small write."""


class RocksdbEngine:
    """An Engine in the directory `path`, which it locks.

    Raises DataDirectoryError, or EngineFailed for unusable files.
    """

    name = "rocksdb"
    reuses_space_at_once = False
    deletes_ranges_at_once = True
    is_one_tree = False

    def __init__(self, path: Path, config: RocksdbConfig | None = None) -> None:
        self._directory = path
        self._failure = StickyFailure()
        self._guard = EngineCallGuard(path, self._failure)
        self._config = config or RocksdbConfig()
        self._views: dict[RocksdbView, None] = {}  # oldest first
        self._gaps = Gaps()
        self._unchecked_bytes = 0
        self._is_purging = False
        self._write_lock = threading.Lock()  # held while a batch is written and counted, and while the WAL is rotated
        self._syncs = SyncThread(self._flush, self._failure)
        self._background = ThreadPoolExecutor(1, thread_name_prefix="engine-files")  # for `maintain` and `checkpoint`
        with ExitStack() as opened:
            opened.callback(DirectoryLock(path, LOCK_FILE).release)
            if not (path / FILES / "CURRENT").exists() and any((path / FILES).glob("*.sst")):
                # RocksDB would create an empty database and delete the tables.
                raise EngineDamaged(f"the storage engine in {path} is damaged: {FILES}/CURRENT is missing")
            with self._guard:
                delete_leftovers(path)  # first, because opening the database may need their space
                last_opening = newest_options_number(path / FILES)
                # Compactions would start at once, before the room for them is checked.
                is_suspended = shutil.disk_usage(path).free < 2 * self.stats().disk_bytes
                self._cache = Cache(self._config.block_cache_bytes)
                self._database = open_database(path / FILES, self._config, self._cache, is_suspended=is_suspended)
                opened.callback(self._close_database)
                self._resize_cache()
                self._garbage = GarbageEstimate(
                    database=self._database, path=path / GARBAGE_FILE, last_opening=last_opening
                )
                opened.callback(self._garbage.close)
                sync_directory(path)
                self._room = CompactionRoom(database=self._database, config=self._config, is_suspended=is_suspended)
                self._check_room()
                tables = RocksdbTables(
                    directory=path,
                    live_directory=path / FILES,
                    config=self._config,
                    create_checkpoint=self._create_checkpoint,
                    ingest=self._ingest,
                    is_merge_behind=self._is_merge_behind,
                )
            opened.callback(tables.close)
            self.tables: Tables | None = tables
            self._reclaimer = Reclaimer(
                database=self._database,
                config=self._config,
                garbage=self._garbage,
                room=self._room,
                write_lock=self._write_lock,
                clock=BootClock(),
            )
            opened.callback(self._stop_background_work)
            opened.callback(self._syncs.close)
            self._prefetch_threads = PrefetchThreads(lambda key: self.get_many([key])[0])  # `get` would keep the GIL
            opened.callback(self._prefetch_threads.close)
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

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        with self._guard:
            if not reverse:
                return scan_forward(self._database, start, end, limit, bytes_max)
            view = RocksdbView(database=self._database, guard=self._guard, views=self._views, gaps=self._gaps)
        with closing(view):
            return view.scan(start, end, limit=limit, reverse=True, bytes_max=bytes_max)

    def uncached(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        return keys

    def disk_reads(self) -> int | None:
        return disk_reads_of_thread()

    async def prefetch(self, keys: Sequence[bytes], further: FurtherKeys | None = None, bytes_max: float = inf) -> None:
        self._failure.check()
        await self._prefetch_threads.prefetch(keys, further, bytes_max)

    def write(self, batch: WriteBatch) -> None:
        with self._write_lock, self._guard:
            if batch:
                if self._unchecked_bytes * CHECKS_PER_MEMTABLE >= self._config.write_buffer_bytes:
                    self._unchecked_bytes = 0
                    if self._memtable_bytes() >= 2 * self._config.write_buffer_bytes:
                        self._rotate_log()
                native = _native(batch)
                size = native.size_in_bytes()
                self._unchecked_bytes += size
                self._garbage.count(batch)
                self._gaps.note_write(batch)
                self._reclaimer.written_bytes += size
                self._pin_views()
                self._database.write(native)
                self._syncs.written += 1

    async def sync(self) -> None:
        await self._syncs.sync()

    def try_sync(self, wait_s: float) -> bool:
        return self._syncs.try_sync(wait_s)

    def snapshot(self) -> RocksdbView:
        with self._guard:
            if len(self._views) >= self._config.views_max:
                next(iter(self._views)).close()
            return RocksdbView(database=self._database, guard=self._guard, views=self._views, gaps=self._gaps)

    async def checkpoint(self, path: Path) -> None:
        self._failure.check()
        await asyncio.get_running_loop().run_in_executor(self._background, self._copy, path)

    def stats(self) -> EngineStats:
        files: dict[str, os.DirEntry[str]] = {}  # by name, so that the links to a table count once
        for directory in (
            *(self._directory / CHECKPOINTS).glob("*"),
            self._directory / TRANSFERS,
            self._directory / FILES,
        ):
            with suppress(FileNotFoundError, NotADirectoryError), os.scandir(directory) as entries:
                files.update((entry.name, entry) for entry in entries)
        disk_bytes = 0
        for file in files.values():
            with suppress(FileNotFoundError):  # a compaction has just deleted it
                disk_bytes += file.stat().st_size
        return EngineStats(disk_bytes, self._syncs.written, self._syncs.synced)

    def reusable_bytes(self) -> int:
        """Always 0: compaction returns the space of deleted rows to the device."""
        return 0

    def compaction_space(self) -> CompactionSpace:
        with self._guard:
            return self._room.space()

    def compaction_backlog(self) -> float:
        """The number of files that are not compacted yet, in relation to the number at which RocksDB delays writes."""
        with self._guard:
            if self._room.is_suspended:
                return 0.0  # RocksDB delays nothing then, and deletes must get through
            if self._database.property_int_value("rocksdb.actual-delayed-write-rate"):
                return 1.0
            files = number_of(self._database, "num-files-at-level0")
        return min(1.0, files / (self._config.unsorted_files_max // 2))

    def allow_format(self, version: int) -> None:
        """All formats have the same layout."""

    async def maintain(self) -> bool:
        with self._guard:
            self._garbage.renew_samples()
            self._resize_cache()
            if self._room.needs_switch():
                with self._write_lock:
                    self._check_room()
            if self._is_purging or not self._reclaimer.is_due():
                return False
        return await self._in_background(self._reclaimer.step)

    def purge_bytes(self, deleted_bytes: int = 0) -> int:
        """A compaction does not copy deleted logs and histories. This estimates them, and each step checks again."""
        with self._guard:
            return self._room.needed_bytes(self._garbage.short_lived_in_tables(deleted_bytes))

    async def purge(self) -> AsyncGenerator[PurgeStep]:
        """See purging.py."""
        self._is_purging = True
        try:
            garbage = self._garbage.bytes, self._garbage.short_lived_bytes
            await self._in_background(self._reclaimer.abandon_pass)
            old_views = set(self._views)
            old_logs = await self._in_background(lambda: set((self._directory / FILES).glob("*.log")))
            while not old_views.isdisjoint(self._views):
                yield PurgeStep(0.0, is_waiting=True)
            purging = await self._in_background(self._new_purging_pass)
            while not purging.is_done:  # its first step flushes the memtable
                has_worked = await self._in_background(purging.step)
                yield PurgeStep(purging.share_done, is_waiting=not has_worked)
            with self._write_lock, self._guard:
                self._garbage.subtract(*garbage)
            manifest = await self._in_background(lambda: current_manifest(self._directory / FILES))
            while await self._in_background(lambda: current_manifest(self._directory / FILES)) == manifest:
                await self._fill_manifest()
                yield PurgeStep(1.0)
            outdated = old_logs | await self._in_background(lambda: outdated_files(self._database))
            while outdated := await self._in_background(partial(outdated_files, self._database, outdated)):
                yield PurgeStep(1.0, is_waiting=True)
            await self._in_background(lambda: empty_info_logs(self._directory / FILES))
        finally:
            self._is_purging = False

    def _new_purging_pass(self) -> PurgingPass:
        return PurgingPass(database=self._database, config=self._config, reclaimer=self._reclaimer)

    async def _fill_manifest(self) -> None:
        filler = await self._in_background(lambda: write_filler(self._directory))
        try:
            await self._ingest(FILLER_KEY, filler, lambda: None)
        except TableFailed as error:
            raise PurgeFailed(str(error)) from error
        finally:
            filler.unlink(missing_ok=True)
        await self._in_background(lambda: drop_filler(self._database))

    def close(self) -> None:
        with self._opened:  # releases the resources in reverse order, even if the sync fails
            for view in list(self._views):
                view.close()  # an open iterator would keep the database open
            if self._failure.first is None:
                self._syncs.sync_now()
        self._failure.record(EngineFailed(f"the storage engine in {self._directory} is closed"))

    def _pin_views(self) -> None:
        """Call this before any row changes, so that open views keep the rows that they have now."""
        for view in self._views:
            view.pin()

    async def _ingest(self, prefix: bytes, path: Path, check: Callable[[], None]) -> None:
        """Add a table file (`TableImport.ingest`). It bypasses the WAL, so the batches before it are synced first."""
        await self.sync()
        while True:
            check()
            with self._write_lock, self._guard:
                self._pin_views()
                if try_ingest(self._database, path):
                    self._gaps.by_prefix.pop(prefix, None)
                    self._reclaimer.written_bytes += self._config.table_bytes  # the engine is not idle
                    return
                if not number_of(self._database, "num-immutable-mem-table"):
                    self._rotate_log()  # the memtable has the tombstones of the rows that the table replaces
            await asyncio.sleep(FLUSH_POLL_S)
            while self._is_flushing():  # noqa: ASYNC110 - RocksDB has no event for it
                await asyncio.sleep(FLUSH_POLL_S)

    def _is_merge_behind(self) -> bool:
        """Whether ingested tables pile up in level 0. Ingesting at full speed would then cause ever larger merges."""
        with self._guard:
            if self._room.is_suspended:
                return False
            return unsorted_ingested_bytes(self._database) >= self._config.base_level_bytes

    def _is_flushing(self) -> bool:
        with self._write_lock, self._guard:
            self._check_running()
            self._database.write(NativeBatch(raw_mode=True))  # raises the error of a failed flush
            return number_of(self._database, "num-immutable-mem-table") > 0

    def _check_running(self) -> None:
        """Raise once background work has stopped, because no flush would complete. Requires the write lock."""
        if self._reclaimer.is_stopped:
            raise EngineFailed(f"the storage engine in {self._directory} is closed")

    def _stop_background_work(self) -> None:
        """Abort the compactions, which can take minutes, and wait for the thread that may have asked for one."""
        self._reclaimer.is_stopped = True
        try:
            if self._failure.first is None:
                with self._write_lock, self._guard:
                    self._database.flush()  # no flush is possible afterwards, and the next start would replay the WAL
        finally:
            self._database.cancel_all_background(False)
            self._background.shutdown()

    def _close_database(self) -> None:
        """Close the database, except after a failure: closing would sync and fail again."""
        if self._failure.first is None:
            # rocksdict closes the database, and then reports that its own, needless flush was refused.
            with self._guard, ExpectedStatus("Shutdown in progress"):
                self._database.close()

    async def _in_background(self, work: Callable[[], Result]) -> Result:
        def run() -> Result:
            with self._guard:
                return work()

        return await asyncio.get_running_loop().run_in_executor(self._background, run)

    def _flush(self) -> None:
        """Sync the WAL, and flush the memtable if that is due. Runs in the sync thread."""
        with self._guard:
            self._database.flush_wal(True)
            if self._room.is_flush_due(self._memtable_bytes()):
                with self._write_lock:
                    self._rotate_log()
            complete_syncs(self._directory)  # rocksdict for macOS is built without F_FULLFSYNC

    def _rotate_log(self) -> None:
        """Sync the WAL and start a new WAL file by flushing the memtable in the background. Requires the write lock."""
        self._database.flush_wal(True)
        self._check_room()  # a flush is what starts compactions
        self._database.flush(wait=False)

    def _check_room(self) -> None:
        """Suspend or resume compactions according to the free space. Requires the write lock."""
        if self._room.needs_switch():
            self._room.switch()
            self._garbage.note_options()

    def _resize_cache(self) -> None:
        self._cache.set_capacity(self._config.block_cache_bytes_for(number_of(self._database, "live-sst-files-size")))

    def _memtable_bytes(self) -> int:
        size: int | None = self._database.property_int_value("rocksdb.cur-size-active-mem-table")
        assert size is not None, "every RocksDB has this property"
        return size

    def _create_checkpoint(self, path: Path) -> None:
        """Link the tables into a new directory, with all earlier writes. Blocks. Raises EngineFailed and OSError.

        Writes must wait for the last flush, so a large memtable is flushed once before, while they continue.
        """
        with self._write_lock, self._guard:
            self._check_running()
            if self._memtable_bytes() > MEMTABLE_BYTES_MIN:
                self._rotate_log()
        while self._is_flushing():
            time.sleep(FLUSH_POLL_S)
        with self._write_lock:
            self._check_running()
            with self._guard:
                self._rotate_log()
                self._database.flush()  # the checkpoint would wait for this with the GIL held
            with ErrorTranslator(lambda error: OSError(errno.EIO, f"the checkpoint failed: {error}", str(path))):
                Checkpoint(self._database).create_checkpoint(str(path))

    def _copy(self, path: Path) -> None:
        """Write a durable checkpoint into a new directory. Runs in the background thread."""
        make_directory(path.parent)
        path.mkdir()
        copy = path / FILES
        self._create_checkpoint(copy)
        for file in copy.iterdir():
            sync_file(file)
        for directory in (copy, path, path.parent):
            sync_directory(directory)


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
