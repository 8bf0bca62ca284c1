"""The interface for copying rows between two engines of the same name as table files, which spares both event loops.

A table travels in parts while it is being written. See docs/internals/storage.md, "Table files".
"""

from collections.abc import Callable
from struct import Struct
from typing import NamedTuple, Protocol

_HEADER = Struct(">QIII??I")


class TableFailed(Exception):
    """A table can't be exported or imported. The engine is unchanged and usable, so rows can be copied instead."""


class TablePart(NamedTuple):
    """The next bytes of a table file. Offset 0 begins a new table, and a table without rows has no bytes.

    The counts are for the rows that were added since the previous part. `row_bytes` includes `value_bytes`.
    """

    offset: int
    rows: int
    row_bytes: int
    value_bytes: int
    ends_table: bool
    ends_range: bool
    last_key: bytes
    """The highest key so far, or the start of the range if it has no row."""
    content: bytes
    cpu_s: float = 0.0
    """What the part has cost outside the event loop. Only the source needs it, so it is not encoded."""
    has_next_table: bool = False
    """Whether the same export continues with another table after this part. Not encoded either."""
    scans: int = 0
    """In a table's last part: how many scans, each limited like a chunk of rows, the table took. Not encoded either."""

    @property
    def ends_export(self) -> bool:
        return self.ends_table and not self.has_next_table

    def encode(self) -> bytes:
        return b"".join((_HEADER.pack(*self[:6], len(self.last_key)), self.last_key, self.content))

    @staticmethod
    def decode(encoded: bytes) -> "TablePart":
        """The inverse of `encode`. Raises ValueError."""
        if len(encoded) < _HEADER.size:
            raise ValueError("its header is incomplete")
        *numbers, key_bytes = _HEADER.unpack_from(encoded)
        content_at = _HEADER.size + key_bytes
        if len(encoded) < content_at:
            raise ValueError("its key is incomplete")
        return TablePart._make((*numbers, encoded[_HEADER.size : content_at], encoded[content_at:], 0.0, False, 0))


class TableExport(Protocol):
    """Consecutive tables that are being written from one checkpoint. It stays only a few parts ahead of its reader."""

    def take(self) -> TablePart | None:
        """Return the next part, or None if it is not ready yet. Raises TableFailed."""

    def close(self) -> None:
        """Stop, and release all resources. Does not block."""


class TableImport(Protocol):
    """One table that is being received. Its rows are invisible until `ingest`."""

    async def append(self, content: bytes) -> None:
        """Add the next bytes; may wait for compactions. Raises EngineFailed, and TableFailed as for a full device."""

    async def ingest(self, check: Callable[[], None]) -> None:
        """Add all rows atomically. The engine must have no row in their range. Raises TableFailed and EngineFailed.

        If they survive a crash, so do all batches written before the call. The next sync makes them durable at the
        latest. `check` is called in the same callback that adds them, and can prevent that by raising.
        """

    def close(self) -> None:
        """Discard the table unless it was ingested. Does not block."""


class Tables(Protocol):
    """Exports and imports the table files of an engine. Call it on the event loop's thread."""

    def begin_export(self, start: bytes, end: bytes) -> TableExport | None:
        """Begin to export the first rows of a range of one kind. Returns None if too many exports are running.

        The rows are verified. They reflect every write before the call, and any of the later ones. An export pauses
        writes for a few syncs, adds to the compaction backlog, and keeps the files that compactions replace meanwhile.
        """

    def begin_import(self, prefix: bytes) -> TableImport:
        """Begin to receive a table whose keys have this prefix of kind and group."""
