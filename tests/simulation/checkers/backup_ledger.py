"""Follows each partition's records through its log, to check that backups are consistent snapshots (P17).

Together with the backup and journal workloads, the ledger verifies that:

* a backup has exactly the records, versions and TTLs that the logs had at its markers, all partitions were at those
  markers at the same moment, and the chain of numbers has no gap;
* a base backup plus the changes up to a restore point passes the same checks, and has as many records without a TTL as
  the restore point reports;
* a write rejected with `READ_ONLY` is never applied, and after a frozen restore point, records only expire until the
  cluster is unfrozen;
* no fault loses a snapshot or journal during its lease or leaves its rows behind, and no restore lowers a version.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from math import inf
from typing import Any

from ringhold.api.backup.snapshots import records_in_page
from ringhold.api.proto.ringhold.v1.backups_pb2 import BackupRecord, BeginInstantResponse, ReadInstantResponse
from ringhold.node.state.statemachine import journals
from ringhold.node.state.statemachine.encoding import DERIVED, ROW_HEAD_BYTES, StoredRecord, decode_indexes, decode_row
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.keyspace import row_key

from ..world import seams
from ..world.patches import patched
from .index_ledger import GROUPS, group_of

INDEXED = b"restored/"
"""The prefix of the declared index. All its records have the field."""


class BackupLedger:
    """It learns of each command when the first replica has applied it. `report` takes a violation."""

    report: Callable[[str], None]

    def __init__(self) -> None:
        self.highest_versions: dict[bytes, int] = {}
        self.overgrown_journals: set[bytes] = set()
        """Those that a partition may have ended for the number of their intervals."""
        self._records: dict[int, dict[bytes, StoredRecord]] = {group: {} for group in GROUPS}
        self._changed_at: dict[int, list[float]] = {group: [-inf] for group in GROUPS}
        self._positions = dict.fromkeys(GROUPS, (0, 0))
        self._revisions = dict.fromkeys(GROUPS, 0)
        self._log_times_ms = dict.fromkeys(GROUPS, 0)
        self._at_barrier: dict[int, int] = {}
        self._at_marker: dict[tuple[int, int], tuple[dict[bytes, StoredRecord], int]] = {}
        """By group and index: the records, and the position of their last change in `_changed_at`."""
        self._instants: dict[int, dict[bytes, tuple[int, bool]]] = {group: {} for group in GROUPS}
        """By group and id: the index of the marker, and whether journals must note it."""

    @contextmanager
    def following(self) -> Iterator[None]:
        """Follow all replicas during the block."""

        def follow(original: Any) -> Any:
            def run(machine: Any, command: Any, staged: Any) -> Any:
                group, position = machine._group, (machine.state.applied_index, len(machine._progress.outcomes))
                self._note_intervals(machine, command.backup_command)
                outcome = original(machine, command, staged)
                # A replica that is behind may repeat the first part of a command that has paused.
                if position > self._positions[group] and machine.state.revision >= self._revisions[group]:
                    self._revisions[group] = machine.state.revision
                    self._command_applied(machine, command, staged.changes)
                    if outcome is not None:  # else it has paused
                        self._positions[group] = position
                return outcome

            return run

        with patched(seams.RECORD_STATE_MACHINE_RUN, follow):
            yield

    def _note_intervals(self, machine: Any, command: Any) -> None:
        is_restore_point = command is not None and command.marker.HasField("kept_from")
        journal = machine.journals.find(command.instant) if is_restore_point else None
        if journal is not None and journal.current - command.marker.kept_from >= journals.INTERVALS_MAX:
            self.overgrown_journals.add(journal.id)

    def _command_applied(self, machine: Any, command: Any, changes: Mapping[bytes, bytes | None]) -> None:
        group = machine._group
        self._log_times_ms[group] = machine.state.log_time_ms
        kind = None if command.backup_command is None else command.backup_command.WhichOneof("kind")
        has_changed = self._follow_rows(group, changes)
        if has_changed and kind != "marker":  # it finishes the parts of transactions that were decided before
            self._changed_at[group].append(asyncio.get_running_loop().time())
        last_change = len(self._changed_at[group]) - 1
        if kind == "barrier":
            self._at_barrier[group] = last_change
        elif kind == "marker":
            self._at_marker[group, machine.state.applied_index] = dict(self._records[group]), last_change
            if not (marker := command.backup_command.marker).HasField("kept_from"):
                self._instants[group][command.backup_command.instant] = machine.state.applied_index, marker.is_witnessed
            if last_change != self._at_barrier[group]:
                self.report(f"group {group} has changed a record between a barrier and its marker")

    def _follow_rows(self, group: int, changes: Mapping[bytes, bytes | None]) -> bool:
        """Returns whether a record has changed. `changes` may also have those of earlier commands."""
        records, start, has_changed = self._records[group], row_key(group, b""), False
        for place in [each for each in changes if each.startswith(start)]:
            key, row = place.removeprefix(start), (stored := changes[place]) and verify_checksum(stored)
            before, after = records.pop(key, None), decode_row(row) if row else None
            has_changed |= after != before
            if after is not None:
                records[key] = after
                self._check_write(key, before, after, row)
        return has_changed

    def _check_write(self, key: bytes, before: StoredRecord | None, after: StoredRecord, row: bytes) -> None:
        highest = self.highest_versions.get(key, 0)
        if after.version < highest or (before and after.version == highest and after.value != before.value):
            self.report(f"the version of {key!r} has gone from {highest} to {after.version}")
        self.highest_versions[key] = max(highest, after.version)
        if key.startswith(INDEXED) and not decode_indexes(row[ROW_HEAD_BYTES:], DERIVED):
            self.report(f"{key!r} was restored without the entry of its declared index")

    def check_snapshot_id(self, begun: BeginInstantResponse, found: Mapping[bytes, BackupRecord]) -> Iterator[str]:
        """There was a moment at which all partitions had the records of their markers, and the backup has these."""
        expected, began, ended = {}, -inf, inf
        for group, partition in zip(GROUPS, begun.partitions, strict=True):
            records, changes = self._at_marker[group, partition.marker]
            last, following, *_ = *self._changed_at[group][changes : changes + 2], inf
            began, ended = max(began, last), min(ended, following)
            expected |= live_at(records, partition.log_time_ms)
            if partition.tag and partition.tag != journals.tag_of(begun.instant):
                yield f"the instant {begun.instant.hex()} has the tag {partition.tag.hex()}"
        if began > ended:
            yield f"a backup has a change of {began:.4f}, and lacks one of {ended:.4f}"
        for key in sorted(expected.keys() | found.keys()):
            if expected.get(key) != found.get(key):
                yield f"a backup has {[found.get(key)]} instead of {[expected.get(key)]}"

    def check_witnessed(self, earlier: BeginInstantResponse, point: BeginInstantResponse, tags: set[bytes]) -> None:
        """The `tags` are those of the instants that lie between two points in the log of every partition (P23)."""
        between = []
        for group, then, now in zip(GROUPS, earlier.partitions, point.partitions, strict=True):
            noted = [
                journals.tag_of(instant)
                for instant, (marker, is_witnessed) in self._instants[group].items()
                if is_witnessed and then.marker < marker < now.marker
            ]
            between.append(set(noted[-journals.WITNESSED_MAX :]))
        if tags != (expected := set.intersection(*between)):
            self.report(f"a point witnesses the instants {sorted(tags)} instead of {sorted(expected)}")

    def stored_keys(self) -> set[bytes]:
        return {key for records in self._records.values() for key in records}

    def written_since(self, point: BeginInstantResponse) -> Iterator[bytes]:
        """The keys whose records have changed since an instant, other than by expiring."""
        for group, partition in zip(GROUPS, point.partitions, strict=True):
            then = live_at(self._at_marker[group, partition.marker][0], self._log_times_ms[group])
            now = live_at(self._records[group], self._log_times_ms[group])
            yield from (key for key in sorted(then.keys() | now.keys()) if then.get(key) != now.get(key))

    def check_restored(self, restored: Iterable[BackupRecord], versions_up_to: int = 0) -> None:
        """The records are stored. With `versions_up_to`, they have their versions or a version above it."""
        for record in restored:
            stored = self._records[group_of(record.key)].get(record.key, StoredRecord(b"", 0, 0))
            found = as_backed_up(record.key, stored, 0)
            has_versions = (found.version, found.create_version) == (record.version, record.create_version)
            if (found.value, found.indexes, bool(found.ttl_ms)) != (record.value, record.indexes, bool(record.ttl_ms)):
                self.report(f"{[record]} was restored as {stored}")
            elif not has_versions and found.version <= max(record.version, versions_up_to):
                self.report(f"{[record]} was restored with the versions of {stored}")


def stored_in(page: ReadInstantResponse) -> dict[bytes, StoredRecord]:
    """The records of a page as the client decodes them. A deleted one has the version 0."""
    return {
        each.key: StoredRecord(each.value, each.version, each.create_version, each.entries, each.expires_ms)
        for each in records_in_page(page)
    }


def backed_up_in(page: ReadInstantResponse) -> list[BackupRecord]:
    return [as_backed_up(key, record, page.log_time_ms) for key, record in stored_in(page).items()]


def live_at(records: Mapping[bytes, StoredRecord], log_time_ms: int) -> dict[bytes, BackupRecord]:
    return {
        key: as_backed_up(key, record, log_time_ms)
        for key, record in records.items()
        if not 0 < record.expiry_ms <= log_time_ms
    }


def as_backed_up(key: bytes, record: StoredRecord, log_time_ms: int) -> BackupRecord:
    return BackupRecord(
        key=key,
        value=record.value,
        version=record.version,
        create_version=record.create_version,
        indexes=[{"name": name, "value": value} for name, value in record.indexes],
        ttl_ms=record.expiry_ms and record.expiry_ms - log_time_ms,
    )
