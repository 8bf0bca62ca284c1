"""A process that writes numbered batches to an engine until it is killed, and the expected rows after each batch.

Run as `engine_writer.py KIND FOLDER`. It continues after the last batch in the folder and prints the number of each
batch that a sync has made durable. On a full device it prints `full` and exits.
"""

import asyncio
import sqlite3
import sys
from collections.abc import Mapping
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random

from ringhold.core.host.durability import make_directory
from ringhold.node.state.storage.engine import Engine, EngineFull, Row, WriteBatch
from ringhold.node.state.storage.opening import open_engine
from ringhold.node.state.storage.sqlite.engine import SqliteEngine
from ringhold.node.state.storage.sqlite.settings import SqliteConfig

KIB = 1024
LAST = b"last"
KEYS = 300
ROWS_MAX = 1_000_000


def small_engine(kind: str, path: Path) -> Engine:
    """An engine with frequent maintenance: SQLite's log restarts every few dozen batches."""
    if kind == "sqlite":
        return SqliteEngine(path, SqliteConfig(checkpoint_bytes=128 * KIB))
    return open_engine(kind, path)


def batch_number(number: int) -> WriteBatch:
    """Batch `number`, which is always the same: up to 2 KB of puts and deletes, single or of a range, among 300 keys.

    It also has one key of its own.
    """
    rng = Random(number)
    batch = WriteBatch({LAST: b"%d" % number, b"own-%06d" % number: rng.randbytes(KIB // 2)})
    for _ in range(rng.randrange(12)):
        batch.put(b"key-%03d" % rng.randrange(KEYS), rng.randbytes(rng.randrange(2 * KIB)))
    for _ in range(rng.randrange(5)):
        batch.delete(b"key-%03d" % rng.randrange(KEYS))
    if rng.random() < 0.2:
        first = rng.randrange(KEYS)
        batch.delete_range(b"key-%03d" % first, b"key-%03d" % (first + rng.randrange(30)))
    return batch


def rows_after_batch(batch: WriteBatch, rows: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """The rows after a batch."""
    after = dict(rows)
    apply_batch(batch, after)
    return after


def apply_batch(batch: WriteBatch, rows: dict[bytes, bytes]) -> None:
    for start, end in batch.range_deletes:
        for key in [key for key in rows if start <= key < end]:
            del rows[key]
    for key, value in batch.changes.items():
        if value is None:
            rows.pop(key, None)
        else:
            rows[key] = value


class ExpectedRows:
    """Computes the expected rows after each batch."""

    def __init__(self) -> None:
        self.next = 0
        self._rows: dict[bytes, bytes] = {}

    def rows_after(self, number: int) -> list[Row]:
        """All rows after batch `number` (-1: none). Numbers must not fall between calls."""
        while self.next <= number:
            apply_batch(batch_number(self.next), self._rows)
            self.next += 1
        return sorted(self._rows.items())


def last_batch_number(engine: Engine) -> int:
    """The number of the last batch in an engine, -1 if it is empty."""
    return int(engine.get(LAST) or b"-1")


def all_rows(engine: Engine) -> list[Row]:
    return engine.scan(b"", b"\xff", limit=ROWS_MAX)


def log_restarts(folder: Path) -> int:
    """How often the log has restarted: the sequence number in its header (SQLite's file format, section 4.1)."""
    with (folder / "rows.sqlite-wal").open("rb") as log:
        return int.from_bytes(log.read(16)[12:], "big")


def create_format_2_file(folder: Path, rows: Mapping[bytes, bytes]) -> None:
    """Create the SQLite file of an engine as release 0.1.0 does: one table, and no `auto_vacuum`."""
    make_directory(folder)
    with closing(sqlite3.connect(folder / "rows.sqlite")) as connection:
        connection.executescript(
            "PRAGMA page_size=4096; PRAGMA auto_vacuum=0; PRAGMA journal_mode=WAL;"
            "CREATE TABLE rows (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID"
        )
        connection.executemany("INSERT INTO rows VALUES (?, ?)", rows.items())
        connection.commit()


async def finish_maintenance(engine: Engine) -> None:
    for _ in range(10_000):
        if not await engine.maintain():
            return
    raise AssertionError("the maintenance does not end")


async def write_until_killed(engine: Engine) -> None:
    rng = Random(last_batch_number(engine))
    for number in count(last_batch_number(engine) + 1):
        engine.write(batch_number(number))
        if rng.random() < 0.3:
            await engine.sync()
            print(number, flush=True)


def main(kind: str, folder: str) -> None:
    try:
        asyncio.run(write_until_killed(small_engine(kind, Path(folder))))
    except EngineFull:
        print("full", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
