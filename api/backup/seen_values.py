"""Finds the duplicates among the values of unique indexes in a backup, which may have more than fit into memory."""

import secrets
import sqlite3
from hashlib import blake2b

from .errors import BackupError

DIGEST_BYTES = 16


class SeenValues:
    """A set in a temporary file. It has keyed hashes, so nothing of an encrypted backup reaches the disk."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(DIGEST_BYTES)
        self._database = sqlite3.connect("")  # it gets a file only when it outgrows its cache
        self._database.execute("CREATE TABLE seen (digest BLOB PRIMARY KEY) WITHOUT ROWID")

    def add(self, index: str, value: bytes) -> bool:
        """Whether the value is new in this index. Raises BackupError."""
        digest = blake2b(b"%d:%b%b" % (len(value), value, index.encode()), digest_size=DIGEST_BYTES, key=self._key)
        try:
            return self._database.execute("INSERT OR IGNORE INTO seen VALUES (?)", (digest.digest(),)).rowcount == 1
        except sqlite3.Error as error:
            raise BackupError(f"the temporary directory can't take the values of index {index!r}: {error}") from error

    def close(self) -> None:
        self._database.close()
