"""The last changes of a group, for watchers. See docs/internals/reasons.md.

    change    kind (1) | size of key (4) | size of row (4) | log time in ms (8) if TIMED | key | row | previous row

A missing row has no bytes, and expiries count from the change.

The history has exactly the last `state.history_changes` revisions. It is a part of the replicated state, written
together with the rows and copied by snapshots, so every leader has the same one.

A group records its changes only while somebody may watch. Each watched group logs a command now and then, which makes
the history *wanted* for a while. When that time is over, the history is *fading*: each entry evicts some changes, and
once none is left, recording stops. The properties of `History` name these states.

Its *terms* are the cluster's settings for its time and its size. Replicas learn of a new topology at different times,
so they never read the settings there: the leader logs them with LIMIT_HISTORY. From feature level 10 on, it logs
FIT_HISTORY instead, which also lets the history make room for a large entry. Logs from before level 9 have KEEP_HISTORY
or KEEP_ELASTIC_HISTORY. Their histories have no terms, so the defaults apply, and their changes have no time.

No entry deletes much more than it adds, however large the history is. So a large history is deleted in *steps* of
STEP_BYTES, both when its limit is lowered and after it was dropped. Each LIMIT_HISTORY takes one step, and the leader
proposes as many of these *sweeps* as are needed (replication/sweeps.py).
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from struct import Struct, error
from typing import NamedTuple

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.ring.feature_levels import LARGE_ENTRY_HISTORY_LEVEL
from ringhold.ring.topology import HistoryRules, Topology

from ..storage.checksums import HEADER_BYTES, Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import history_key
from .cost import ROW_WORK
from .encoding import DERIVED, ROW_HEAD_BYTES, IndexEntry, StoredRecord, decode_indexes, decode_row, with_expiry
from .operations import FIT_HISTORY, HISTORY_TERMS, KEEP_ELASTIC_HISTORY, KEEP_HISTORY, LIMIT_HISTORY, encode_operation
from .staged import StagedBatch

KEEPING_HISTORY = (KEEP_HISTORY, KEEP_ELASTIC_HISTORY, LIMIT_HISTORY, FIT_HISTORY)

HISTORY_KEPT_MS = 3_600_000
"""How long a group records its changes after a command for a watcher, by default."""

RENEW_AFTER_MS = 300_000
"""A watched group logs such a command this often. So each one keeps the history this much longer than `history_s`."""

HISTORY_BYTES_MAX = 16 * MIB
"""The default size of each group's history. With more, watchers can fall further behind, and snapshots are larger."""

READ_CHANGES_MAX = 64
READ_BYTES_MAX = 64 * KIB
"""The limits of one scan of the history. Raising them saves scans, and reads more that a full reply leaves unused."""

STEP_BYTES = 256 * KIB
"""How much one LIMIT_HISTORY deletes. Raising it frees space sooner, and delays the writes behind it for longer."""

DELETION_WORK = 8 * KIB
"""Deleting a change of a dropped history counts as this much more work, so that an entry pauses among small ones."""

EXCESS_BYTES_PER_MS = 1_024
EXCESS_BYTES_MAX = 256 * MIB
"""A small entry can delete more than the history holds, and no watcher could read that in time. So an *elastic* history
may exceed its limit by what was deleted, up to this size. The excess shrinks at this rate: a watcher that reads faster
loses nothing. Lowering the rate serves slower watchers, and keeps deleted values on disk for longer."""

LARGE_ENTRY_BYTES = 256 * KIB
"""An entry that records more than this could evict changes, even its own, before any watcher has read them. So the
excess rises to its size. These sizes don't add up: under steady large writes, the history is only one entry larger."""

SHRINK_AFTER_MS = 1_000
"""A leader logs a command this often while its history is larger than it may be."""

CHANGE_BYTES_MIN = KIB
"""A smaller change counts as this size. It limits the number of changes that a large one evicts at once (P8)."""

UNWANTED_EVICTIONS_PER_ENTRY = 128
"""If nobody watches, the history shrinks by this many changes with each entry."""

TIMED = 0x80
"""Added to the kind of a change that has its log time."""

_CHANGE_HEAD = Struct(">BII")
_TIMED_HEAD = Struct(">BIIQ")
_STORED_TIME = slice(HEADER_BYTES + _CHANGE_HEAD.size, HEADER_BYTES + _TIMED_HEAD.size)


class StoredChangeKind(IntEnum):
    """The values are those of ringhold.v1.ChangeKind, and are stored on disk."""

    SET = 1
    DELETE = 2
    EXPIRE = 3


class StoredChange(NamedTuple):
    """One change in the history. Its expiries count from the change, and `size` is what it counts towards limits.

    `derived` are the entries of both records in declared indexes. `log_time_ms` is 0 in a history without terms.
    """

    kind: StoredChangeKind
    key: bytes
    record: StoredRecord | None
    previous: StoredRecord | None
    size: int
    derived: Sequence[IndexEntry] = ()
    log_time_ms: int = 0


class Expiries(NamedTuple):
    """The log times at which a record expires, before a change and after it; 0 for never."""

    old_ms: int = 0
    new_ms: int = 0


NO_EXPIRIES = Expiries()


class Terms(NamedTuple):
    """The settings of the history in the topology of an `epoch`. `kept_ms` counts from a command for a watcher."""

    epoch: int
    kept_ms: int
    bytes_max: int
    fits_entries: bool = False

    def operation(self, *, is_watched: bool) -> bytes:
        """The operation that adopts these terms and takes a step. For a watcher, it also starts their time anew."""
        operand = HISTORY_TERMS.pack(is_watched, self.epoch, self.kept_ms, self.bytes_max)
        return encode_operation(FIT_HISTORY if self.fits_entries else LIMIT_HISTORY, b"", operand)


def with_defaults(rules: HistoryRules) -> tuple[int, int]:
    """The values of `history_s` and `history_bytes`.

    >>> with_defaults(HistoryRules()), with_defaults(HistoryRules(kept_s=86_400))
    ((3300, 16777216), (86400, 16777216))
    """
    return rules.kept_s or (HISTORY_KEPT_MS - RENEW_AFTER_MS) // 1000, rules.bytes_max or HISTORY_BYTES_MAX


def terms_in(topology: Topology) -> Terms:
    kept_s, bytes_max = with_defaults(topology.history)
    fits_entries = topology.feature_level >= LARGE_ENTRY_HISTORY_LEVEL
    return Terms(topology.epoch, kept_s * 1000 + RENEW_AFTER_MS, bytes_max, fits_entries)


def decode_change(encoded: bytes) -> StoredChange:
    """Decode a change of the history. Raises ValueError."""
    try:
        kind, key_size, row_size = _CHANGE_HEAD.unpack_from(encoded)
    except error as problem:
        raise ValueError("it is not a change") from problem
    key_at = _TIMED_HEAD.size if kind & TIMED else _CHANGE_HEAD.size
    kind, start = kind & ~TIMED, key_at + key_size
    if start + row_size > len(encoded) or (kind == StoredChangeKind.SET) != bool(row_size):
        raise ValueError("the change is incomplete")
    row, previous = encoded[start : start + row_size], encoded[start + row_size :]
    return StoredChange(
        StoredChangeKind(kind),
        encoded[key_at:start],
        decode_row(row) if row else None,
        decode_row(previous) if previous else None,
        size_of(encoded),
        [entry for each in (row, previous) if each for entry in decode_indexes(each[ROW_HEAD_BYTES:], DERIVED)] or (),
        int.from_bytes(encoded[_CHANGE_HEAD.size : key_at], "big"),
    )


def size_of(change: bytes) -> int:
    return max(CHANGE_BYTES_MIN, len(change))


class History:
    """The history of one group. Its whole state is in the fields `history_…` of the group's `state`."""

    def __init__(self, group: int, state: GroupState) -> None:
        self._group = group
        self._state = state
        self._known_time = 0, b""
        """A revision, and a stored time since which all later changes were made. It saves `since_ms` a read."""

    @property
    def is_recording(self) -> bool:
        """Whether changes are added. That goes on after the history is no longer wanted, until it is empty."""
        return self._state.history_until_ms != 0

    @property
    def has_terms(self) -> bool:
        """Whether it has adopted the settings of a topology, and so records the time of each change."""
        return self._state.history_epoch != 0

    @property
    def is_elastic(self) -> bool:
        """Whether it may exceed its limit for a while after a large deletion. See EXCESS_BYTES_MAX."""
        return self._state.history_excess_until_ms != 0

    @property
    def has_dropped_rows(self) -> bool:
        """Whether rows that `drop` has set aside are still on the disk."""
        return self._state.history_dropped_changes != 0

    @property
    def is_fading(self) -> bool:
        """Whether each entry evicts changes because nobody watches. A limit above the default is lowered first."""
        state = self._state
        return not self.is_wanted(state.log_time_ms) and state.history_bytes_max <= HISTORY_BYTES_MAX

    def is_wanted(self, log_time_ms: int) -> bool:
        """Whether the last command for a watcher still keeps it at this time."""
        return log_time_ms < self._state.history_until_ms

    @property
    def compacted(self) -> int:
        """The newest revision whose change is not in the history."""
        return max(0, self._state.revision - self._state.history_changes)

    @property
    def kept_ms(self) -> int:
        """How long the changes are recorded after a command for a watcher."""
        return self._state.history_kept_ms or HISTORY_KEPT_MS

    def bytes_max(self, log_time_ms: int) -> int:
        """The size that the history may have at this time."""
        return (self._state.history_bytes_max or HISTORY_BYTES_MAX) + self._excess_bytes(log_time_ms)

    def must_shrink(self, log_time_ms: int) -> bool:
        """Whether it has been too large for SHRINK_AFTER_MS.

        The allowed excess shrinks as time passes, but changes are evicted only when an entry is applied. So in an idle
        group, the leader must log one.
        """
        return self._state.history_bytes > self.bytes_max(log_time_ms - SHRINK_AFTER_MS)

    def since_ms(self, engine: Reader) -> int | None:
        """A log time since which the history has all changes; None without terms. It is for reports only.

        No checksum is verified, so damage gives a wrong time, and no error.
        """
        state, compacted = self._state, self.compacted
        if not self.has_terms:
            return None
        if compacted <= state.history_since_revision:
            return state.history_since_ms
        if self._known_time[0] != compacted:
            (oldest,) = engine.get_many([history_key(self._group, compacted + 1)])
            if oldest is None:
                return state.log_time_ms
            self._known_time = compacted, oldest[_STORED_TIME]
        return min(int.from_bytes(self._known_time[1], "big"), state.log_time_ms)

    def needs_sweep(self, terms: Terms, log_time_ms: int) -> bool:
        """Whether the leader should log these terms although no watcher asks for it.

        It should if there are rows to delete, or if the history lacks what the terms say. A new epoch alone is no
        reason, because most changes of the topology don't concern the history.
        """
        state = self._state
        if self.has_dropped_rows:
            return True
        if not self.is_recording or terms.epoch < state.history_epoch:
            return False
        if self.must_shrink(log_time_ms) or (terms.fits_entries and not state.history_fits_entries):
            return True
        return (state.history_kept_ms, state.history_bytes_max) != (terms.kept_ms, self._target(terms, log_time_ms))

    def is_raised_by(self, terms: Terms) -> bool:
        """Whether these terms are newer than its own, and give it more time or more room."""
        state = self._state
        is_more = terms.kept_ms > state.history_kept_ms or terms.bytes_max > state.history_bytes_max
        return self.is_recording and terms.epoch > state.history_epoch and is_more

    def _target(self, terms: Terms, log_time_ms: int) -> int:
        """The limit that the steps lead to. An unwanted history returns to the default size even if nobody writes."""
        return terms.bytes_max if self.is_wanted(log_time_ms) else min(terms.bytes_max, HISTORY_BYTES_MAX)

    def keep(self, kind: int, operand: bytes, staged: StagedBatch) -> None:
        """Apply an operation of KEEPING_HISTORY. Only one for a watcher starts the recording. Raises Damaged."""
        state = self._state
        if kind in (LIMIT_HISTORY, FIT_HISTORY):
            is_watched, *terms = HISTORY_TERMS.unpack(operand)
            self._delete_dropped(staged)
            if not is_watched and not self.is_recording:
                return
            self._adopt(Terms(*terms), is_watched=is_watched)
            state.history_fits_entries |= kind == FIT_HISTORY
        else:
            state.history_until_ms = state.log_time_ms + self.kept_ms
        if kind != KEEP_HISTORY and not self.is_elastic:
            # The excess is stored as the log time at which it will have shrunk to nothing, so 1 allows none yet.
            state.history_excess_until_ms = 1

    def _adopt(self, terms: Terms, *, is_watched: bool) -> None:
        """Take over the time of the terms, and move the limit towards theirs: up at once, or down by one step."""
        state = self._state
        limit = state.history_bytes_max or HISTORY_BYTES_MAX
        if terms.epoch < state.history_epoch:  # a leader with an outdated topology must not shorten the history
            terms = Terms(state.history_epoch, state.history_kept_ms, limit)
        if not self.has_terms:
            state.history_since_revision, state.history_since_ms = state.revision, state.log_time_ms
        if not self.is_recording:
            state.history_end = GroupState.HISTORY_END_TIME
        # The new time counts from the last command for a watcher, so raising it also helps one that is already away.
        renewed_ms = state.log_time_ms if is_watched else state.history_until_ms - self.kept_ms
        state.history_until_ms = max(1, renewed_ms + terms.kept_ms)
        state.history_epoch, state.history_kept_ms = terms.epoch, terms.kept_ms
        lowest = min(limit, state.history_bytes) - STEP_BYTES
        state.history_bytes_max = max(self._target(terms, state.log_time_ms), lowest)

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
        if state.history_epoch:  # `has_terms`, without the cost of a call for each write
            head = _TIMED_HEAD.pack(TIMED + kind, len(key), len(new), state.log_time_ms)
        else:
            head = _CHANGE_HEAD.pack(kind, len(key), len(new))
        change = head + key + new + old
        staged.changes[history_key(self._group, revision)] = add_checksum(change)
        staged.cost.work += len(change)
        state.history_changes += 1
        state.history_bytes += (size := size_of(change))
        if state.history_fits_entries:
            state.history_entry_bytes += size
        if state.history_excess_until_ms and len(old) > len(new):  # `is_elastic`
            self._raise_excess(self._excess_bytes(state.log_time_ms) + len(old) - len(new))

    def _excess_bytes(self, log_time_ms: int) -> int:
        return max(0, self._state.history_excess_until_ms - log_time_ms) * EXCESS_BYTES_PER_MS

    def _raise_excess(self, size: int) -> None:
        state = self._state
        until_ms = state.log_time_ms + min(size, EXCESS_BYTES_MAX) // EXCESS_BYTES_PER_MS
        state.history_excess_until_ms = max(state.history_excess_until_ms, until_ms)

    def evict(self, changes_before: int, staged: StagedBatch) -> bool:
        """Delete the oldest changes after an entry, before which there were `changes_before`. Raises Damaged.

        Returns False if it has paused, and must be called again with another batch.

        An unwanted history is recorded until it is empty, so it never has a gap. Only the size of a change is needed,
        so its checksum is not verified: damage to what is being deleted must not stop the only replica of a group.
        """
        state = self._state
        if state.history_entry_bytes > LARGE_ENTRY_BYTES:
            self._raise_excess(state.history_entry_bytes)
        state.history_entry_bytes = 0
        is_wanted = self.is_wanted(state.log_time_ms)
        changes_max = max(0, changes_before - UNWANTED_EVICTIONS_PER_ENTRY) if self.is_fading else state.history_changes
        bytes_max = self.bytes_max(state.log_time_ms)
        while state.history_bytes > bytes_max or state.history_changes > changes_max:
            if staged.must_pause:
                return False
            self._delete_oldest(staged)
            if self.has_terms:
                state.history_end = GroupState.HISTORY_END_SIZE if is_wanted else GroupState.HISTORY_END_TIME
        if not is_wanted and not state.history_changes:
            self._stop()
        return True

    def _stop(self) -> None:
        state = self._state
        state.history_until_ms = state.history_excess_until_ms = 0
        state.history_epoch = state.history_kept_ms = state.history_bytes_max = 0
        state.history_since_revision = state.history_since_ms = 0
        state.history_end, state.history_fits_entries = GroupState.HISTORY_END_UNSPECIFIED, False

    def drop(self, staged: StagedBatch) -> bool:
        """Forget all changes so far, within one entry. Returns False after a pause, as `evict`. Raises Damaged.

        A history with terms may be too large to delete while writes wait. So its rows are only set aside, and later
        steps delete them. The state can name only one range of such rows. If an earlier range is still there and the
        new one does not continue it, the new changes are deleted at once instead.
        """
        state = self._state
        may_set_aside = not self.has_dropped_rows or state.history_dropped_until == self.compacted
        if self.has_terms and state.history_changes and may_set_aside:
            state.history_dropped_changes += state.history_changes
            state.history_dropped_bytes += state.history_bytes
            state.history_dropped_until = state.revision
            state.history_changes = state.history_bytes = 0
        while state.history_changes:
            if staged.must_pause:
                return False
            self._delete_oldest(staged)
            staged.cost.work += DELETION_WORK
        if self.has_terms:
            state.history_end = GroupState.HISTORY_END_DROP
            state.history_since_revision, state.history_since_ms = state.revision, state.log_time_ms
        return True

    def holds_changes_until(self, revision: int) -> bool:
        """Whether a change up to this revision may be stored, also as a row that `drop` has set aside."""
        state = self._state
        return self.has_dropped_rows or (state.history_changes > 0 and self.compacted < revision)

    def forget_step(self, revision: int, staged: StagedBatch) -> None:
        """Delete one step of the changes up to a revision, for a purge. Watchers keep later ones. Raises Damaged."""
        state = self._state
        if self.has_dropped_rows:
            self._delete_dropped(staged)
            return
        left_bytes = state.history_bytes - STEP_BYTES
        while self.holds_changes_until(revision) and state.history_bytes > left_bytes:
            self._delete_oldest(staged)
            if self.has_terms:
                state.history_end = GroupState.HISTORY_END_DROP

    def _delete_dropped(self, staged: StagedBatch) -> None:
        """Delete one step of the rows that `drop` has set aside. Raises Damaged."""
        state = self._state
        left_bytes = state.history_dropped_bytes - STEP_BYTES
        while self.has_dropped_rows and state.history_dropped_bytes > left_bytes:
            oldest = state.history_dropped_until - state.history_dropped_changes + 1
            state.history_dropped_bytes -= self._delete(oldest, state.history_dropped_bytes, staged)
            state.history_dropped_changes -= 1
        if not self.has_dropped_rows:
            state.history_dropped_until = 0

    def _delete_oldest(self, staged: StagedBatch) -> None:
        state = self._state
        counted_bytes = state.history_bytes if state.history_changes else 0
        state.history_bytes -= self._delete(self.compacted + 1, counted_bytes, staged)
        state.history_changes -= 1

    def _delete(self, revision: int, counted_bytes: int, staged: StagedBatch) -> int:
        """Delete a change that is a part of `counted_bytes`, and return its size. Raises Damaged."""
        key = history_key(self._group, max(0, revision))
        stored = staged.get(key)
        if stored is None:
            raise Damaged("a change is missing in the history")
        size = max(CHANGE_BYTES_MIN, len(stored) - HEADER_BYTES)
        if size > counted_bytes:
            raise Damaged("the history is larger than the state of the group says")
        staged.changes[key] = None
        staged.cost.work += size + 2 * ROW_WORK  # it is read and deleted
        self._known_time = revision, stored[_STORED_TIME]
        return size

    def changes_after(self, revision: int, engine: Reader) -> Iterator[bytes]:
        """The encoded changes, in order; none if the first one is compacted. Raises Damaged."""
        if revision < self.compacted:
            return
        end = history_key(self._group, self._state.revision + 1)
        while revision < self._state.revision:
            start = history_key(self._group, revision + 1)
            rows = engine.scan(start, end, limit=READ_CHANGES_MAX, bytes_max=READ_BYTES_MAX)
            if not rows or rows[0][0] != start:
                raise Damaged("a change is missing in the history")
            for key, stored in rows:
                if key != history_key(self._group, revision + 1):
                    break  # the next scan reports the gap
                revision += 1
                yield verify_checksum(stored)
