"""Rewrites an SQLite file into a new one while the engine is in use, and finds the valid file after a crash.

SQLite can shorten a file only if it was created with `auto_vacuum`, and VACUUM would block all writes. So the rows are
copied in steps, in the order of their keys. A batch that changes rows that are already copied is written to both files.

One commit sets the `user_version` of the new file from 0 to 1, and all later batches go only to the new file. A crash
that loses this commit also loses the later ones, and none of them was synced. The old file is then valid. Otherwise
the new file has all earlier commits, too. The old file is deleted after this commit is durable.
"""

import re
import sqlite3
from contextlib import closing
from pathlib import Path

from ..engine import EngineDamaged, EngineFailed, WriteBatch
from ..failure import engine_failure
from . import tables
from .file import SqliteFile
from .settings import PAGE_BYTES, SqliteConfig, connect

FIRST_FILE = "rows.sqlite"
COMPLETE = 1
ROWS_PER_WRITE = 256

_NAME = re.compile(r"rows(?:-(\d+))?\.sqlite")


def valid_file(directory: Path) -> Path:
    """The newest complete file of an engine, which may not exist yet. Raises sqlite3.Error, OSError, EngineDamaged."""
    files = sorted((path for path in directory.iterdir() if _NAME.fullmatch(path.name)), key=_number_of, reverse=True)
    for path in files:
        if path.name == FIRST_FILE or _is_complete(path):
            return path
    if files:
        raise EngineDamaged(f"the storage engine in {directory} is damaged: {files[0].name} is corrupt or incomplete")
    return directory / FIRST_FILE


def delete_other_files(valid: Path) -> None:
    """Delete earlier files and incomplete copies, with their WALs. `valid` must be durable. Raises OSError."""
    for path in sorted(valid.parent.iterdir()):  # a database before its WAL, without which it may be corrupt
        name = re.sub("-(wal|shm|journal)$", "", path.name)
        if _NAME.fullmatch(name) and name != valid.name:
            path.unlink()


def _number_of(path: Path) -> int:
    name = _NAME.fullmatch(path.name)
    assert name is not None, path
    return int(name[1] or 0)


def _is_complete(path: Path) -> bool:
    """A corrupt file counts as incomplete. If it had replaced its predecessor, the synced position shows the loss."""
    try:
        with closing(connect(path, "rw")) as connection:
            return bool(connection.execute("PRAGMA user_version").fetchall() == [(COMPLETE,)])
    except sqlite3.Error as error:
        if isinstance(engine_failure(error, path.parent), EngineDamaged):
            return False
        raise


class Rewrite:
    """The copy of `source`. `step`, `mirror` and `finish` must not run at the same time as a commit to `source`.

    A failure of the new file does not affect the engine: it is recorded in `target.failure`, and ends the copying.
    Creating it raises EngineFailed.
    """

    def __init__(self, source: SqliteFile, config: SqliteConfig) -> None:
        self.target = SqliteFile(source.path.with_name(f"rows-{_number_of(source.path) + 1}.sqlite"), config)
        self.target.separates_large_values = True
        self.copied_bytes = 0
        """About how much of the source's file the copied rows take."""
        self._source = source
        self._step_bytes = config.step_bytes
        self._next_key: bytes | None = b""

    @property
    def has_all_rows(self) -> bool:
        return self._next_key is None

    def step(self) -> None:
        """Copy the next rows. Raises EngineFailed if the source can't be read."""
        assert self._next_key is not None
        rows = self._source.background_reader.scan_from(self._next_key, ROWS_PER_WRITE, self._step_bytes)
        size = sum(len(key) + len(value) for key, value in rows)
        is_last = len(rows) < ROWS_PER_WRITE and size <= self._step_bytes  # no empty scan may ever come under load
        self._next_key = None if is_last else rows[-1][0] + b"\x00"
        self.copied_bytes += size
        if rows:
            self._commit(WriteBatch(dict(rows)), size // PAGE_BYTES + 4)  # adjacent rows share their pages

    def mirror(self, batch: WriteBatch) -> None:
        """Repeat a batch of the source for the rows that are already copied."""
        if self._next_key is not None:
            copied = {key: value for key, value in batch.changes.items() if key < self._next_key}
            batch = WriteBatch(copied, batch.range_deletes)
        if batch:
            self._commit(batch, tables.changed_pages(batch))

    def finish(self) -> None:
        """Make the new file the valid one. Raises EngineFailed, and then either file may be valid after a restart."""
        assert self.has_all_rows
        self.target.commit(WriteBatch(), 2, (tables.SET_CONVERSION, [None]), (f"PRAGMA user_version={COMPLETE}", ()))

    def _commit(self, batch: WriteBatch, pages: int) -> None:
        try:
            self.target.make_room(pages)
            self.target.commit(batch, pages)
        except EngineFailed as failure:
            self.target.failure.record(failure)
