"""An engine that keeps recently read rows in memory, so that reads of popular keys need no call to the real engine.

Reads of single rows are the most frequent requests, and the engine call is half of their cost below the network. Only
`get` uses the cache. A write removes the rows that it changes. SQLite needs it because it takes file locks for each
point read.
"""

from collections import OrderedDict
from collections.abc import Sequence

from .engine import Engine, EngineFailed, WriteBatch

CACHE_BYTES_MAX = 8 * 1024 * 1024
"""A larger cache serves more rows from memory; a smaller one saves memory."""

CACHED_ROW_BYTES_MAX = 16 * 1024
"""Larger rows are not cached: each would evict many others, and the engine call is a smaller part of their cost."""

ENTRY_OVERHEAD_BYTES = 200


class CachedEngine:
    """An Engine on top of another one. If the cache is full, the row that was inserted first is evicted."""

    def __init__(self, engine: Engine, bytes_max: int = CACHE_BYTES_MAX) -> None:
        self.get_many = engine.get_many
        self.scan = engine.scan
        self.snapshot = engine.snapshot
        self.checkpoint = engine.checkpoint
        self.stats = engine.stats
        self.reusable_bytes = engine.reusable_bytes
        self.compaction_space = engine.compaction_space
        self.compaction_backlog = engine.compaction_backlog
        self.name = engine.name
        self.reuses_space_at_once = engine.reuses_space_at_once
        self.deletes_ranges_at_once = engine.deletes_ranges_at_once
        self.is_one_tree = engine.is_one_tree
        self.tables = engine.tables
        self.disk_reads = engine.disk_reads
        self.prefetch = engine.prefetch
        self.allow_format = engine.allow_format
        self.maintain = engine.maintain
        self.purge_bytes = engine.purge_bytes
        self.purge = engine.purge
        self._engine = engine
        self._bytes_max = bytes_max
        self._rows: OrderedDict[bytes, bytes] = OrderedDict()
        """To find its first key, a plain dict would walk over all that were evicted since it was last resized."""
        self._first_bytes: set[bytes] = set()
        """The first bytes of all keys ever cached. Deleting a range with another first byte needs no search."""
        self._bytes = 0

    def get(self, key: bytes) -> bytes | None:
        cached = self._rows.get(key)
        if cached is not None:
            return cached
        value = self._engine.get(key)
        if value is not None and len(value) <= CACHED_ROW_BYTES_MAX:
            self._rows[key] = value
            self._first_bytes.add(key[:1])
            self._bytes += entry_bytes(key, value)
            while self._bytes > self._bytes_max:
                self._evict(next(iter(self._rows)))
        return value

    def uncached(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        return self._engine.uncached([key for key in keys if key not in self._rows])

    def write(self, batch: WriteBatch) -> None:
        """Removes the changed rows from the cache before the write, so that a failed write leaves no stale row."""
        if self._rows:
            self._invalidate(batch)
        try:
            self._engine.write(batch)
        except EngineFailed:
            self._rows.clear()
            raise

    async def sync(self) -> None:
        try:
            await self._engine.sync()
        except EngineFailed:
            self._rows.clear()
            raise

    def try_sync(self, wait_s: float) -> bool:
        try:
            return self._engine.try_sync(wait_s)
        except EngineFailed:
            self._rows.clear()
            raise

    def close(self) -> None:
        self._rows.clear()
        self._engine.close()

    def _invalidate(self, batch: WriteBatch) -> None:
        rows = self._rows
        for key in batch.changes:
            if key in rows:
                self._evict(key)
        for start, end in batch.range_deletes:
            if start[:1] != end[:1] or start[:1] in self._first_bytes:
                for key in [key for key in rows if start <= key < end]:
                    self._evict(key)

    def _evict(self, key: bytes) -> None:
        self._bytes -= entry_bytes(key, self._rows.pop(key))


def entry_bytes(key: bytes, value: bytes) -> int:
    return len(key) + len(value) + ENTRY_OVERHEAD_BYTES
