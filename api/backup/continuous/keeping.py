"""Makes a cluster a standby, and keeps it current: `ringhold backup restore --follow`."""

from math import inf
from threading import Event

from ...client import Client
from ...errors import Reason, RingholdError
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..destination import BackupDestination
from ..errors import BackupNotFound, InvalidBackupOptions, RestoreRefused, RestoreSuperseded, WrongMode
from ..patience import Patience
from ..restore_options import RestoreOptions, check_options
from ..restored_access import missing_access
from ..saved_positions import has_records
from ..stores import FolderStore
from ..workers import BackupEvents
from .copied_access import all_as_copied, note_own_access
from .modes import StandbyPosition, next_mode, position_of
from .moments import time_text
from .points import BackupPoint, PlannedMove
from .series import PointFile, newest_point_after, newest_points
from .standby import Standby

POLL_S = 1.0
"""Each poll costs one listing of the destination."""

TAKEN_OVER = (Reason.MODE_CHANGED, Reason.READ_ONLY)
NOT_EMPTY = "the cluster is not empty. To replace all its records, add --overwrite"


def keep_standby(
    client: Client,
    destination: BackupDestination,
    options: RestoreOptions | None = None,
    events: BackupEvents | None = None,
    stop: Event | None = None,
) -> None:
    """Apply each new point to the cluster, until it is promoted or `stop` is set. It stays a standby until promoted.

    It waits for a cluster with a fault, however long. Raises BackupError and RingholdError.
    """
    options = options or RestoreOptions()
    events = events or BackupEvents()
    stop = stop or Event()
    check_options(options)
    if options.backup_id or options.at or options.prefix or options.to_prefix or options.only_missing:
        raise InvalidBackupOptions("--follow copies all records: omit --id, --at, the prefixes and --only-missing")
    patience = Patience(inf, events.note)
    point = newest_point(destination).read()
    try:
        standby = begin_standby(client, destination, point, patience, options, events)
        events.note(f"the standby has the state of {time_text(point.created_ms)}, and follows {destination}")
        while not stop.is_set() and patience.call(client.admin.backups.mode).step == standby.mode.step:
            if (newest := newest_point_after(destination, point.name)) is None:
                stop.wait(min(POLL_S, point.every_ms / 4000) if isinstance(destination.store, FolderStore) else POLL_S)
            elif not standby.has(point := newest.read()):
                standby.apply(point, standby.read_changes(destination, point))
    except RingholdError as error:
        if error.reason not in TAKEN_OVER:
            raise
    if not stop.is_set():
        position = position_of(patience.call(client.admin.backups.mode))
        if position is None or not position.is_promoting:
            raise RestoreSuperseded("another command has taken over the standby, so this one has stopped")
        events.note("`ringhold backup promote` has taken over the standby")


def newest_point(destination: BackupDestination) -> PointFile:
    newest = next(newest_points(destination), None)
    if newest is None:
        raise BackupNotFound(f"{destination} has no point yet: run `ringhold backup follow` for the source first")
    return newest


def begin_standby(
    client: Client,
    destination: BackupDestination,
    point: BackupPoint,
    patience: Patience,
    options: RestoreOptions,
    events: BackupEvents,
) -> Standby:
    """Check the cluster and the files, take the cluster over, and bring it to the point."""
    call = patience.call
    mode = call(client.admin.backups.mode)
    cluster_id = call(client.admin.topology).cluster_id
    if cluster_id == point.cluster_id:
        raise RestoreRefused(f"this cluster is the source of {destination}: name the standby with --endpoints")
    is_new = mode.kind != ClusterMode.KIND_STANDBY
    move = move_to_reverse(cluster_id, mode, point)
    position = position_to_continue(mode, point, options, goes_back=move is not None)
    if is_new and not options.overwrite and call(has_records, client, b""):
        raise RestoreRefused(NOT_EMPTY)
    if is_new and options.with_users:
        caller = call(client.whoami).user
        if move and move.with_users and caller and point.access.users:
            position.access = all_as_copied(call(client.admin.list_access), caller)
        else:
            call(missing_access, client, point.access, caller)
            call(note_own_access, client, point.access, events.note)
    standby = Standby(client=client, mode=mode, position=position, patience=patience, options=options, events=events)
    changes = None if standby.has(point) else standby.read_changes(destination, point)
    try:
        standby.change_mode(ClusterMode.KIND_STANDBY)
    except RingholdError as error:
        if error.reason != Reason.MODE_CHANGED:
            raise
        raise RestoreRefused("another command is changing this cluster, such as a second `restore --follow`") from error
    if is_new and not options.overwrite and call(has_records, client, b""):  # a client has written during the checks
        as_before = next_mode(standby.mode, mode.kind)
        as_before.position = mode.position
        call(client.admin.backups.change_mode, as_before)
        raise RestoreRefused(NOT_EMPTY)
    if changes is not None:
        standby.apply(point, changes)
    return standby


def move_to_reverse(cluster_id: str, mode: ClusterMode, point: BackupPoint) -> PlannedMove | None:
    """The move to the source of a point, if the cluster has been frozen ever since. Then that has all its writes."""
    move = point.moved_from
    if move is None or mode.kind != ClusterMode.KIND_FROZEN:
        return None
    return move if (move.cluster_id, move.frozen_step) == (cluster_id, mode.step) else None


def position_to_continue(
    mode: ClusterMode, point: BackupPoint, options: RestoreOptions, *, goes_back: bool
) -> StandbyPosition:
    """A supervisor may start the command again after a promotion, with --overwrite. That must not undo it."""
    position = position_of(mode)
    if position is not None and mode.kind != ClusterMode.KIND_STANDBY and not goes_back:
        raise WrongMode("this cluster was promoted, and may have writes that the points lack: start a new standby")
    if position is None or mode.kind != ClusterMode.KIND_STANDBY:
        position = StandbyPosition(source_id=point.cluster_id, cluster_id="")
    if position.is_promoting:
        raise WrongMode("this standby is being promoted: if that was interrupted, repeat `ringhold backup promote`")
    if options.overwrite and position.source_id != point.cluster_id:
        position.source_id = point.cluster_id
        position.whole = None
        position.reached_marker = 0
        position.has_copied_users = False
    position.ttl = options.ttl or position.ttl
    position.with_users = options.with_users and position.with_users
    return position
