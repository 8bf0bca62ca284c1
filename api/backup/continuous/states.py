"""Reads the state of the cluster at a point: a backup, and the net effect of the points since.

A point has whole records, not operations. So it also leads to the right state from any instant between itself and the
point before it, and every backup that was made while the cluster was followed can serve as the base.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import timedelta
from typing import NamedTuple

from ....ring.hashing import partition_of
from ..chains import BackupChain, newest_of_each_key
from ..contents import ArchivedRecord, BackupInventory, BackupManifest
from ..destination import BackupDestination
from ..errors import BackupDamaged, BackupError, BackupNotFound, BackupTooNew, InvalidBackupOptions, WrongBackupKey
from ..origins import has_replaced, readable_manifests
from ..workers import BackupEvents
from .moments import LATEST_MS, time_text
from .points import BackupPoint
from .series import PointFile, newest_points, point_named, points_back_to
from .spool import Spool

EARLY_MS_MAX = 60_000
"""A restore warns if its state is so much older than the time that was asked for."""


class PointChain(BackupChain):
    """`links` are those of the base, and `inventory` is that of the point. It has read `points` points."""

    def __init__(self, *, destination: BackupDestination, point: BackupPoint, backup_id: str | None) -> None:
        """Raises BackupError."""
        self._base = BackupChain(destination, destination.finished(backup_id or base_for(destination, point).id))
        manifest = self._base.inventory.manifest
        if not can_be_base(manifest, point):
            raise InvalidBackupOptions(f"the point {point.name} does not continue backup {manifest.id}")
        if len(self._base.inventory.segments) != len(point.segments):
            raise BackupDamaged(f"{point.name} has other segments than backup {manifest.id}")
        self.links = self._base.links
        self.inventory = point.as_inventory(manifest)
        self.point_name = point.name
        self._point = point
        self._changes = Spool(len(point.segments))
        self.points = add_changes(destination, point, manifest.marker, self._changes)

    def records(self, segment: int) -> Iterator[ArchivedRecord]:
        return self._with_changes(segment, self._base.records(segment))

    def verified_segments(self, events: BackupEvents) -> Iterator[tuple[int, Iterator[ArchivedRecord]]]:
        for segment, records in self._base.verified_segments(events):
            yield segment, self._with_changes(segment, records)

    def _with_changes(self, number: int, of_base: Iterable[ArchivedRecord]) -> Iterator[ArchivedRecord]:
        segment = self._point.segments[number]
        lasting = 0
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
    """A record expires before its partition removes it, and only that is a change."""
    return bool(record.version) and not 0 < record.expires_ms <= clock_ms


def add_changes(destination: BackupDestination, last: BackupPoint, marker: int, spool: Spool) -> int:
    """Read and check all changes from an instant to a point. Returns the number of points. Raises BackupError."""
    count = 0
    for point in points_back_to(destination, last, marker):
        count += 1
        for records in point_named(destination, point.name).changes():
            for record in records:
                revision = point.segments[partition_of(record.key, len(point.segments))].revision
                if record.version and not 0 < record.create_version <= record.version <= revision:
                    raise BackupDamaged(f"{point.name} is damaged: it has a record with impossible versions")
            spool.add_missing(records)
    return count


def is_in_journal(manifest: BackupManifest, point: BackupPoint) -> bool:
    """Whether a backup was made since the journal of a point began."""
    is_of_cluster = manifest.origin is not None and manifest.origin.cluster_id == point.cluster_id
    return is_of_cluster and manifest.id >= point.base and point.base_marker <= manifest.marker


def can_be_base(manifest: BackupManifest, point: BackupPoint) -> bool:
    return is_in_journal(manifest, point) and manifest.marker < point.marker


def base_for(destination: BackupDestination, point: BackupPoint) -> BackupManifest:
    """The newest backup before a point. Raises BackupDamaged."""
    for manifest in readable_manifests(destination):
        if can_be_base(manifest, point):
            return manifest
    raise BackupDamaged(f"{point.name} continues backup {point.base} of cluster {point.cluster_id}, which is missing")


def points_around(destination: BackupDestination, at_ms: int) -> tuple[PointFile | None, PointFile | None]:
    """The last point up to a time, and the one after it."""
    following = None
    for point in newest_points(destination):
        if point.created_ms <= at_ms:
            return point, following
        following = point
    return None, following


def check_none_missing(
    destination: BackupDestination, last: PointFile | None, following: PointFile | None, chosen_ms: int, at_ms: int
) -> None:
    """Raises BackupDamaged if a point is missing that may be the right one. An older one must not stand in for it."""
    if following is None or chosen_ms == at_ms:
        return
    if following.number:
        if last is not None and (last.series.id, last.number + 1) == (following.series.id, following.number):
            return
        missing = f"point {following.number - 1:06} of {following.series.id}"
    else:
        previous = following.series.head().previous
        if previous is None or point_named(destination, previous).created_ms <= chosen_ms:
            return
        missing = previous
    raise BackupDamaged(f"{missing} is missing; for the last state before it, use --at {time_text(chosen_ms)}")


def chain_at(
    destination: BackupDestination, at_ms: int, backup_id: str | None, note: Callable[[str], object]
) -> BackupChain:
    """The last point or backup up to a time. With `backup_id`, no other backup is used. Raises BackupError."""
    if backup_id is not None:
        destination.finished(backup_id)

    def allowed() -> Iterator[BackupManifest]:
        return (each for each in readable_manifests(destination) if backup_id in (None, each.id))

    backup = next((each for each in allowed() if each.created_ms <= at_ms), None)
    if backup is None:
        destination.finished()
        earliest = min((time_text(each.created_ms) for each in allowed()), default="gone")
        raise BackupNotFound(f"{destination} has no state as early as {time_text(at_ms)}: the earliest is {earliest}")
    if backup_id is None:
        note_if_newest_is_unreadable(destination, note)
    last, following = points_around(destination, at_ms)
    point = None if last is None else point_after(backup, last)
    chosen_ms = (point or backup).created_ms
    check_none_missing(destination, last, following, chosen_ms, at_ms)
    note_if_early(chosen_ms, at_ms, note)
    if point is None:
        return BackupChain(destination, destination.backup(backup.id))
    if point.frozen_step:  # its time keeps advancing, and its records do not
        note("warning: the cluster was frozen at that point, so this lacks the writes of one that has replaced it")
    return PointChain(destination=destination, point=point, backup_id=backup_id)


def note_if_newest_is_unreadable(destination: BackupDestination, note: Callable[[str], object]) -> None:
    try:
        destination.finished()
    except (BackupDamaged, BackupTooNew) as error:
        note(f"warning: the newest backup is left out, and may have a later state: {error}")


def note_if_early(chosen_ms: int, at_ms: int, note: Callable[[str], object]) -> None:
    if chosen_ms + EARLY_MS_MAX < at_ms < LATEST_MS:
        early = timedelta(seconds=(at_ms - chosen_ms) // 1000)
        note(f"warning: the last state before that time is {early} older, from {time_text(chosen_ms)}")


def point_after(backup: BackupManifest, file: PointFile) -> BackupPoint | None:
    """The point, unless the backup is later. Clocks decide only for a backup of 0.2.0, or an unreadable point."""
    seems_later = file.created_ms >= backup.created_ms
    try:
        point = file.read()
    except (BackupDamaged, WrongBackupKey):
        if seems_later:
            head = file.series.head()  # the new cluster may have a new key
            if not has_replaced(backup, head.cluster_id, head.base):
                raise
        return None
    if backup.origin is not None and backup.origin.cluster_id != point.cluster_id:
        is_later = not has_replaced(backup, point.cluster_id, point.base)
    elif backup.origin is not None and backup.marker:
        is_later = point.marker > backup.marker
    else:
        is_later = seems_later
    return point if is_later else None


def note_later_points(destination: BackupDestination, backup: BackupManifest, note: Callable[[str], object]) -> None:
    last = next(newest_points(destination), None)
    if last is None or last.created_ms <= backup.created_ms:
        return
    with suppress(BackupError):  # the backup can be restored all the same
        if point_after(backup, last) is None:
            return
    note(f"warning: this leaves out the changes up to {time_text(last.created_ms)}, which --at latest restores")


class VerifiedPoints(NamedTuple):
    """The `inventories` are as from `verify_backup`. `points` lead from the backup to the state of `last_ms`."""

    inventories: list[BackupInventory]
    points: int
    last_ms: int


def verify_points(
    destination: BackupDestination, backup_id: str | None = None, events: BackupEvents | None = None
) -> VerifiedPoints:
    """As `verify_backup`, and also for the points from that backup to the next one. Raises BackupError."""
    chain = BackupChain(destination, destination.finished(backup_id))
    backup = chain.inventory.manifest
    later_ms = [each.created_ms for each in readable_manifests(destination) if each.id > backup.id]
    last, _ = points_around(destination, min(later_ms, default=LATEST_MS))
    if last is not None and (point := point_after(backup, last)) is not None:
        continued = PointChain(
            destination=destination, point=point, backup_id=backup.id if can_be_base(backup, point) else None
        )
        if continued.inventory.manifest.id != backup.id:
            chain.verify(b"", events or BackupEvents())
        continued.verify(b"", events or BackupEvents())
        return VerifiedPoints([link.inventory for link in chain.links], continued.points, point.created_ms)
    chain.verify(b"", events or BackupEvents())
    return VerifiedPoints([link.inventory for link in chain.links], 0, backup.created_ms)
