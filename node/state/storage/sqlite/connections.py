"""The connections to one SQLite file: one writer through sqlitedict, and read-only connections.

sqlitedict owns the only writing connection, which it uses in its own thread. A read through that thread takes ten
times as long as one on a separate read-only connection to the same file.

Pitfalls of sqlitedict, to check again before its upper bound is raised:

* Its default codecs use pickle, which executes code from the file (CVE-2024-35515). Ringhold replaces all four, so it
  is not affected.
* It sets `synchronous=OFF` on every connection, and inspects the stack on every call unless `outer_stack=False`.
* A failed COMMIT, or an error after the first result row, kills its thread and leaves the caller waiting, so every wait
  needs a timeout. Other errors surface on the next call.
* Each `SqliteDict` is one connection, and `executemany` releases the GIL for every row, so Ringhold uses one writer
  with multi-row statements. It has no range scans, so reads use SQL on separate connections.
"""

import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

from sqlitedict import SqliteDict

from ..engine import KeyRange, Row, rows_within
from ..failure import StickyFailure, engine_failure
from . import tables
from .settings import KIB, PRAGMAS, configure, connect
from .tables import Statement

KEYS_PER_SELECT_MAX = 64
RANGES_PER_SELECT_MAX = 16
SPARSE_RANGES_MAX = 64
JOINED_LIMIT_MAX = 64
"""Short scans share a statement. That halves the time of a seek, but makes each key costlier."""
WATCH_S = 0.5

OWN_TRANSACTION = "WITH unused AS (SELECT 1) "
"""Python begins no transaction for a statement with this prefix, so SQLite commits it or rolls it back by itself."""


def _unchanged(value: bytes) -> bytes:
    return value


class SqliteWriter:
    """The SqliteDict of the file, and the batches that go through the queue of its thread.

    Raises sqlite3.Error. Then a transaction may be open that must not be committed: call `abandon`.
    """

    def __init__(self, *, path: Path, cache_bytes: int, stall_s_max: float) -> None:
        self.path = path
        self._stall_s_max = stall_s_max
        self._dict = SqliteDict(
            str(path.absolute()),  # some builds take a relative path that starts with `file:` for a URI
            tablename=tables.TABLE,
            journal_mode="WAL",
            # The default codecs use pickle, which executes code from the file (CVE-2024-35515).
            encode=_unchanged,
            decode=_unchanged,
            encode_key=_unchanged,
            decode_key=_unchanged,
            outer_stack=False,  # the default inspects the call stack at every call
        )
        self._thread = self._dict.conn
        with ExitStack() as opened:
            opened.callback(self.close)
            # sqlitedict's `Queue` is written in Python, which makes each hand-over to the thread costlier.
            replaced, self._thread.reqs = self._thread.reqs, SimpleQueue()
            replaced.put(("", (), None, None))  # an empty statement, in case the thread is already waiting there
            configure(self.run, {**PRAGMAS, "journal_mode": "wal", "cache_size": -cache_bytes // KIB})
            opened.pop_all()

    def commit(self, statements: Iterable[Statement]) -> None:
        """Run statements in one transaction, which Python begins before the first INSERT, REPLACE or DELETE.

        Most batches have a single statement. Within a transaction, SQLite would copy each page before it changes it,
        in order to undo the statement alone. The thread runs every queued statement, even if an earlier one failed, so
        with several statements COMMIT must wait for their success, or it would commit a part of them.
        """
        *first, (last_sql, last_values) = statements
        if not first:
            self.run(OWN_TRANSACTION + last_sql, last_values)
            return
        for sql, values in first:
            self._thread.execute(sql, values)
        self.run(last_sql, last_values)
        self.run("COMMIT")

    def commit_no_op(self) -> None:
        ((version,),) = self.run("PRAGMA user_version")
        self.run(f"PRAGMA user_version={version}")

    def vacuum(self, pages: int) -> None:
        """Move the last pages of the file into free ones. The next complete checkpoint shortens the file.

        One statement for each page: SQLite moves further pages while the rows of the statement are fetched, and an
        error at that time would end sqlitedict's thread.
        """
        self.commit([("BEGIN", ()), *[("PRAGMA incremental_vacuum(1)", ())] * pages])

    def run(self, sql: str, values: Sequence[bytes | bytearray | int | None] = ()) -> list[tuple[Any, ...]]:
        """Queue a statement, wait for it and all earlier ones, and return its rows."""
        answers: SimpleQueue[Any] = SimpleQueue()
        self._thread.execute(sql, values, answers)
        rows = []
        while isinstance(answer := self._next(answers), tuple):
            rows.append(answer)
        self._thread.check_raise_error()
        return rows

    def _next(self, answers: "SimpleQueue[Any]") -> Any:
        """Wait for a response with a timeout: if the thread has died, sqlitedict would wait forever."""
        waited_s = 0.0
        while True:
            try:
                return answers.get(timeout=WATCH_S)
            except Empty as error:
                waited_s += WATCH_S
                if not self._thread.is_alive():
                    raise sqlite3.OperationalError(f"the writer thread of {self.path} has died") from error
                if waited_s >= self._stall_s_max:
                    raise sqlite3.OperationalError(f"a write to {self.path} took more than {waited_s} s") from error

    def close(self) -> None:
        """End the thread. When the last connection closes, SQLite copies the WAL into the database and removes it."""
        self._dict.close(do_log=False, force=True)
        self._thread.join(self._stall_s_max)
        if self._thread.is_alive():
            raise sqlite3.OperationalError(f"closing {self.path} took more than {self._stall_s_max} s")

    def abandon(self) -> None:
        """Leave the connection open until the process ends.

        Closing it would start a checkpoint. After a failed sync, that could copy pages from the WAL into the database
        that never reached the disk, while recovery at the next start verifies them. SqliteDict closes its connection
        when it is garbage collected, but not without its `conn`.
        """
        self._dict.conn = None


class SqliteReader:
    """Reads on one read-only connection. Cursors are never left open: an open one retains old versions."""

    def __init__(self, *, path: Path, cache_bytes: int, failure: StickyFailure) -> None:
        self._directory = path.parent
        self._failure = failure
        self._connection = connect(path, "ro", cache_bytes)
        self._cursor = self._connection.cursor()

    def get(self, key: bytes) -> bytes | None:
        rows = self.rows(tables.GET, (key,))
        return rows[0][0] if rows else None

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        found: list[bytes | None] = []
        for at in range(0, len(keys), KEYS_PER_SELECT_MAX):
            some = keys[at : at + KEYS_PER_SELECT_MAX]
            found += self.rows(*tables.select_many(some))[0][: len(some)]
        return found

    def scan(self, start: bytes, end: bytes, limit: int, reverse: bool, bytes_max: int = 0) -> list[Row]:
        sql = tables.SCAN_DOWN if reverse else tables.SCAN_UP
        if not bytes_max:
            return self.rows(sql, (start, end, limit))
        self._failure.check()
        try:
            with closing(self._connection.execute(sql, (start, end, limit))) as cursor:
                return rows_within(cursor, bytes_max)
        except sqlite3.Error as error:
            raise self._failure.record(engine_failure(error, self._directory)) from error

    def scan_keys(self, ranges: Sequence[KeyRange], limit: int, reverse: bool) -> list[list[bytes]]:
        if len(ranges) > 1 and limit <= JOINED_LIMIT_MAX:
            return self._scan_keys_together(ranges, limit, reverse)
        sql = tables.KEYS_DOWN if reverse else tables.KEYS_UP
        execute = self._cursor.execute
        self._failure.check()
        try:
            return [
                [key for (key,) in execute(sql, (bytearray(start), bytearray(end), limit))] for start, end in ranges
            ]
        except sqlite3.Error as error:
            raise self._failure.record(engine_failure(error, self._directory)) from error

    def _scan_keys_together(self, ranges: Sequence[KeyRange], limit: int, reverse: bool) -> list[list[bytes]]:
        found: list[list[bytes]] = [[] for _ in ranges]
        # A lookup has a range for each value in each group, and most are empty. Then one cheaper statement reads all.
        may_be_sparse, keys_max = RANGES_PER_SELECT_MAX < len(ranges) <= SPARSE_RANGES_MAX, len(ranges) // 2
        if may_be_sparse and len(rows := self.rows(*tables.select_all_keys(ranges, keys_max))) < keys_max:
            for position, key in rows:
                found[position].append(key)
        else:
            for at in range(0, len(ranges), RANGES_PER_SELECT_MAX):
                some = ranges[at : at + RANGES_PER_SELECT_MAX]
                for position, key in self.rows(*tables.select_keys(some, limit, reverse)):
                    found[at + position].append(key)
        for keys in filter(None, found):  # SQL promises no order
            keys.sort(reverse=reverse)
            del keys[limit:]
        return found

    def scan_from(self, start: bytes, limit: int, bytes_max: int) -> list[Row]:
        """At most `limit` rows from `start` on. The last one is the first that exceeds `bytes_max`."""
        self._failure.check()
        rows = []
        try:
            with closing(self._connection.execute(tables.SCAN_FROM, (start, limit))) as cursor:
                for key, value in cursor:
                    rows.append((key, value))
                    bytes_max -= len(key) + len(value)
                    if bytes_max < 0:
                        break
        except sqlite3.Error as error:
            raise self._failure.record(engine_failure(error, self._directory)) from error
        return rows

    def pragma(self, name: str) -> int:
        return int(self.rows(f"PRAGMA {name}")[0][0])

    def begin(self) -> None:
        """Open a read transaction. The read pins the current version; BEGIN alone does not."""
        self.rows("BEGIN")
        self.rows("PRAGMA user_version")

    def end(self) -> None:
        """End the read transaction. After a failure, the connection is only closed."""
        if self._failure.first is None:
            self.rows("ROLLBACK")

    def close(self) -> None:
        self._connection.close()

    def rows(self, sql: str, values: Sequence[bytes | bytearray | int | None] = ()) -> list[Any]:
        self._failure.check()
        try:
            return self._cursor.execute(sql, values).fetchall()
        except sqlite3.Error as error:
            raise self._failure.record(engine_failure(error, self._directory)) from error


class PrefetchReaders:
    """The connections on which threads prefetch rows. `open_reader` is called when all are in use. Thread-safe.

    Their reads overlap without a gap, and each read prevents a restart of the WAL. So they pause for a restart.
    """

    def __init__(self, open_reader: Callable[[], SqliteReader]) -> None:
        self._open_reader = open_reader
        self._idle: list[SqliteReader] = []
        self._lock = threading.Lock()
        self._changed = threading.Condition(self._lock)
        self._reading = 0
        self._pauses = 0
        self._is_closed = False

    def get(self, key: bytes) -> bytes | None:
        """Finds nothing after `close`, because a rewrite can replace the file at any time. Raises EngineFailed."""
        with self._lock:
            while self._pauses:
                self._changed.wait()
            if self._is_closed:
                return None
            self._reading += 1
            reader = self._idle.pop() if self._idle else None
        try:
            reader = reader or self._open_reader()
            return reader.get(key)
        finally:
            with self._lock:
                self._reading -= 1
                if reader is not None:
                    self._idle.append(reader)
                if not self._reading:
                    self._changed.notify_all()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Wait for the reads that have begun. No other begins during the block."""
        with self._lock:
            self._pauses += 1
            self._changed.wait_for(lambda: not self._reading)
        try:
            yield
        finally:
            with self._lock:
                self._pauses -= 1
                self._changed.notify_all()

    def close(self) -> None:
        with self.paused():
            self._is_closed = True
            while self._idle:
                self._idle.pop().close()
