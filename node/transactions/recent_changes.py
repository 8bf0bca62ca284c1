"""Remembers which records and index entries this node has changed, for as long as an observer needs to know.

All observers share one list and search it themselves, so the cost of a write does not depend on their number.
"""

from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import NamedTuple

from ...api.limits import MIB
from ..statemachine.encoding import split_expiry
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Reader, WriteBatch
from ..storage.keyspace import Kind, group_of, row_key, split_expiry_key

CHANGES_BYTES_MAX = 16 * MIB
"""Beyond this size the oldest changes are dropped, and the transactions that needed them validate again."""

KEY_OVERHEAD_BYTES = 96

OBSERVED_KINDS = frozenset((Kind.ROW, Kind.INDEX, Kind.POSTPONED))


class RecordedWrite(NamedTuple):
    """The stored keys that one engine write has changed, apart from the rows of which it changed only the expiry."""

    keys: list[bytes]
    expiries: dict[bytes, int]
    """The new expiry of each such row, by its stored key."""

    @property
    def size(self) -> int:
        return sum(len(key) + KEY_OVERHEAD_BYTES for key in (*self.keys, *self.expiries))


class RecentChanges:
    """The stored keys that each engine write has changed. A position is the number of writes recorded before it."""

    def __init__(self, before_write: list[Callable[[WriteBatch], None]], engine: Reader) -> None:
        self._before_write = before_write
        self._engine = engine
        self._writes: deque[RecordedWrite] = deque()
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

    def since(self, position: int) -> list[RecordedWrite] | None:
        """Returns the writes after a position, the oldest first, or None if some were dropped."""
        if position < self._first:
            return None
        return list(islice(reversed(self._writes), self._first + len(self._writes) - position))[::-1]

    def drop_before(self, position: int) -> None:
        while self._first < position:
            self._bytes -= self._writes.popleft().size
            self._first += 1

    def _record(self, batch: WriteBatch) -> None:
        expiries = self._touched_rows(batch)
        keys = [key for key in batch.changes if key[0] in OBSERVED_KINDS and key not in expiries]
        if keys or expiries:
            self._writes.append(write := RecordedWrite(keys, expiries))
            self._bytes += write.size
            while self._bytes > CHANGES_BYTES_MAX:
                self.drop_before(self._first + 1)

    def _touched_rows(self, batch: WriteBatch) -> dict[bytes, int]:
        """Returns the new expiry of each row that keeps its version and content."""
        entries = [each for each in batch.changes if each[0] == Kind.EXPIRY]
        expiries = {}
        for key in {row_key(group_of(each), split_expiry_key(each)[1]) for each in entries}:
            if not (new := batch.changes.get(key)) or not (old := self._engine.get(key)):
                continue
            try:
                row, expiry_ms = split_expiry(verify_checksum(new))
                old_row, _ = split_expiry(verify_checksum(old))
            except Damaged:  # a write that replaces a damaged row counts as a change
                continue
            if row == old_row:
                expiries[key] = expiry_ms
        return expiries
