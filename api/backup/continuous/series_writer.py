"""Writes a series, which is a directory: its head, each restore point with its changes, and last their net effect."""

from threading import Lock

from ...limits import MIB
from ..contents import RECORD_ENCODER, SERIES_HEAD, SERIES_PREFIX, ArchivedRecord, encode_chunk
from ..creating import CHUNK_BYTES, next_id
from ..destination import BackupDestination
from .restore_points import MERGED_CHUNK, RestorePoint, RestorePointId, SeriesHead, SeriesSummary, changes_name
from .series import series_ids, series_named

SERIES_FILES = 900
"""A series ends with the restore point that reaches this number of files, because S3 lists 1,000 at a time."""

MERGED_BYTES_MAX = 8 * MIB
"""The merged changes are kept in memory. Beyond this size, the records cost a restore more than the requests."""

MERGED_POINTS_MIN = 4
"""A series with fewer restore points is read as quickly without merged changes."""


class SeriesWriter:
    """Writes a new series, and counts its `points`. Its methods raise BackupError, after which it must not be used."""

    def __init__(self, destination: BackupDestination, head: SeriesHead) -> None:
        known = [each.removeprefix(SERIES_PREFIX) for each in series_ids(destination)]
        self.id = SERIES_PREFIX + next_id(known)
        self.points = 0
        self._files = series_named(destination, self.id)
        self._room = SERIES_FILES
        self._first_ms = 0
        self._lock = Lock()
        self._chunks = 0
        self._records: list[bytes] = []
        self._records_bytes = 0
        self._merged: dict[bytes, bytes] = {}
        self._merged_bytes = 0
        self.write_head(head)

    @property
    def is_full(self) -> bool:
        return self._room <= 0

    def write_head(self, head: SeriesHead) -> None:
        assert not self.points, "a reader keeps the head of a series with points"
        self.head = head
        self._size = self._files.write_document(SERIES_HEAD, head)

    def add(self, record: ArchivedRecord) -> None:
        """Add a change to the next restore point. All threads share the buffer, so a small point has one file."""
        encoded = RECORD_ENCODER.encode(record)
        with self._lock:
            self._merge(record.key, encoded)
            self._records.append(encoded)
            self._records_bytes += len(encoded)
            full = self._take_chunk() if self._records_bytes >= CHUNK_BYTES else None
        if full is not None:
            self._write(*full)

    def end_changes(self, created_ms: int) -> str:
        """Write the remaining changes once the threads have ended, and return the name of the restore point."""
        if self._records:
            self._write(*self._take_chunk())
        return RestorePointId(self.id, self.points, created_ms, self._chunks).name

    def write_point(self, point: RestorePoint) -> None:
        self._size += self._files.write_document(point.name.partition("/")[2], point)
        self._first_ms = self._first_ms or point.created_ms
        self._room -= 1 + self._chunks
        self._chunks = 0
        self.points += 1

    def close(self) -> SeriesSummary:
        """End the series between two restore points, and write its merged changes if they are worthwhile."""
        if self.points >= MERGED_POINTS_MIN and self._merged_bytes <= MERGED_BYTES_MAX:
            self._write(changes_name(self.points - 1, MERGED_CHUNK), encode_chunk(list(self._merged.values())))
        return SeriesSummary(self._first_ms, self._size)

    def _merge(self, key: bytes, encoded: bytes) -> None:
        if self._merged_bytes > MERGED_BYTES_MAX:
            self._merged.clear()
        else:
            self._merged_bytes += len(encoded) - len(self._merged.get(key, b""))
            self._merged[key] = encoded

    def _take_chunk(self) -> tuple[str, bytes]:
        chunk = changes_name(self.points, self._chunks), encode_chunk(self._records)
        self._chunks += 1
        self._records = []
        self._records_bytes = 0
        return chunk

    def _write(self, name: str, content: bytes) -> None:
        size = self._files.write(name, content)
        with self._lock:
            self._size += size
