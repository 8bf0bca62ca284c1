"""A write batch that can be read while it is being filled, so that entries of one batch see each other's changes."""

from collections.abc import Iterable, Sequence

from ..storage.engine import Reader, Row, WriteBatch

CACHED_KEYS_MAX = 8_192


class StagedBatch:
    """Reads from `reader` as if `batch` were already written. Use a new one for each batch.

    `reader` must not change meanwhile, because rows loaded by `prefetch` are not read again. It may be another
    StagedBatch, for changes that may be discarded.
    """

    __slots__ = ("_cache", "_reader", "changes")

    def __init__(self, reader: "Reader | StagedBatch", batch: WriteBatch) -> None:
        self._reader = reader
        self.changes = batch.changes
        """The new value of each changed key, None for a key that is deleted. To put or delete a row, add it here."""
        self._cache: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        """Return the value under `key` after the changes of the batch; None if there is none."""
        if key in self.changes:
            return self.changes[key]
        if key in self._cache:
            return self._cache[key]
        return self._reader.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [self.get(key) for key in keys]

    def prefetch(self, keys: Iterable[bytes]) -> None:
        """Load the rows that later calls of `get` will need, in one read."""
        changes, cache = self.changes, self._cache
        unknown = [key for key in keys if key not in cache and key not in changes]
        if len(cache) + len(unknown) > CACHED_KEYS_MAX:
            cache.clear()
        cache.update(zip(unknown, self._reader.get_many(unknown), strict=True))

    def scan(self, start: bytes, end: bytes, *, limit: int) -> list[Row]:
        """Return at most `limit` rows with start <= key < end, ascending. Slow, because it reads the whole batch."""
        changed = {key: value for key, value in self.changes.items() if start <= key < end}
        deleted = sum(value is None for value in changed.values())
        rows = {**dict(self._reader.scan(start, end, limit=limit + deleted)), **changed}
        return sorted((key, value) for key, value in rows.items() if value is not None)[:limit]
