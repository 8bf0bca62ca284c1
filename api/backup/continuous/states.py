"""Reads the state of the cluster at a restore point: a *base* backup, plus the net effect of the points since.

A restore point has whole records, not operations. So it also leads to the right state from any snapshot between itself
and the point before it, and every backup that was made between two points of one history can serve as the base.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from ..chains import BackupChain, newest_of_each_key
from ..contents import CHUNK_SUFFIX, ArchivedRecord, BackupInventory, BackupManifest
from ..destination import BackupDestination
from ..errors import BackupDamaged, BackupError, BackupTooNew, WrongBackupKey
from ..workers import BackupEvents
from .changes import ChangesReader
from .listings import TimelineReader
from .moments import LATEST_MS, time_text
from .pacing import BEHIND_MS_MAX
from .points import BackupPoint, PointId
from .series import point_named
from .spool import Spool
from .timeline import doubts_about

Note = Callable[[str], object]


class PointChain(BackupChain):
    """A base backup plus the changes from restore point `first` to the one that `inventory` describes."""

    def __init__(self, *, reader: TimelineReader, base: BackupChain, point: BackupPoint) -> None:
        manifest = base.inventory.manifest
        self._base = base
        self.links = base.links
        self.inventory = point.as_inventory(manifest)
        self.point_name = point.name
        self._point = point
        self._changes = Spool(len(point.segments))
        changes = ChangesReader(reader.destination, reader.series)
        self.points, self.first = changes.add(point, manifest.marker, self._changes)

    def pin(self) -> str:
        return self._base.pin()

    def unpin(self) -> None:
        self._base.unpin()

    def records(self, segment: int) -> Iterator[ArchivedRecord]:
        return self._with_changes(segment, self._base.records(segment))

    def verified_segments(self, events: BackupEvents) -> Iterator[tuple[int, Iterator[ArchivedRecord]]]:
        for segment, records in self._base.verified_segments(events):
            yield segment, self._with_changes(segment, records)

    def _with_changes(self, number: int, of_base: Iterable[ArchivedRecord]) -> Iterator[ArchivedRecord]:
        segment = self._point.segments[number]
        lasting = 0  # the records without a TTL, whose number the restore point has recorded
        for record in newest_of_each_key([self._changes.records(number), of_base]):
            if is_live(record, segment.clock_ms):
                lasting += not record.expires_ms
                yield record
        if lasting != segment.lasting:
            raise BackupDamaged(
                f"{self.point_name} does not fit backup {self.inventory.manifest.id}: segment {number} has {lasting} "
                f"records without a TTL instead of {segment.lasting}"
            )


def is_live(record: ArchivedRecord, clock_ms: int) -> bool:
    """Whether a record is neither deleted nor expired. An expiry is no change until the record is removed."""
    return bool(record.version) and not 0 < record.expires_ms <= clock_ms


def chain_at(destination: BackupDestination, at_ms: int, backup_id: str | None, note: Note) -> BackupChain:
    """The last restore point or backup up to a time. With `backup_id`, no other backup is used. Raises BackupError."""
    reader = TimelineReader(destination)
    if backup_id is not None or not any(each.backup for each in reader.timeline.states):
        destination.finished(backup_id)  # raises an error that says why there is no such backup
    else:
        note_if_newest_is_unreadable(destination, note)
    state, _, warnings = reader.choose(at_ms, backup_id)
    for warning in warnings:
        note(f"warning: {warning}")
    if state.backup is not None:
        note_if_later_than_named(destination, state.backup, at_ms, note)
        return BackupChain(destination, destination.backup(state.backup.id))
    assert state.point is not None
    reader.bases_of(state.point, backup_id)  # called for its error, which has advice, unlike that of `read`
    point = point_named(destination, state.point.name).read()
    if point.frozen_step:  # its time keeps advancing, and its records do not
        note("warning: the cluster was frozen at that restore point, so this lacks the writes of its replacement")
    return chain_to(reader, point, note, backup_id=backup_id)


def chain_to(
    reader: TimelineReader,
    point: BackupPoint,
    note: Note,
    *,
    backup_id: str | None = None,
    on_base: Callable[[BackupChain], object] = BackupChain.pin,
    check: Callable[[PointChain], object] = lambda _chain: None,
) -> PointChain:
    """The state at a restore point, from the best base that is readable and passes `check`. Raises BackupError.

    `on_base` is called before the restore points are read. They are not pruned as long as their base stays.
    """
    name = PointId.parse(point.name)
    bases = reader.bases_of(name, backup_id)
    failures: list[BackupError] = []
    for base in bases:
        if failures:
            note(f"warning: looking for an earlier backup: {failures[-1]}")
        try:
            backups = complete_chain(reader.destination, base.manifest.id)
            check_is_before(backups.inventory, point)
            on_base(backups)
        except (BackupDamaged, WrongBackupKey) as error:
            failures.append(error)
            continue
        chain = PointChain(reader=reader, base=backups, point=point)  # its damage would stop every base
        try:
            check_is_before(backups.inventory, chain.first)
            check(chain)
        except BackupDamaged as error:
            failures.append(error)
            continue
        for doubt in doubts_about(base, bases, name):
            note(f"warning: {doubt}")
        return chain
    raise failures[0]


def complete_chain(destination: BackupDestination, backup_id: str) -> BackupChain:
    """The chain of a backup. Raises BackupDamaged if `list` shows the backup as damaged."""
    chain = BackupChain(destination, destination.backup(backup_id))
    for files, inventory in chain.links:
        if sum(each.size for each in files.stored() if each.name.endswith(CHUNK_SUFFIX)) != inventory.manifest.size:
            chain.verify(b"", BackupEvents())  # it names the file
    return chain


def check_is_before(base: BackupInventory, point: BackupPoint) -> None:
    """Check that the base precedes the restore point, by fields that the key protects, unlike those of the heads."""
    manifest = base.manifest
    if len(base.segments) != len(point.segments):
        raise BackupDamaged(f"{point.name} has other segments than backup {manifest.id}")
    is_of_cluster = manifest.origin is not None and manifest.origin.cluster_id == point.cluster_id
    has_gone_back = any(now.revision < then.revision for then, now in zip(base.segments, point.segments, strict=True))
    if not is_of_cluster or has_gone_back or not point.base_marker <= manifest.marker < point.marker:
        raise BackupDamaged(f"{point.name} is of another history than backup {manifest.id}")


def note_if_later_than_named(destination: BackupDestination, backup: BackupManifest, at_ms: int, note: Note) -> None:
    """Warn if a backup is later than its time says. `--at` uses the archiver's clock, and the backup's may lag."""
    if backup.after is None or backup.origin is None or at_ms == LATEST_MS:
        return
    try:
        point = point_named(destination, backup.after).read()
    except (BackupDamaged, BackupTooNew, WrongBackupKey):  # as after a prune: no other state is there for that time
        return
    taken_ms = point.created_ms + backup.log_time_ms - max(each.clock_ms for each in point.segments)
    # A point gets its time after its instant, so `taken_ms` is a little late also if the clocks agree.
    allowed_ms = at_ms + BEHIND_MS_MAX if at_ms == backup.created_ms else at_ms
    if point.cluster_id == backup.origin.cluster_id and taken_ms > allowed_ms:
        note(
            f"warning: the clock of backup {backup.id} was {(taken_ms - backup.created_ms) / 1000:.1f} s behind the "
            "clock of the restore points, so it may have later writes; the last restore point before it is "
            f"{time_text(point.created_ms)}"
        )


def note_if_newest_is_unreadable(destination: BackupDestination, note: Callable[[str], object]) -> None:
    try:
        destination.finished()
    except (BackupDamaged, BackupTooNew) as error:
        note(f"warning: the newest backup is left out, and may have a later state: {error}")


def note_later_points(destination: BackupDestination, backup: BackupManifest, note: Note) -> None:
    with suppress(BackupError):  # the backup can be restored all the same
        last = TimelineReader(destination).choose(LATEST_MS, backup.id).state
        if last.point is not None:
            remark = "which --at latest restores" if last.bases else f"of which {last.problem}"
            note(f"warning: this leaves out the changes up to {time_text(last.created_ms)}, {remark}")


class VerifiedPoints(NamedTuple):
    """The `inventories` from `verify_backup`, and the restore `points` that lead from the backup to `last_ms`."""

    inventories: list[BackupInventory]
    points: int
    last_ms: int


def verify_points(
    destination: BackupDestination, backup_id: str | None = None, events: BackupEvents | None = None
) -> VerifiedPoints:
    """Verify a backup and the restore points between it and the next backup. Raises BackupError."""
    events = events or BackupEvents()
    chain = BackupChain(destination, destination.finished(backup_id))
    backup = chain.inventory.manifest
    inventories = [link.inventory for link in chain.links]
    reader = TimelineReader(destination)
    points = reader.points_after(backup.id)
    if not points:
        chain.verify(b"", events)
        return VerifiedPoints(inventories, 0, backup.created_ms)
    for state in reader.timeline.points_after(backup.id):
        if state.problem:
            raise BackupDamaged(state.problem)
    ChangesReader(destination, reader.series).check(points)
    last = point_named(destination, points[-1].name).read()
    continued = chain_to(reader, last, events.note, on_base=lambda _base: None)
    if continued.inventory.manifest.id != backup.id:
        chain.verify(b"", events)
    continued.verify(b"", events)
    return VerifiedPoints(inventories, len(points), points[-1].created_ms)
