"""Sorts and merges changed records in a temporary file, because those of many restore points may not fit in memory."""

import secrets
import sqlite3
import weakref
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from threading import Lock

import msgspec

from ringhold.ring.hashing import partition_of

from ...limits import MIB
from ..contents import RECORD_ENCODER, ArchivedRecord
from ..encryption import KEY_BYTES, BackupCipher
from ..errors import BackupError

PAGE_BYTES = MIB
RECORD_DECODER = msgspec.msgpack.Decoder(ArchivedRecord)


class Spool:
    """Sorted records, one per key, in a nameless file encrypted except for keys. Thread-safe. Raises BackupError."""

    def __init__(self, segments: int) -> None:
        self.count = 0
        self._segments = segments
        self._cipher = BackupCipher(secrets.token_bytes(KEY_BYTES), b"")
        self._lock = Lock()
        self._database = sqlite3.connect("", check_same_thread=False)  # it gets a file when it outgrows its cache
        weakref.finalize(self, self._database.close)  # a plan has one, and no method that would end it
        self._database.execute("CREATE TABLE records (segment INT, key BLOB, record BLOB, UNIQUE (segment, key))")

    def add_missing(self, records: Iterable[ArchivedRecord]) -> None:
        """Add the records whose keys are new. Of two records with one key, the first stays."""
        encrypt = self._cipher.encrypt
        rows = [
            (partition_of(each.key, self._segments), each.key, encrypt(RECORD_ENCODER.encode(each), each.key))
            for each in records
        ]
        with self._cursor() as cursor:
            self.count += cursor.executemany("INSERT OR IGNORE INTO records VALUES (?, ?, ?)", rows).rowcount

    def __iter__(self) -> Iterator[ArchivedRecord]:
        for segment in range(self._segments):
            yield from self.records(segment)

    def records(self, segment: int) -> Iterator[ArchivedRecord]:
        """The records of a segment, in the order of their keys."""
        after = b""
        while page := self._page(segment, after):
            yield from page
            after = page[-1].key

    def _page(self, segment: int, after: bytes) -> list[ArchivedRecord]:
        query = "SELECT key, record FROM records WHERE segment = ? AND key > ? ORDER BY key"
        page = []
        size = 0
        with self._cursor() as cursor:
            for key, encrypted in cursor.execute(query, (segment, after)):
                if (encoded := self._cipher.decrypt(encrypted, key)) is None:
                    raise BackupError("a temporary file is damaged")
                page.append(RECORD_DECODER.decode(encoded))
                size += len(encrypted)
                if size >= PAGE_BYTES:
                    break
        return page

    @contextmanager
    def _cursor(self) -> Iterator[sqlite3.Cursor]:
        try:
            with self._lock, closing(self._database.cursor()) as cursor:
                yield cursor
        except sqlite3.Error as error:
            raise BackupError(f"the temporary directory (TMPDIR) can't take the changed records: {error}") from error
