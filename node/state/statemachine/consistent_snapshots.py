"""The consistent snapshots (stored as `instants`) that a partition keeps for backups, by copy on write (P17).

A snapshot begins with a *marker* in the log. Before one of its rows is first changed, the row is *preserved* under
another key. Preserved rows are replicated state, so every replica can read the snapshot, also after a restart or a
transfer. A row with a version above the snapshot's revision is newer, so new records need no preserved row.
See docs/internals/backup.md.
"""

from collections.abc import Sequence
from typing import NamedTuple

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupState, KeptInstant
from ringhold.core.language.keys import prefix_end
from ringhold.core.wire.export_snapshots import EXPORT_ID_PREFIX, EXPORT_SNAPSHOTS_MAX

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader, Row
from ..storage.keyspace import preserved_key, row_key
from .backup_commands import REQUEST_BYTES
from .encoding import EXPIRING_ROW, NUMBER_BYTES, ROW, StoredRecord, decode_row, without_derived
from .staged import StagedBatch

KEPT_SNAPSHOTS_MAX = 4
"""Each snapshot may make the first write of a record store it once more."""

LISTED_MAX = 16
"""The limit that also counts the snapshots that have ended, but whose rows are not deleted (*swept*) yet."""

FULL_DISK_BYTES_MAX = MIB
"""On a full disk a snapshot ends when it has preserved this much, because deletes must free space."""

SWEPT_ROWS_MAX = 128
SWEPT_BYTES_MAX = MIB

STEP_ROWS_MAX = 256
STEP_BYTES_MAX = 64 * KIB
"""One step of reading takes about a millisecond. Raising them delays the requests that arrive meanwhile."""

ABSENT = add_checksum(b"")
"""Preserved for a key that had no record in the snapshot."""


class ReadStep(NamedTuple):
    """Keys and their rows, the key after which the next step begins (empty at the end), and the bytes read."""

    keys: Sequence[bytes]
    rows: Sequence[bytes]
    next_after: bytes
    size: int


class ConsistentSnapshots:
    def __init__(self, group: int, state: GroupState) -> None:
        self._group = group
        self._state = state
        self._row_prefix = row_key(group, b"")

    def find(self, snapshot_id: bytes) -> KeptInstant | None:
        """The snapshot with this id, unless it has ended."""
        return next((each for each in self._state.instants if each.id == snapshot_id and not each.has_ended), None)

    def has_room(self, snapshot_id: bytes) -> bool:
        """Whether a marker for this snapshot would be accepted."""
        snapshots = self._state.instants
        others = sum(not each.has_ended and not is_same_request(each.id, snapshot_id) for each in snapshots)
        return others < KEPT_SNAPSHOTS_MAX and len(snapshots) < LISTED_MAX

    def exceeds_share_of_exports(self, snapshot_id: bytes) -> bool:
        """Whether it is an export's, and other exports hold all snapshots that they may. Only leaders check this."""
        kept = [each.id for each in self._state.instants if not each.has_ended]
        others = sum(each.startswith(EXPORT_ID_PREFIX) and not is_same_request(each, snapshot_id) for each in kept)
        return snapshot_id.startswith(EXPORT_ID_PREFIX) and others >= EXPORT_SNAPSHOTS_MAX

    def needs_sweep(self, log_time_ms: int, *, is_disk_full: bool) -> bool:
        """Whether a sweep at this time would have something to do."""
        return any(each.has_ended or is_over(each, log_time_ms, is_disk_full) for each in self._state.instants)

    def apply(self, command: BackupCommand, staged: StagedBatch) -> None:
        """Begin, extend, end or sweep (delete the preserved rows of) a snapshot. Other commands change nothing."""
        state, kept = self._state, self.find(command.instant)
        match command.WhichOneof("kind"):
            case "marker" if not command.marker.HasField("kept_from"):  # a restore point preserves no rows
                self._begin(command.instant, command.marker)
            case "keep_ms" if kept is not None:
                kept.until_ms = state.log_time_ms + command.keep_ms
            case "end" if kept is not None:
                kept.has_ended = True
            case "sweep":
                for snapshot in state.instants:
                    snapshot.has_ended |= is_over(snapshot, state.log_time_ms, command.sweep.is_disk_full)
                self._sweep(staged)
        for position in reversed(range(len(state.instants))):
            if state.instants[position].has_ended and not state.instants[position].preserved_bytes:
                del state.instants[position]

    def _begin(self, snapshot_id: bytes, marker: BackupCommand.Marker) -> None:
        state = self._state
        if not self.has_room(snapshot_id) or any(each.marker == state.applied_index for each in state.instants):
            return
        for earlier in state.instants:
            earlier.has_ended |= is_same_request(earlier.id, snapshot_id)
        state.instants.add(
            id=snapshot_id,
            marker=state.applied_index,
            revision=state.revision,
            log_time_ms=marker.log_time_ms,
            keys=state.keys,
            bytes=state.bytes,
            until_ms=state.log_time_ms + marker.lease_ms,
            expiry_stopped_ms=state.expiry_stopped_ms,
        )

    def _sweep(self, staged: StagedBatch) -> None:
        """Delete the next preserved rows of a snapshot that has ended."""
        snapshot = next((each for each in self._state.instants if each.has_ended), None)
        if snapshot is None:
            return
        prefix = preserved_key(self._group, snapshot.marker, b"")
        start = prefix + snapshot.swept_until  # RocksDB is slow on ranges of deleted rows
        if rest := sweep_rows(start, prefix_end(prefix), SWEPT_ROWS_MAX, staged):
            snapshot.swept_until = rest.removeprefix(prefix)
        else:
            snapshot.preserved_bytes = 0

    def preserve(self, key: bytes, staged: StagedBatch, *, is_restored: bool = False) -> None:
        """Preserve a row for the snapshots that need it, before any change of it or its expiry. Raises Damaged.

        `is_restored`: the new row may have an old version, which would not show that it was written later.
        """
        if not self._state.instants:
            return
        stored = staged.get(self._row_prefix + key) or ABSENT
        version = int.from_bytes(verify_checksum(stored)[1:9], "big")
        for snapshot in self._state.instants:
            is_old = 0 < version <= snapshot.revision
            if not snapshot.has_ended and (is_old or is_restored):
                place = preserved_key(self._group, snapshot.marker, key)
                if staged.get(place) is None:
                    staged.changes[place] = preserved = stored if is_old else ABSENT
                    snapshot.preserved_bytes += len(place) + len(preserved)
                    staged.cost.work += len(preserved)

    def read_step(self, engine: Reader, snapshot: KeptInstant, prefix: bytes, after: bytes) -> ReadStep:
        """The first records of a snapshot after a key. The engine must have all that was applied. Raises Damaged."""
        start = max(prefix, after + b"\x00")
        rows: dict[bytes, bytes] = {}
        last = b""
        # Preserved rows come second, and so replace the current ones.
        for place in (self._row_prefix, preserved_key(self._group, snapshot.marker, b"")):
            end = place + last + b"\x00" if last else prefix_end(place + prefix)
            if place + start < end:
                found = engine.scan(place + start, end, limit=STEP_ROWS_MAX, bytes_max=STEP_BYTES_MAX)
                skipped = len(place)
                rows.update({key[skipped:]: stored for key, stored in found})
                if is_cut(found, STEP_ROWS_MAX, STEP_BYTES_MAX):
                    last = found[-1][0][skipped:]
        # Numbers in rows are big-endian, so they are compared as they are.
        revision, log_time = snapshot.revision.to_bytes(8, "big"), snapshot.log_time_ms.to_bytes(NUMBER_BYTES, "big")
        keys, kept = [], []
        for key in sorted(rows):
            if last and key > last:  # its preserved row was not read
                break
            row = verify_checksum(rows[key])
            if (kind := row[:1]) == ROW or (kind == EXPIRING_ROW and row[-NUMBER_BYTES:] > log_time):
                if row[1:9] <= revision:  # the row's version
                    keys.append(key)
                    kept.append(row)
            elif row and kind != EXPIRING_ROW:
                raise Damaged("a row can't be read: it is not a row")
            elif 0 < snapshot.expiry_stopped_ms < int.from_bytes(row[-NUMBER_BYTES:], "big") and row[1:9] <= revision:
                keys.append(key)  # a standby keeps it beyond its TTL; as in a read, it has 1 ms left
                kept.append(row[:-NUMBER_BYTES] + (snapshot.log_time_ms + 1).to_bytes(NUMBER_BYTES, "big"))
        return ReadStep(keys, without_derived(kept), last, sum(map(len, rows)) + sum(map(len, rows.values())))


def sweep_rows(start: bytes, end: bytes, limit: int, staged: StagedBatch) -> bytes:
    """Delete the first rows of a range. Returns where its rest begins, or no bytes if it is empty now."""
    rows = staged.scan(start, end, limit=limit, bytes_max=SWEPT_BYTES_MAX)
    staged.changes.update((key, None) for key, _ in rows)
    staged.cost.work += sum(len(key) + len(stored) for key, stored in rows)
    return rows[-1][0] + b"\x00" if is_cut(rows, limit, SWEPT_BYTES_MAX) else b""


def decode_preserved(payload: bytes) -> StoredRecord | None:
    """The record in a preserved row; None for ABSENT. Raises ValueError."""
    return decode_row(payload) if payload else None


def is_same_request(one_id: bytes, other_id: bytes) -> bool:
    return one_id[:REQUEST_BYTES] == other_id[:REQUEST_BYTES]


def is_over(snapshot: KeptInstant, log_time_ms: int, is_disk_full: bool) -> bool:
    return snapshot.until_ms <= log_time_ms or (is_disk_full and snapshot.preserved_bytes >= FULL_DISK_BYTES_MAX)


def is_cut(rows: Sequence[Row], limit: int, bytes_max: int) -> bool:
    """Whether a scan has ended at one of its limits, so that its range may have more rows."""
    return len(rows) == limit or sum([len(value) for _, value in rows]) >= bytes_max
