"""Reads the engine of an earlier release without changing its files, which that release must still be able to use.

The ordinary engines would recover, checkpoint and convert the files when they open them. From format 3 on, SQLite keeps
large values in another table, which is not read here.
"""

import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path
from typing import Any, Protocol

from ringhold.api.limits import MIB

from .checksums import Damaged
from .engine import Row
from .opening import rocksdb_missing

OPEN_FILES_MAX = 32
"""The most open files of each RocksDB. The engines of all nodes are open at the same time."""


class OldEngine(Protocol):
    """Read access to an engine. Both methods raise Damaged if the files can't be read."""

    def get(self, key: bytes) -> bytes | None:
        """The value under `key`, None if there is none."""

    def rows(self, start: bytes, end: bytes) -> Iterator[Row]:
        """The rows with start <= key < end in ascending order, one at a time."""


def open_old_engine(kind: str, path: Path) -> AbstractContextManager[OldEngine]:
    """Open the engine in the directory `path` during a block. Raises Damaged, EngineUnavailable."""
    return _open_sqlite(path / "rows.sqlite") if kind == "sqlite" else _open_rocksdb(path / "rows.rocksdb")


class OldSqlite:
    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def get(self, key: bytes) -> bytes | None:
        return next((value for _, value in self.rows(key, key + b"\x00")), None)

    def rows(self, start: bytes, end: bytes) -> Iterator[Row]:
        query = "SELECT key, value FROM rows WHERE key >= ? AND key < ? ORDER BY key"
        try:
            for key, value in self._connection.execute(query, (start, end)):
                if not isinstance(key, bytes) or not isinstance(value, bytes):
                    raise Damaged("a row of SQLite has another type than BLOB")
                yield key, value
        except sqlite3.Error as error:
            raise Damaged(f"SQLite can't read its file: {error}") from error


@contextmanager
def _open_sqlite(file: Path) -> Iterator[OldEngine]:
    # Even a read-only connection creates the log and rewrites the index of the log, unless it is told otherwise.
    if not Path(f"{file}-wal").exists():
        options = "immutable=1"
    else:
        options = "mode=ro&readonly_shm=1" if Path(f"{file}-shm").exists() else "mode=ro"
    if not file.is_file():
        raise Damaged(f"{file.name} is missing")
    try:
        connection = sqlite3.connect(f"{file.absolute().as_uri()}?{options}", uri=True, isolation_level=None)
    except sqlite3.Error as error:
        raise Damaged(f"SQLite can't open its file: {error}") from error
    with closing(connection):
        connection.execute("BEGIN")  # without an index of the log, each transaction would read the log again
        yield OldSqlite(connection)


class OldRocksdb:
    def __init__(self, database: Any) -> None:
        self._database = database

    def get(self, key: bytes) -> bytes | None:
        with RocksdbErrors():
            value: bytes | None = self._database.get(key)
        return value

    def rows(self, start: bytes, end: bytes) -> Iterator[Row]:
        with RocksdbErrors():
            rows = self._database.iter()
            rows.seek(start)
            while (key := rows.key()) is not None and key < end:
                yield key, rows.value()
                rows.next()
            rows.status()  # after an error, the iterator just ends


class RocksdbErrors:
    """Raises Damaged for the errors of rocksdict, whose type is exactly `Exception`."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        if kind is Exception:
            raise Damaged(f"RocksDB can't read its files: {error}") from error


@contextmanager
def _open_rocksdb(files: Path) -> Iterator[OldEngine]:
    try:
        import rocksdict
    except ModuleNotFoundError as error:
        raise rocksdb_missing() from error
    blocks = rocksdict.BlockBasedOptions()
    blocks.set_block_cache(rocksdict.Cache(8 * MIB))
    blocks.set_cache_index_and_filter_blocks(True)
    options = rocksdict.Options(raw_mode=True)
    options.set_block_based_table_factory(blocks)
    options.set_max_open_files(OPEN_FILES_MAX)
    options.set_wal_recovery_mode(rocksdict.DBRecoveryMode.point_in_time())
    # rocksdict rewrites its own file also in a read-only database, so it gets a directory with links to the others.
    with tempfile.TemporaryDirectory(prefix="ringhold-upgrade-") as links:
        for file in files.glob("*"):
            if file.name != "rocksdict-config.json":
                Path(links, file.name).symlink_to(file.absolute())
        with RocksdbErrors():
            database = rocksdict.Rdict(links, options, access_type=rocksdict.AccessType.read_only(False))
        try:
            yield OldRocksdb(database)
        finally:
            with RocksdbErrors():
                database.close()
