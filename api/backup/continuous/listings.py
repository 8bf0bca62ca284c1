"""Lists the backups and series of a destination, from which timeline.py computes what can be restored.

A *series* is a directory of restore points, and a month of them has too many files to list. So only the *head* file of
each series, which names the point before it, is read at first. A series is listed when a question depends on it.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise

from ..contents import BackupManifest
from ..destination import BackupDestination, BackupFiles
from ..errors import BackupDamaged, BackupTooNew, FileInArchive, WrongBackupKey
from ..origins import readable_manifest
from ..workers import parallel_map
from .restore_points import RestorePointId, SeriesHead, changes_name, points_among
from .series import point_named, series_ids, series_named
from .timeline import Base, ChosenState, Listing, Series, Timeline, timeline_of


class TimelineReader:
    """Keeps the `timeline` of a destination, which gets more exact as series are listed. Raises BackupError.

    It starts from the given `backups` or all manifests, all heads, and the files of each series that none continues.
    """

    def __init__(self, destination: BackupDestination, backups: Sequence[BackupManifest] | None = None) -> None:
        self.destination = destination
        self.series = {each.id: each for each in parallel_map(self._unlisted, series_ids(destination))}
        while self._list(self._ends()):  # a series that turns out to be empty makes its predecessor an end
            pass
        self._archived: dict[str, FileInArchive] = {}
        """The backups that the timeline lacks because their manifests are archived, by id."""
        if backups is None:  # after the series, so that none is seen without its base
            backups = list(filter(None, parallel_map(self._manifest_of, destination.backups())))
        self._backups = backups
        self._markers: dict[RestorePointId, int] = {}
        self.timeline = self.timeline_with(backups)

    def timeline_with(self, backups: Sequence[BackupManifest]) -> Timeline:
        """The timeline that the destination would have with only these backups."""
        series = list(self.series.values())
        return timeline_of(Listing(place=str(self.destination), backups=backups, series=series, markers=self._markers))

    def list_files(self, ids: Iterable[str]) -> bool:
        """List the files of these series. Returns whether any of them was not listed before."""
        if has_listed := self._list(ids):
            self.timeline = self.timeline_with(self._backups)
        return has_listed

    def choose(self, at_ms: int, backup_id: str | None = None, *, only_points: bool = False) -> ChosenState:
        """The last state up to a time, after listing the series around that time. See `Timeline.choose`."""
        if backup_id is None and not only_points:
            self._check_not_archived(at_ms)
        self.list_around(at_ms)
        earlier = [each.point for each in self.timeline.states if each.point and each.created_ms <= at_ms]
        if earlier:
            self.read_marker(earlier[-1])
        return self.timeline.choose(at_ms, backup_id, only_points=only_points)

    def bases_of(self, point: RestorePointId, backup_id: str | None = None) -> list[Base]:
        """The backups from which a restore point can be restored, the best first. No file after the best is missing."""
        self.list_files([point.series])
        self.read_marker(point)
        first = self.timeline.bases_of(point, backup_id)[0].series
        self.list_files(each for each in self.series if first <= each <= point.series)
        return self.timeline.bases_of(point, backup_id)

    def points_after(self, backup_id: str) -> list[RestorePointId]:
        """The restore points between a backup and the next backup."""
        states = self.timeline.states[self.timeline.position_of(backup_id) :]
        ids = [each.point.series for each in states if each.point]
        # The next backup may lie within the series after them.
        self.list_files(set(ids[: len(self.timeline.points_after(backup_id)) + 1]))
        for base in self.timeline.bases.get(backup_id, ()):
            for last in self.series[base.series].points[-1:]:
                self.read_marker(last)
        return [each.point for each in self.timeline.points_after(backup_id) if each.point]

    def read_marker(self, point: RestorePointId) -> None:
        """Read a restore point's marker, which places backups that no head names more exactly than their times do."""
        if point not in self._markers:
            with suppress(BackupDamaged, FileInArchive, WrongBackupKey):  # raised again if the restore point is needed
                self._markers[point] = point_named(self.destination, point.name).read().marker
                self.timeline = self.timeline_with(self._backups)

    def list_around(self, at_ms: int) -> None:
        while self.list_files(self._series_around(at_ms)):
            pass

    def _manifest_of(self, backup: BackupFiles) -> BackupManifest | None:
        try:
            return readable_manifest(backup)
        except FileInArchive as error:  # later backups can be used without it
            self._archived[backup.id] = error
            return None

    def _check_not_archived(self, at_ms: int) -> None:
        """Raises FileInArchive if an archived backup may be the last up to that time. No older one may stand in."""
        last_id = max((each.id for each in self._backups if each.created_ms <= at_ms), default="")
        if later_ids := [each for each in self._archived if each > last_id]:
            raise self._archived[min(later_ids)]

    def _ends(self) -> list[str]:
        """The series whose last restore point is not named by a later head."""
        heads = [each.head for each in self.series.values() if each.head and (each.points or not each.is_listed)]
        continued = {RestorePointId.parse(each.previous).series for each in heads if each.previous}
        return [each.id for each in self.series.values() if each.id not in continued or not each.head]

    def _series_around(self, at_ms: int) -> set[str]:
        """The series in which the times of restore points cross `at_ms` or go backwards."""
        points = [each.point for each in self.timeline.states if each.point]
        ids = {each.series for each in points[:1] if each.created_ms >= at_ms}
        for earlier, later in pairwise(points):
            if earlier.created_ms <= at_ms <= later.created_ms or later.created_ms < earlier.created_ms:
                ids |= {earlier.series, later.series}
        # After a clock has stepped back, a series begins earlier than its predecessor ends.
        return ids | {later for earlier, later in pairwise(self.series) if earlier in ids or self._steps_back(later)}

    def _steps_back(self, series_id: str) -> bool:
        head = self.series[series_id].head
        return head is not None and (head.steps_back or head.previous is None)

    def _list(self, ids: Iterable[str]) -> bool:
        wanted = [each for each in ids if each in self.series and not self.series[each].is_listed]
        self.series.update((each.id, each) for each in parallel_map(self._listed, wanted))
        return bool(wanted)

    def _unlisted(self, series_id: str) -> Series:
        try:
            return Series(id=series_id, head=series_named(self.destination, series_id).head(), is_listed=False)
        except (BackupDamaged, BackupTooNew, FileInArchive) as error:  # later series can be used without it
            return Series(id=series_id, head=None, problem=str(error), is_listed=False)

    def _listed(self, series_id: str) -> Series:
        files = series_named(self.destination, series_id)
        stored = files.stored()
        points = points_among(series_id, (each.name for each in stored))
        missing = missing_files(points, {each.name for each in stored})
        if points and (missing or points[-1].number >= len(points)):  # a listing can miss what is written during it
            stored = files.stored()
            points = [each for each in points_among(series_id, (each.name for each in stored)) if each <= points[-1]]
            missing = missing_files(points, {each.name for each in stored})
        series = self._unlisted(series_id)  # a head can change until its first restore point is stored
        return replace(
            series,
            head=series.head or self._head_from(points),
            points=points,
            missing=missing,
            is_listed=True,
            size=sum(each.size for each in stored),
            written_s=max((each.written_s for each in stored), default=0.0),
        )

    def _head_from(self, points: Sequence[RestorePointId]) -> SeriesHead | None:
        for first in points[:1]:
            # The problem of the head is reported.
            with suppress(BackupDamaged, BackupTooNew, FileInArchive, WrongBackupKey):
                point = point_named(self.destination, first.name).read()
                return SeriesHead(point.cluster_id, point.base, point.journal, point.previous, point.since)
        return None


def missing_files(points: Sequence[RestorePointId], names: set[str]) -> dict[int, str]:
    missing = {}
    for point in points:
        wanted = (changes_name(point.number, chunk) for chunk in range(point.chunks))
        if name := next((each for each in wanted if each not in names), ""):
            missing[point.number] = f"{point.series}/{name} is missing"
    return missing
