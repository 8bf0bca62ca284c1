"""Lists the series of points in a destination, and removes those that no backup needs. Neither needs the key."""

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta

from ..destination import BackupDestination
from ..errors import BackupDamaged, BackupTooNew
from ..retention import ABANDONED_AFTER, BackupState, ListedBackup, list_backups
from .points import SeriesHead, changes_name
from .series import PointFile, series_ids, series_named


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedSeries:
    """A folder with `points` from `first_ms` to `last_ms`. `head` is None if it can't be read.

    Its files take `size` bytes, and the last was written at `written_s`. `problem` names the first missing file.
    """

    id: str
    head: SeriesHead | None
    points: int
    first_ms: int
    last_ms: int
    size: int
    written_s: float
    problem: str


def list_series(destination: BackupDestination) -> list[ListedSeries]:
    """All series, the oldest first. Raises DestinationFailed."""
    listed: list[ListedSeries] = []
    last_points: dict[str, str] = {}
    for series_id in series_ids(destination):
        series = series_named(destination, series_id)
        points = series.points()  # before the other files, which a running follower writes first
        if not (stored := series.stored()):
            continue
        problem = next(missing_files(points, {each.name for each in stored}), "")
        head = None
        try:
            head = series.head()
        except (BackupDamaged, BackupTooNew) as error:
            problem = str(error) if points else ""
        # The series before the oldest one of a journal may have been pruned.
        if head and head.previous and head.previous > last_points.get(head.base, head.previous):
            problem = f"{head.previous} is missing"
        if head and points:
            last_points[head.base] = points[-1].name
        listed.append(
            ListedSeries(
                id=series_id,
                head=head,
                points=len(points),
                first_ms=points[0].created_ms if points else 0,
                last_ms=points[-1].created_ms if points else 0,
                size=sum(each.size for each in stored),
                written_s=max(each.written_s for each in stored),
                problem=problem,
            )
        )
    return listed


def missing_files(points: Sequence[PointFile], names: set[str]) -> Iterator[str]:
    for number, point in enumerate(points):
        if point.number > number:
            yield f"point {number:06} of {point.series.id} is missing"
        if point.number < number:
            yield f"{point.name} has the number of another point"
        for chunk in range(point.chunks):
            if (name := changes_name(point.number, chunk)) not in names:
                yield f"{point.series.id}/{name} is missing"


def prunable_series(
    destination: BackupDestination, pruned: Iterable[ListedBackup] = (), *, abandoned_after: timedelta = ABANDONED_AFTER
) -> list[ListedSeries]:
    """The series that end before every backup that stays when `pruned` are removed. Raises BackupError.

    One that was written within `abandoned_after` stays, because a standby may not have applied it yet.
    """
    all_series = list_series(destination)
    removed = {each.id for each in pruned}
    staying = [each for each in list_backups(destination) if each.id not in removed] if all_series else []
    if not staying or any(each.manifest is None and each.state is not BackupState.UNFINISHED for each in staying):
        return []  # any point may continue a backup whose manifest is lost
    written_before_s = time.time() - abandoned_after.total_seconds()
    return [
        series
        for position, series in enumerate(all_series)
        if series.written_s <= written_before_s
        and not destination.store.is_link(series.id)
        and not is_needed(series, all_series[position + 1 :], staying)
    ]


def is_needed(series: ListedSeries, later: Sequence[ListedSeries], backups: Sequence[ListedBackup]) -> bool:
    head = series.head
    if head is None:
        return bool(series.points)
    manifests = [each.manifest for each in backups if each.manifest and each.id >= head.base]
    markers = [each.marker for each in manifests if each.origin and each.origin.cluster_id == head.cluster_id]
    if not markers:
        return False
    # Without the key, only the beginning of the next series shows where this one ends.
    following = (each.head for each in later if each.points and each.head and each.head.cluster_id == head.cluster_id)
    next_head = next(following, None)
    is_continued = any(
        each.head and each.head.since > min(markers) and (each.head.previous or "").startswith(series.id)
        for each in later
    )
    return next_head is None or next_head.since > min(markers) or is_continued


def remove_series(destination: BackupDestination, series: Iterable[ListedSeries]) -> None:
    """Remove what `prunable_series` has returned, after the backups that it was given."""
    for each in series:
        files = series_named(destination, each.id)
        files.remove(file.name for file in files.stored())
