"""The last changes of a group, for watchers. See docs/internals/reasons.md.

    change    kind (1) | size of key (4) | size of row (4) | key | row | previous row

A missing row has no bytes, and expiries count from the change.

The history has exactly the last `state.history_changes` revisions. It is a part of the replicated state, written
together with the rows and copied by snapshots, so every leader has the same one.
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from struct import Struct, error
from typing import NamedTuple

from ...api.limits import KIB, MIB
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ..storage.checksums import HEADER_BYTES, Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import history_key
from .cost import ROW_WORK
from .encoding import DERIVED, ROW_HEAD_BYTES, IndexEntry, StoredRecord, decode_indexes, decode_row, with_expiry
from .operations import KEEP_ELASTIC_HISTORY, KEEP_HISTORY
from .staged import StagedBatch

KEEPING_HISTORY = (KEEP_HISTORY, KEEP_ELASTIC_HISTORY)

HISTORY_KEPT_MS = 3_600_000
"""How long a group records its changes after the command KEEP_HISTORY."""

HISTORY_BYTES_MAX = 16 * MIB
"""The size of each group's history. Raising it lets watchers fall further behind, and makes snapshots larger."""

EXCESS_BYTES_PER_MS = 1_024
EXCESS_BYTES_MAX = 256 * MIB
"""A small entry can delete more than the history holds, and no watcher could read that in time. So an *elastic* history
may exceed its limit by what was deleted, up to this size. The excess shrinks at this rate: a watcher that reads faster
loses nothing. Lowering the rate serves slower watchers, and keeps deleted values on disk for longer."""

CHANGE_BYTES_MIN = KIB
"""A smaller change counts as this size. It limits the number of changes that a large one evicts at once (P8)."""

UNWANTED_EVICTIONS_PER_ENTRY = 128
"""If nobody watches, the history shrinks by this many changes with each entry."""

_CHANGE_HEAD = Struct(">BII")


class StoredChangeKind(IntEnum):
    """The values are those of ringhold.v1.ChangeKind, and are stored on disk."""

    SET = 1
    DELETE = 2
    EXPIRE = 3


class StoredChange(NamedTuple):
    """One change in the history. Its expiries count from the change, and `size` is what it counts towards limits.

    `derived` are the entries of both records in declared indexes.
    """

    kind: StoredChangeKind
    key: bytes
    record: StoredRecord | None
    previous: StoredRecord | None
    size: int
    derived: Sequence[IndexEntry] = ()


class Expiries(NamedTuple):
    """The log times at which a record expires, before a change and after it; 0 for never."""

    old_ms: int = 0
    new_ms: int = 0


NO_EXPIRIES = Expiries()


def decode_change(encoded: bytes) -> StoredChange:
    """Decode a change of the history. Raises ValueError."""
    try:
        kind, key_size, row_size = _CHANGE_HEAD.unpack_from(encoded)
    except error as problem:
        raise ValueError("it is not a change") from problem
    start = _CHANGE_HEAD.size + key_size
    if start + row_size > len(encoded) or (kind == StoredChangeKind.SET) != bool(row_size):
        raise ValueError("the change is incomplete")
    row, previous = encoded[start : start + row_size], encoded[start + row_size :]
    return StoredChange(
        StoredChangeKind(kind),
        encoded[_CHANGE_HEAD.size : start],
        decode_row(row) if row else None,
        decode_row(previous) if previous else None,
        size_of(encoded),
        [entry for each in (row, previous) if each for entry in decode_indexes(each[ROW_HEAD_BYTES:], DERIVED)] or (),
    )


def size_of(change: bytes) -> int:
    return max(CHANGE_BYTES_MIN, len(change))


class History:
    def __init__(self, group: int, state: GroupState) -> None:
        self._group = group
        self._state = state

    @property
    def compacted(self) -> int:
        """The newest revision whose change is not in the history."""
        return max(0, self._state.revision - self._state.history_changes)

    def bytes_max(self, log_time_ms: int) -> int:
        """The size that the history may have at this time."""
        return HISTORY_BYTES_MAX + max(0, self._state.history_excess_until_ms - log_time_ms) * EXCESS_BYTES_PER_MS

    def keep(self, kind: int) -> None:
        """Apply an operation of KEEPING_HISTORY. A history stays elastic for as long as it is recorded."""
        state = self._state
        state.history_until_ms = state.log_time_ms + HISTORY_KEPT_MS
        if kind == KEEP_ELASTIC_HISTORY:
            # The excess is stored as the log time at which it will have shrunk to nothing. 0 means not elastic.
            state.history_excess_until_ms = max(1, state.history_excess_until_ms)

    def record(
        self, revision: int, key: bytes, old: bytes, new: bytes, expiries: Expiries, staged: StagedBatch
    ) -> None:
        """Add the next revision. `old` and `new` are the payloads of rows without an expiry; empty for none."""
        state, kind = self._state, StoredChangeKind.SET if new else StoredChangeKind.DELETE
        if expiries != NO_EXPIRIES:
            if 0 < expiries.old_ms <= state.log_time_ms:
                kind = StoredChangeKind.EXPIRE
            old = with_expiry(old, max(0, expiries.old_ms - state.log_time_ms))
            new = with_expiry(new, max(0, expiries.new_ms - state.log_time_ms))
        change = _CHANGE_HEAD.pack(kind, len(key), len(new)) + key + new + old
        staged.changes[history_key(self._group, revision)] = add_checksum(change)
        staged.cost.work += len(change)
        state.history_changes += 1
        state.history_bytes += size_of(change)
        if state.history_excess_until_ms and len(old) > len(new):
            until_ms = max(state.history_excess_until_ms, state.log_time_ms)
            until_ms += (len(old) - len(new)) // EXCESS_BYTES_PER_MS
            state.history_excess_until_ms = min(until_ms, state.log_time_ms + EXCESS_BYTES_MAX // EXCESS_BYTES_PER_MS)

    def evict(self, changes_before: int, staged: StagedBatch) -> bool:
        """Delete the oldest changes after an entry, before which there were `changes_before`. Raises Damaged.

        Returns False if it has paused, and must be called again with another batch.

        An unwanted history is recorded until it is empty, so it never has a gap. Only the size of a change is needed,
        so its checksum is not verified: damage to what is being deleted must not stop the only replica of a group.
        """
        state = self._state
        is_wanted = state.log_time_ms < state.history_until_ms
        changes_max = state.history_changes if is_wanted else max(0, changes_before - UNWANTED_EVICTIONS_PER_ENTRY)
        while state.history_bytes > self.bytes_max(state.log_time_ms) or state.history_changes > changes_max:
            if staged.must_pause:
                return False
            self.delete_oldest(staged)
        if not is_wanted and not state.history_changes:
            state.history_until_ms = state.history_excess_until_ms = 0
        return True

    def delete_oldest(self, staged: StagedBatch) -> None:
        """Delete the oldest change. Raises Damaged."""
        state, key = self._state, history_key(self._group, self.compacted + 1)
        stored = staged.get(key)
        if stored is None:
            raise Damaged("a change is missing in the history")
        size = max(CHANGE_BYTES_MIN, len(stored) - HEADER_BYTES)
        if size > state.history_bytes or not state.history_changes:
            raise Damaged("the history is larger than the state of the group says")
        staged.changes[key] = None
        staged.cost.work += size + 2 * ROW_WORK  # it is read and deleted
        state.history_changes -= 1
        state.history_bytes -= size

    def changes_after(self, revision: int, engine: Reader) -> Iterator[bytes]:
        """The encoded changes, in order; none if the first one is compacted. Raises Damaged."""
        if revision >= self.compacted:
            for each in range(revision + 1, self._state.revision + 1):
                (stored,) = engine.get_many([history_key(self._group, each)])  # `get` would fill the cache
                if stored is None:
                    raise Damaged("a change is missing in the history")
                yield verify_checksum(stored)
