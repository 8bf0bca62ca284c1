"""Reads the state of the cluster at a restore point: a *base* backup, plus the net effect of the points since.

A restore point has whole records, not operations. So it also leads to the right state from any snapshot between itself
and the point before it, and every backup that was made between two points of one history can serve as the base.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta
from typing import NamedTuple

from ..chains import BackupChain, newest_of_each_key
from ..contents import CHUNK_SUFFIX, ArchivedRecord, BackupInventory, BackupManifest
from ..destination import BackupDestination
from ..errors import BackupDamaged, BackupError, BackupTooNew, RestoreRefused, WrongBackupKey
from ..workers import BackupEvents
from .changes import ChangesReader
from .listings import TimelineReader
from .moments import LATEST_MS, time_text
from .pacing import BEHIND_MS_MAX
from .restore_points import RestorePoint, RestorePointId
from .series import point_named
from .spool import Spool
from .timeline import EARLY_MS_MAX, doubts_about

Note = Callable[[str], object]


class RestorePointChain(BackupChain):
    """A base backup plus the changes from restore point `first` to the one that `inventory` describes."""

    def __init__(self, *, reader: TimelineReader, base: BackupChain, point: RestorePoint) -> None:
        manifest = base.inventory.manifest
        self._base = base
        self.links = base.links
        self.inventory = point.as_inventory(manifest)
        self.point_name = point.name
        self._point = point
        self.doubts: list[str] = []
        """Why the base may be of another history than the restore point."""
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
    """The last restore point or backup up to a time. With `backup_id`, no other backup is used. Raises BackupError.

    A state that may not be the one of that time is refused, unless `at_ms` is its exact time.
    """
    reader = TimelineReader(destination)
    if backup_id is not None or not any(each.backup for each in reader.timeline.states):
        destination.finished(backup_id)  # raises an error that says why there is no such backup
    state, _, warnings = reader.choose(at_ms, backup_id)
    for warning in warnings:
        note(f"warning: {warning}")
    is_named = at_ms == state.created_ms
    if backup_id is None and all(each.created_ms <= at_ms for each in reader.timeline.states):
        refuse_unless_named(why_newest_is_left_out(destination), state.created_ms, note, is_named=is_named)
    if state.backup is not None:
        check_is_recent(state.created_ms, at_ms, every_ms=0)
        doubt = why_later_than_named(destination, state.backup, at_ms)
        refuse_unless_named(doubt, state.created_ms, note, is_named=is_named)
        return BackupChain(destination, destination.backup(state.backup.id))
    assert state.point is not None
    reader.bases_of(state.point, backup_id)  # called for its error, which has advice, unlike that of `read`
    point = point_named(destination, state.point.name).read()
    check_is_recent(point.created_ms, at_ms, every_ms=point.every_ms)
    if point.frozen_step:  # its time keeps advancing, and its records do not
        note("warning: the cluster was frozen at that restore point, so this lacks the writes of its replacement")
    chain = chain_to(reader, point, note, backup_id=backup_id)
    if chain.doubts and backup_id is None:
        chain.unpin()
        raise RestoreRefused(
            f"the restore points may not fit their backup, as the warning says. If the source was not rolled back, add "
            f"--id {chain.inventory.manifest.id}"
        )
    return chain


def refuse_unless_named(doubt: str, created_ms: int, note: Note, *, is_named: bool) -> None:
    """Raise RestoreRefused for a doubt about a state, if there is one. Whoever names that very state accepts it."""
    if doubt and not is_named:
        raise RestoreRefused(f"{doubt}. To accept this state, use --at {time_text(created_ms)}")
    if doubt:
        note(f"warning: {doubt}")


def check_is_recent(created_ms: int, at_ms: int, *, every_ms: int) -> None:
    """Refuse a state that lacks more writes from before the time than the interval of restore points explains."""
    if created_ms + every_ms + EARLY_MS_MAX < at_ms < LATEST_MS:
        early = timedelta(seconds=(at_ms - created_ms) // 1000)
        raise RestoreRefused(
            f"the last state before that time is {early} older. To accept this state, use --at {time_text(created_ms)}"
        )


def chain_to(
    reader: TimelineReader,
    point: RestorePoint,
    note: Note,
    *,
    backup_id: str | None = None,
    on_base: Callable[[BackupChain], object] = BackupChain.pin,
    check: Callable[[RestorePointChain], object] = lambda _chain: None,
) -> RestorePointChain:
    """The state at a restore point, from the best base that is readable and passes `check`. Raises BackupError.

    `on_base` is called before the restore points are read. They are not pruned as long as their base stays.
    """
    name = RestorePointId.parse(point.name)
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
        chain = RestorePointChain(reader=reader, base=backups, point=point)  # its damage would stop every base
        try:
            check_is_before(backups.inventory, chain.first)
            check(chain)
        except BackupDamaged as error:
            failures.append(error)
            continue
        chain.doubts = list(doubts_about(base, bases, name))
        for doubt in chain.doubts:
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


def check_is_before(base: BackupInventory, point: RestorePoint) -> None:
    """Check that the base precedes the restore point, by fields that the key protects, unlike those of the heads."""
    manifest = base.manifest
    if len(base.segments) != len(point.segments):
        raise BackupDamaged(f"{point.name} has other segments than backup {manifest.id}")
    is_of_cluster = manifest.origin is not None and manifest.origin.cluster_id == point.cluster_id
    has_gone_back = any(now.revision < then.revision for then, now in zip(base.segments, point.segments, strict=True))
    if not is_of_cluster or has_gone_back or not point.base_marker <= manifest.marker < point.marker:
        raise BackupDamaged(f"{point.name} is of another history than backup {manifest.id}")


def why_later_than_named(destination: BackupDestination, backup: BackupManifest, at_ms: int) -> str:
    """A message if a backup is later than its time says. `--at` uses the archiver's clock, and the backup's may lag."""
    if backup.after is None or backup.origin is None or at_ms == LATEST_MS:
        return ""
    try:
        point = point_named(destination, backup.after).read()
    except BackupDamaged, BackupTooNew, WrongBackupKey:  # as after a prune: no other state is there for that time
        return ""
    taken_ms = point.created_ms + backup.log_time_ms - max(each.clock_ms for each in point.segments)
    # A restore point gets its time after its snapshot, so `taken_ms` is a little late also if the clocks agree.
    allowed_ms = at_ms + BEHIND_MS_MAX if at_ms == backup.created_ms else at_ms
    if point.cluster_id != backup.origin.cluster_id or taken_ms <= allowed_ms:
        return ""
    return (
        f"the clock of backup {backup.id} was {(taken_ms - backup.created_ms) / 1000:.1f} s behind the clock of the "
        "restore points, so it may have later writes; the last restore point before it is "
        f"{time_text(point.created_ms)}"
    )


def why_newest_is_left_out(destination: BackupDestination) -> str:
    try:
        destination.finished()
    except (BackupDamaged, BackupTooNew) as error:
        return f"the newest backup is left out, and may have a later state: {error}"
    return ""


def check_no_later_points(destination: BackupDestination, backup: BackupManifest) -> None:
    """Raise RestoreRefused if restoring the newest backup would leave out restore points, or that is unknown."""
    only_backup = f"--id {backup.id} restores the backup alone"
    try:
        last = TimelineReader(destination).choose(LATEST_MS, backup.id).state
    except BackupError as error:
        raise RestoreRefused(f"there may be later restore points than the backup: {error}. {only_backup}") from error
    if last.point is not None:
        advice = "--at latest restores them" if last.bases else f"{last.problem}, so choose an earlier one with --at"
        raise RestoreRefused(
            f"restore points have changes since the newest backup, up to {time_text(last.created_ms)}: {advice}, and "
            f"{only_backup}"
        )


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
