"""Gives the batches of an engine sequence numbers, and records outside of the engine which of them are synced.

A number is recorded only after a sync that started after its batch was written. If an engine opens with a lower number
than recorded, it has therefore lost batches that may have been acknowledged. See docs/internals/storage.md.

This layer is directly above the real engine and below the cache: cached reads skip it, and the cache does not need the
row with the number, which changes with every batch and is read only when the engine is opened.
"""

from collections.abc import Sequence
from typing import Protocol

from .engine import Engine, EngineView, KeyRange, Row, WriteBatch, rows_within
from .keyspace import node_key
from .synced_position import EnginePosition, PositionStore

POSITION_KEY = node_key("~batch")
"""The key of the row that stores the encoded EnginePosition. Every batch updates it; scans leave it out.

It sorts after the node's other records and next to the states of the groups, which most batches change. SQLite
therefore has no additional page to write.
"""


def load_position(engine: EngineView | Engine) -> EnginePosition | None:
    """Return the position of an engine, None if it has none. Raises Damaged, EngineFailed."""
    stored = engine.get(POSITION_KEY)
    return None if stored is None else EnginePosition.decode(stored)


def scan_without_position(
    view: EngineView | Engine, start: bytes, end: bytes, limit: int, reverse: bool, bytes_max: int
) -> list[Row]:
    if not start <= POSITION_KEY < end:
        return view.scan(start, end, limit=limit, reverse=reverse, bytes_max=bytes_max)
    rows = view.scan(start, end, limit=limit + 1, reverse=reverse)
    return rows_within([row for row in rows if row[0] != POSITION_KEY][:limit], bytes_max)


class EngineProgress(Protocol):
    """The positions of an engine that a node reports to other nodes."""

    @property
    def opened(self) -> EnginePosition:
        """The position at which this process opened the engine."""

    @property
    def synced(self) -> EnginePosition:
        """The newest durable position. Every later start has at least this position, unless an old disk is restored."""


class SequencedView:
    def __init__(self, view: EngineView) -> None:
        self._view = view
        self.get = view.get
        self.get_many = view.get_many
        self.close = view.close

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        return scan_without_position(self._view, start, end, limit, reverse, bytes_max)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        is_near = ranges and min(ranges)[0] <= POSITION_KEY  # the ranges of groups all come after it
        if is_near and any(start <= POSITION_KEY < end for start, end in ranges):
            return [[key for key, _ in self.scan(*each, limit=limit, reverse=reverse)] for each in ranges]
        return self._view.scan_keys(ranges, limit=limit, reverse=reverse)


class SequencedEngine:
    """An Engine on top of another one, which adds the row under POSITION_KEY to every batch.

    Raises Damaged if the stored position can't be read, and EngineFailed also if the synced position can't be recorded.
    """

    def __init__(self, engine: Engine, store: PositionStore) -> None:
        self.get = engine.get
        self.get_many = engine.get_many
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
        self.uncached = engine.uncached
        self.disk_reads = engine.disk_reads
        self.prefetch = engine.prefetch
        self.allow_format = engine.allow_format
        self.maintain = engine.maintain
        self.purge_bytes = engine.purge_bytes
        self.purge = engine.purge
        self._engine = engine
        self._store = store
        self._position = load_position(engine) or EnginePosition(store.position.engine_id, 0)
        self._encoded = self._position.encode()
        self.opened = self._position
        self.synced = store.position

    @property
    def position(self) -> EnginePosition:
        """The position of the last batch that was written."""
        return self._position

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        return scan_without_position(self._engine, start, end, limit, reverse, bytes_max)

    def write(self, batch: WriteBatch) -> None:
        if not batch:
            self._engine.write(batch)
            return
        position = EnginePosition(self._position.engine_id, self._position.sequence + 1)
        encoded = position.encode()
        batch.put(POSITION_KEY, encoded)
        self._engine.write(batch)
        self._position, self._encoded = position, encoded

    async def sync(self) -> None:
        """Sync, then record the position that the engine had when the sync started."""
        position, encoded = self._position, self._encoded
        await self._engine.sync()
        self._record_synced(position, encoded)

    def try_sync(self, wait_s: float) -> bool:
        is_synced = self._engine.try_sync(wait_s)
        if is_synced:
            self._record_synced(self._position, self._encoded)
        return is_synced

    def _record_synced(self, position: EnginePosition, encoded: bytes) -> None:
        if position > self.synced:
            self._store.record(encoded)
            self.synced = position

    def snapshot(self) -> SequencedView:
        return SequencedView(self._engine.snapshot())

    def close(self) -> None:
        """Sync the last batches without recording their position, so the recorded position may be lower."""
        try:
            self._engine.close()
        finally:
            self._store.close()
