"""The SQLite connections of the embedded engine: one writer through sqlitedict, and read-only connections.

sqlitedict owns the file and the only writing connection, which it uses in its own thread. A read through that thread
takes ten times as long as one on a separate read-only connection to the same file. See docs/storage-format.md.
"""

import errno
import sqlite3
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import cache
from itertools import chain
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, TypeAlias

from sqlitedict import SqliteDict

from ..runtime.descriptors import ensure_descriptors
from .durable_files import make_folder, sync_file, sync_folder
from .engine import KeyRange, Row, WriteBatch
from .failure import StickyFailure, engine_failure

FILE = "rows.sqlite"
TABLE = "rows"
FORMAT = 1
PAGE_BYTES = 4096
KEYS_PER_SELECT_MAX = 64
WATCH_S = 0.5

Statement: TypeAlias = tuple[str, list[bytes | None]]

_CREATE = "CREATE TABLE IF NOT EXISTS rows (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID"
_GET = "SELECT value FROM rows WHERE key = ?"
_DELETE_RANGE = "DELETE FROM rows WHERE key >= ? AND key < ?"
_SCAN_UP = "SELECT key, value FROM rows WHERE key >= ? AND key < ? ORDER BY key LIMIT ?"
_SCAN_DOWN = "SELECT key, value FROM rows WHERE key >= ? AND key < ? ORDER BY key DESC LIMIT ?"
_KEYS_UP = "SELECT key FROM rows WHERE key >= ? AND key < ? ORDER BY key LIMIT ?"
_KEYS_DOWN = "SELECT key FROM rows WHERE key >= ? AND key < ? ORDER BY key DESC LIMIT ?"

# Numbers of rows for which there are statements. There are few enough for all to stay prepared (Python caches 128 for
# each connection), and close enough that at most a quarter of a statement is padding (which takes 15 % of its time).
# The largest has 512 variables, below the 999 that every SQLite allows.
_SIZES: tuple[int, ...] = (
    *range(1, 9),
    *range(10, 17, 2),
    *range(20, 33, 4),
    *range(40, 65, 8),
    *range(80, 129, 16),
    *range(160, 257, 32),
)
_ROWS_MAX = _SIZES[-1]


def create_file(path: Path) -> None:
    """Create the database file if it is missing, in WAL mode and with the table that sqlitedict then uses.

    WITHOUT ROWID keeps all rows in one tree in the order of their keys. Compared with the table that sqlitedict
    creates, a get takes 5 µs instead of 6, a scan of 100 rows 40 µs instead of 120, and writes take 15 % longer. Raises
    sqlite3.Error.
    """
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA page_size={PAGE_BYTES}")
        mode = connection.execute("PRAGMA journal_mode=WAL").fetchall()[0][0]
        if mode != "wal":
            raise sqlite3.NotSupportedError(
                f"the file system of {path} does not support a write-ahead log, only {mode!r}"
            )
        connection.execute(_CREATE)


def copy_file(path: Path, folder: Path) -> None:
    """Write a compact, durable copy of the database, as of one moment, into a new folder. Blocks; raises OSError.

    The WAL can't be restarted during the copy and grows with every write.
    """
    make_folder(folder.parent)
    folder.mkdir()
    copy = folder / FILE
    try:
        with closing(sqlite3.connect(path, isolation_level=None)) as connection:
            connection.execute("VACUUM INTO ?", (str(copy),))
    except sqlite3.Error as error:
        raise OSError(errno.EIO, f"the copy failed: {error}", str(copy)) from error
    sync_file(copy)
    sync_folder(folder)
    sync_folder(folder.parent)


@cache
def _put_of(size: int) -> str:
    """An upsert, because REPLACE deletes and inserts, which changes 50 % more pages. NULL rows are padding."""
    rows = ",".join(["(?,?)"] * size)
    return (
        f"INSERT INTO rows(key, value) SELECT column1, column2 FROM (VALUES {rows}) WHERE column1 IS NOT NULL "  # noqa: S608 - question marks only
        "ON CONFLICT(key) DO UPDATE SET value = excluded.value"
    )


@cache
def _delete_of(size: int) -> str:
    return f"DELETE FROM rows WHERE key IN ({','.join('?' * size)})"  # noqa: S608 - question marks only


@cache
def _select_of(size: int) -> str:
    """One row with the values of `size` keys in their order. Takes half the time of `size` separate reads."""
    return f"SELECT {','.join([f'({_GET})'] * size)}"


def statements_of(batch: WriteBatch) -> Iterator[Statement]:
    """The SQL statements of a batch. Each statement handles many rows."""
    for start, end in batch.range_deletes:
        yield _DELETE_RANGE, [start, end]
    changes = batch.changes.items()
    for keys in _chunks([key for key, value in changes if value is None]):
        size = _size_for(len(keys))
        yield _delete_of(size), _padded(keys, size)
    for rows in _chunks([row for row in changes if row[1] is not None]):
        size = _size_for(len(rows))
        yield _put_of(size), _padded(list(chain.from_iterable(rows)), 2 * size)


def _chunks(rows: list[Any]) -> Iterator[list[Any]]:
    return (rows[at : at + _ROWS_MAX] for at in range(0, len(rows), _ROWS_MAX))


def _size_for(count: int) -> int:
    return _SIZES[bisect_left(_SIZES, count)]


def _padded(values: Sequence[bytes], size: int) -> list[bytes | None]:
    return [*values, *[None] * (size - len(values))]


def _unchanged(value: bytes) -> bytes:
    return value


class SqliteWriter:
    """The SqliteDict of the file, and the batches that go through the queue of its thread.

    Raises sqlite3.Error. Then a transaction may be open that must not be committed: call `abandon`.
    """

    def __init__(self, *, path: Path, cache_bytes: int, wal_bytes_kept: int, stall_s_max: float) -> None:
        self.path = path
        self._stall_s_max = stall_s_max
        self._dict = SqliteDict(
            str(path),
            tablename=TABLE,
            journal_mode="WAL",
            encode=_unchanged,
            decode=_unchanged,
            encode_key=_unchanged,
            decode_key=_unchanged,
            outer_stack=False,
        )
        self._thread = self._dict.conn
        self._configure("synchronous", 1)  # NORMAL; sqlitedict has set OFF
        self._configure("wal_autocheckpoint", 0)
        self._configure("cache_size", -cache_bytes // 1024)
        self._configure("temp_store", 2)  # in memory; with a temporary file a write takes 340 µs instead of 190
        self._configure("journal_size_limit", wal_bytes_kept)

    def _configure(self, pragma: str, value: int) -> None:
        """Set a pragma and read it back. SQLite ignores unknown pragmas, and a wrong value of these would lose rows."""
        self._thread.execute(f"PRAGMA {pragma}={value}")
        answers = self._finish(f"PRAGMA {pragma}", [])
        if answers != [(value,)]:
            raise sqlite3.NotSupportedError(f"PRAGMA {pragma} is {answers}, not {value}")

    def commit(self, batch: WriteBatch) -> None:
        """Write a batch in one transaction.

        The thread runs every queued statement, even if an earlier one failed. A single statement is rolled back when it
        fails, so that COMMIT can be queued directly behind it. With several statements COMMIT must wait for their
        success, or it would commit a part of them.
        """
        *first, last = statements_of(batch)
        for sql, values in first:
            self._thread.execute(sql, values)
        if first:
            self._finish(*last)
        else:
            self._thread.execute(*last)
        self._finish("COMMIT", [])

    def commit_no_op(self) -> None:
        """Commit a change without effect, from any thread, while no batch is being written."""
        self._finish(f"PRAGMA user_version={FORMAT}", [])

    def _finish(self, sql: str, values: list[bytes | None]) -> list[tuple[Any, ...]]:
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
    """Reads on one read-only connection. Cursors are always read to the end: an open one retains old versions."""

    def __init__(self, *, path: Path, cache_bytes: int, failure: StickyFailure) -> None:
        self._folder = path.parent
        self._failure = failure
        ensure_descriptors()
        self._connection = sqlite3.connect(
            f"{path.absolute().as_uri()}?mode=ro", uri=True, isolation_level=None, check_same_thread=False
        )
        self._connection.execute(f"PRAGMA cache_size={-cache_bytes // 1024}")
        self._cursor = self._connection.cursor()
        self.get(b"")  # the first read opens the WAL

    def get(self, key: bytes) -> bytes | None:
        rows = self._rows(_GET, (key,))
        return rows[0][0] if rows else None

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        found: list[bytes | None] = []
        for at in range(0, len(keys), KEYS_PER_SELECT_MAX):
            some = keys[at : at + KEYS_PER_SELECT_MAX]
            size = _size_for(len(some))
            found += self._rows(_select_of(size), _padded(some, size))[0][: len(some)]
        return found

    def scan(self, start: bytes, end: bytes, limit: int, reverse: bool) -> list[Row]:
        return self._rows(_SCAN_DOWN if reverse else _SCAN_UP, (start, end, limit))

    def scan_keys(self, ranges: Sequence[KeyRange], limit: int, reverse: bool) -> list[list[bytes]]:
        sql = _KEYS_DOWN if reverse else _KEYS_UP
        execute = self._cursor.execute
        self._failure.check()
        try:
            return [[key for (key,) in execute(sql, (start, end, limit))] for start, end in ranges]
        except sqlite3.Error as error:
            raise self._failure.record(engine_failure(error, self._folder)) from error

    def free_pages(self) -> int:
        """The unused pages of the file, which are filled before it grows."""
        return int(self._rows("PRAGMA freelist_count")[0][0])

    def begin(self) -> None:
        """Open a read transaction. The read pins the current version; BEGIN alone does not."""
        self._rows("BEGIN")
        self._rows("PRAGMA user_version")

    def end(self) -> None:
        """End the read transaction. After a failure, the connection is only closed."""
        if self._failure.first is None:
            self._rows("ROLLBACK")

    def close(self) -> None:
        self._connection.close()

    def _rows(self, sql: str, values: Sequence[bytes | int | None] = ()) -> list[Any]:
        self._failure.check()
        try:
            return self._cursor.execute(sql, values).fetchall()
        except sqlite3.Error as error:
            raise self._failure.record(engine_failure(error, self._folder)) from error
