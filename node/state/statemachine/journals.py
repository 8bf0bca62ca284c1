"""The journals that a partition keeps for continuous backups (P20). See docs/internals/backup.md.

A consistent snapshot (`instant`) keeps the old row of each changed record, and a journal the new one. Restore points
divide a journal into numbered *intervals*. An interval has only the last row of each key, so it holds the net changes.
Writes go to the interval `current`, and those from `first` on are kept; *sweeps* delete the earlier ones. A journal has
ended once `first` exceeds `current`. A *marker* is the log command that begins a snapshot or makes a restore point. A
journal also lists (*witnesses*) the latest snapshots, to show that a backup belongs to its history.
"""

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupState, Journal
from ringhold.api.proto.ringhold.v1.backups_pb2 import PartitionAtInstant

from ..storage.checksums import verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import preserved_key
from . import consistent_snapshots
from .consistent_snapshots import ABSENT, LISTED_MAX, ReadStep, is_cut, is_same_request, sweep_rows
from .cost import ROW_WORK
from .encoding import NUMBER_BYTES, without_derived
from .staged import StagedBatch

JOURNALS_MAX = 4
"""Each journal makes every write store its record once more."""

INTERVALS_MAX = 64
"""A journal ends after this many unstored restore points. Its reader has a page of each interval in memory."""

WITNESSED_MAX = 16
"""A backup is no base if this many snapshots come before the next restore point. Each takes 16 bytes."""

TAG_BYTES = 8

SWEPT_ROWS_MAX = 512
"""Sweeps must keep up with an import. Raising it delays the commands of clients for longer."""

JOURNAL_MARK = 2**63
"""Added to the index of its marker, it keeps the rows of a journal apart from those of the snapshot."""


class Journals:
    def __init__(self, group: int, state: GroupState) -> None:
        self._group = group
        self._state = state

    def find(self, snapshot_id: bytes) -> Journal | None:
        """The journal that began with a consistent snapshot, unless it has ended."""
        return next((each for each in self._state.journals if each.id == snapshot_id and is_kept(each)), None)

    def has_room(self, snapshot_id: bytes) -> bool:
        journals = self._state.journals
        others = sum(is_kept(each) and not is_same_request(each.id, snapshot_id) for each in journals)
        return others < JOURNALS_MAX and len(journals) < LISTED_MAX

    def note(self, key: bytes, stored: bytes | None, staged: StagedBatch) -> None:
        """Record a change of a record or of its expiry, after it was made. `stored` is None for a deleted record."""
        row = stored or ABSENT
        size = len(key) + len(row)
        for journal in self._state.journals[:]:
            if is_kept(journal):
                staged.changes[self._stored_key(journal, start_of(journal.current) + key)] = row
                journal.current_bytes += size
                staged.cost.work += size + ROW_WORK

    def needs_sweep(self, log_time_ms: int, *, is_disk_full: bool) -> bool:
        return any(has_dropped_rows(each) or is_over(each, log_time_ms, is_disk_full) for each in self._state.journals)

    def apply(self, command: BackupCommand, staged: StagedBatch) -> None:
        """Begin, extend, divide, end or sweep a journal. Commands of other kinds change nothing."""
        state = self._state
        kept = self.find(command.instant)
        if command.marker.is_witnessed:
            self._witness(command.instant)
        match command.WhichOneof("kind"):
            case "marker" if command.marker.begins_journal:
                self._begin(command.instant, command.marker.lease_ms)
            case "marker" if command.marker.HasField("kept_from") and kept is not None:
                self._end_interval(kept, command.marker)
            case "keep_ms" if kept is not None:
                kept.until_ms = max(kept.until_ms, state.log_time_ms + command.keep_ms)
            case "end_journal" if kept is not None:
                end(kept)
            case "sweep":
                for journal in state.journals:
                    if is_over(journal, state.log_time_ms, command.sweep.is_disk_full):
                        end(journal)
                self._sweep(staged)

    def end_all(self) -> None:
        for journal in self._state.journals:
            end(journal)

    def describe_restore_point(self, command: BackupCommand) -> bytes:
        """An encoded PartitionAtInstant, right after a restore point's marker. No bytes if the journal is not kept."""
        state = self._state
        if (journal := self.find(command.instant)) is None:
            return b""
        return PartitionAtInstant(
            marker=state.applied_index,
            revision=state.revision,
            log_time_ms=command.marker.log_time_ms,
            keys=state.keys,
            bytes=state.bytes,
            interval=journal.current,
            lasting_keys=lasting_keys(state),
            witnessed=[PartitionAtInstant.Witnessed(marker=each.marker, tag=each.tag) for each in journal.witnessed],
        ).SerializeToString()

    def read_step(self, engine: Reader, journal: Journal, interval: int, after: bytes) -> ReadStep:
        """The first rows of an interval after a key. The engine must have all that was applied. Raises Damaged."""
        assert journal.first <= interval < journal.current, "the rows of this interval may still change"
        prefix = self._stored_key(journal, start_of(interval))
        stop = self._stored_key(journal, start_of(interval + 1))
        limit = consistent_snapshots.STEP_ROWS_MAX
        found = engine.scan(prefix + after + b"\x00", stop, limit=limit, bytes_max=consistent_snapshots.STEP_BYTES_MAX)
        keys = [place[len(prefix) :] for place, _ in found]
        rows = without_derived([verify_checksum(stored) for _, stored in found])
        next_after = keys[-1] if is_cut(found, limit, consistent_snapshots.STEP_BYTES_MAX) else b""
        return ReadStep(keys, rows, next_after, sum(map(len, keys)) + sum([len(stored) for _, stored in found]))

    def _stored_key(self, journal: Journal, interval_and_key: bytes) -> bytes:
        return preserved_key(self._group, JOURNAL_MARK | journal.marker, interval_and_key)

    def _witness(self, snapshot_id: bytes) -> None:
        for journal in filter(is_kept, self._state.journals):
            journal.witnessed.add(marker=self._state.applied_index, tag=tag_of(snapshot_id))
            del journal.witnessed[:-WITNESSED_MAX]

    def _begin(self, snapshot_id: bytes, lease_ms: int) -> None:
        state = self._state
        for earlier in state.journals:
            if is_same_request(earlier.id, snapshot_id):
                end(earlier)
        if self.has_room(snapshot_id) and all(each.marker != state.applied_index for each in state.journals):
            state.journals.add(
                id=snapshot_id,
                marker=state.applied_index,
                until_ms=state.log_time_ms + lease_ms,
                swept_until=start_of(0),
            )

    def _end_interval(self, journal: Journal, marker: BackupCommand.Marker) -> None:
        journal.first = max(journal.first, min(marker.kept_from, journal.current))
        journal.until_ms = self._state.log_time_ms + marker.lease_ms
        if journal.first == journal.current:
            journal.earlier_bytes = 0
        if journal.current_bytes:  # so nobody needs to read or sweep a partition without changes
            journal.current += 1
            journal.earlier_bytes += journal.current_bytes
            journal.current_bytes = 0
        if journal.current - journal.first > INTERVALS_MAX:
            end(journal)

    def _sweep(self, staged: StagedBatch) -> None:
        """Delete the next rows of intervals that are no longer kept."""
        journals = self._state.journals
        position = next((at for at, each in enumerate(journals) if has_dropped_rows(each)), None)
        if position is None:
            return
        journal = journals[position]
        prefix = self._stored_key(journal, b"")
        stop = prefix + start_of(journal.first)
        rest = sweep_rows(prefix + journal.swept_until, stop, SWEPT_ROWS_MAX, staged)
        journal.swept_until = (rest or stop).removeprefix(prefix)
        if not rest and not is_kept(journal):
            del journals[position]


def tag_of(snapshot_id: bytes) -> bytes:
    """The end of a snapshot's id, which is random for each attempt."""
    return snapshot_id[-TAG_BYTES:]


def start_of(interval: int) -> bytes:
    return interval.to_bytes(NUMBER_BYTES, "big")


def is_kept(journal: Journal) -> bool:
    return journal.first <= journal.current


def end(journal: Journal) -> None:
    journal.first = journal.current + 1


def has_dropped_rows(journal: Journal) -> bool:
    return journal.swept_until < start_of(journal.first)


def is_over(journal: Journal, log_time_ms: int, is_disk_full: bool) -> bool:
    is_large = journal.earlier_bytes + journal.current_bytes >= consistent_snapshots.FULL_DISK_BYTES_MAX
    return journal.until_ms <= log_time_ms or (is_disk_full and is_large)


def lasting_keys(state: GroupState) -> int:
    """The number of records without a TTL. Unlike the others, a copy of the partition has exactly as many."""
    return max(0, state.keys - state.expiring_keys)
