"""The settings of the SQLite engine, and the pragmas of its connections.

Each distribution builds SQLite with its own defaults, and SQLite ignores a pragma that it does not know. So every
pragma that the engine relies on is set and read back, on every connection.
"""

import sqlite3
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from ringhold.node.base.runtime.descriptors import ensure_descriptors

KIB = 1024
MIB = 1024 * KIB
PAGE_BYTES = 4096

VERSION_MIN = (3, 24, 0)
"""The first version with upserts."""

PRAGMAS: Mapping[str, int | str] = {
    "locking_mode": "normal",  # first, because it can't be changed after the first read of a WAL
    "busy_timeout": 5_000,  # ms; only another program, or the recovery of a WAL, makes a connection wait
    "synchronous": 1,  # NORMAL: a checkpoint syncs both files, a commit does not sync; sqlitedict sets OFF
    "fullfsync": 1,  # on macOS a plain fsync leaves the data in the cache of the drive; no effect elsewhere
    "wal_autocheckpoint": 0,  # it would run inside of a commit, while the event loop waits
    "secure_delete": 0,  # on in Debian's build: a deletion would write as much to the WAL as it frees
    "mmap_size": 0,  # with a mapped file, an I/O error is a signal that kills the process
    "temp_store": 2,  # in memory; with a temporary file a write takes 340 µs instead of 190
}


@dataclass(frozen=True, slots=True)
class SqliteConfig:
    """Memory and maintenance of the engine.

    Larger caches help little: SQLite clears the cache of a reader after every write, and the system caches the file
    anyway.

    checkpoint_bytes: with a higher value, pages that change often are copied less often. With a lower value the WAL
    stays in the system's cache, and reads search a shorter list of pages.

    wal_bytes_max: size of the WAL at which open views are closed.

    views_max: if more views are pinned (file.py), the one that was pinned first is closed.

    write_stall_s_max: a write that takes longer counts as a failure of the device.

    step_bytes: values that one step of maintenance converts or copies, or one larger value. Raising it: the work ends
    sooner, and a write may wait longer for a step.

    unused_bytes_kept: maintenance leaves this much unused space in the database file, and as much in the WAL.

    vacuum_bytes_max: a file with more unused space than this, and than it has rows, is rewritten. SQLite searches its
    list of free pages for each page that it returns, so that the time grows with the square of their number.
    """

    write_cache_bytes: int = 4 * MIB
    read_cache_bytes: int = 4 * MIB
    view_cache_bytes: int = MIB // 2
    idle_views_max: int = 4
    views_max: int = 64
    checkpoint_bytes: int = 8 * MIB
    wal_bytes_max: int = 256 * MIB
    write_stall_s_max: float = 30.0
    step_bytes: int = 256 * KIB
    unused_bytes_kept: int = 256 * KIB
    vacuum_bytes_max: int = 512 * MIB


def configure(run: Callable[[str], list[Any]], pragmas: Mapping[str, int | str]) -> None:
    """Set pragmas and read them back. `run` returns the rows of a statement. Raises sqlite3.Error."""
    for pragma, value in pragmas.items():
        run(f"PRAGMA {pragma}={value}")
        answers = run(f"PRAGMA {pragma}")
        if answers != [(value,)]:
            raise sqlite3.NotSupportedError(f"PRAGMA {pragma} is {answers}, not {value}")


def connect(path: Path, mode: Literal["ro", "rw", "rwc"], cache_bytes: int = 64 * KIB) -> sqlite3.Connection:
    """Open a configured connection without implicit transactions, for one thread at a time. Raises sqlite3.Error."""
    if sqlite3.sqlite_version_info < VERSION_MIN or not sqlite3.threadsafety:
        raise sqlite3.NotSupportedError(
            f"it needs SQLite 3.24 or newer with support for threads, but Python uses {sqlite3.sqlite_version}"
        )
    ensure_descriptors()
    uri = f"{path.absolute().as_uri()}?mode={mode}&cache=private"
    connection = sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)
    with ExitStack() as opened:
        opened.callback(connection.close)
        configure(lambda sql: connection.execute(sql).fetchall(), {**PRAGMAS, "cache_size": -cache_bytes // KIB})
        opened.pop_all()
    return connection
