"""Remembers which records and index entries this node has changed, for as long as an observer needs to know.

All observers share one list and search it themselves, so the cost of a write does not depend on their number.
"""

from collections import deque
from collections.abc import Callable
from itertools import islice

from ....api.limits import MIB
from ...storage.engine import WriteBatch
from ...storage.keyspace import Kind

CHANGES_BYTES_MAX = 16 * MIB
"""Beyond this size the oldest changes are dropped, and the transactions that needed them validate again."""

KEY_OVERHEAD_BYTES = 96

OBSERVED_KINDS = frozenset((Kind.ROW, Kind.INDEX, Kind.POSTPONED))


class RecentChanges:
    """The stored keys that each engine write has changed. A position is the number of writes recorded before it."""

    def __init__(self, before_write: list[Callable[[WriteBatch], None]]) -> None:
        self._before_write = before_write
        self._writes: deque[list[bytes]] = deque()
        self._first = 0
        self._bytes = 0

    def start(self) -> int:
        """Records all further writes until `stop`, and returns the current position."""
        if self._record not in self._before_write:
            self._before_write.append(self._record)
        return self._first + len(self._writes)

    def stop(self) -> None:
        self._before_write.remove(self._record)
        self.drop_before(self._first + len(self._writes))

    def since(self, position: int) -> list[list[bytes]] | None:
        """Returns the keys of each write after a position, or None if some were dropped."""
        if position < self._first:
            return None
        return list(islice(reversed(self._writes), self._first + len(self._writes) - position))

    def drop_before(self, position: int) -> None:
        while self._first < position:
            self._bytes -= size_of(self._writes.popleft())
            self._first += 1

    def _record(self, batch: WriteBatch) -> None:
        if keys := [key for key in batch.changes if key[0] in OBSERVED_KINDS]:
            self._writes.append(keys)
            self._bytes += size_of(keys)
            while self._bytes > CHANGES_BYTES_MAX:
                self.drop_before(self._first + 1)


def size_of(keys: list[bytes]) -> int:
    return sum(map(len, keys)) + len(keys) * KEY_OVERHEAD_BYTES
