"""The SQLite engine does not depend on the defaults with which SQLite was built."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from ringhold.node.state.storage.engine import EngineFailed, WriteBatch
from ringhold.node.state.storage.sqlite import tables
from ringhold.node.state.storage.sqlite.engine import SqliteEngine
from ringhold.node.state.storage.sqlite.settings import configure

OTHER_DEFAULTS = "page_size=16384 synchronous=0 secure_delete=1 mmap_size=1000000 wal_autocheckpoint=9"
EXPECTED = {
    "page_size": 4096,
    "auto_vacuum": 2,
    "journal_mode": "wal",
    "synchronous": 1,
    "secure_delete": 0,
    "mmap_size": 0,
    "wal_autocheckpoint": 0,
    "temp_store": 2,
}


def test_every_connection_is_configured(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That includes sqlitedict's, those of views, and the one that runs checkpoints."""
    real_connect, connections = sqlite3.connect, []

    def connect(*arguments, **options):
        connection = real_connect(*arguments, **options)
        for setting in OTHER_DEFAULTS.split():
            connection.execute(f"PRAGMA {setting}")
        connections.append(connection)
        return connection

    monkeypatch.setattr(sqlite3, "connect", connect)
    with closing(SqliteEngine(tmp_path)) as engine, closing(engine.snapshot()):
        still_open = connections[2:]  # the first two have prepared the file
        assert len(still_open) >= 4
        for connection in still_open:
            assert {name: connection.execute(f"PRAGMA {name}").fetchall()[0][0] for name in EXPECTED} == EXPECTED


def test_pragma_that_sqlite_ignores_is_an_error() -> None:
    """SQLite itself reports nothing."""
    with closing(sqlite3.connect(":memory:")) as connection, pytest.raises(sqlite3.NotSupportedError, match="omitted"):
        configure(lambda sql: connection.execute(sql).fetchall(), {"omitted": 1})


def test_old_sqlite_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error comes at the start and names the version, instead of a syntax error at the first write."""
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 22, 0))
    with pytest.raises(EngineFailed, match=r"needs SQLite 3\.24"):
        SqliteEngine(tmp_path)


def test_deletion_writes_much_less_than_it_frees(tmp_path: Path) -> None:
    """With `secure_delete` the WAL would be as large as the deleted values."""
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.write(WriteBatch({b"%02d" % number: bytes(100_000) for number in range(40)}))
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.write(WriteBatch(range_deletes=[(b"0", b"9")]))
        assert (tmp_path / "rows.sqlite-wal").stat().st_size < 200_000


def test_folder_with_the_characters_of_uris(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All connections open the same file, also with a relative path."""
    monkeypatch.chdir(tmp_path)
    with closing(SqliteEngine(Path("file:a?b#c%41 [d]"))) as engine:
        engine.write(WriteBatch({b"k": b"v"}))
        assert engine.get(b"k") == b"v"
        assert engine.stats().disk_bytes > 0


def test_file_whose_creation_was_interrupted(tmp_path: Path) -> None:
    """A file without `auto_vacuum` and with a journal that makes it empty is created again."""
    with closing(sqlite3.connect(tmp_path / "first.sqlite", isolation_level=None)) as database:
        database.executescript("PRAGMA auto_vacuum=0; PRAGMA synchronous=0; BEGIN; CREATE TABLE unfinished (a)")
        shutil.copy(tmp_path / "first.sqlite-journal", tmp_path / "rows.sqlite-journal")
        database.execute("COMMIT")
    (tmp_path / "first.sqlite").rename(tmp_path / "rows.sqlite")
    with closing(SqliteEngine(tmp_path)) as engine:
        assert engine._file.reader.pragma("auto_vacuum") == 2


def test_reads_are_compiled_once(tmp_path: Path) -> None:
    """SQLite calls an authorizer only while it compiles. Version 3.54 would do so for each value of a bare LIMIT."""
    tables.prepare_file(tmp_path / "rows")
    statements = [each for each in vars(tables).values() if isinstance(each, str) and each.startswith("SELECT")]
    statements.append(tables.select_keys([(b"a", b"b"), (b"c", b"d")], 1, False)[0])
    statements.append(tables.select_all_keys([(b"a", b"b"), (b"c", b"d")], 1)[0])
    compiled = []
    with closing(sqlite3.connect(tmp_path / "rows")) as connection:
        connection.set_authorizer(lambda action, *_: compiled.append(action) or sqlite3.SQLITE_OK)
        for sql in statements:
            connection.execute(sql, [1] * sql.count("?")).fetchall()
            compiled.clear()
            connection.execute(sql, [2] * sql.count("?")).fetchall()
            assert not compiled, sql
