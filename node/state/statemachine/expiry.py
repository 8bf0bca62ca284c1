"""Records with a TTL. See docs/internals/reasons.md.

A record has expired if its expiry is not after the *applied* log time of its group. So it expires at the same entry on
all replicas, and no later leader can see it again (P2, P7). From then on reads leave it out. The next command that
names its key removes it. A record that a transaction has locked expires when it is unlocked.
"""

from collections.abc import Container
from typing import NamedTuple

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState

from ..storage.checksums import Damaged, add_checksum
from ..storage.engine import Reader
from ..storage.keyspace import expiry_key, row_key, split_expiry_key
from .encoding import split_expiry, with_expiry
from .staged import StagedBatch

NEVER = 0
"""The expiry of a record without a TTL."""

LOOK_AHEAD_MS = 5_000
"""How far a scan looks for the next expiry. Higher: it passes more entries of renewed TTLs, which RocksDB still has."""


def expiry_time_ms(state: GroupState, log_time_ms: int) -> int:
    """The time with which expiries are compared. It stands still in a standby, whose source says what has expired."""
    return state.expiry_stopped_ms or log_time_ms


def expiry_after_write(old_expiry_ms: int, ttl_ms: int | None, log_time_ms: int) -> int:
    if ttl_ms is None:  # the write keeps the record's TTL
        return old_expiry_ms
    if ttl_ms == 0:
        return NEVER
    return log_time_ms + ttl_ms


def as_live(expiry_ms: int, log_time_ms: int) -> int:
    """The expiry that the history gets for a record that a client writes or deletes.

    A locked record outlives its expiry. With its true expiry, watchers would take its change for its expiring.
    """
    if expiry_ms == NEVER:
        return NEVER
    return max(expiry_ms, log_time_ms + 1)


class ReadTime(NamedTuple):
    """The log time of a read: the applied one, and that of the replica's clock, which is later on an idle leader.

    `has_expired_rows` is False if it is known that all expired records have been removed. `locked` has the keys whose
    records do not expire now. `applied_ms` has passed through `expiry_time_ms`.
    """

    applied_ms: int
    now_ms: int
    has_expired_rows: bool = True
    locked: Container[object] = ()

    def as_read(self, key: bytes, row: bytes) -> bytes | None:
        """The payload of a row with the time that is left, at least 1 ms, as its expiry. None if it has expired."""
        plain, expiry_ms = split_expiry(row)
        if not expiry_ms:
            return row
        is_live = expiry_ms > self.applied_ms or key in self.locked
        return with_expiry(plain, max(1, expiry_ms - self.now_ms)) if is_live else None


class ExpiryIndex:
    """The keys of one group in the order of their expiries. `state.expiring_keys` is their number."""

    def __init__(self, group: int, state: GroupState) -> None:
        self._group = group
        self._state = state
        self._attached = 0
        self._start = expiry_key(group, 0, b"")
        """No entry has a lower key. Scans begin here, because RocksDB is slow on ranges of deleted rows."""
        self._start_ms = 0
        """The expiry in `_start`."""

    def attach(self, key: bytes, row: bytes, expiry_ms: int, staged: StagedBatch) -> None:
        """Give a record an expiry. `row` is its payload without one."""
        entry = expiry_key(self._group, expiry_ms, key)
        staged.changes[row_key(self._group, key)] = add_checksum(with_expiry(row, expiry_ms))
        staged.changes[entry] = b""
        if entry < self._start:
            self._start, self._start_ms = entry, expiry_ms
        self._state.expiring_keys += 1
        self._attached += 1

    def take_attached(self) -> int:
        """The number of calls of `attach` since the last call of this method."""
        attached, self._attached = self._attached, 0
        return attached

    def detach(self, key: bytes, row: bytes, expiry_ms: int, staged: StagedBatch) -> None:
        """The inverse of `attach`. Raises Damaged."""
        if not self._state.expiring_keys:
            raise Damaged("the group has more expiring records than its state says")
        staged.changes[row_key(self._group, key)] = add_checksum(row)
        staged.changes[expiry_key(self._group, expiry_ms, key)] = None
        self._state.expiring_keys -= 1

    def due_keys(self, engine: Reader, log_time_ms: int, limit: int) -> list[bytes]:
        """The first keys whose expiry is not after `log_time_ms`. The engine must have all that was applied."""
        due_ms = expiry_time_ms(self._state, log_time_ms)
        if due_ms < self._start_ms:
            return []
        end = expiry_key(self._group, due_ms + 1, b"")
        entries = engine.scan(self._start, end, limit=limit)
        horizon = expiry_key(self._group, due_ms + LOOK_AHEAD_MS, b"")
        upcoming = entries or engine.scan(end, horizon, limit=1)
        self._start = upcoming[0][0] if upcoming else horizon
        self._start_ms = split_expiry_key(self._start)[0]
        return [split_expiry_key(entry)[1] for entry, _ in entries]
