"""Forces the race of SQLite's "WAL-reset bug" (3.7.0 to 3.51.2): a commit restarts the WAL inside of a checkpoint."""

import _sqlite3
import ctypes
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from support.engine_writer import all_rows, log_restarts

from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.sqlite.engine import SqliteEngine

FCNTL_FILE_POINTER = 7
Methods = ctypes.c_void_p * 19
"""`sqlite3_io_methods` of version 3. The last one is xUnfetch."""
Unfetch = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_int64, ctypes.c_void_p)


@contextmanager
def after_reading_the_header(connection: sqlite3.Connection, action: Callable[[], None]) -> Iterator[None]:
    """Run `action` inside of a checkpoint, between its reads of the WAL's header and of the number of copied frames.

    SQLite calls xUnfetch of the database file there, which has nothing to do without memory-mapped I/O.
    """
    library = ctypes.CDLL(getattr(_sqlite3, "__file__", None))
    handle = ctypes.c_void_p.from_address(id(connection) + object.__basicsize__)  # the first field of a Connection
    file = ctypes.POINTER(ctypes.c_void_p)()
    assert library.sqlite3_file_control(handle, b"main", FCNTL_FILE_POINTER, ctypes.byref(file)) == 0
    original = file[0]
    methods = Methods.from_buffer_copy(Methods.from_address(original))
    unfetch = Unfetch(lambda *_: action() or 0)
    methods[-1] = ctypes.cast(unfetch, ctypes.c_void_p)
    file[0] = ctypes.addressof(methods)
    try:
        yield
    finally:
        file[0] = original


def test_restart_of_the_wal_during_a_checkpoint_loses_nothing(tmp_path: Path) -> None:
    """The batches that follow the restart reach the database file."""
    engine, rows = SqliteEngine(tmp_path), {}
    log = engine._file.log

    def write(numbers: range, value: bytes) -> None:
        changes = {b"%04d" % number: value * 300 for number in numbers}
        engine.write(WriteBatch({**changes}))
        rows.update(changes)

    log._copy()  # SQLite calls xUnfetch only if the WAL has changed since the connection's first use
    write(range(1_000), b"a")
    assert log._copy()
    restarts = log_restarts(tmp_path)
    with after_reading_the_header(log._connection, lambda: write(range(1), b"b")):
        log._copy()
    assert log_restarts(tmp_path) == restarts + 1, "the race was not forced"
    write(range(100, 200), b"c")
    engine.close()

    engine = SqliteEngine(tmp_path)
    found = dict(all_rows(engine))
    engine.close()
    assert [key for key, value in rows.items() if found.get(key) != value] == []
