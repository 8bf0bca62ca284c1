"""Lists the series (directories) of restore points, and removes those that no backup needs. Neither needs the key.

A restore point can be restored only on top of a *base*: an earlier backup, with no point missing in between. In the
timeline (timeline.py), each point has a `State` with its `bases`, the newest first, so `bases[-1]` is the oldest:

    points of the series A and B    A0      A1      A2      B0      B1
    backups                             X                       Y
    bases                           none    X       X       X       Y, X

A base `is_proven` if the *head* (header file) of a series says that the series begins with it. X and Y are not.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from itertools import groupby, pairwise
from operator import attrgetter
from typing import NamedTuple

from ..destination import BackupDestination
from ..origins import readable_manifest
from ..retention import ABANDONED_AFTER, BackupState, ListedBackup, complete_among, describe_backup, list_backups
from ..workers import parallel_map
from .listings import TimelineReader
from .restore_points import RestorePointId, SeriesHead, SeriesSummary
from .series import series_named
from .timeline import Series, State

CHECKED_SERIES = 4
"""How many of the newest series a quick list checks for missing files. Each costs S3 a listing of 900 files."""


class RestorePointRun(NamedTuple):
    """A run of consecutive restore points that can be restored. Unless it `follows_gap`, it continues the last run."""

    points: int
    first_ms: int
    last_ms: int
    follows_gap: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedSeries:
    """A directory of restore points from `first_ms` to `last_ms`. `head` is None if its header is unreadable.

    Its files total `size` bytes, and were last written at `written_s`. `problem` names the first missing file, but
    files were listed only if `is_checked` is true. Only the restore points in `restorable` have a base backup.
    """

    id: str
    head: SeriesHead | None
    points: int
    first_ms: int
    last_ms: int
    size: int
    written_s: float
    problem: str
    restorable: tuple[RestorePointRun, ...] = ()
    is_checked: bool = True


def list_series(
    destination: BackupDestination, backups: Sequence[ListedBackup] | None = None, *, all_files: bool = True
) -> list[ListedSeries]:
    """Return all directories of restore points, oldest first. Raises DestinationFailed.

    Pass `backups` to avoid another `list_backups`. Older series are checked for missing files only with `all_files`.
    """
    reader = TimelineReader(destination, complete_among(list_backups(destination) if backups is None else backups))
    ids = list(reader.series)
    reader.list_files(ids if all_files else ids[-CHECKED_SERIES:])
    # An unproven base lies somewhere within a series. If it is the oldest, the points before it can't be restored,
    # and only a listing shows which those are.
    oldest_bases = (each.bases[-1] for each in reader.timeline.states if each.bases)
    reader.list_files({each.series for each in oldest_bases if not each.is_proven})
    return describe_series(reader, ids)


def describe_series(reader: TimelineReader, ids: Sequence[str]) -> list[ListedSeries]:
    """Describes these series. Lists the files only of those that the next head does not summarize (in `before`)."""
    heads = [each.head for each in reader.series.values() if each.head]
    summaries = {
        RestorePointId.parse(each.previous).series: each.before for each in heads if each.previous and each.before
    }
    reader.list_files(each for each in ids if each not in summaries)
    states: dict[str, list[State]] = {}
    for state in reader.timeline.states:
        if state.point:
            states.setdefault(state.point.series, []).append(state)
    described = []
    for series in (reader.series[each] for each in ids):
        own = states.get(series.id, [])
        previous = RestorePointId.parse(series.head.previous) if series.head and series.head.previous else None
        follows_gap = not previous or not any(each.point == previous and each.bases for each in states[previous.series])
        problem = next(problems_of(series, own, previous, reader.series), "")
        if not series.is_listed:
            described.append(as_summarized(series, summaries[series.id], own[-1], problem, follows_gap=follows_gap))
        elif series.written_s or series.size:  # a bucket with versions also lists removed directories
            described.append(as_listed(series, own, problem, follows_gap=follows_gap))
    return described


def as_listed(series: Series, states: Sequence[State], problem: str, *, follows_gap: bool) -> ListedSeries:
    """Describes a series from its files. Its restore points with the same oldest base form a run."""
    runs = (list(same) for base, same in groupby(states, lambda each: each.bases[-1:]) if base)
    return ListedSeries(
        id=series.id,
        head=series.head,
        points=len(series.points),
        first_ms=series.points[0].created_ms if series.points else 0,
        last_ms=series.points[-1].created_ms if series.points else 0,
        size=series.size,
        written_s=series.written_s,
        problem=problem,
        restorable=tuple(
            RestorePointRun(len(run), run[0].created_ms, run[-1].created_ms, follows_gap or run[0] is not states[0])
            for run in runs
        ),
    )


def as_summarized(
    series: Series, summary: SeriesSummary, last: State, problem: str, *, follows_gap: bool
) -> ListedSeries:
    """Describes a series without listing its files, from the summary in the head of the next series."""
    assert last.point is not None
    run = RestorePointRun(last.point.number + 1, summary.first_ms, last.created_ms, follows_gap)
    return ListedSeries(
        id=series.id,
        head=series.head,
        points=run.points,
        first_ms=run.first_ms,
        last_ms=run.last_ms,
        size=summary.size,
        written_s=run.last_ms / 1000,
        problem=problem,
        restorable=(run,) if last.bases else (),
        is_checked=False,
    )


def problems_of(
    series: Series, states: Sequence[State], previous: RestorePointId | None, others: Mapping[str, Series]
) -> Iterator[str]:
    if series.problem and series.points:
        yield series.problem
    if previous and series.head:
        earlier = others.get(previous.series)
        is_missing = earlier is None or (earlier.is_listed and previous not in earlier.points)
        # The series before the oldest one of a journal may have been pruned.
        bases = (each.head.base for each in others.values() if each.head and each.id < series.id)
        if is_missing and series.head.base in bases:
            yield f"{previous.name} is missing"
    yield from (each.hole for each in states if each.hole)  # each names a restore point that the numbering skips
    yield from series.missing.values()
    yield from (
        f"{b.name} has the number of another restore point" for a, b in pairwise(series.points) if a.number == b.number
    )


def prunable_series(
    destination: BackupDestination,
    pruned: Iterable[ListedBackup] = (),
    *,
    abandoned_after: timedelta = ABANDONED_AFTER,
    _reader: TimelineReader | None = None,
) -> list[ListedSeries]:
    """Return the series that end before every backup that remains once `pruned` is removed. Raises BackupError.

    A series written within `abandoned_after` is kept, because a standby may not have applied it yet.
    """
    reader = _reader or TimelineReader(destination, ())  # first, so that no series is seen without its base
    if not reader.series:
        return []
    removed = {each.id for each in pruned}
    directories = [each for each in destination.backups() if each.id not in removed]
    manifests = dict(zip(directories, parallel_map(readable_manifest, directories), strict=True))
    # Only these are listed: a backup of 100 GB has 100,000 files.
    others = list(filter(None, parallel_map(describe_backup, [each for each in directories if not manifests[each]])))
    if any(each.manifest is None and each.state is not BackupState.UNFINISHED for each in others):
        return []  # any restore point may continue a backup whose manifest is lost
    staying = list(filter(None, [*manifests.values(), *(each.manifest for each in others)]))
    if not staying and not others:
        return []
    needed = reader.timeline_with(sorted(staying, key=attrgetter("id"))).needed_series()
    newest = max(reader.series)  # an archiver may wait with it for a cluster that has a fault
    ids = [each for each in reader.series if each not in needed and not destination.store.is_link(each)]
    if newest in ids and reader.series[newest].head and not reader.series[newest].points:
        ids.remove(newest)
    written_before_s = destination.store.now_s() - abandoned_after.total_seconds()
    # Series are written one after the other, so all before an old one are old, and need no listing.
    while ids:
        reader.list_files(ids[-1:])
        if reader.series[ids[-1]].written_s <= written_before_s:
            break
        ids.pop()
    return describe_series(reader, ids)


def remove_series(destination: BackupDestination, series: Iterable[ListedSeries]) -> None:
    """Delete the series returned by `prunable_series`. Call `remove_backups` first."""
    for _ in parallel_map(lambda each: series_named(destination, each.id).remove(), series):
        pass
