"""The write-ahead log (WAL) of an SQLite file: syncs, and the checkpoints that copy it into the database file.

A commit appends to the WAL without a sync. `sync` calls fdatasync on the WAL. See docs/internals/storage.md.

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

On a nearly full device the WAL must fit into the space that is left, or the deletions that free space would stop the
node. Checkpoints then start earlier, and if that is not enough, the writer waits for one (`has_room_for`).
"""

import os
import sqlite3
import struct
import threading
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack

from ringhold.core.host.system import sync_content

from ..engine import EngineFailed
from ..failure import StickyFailure, engine_failure
from .connections import PrefetchReaders, SqliteReader, SqliteWriter
from .settings import PAGE_BYTES, SqliteConfig, configure, connect

PAGES_MIN = 64
"""The free space is checked after this many pages. A shorter WAL needs no checkpoint, however full the device is."""

CHECKPOINT_SHARE_OF_FREE = 16
WAIT_SHARE_OF_FREE = 4
"""A checkpoint starts, or the writer waits for one, when the WAL is this part of the free space. The length of the WAL
is an estimate, and a checkpoint needs as much space again if the database file grows."""

CHECKS_PER_CHECKPOINT = 8
"""While a WAL is shorter than its estimate, it is looked at this often for each `checkpoint_bytes` of the estimate."""

_HEADER = struct.Struct(">8xI4x8s8x")
"""The WAL's header has its page size, and a salt that changes with each restart (SQLite's file format, section 4.1)."""
_FRAME_HEADER = struct.Struct(">8x8s8x")
"""What precedes each page in the WAL. It has the salt of the time when it was written."""


class WriteAheadLog:
    """Syncs the WAL, copies it when it has grown by `checkpoint_bytes`, and restarts it.

    Its methods block, and raise sqlite3.Error, OSError and EngineFailed. `opened` releases its resources.
    """

    def __init__(
        self,
        *,
        writer: SqliteWriter,
        prefetch_readers: PrefetchReaders,
        config: SqliteConfig,
        failure: StickyFailure,
        opened: ExitStack,
    ) -> None:
        self.write_lock = threading.Lock()  # held while the writer is in use
        self.is_too_long = False
        self._writer = writer
        self._prefetch_readers = prefetch_readers
        self._config = config
        self._failure = failure
        self._pages_between = config.checkpoint_bytes // PAGE_BYTES
        self._counted = 0  # pages of all commits
        self._counted_at_start = 0  # of the last checkpoint
        self._counted_at_check = 0  # of the free space
        self._counted_at_restart = 0  # each checkpoint corrects it
        self._pages_in_log = 0  # as the last checkpoint has found it
        self._pages_copied = 0
        self._can_complete = False
        self._checkpoint: Future[None] | None = None
        self._connection_lock = threading.Lock()  # held while the connection is in use; taken before `write_lock`
        self._connection = connect(writer.path, "rw")
        opened.callback(self._connection.close)
        self._guard = SqliteReader(path=writer.path, cache_bytes=0, failure=failure)
        opened.callback(self._guard.close)
        # The first read has created the WAL, and it exists until the last connection closes. (The database file must
        # not be opened like this: closing it would release SQLite's locks.)
        self._file = os.open(f"{writer.path}-wal", os.O_RDWR)
        opened.callback(os.close, self._file)
        self._executor = opened.enter_context(ThreadPoolExecutor(1, thread_name_prefix="engine-checkpoint"))
        self._limit_file(4 * config.checkpoint_bytes)

    @property
    def is_long(self) -> bool:
        """Whether the WAL is four times as long as usual, because of a view or of a writer that never syncs."""
        return self._pages >= 4 * self._config.checkpoint_bytes // PAGE_BYTES

    @property
    def is_empty(self) -> bool:
        """Whether the WAL has hardly more than its restart."""
        return self._pages < PAGES_MIN

    @property
    def file_bytes(self) -> int:
        return os.fstat(self._file).st_size

    @property
    def _pages(self) -> int:
        return self._counted - self._counted_at_restart

    def count_pages(self, pages: int) -> None:
        """Count the pages of a commit, under `write_lock`. Starts a checkpoint if it is due and none is running.

        `pages` is an estimate, with a page for each row. The rows of a bulk job share pages, and the same pages change
        in many commits. A checkpoint that came too early would copy them again and again, so the WAL is asked first.
        """
        self._counted += pages
        is_due = self._counted - self._counted_at_start >= self._pages_between
        if not is_due or (self._checkpoint is not None and not self._checkpoint.done()):
            return
        if self._has_pages(self._pages_between):
            self._counted_at_start = self._counted
            self._checkpoint = self._executor.submit(self._run_checkpoint)
        else:
            self._counted_at_restart = self._counted - self._pages_between
            self._counted_at_start = self._counted_at_restart + self._pages_between // CHECKS_PER_CHECKPOINT

    def _has_pages(self, pages: int) -> bool:
        """Whether this many were written since the last restart. The size of the file doesn't tell: it is reused."""
        page_bytes, salt = self._header()
        last = os.pread(self._file, _FRAME_HEADER.size, _HEADER.size + (pages - 1) * (_FRAME_HEADER.size + page_bytes))
        return len(last) == _FRAME_HEADER.size and _FRAME_HEADER.unpack(last) == (salt,)

    def _header(self) -> tuple[int, bytes]:
        """The page size and the salt. They are zeros before the first commit."""
        return _HEADER.unpack(os.pread(self._file, _HEADER.size, 0).ljust(_HEADER.size, b"\x00"))

    def has_room_for(self, pages: int) -> bool:
        """Whether the WAL may grow by this much. If not, `restart_now` makes as much room as possible."""
        if self._counted + pages - self._counted_at_check < PAGES_MIN:
            return True
        self._counted_at_check = self._counted
        device = os.fstatvfs(self._file)
        free_pages = device.f_bavail * device.f_frsize // PAGE_BYTES
        self._pages_between = min(
            self._config.checkpoint_bytes // PAGE_BYTES, max(PAGES_MIN, free_pages // CHECKPOINT_SHARE_OF_FREE)
        )
        return self.is_empty or self._pages + pages <= free_pages // WAIT_SHARE_OF_FREE

    def sync(self) -> None:
        """Make all earlier commits durable."""
        sync_content(self._file)
        self._complete()

    def wait_for_checkpoint(self) -> None:
        """Let a running checkpoint end, and complete it. For a writer in the background, which never syncs."""
        if self._checkpoint is not None:
            wait([self._checkpoint])
        self._complete()

    def restart_now(self) -> bool:
        """Copy and restart the WAL while writers wait. Returns False if a view prevents it."""
        with self._connection_lock, self._prefetch_readers.paused(), self.write_lock:
            self._can_complete = False
            return self._copy() and self._restart()

    def shrink(self) -> None:
        """Copy the WAL, which shortens a vacuumed database, and cut it off. A busy writer or a view prevents it."""
        with self._connection_lock:
            self._copy_most()
            counted = self._counted
            if self._copy():
                with self._prefetch_readers.paused(), self.write_lock:
                    if self._counted == counted:
                        self._can_complete = False
                        self._limit_file(0)
                        self._restart()
                        self._limit_file(4 * self._config.checkpoint_bytes)

    def _run_checkpoint(self) -> None:
        try:
            with self._connection_lock:
                self._copy_most()
        except (sqlite3.Error, OSError) as error:
            self._failure.record(engine_failure(error, self._writer.path.parent))
        except EngineFailed as failure:
            self._failure.record(failure)

    def _copy_most(self) -> None:
        """Copy twice while the writer continues. `_complete` copies the rest; if the WAL is long, it is copied here."""
        self._copy()
        first_pages = self._pages_in_log
        self._can_complete = self._copy() or self._pages_copied >= first_pages  # otherwise a view retains pages
        if self._can_complete and self.is_long:
            with self._prefetch_readers.paused(), self.write_lock:
                self._can_complete = False
                if self._copy():
                    self._restart()

    def _complete(self) -> None:
        """If a checkpoint has left only a few pages, copy them and restart the WAL, unless a commit continues it."""
        if not self._can_complete or not self._connection_lock.acquire(blocking=False):
            return
        try:
            self._can_complete = False
            counted = self._counted
            if self._copy():
                with self._prefetch_readers.paused(), self.write_lock:
                    if self._counted == counted:
                        self._restart()
        finally:
            self._connection_lock.release()

    def _restart(self) -> bool:
        """Make the first commit after a complete copy, which restarts the WAL unless a reader uses it."""
        before = self._header()
        self._writer.commit_no_op()
        if self._header() == before:
            return False
        self._counted_at_start = self._counted_at_restart = self._counted
        self.is_too_long = False
        return True

    def _limit_file(self, size: int) -> None:
        """The first commit after a restart cuts the file to this size, after it has synced the new header."""
        configure(self._writer.run, {"journal_size_limit": size})

    def _copy(self) -> bool:
        """Copy all pages that no view retains, without waiting for locks. Returns whether all pages were copied.

        The read transaction avoids the "WAL-reset bug" of SQLite 3.7.0 to 3.51.2. If the writer restarts the WAL just
        after a checkpoint has read its header, the checkpoint marks the old number of frames as copied, and the new
        frames up to that number are lost. A reader holds one of two kinds of locks (wal.c), and each prevents one half
        of this. With read lock 0 the checkpoint can't get this lock exclusively, and neither copies nor marks anything
        (`walCheckpoint`). With any other, the writer can't restart the WAL (`walRestartLog`).
        """
        counted = self._counted
        self._guard.begin()
        try:
            is_busy, in_log, copied = self._connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()[0]
        finally:
            self._guard.end()
        if is_busy:  # another program runs a checkpoint
            return False
        self._pages_in_log, self._pages_copied = in_log, copied
        self._counted_at_restart = counted - in_log
        self.is_too_long = in_log >= self._config.wal_bytes_max // PAGE_BYTES
        return bool(in_log == copied)
