"""The tables of the SQLite engine, and the statements that read and write them.

`rows` is one tree in the order of the keys (WITHOUT ROWID). Compared with the table that sqlitedict creates, a get
takes 5 µs instead of 6, a scan of 100 rows 40 µs instead of 120, and writes take 15 % longer. But to compare a key of
such a tree, SQLite reads the whole row, so that a large row slows down every search that passes it. A large value is
therefore stored in the table `large`, and its row has the id instead. Triggers delete the value with its row.

Large values are separated from storage format 3 on. The table `conversion` has the key up to which those of an older
file have been moved (maintenance.py).
"""

import sqlite3
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any, TypeAlias

from ..engine import KeyRange, WriteBatch
from .settings import PAGE_BYTES, configure, connect

TABLE = "rows"

SMALL_VALUE_BYTES_MAX = 900
"""A row of `rows` stays within its page up to 1,002 bytes, with its key."""

INCREMENTAL = 2
"""The value of `PRAGMA auto_vacuum` with which `PRAGMA incremental_vacuum` can shorten the file."""

Statement: TypeAlias = tuple[str, Sequence[bytes | bytearray | int | None]]
"""Python binds a bytearray at once, but looks for an adapter of bytes first. For a key, copying costs less."""

# Integers sort before all blobs. With a function such as typeof(), each DELETE would copy its pages into a journal.
_DELETE_LARGE = "WHEN old.value < x'' BEGIN DELETE FROM large WHERE id = old.value AND key = old.key; END"
_SCHEMA = f"""
    BEGIN;
    CREATE TABLE IF NOT EXISTS rows (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS large (id INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS conversion (id INTEGER PRIMARY KEY, next_key BLOB);
    CREATE TRIGGER IF NOT EXISTS row_deleted AFTER DELETE ON rows {_DELETE_LARGE};
    CREATE TRIGGER IF NOT EXISTS row_replaced AFTER UPDATE ON rows {_DELETE_LARGE};
    COMMIT;
"""

# A damaged id must look neither like a missing row nor like the value of another key. It gives an empty value, which
# fails its checksum.
_VALUE = (
    "CASE typeof(value) WHEN 'integer' "
    "THEN ifnull((SELECT value FROM large WHERE id = rows.value AND key = rows.key), x'') ELSE value END"
)
_IN_RANGE = "FROM rows WHERE key >= ? AND key < ?"
# Recent versions of SQLite plan with the value of a bare `LIMIT ?`, and so recompile the statement after each binding.
_LIMIT = "LIMIT ?+0"
GET = f"SELECT {_VALUE} FROM rows WHERE key = ?"  # noqa: S608 - constants only
SCAN_UP = f"SELECT key, {_VALUE} {_IN_RANGE} ORDER BY key {_LIMIT}"
SCAN_DOWN = f"SELECT key, {_VALUE} {_IN_RANGE} ORDER BY key DESC {_LIMIT}"
SCAN_FROM = f"SELECT key, {_VALUE} FROM rows WHERE key >= ? ORDER BY key {_LIMIT}"  # noqa: S608 - constants only
KEYS_UP = f"SELECT key {_IN_RANGE} ORDER BY key {_LIMIT}"
KEYS_DOWN = f"SELECT key {_IN_RANGE} ORDER BY key DESC {_LIMIT}"
SIZES_FROM = f"SELECT key, length(value) FROM rows WHERE key >= ? ORDER BY key {_LIMIT}"  # noqa: S608 - constants only
"""An id counts as a small value."""
LAST_LARGE_ID = "SELECT ifnull(max(id), 0) FROM large"
GET_CONVERSION = "SELECT next_key FROM conversion"
SET_CONVERSION = "REPLACE INTO conversion VALUES (0, ?)"
_DELETE_RANGE = f"DELETE {_IN_RANGE}"

# Numbers of rows for which there are statements. There are few enough for all to stay prepared (Python caches 128 for
# each connection), and close enough that at most a quarter of a statement is padding (which takes 15 % of its time).
# The largest has 768 variables, below the 999 that every SQLite allows.
_SIZES: tuple[int, ...] = (
    *range(1, 9),
    *range(10, 17, 2),
    *range(20, 33, 4),
    *range(40, 65, 8),
    *range(80, 129, 16),
    *range(160, 257, 32),
)
_ROWS_MAX = _SIZES[-1]


def prepare_file(path: Path) -> None:
    """Create the database file and the tables that are missing, and recover the WAL. Raises sqlite3.Error.

    Readers of format 2 ignore the other tables than `rows`, and can use a file with any `auto_vacuum`.
    """
    # A connection that rolls back an interrupted creation keeps the `auto_vacuum` that it has read before.
    connect(path, "rwc").close()
    with closing(connect(path, "rw")) as connection:

        def run(sql: str) -> list[Any]:
            return connection.execute(sql).fetchall()

        configure(run, {"synchronous": 2})  # FULL: a new file has a rollback journal, for which NORMAL is not safe
        if run("PRAGMA page_count") == [(0,)]:
            configure(run, {"page_size": PAGE_BYTES, "auto_vacuum": INCREMENTAL})
        elif run("PRAGMA auto_vacuum") == [(1,)]:  # the default of some builds, with which every commit moves pages
            configure(run, {"auto_vacuum": INCREMENTAL})
        mode = run("PRAGMA journal_mode=WAL")[0][0]
        if mode != "wal":
            raise sqlite3.NotSupportedError(
                f"the file system of {path} does not support a write-ahead log, only {mode!r}"
            )
        connection.executescript(_SCHEMA)


def statements_of(batch: WriteBatch, large_ids: Iterator[int] | None) -> Iterator[Statement]:
    """The SQL statements of a batch, each for many rows. Without `large_ids` all values are stored in `rows`."""
    # Not `executemany`, which releases the GIL for every row.
    for start, end in batch.range_deletes:
        yield _DELETE_RANGE, [start, end]
    changes = batch.changes.items()
    for keys in _chunks([key for key, value in changes if value is None]):
        size = _size_for(len(keys))
        yield _delete_sql(size), _padded(keys, size)
    puts: list[tuple[bytes, Any]] = [row for row in changes if row[1] is not None]
    if large_ids is not None:
        large = [(next(large_ids), key, value) for key, value in puts if len(value) > SMALL_VALUE_BYTES_MAX]
        if large:
            puts = list((dict(puts) | {key: large_id for large_id, key, _ in large}).items())
        for rows in _chunks(large):
            size = _size_for(len(rows))
            yield _insert_large_sql(size), _padded(list(chain.from_iterable(rows)), 3 * size)
    for rows in _chunks(puts):
        size = _size_for(len(rows))
        yield _upsert_sql(size), _padded(list(chain.from_iterable(rows)), 2 * size)


def select_many(keys: Sequence[bytes]) -> Statement:
    """A statement that returns one row, which starts with the values of the keys in their order."""
    size = _size_for(len(keys))
    return _select_sql(size), [*map(bytearray, keys), *[None] * (size - len(keys))]


def select_keys(ranges: Sequence[KeyRange], limit: int, reverse: bool) -> Statement:
    """A statement that returns the first keys of each range, each after the position of its range, in any order."""
    values: list[bytearray | int] = []
    for start, end in ranges:
        values += bytearray(start), bytearray(end), limit
    return _select_keys_sql(len(ranges), reverse), values


def select_all_keys(ranges: Sequence[KeyRange], limit: int) -> Statement:
    """Like `select_keys`, but with one limit for all ranges. A seek then takes a third less, as they share a cursor."""
    size = _size_for(len(ranges))
    edges: list[bytearray | int | None] = [*map(bytearray, chain.from_iterable(ranges))]
    return _select_all_keys_sql(size), [*edges, *[None] * (2 * size - len(edges)), limit]


def changed_pages(batch: WriteBatch) -> int:
    """About how many pages a batch writes to the WAL.

    A range delete frees most pages of `rows` without writing them, but each of its large values changes a page.

    >>> changed_pages(WriteBatch({b"a": b"", b"b": bytes(10_000), b"c": None}, range_deletes=[(b"d", b"e")]))
    37
    >>> changed_pages(WriteBatch({b"%040d" % number: b"" for number in range(1_000)}, is_dense=True))
    51
    """
    value_bytes = sum(map(len, filter(None, batch.changes.values())))
    pages = len(batch.changes) + value_bytes // PAGE_BYTES
    if batch.is_dense:  # pages that are half full, and those above them in the tree
        pages = min(pages, 2 * (sum(map(len, batch.changes)) + value_bytes) // PAGE_BYTES + 32)
    return pages + 32 * len(batch.range_deletes)


@cache
def _upsert_sql(size: int) -> str:
    """An upsert, because REPLACE deletes and inserts, which changes 50 % more pages. NULL rows are padding."""
    rows = ",".join(["(?,?)"] * size)
    return (
        f"INSERT INTO rows(key, value) SELECT column1, column2 FROM (VALUES {rows}) WHERE column1 IS NOT NULL "  # noqa: S608 - question marks only
        "ON CONFLICT(key) DO UPDATE SET value = excluded.value"
    )


@cache
def _insert_large_sql(size: int) -> str:
    rows = ",".join(["(?,?,?)"] * size)
    return f"INSERT INTO large SELECT * FROM (VALUES {rows}) WHERE column1 IS NOT NULL"  # noqa: S608 - question marks only


@cache
def _delete_sql(size: int) -> str:
    return f"DELETE FROM rows WHERE key IN ({','.join('?' * size)})"  # noqa: S608 - question marks only


@cache
def _select_sql(size: int) -> str:
    """Reads `size` keys in half the time of separate reads. Column names are short: Python decodes them each time."""
    return f"SELECT {','.join([f'({GET}) v'] * size)}"


@cache
def _select_keys_sql(size: int, reverse: bool) -> str:
    first = KEYS_DOWN if reverse else KEYS_UP
    return " UNION ALL ".join(f"SELECT {at}, key FROM ({first})" for at in range(size))  # noqa: S608 - constants only


@cache
def _select_all_keys_sql(size: int) -> str:
    """CROSS JOIN makes the ranges the outer loop. NULL ranges are padding."""
    ranges = ",".join([f"({at},?,?)" for at in range(size)])
    return f"SELECT column1, key FROM (VALUES {ranges}) CROSS JOIN rows ON key >= column2 AND key < column3 {_LIMIT}"  # noqa: S608 - question marks only


def _chunks(rows: list[Any]) -> Iterator[list[Any]]:
    return (rows[at : at + _ROWS_MAX] for at in range(0, len(rows), _ROWS_MAX))


def _size_for(count: int) -> int:
    return _SIZES[bisect_left(_SIZES, count)]


def _padded(values: Sequence[bytes], size: int) -> list[bytes | None]:
    return [*values, *[None] * (size - len(values))]
