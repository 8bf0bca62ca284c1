"""A write batch that can be read while it is being filled, so that entries of one batch see each other's changes."""

from collections.abc import Iterable, Mapping, Sequence
from math import inf

from ..storage.cache import CACHED_ROW_BYTES_MAX
from ..storage.engine import Reader, Row, WriteBatch, rows_within
from .cost import Cost

CACHED_KEYS_MAX = 8_192

KEYS_PER_PREFETCH = 16
PREFETCHED_BYTES_MAX = 512 * 1024
"""The size of rows is known only when they have been read. More keys at a time cost less, and can exceed it further."""


class StagedBatch:
    """Reads from `reader` as if `batch` were already written. Use a new one for each batch.

    `reader` must not change meanwhile, because rows loaded by `prefetch` are not read again. It may be another
    StagedBatch, for changes that may be discarded.
    """

    __slots__ = (
        "_cache",
        "_reader",
        "bytes_read",
        "changed_by",
        "changes",
        "cost",
        "is_awaited",
        "pause_at_work",
        "postpone_at_work",
    )

    def __init__(self, reader: "Reader | StagedBatch", batch: WriteBatch) -> None:
        self._reader = reader
        self.pause_at_work = inf
        """When `bytes_read` and the work of `cost` have reached this, an entry is continued in another batch."""
        self.postpone_at_work: float = reader.postpone_at_work if isinstance(reader, StagedBatch) else inf
        """Index rows that would raise the work of `cost` above this are left to later batches (index_rows.py)."""
        self.cost: Cost = reader.cost if isinstance(reader, StagedBatch) else Cost()
        """The cost of the changes, including discarded ones, which have taken their time too."""
        self.changed_by: list[tuple[int, int]] = []
        """The positions of costly commands in the entry that is being applied, each with its `Cost.changed`."""
        self.is_awaited = True
        """Whether callers wait for the outcomes of the entry that is being applied. No stored byte depends on it."""
        self.bytes_read = 0
        """The size of all values that were returned."""
        self.changes = batch.changes
        """The new value of each changed key, None for a key that is deleted. To put or delete a row, add it here."""
        self._cache: dict[bytes, bytes | None] = {}

    @property
    def must_pause(self) -> bool:
        return self.bytes_read + self.cost.work >= self.pause_at_work

    def get(self, key: bytes) -> bytes | None:
        """Return the value under `key` after the changes of the batch; None if there is none."""
        if key in self.changes:
            value = self.changes[key]
        elif key in self._cache:
            value = self._cache[key]
        else:
            value = self._reader.get(key)
            if (value is None or len(value) > CACHED_ROW_BYTES_MAX) and not isinstance(self._reader, StagedBatch):
                self._cache[key] = value  # the engine does not keep it, and a command reads its rows several times
        if value:
            self.bytes_read += len(value)
        return value

    @property
    def loaded(self) -> Mapping[bytes, bytes | None]:
        """Some of the values as they are without the changes of the batch."""
        return self._cache

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [self.get(key) for key in keys]

    def prefetch(self, keys: Iterable[bytes]) -> None:
        """Load the rows that later calls of `get` will need, in few reads. Stops early if they are large."""
        changes, cache = self.changes, self._cache
        unknown = [key for key in dict.fromkeys(keys) if key not in cache and key not in changes]
        if len(cache) + len(unknown) > CACHED_KEYS_MAX:
            cache.clear()
        size = 0
        for start in range(0, len(unknown), KEYS_PER_PREFETCH):
            keys = unknown[start : start + KEYS_PER_PREFETCH]
            values = self._reader.get_many(keys)
            cache.update(zip(keys, values, strict=True))
            size += sum(map(len, filter(None, values)))
            if size >= PREFETCHED_BYTES_MAX:
                return

    def scan(self, start: bytes, end: bytes, *, limit: int, bytes_max: int = 0) -> list[Row]:
        """Scan ascending like `Reader.scan`, with the changes of the batch. Slow, because it reads the whole batch."""
        changed = {key: value for key, value in self.changes.items() if start <= key < end}
        stored: dict[bytes, bytes] = {}
        size = 0
        while start < end and len(stored) < limit and not 0 < bytes_max <= size:
            wanted = limit + sum(key >= start for key in changed)
            read = self._reader.scan(start, end, limit=wanted, bytes_max=bytes_max)
            kept = {key: value for key, value in read if key not in changed}
            stored |= kept
            size += sum(map(len, kept.values()))
            is_cut = len(read) == wanted or 0 < bytes_max <= sum(len(value) for _, value in read)
            start = read[-1][0] + b"\x00" if is_cut else end
        if not isinstance(self._reader, StagedBatch):
            self._cache |= stored  # the caller usually goes on to change these rows
        rows = sorted((key, value) for key, value in {**stored, **changed}.items() if value is not None)
        return rows_within(rows[:limit], bytes_max)
