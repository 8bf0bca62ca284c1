"""Finds and reads the points in a destination. They lie in *series*: folders that only one process has written.

Each point names the one before it. So two followers that overlap can't mix their files, and a missing point has a name.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ..contents import SERIES_HEAD, ArchivedRecord
from ..destination import BackupDestination, FolderFiles
from ..errors import BackupDamaged
from ..stores import StoredFile
from .points import OWN_FILE, POINT_FILE, POINT_NAME, SERIES_ID, BackupPoint, SeriesHead, changes_name, decode_changes


class SeriesFiles(FolderFiles):
    """The files of one series."""

    def head(self) -> SeriesHead:
        head = self.read_document(SERIES_HEAD, SeriesHead)
        if head is None:
            raise BackupDamaged(f"{self.id}/{SERIES_HEAD} is missing")
        return head

    def stored(self) -> list[StoredFile]:
        return sorted(each for each in self._store.files(self.id) if OWN_FILE.fullmatch(each.name))

    def points(self) -> list["PointFile"]:
        """The oldest first."""
        names = (POINT_FILE.fullmatch(each.name) for each in self.stored())
        return [PointFile(self, *map(int, each.groups())) for each in names if each]

    def remove(self) -> None:
        """The newest point goes first, so that an interrupted removal leaves a shorter series."""
        names = sorted((each.name for each in self.stored()), key=lambda name: (".point" in name, name), reverse=True)
        self._store.remove(self.id, [*(each for each in names if each != SERIES_HEAD), SERIES_HEAD])


class PointFile(NamedTuple):
    """What the name of a point says. Its methods raise BackupError."""

    series: SeriesFiles
    number: int
    created_ms: int
    chunks: int

    @property
    def file_name(self) -> str:
        return f"{self.number:06}-{self.created_ms:013}-{self.chunks}.point"

    @property
    def name(self) -> str:
        return f"{self.series.id}/{self.file_name}"

    def read(self) -> BackupPoint:
        point = self.series.read_document(self.file_name, BackupPoint)
        if point is None:
            raise BackupDamaged(f"{self.name} is missing")
        if point.name != self.name:
            raise BackupDamaged(f"{self.name} has the content of {point.name}")
        return point

    def changes(self) -> Iterator[list[ArchivedRecord]]:
        for number in range(self.chunks):
            name = changes_name(self.number, number)
            content = self.series.read(name)
            if content is None:
                raise BackupDamaged(f"{self.series.id}/{name} is missing")
            yield decode_changes(f"{self.series.id}/{name}", content)


def series_named(destination: BackupDestination, series_id: str) -> SeriesFiles:
    return SeriesFiles(store=destination.store, backup_id=series_id, key=destination.key)


def series_ids(destination: BackupDestination) -> list[str]:
    """The oldest first."""
    return sorted(filter(SERIES_ID.fullmatch, destination.store.folders()))


def point_named(destination: BackupDestination, name: str) -> PointFile:
    found = POINT_NAME.fullmatch(name)
    if found is None:
        raise BackupDamaged(f"{name!r} is not the name of a point")
    return PointFile(series_named(destination, found[1]), *map(int, found.groups()[1:]))


def newest_points(destination: BackupDestination) -> Iterator[PointFile]:
    """All points, the newest first."""
    for series_id in reversed(series_ids(destination)):
        yield from reversed(series_named(destination, series_id).points())


def points_back_to(destination: BackupDestination, last: BackupPoint, marker: int) -> Iterator[BackupPoint]:
    """The points that have all changes from an instant to `last`, the newest first. Raises BackupError."""
    point = last
    yield point
    while point.since > marker:
        if point.previous is None:
            raise BackupDamaged(f"the changes before {point.name} are in backup {point.base}, and in no point")
        earlier = point_named(destination, point.previous).read()
        if (earlier.journal, earlier.marker, len(earlier.segments)) != (last.journal, point.since, len(last.segments)):
            raise BackupDamaged(f"{earlier.name} is not the point before {point.name}")
        point = earlier
        yield point
