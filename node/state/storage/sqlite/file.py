"""One open SQLite file with its connections, its views and its WAL. An engine has a second one during a rewrite."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path

from ringhold.core.host.durability import sync_directory

from ..engine import EngineFailed, KeyRange, Row, ViewClosed, WriteBatch
from ..failure import StickyFailure, engine_failure
from . import tables
from .connections import PrefetchReaders, SqliteReader, SqliteWriter
from .settings import SqliteConfig
from .wal import WriteAheadLog

SHARED_READS_MAX = 4
"""A view makes this many reads without a transaction. Each takes the file's lock, which a transaction takes once."""


class SqliteView:
    """A view that reads the present rows through the file's own connection, until it is *pinned*.

    Most views are closed after one or two reads, before anything is written. The others are pinned: they use a read
    transaction on one of the pooled connections, which views of the same rows share.
    """

    def __init__(self, file: "SqliteFile") -> None:
        self._file = file
        self._reader: SqliteReader | None = file.reader
        self._reads = 0

    def get(self, key: bytes) -> bytes | None:
        return self._open_reader().get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._open_reader().get_many(keys)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        return self._open_reader().scan(start, end, limit, reverse, bytes_max)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        return self._open_reader().scan_keys(ranges, limit, reverse)

    def pin(self) -> None:
        if self._reader is self._file.reader:
            self._reader = self._file.begin_view(self)

    def close(self) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            self._file.end_view(self, reader)

    def _open_reader(self) -> SqliteReader:
        self._reads += 1
        if self._reads > SHARED_READS_MAX:
            self.pin()
        if self._reader is None:
            raise ViewClosed("the view was closed, or retained too much of the write-ahead log")
        return self._reader


class SqliteFile:
    """Opens or creates the file. Raises EngineFailed, and every later call does so too.

    `reader` and the views belong to the event loop's thread, `background_reader` to the thread of the maintenance.
    """

    def __init__(self, path: Path, config: SqliteConfig) -> None:
        self.path = path
        self.failure = StickyFailure()
        self.views: dict[SqliteView, SqliteReader] = {}  # the pinned ones, oldest first
        self._unpinned: dict[SqliteView, None] = {}
        self._current: SqliteReader | None = None
        """The transaction that has begun since rows last changed, if there is one. Views share it and its cache."""
        self._config = config
        self._idle: list[SqliteReader] = []
        self._is_discarded = False
        with ExitStack() as opened, self.recording_failure():
            tables.prepare_file(path)
            self._writer = SqliteWriter(
                path=path, cache_bytes=config.write_cache_bytes, stall_s_max=config.write_stall_s_max
            )
            opened.callback(self._close_writer)  # the last connection to close copies the WAL and removes it
            self.reader = SqliteReader(path=path, cache_bytes=config.read_cache_bytes, failure=self.failure)
            opened.callback(self.reader.close)
            self.background_reader = self._open_reader()
            opened.callback(self.background_reader.close)
            opened.callback(self._close_idle)
            self.prefetch_readers = PrefetchReaders(self._open_for_prefetching)
            opened.callback(self.prefetch_readers.close)
            self.log = WriteAheadLog(
                writer=self._writer,
                prefetch_readers=self.prefetch_readers,
                config=config,
                failure=self.failure,
                opened=opened,
            )
            # What a killed process has left in the system's cache is readable from here on, so it must be durable.
            # SQLite would sync the directory with its own first sync of the WAL, but it may never sync the WAL itself.
            self.log.sync()
            sync_directory(path.parent)
            self.separates_large_values = bool(self.reader.rows(tables.GET_CONVERSION))
            self._large_ids = count(self.reader.rows(tables.LAST_LARGE_ID)[0][0] + 1)
            self._opened = opened.pop_all()

    def commit(self, batch: WriteBatch, pages: int, *more: tables.Statement) -> None:
        """Write a batch of about `pages` pages, and further statements, in one transaction."""
        with self.log.write_lock, self.recording_failure():
            large_ids = self._large_ids if self.separates_large_values else None
            self._writer.commit([*tables.statements_of(batch, large_ids), *more])
            self.log.count_pages(pages)

    def vacuum(self, pages: int) -> None:
        """Remove this many free pages from the file."""
        with self.log.write_lock, self.recording_failure():
            self._writer.vacuum(pages)
            self.log.count_pages(2 * pages)  # a page that moves, and the one that refers to it

    def make_room(self, pages: int) -> None:
        """Before a commit: close the views if the WAL is too long, and restart it if the device is almost full."""
        if self.log.is_too_long:
            self.close_views()
        with self.recording_failure():
            if not self.log.has_room_for(pages) and not self.log.restart_now() and self.views:
                self.close_views()
                self.log.restart_now()

    def sync(self) -> None:
        with self.recording_failure():
            self.log.sync()

    def snapshot(self) -> SqliteView:
        self.failure.check()
        view = SqliteView(self)
        self._unpinned[view] = None
        return view

    def pin_views(self) -> None:
        """Call this before any row changes, so that open views keep the rows that they have now."""
        for view in list(self._unpinned):
            view.pin()
        self.stop_sharing()

    def stop_sharing(self) -> None:
        """Let the next view begin a transaction of its own. No checkpoint gets past one that is still in use."""
        self._current = None

    def begin_view(self, view: SqliteView) -> SqliteReader:
        if len(self.views) >= self._config.views_max:
            next(iter(self.views)).close()
        if self._current is None:
            with self.recording_failure():
                reader = self._idle.pop() if self._idle else self._open_reader()
            try:
                reader.begin()
            except EngineFailed:
                reader.close()
                raise
            self._current = reader
        del self._unpinned[view]
        self.views[view] = self._current
        return self._current

    def end_view(self, view: SqliteView, reader: SqliteReader) -> None:
        if reader is self.reader:
            del self._unpinned[view]
            return
        del self.views[view]
        if reader in self.views.values():
            return
        if reader is self._current:
            self._current = None
        try:
            reader.end()
        except EngineFailed:
            reader.close()
            raise
        if len(self._idle) < self._config.idle_views_max:
            self._idle.append(reader)
        else:
            reader.close()

    def close_views(self) -> None:
        self.log.is_too_long = False
        for view in list(self.views):
            view.close()

    def close(self) -> None:
        """Close all connections, but after a failure not the writer's (see `SqliteWriter.abandon`)."""
        with self._opened:
            for view in [*self._unpinned, *self.views]:
                view.close()
        self.failure.record(EngineFailed(f"the storage engine in {self.path.parent} is closed"))

    def close_for_deletion(self) -> None:
        """Close all connections, also after a failure: an open one would keep the space of the deleted file."""
        self._is_discarded = True
        self.close()

    @contextmanager
    def recording_failure(self) -> Iterator[None]:
        """Raise an earlier failure. Raise an error of SQLite or of the system as the failure of the file."""
        self.failure.check()
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            raise self.failure.record(engine_failure(error, self.path.parent)) from error

    def _open_reader(self) -> SqliteReader:
        return SqliteReader(path=self.path, cache_bytes=self._config.view_cache_bytes, failure=self.failure)

    def _open_for_prefetching(self) -> SqliteReader:
        with self.recording_failure():
            return SqliteReader(path=self.path, cache_bytes=self._config.view_cache_bytes // 4, failure=self.failure)

    def _close_writer(self) -> None:
        if self.failure.first is None or self._is_discarded:
            self._writer.close()
        else:
            self._writer.abandon()

    def _close_idle(self) -> None:
        while self._idle:
            self._idle.pop().close()
