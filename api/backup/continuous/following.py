"""The archiver: takes a restore point from time to time, and stores the records that have changed since the last one.

A *base* backup starts a *journal*, in which each partition keeps its changed records. Each restore point ends an
*interval* of the journal. If the journal is lost, there is a *gap*, and a new base is made. A *marker* is a number that
orders snapshots, and a *series* is a directory of restore points with a *head* file. The archiver keeps nothing but its
files, so any process on any machine can continue. See docs/internals/backup.md.
"""

import dataclasses
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from threading import Event
from typing import NamedTuple

from msgspec.structs import replace

from ...client import Client
from ...errors import Reason, RingholdError
from ...proto.ringhold.v1.backups_pb2 import BeginInstantResponse, ClusterMode
from ..chains import newest_of_each_key
from ..contents import BEGUN, ArchivedRecord, BackupManifest
from ..creating import IS_STANDBY, BackupOptions, access_at, create_backup, indexes_at, now_ms
from ..destination import BackupDestination
from ..errors import (
    BackupDamaged,
    BackupStopped,
    DestinationFailed,
    FollowerSuperseded,
    InvalidBackupOptions,
    RestoreUnfinished,
    WrongBackupKey,
    WrongMode,
)
from ..origins import has_replaced, readable_manifests
from ..retrier import Retrier
from ..snapshots import BEGIN_TIMEOUT_S, records_in_page
from ..workers import BackupEvents, SegmentWorkers, pause_work
from .listings import TimelineReader
from .modes import has_moved_quotas, moved_from
from .moments import time_text
from .pacing import (
    BEHIND_MS_MAX,
    BEHIND_STORE_MS_MAX,
    UNRECORDED_DELAY_MS_MAX,
    ClockReading,
    pause_after_gap_s,
    time_of_point,
)
from .restore_points import RestorePoint, RestorePointId, RestorePointSegment, SeriesHead
from .series import point_named, series_ids
from .series_writer import SeriesWriter
from .slots import check_slot_name, default_slot, end_journals, is_slot_of_another

EVERY_S_MIN = 0.1
LAG_S_MAX = 3600.0
"""The longest lease that nodes give."""

MODE_POLL_S = 0.5
"""How soon a frozen cluster gets its last restore point. This delay is part of the write pause of a move."""

FROZEN_EVERY_S_MAX = 10.0
"""The longest interval while frozen. A repeated freeze waits for a restore point with the current users and indexes."""

SWITCH_S = 30.0
"""How long after a freeze each poll takes a restore point: writers wait while `promote --ticket` needs a new one."""

NOT_A_STANDBY = f"{IS_STANDBY}, so it can't be followed: name its source with --endpoints"


class Stopped(Exception):
    """`stop` was set during the pause after a gap. It never reaches a caller."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowOptions:
    """Options for `follow_cluster`.

    A restore point is created every `every_s` seconds, and the nodes keep changes for `lag_s_max` seconds after the
    last one. The fields shared with BackupOptions apply to the backups made at the start and after a gap.
    """

    every_s: float = 10.0
    lag_s_max: float = LAG_S_MAX
    chain_max: int = 30
    bytes_per_s_max: int | None = None
    new_cluster: bool = False
    slot: str | None = None
    """Names the destination in the status of the cluster. The default is its address."""


class StoredSnapshot(NamedTuple):
    """The newest snapshot of a journal that the destination has: the restore `point`, or else the `base` backup."""

    cluster_id: str
    base: str
    base_marker: int
    journal: bytes
    point: str | None
    marker: int
    created_ms: int
    segments: Sequence[RestorePointSegment]

    def time_at(self, taken: BeginInstantResponse) -> int:
        """Estimates the time of a later snapshot by log time, which ignores clock steps of running nodes."""
        pairs = zip(taken.partitions, self.segments, strict=True)
        return self.created_ms + max(now.log_time_ms - then.clock_ms for now, then in pairs)


def follow_cluster(
    client: Client,
    destination: BackupDestination,
    options: FollowOptions | None = None,
    events: BackupEvents | None = None,
    stop: Event | None = None,
) -> None:
    """Archive all changes for point-in-time recovery until `stop` is set.

    Waits indefinitely while the cluster is unavailable. Raises BackupError and RingholdError.
    """
    options = options or FollowOptions()
    if not 1 <= options.lag_s_max <= LAG_S_MAX:
        raise InvalidBackupOptions("--lag-max is from 1s to 1h")
    if not EVERY_S_MIN <= options.every_s <= options.lag_s_max / 2:
        raise InvalidBackupOptions("--every is at least 100ms, and at most half of --lag-max")
    stop = stop or Event()
    archiver = Archiver(client=client, destination=destination, options=options, events=events or BackupEvents())
    frozen_step = 0  # the number of the mode change that has frozen the cluster; 0 while it is not frozen
    switch_ends_at = 0.0
    while not stop.is_set():
        began = time.monotonic()
        try:
            point = archiver.store_point(stop)
        except Stopped:
            return
        if point.frozen_step != frozen_step:
            frozen_step = point.frozen_step
            switch_ends_at = time.monotonic() + SWITCH_S
        every_s = options.every_s
        if frozen_step:
            every_s = min(every_s, MODE_POLL_S if time.monotonic() < switch_ends_at else FROZEN_EVERY_S_MAX)
        while (left_s := began + every_s - time.monotonic()) > 0 and not stop.wait(min(left_s, MODE_POLL_S)):
            if archiver.is_frozen_since(point):
                break


def last_stored(destination: BackupDestination) -> StoredSnapshot | None:
    """The newest stored snapshot that an archiver can continue from, if any. Raises BackupError."""
    has_later_backup = False
    for state in reversed(TimelineReader(destination).timeline.states):
        if state.backup and state.backup.journal:
            return stored_base(destination, state.backup)
        if state.point:
            if not state.bases and not has_later_backup:  # which the next restore point may continue
                raise BackupDamaged(state.problem)
            return stored_point(point_named(destination, state.point.name).read())
        has_later_backup = True
    return None


def stored_point(point: RestorePoint) -> StoredSnapshot:
    return StoredSnapshot(
        cluster_id=point.cluster_id,
        base=point.base,
        base_marker=point.base_marker,
        journal=point.journal,
        point=point.name,
        marker=point.marker,
        created_ms=point.created_ms,
        segments=point.segments,
    )


def stored_base(destination: BackupDestination, base: BackupManifest) -> StoredSnapshot:
    segments = destination.backup(base.id).inventory().segments
    return StoredSnapshot(
        cluster_id=base.origin.cluster_id if base.origin else "",
        base=base.id,
        base_marker=base.marker,
        journal=base.journal,
        point=None,
        marker=base.marker,
        created_ms=base.created_ms,
        segments=[RestorePointSegment(each.clock_ms, each.revision, lasting=0, interval=0) for each in segments],
    )


def is_taken_over(destination: BackupDestination, stored: StoredSnapshot) -> bool:
    """Whether another cluster has made the newest backup, with `--new-cluster`. Later restore points are useless."""
    newest = next((each for each in readable_manifests(destination) if each.origin), None)
    return newest is not None and has_replaced(newest, stored.cluster_id, stored.base)


class Archiver:
    """Stores one restore point after another. Its methods raise BackupError and RingholdError."""

    def __init__(
        self, *, client: Client, destination: BackupDestination, options: FollowOptions, events: BackupEvents
    ) -> None:
        self._client = client
        self._calls = client.admin.backups
        self._destination = destination
        self._options = options
        self._slot = default_slot(destination) if options.slot is None else check_slot_name(options.slot)
        self._events = events
        self._retrier = Retrier(inf, events.note)
        self._stored: StoredSnapshot | None = None
        self._mode_at_start = ClusterMode()
        self._series: SeriesWriter | None = None
        self._series_id = ""
        """The last series that this archiver has begun, even if that series has ended."""
        self._renew_at = inf
        self._is_clock_behind = False
        self._reading = ClockReading(now_ms(), 0, monotonic_ms())
        self._inherited: list[StoredSnapshot] = []
        """The snapshots found since this archiver's last restore point. Their times may be from before a clock step."""

    def is_frozen_since(self, point: RestorePoint) -> bool:
        mode = self._retrier.call(self._calls.mode)
        return mode.kind == ClusterMode.KIND_FROZEN and mode.step != point.frozen_step

    def store_point(self, stop: Event | None = None) -> RestorePoint:
        """Take a restore point and store it durably. If the cluster has lost the changes, a backup is made first."""
        self._check_not_superseded()
        stored = self._stored or self._find_start(lost=None)
        if self._stored is None:
            self._warn_of_shared_slot(stored.journal)
            self._warn_of_late_clock()
        while (point := self._point_after(stored)) is None or not self._can_be_restored(point):
            lost = stored if point is None else stored_point(point)
            self._check_not_superseded()
            stored = self._find_start(lost=lost, stop=stop)
        self._stored = stored_point(point)
        self._retrier.call(self._calls.record_point, point.created_ms, slot=self._slot, journal=point.journal)
        self._events.progress(f"last point {time_text(point.created_ms)}", 0, 0)
        return point

    def _warn_of_shared_slot(self, journal: bytes) -> None:
        """Warn if other backups have used the slot. That is no error: a new destination may replace a lost one."""
        if self._retrier.call(is_slot_of_another, self._client, self._destination, self._slot, journal):
            self._events.note(
                f"warning: the slot {self._slot} was used by other backups. If those are still followed, choose "
                "another --slot: in one slot, each hides the lag of the other"
            )

    def _warn_of_late_clock(self) -> None:
        """Compare the clock with the destination's. Log time stops in an outage, and shows no clock step there."""
        with suppress(DestinationFailed):  # restore points need no date, and their writes report any other fault
            behind_ms = 1000 * self._destination.store.now_s() - now_ms()  # in this order, a delay looks like no step
            if behind_ms > BEHIND_STORE_MS_MAX:
                self._events.note(
                    f"warning: this machine's clock is {behind_ms / 1000:.0f} s behind the clock of "
                    f"{self._destination}. Until you correct it, `restore --at` may include writes that began up to "
                    "that long after the requested time"
                )

    def _can_be_restored(self, point: RestorePoint) -> bool:
        """Check once per series for a lost file, which would spoil all restore points until the next backup."""
        name = RestorePointId.parse(point.name)
        if name.number or point.previous is None:  # not the first of its series, or directly after its base
            return True
        reader = TimelineReader(self._destination)
        reader.list_files([RestorePointId.parse(point.previous).series])
        reader.read_marker(name)
        if problem := reader.timeline.state_of(name).problem:
            self._events.note(f"warning: the restore points can't be restored, so a backup is made: {problem}")
        return not problem

    def _check_not_superseded(self) -> None:
        if self._series_id and (newest := max(series_ids(self._destination), default="")) != self._series_id:
            if newest < self._series_id:  # as if a volume was unmounted
                raise BackupDamaged(f"{self._series_id} has vanished from {self._destination}")
            raise FollowerSuperseded(f"another process follows to {self._destination} now, so this one has stopped")
        if self._stored is not None and is_taken_over(self._destination, self._stored):
            raise FollowerSuperseded(f"another cluster is backed up to {self._destination} now, so this has stopped")

    def _find_start(self, *, lost: StoredSnapshot | None, stop: Event | None = None) -> StoredSnapshot:
        """The snapshot to continue from. An archiver that is being replaced may have stored one after `lost`."""
        call = self._retrier.call
        note = self._events.note
        mode = call(self._calls.mode)
        if mode.kind == ClusterMode.KIND_STANDBY:
            raise WrongMode(NOT_A_STANDBY)
        self._mode_at_start = mode
        self._series = None
        self._destination.check_key_not_forgotten()
        is_unreadable = False
        try:
            stored = self._own_last_stored()
        except (BackupDamaged, WrongBackupKey) as error:
            note(f"warning: the restore points can't be continued, which leaves a gap: {error}")
            stored = None
            is_unreadable = True
        if stored is not None:
            self._inherit(stored)
            if stored != lost:
                note(f"continuing from {time_text(stored.created_ms)}")
                return stored
        if lost is not None or is_unreadable:
            call(end_journals, self._client, self._destination)
        if lost is not None:
            self._pause_after_gap(lost, stop or Event())
        new_cluster = self._options.new_cluster
        # A supervisor restarts the archiver of a cluster that has moved away, which must not displace its successor.
        if new_cluster and mode.kind == ClusterMode.KIND_FROZEN:
            note("warning: this cluster is frozen, so --new-cluster has effect only for `ringhold backup create`")
            new_cluster = False
        base = call(self._make_base, new_cluster=new_cluster)
        if lost is not None:
            note(f"warning: there is a gap from {time_text(lost.created_ms)} to {time_text(base.created_ms)}")
        note(f"continuing from the new backup {base.id}")
        stored = stored_base(self._destination, base)
        self._inherit(stored)  # it may have been resumed
        return stored

    def _inherit(self, stored: StoredSnapshot) -> None:
        """Remember a snapshot with the earliest time that it can have. A late answer would look like a clock step."""
        described: SeriesHead | BackupManifest | None = None
        with suppress(BackupDamaged):  # the restore points can be continued without their head
            if stored.point:
                described = point_named(self._destination, stored.point).series.head()
            else:
                described = self._destination.backup(stored.base).manifest()
        self._inherited.append(stored._replace(created_ms=stored.created_ms - (described.delay_ms if described else 0)))

    def _own_last_stored(self) -> StoredSnapshot | None:
        stored = last_stored(self._destination)
        if stored is None or is_taken_over(self._destination, stored):
            return None
        return stored if stored.cluster_id == self._retrier.call(self._client.admin.topology).cluster_id else None

    def _pause_after_gap(self, lost: StoredSnapshot, stop: Event) -> None:
        """Back off if gaps follow each other. A freeze ends the pause, because writers then wait for the archiver."""
        bases_ms = [each.created_ms for each in readable_manifests(self._destination) if each.journal]
        if not (pause_s := pause_after_gap_s(bases_ms, lost.created_ms)):
            return
        self._events.note(f"warning: one gap follows another, so that waits {pause_s:.0f} s: see `ringhold status`")
        ends_at = time.monotonic() + pause_s
        while time.monotonic() < ends_at and self._retrier.call(self._calls.mode).kind == ClusterMode.KIND_NORMAL:
            if stop.wait(MODE_POLL_S):
                raise Stopped
        self._check_not_superseded()

    def _make_base(self, *, new_cluster: bool) -> BackupManifest:
        while True:
            options = BackupOptions(
                incremental=True,
                chain_max=self._options.chain_max,
                resume=self._has_unfinished_base(),
                bytes_per_s_max=self._options.bytes_per_s_max,
                new_cluster=new_cluster,
                begins_journal=True,
            )
            try:
                base = create_backup(self._client, self._destination, options, self._events)
            except BackupStopped as stopped:
                if stopped.error.reason != Reason.INSTANT_LOST:
                    raise stopped.error from stopped  # `Retrier` repeats it if the fault may pass
                # A scheduled `create --resume` may have finished the backup, and ended its snapshot.
                finished = self._destination.backups()[-1].manifest()
                if finished is None:
                    raise
                base = finished
            except RestoreUnfinished as error:
                problem = str(error).partition("; ")[0]
                raise RestoreUnfinished(f"{problem}; follow it again when that has ended") from error
            if base.journal:  # else a scheduled backup has begun just before the resuming
                return base

    def _has_unfinished_base(self) -> bool:
        newest = next(reversed(self._destination.backups()), None)
        try:
            begun = None if newest is None or newest.manifest() else newest.manifest(BEGUN)
        except BackupDamaged:  # then it can't be resumed
            return False
        return begun is not None and bool(begun.journal)

    def _point_after(self, stored: StoredSnapshot) -> RestorePoint | None:
        """Take and store the restore point after `stored`. None if the journal does not continue from there."""
        series, self._series = self._series, None  # after a failure it may have a part of a restore point
        # First, or an archiver that is restarted for a failing destination would use up the intervals of its journal.
        if series is None or series.is_full:
            series = self._begin_series(stored, series)
        try:
            asked_ms = monotonic_ms()
            taken = self._take_point(stored)
            if continues(taken, stored):
                return self._write_point(series, stored, taken, asked_ms)
            self._events.note("warning: the cluster was rolled back past the last restore point, so a backup is made")
        except RingholdError as error:
            if error.reason != Reason.JOURNAL_LOST:
                raise
            self._events.note(
                "warning: the cluster no longer has the changes since the last restore point, so a backup is made"
            )
        return None

    def _take_point(self, stored: StoredSnapshot) -> BeginInstantResponse:
        lease_s = self._options.lag_s_max
        intervals = [each.interval for each in stored.segments]
        taken = self._retrier.call(self._calls.take_point, stored.journal, intervals, lease_s, timeout=BEGIN_TIMEOUT_S)
        self._renew_at = time.monotonic() + lease_s / 2
        return taken

    def _write_point(
        self, series: SeriesWriter, stored: StoredSnapshot, taken: BeginInstantResponse, asked_ms: float
    ) -> RestorePoint:
        created_ms = self._time_of(taken, stored)
        delay_ms = int(monotonic_ms() - asked_ms)
        is_late = delay_ms > series.head.delay_ms + UNRECORDED_DELAY_MS_MAX
        if any(each.is_standby for each in taken.partitions):
            raise WrongMode(NOT_A_STANDBY)
        witnessed = witnessed_since(taken, stored.marker)
        steps_back = created_ms < stored.created_ms
        if witnessed or steps_back or is_late:  # only a head can tell that to those who lack the key
            if series.points:
                series = self._begin_series(stored, series)
            series.write_head(replace(series.head, witnessed=witnessed, steps_back=steps_back, delay_ms=delay_ms))

        def copy_changes(partition: int) -> None:
            intervals = reversed(range(stored.segments[partition].interval, taken.partitions[partition].interval))
            for record in newest_of_each_key([self._read(stored.journal, partition, each) for each in intervals]):
                series.add(record)

        def tick() -> None:
            self._retrier.report()
            # The first point after a backup of hours may have gigabytes. A point that is not stored renews the lease.
            if time.monotonic() >= self._renew_at:
                self._take_point(stored)

        SegmentWorkers(None).run(copy_changes, range(len(taken.partitions)), tick)
        name = series.end_changes(created_ms)
        point = describe_restore_point(name, stored, taken, round(self._options.every_s * 1000), self._mode_at_start)
        series.write_point(point)
        self._series = series
        return point

    def _time_of(self, taken: BeginInstantResponse, stored: StoredSnapshot) -> int:
        earliest_ms = self._reading.earliest_at(monotonic_ms())  # first, so that a delay here looks like no step
        clock_ms = now_ms()  # after the snapshot, so that `--at` never gives a write that began after its time
        by_log_time_ms = [each.time_at(taken) for each in self._inherited]
        created_ms = time_of_point(clock_ms, [stored.created_ms + 1, earliest_ms, *by_log_time_ms])
        self._inherited.clear()
        self._reading = ClockReading(clock_ms, created_ms, monotonic_ms())
        behind_ms = max(created_ms, stored.created_ms) - clock_ms
        if behind_ms > BEHIND_MS_MAX and not self._is_clock_behind:
            self._events.note(f"warning: this machine's clock is {behind_ms / 1000:.1f} s behind the restore points")
        self._is_clock_behind = behind_ms > BEHIND_MS_MAX
        return created_ms

    def _begin_series(self, stored: StoredSnapshot, ended: SeriesWriter | None) -> SeriesWriter:
        head = SeriesHead(
            cluster_id=stored.cluster_id,
            base=stored.base,
            journal=stored.journal,
            previous=stored.point,
            since=stored.marker,
            witnessed=(),
            key_id=self._destination.key_id,
            before=ended.close() if ended else None,
        )
        series = SeriesWriter(self._destination, head)
        self._series_id = series.id
        return series

    def _read(self, journal: bytes, partition: int, interval: int) -> Iterator[ArchivedRecord]:
        after = b""
        while True:
            pause_work(0)  # so that Ctrl-C does not wait for a long interval
            page = self._retrier.call(self._calls.read_journal, journal, partition, interval, after)
            yield from records_in_page(page)
            if not (after := page.next_after):
                return


def monotonic_ms() -> float:
    return 1000 * time.monotonic()


def continues(taken: BeginInstantResponse, stored: StoredSnapshot) -> bool:
    """Whether `taken` is later than `stored`. After a rollback, an idle partition differs only in its marker."""
    pairs = zip(taken.partitions, stored.segments, strict=True)
    return taken.partitions[0].marker > stored.marker and all(now.revision >= then.revision for now, then in pairs)


def witnessed_since(taken: BeginInstantResponse, marker: int) -> tuple[bytes, ...]:
    """The tags of the snapshots since `marker` that every partition remembers: disk copies may differ in age."""
    everywhere = set.intersection(*({each.tag for each in partition.witnessed} for partition in taken.partitions))
    return tuple(each.tag for each in taken.partitions[0].witnessed if each.marker > marker and each.tag in everywhere)


def describe_restore_point(
    name: str, before: StoredSnapshot, taken: BeginInstantResponse, every_ms: int, mode: ClusterMode
) -> RestorePoint:
    return RestorePoint(
        name=name,
        cluster_id=before.cluster_id,
        base=before.base,
        base_marker=before.base_marker,
        journal=before.journal,
        previous=before.point,
        since=before.marker,
        marker=taken.partitions[0].marker,
        every_ms=every_ms,
        frozen_step=min(each.frozen_step for each in taken.partitions),
        moved_from=moved_from(mode),
        indexes=indexes_at(taken),
        unready=tuple(each.name for each in taken.definitions if each.is_unready),
        access=dataclasses.replace(access_at(taken), has_moved_quotas=has_moved_quotas(mode)),
        segments=tuple(
            RestorePointSegment(each.log_time_ms, each.revision, each.lasting_keys, each.interval)
            for each in taken.partitions
        ),
    )
