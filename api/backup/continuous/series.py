"""Finds and reads the restore points in a destination.

They lie in *series*: directories that only one process has written. Each restore point names the one before it. So two
archivers that overlap can't mix their files, and a missing restore point has a name.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ..contents import RESTORE_POINT_NAME, SERIES_HEAD, SERIES_ID, SERIES_PREFIX, ArchivedRecord
from ..destination import BackupDestination, DirectoryFiles
from ..errors import BackupDamaged
from ..stores import StoredFile
from .restore_points import OWN_FILE, RestorePoint, RestorePointId, SeriesHead, decode_changes, points_among


class SeriesFiles(DirectoryFiles):
    def head(self) -> SeriesHead:
        head = self.read_document(SERIES_HEAD, SeriesHead)
        if head is None:
            raise BackupDamaged(f"{self.id}/{SERIES_HEAD} is missing")
        return head

    def stored(self) -> list[StoredFile]:
        return sorted(each for each in self._store.files(self.id) if OWN_FILE.fullmatch(each.name))

    def points(self) -> list["RestorePointFile"]:
        """The restore points of the series, the oldest first."""
        return [
            RestorePointFile(self, *each[1:]) for each in points_among(self.id, (file.name for file in self.stored()))
        ]

    def changes(self, name: str) -> list[ArchivedRecord]:
        content = self.read(name)
        if content is None:
            raise BackupDamaged(f"{self.id}/{name} is missing")
        return decode_changes(f"{self.id}/{name}", content)

    def remove(self) -> None:
        """Remove the series. The head goes last, so that the next `prune` knows the rest of an interrupted removal."""
        self._store.remove(self.id, [each.name for each in self.stored() if each.name != SERIES_HEAD])
        self._store.remove(self.id, [SERIES_HEAD])


class RestorePointFile(NamedTuple):
    """The file of one restore point, with the fields of its RestorePointId. Its methods raise BackupError."""

    series: SeriesFiles
    number: int
    created_ms: int
    chunks: int

    @property
    def file_name(self) -> str:
        return self.name.partition("/")[2]

    @property
    def name(self) -> str:
        return RestorePointId(self.series.id, *self[1:]).name

    def read(self) -> RestorePoint:
        point = self.series.read_document(self.file_name, RestorePoint)
        if point is None:
            raise BackupDamaged(f"{self.name} is missing")
        if point.name != self.name:
            raise BackupDamaged(f"{self.name} has the content of {point.name}")
        return point


def series_named(destination: BackupDestination, series_id: str) -> SeriesFiles:
    return SeriesFiles(store=destination.store, backup_id=series_id, key=destination.key)


def series_ids(destination: BackupDestination) -> list[str]:
    """The ids of all series, the oldest first."""
    return sorted(filter(SERIES_ID.fullmatch, destination.store.directories()))


def point_named(destination: BackupDestination, name: str) -> RestorePointFile:
    point = RestorePointId.parse(name)
    return RestorePointFile(series_named(destination, point.series), *point[1:])


def newest_points(destination: BackupDestination) -> Iterator[RestorePointFile]:
    """All restore points, the newest first."""
    for series_id in reversed(series_ids(destination)):
        yield from reversed(series_named(destination, series_id).points())


def newest_point_after(destination: BackupDestination, name: str) -> RestorePointFile | None:
    """The newest restore point, if it is later than `name`. This takes one request, so it suits a poll."""
    newest = max(filter(RESTORE_POINT_NAME.fullmatch, destination.store.names_after(SERIES_PREFIX, name)), default=name)
    return point_named(destination, newest) if newest > name else None
