"""Says what a destination can restore (P23), as a pure function of its listing. All commands ask it, so they agree.

A *state* is a backup or a restore point. A restore point needs a *base*: an earlier backup of the same history. The
order of states comes from the *head* file of each series, which names the previous restore point and the backups since.
Failing that, it comes from *markers*, which count up within one history of a cluster but repeat after a rollback. Times
only name states, because clocks can step back. See docs/internals/backup.md.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from typing import NamedTuple

from ..contents import BackupManifest
from ..errors import BackupDamaged, BackupNotFound, InvalidBackupOptions
from ..origins import has_replaced
from .moments import LATEST_MS, time_text
from .restore_points import RestorePointId, SeriesHead

EARLY_MS_MAX = 60_000
"""How much older than the time that was asked for a state may be, beyond the interval of its restore points."""
WHY_UNPROVEN = "the cluster lacked feature level 4, or a command of an earlier version has written them"


@dataclass(frozen=True, slots=True, kw_only=True)
class Series:
    """A directory of restore `points`. Unless it `is_listed`, only the points that later series name are known.

    `missing` has a message by the number of each point that lacks a file. `problem` says why there is no `head`.
    """

    id: str
    head: SeriesHead | None
    points: Sequence[RestorePointId] = ()
    missing: Mapping[int, str] = field(default_factory=dict)
    problem: str = ""
    is_listed: bool = True
    size: int = 0
    written_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing:
    """The `backups` and `series` of a destination in the order of their ids, and the `markers` that were read."""

    place: str
    backups: Sequence[BackupManifest]
    series: Sequence[Series]
    markers: Mapping[RestorePointId, int] = field(default_factory=dict)


class Base(NamedTuple):
    """A backup that restore points continue from `series` on. It `is_proven` if a head says so, not just markers."""

    manifest: BackupManifest
    series: str
    is_proven: bool
    has_lost_head: bool = False
    """Whether the head that might have disproved this base is missing."""


class State(NamedTuple):
    """A `backup`, or a restore `point` with its `bases`, the newest first. `problem` says why it has no base.

    `hole` names a point of unknown time that is missing before it. A state that `is_aside` is off the main line of
    history, and is chosen only by its exact time.
    """

    created_ms: int
    backup: BackupManifest | None = None
    point: RestorePointId | None = None
    head: SeriesHead | None = None
    bases: tuple[Base, ...] = ()
    problem: str = ""
    hole: str = ""
    is_aside: bool = False


class ChosenState(NamedTuple):
    """The `state` chosen for a time, and the `following` restore point."""

    state: State
    following: State | None
    warnings: list[str]


@dataclass(frozen=True, slots=True)
class Timeline:
    """The `states` of a destination in their order. `bases` has the backups that restore points may continue, by id."""

    place: str
    states: Sequence[State]
    bases: Mapping[str, Sequence[Base]]

    def choose(self, at_ms: int, backup_id: str | None = None, *, only_points: bool = False) -> ChosenState:
        """The last state up to a time. With `backup_id`, no other backup counts. Raises BackupError."""
        states = self.states if backup_id is None else self.states[self.position_of(backup_id) :]
        states = [
            each for each in states if not each.backup or (not only_points and backup_id in (None, each.backup.id))
        ]
        state, warnings = state_at_time(states, at_ms)
        position = -1 if state is None else states.index(state)
        following = next((each for each in states[position + 1 :] if each.point and not each.is_aside), None)
        if state is None and only_points:
            before = "" if following is None else f" before {time_text(following.created_ms)}"
            raise BackupNotFound(f"{self.place} has no restore point{before}")
        if state is None or not (only_points or any(each.backup for each in states[: position + 1])):
            earliest = next((time_text(each.created_ms) for each in states if each.backup), "gone")
            raise BackupNotFound(
                f"{self.place} has no state as early as {time_text(at_ms)}: the earliest is {earliest}"
            )
        if following is not None and following.hole and state.created_ms != at_ms:
            advice = f"for the last state before it, use --at {time_text(state.created_ms)}"
            raise BackupDamaged(f"{following.hole}; {advice}")
        return ChosenState(state, following, warnings)

    def bases_of(self, point: RestorePointId, backup_id: str | None = None) -> list[Base]:
        """The backups that a restore point can be restored from, the best first. Raises BackupError for none."""
        state = self.state_of(point)
        if not state.bases:
            earlier = [each for each in self.states[: self.states.index(state)] if each.backup or each.bases]
            advice = f"; for the last state before it, use --at {time_text(earlier[-1].created_ms)}" if earlier else ""
            raise BackupDamaged(state.problem + advice)
        bases = [each for each in state.bases if backup_id in (None, each.manifest.id)]
        if not bases:
            raise InvalidBackupOptions(f"the restore point {point.name} does not continue backup {backup_id}")
        return sorted(bases, key=lambda each: (not each.is_proven, each.has_lost_head or is_suspect(each, point)))

    def state_of(self, point: RestorePointId) -> State:
        """The state of a restore point. Raises BackupDamaged if it is missing."""
        for state in reversed(self.states):
            if state.point == point:
                return state
        raise BackupDamaged(f"{point.name} is missing")

    def position_of(self, backup_id: str) -> int:
        """The index of a backup in `states`. Raises BackupNotFound."""
        for position, state in enumerate(self.states):
            if state.backup and state.backup.id == backup_id:
                return position
        raise BackupNotFound(f"{self.place} has no backup {backup_id}")

    def backup_after(self, state: State, at_ms: int) -> BackupManifest | None:
        """The last backup up to a time, if that is later than a state."""
        later = self.states[self.states.index(state) + 1 :]
        return next((each.backup for each in reversed(later) if each.backup and each.created_ms <= at_ms), None)

    def points_after(self, backup_id: str) -> list[State]:
        """The restore points between a backup and the next backup."""
        return list(takewhile(lambda each: each.point, self.states[self.position_of(backup_id) + 1 :]))

    def needed_backups(self, positions: set[int]) -> set[str]:
        """The backups that the states at `positions` need. A point needs its newest base: older files may rot."""
        needed = set()
        last_backup: str | None = None
        for position, state in enumerate(self.states):
            last_backup = state.backup.id if state.backup else last_backup
            if position not in positions:
                continue
            if state.bases:
                needed.add(state.bases[0].manifest.id)
            elif state.point and not state.head:  # with the key, it may turn out to continue any of them
                needed.update(each.backup.id for each in self.states[:position] if each.backup)
            elif last_backup:  # the state itself, or a base that serves again if a missing file is found
                needed.add(last_backup)
        return needed

    def needed_series(self) -> set[str]:
        """The series that a backup leads to, or would if no file were missing, and those an archiver may continue."""
        needed = {base.series for bases in self.bases.values() for base in bases}
        newest_backups: dict[str, str] = {}
        last_series: dict[str, tuple[str, str]] = {}
        for state in self.states:
            if state.backup and state.backup.origin:
                newest_backups[state.backup.origin.cluster_id] = state.backup.id
            elif state.point and state.head:
                last_series[state.head.cluster_id] = state.point.series, state.head.base
                if state.bases or newest_backups.get(state.head.cluster_id, "") >= state.head.base:
                    needed.add(state.point.series)
            elif state.point:
                needed.add(state.point.series)
        return needed | {
            last for cluster, (last, base) in last_series.items() if newest_backups.get(cluster, "") >= base
        }


def is_suspect(base: Base, point: RestorePointId) -> bool:
    """Whether markers and times contradict each other. Either a clock is wrong, or the markers have gone back."""
    return not base.is_proven and base.manifest.created_ms > point.created_ms


def doubts_about(chosen: Base, bases: Sequence[Base], point: RestorePointId) -> Iterator[str]:
    """The doubts about a restore of the point from `chosen`, which is the first of `bases` that could be read."""
    if_copied = "If the source was rolled back to disk snapshots"
    if not chosen.is_proven:
        proven = next((each.manifest.id for each in bases if each.is_proven), None)
        advice = f"restore with --id {proven}" if proven else "restore a backup with --id and without --at"
        why = f"{chosen.series} has lost its head" if chosen.has_lost_head else WHY_UNPROVEN
        yield (
            f"backup {chosen.manifest.id} and the restore points after it are not known to be of one history: {why}. "
            f"{if_copied} around {time_text(chosen.manifest.created_ms)}, {advice}"
        )
    for base in bases:
        if is_suspect(base, point):
            yield (
                f"backup {base.manifest.id} is later than this restore point by its time, and earlier by its marker. "
                f"{if_copied}, that backup has the later state"
            )


def state_at_time(states: Sequence[State], at_ms: int) -> tuple[State | None, list[str]]:
    """The state that a time names, with warnings.

    After a clock has stepped back, two states can claim one time. The earlier one is preferred, because the later one
    may contain the mistake that the restore is meant to undo.
    """
    main_line = [each for each in states if not each.is_aside]
    # `first` is the last state before the times first pass `at_ms`, and `last` the very last one up to that time.
    first = next(reversed(list(takewhile(lambda each: each.created_ms <= at_ms, main_line))), None)
    last = next((each for each in reversed(main_line) if each.created_ms <= at_ms), None)
    if first is not None and first.created_ms == at_ms:
        return first, []
    exact = next((each for each in states if each.created_ms == at_ms), None)
    stepped = "a clock has stepped back around that time"
    if last is not None and first is last and at_ms < LATEST_MS and exact is None:
        # The true times of the states after a step are unknown, until one has passed those before it.
        peak = max(main_line[: main_line.index(last) + 1], key=lambda each: each.created_ms)
        # The limit is the peak's time, plus the distance by which `last` lies below it.
        if at_ms < 2 * peak.created_ms - last.created_ms:
            first = peak
    if last is None or first is last:
        return exact or first, []
    if exact is not None:
        return exact, [f"{stepped}, so this state also has writes of states with later times"]
    later = f"--at {time_text(last.created_ms)} gives the state after the step"
    if first is None or first.created_ms + EARLY_MS_MAX < at_ms:
        earlier = "" if first is None else f", and --at {time_text(first.created_ms)} that before it"
        raise InvalidBackupOptions(f"{stepped}: {later}{earlier}")
    return first, [f"{stepped}: {later}"]


def timeline_of(listing: Listing) -> Timeline:
    """Places each backup among the restore points, and finds the bases of each restore point."""
    line = RestorePointLine(listing)
    placed: dict[int, list[BackupManifest]] = {}
    new_bases: dict[RestorePointId, list[Base]] = {}
    bases: dict[str, list[Base]] = {}
    position = 0
    for backup in listing.backups:
        position, starts = line.place(backup, position)
        placed.setdefault(position, []).append(backup)
        for point, base in starts:
            if has_same_key(backup, line.series[base.series].head):
                bases.setdefault(backup.id, []).append(base)
                if point is not None:
                    new_bases.setdefault(point, []).insert(0, base)
    states: list[State] = []
    points = list(line.states(new_bases))
    for position in range(len(points) + 1):
        for backup in placed.get(position, ()):
            set_aside_replaced_points(states, backup)
            # The machine of a scheduled backup has another clock, which must not hide the points around it.
            is_among_points = 0 < position < len(points) and len(points[position].bases) > 1
            is_aside = is_among_points and not (
                points[position - 1].created_ms <= backup.created_ms <= points[position].created_ms
            )
            states.append(State(backup.created_ms, backup, is_aside=is_aside))
        states += points[position : position + 1]
    return Timeline(listing.place, states, bases)


def has_same_key(backup: BackupManifest, head: SeriesHead | None) -> bool:
    """Whether a backup and a series may share a key, as one restore needs. Version 0.3.0 has not recorded key ids."""
    return head is None or not backup.key_id or head.key_id in (b"", backup.key_id)


def set_aside_replaced_points(states: list[State], backup: BackupManifest) -> None:
    """Set aside the restore points that an archiver stored after another cluster's `backup` had taken over."""
    for position in reversed(range(len(states))):
        state = states[position]
        if not state.head or state.created_ms <= backup.created_ms:
            return
        if has_replaced(backup, state.head.cluster_id, state.head.base):
            states[position] = state._replace(is_aside=True)


class SeriesSpan(NamedTuple):
    """A series, and the positions of its restore points in a RestorePointLine."""

    series: Series
    head: SeriesHead
    positions: range


class RestorePointLine:
    """All restore points in the order of their series and numbers, with the missing ones that a later series names."""

    def __init__(self, listing: Listing) -> None:
        self.series = {each.id: each for each in listing.series}
        self._markers = dict(listing.markers)
        self._continued_at: dict[str, RestorePointId] = {}
        for series_id in sorted(self.series, reverse=True):
            series = self.series[series_id]
            if series.head and series.head.previous:
                previous = RestorePointId.parse(series.head.previous)
                self._markers[previous] = series.head.since
                self._add_named(previous)
                if series.points:
                    self._continued_at.setdefault(previous.series, previous)
        self._points: list[RestorePointId] = []
        self._spans: list[SeriesSpan] = []
        for _, series in sorted(self.series.items()):
            start = len(self._points)
            self._points += series.points
            if series.head and series.points:
                self._spans.append(SeriesSpan(series, series.head, range(start, len(self._points))))

    def _add_named(self, point: RestorePointId) -> None:
        series = self.series.get(point.series) or Series(id=point.series, head=None)
        if point not in series.points:
            missing = {**series.missing, point.number: f"{point.name} is missing"} if series.is_listed else {}
            self.series[series.id] = replace(series, points=sorted([*series.points, point]), missing=missing)

    def place(self, backup: BackupManifest, earliest: int) -> tuple[int, list[tuple[RestorePointId | None, Base]]]:
        """Returns the number of restore points before a backup, and the points from which on it is a base.

        `earliest` is the position of the previous backup. Without a head that names the backup, the range from `low` to
        `high` is narrowed by what the backup and the markers say, and then its time decides.
        """
        if proven := [each for each in self._spans if each.head.begins_with(backup)]:
            starts = [(first_of(each.series), Base(backup, each.series.id, is_proven=True)) for each in proven]
            return proven[0].positions.start, starts
        high = next((span.start for _, head, span in self._spans if head.base >= backup.id), len(self._points))
        before = [each for each in self._spans if each.positions.stop <= high]
        # The number of restore points known to precede the backup.
        stored = bisect_right(self._points, RestorePointId.parse(backup.after)) if backup.after else 0
        replaced = [span.stop for _, head, span in before if has_replaced(backup, head.cluster_id, head.base)]
        low = min(high, max([earliest, stored, *replaced]))
        # Only the journal that began last can have been running.
        of_journal = [
            each for each in before if each.head.base == before[-1].head.base and each.positions.stop >= stored
        ]
        found = next((each for each in reversed(of_journal) if each.head.may_contain(backup)), None)
        if found is None or (backup.instant and found.head.witnessed is not None):
            if backup.instant:
                high = min(high, low + 1)  # one point may have been taken and not yet stored
            return self._by_time(backup, low, high), []
        series, _, span = found
        known = [(at, self._markers[self._points[at]]) for at in span if self._points[at] in self._markers]
        low = max([span.start, stored, *(at + 1 for at, marker in known if marker < backup.marker)])
        high = min([span.stop, *(at for at, marker in known if marker > backup.marker)])
        if high < low:  # its marker is below that of a point that was stored before it: another history
            return low, []
        position = self._by_time(backup, low, high)
        base = Base(backup, series.id, is_proven=False, has_lost_head=bool(series.problem))
        return position, [(self._points[position] if position in span else None, base)]

    def _by_time(self, backup: BackupManifest, low: int, high: int) -> int:
        return next((at for at in range(low, high) if self._points[at].created_ms >= backup.created_ms), high)

    def states(self, new_bases: Mapping[RestorePointId, Sequence[Base]]) -> Iterator[State]:
        """The state of each restore point. A point inherits the bases of its predecessor, unless a file is missing."""
        named: dict[str | None, State] = {}
        for _, series in sorted(self.series.items()):
            head = series.head
            bases: tuple[Base, ...] = ()
            problem = series.problem
            if head is not None and head.previous in named:
                bases, problem = named[head.previous].bases, named[head.previous].problem
            elif head is not None:
                problem = f"{series.id} continues backup {head.base} of cluster {head.cluster_id}, which is missing"
            number = 0
            for point in series.points:
                hole = ""
                if series.is_listed and point.number > number:
                    bases = ()
                    problem = hole = f"point {point.number - 1:06} of {series.id} is missing"
                if point in new_bases:
                    bases = (*new_bases[point], *bases)
                if point.number in series.missing:
                    bases, problem = (), series.missing[point.number]
                number = point.number + 1
                # An archiver that is being replaced may store a point that its successor does not continue.
                is_aside = point > self._continued_at.get(series.id, point)
                state = State(point.created_ms, None, point, head, bases, "" if bases else problem, hole, is_aside)
                if point in self._markers:
                    named[point.name] = state
                yield state


def first_of(series: Series) -> RestorePointId | None:
    """The restore point that stands for the beginning of a series. None if that is missing."""
    return None if series.is_listed and series.points[0].number else series.points[0]
