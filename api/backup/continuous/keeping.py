"""Makes a cluster a standby, and keeps it current: `ringhold backup restore --follow`."""

import time
from math import inf
from threading import Event

from ...client import Client
from ...errors import Reason, RingholdError
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..contents import BEGUN
from ..destination import BackupDestination
from ..errors import BackupNotFound, InvalidBackupOptions, RestoreRefused, RestoreSuperseded, WrongMode
from ..restore_options import RestoreOptions, check_options
from ..restored_access import missing_access
from ..restored_quotas import present_quotas
from ..retrier import Retrier
from ..saved_positions import Span, has_records
from ..snapshots import BEGIN_TIMEOUT_S
from ..stores import DirectoryStore
from ..workers import BackupEvents
from .copied_access import all_as_copied, note_own_access
from .modes import StandbyPosition, next_mode, position_of
from .moments import time_text
from .restore_points import PlannedMove, RestorePoint
from .series import newest_point_after, newest_points
from .standby import Standby

POLL_S = 1.0
"""Each poll costs one listing of the destination."""

MODE_POLL_S = 0.1

TAKEN_OVER = (Reason.MODE_CHANGED, Reason.READ_ONLY)
NOT_EMPTY = "the cluster is not empty. To replace all its records, add --overwrite"


def keep_standby(
    client: Client,
    destination: BackupDestination,
    options: RestoreOptions | None = None,
    events: BackupEvents | None = None,
    stop: Event | None = None,
) -> None:
    """Apply each new restore point to the cluster until it is promoted or `stop` is set.

    It stays a standby until it is promoted. Outages are waited out indefinitely. Raises BackupError and RingholdError.
    """
    options = options or RestoreOptions()
    events = events or BackupEvents()
    stop = stop or Event()
    check_options(options)
    if options.backup_id or options.at or options.key or options.prefix or options.to_prefix or options.only_missing:
        raise InvalidBackupOptions(
            "--follow copies all records: omit --id, --at, --key, the prefixes and --only-missing"
        )
    retrier = Retrier(inf, events.note)
    point = first_point(destination, events, stop)
    try:
        standby = begin_standby(client, destination, point, retrier, options, events)
        events.note(f"the standby has the state of {time_text(point.created_ms)}, and follows {destination}")
        while not stop.is_set() and is_still_in_charge(client, standby, retrier, stop):
            if (newest := newest_point_after(destination, point.name)) is None:
                # A local directory is cheap to list, so it is polled at least four times per restore point.
                stop.wait(
                    min(POLL_S, point.every_ms / 4000) if isinstance(destination.store, DirectoryStore) else POLL_S
                )
            elif not standby.has(point := newest.read()):
                standby.apply(point, standby.read_changes(destination, point))
    except RingholdError as error:
        if error.reason not in TAKEN_OVER:
            raise
    if not stop.is_set():
        position = position_of(retrier.call(client.admin.backups.mode))
        if position is None or not position.is_promoting:
            raise RestoreSuperseded("another command has taken over the standby, so this one has stopped")
        events.note("`ringhold backup promote` has taken over the standby")


def is_still_in_charge(client: Client, standby: Standby, retrier: Retrier, stop: Event) -> bool:
    """Whether no other process has changed the mode. It first waits while a backup or an export takes its snapshot."""
    give_up_at = time.monotonic() + BEGIN_TIMEOUT_S
    while (state := retrier.call(client.admin.backups.state)).mode.step == standby.mode.step:
        if not state.is_whole_point_awaited or time.monotonic() >= give_up_at or stop.wait(MODE_POLL_S):
            return True
    return False


def first_point(destination: BackupDestination, events: BackupEvents, stop: Event) -> RestorePoint:
    """The newest restore point. Waits for an archiver that is still making its first backup."""
    if next(newest_points(destination), None) is None:
        manifests = (each.manifest(BEGUN) or each.manifest() for each in destination.backups()[-1:])
        if any(each and each.journal for each in manifests):
            events.note(f"waiting for the first restore point of `ringhold backup follow {destination}`")
            while not stop.wait(POLL_S) and next(newest_points(destination), None) is None:
                pass
    if (newest := next(newest_points(destination), None)) is None:
        raise BackupNotFound(
            f"{destination} has no restore point yet: run `ringhold backup follow` for the source first"
        )
    return newest.read()


def begin_standby(
    client: Client,
    destination: BackupDestination,
    point: RestorePoint,
    retrier: Retrier,
    options: RestoreOptions,
    events: BackupEvents,
) -> Standby:
    """Check the cluster and the files, take the cluster over, and bring it to the restore point."""
    call = retrier.call
    mode = call(client.admin.backups.mode)
    cluster_id = call(client.admin.topology).cluster_id
    if cluster_id == point.cluster_id:
        raise RestoreRefused(f"this cluster is the source of {destination}: name the standby with --endpoints")
    is_new = mode.kind != ClusterMode.KIND_STANDBY
    move = move_to_reverse(cluster_id, mode, point)
    position = position_to_continue(mode, point, options, goes_back=move is not None)
    if is_new and not options.overwrite and call(has_records, client, Span()):
        raise RestoreRefused(NOT_EMPTY)
    if is_new:
        position = call(initial_position, client, position, point, move, options, events)
    with_users = options.with_users is not False
    gains_users = with_users and not position.with_users
    if gains_users:
        events.note("warning: the last run had --no-users and this one has not, so the users are copied from now on")
    position = position.started_with(ttl=options.ttl, with_users=with_users)
    note_if_ttls_run(position, events)
    standby = Standby(client=client, mode=mode, position=position, retrier=retrier, options=options, events=events)
    is_repeated = gains_users and point.marker == position.reached_marker
    changes = None if standby.has(point) and not is_repeated else standby.read_changes(destination, point)
    try:
        standby.change_mode(ClusterMode.KIND_STANDBY)
    except RingholdError as error:
        if error.reason != Reason.MODE_CHANGED:
            raise
        raise RestoreRefused("another command is changing this cluster, such as a second `restore --follow`") from error
    if is_new and not options.overwrite and call(has_records, client, Span()):  # a client has written during the checks
        as_before = next_mode(standby.mode, mode.kind)
        as_before.position, as_before.brief_position = mode.position, next_mode(mode, mode.kind).brief_position
        call(client.admin.backups.change_mode, as_before)
        raise RestoreRefused(NOT_EMPTY)
    if changes is not None:
        standby.apply(point, changes)
    return standby


def initial_position(
    client: Client,
    position: StandbyPosition,
    point: RestorePoint,
    move: PlannedMove | None,
    options: RestoreOptions,
    events: BackupEvents,
) -> StandbyPosition:
    """The position of a new standby. Its users and quotas count as its own, unless a move gave them to its source."""
    if move is not None and point.access.has_moved_quotas:
        position = position.with_quotas(present_quotas(client))
    if options.with_users is not False:
        caller = client.whoami().user
        if move and move.with_users and caller and point.access.users:
            return position.with_access(all_as_copied(client.admin.list_access(), caller))
        missing_access(client, point.access, caller)  # raises RestoreRefused if the users can't be added
        note_own_access(client, point.access, events.note)
    return position


def note_if_ttls_run(position: StandbyPosition, events: BackupEvents) -> None:
    if position.ttl == "elapsed":
        events.note("warning: with --ttl elapsed, a record can expire in the standby before its renewal arrives")


def move_to_reverse(cluster_id: str, mode: ClusterMode, point: RestorePoint) -> PlannedMove | None:
    """The move from this cluster to the source, if this one has been frozen since. The source then has all writes."""
    move = point.moved_from
    if move is None or mode.kind != ClusterMode.KIND_FROZEN:
        return None
    return move if (move.cluster_id, move.frozen_step) == (cluster_id, mode.step) else None


def position_to_continue(
    mode: ClusterMode, point: RestorePoint, options: RestoreOptions, *, goes_back: bool
) -> StandbyPosition:
    """The position to start from. A restart after a promotion is refused, even with --overwrite."""
    position = position_of(mode)
    if position is not None and mode.kind != ClusterMode.KIND_STANDBY and not goes_back:
        raise WrongMode(
            "this cluster was promoted, and may have writes that the restore points lack: start a new standby"
        )
    if position is None or mode.kind != ClusterMode.KIND_STANDBY:
        position = StandbyPosition(source_id=point.cluster_id, cluster_id="")
    if position.is_promoting:
        raise WrongMode("this standby is being promoted: if that was interrupted, repeat `ringhold backup promote`")
    return position.following(point.cluster_id) if options.overwrite else position
