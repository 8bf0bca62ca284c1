"""The embedded engine: an ordered map in one SQLite file, designed for use on the event loop's thread.

`write` commits to the write-ahead log (WAL) without a sync. `sync` calls fdatasync on the WAL in a thread. Checkpoints,
which copy the WAL into the database file, run in another thread. See docs/storage-format.md.

Why `sync` makes earlier batches durable: the pages of a batch are in the WAL, unless the WAL has been restarted since.
In the first case fdatasync covers them. Recovery reads frames as long as their chained checksums match, so a later,
incomplete frame does no harm. In the second case all frames had been copied before the restart. A checkpoint reports
this only after it has synced the WAL, copied the pages and synced the database file (with NORMAL and with FULL), so the
batch is in the synced database. Before the first new frame the writer syncs the new header of the WAL, so old and new
frames can't be mixed.

How the WAL stays small without blocking the event loop: a PASSIVE checkpoint takes no locks, but it never catches up
with a busy writer, and only a WAL that was copied completely can be restarted. The checkpoint thread therefore copies
twice, the second time what was written during the first. The next `sync` completes the checkpoint, because its caller
waits anyway and usually writes nothing meanwhile. It also makes the first commit to the restarted WAL, whose header
must be synced. A caller that writes during its syncs, or never syncs, waits at the write lock for this last step once
the WAL is four times as long as usual. (RESTART would wait in SQLite's busy handler, which sleeps for milliseconds.) An
open view prevents the restart. At `wal_bytes_max` the views are therefore closed (ViewClosed), so that the WAL does not
fill the disk.
"""

import asyncio
import os
import sqlite3
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from .durable_files import FolderLock, sync_folder
from .engine import EngineFailed, EngineStats, KeyRange, Row, ViewClosed, WriteBatch
from .failure import StickyFailure, engine_failure
from .sqlite_connections import FILE, PAGE_BYTES, SqliteReader, SqliteWriter, copy_file, create_file
from .sync_thread import SyncThread

MIB = 1024 * 1024
LOCK_FILE = "engine.lock"


@dataclass(frozen=True, slots=True)
class SqliteConfig:
    """Memory and maintenance of the engine.

    Larger caches help little: SQLite clears the cache of a reader after every write, and the system caches the file
    anyway.

    checkpoint_bytes: with a higher value, pages that change often are copied less often. With a lower value the WAL
    stays in the system's cache, and reads search a shorter list of pages.

    wal_bytes_max: size of the WAL at which open views are closed.

    views_max: if there are more views, the oldest is closed.

    write_stall_s_max: a write that takes longer counts as a failure of the device.
    """

    write_cache_bytes: int = 4 * MIB
    read_cache_bytes: int = 4 * MIB
    view_cache_bytes: int = MIB // 2
    idle_views_max: int = 4
    views_max: int = 64
    checkpoint_bytes: int = 8 * MIB
    wal_bytes_max: int = 256 * MIB
    write_stall_s_max: float = 30.0


class Checkpointer:
    """Copies the WAL into the database file when it has grown by `checkpoint_bytes`, and restarts it."""

    def __init__(
        self, *, writer: SqliteWriter, config: SqliteConfig, batches_written: Callable[[], int], failure: StickyFailure
    ) -> None:
        self.write_lock = threading.Lock()  # held while a batch is written and counted
        self.is_log_too_long = False
        self._writer = writer
        self._failure = failure
        self._batches_written = batches_written
        self._pages_between = config.checkpoint_bytes // PAGE_BYTES
        self._log_pages_max = config.wal_bytes_max // PAGE_BYTES
        self._pages = 0
        self._pages_in_log = 0
        self._pages_copied = 0
        self._connection_lock = threading.Lock()  # held while the connection is in use
        self._can_complete = False
        self._checkpoint: Future[None] | None = None
        self._connection = sqlite3.connect(writer.path, isolation_level=None, check_same_thread=False)
        self._guard = SqliteReader(path=writer.path, cache_bytes=0, failure=failure)
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="engine-checkpoint")

    def count_pages(self, pages: int) -> None:
        """Count pages written to the WAL, and start a checkpoint if it is due and none is running."""
        self._pages += pages
        if self._pages >= self._pages_between and (self._checkpoint is None or self._checkpoint.done()):
            self._pages = 0
            self._checkpoint = self._executor.submit(self._run)

    def complete(self) -> None:
        """If a checkpoint has left only a few pages, copy them and restart the WAL. Blocks; raises sqlite3.Error."""
        if not self._can_complete or not self._connection_lock.acquire(blocking=False):
            return
        try:
            self._can_complete = False
            before = self._batches_written()
            if self._copy():
                self._restart_log(before)
        finally:
            self._connection_lock.release()

    def close(self) -> None:
        self._executor.shutdown()
        self._guard.close()
        self._connection.close()

    def _run(self) -> None:
        try:
            with self._connection_lock:
                self._copy_most()
        except sqlite3.Error as error:
            self._failure.record(engine_failure(error, self._writer.path.parent))

    def _copy_most(self) -> None:
        """Copy twice while the writer continues. `complete` copies the rest; if the WAL is long, it is copied here."""
        self._copy()
        first_pages = self._pages_in_log
        self._can_complete = self._copy() or self._pages_copied >= first_pages  # otherwise a view retains pages
        if self._can_complete and self._pages_in_log >= 4 * self._pages_between:
            with self.write_lock:
                self._can_complete = False
                self._copy()
                self._writer.commit_no_op()

    def _restart_log(self, batches: int) -> None:
        """Commit to the restarted WAL, unless batches written after number `batches` have continued the old one."""
        with self.write_lock:
            if self._batches_written() == batches:
                self._writer.commit_no_op()

    def _copy(self) -> bool:
        """Copy all pages that no view retains, without waiting for locks. Returns whether all pages were copied.

        The read transaction avoids the "WAL-reset bug" of SQLite 3.7.0 to 3.51.2. If the writer restarts the WAL just
        after a checkpoint has read its header, the checkpoint marks the old number of frames as copied, and the new
        frames up to that number are lost. A reader holds one of two kinds of locks (wal.c), and each prevents one half
        of this. With read lock 0 the checkpoint can't get this lock exclusively, and neither copies nor marks anything
        (`walCheckpoint`). With any other, the writer can't restart the WAL (`walRestartLog`).
        """
        self._guard.begin()
        try:
            _, in_log, copied = self._connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()[0]
        finally:
            self._guard.end()
        self._pages_in_log, self._pages_copied = in_log, copied
        self.is_log_too_long = in_log >= self._log_pages_max
        return bool(in_log == copied)


class SqliteView:
    """A read transaction on one of the engine's pooled connections."""

    def __init__(self, reader: SqliteReader, release: Callable[["SqliteView", SqliteReader], None]) -> None:
        self._reader: SqliteReader | None = reader
        self._release = release
        reader.begin()

    def get(self, key: bytes) -> bytes | None:
        return self._open_reader().get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._open_reader().get_many(keys)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> list[Row]:
        return self._open_reader().scan(start, end, limit, reverse)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        return self._open_reader().scan_keys(ranges, limit, reverse)

    def close(self) -> None:
        if self._reader is None:
            return
        reader, self._reader = self._reader, None
        reader.end()
        self._release(self, reader)

    def _open_reader(self) -> SqliteReader:
        if self._reader is None:
            raise ViewClosed("the view was closed, or retained too much of the write-ahead log")
        return self._reader


class SqliteEngine:
    """An Engine in the folder `path`, which it locks. Raises FolderError, or EngineFailed if the file is unusable."""

    def __init__(self, path: Path, config: SqliteConfig | None = None) -> None:
        self._folder = path
        self._path = path / FILE
        self._config = config or SqliteConfig()
        self._failure = StickyFailure()
        self._views: dict[SqliteView, None] = {}  # oldest first
        self._idle: list[SqliteReader] = []
        self._syncs = SyncThread(self._flush, self._failure)
        with ExitStack() as opened:
            self._open(opened)
            self._opened = opened.pop_all()

    def get(self, key: bytes) -> bytes | None:
        return self._reader.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._reader.get_many(keys)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> list[Row]:
        return self._reader.scan(start, end, limit, reverse)

    def write(self, batch: WriteBatch) -> None:
        self._failure.check()
        if not batch:
            return
        if self._checkpointer.is_log_too_long:
            self._close_views()
        with self._checkpointer.write_lock, self._recording_failure():
            self._writer.commit(batch)
            self._syncs.written += 1
        self._checkpointer.count_pages(changed_pages_max(batch))

    async def sync(self) -> None:
        await self._syncs.sync()

    def snapshot(self) -> SqliteView:
        self._failure.check()
        if len(self._views) >= self._config.views_max:
            next(iter(self._views)).close()
        with self._recording_failure():
            idle = self._idle
            reader = (
                idle.pop()
                if idle
                else SqliteReader(path=self._path, cache_bytes=self._config.view_cache_bytes, failure=self._failure)
            )
        view = SqliteView(reader, self._release_view)
        self._views[view] = None
        return view

    async def checkpoint(self, path: Path) -> None:
        self._failure.check()
        await asyncio.to_thread(copy_file, self._path, path)

    def stats(self) -> EngineStats:
        sizes = [file.stat().st_size for file in self._folder.iterdir()]
        return EngineStats(sum(sizes), self._syncs.written, self._syncs.synced)

    def compaction_backlog(self) -> float:
        """Always 0: SQLite has no compactions."""
        return 0.0

    def reusable_bytes(self) -> int:
        """The free pages of the file, which never shrinks."""
        return self._reader.free_pages() * PAGE_BYTES

    def allow_format(self, version: int) -> None:
        """All formats have the same layout."""

    async def maintain(self) -> bool:
        self._failure.check()
        return False

    def close(self) -> None:
        with self._opened:  # releases the resources in reverse order, even if the sync fails
            if self._failure.first is None:
                self._syncs.sync_now()
            self._close_views()
        self._failure.record(EngineFailed(f"the storage engine in {self._folder} is closed"))

    def _open(self, opened: ExitStack) -> None:
        """Register each resource to be released by `close` in reverse order: the lock last, the writer before it."""
        config = self._config
        opened.callback(FolderLock(self._folder, LOCK_FILE).release)
        with self._recording_failure():
            create_file(self._path)
            self._writer = SqliteWriter(
                path=self._path,
                cache_bytes=config.write_cache_bytes,
                wal_bytes_kept=4 * config.checkpoint_bytes,
                stall_s_max=config.write_stall_s_max,
            )
            opened.callback(self._close_writer)
            self._reader = SqliteReader(path=self._path, cache_bytes=config.read_cache_bytes, failure=self._failure)
            opened.callback(self._reader.close)
            # The WAL, which `sync` syncs. The first read has created it, and it exists until the last connection
            # closes. SQLite would sync the folder with its own first sync of the WAL, but here it may never sync the
            # WAL itself. (The database file must not be opened like this: closing it would release SQLite's locks.)
            self._log = os.open(f"{self._path}-wal", os.O_RDWR)
            opened.callback(os.close, self._log)
            sync_folder(self._folder)
            self._checkpointer = Checkpointer(
                writer=self._writer, config=config, batches_written=lambda: self._syncs.written, failure=self._failure
            )
            opened.callback(self._checkpointer.close)
            opened.callback(self._close_idle)
            opened.callback(self._syncs.close)

    @contextmanager
    def _recording_failure(self) -> Iterator[None]:
        """Raise an error of SQLite or of the system as the failure of the engine."""
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            raise self._failure.record(engine_failure(error, self._folder)) from error

    def _close_writer(self) -> None:
        if self._failure.first is None:
            self._writer.close()
        else:
            self._writer.abandon()

    def _flush(self) -> None:
        """Runs in the sync thread."""
        with self._recording_failure():
            os.fdatasync(self._log)
            self._checkpointer.complete()

    def _release_view(self, view: SqliteView, reader: SqliteReader) -> None:
        del self._views[view]
        if len(self._idle) < self._config.idle_views_max:
            self._idle.append(reader)
        else:
            reader.close()

    def _close_views(self) -> None:
        self._checkpointer.is_log_too_long = False
        for view in list(self._views):
            view.close()

    def _close_idle(self) -> None:
        while self._idle:
            self._idle.pop().close()


def changed_pages_max(batch: WriteBatch) -> int:
    """The maximum number of leaf pages that a batch changes.

    A range delete writes only the pages at the ends of the range; the pages between them are freed.

    >>> batch = WriteBatch({b"a": b"", b"b": bytes(10_000), b"c": None}, range_deletes=[(b"d", b"e")])
    >>> changed_pages_max(batch)
    7
    """
    rows = len(batch.changes) + 2 * len(batch.range_deletes)
    return rows + sum(len(value) for value in batch.changes.values() if value) // PAGE_BYTES
