"""The embedded engine: an ordered map in one SQLite file, designed for use on the event loop's thread.

`write` commits to the write-ahead log without a sync. Syncs and checkpoints (wal.py) and the steps of `maintain`
(maintenance.py) run in threads. See docs/internals/storage.md.
"""

import asyncio
import errno
import sqlite3
import threading
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from math import inf
from pathlib import Path
from typing import TypeVar

from ringhold.core.host.durability import make_directory, sync_directory, sync_file

from ..directory_lock import DirectoryLock
from ..engine import CompactionSpace, EngineFailed, EngineStats, FurtherKeys, PurgeFailed, PurgeStep, Row, WriteBatch
from ..failure import StickyFailure, engine_failure
from ..prefetch_threads import PrefetchThreads, disk_reads_of_thread
from ..sync_thread import SyncThread
from ..tables import Tables
from .file import SqliteFile, SqliteView
from .maintenance import Maintenance, rewrite_bytes
from .rewrite import FIRST_FILE, Rewrite, delete_other_files, valid_file
from .settings import PAGE_BYTES, SqliteConfig, connect
from .tables import changed_pages

Result = TypeVar("Result")

LOCK_FILE = "engine.lock"

LARGE_VALUES_FORMAT = 3
"""The first format of the data directory whose readers know the table `large` and rewritten files."""


class SqliteEngine:
    """An Engine in the directory `path`, which it locks.

    Raises DataDirectoryError, or EngineFailed for an unusable file.
    """

    name = "sqlite"
    reuses_space_at_once = True
    deletes_ranges_at_once = False
    is_one_tree = True
    tables: Tables | None = None

    def __init__(self, path: Path, config: SqliteConfig | None = None) -> None:
        self._directory = path
        self._config = config or SqliteConfig()
        self._replaced: SqliteFile | None = None  # after a rewrite, until its last view is closed
        self._flush_lock = threading.Lock()
        self._maintaining = asyncio.Lock()  # a purge takes all steps of the maintenance itself, at its own pace
        self._syncs = SyncThread(self._flush, StickyFailure())  # each file has its own failure
        with ExitStack() as opened:
            opened.callback(DirectoryLock(path, LOCK_FILE).release)
            try:
                self._file = SqliteFile(valid_file(path), self._config)
                opened.callback(lambda: self._file.close())  # noqa: PLW0108 - a rewrite changes `_file`
                delete_other_files(self._file.path)
            except (sqlite3.Error, OSError) as error:
                raise engine_failure(error, path) from error
            self._maintenance = Maintenance(self._file, self._config)
            opened.callback(self._close_other_files)
            opened.callback(self._syncs.close)
            self._background = opened.enter_context(ThreadPoolExecutor(1, thread_name_prefix="engine-maintenance"))
            self._prefetch_threads = PrefetchThreads(lambda key: self._file.prefetch_readers.get(key))  # noqa: PLW0108 - as above
            opened.callback(self._prefetch_threads.close)
            self._opened = opened.pop_all()

    def get(self, key: bytes) -> bytes | None:
        return self._file.reader.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._file.reader.get_many(keys)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        return self._file.reader.scan(start, end, limit, reverse, bytes_max)

    def uncached(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        return keys

    def disk_reads(self) -> int | None:
        return disk_reads_of_thread()

    async def prefetch(self, keys: Sequence[bytes], further: FurtherKeys | None = None, bytes_max: float = inf) -> None:
        self._file.failure.check()
        await self._prefetch_threads.prefetch(keys, further, bytes_max)

    def write(self, batch: WriteBatch) -> None:
        self._file.failure.check()
        if not batch:
            return
        pages = changed_pages(batch)
        self._file.make_room(pages)
        self._file.pin_views()
        with self._maintenance.lock:
            self._file.commit(batch, pages)
            self._syncs.written += 1
            if self._maintenance.rewrite is not None:
                self._maintenance.rewrite.mirror(batch)

    async def sync(self) -> None:
        self._file.failure.check()
        await self._syncs.sync()

    def try_sync(self, wait_s: float) -> bool:
        self._file.failure.check()
        return self._syncs.try_sync(wait_s)

    def snapshot(self) -> SqliteView:
        return self._file.snapshot()

    async def checkpoint(self, path: Path) -> None:
        self._file.failure.check()
        await asyncio.to_thread(copy_file, self._file.path, path)

    def stats(self) -> EngineStats:
        return EngineStats(self._bytes_of("*"), self._syncs.written, self._syncs.synced)

    def compaction_space(self) -> CompactionSpace:
        return CompactionSpace()

    def compaction_backlog(self) -> float:
        return 0.0  # SQLite has no compactions

    def reusable_bytes(self) -> int:
        """The free pages of the file, and the second file of a rewrite, which is given up if space becomes short."""
        return self._file.reader.pragma("freelist_count") * PAGE_BYTES + self._second_file_bytes()

    def _second_file_bytes(self) -> int:
        rewrite = self._maintenance.rewrite
        other = self._replaced if rewrite is None else rewrite.target
        return 0 if other is None else self._bytes_of(f"{other.path.name}*")

    def allow_format(self, version: int) -> None:
        if version >= LARGE_VALUES_FORMAT:
            self._file.separates_large_values = True

    async def maintain(self) -> bool:
        async with self._maintaining:
            return await self._take_step()

    def purge_bytes(self, deleted_bytes: int = 0) -> int:
        """A purge first deletes the second file of an earlier rewrite, such as that of a purge that was stopped."""
        return max(0, rewrite_bytes(self._used_bytes() - deleted_bytes) - self._second_file_bytes())

    async def purge(self) -> AsyncGenerator[PurgeStep]:
        """Rewrite the file. Nothing else is certain: SQLite leaves old bytes in free pages, and within used ones."""
        async with self._maintaining:
            while self._has_replaced_file():
                yield PurgeStep(0.0, is_waiting=not await self._take_step())
            maintenance, used_bytes = self._maintenance, self._used_bytes()
            await self._in_background(maintenance.begin_rewrite)
            while self._maintenance is maintenance:
                if maintenance.rewrite is None:
                    raise PurgeFailed(maintenance.given_up_because)
                yield PurgeStep(min(1.0, maintenance.rewrite.copied_bytes / used_bytes))
                await self._take_step()
            while self._has_replaced_file():
                yield PurgeStep(1.0, is_waiting=not await self._take_step())
            await self._in_background(lambda: sync_directory(self._directory))

    def _has_replaced_file(self) -> bool:
        return self._replaced is not None

    def _used_bytes(self) -> int:
        return (self._file.reader.pragma("page_count") - self._file.reader.pragma("freelist_count")) * PAGE_BYTES

    async def _take_step(self) -> bool:
        self._file.failure.check()
        if self._replaced is not None:
            if self._replaced.views and not self._maintenance.is_space_short():
                return False
            self._replaced.close_views()
            return await self._in_background(self._delete_replaced)
        has_more = await self._in_background(self._maintenance.step)
        self._file.stop_sharing()  # the step may have committed
        rewrite = self._maintenance.rewrite
        if rewrite is not None and rewrite.has_all_rows and rewrite.target.failure.first is None:
            self._change_file(rewrite)
        return has_more

    def close(self) -> None:
        with self._opened:  # releases the resources in reverse order, even if the sync fails
            if self._file.failure.first is None:
                self._syncs.sync_now()

    def _flush(self) -> None:
        with self._flush_lock:
            self._file.sync()

    async def _in_background(self, step: Callable[[], Result]) -> Result:
        def run() -> Result:
            with self._file.recording_failure():
                return step()

        return await asyncio.get_running_loop().run_in_executor(self._background, run)

    def _change_file(self, rewrite: Rewrite) -> None:
        """Continue with the new file. A sync that is running covers only batches that both files have."""
        self._file.failure.check()
        try:
            rewrite.finish()  # first, because a sync of the new file counts only if it covers this commit
        except EngineFailed as failure:
            self._file.failure.record(failure)
            raise
        self._file.pin_views()  # the old file stays until its pinned views are closed
        self._replaced, self._file = self._file, rewrite.target
        self._maintenance = Maintenance(self._file, self._config)

    def _delete_replaced(self) -> bool:
        assert self._replaced is not None
        self._flush()  # makes the new file durable, after a sync of the old one has ended
        self._replaced.close_for_deletion()
        delete_other_files(self._file.path)
        self._replaced = None
        return True

    def _close_other_files(self) -> None:
        """Close the second file of a rewrite, which the next start deletes."""
        if self._maintenance.rewrite is not None:
            self._maintenance.rewrite.target.close_for_deletion()
        if self._replaced is not None:
            self._replaced.close()

    def _bytes_of(self, pattern: str) -> int:
        size = 0
        for path in self._directory.glob(pattern):
            with suppress(FileNotFoundError):  # deleted by the maintenance meanwhile
                size += path.stat().st_size
        return size


def copy_file(path: Path, directory: Path) -> None:
    """Write a durable copy of the database, as of one moment, into a new directory. Blocks; raises OSError.

    The WAL can't be restarted during the copy and grows with every write.
    """
    make_directory(directory.parent)
    directory.mkdir()
    copy = directory / FIRST_FILE
    try:
        with closing(connect(path, "ro")) as source, closing(connect(copy, "rwc")) as target:
            source.backup(target)
    except sqlite3.Error as error:
        raise OSError(errno.EIO, f"the copy failed: {error}", str(copy)) from error
    sync_file(copy)
    sync_directory(directory)
    sync_directory(directory.parent)
