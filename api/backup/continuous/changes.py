"""Reads the changes that lead to a restore point, many files at a time, and checks that each one fits the next.

A *marker* is a number that orders the snapshots of one cluster. A restore point has the changes from its marker
`since` to its `marker`. A *series* is a directory of restore points, and may have their net effect as *merged* changes.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from ringhold.ring.hashing import partition_of

from ..contents import ArchivedRecord
from ..destination import BackupDestination
from ..errors import BackupDamaged
from ..workers import parallel_map
from .restore_points import MERGED_CHUNK, RestorePoint, RestorePointId, changes_name, points_among
from .series import point_named, series_named
from .spool import Spool
from .timeline import Series


class AddedRestorePoints(NamedTuple):
    """The number of restore points whose changes were added, and the oldest of them."""

    points: int
    first: RestorePoint


def changes_since(destination: BackupDestination, last: RestorePoint, name: str, marker: int, spool: Spool) -> None:
    """Add the changes after the restore point `name` up to `last`. Its marker alone could fit another history too."""
    if ChangesReader(destination, {}).add(last, marker, spool).first.previous != name:
        raise BackupDamaged(f"{last.name} does not continue {name}")


class ChangesReader:
    """Reads changes into a spool, newest first so that a key's newest record stays. Its methods raise BackupError."""

    def __init__(self, destination: BackupDestination, known: Mapping[str, Series]) -> None:
        self._destination = destination
        self._known = known  # the series whose listings can be reused

    def add(self, last: RestorePoint, marker: int, spool: Spool) -> AddedRestorePoints:
        """Add all changes from the snapshot at `marker` up to `last`, series by series, the newest first."""
        count = 0
        while True:
            added = self._add_series(last, marker, spool)
            count += added.points
            if added.first.since <= marker:
                return AddedRestorePoints(count, added.first)
            if added.first.previous is None:
                raise BackupDamaged(
                    f"the changes before {added.first.name} are in backup {last.base}, not in a restore point"
                )
            last = self._read(RestorePointId.parse(added.first.previous))
            check_is_previous(last, added.first)

    def check(self, points: Iterable[RestorePointId]) -> None:
        """Read each restore point's own change files, which `add` skips where a series has merged changes."""
        for _ in self._changes(parallel_map(self._read, points)):
            pass

    def _add_series(self, last: RestorePoint, marker: int, spool: Spool) -> AddedRestorePoints:
        earlier = self._points_before(RestorePointId.parse(last.name)) if last.since > marker else []
        if earlier and earlier[0].number == 0:
            with suppress(BackupDamaged):  # not every series has merged changes, and its points have the same
                if (first := self._read(earlier[0])).marker > marker:
                    spool.add_missing(self._chunk((last, MERGED_CHUNK)))
                    return AddedRestorePoints(len(earlier) + 1, first)
        added = AddedRestorePoints(1, last)

        def needed() -> Iterator[RestorePoint]:
            nonlocal added
            yield last
            for point in parallel_map(self._read, reversed(earlier)):
                if point.name != added.first.previous:  # then `add` names the missing one
                    return
                check_is_previous(point, added.first)
                added = AddedRestorePoints(added.points + 1, point)
                yield point
                if point.since <= marker:
                    return

        for records in self._changes(needed()):
            spool.add_missing(records)
        return added

    def _points_before(self, last: RestorePointId) -> Sequence[RestorePointId]:
        if (known := self._known.get(last.series)) is not None and known.is_listed:
            points = known.points
        else:
            stored = series_named(self._destination, last.series).stored()
            points = points_among(last.series, (each.name for each in stored))
        return [each for each in points if each.number < last.number]

    def _read(self, point: RestorePointId) -> RestorePoint:
        return point_named(self._destination, point.name).read()

    def _changes(self, points: Iterable[RestorePoint]) -> Iterator[list[ArchivedRecord]]:
        chunks = ((each, number) for each in points for number in range(RestorePointId.parse(each.name).chunks))
        return parallel_map(self._chunk, chunks)

    def _chunk(self, chunk: tuple[RestorePoint, int]) -> list[ArchivedRecord]:
        point, number = chunk
        file = point_named(self._destination, point.name)
        records = file.series.changes(changes_name(file.number, number))
        for record in records:
            revision = point.segments[partition_of(record.key, len(point.segments))].revision
            if record.version and not 0 < record.create_version <= record.version <= revision:
                raise BackupDamaged(f"{point.name} is damaged: it has a record with impossible versions")
        return records


def check_is_previous(earlier: RestorePoint, point: RestorePoint) -> None:
    if (earlier.journal, earlier.marker, len(earlier.segments)) != (point.journal, point.since, len(point.segments)):
        raise BackupDamaged(f"{earlier.name} is not the restore point before {point.name}")
