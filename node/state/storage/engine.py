"""The interface of storage engines: an ordered map of bytes with atomic batches and an explicit sync.

A node has one engine, which all groups share. One conformance suite tests every implementation
(tests/unit/node/state/storage/test_engine_conformance.py). docs/internals/formats.md describes what is stored.
"""

from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from pathlib import Path
from typing import NamedTuple, Protocol, TypeAlias

from ...base.runtime.fatal import FatalError
from .tables import Tables

Row: TypeAlias = tuple[bytes, bytes]

KeyRange: TypeAlias = tuple[bytes, bytes]
"""start <= key < end."""

FurtherKeys: TypeAlias = Callable[[bytes, bytes | None], Sequence[bytes]]
"""The keys to prefetch after a key with this value, which may be stale or damaged. Runs in any thread; never raises."""


class EngineFailed(FatalError):
    """The engine can't be used any longer (I/O error, failed sync, damage). The node stops; nothing is retried."""


class EngineFull(EngineFailed):
    """The device has no space left."""


class EngineDamaged(EngineFailed):
    """The engine's files are corrupt or missing. The next start must not use them, see `datadir/verification.py`."""


class ViewClosed(Exception):
    """The view was closed by its user, or by the engine because it kept too many old versions: then open a new one."""


class PurgeFailed(Exception):
    """`Engine.purge` can't finish, usually for lack of space. The engine stays usable."""


class PurgeStep(NamedTuple):
    """How far `Engine.purge` has come, from 0 to 1. After a step that `is_waiting`, the next one should not hurry."""

    share_done: float
    is_waiting: bool = False


@dataclass(slots=True)
class WriteBatch:
    """Puts and deletes that take effect atomically. If a key occurs twice, the later operation wins.

    `changes` has the new value of each key, None for a key that is deleted. `range_deletes` take effect before them.
    """

    changes: dict[bytes, bytes | None] = field(default_factory=dict)
    range_deletes: list[KeyRange] = field(default_factory=list)
    is_dense: bool = False
    """A hint that the rows are new, and that almost all are neighbours in the engine, so that they share pages."""

    def put(self, key: bytes, value: bytes) -> None:
        self.changes[key] = value

    def delete(self, key: bytes) -> None:
        self.changes[key] = None

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end that exist before this batch.

        This is cheaper than deleting many adjacent rows one by one. For a few rows, single deletes are better: RocksDB
        checks every recent range delete on each read.
        """
        if start < end:
            self.range_deletes.append((start, end))

    def __bool__(self) -> bool:
        return bool(self.changes or self.range_deletes)


@dataclass(frozen=True, slots=True)
class CompactionSpace:
    """The free disk space that compactions need, because they write their files before they delete the old ones.

    usual_bytes: the free space that compactions need while they keep up with the writes.

    extra_bytes: what they need beyond that until they have caught up.

    missing_bytes: if not 0, none runs until this much more is free.
    """

    usual_bytes: int = 0
    extra_bytes: int = 0
    missing_bytes: int = 0


@dataclass(frozen=True, slots=True)
class EngineStats:
    """Size of the engine's files, and the number of batches written and synced since it was opened."""

    disk_bytes: int
    batches_written: int
    batches_synced: int


def rows_within(rows: Iterable[Row], bytes_max: int) -> list[Row]:
    """The first rows, as `Reader.scan` limits them by `bytes_max`. Takes no further one from `rows`."""
    if not bytes_max:
        return list(rows)
    taken = []
    for row in rows:
        taken.append(row)
        bytes_max -= len(row[1])
        if bytes_max <= 0:
            break
    return taken


class Reader(Protocol):
    """The read operations that an Engine and an EngineView have in common."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under `key`, None if there is none."""

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values under `keys`, in the same order."""

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        """Return at most `limit` rows with start <= key < end, ascending (descending from the end if `reverse`).

        Unless `bytes_max` is 0, the scan also ends with the row with which the values reach that size.
        """


class EngineView(Reader, Protocol):
    """An immutable view of the engine at one moment. Close it soon, because it keeps old versions of rows alive.

    Use it only on the event loop's thread, and close it before the engine. Reads raise ViewClosed and EngineFailed.
    """

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        """Return the keys of one `scan` of each range, in the order of the ranges. Faster than many short scans."""

    def close(self) -> None:
        """Release the view. Further calls of `close` have no effect."""


class Engine(Reader, Protocol):
    """An ordered map of bytes. Reads see every earlier `write`. After a failure, every call raises EngineFailed.

    All methods but `sync` and `checkpoint` are called on the event loop's thread and take microseconds per row. Syncs,
    checkpoints and compactions run in other threads. Opening, `stats` and `close` access the file system.
    """

    name: str
    """Engines with the same name need about the same disk space for the same rows."""

    reuses_space_at_once: bool
    """Whether new rows can take the space of rows that were just deleted, without waiting for a compaction."""

    deletes_ranges_at_once: bool
    """Whether `WriteBatch.delete_range` takes about the same time for any number of rows."""

    is_one_tree: bool
    """Whether writing a key, or seeking it, reads the pages that a lookup of it reads, also if it has no row."""

    tables: Tables | None
    """Exports and imports table files. None if rows can be copied to and from this engine only one by one."""

    def uncached(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        """The keys for which `get` may have to wait for the disk. Reads nothing."""

    def disk_reads(self) -> int | None:
        """A counter that grows when the calling thread reads from the disk. None if the system does not tell."""

    async def prefetch(self, keys: Sequence[bytes], further: FurtherKeys | None = None, bytes_max: float = inf) -> None:
        """Bring rows into the caches, many at once and without blocking, so that reading them next is fast.

        Begins no further read when the values have reached `bytes_max`. A failure may show only in the next read.
        """

    def write(self, batch: WriteBatch) -> None:
        """Apply a batch atomically. After a crash the engine has a prefix of all batches, including all synced ones.

        An empty batch has no effect and is not counted. If the write fails, nothing of the batch is stored. Raises
        EngineFull if the device is full; the engine then fails for good.
        """

    async def sync(self) -> None:
        """Return when every batch written before the call survives a power loss. A failed sync is never retried.

        Cancelling the call does not stop the sync.
        """

    def try_sync(self, wait_s: float) -> bool:
        """Start a sync, and block for at most `wait_s`. Returns whether it has ended, as `sync` would have.

        If not, it continues in its thread, and `sync` waits for the rest of it.
        """

    def snapshot(self) -> EngineView:
        """Open a view of the current state. That is cheap: it holds on to its rows only from the next write on."""

    async def checkpoint(self, path: Path) -> None:
        """Write a durable copy of the engine, which can be opened itself, into the new directory `path`.

        Raises FileExistsError, or another OSError if the copy can't be written. The engine itself stays usable.
        """

    def stats(self) -> EngineStats:
        """Return the figures that `ringhold status` and the metrics show."""

    def reusable_bytes(self) -> int:
        """Return about how much can be stored before the files grow, in space that deleted rows have left."""

    def compaction_space(self) -> CompactionSpace:
        """Return the free disk space that compactions need. May list the files if the device is nearly full."""

    def compaction_backlog(self) -> float:
        """Return how close the engine is to delaying writes, from 0 to 1.

        At 1 the next `write` may wait for compactions, and blocks its caller. Takes microseconds.
        """

    def allow_format(self, version: int) -> None:
        """Allow the layouts of files that belong to this format of the data directory, and to earlier ones.

        Until then the files stay readable for the releases that know only format 2. An engine opens files of every
        layout without this call. Takes microseconds: `maintain` converts the files.
        """

    async def maintain(self) -> bool:
        """Do one bounded step of background work. Changes no row. Returns whether more is left. Calls never overlap."""

    def purge_bytes(self, deleted_bytes: int = 0) -> int:
        """Return the free disk space that `purge` needs, if rows of this size are deleted before it."""

    def purge(self) -> AsyncGenerator[PurgeStep]:
        """Rewrite the files, so that none holds a key or a value that was deleted or overwritten before the first step.

        Changes no row. Yields after each bounded step, so that the caller sets the pace, and ends when the result is
        durable. It waits for the views that keep old rows. Purges never overlap. Raises PurgeFailed.
        """

    def close(self) -> None:
        """Sync, then release all resources, including the lock on the directory. Further calls have no effect.

        Raises EngineFailed if the sync fails. After an earlier failure it does not sync.
        """
