"""Classifies and remembers an engine's first failure. It is final, because the state of the disk is then unknown.

After a failed fsync, Linux may mark the affected pages as clean, so that a second fsync succeeds although the data is
lost (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
"""

import errno
import os
import sqlite3
from pathlib import Path

from .engine import EngineDamaged, EngineFailed, EngineFull

_FULL_ERRNOS = {errno.ENOSPC, errno.EDQUOT}
_PRIMARY_CODE = 0xFF  # SQLite's extended result codes carry the primary one in the low byte
_DAMAGE_CODES = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}
_DAMAGE_WORDS = ("Corruption:", "IO error: No such file or directory")
"""How RocksDB's messages begin if a file is corrupt or missing. Its Python bindings provide no error codes."""


class StickyFailure:
    """Stores the first failure of an engine. Afterwards `check` raises it on every call."""

    def __init__(self) -> None:
        self.first: EngineFailed | None = None

    def check(self) -> None:
        """Raise EngineFailed with the type and message of the first failure, if there was one."""
        if self.first is not None:
            raise type(self.first)(str(self.first)) from self.first

    def record(self, failure: EngineFailed) -> EngineFailed:
        """Store `failure` if it is the first one. Returns the first one."""
        if self.first is None:
            self.first = failure
        return self.first


def engine_failure(error: Exception, directory: Path) -> EngineFailed:
    """Convert an error of a library or of the system into the failure of the engine in `directory`."""
    if _is_damage(error):
        return EngineDamaged(f"the storage engine in {directory} is damaged: {error}")
    if _is_full(error, directory):
        return EngineFull(f"no space is left on the device of {directory} ({error})")
    return EngineFailed(f"the storage engine in {directory} failed: {error}")


def _is_damage(error: Exception) -> bool:
    """Whether an error shows corrupt files. A read error (EIO) does not: the device may recover."""
    if isinstance(error, sqlite3.Error):
        return _code_of(error) in _DAMAGE_CODES
    return not isinstance(error, OSError) and str(error).startswith(_DAMAGE_WORDS)


def _code_of(error: sqlite3.Error) -> int:
    return int(getattr(error, "sqlite_errorcode", 0)) & _PRIMARY_CODE


def _is_full(error: Exception, directory: Path) -> bool:
    """Whether the device is full. Libraries may report that as an I/O error, so the free space is checked too."""
    if isinstance(error, OSError):
        return error.errno in _FULL_ERRNOS
    if isinstance(error, sqlite3.Error) and _code_of(error) == sqlite3.SQLITE_FULL:
        return True
    return os.strerror(errno.ENOSPC) in str(error) or os.statvfs(directory).f_bavail == 0
