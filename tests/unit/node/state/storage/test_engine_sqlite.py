"""The SQLite engine: settings, size of the write-ahead log (WAL), and failures."""

import itertools
import os
import pickle
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from sqlitedict import SqliteDict
from support.engine_writer import log_restarts

from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import EngineFailed, ViewClosed, WriteBatch
from ringhold.node.state.storage.sqlite.connections import SqliteWriter
from ringhold.node.state.storage.sqlite.engine import SqliteEngine
from ringhold.node.state.storage.sqlite.settings import PAGE_BYTES, SqliteConfig
from ringhold.node.state.storage.sqlite.tables import statements_of

KIB = 1024
MIB = 1024 * KIB
SMALL = SqliteConfig(checkpoint_bytes=64 * KIB, wal_bytes_max=1024 * KIB, views_max=3)


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[SqliteEngine]:
    made = SqliteEngine(tmp_path, SMALL)
    yield made
    made.close()


def batch_number(number: int) -> WriteBatch:
    return WriteBatch({b"last": b"%d" % number, b"%06d" % (number * 7 % 1_000): bytes(300)})


def log_bytes(folder: Path) -> int:
    return (folder / "rows.sqlite-wal").stat().st_size


def unchanged(value: bytes) -> bytes:
    return value


def test_sqlitedict_can_read_the_file(engine: SqliteEngine, tmp_path: Path) -> None:
    """A separate SqliteDict returns a row while the engine is open."""
    engine.write(WriteBatch({b"k": b"v"}))
    path = str(tmp_path / "rows.sqlite")
    with SqliteDict(path, "rows", journal_mode="WAL", encode_key=unchanged, decode=unchanged) as rows:
        assert rows[b"k"] == b"v"
        assert b"absent" not in rows


def test_nothing_is_pickled_or_unpickled(tmp_path: Path) -> None:
    """A pickle in the file stays bytes, also if it is read through sqlitedict (CVE-2024-35515, see SECURITY.md)."""
    row = pickle.dumps("an object")
    with closing(SqliteEngine(tmp_path, SMALL)) as engine:
        engine.write(WriteBatch({row: row}))
    with closing(SqliteEngine(tmp_path, SMALL)) as engine:
        assert engine.get(row) == row
        assert engine.scan(b"", b"\xff", limit=2) == [(row, row)]
    with closing(SqliteWriter(path=tmp_path / "rows.sqlite", cache_bytes=MIB, stall_s_max=60)) as writer:
        rows = writer._dict
        assert rows[row] == row
        assert [codec(row) for codec in (rows.encode, rows.decode, rows.encode_key, rows.decode_key)] == [row] * 4


def test_deleted_rows_leave_reusable_space(engine: SqliteEngine, tmp_path: Path) -> None:
    """New rows fill the free pages before the file grows."""
    assert engine.reusable_bytes() == 0
    rows = {b"%04d" % number: bytes(10_000) for number in range(200)}
    engine.write(WriteBatch({**rows}))
    engine.write(WriteBatch(dict.fromkeys(rows)))
    freed = engine.reusable_bytes()
    assert freed > 180 * 10_000
    engine.write(WriteBatch({b"again": bytes(1_000_000)}))
    assert freed - 1_100_000 < engine.reusable_bytes() < freed - 1_000_000


def test_batch_needs_few_statements() -> None:
    """Each statement has up to 256 rows, and fewer variables than the limit of every SQLite version."""
    for count in (1, 9, 40, 256, 257, 1_000):
        batch = WriteBatch({**{b"%d" % number: bytes(KIB) for number in range(count)}, b"x": None})
        assert len(list(statements_of(batch, None))) == 1 + -(-count // 256)
        statements = list(statements_of(batch, itertools.count()))
        assert len(statements) == 1 + 2 * -(-count // 256)
        assert all(len(values) == sql.count("?") <= 999 for sql, values in statements)


def test_statements_stay_prepared() -> None:
    """Batches of all sizes need fewer different statements than Python caches for a connection (128)."""
    keys = [b"%d" % number for number in range(256)]
    batches = [WriteBatch(dict.fromkeys(keys[:size], value)) for size in range(1, 257) for value in (None, bytes(KIB))]
    assert len({sql for batch in batches for sql, _ in statements_of(batch, itertools.count())}) < 100


def test_failed_batch_is_rolled_back(engine: SqliteEngine, tmp_path: Path) -> None:
    """If a later statement fails, the earlier ones are not committed, and the engine has failed."""
    engine.write(WriteBatch({b"k": b"before"}))
    broken: dict[bytes, Any] = {b"%04d" % number: b"" for number in range(256)} | {b"k": b"after"}
    broken[b"bad"] = []  # SQLite can't store a list
    with pytest.raises(EngineFailed, match="not supported"):
        engine.write(WriteBatch({**broken, b"gone": None}))
    with pytest.raises(EngineFailed, match="not supported"):
        engine.get(b"k")
    engine.close()
    reader = sqlite3.connect(tmp_path / "rows.sqlite")
    assert reader.execute("SELECT key, value FROM rows").fetchall() == [(b"k", b"before")]
    reader.close()


def test_failed_lone_statement_is_rolled_back(engine: SqliteEngine, tmp_path: Path) -> None:
    """A batch with a single statement has no BEGIN, and still stores none of its rows if a later one fails."""
    engine.write(WriteBatch({b"k": b"before"}))
    with closing(sqlite3.connect(tmp_path / "rows.sqlite")) as other:
        other.execute("CREATE TRIGGER bad BEFORE INSERT ON rows WHEN new.value = x'' BEGIN SELECT json('{'); END")
        with pytest.raises(EngineFailed, match="malformed JSON"):
            engine.write(WriteBatch({b"k": b"after", b"z": b""}))
        assert other.execute("SELECT key, value FROM rows").fetchall() == [(b"k", b"before")]


def test_dead_writer_thread_is_detected(engine: SqliteEngine) -> None:
    """If sqlitedict's thread dies, the write fails instead of waiting forever."""
    engine._file._writer._thread.close(force=True)
    with pytest.raises(EngineFailed, match="writer thread"):
        engine.write(batch_number(1))


async def test_failed_sync_is_not_retried(engine: SqliteEngine) -> None:
    """After a failed fdatasync every call fails."""
    real = engine._file.log._file
    reading, writing = os.pipe()
    engine.write(batch_number(1))
    engine._file.log._file = writing  # a pipe can't be synced: EINVAL
    with pytest.raises(EngineFailed):
        await engine.sync()
    engine._file.log._file = real
    with pytest.raises(EngineFailed):
        await engine.sync()
    with pytest.raises(EngineFailed):
        engine.write(batch_number(2))
    assert engine.stats().batches_synced == 0
    os.close(reading)
    os.close(writing)


def quiet(engine: SqliteEngine) -> None:
    """Wait until the running checkpoint has ended."""
    if engine._file.log._checkpoint is not None:
        engine._file.log._checkpoint.result()


@pytest.mark.exhaustive
async def test_wal_stays_small_with_syncs(engine: SqliteEngine, tmp_path: Path) -> None:
    """It is restarted regularly, also if views are opened for a short time."""
    longest = 0
    for number in range(3_000):
        engine.write(batch_number(number))
        view = engine.snapshot()
        view.scan(b"", b"z", limit=5)
        view.close()
        await engine.sync()
        longest = max(longest, log_bytes(tmp_path))
    assert log_restarts(tmp_path) >= 20
    assert longest < 2 * MIB  # of about 30 MiB in all
    assert engine.get(b"last") == b"2999"


def test_checkpoints_follow_the_pages_of_the_wal_and_not_the_rows(tmp_path: Path) -> None:
    """The rows of a bulk job share pages, which each checkpoint copies once more."""
    with closing(SqliteEngine(tmp_path, SqliteConfig(checkpoint_bytes=64 * PAGE_BYTES))) as engine:

        def restarts_after(commits: range) -> int:
            for number in commits:
                engine.write(WriteBatch({b"%d" % row: b"%03d" % number for row in range(64)}))  # all in one page
                engine._file.log.wait_for_checkpoint()
            return log_restarts(tmp_path)

        at_first = restarts_after(range(1))
        assert restarts_after(range(1, 50)) == at_first
        assert restarts_after(range(50, 100)) == at_first + 1  # the pages from before that restart do not count again
        assert restarts_after(range(100, 150)) == at_first + 2


def test_wal_stays_small_without_syncs(engine: SqliteEngine, tmp_path: Path) -> None:
    """The writer waits for checkpoints, so that the WAL can be restarted."""
    number = 0
    while log_restarts(tmp_path) < 5 and number < 100_000:
        engine.write(batch_number(number))
        number += 1
    assert log_restarts(tmp_path) >= 5
    assert engine.get(b"last") == b"%d" % (number - 1)


@pytest.mark.long
def test_open_view_is_closed_when_the_wal_is_too_long(engine: SqliteEngine, tmp_path: Path) -> None:
    """At `wal_bytes_max` the view is closed, and the WAL becomes small again."""
    engine.write(batch_number(0))
    view = engine.snapshot()
    number = longest = 0
    while not number or view in engine._file.views:
        number += 1
        engine.write(batch_number(number))
        if number % 50 == 0:
            quiet(engine)
        longest = max(longest, log_bytes(tmp_path))
    assert SMALL.wal_bytes_max <= longest < 2 * SMALL.wal_bytes_max
    with pytest.raises(ViewClosed):
        view.get(b"last")
    for _ in range(200):
        number += 1
        engine.write(batch_number(number))
        quiet(engine)
    assert log_bytes(tmp_path) < SMALL.wal_bytes_max // 2
    assert engine.get(b"last") == b"%d" % number


def test_number_of_views_is_limited(engine: SqliteEngine) -> None:
    """If more than `views_max` must keep old rows, the oldest view is closed."""
    views = [engine.snapshot() for _ in range(SMALL.views_max + 1)]
    engine.write(batch_number(0))
    with pytest.raises(ViewClosed):
        views[0].get(b"k")
    assert [view.get(b"k") for view in views[1:]] == [None] * SMALL.views_max
    for view in views:
        view.close()


def test_close_removes_the_wal(tmp_path: Path) -> None:
    """The database is a single file afterwards."""
    engine = SqliteEngine(tmp_path)
    engine.write(batch_number(1))
    engine.close()
    assert sorted(file.name for file in tmp_path.iterdir()) == ["engine.lock", "rows.sqlite"]
    assert (tmp_path / "rows.sqlite").stat().st_size % PAGE_BYTES == 0


def test_failed_opening_releases_the_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The lock is released."""

    def fail(*_: object) -> None:
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(SqliteWriter, "run", fail)
    for _ in range(2):
        with pytest.raises(EngineFailed, match="disk I/O error"):
            SqliteEngine(tmp_path)
    monkeypatch.undo()
    SqliteEngine(tmp_path).close()


def test_folder_without_a_lock_file(tmp_path: Path) -> None:
    """If the lock file can't be created, the error has one sentence."""
    (tmp_path / "engine.lock").mkdir()
    with pytest.raises(DataDirectoryError, match="can't be used"):
        SqliteEngine(tmp_path)
