"""The fake engine for tests: rows in memory, and crashes that lose what a real engine may lose.

It can also do what a correct disk never does, to test the detection: lose synced batches and corrupt rows. It is
deterministic: the same calls with the same `rng` have the same result, so that a simulation can be repeated.
"""

import asyncio
from bisect import bisect_left, insort
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from math import inf
from pathlib import Path
from random import Random
from typing import TypeAlias

from ringhold.node.state.storage.engine import (
    CompactionSpace,
    EngineFailed,
    EngineStats,
    FurtherKeys,
    KeyRange,
    PurgeStep,
    Row,
    ViewClosed,
    WriteBatch,
    rows_within,
)
from ringhold.node.state.storage.failure import StickyFailure
from ringhold.node.state.storage.keyspace import Kind
from ringhold.node.state.storage.prefetch_threads import THREADS
from ringhold.node.state.storage.tables import Tables

UndoBatch: TypeAlias = list[tuple[bytes, bytes | None]]
"""The values that the keys of a batch had before it."""

SYNCED_UNDO_MAX = 32
"""Synced batches that `crash` can lose."""


class Rows:
    """An ordered map of bytes. While `open_views` is not 0, it must be copied before a change."""

    def __init__(self, content: dict[bytes, bytes], keys: list[bytes]) -> None:
        self.open_views = 0
        self._content = content
        self._keys = keys

    def copy(self) -> "Rows":
        return Rows(self._content.copy(), self._keys.copy())

    def get(self, key: bytes) -> bytes | None:
        return self._content.get(key)

    def scan(self, start: bytes, end: bytes, limit: int, reverse: bool, bytes_max: int = 0) -> list[Row]:
        low, high = bisect_left(self._keys, start), bisect_left(self._keys, end)
        found = range(low, min(high, low + limit)) if not reverse else range(high - 1, max(low, high - limit) - 1, -1)
        return rows_within([(self._keys[at], self._content[self._keys[at]]) for at in found], bytes_max)

    def keys(self, start: bytes, end: bytes) -> list[bytes]:
        return self._keys[bisect_left(self._keys, start) : bisect_left(self._keys, end)]

    def put(self, key: bytes, value: bytes | None) -> bytes | None:
        """Store a value, or remove the row if it is None. Returns the previous value."""
        before = self._content.get(key)
        if value is None:
            if self._content.pop(key, None) is not None:
                del self._keys[bisect_left(self._keys, key)]
            return before
        if before is None:
            insort(self._keys, key)
        self._content[key] = value
        return before

    def bytes(self) -> int:
        return sum(len(key) + len(value) for key, value in self._content.items())


class ColdDisk:
    """A simulated disk, which takes `read_s` for each key that is not among the last `cached_keys`. Scans are free.

    `block` lets that much virtual time pass within the running callback.
    """

    def __init__(self, *, read_s: float, cached_keys: int, block: Callable[[float], None]) -> None:
        self.read_s = read_s
        self.blocking_reads = 0
        self.warming_reads = 0
        self._cached_keys = cached_keys
        self._block = block
        self._cached: dict[bytes, None] = {}

    def read(self, keys: Iterable[bytes]) -> None:
        missed = self._load(keys)
        self.blocking_reads += missed
        self._block(missed * self.read_s)

    async def prefetch(self, keys: Sequence[bytes]) -> None:
        await asyncio.sleep(0 if all(key in self._cached for key in keys) else self.read_s)
        self.warming_reads += self._load(keys)

    def _load(self, keys: Iterable[bytes]) -> int:
        missed = 0
        for key in keys:
            missed += key not in self._cached
            self._cached.pop(key, None)
            self._cached[key] = None
            if len(self._cached) > self._cached_keys:
                del self._cached[next(iter(self._cached))]
        return missed


class MemoryView:
    """A view that shares the rows until the next write copies them. `check` gets the keys of each read."""

    def __init__(self, rows: Rows, check: Callable[[Sequence[bytes]], None]) -> None:
        self._rows: Rows | None = rows
        self._check = check
        rows.open_views += 1

    def get(self, key: bytes) -> bytes | None:
        return self._open_rows((key,)).get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        rows = self._open_rows(keys)
        return [rows.get(key) for key in keys]

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        return self._open_rows().scan(start, end, limit, reverse, bytes_max)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        rows = self._open_rows()
        return [[key for key, _ in rows.scan(start, end, limit, reverse)] for start, end in ranges]

    def close(self) -> None:
        if self._rows is not None:
            self._rows.open_views -= 1
            self._rows = None

    def _open_rows(self, keys: Sequence[bytes] = ()) -> Rows:
        self._check(keys)
        if self._rows is None:
            raise ViewClosed("the view is closed")
        return self._rows


class MemoryEngine:
    """An Engine in memory. `crash` returns the engine that the next process would open.

    `before_sync` is awaited by every sync, so that a simulation can make it take virtual time. If `fail_next_read`,
    `fail_next_write` or `fail_next_sync` is set, the next such call raises that failure, and so does every later call.
    Reads of views count as reads. `backlog` is what `compaction_backlog` returns. `ends_sync_within` decides what
    `try_sync` returns; without it, no sync is that fast. A view is closed when more than `view_bytes_max` have been
    written since it was opened, as SQLite's is when its WAL has grown. With a `disk`, reads of keys take virtual
    time, and so do changes of index rows, as in SQLite.
    """

    name = "memory"
    reuses_space_at_once = True
    deletes_ranges_at_once = False
    is_one_tree = True
    tables: Tables | None = None

    def __init__(self, *, before_sync: Callable[[], Awaitable[None]] | None = None, rows: Rows | None = None) -> None:
        self.fail_next_read: EngineFailed | None = None
        self.fail_next_write: EngineFailed | None = None
        self.fail_next_sync: EngineFailed | None = None
        self.backlog = 0.0
        self.disk: ColdDisk | None = None
        self.view_bytes_max = inf
        self.ends_sync_within: Callable[[float], bool] | None = None
        self.checkpoints: dict[Path, MemoryEngine] = {}
        self._before_sync = before_sync
        self._rows = rows or Rows({}, [])
        self._failure = StickyFailure()
        self._written = 0
        self._written_bytes = 0
        self._views: deque[tuple[float, MemoryView]] = deque()  # each with the written bytes at which it is closed
        self._synced = 0
        self._undo: deque[UndoBatch] = deque()  # one entry per unsynced batch, oldest first
        self._undo_synced: deque[UndoBatch] = deque(maxlen=SYNCED_UNDO_MAX)

    def get(self, key: bytes) -> bytes | None:
        self._check_read((key,))
        return self._rows.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._check_read(keys)
        return [self._rows.get(key) for key in keys]

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        self._check_read()
        return self._rows.scan(start, end, limit, reverse, bytes_max)

    def disk_reads(self) -> int | None:
        return 0 if self.disk is None else self.disk.blocking_reads

    def uncached(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        return () if self.disk is None else keys

    async def prefetch(self, keys: Sequence[bytes], further: FurtherKeys | None = None, bytes_max: float = inf) -> None:
        self._failure.check()
        left = list(keys)
        while self.disk is not None and left and bytes_max > 0:
            some, left = left[:THREADS], left[THREADS:]
            await self.disk.prefetch(some)
            for key in some:
                value = self._rows.get(key)
                bytes_max -= len(value or b"")
                left += () if further is None else further(key, value)

    def write(self, batch: WriteBatch) -> None:
        self._failure.check()
        if not batch:
            return
        self._fail_if(self.fail_next_write)
        if self.disk is not None:
            self.disk.read(key for key in batch.changes if key[0] == Kind.INDEX)
        if self._views:
            self._close_old_views(batch)
        rows = self._rows_to_change()
        gone = [key for start, end in batch.range_deletes for key in rows.keys(start, end)]
        changes: list[tuple[bytes, bytes | None]] = [
            *dict.fromkeys(gone).items(),
            *batch.changes.items(),
        ]
        self._undo.append([(key, rows.put(key, value)) for key, value in changes])
        self._written += 1

    async def sync(self) -> None:
        self._failure.check()
        wanted = self._written
        if self._before_sync is not None:
            await self._before_sync()
        self._failure.check()
        self._fail_if(self.fail_next_sync)
        self._mark_synced(wanted)

    def try_sync(self, wait_s: float) -> bool:
        self._failure.check()
        if self.ends_sync_within is None or not self.ends_sync_within(wait_s):
            return False
        self._fail_if(self.fail_next_sync)
        self._mark_synced(self._written)
        return True

    def snapshot(self) -> MemoryView:
        self._failure.check()
        view = MemoryView(self._rows, self._check_read)
        if self.view_bytes_max < inf:
            self._views.append((self._written_bytes + self.view_bytes_max, view))
        return view

    def _close_old_views(self, batch: WriteBatch) -> None:
        self._written_bytes += sum(len(key) + len(value or b"") for key, value in batch.changes.items())
        while self._views and self._views[0][0] < self._written_bytes:
            _, view = self._views.popleft()
            view.close()

    async def checkpoint(self, path: Path) -> None:
        """Stores a copy of the engine in `checkpoints` instead of writing files."""
        self._failure.check()
        if path in self.checkpoints:
            raise FileExistsError(str(path))
        self.checkpoints[path] = self.clone()

    def stats(self) -> EngineStats:
        return EngineStats(self._rows.bytes(), self._written, self._synced)

    def reusable_bytes(self) -> int:
        return 0

    def compaction_space(self) -> CompactionSpace:
        return CompactionSpace()

    def compaction_backlog(self) -> float:
        return self.backlog

    def allow_format(self, version: int) -> None:
        """All formats have the same layout."""

    async def maintain(self) -> bool:
        self._failure.check()
        return False

    def purge_bytes(self, deleted_bytes: int = 0) -> int:
        return 0

    async def purge(self) -> AsyncGenerator[PurgeStep]:
        """Only a crash could bring a deleted row back."""
        yield PurgeStep(0.0)
        await self.sync()

    def close(self) -> None:
        if self._failure.first is None:
            self._mark_synced(self._written)
        self._failure.record(EngineFailed("the engine is closed"))

    def crash(self, rng: Random, *, lost_synced: int = 0) -> "MemoryEngine":
        """Simulate a power loss and return the engine that the next process opens.

        A random suffix of the unsynced batches is lost. This engine fails from now on, including running syncs.
        `lost_synced`: number of synced batches that are lost too, up to SYNCED_UNDO_MAX; then all unsynced ones are
        lost.
        """
        self._failure.record(EngineFailed("the engine has crashed"))
        for _ in range(len(self._undo) if lost_synced else rng.randint(0, len(self._undo))):
            self._roll_back(self._undo.pop())
        for _ in range(min(lost_synced, len(self._undo_synced))):
            self._roll_back(self._undo_synced.pop())
        reopened = MemoryEngine(before_sync=self._before_sync, rows=self._rows)
        reopened.backlog = self.backlog
        return reopened

    def corrupt(self, key: bytes, value: bytes | None) -> None:
        """Replace a stored value, or remove the row if it is None, without counting a batch."""
        self._rows_to_change().put(key, value)

    def clone(self, *, before_sync: Callable[[], Awaitable[None]] | None = None) -> "MemoryEngine":
        return MemoryEngine(before_sync=before_sync, rows=self._rows.copy())

    def _roll_back(self, undo: UndoBatch) -> None:
        rows = self._rows_to_change()
        for key, before in reversed(undo):
            rows.put(key, before)

    def _check_read(self, keys: Sequence[bytes] = ()) -> None:
        self._failure.check()
        self._fail_if(self.fail_next_read)
        if self.disk is not None:
            self.disk.read(keys)

    def _fail_if(self, failure: EngineFailed | None) -> None:
        if failure is not None:
            raise self._failure.record(failure)

    def _rows_to_change(self) -> Rows:
        if self._rows.open_views:
            self._rows = self._rows.copy()
        return self._rows

    def _mark_synced(self, wanted: int) -> None:
        while self._synced < wanted:
            self._synced += 1
            self._undo_synced.append(self._undo.popleft())
