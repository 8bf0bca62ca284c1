"""Freezes a cluster for a planned move, so that it refuses writes, and unfreezes it."""

import time

from ringhold.core.wire.access import rules_message
from ringhold.core.wire.access_requests import access_list_of

from ...client import Client
from ...errors import RingholdError
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..admissibility import check_no_rebuild
from ..creating import now_ms
from ..destination import BackupDestination
from ..errors import BackupError, BackupInterrupted, BackupNotFound, BackupStopped, WrongMode
from ..restored_quotas import present_quotas
from ..workers import BackupEvents
from .copied_indexes import digest_of
from .modes import next_mode
from .moments import time_text
from .restore_points import RestorePoint
from .series import newest_points
from .slots import lacks_slot
from .tickets import FreezeTicket, SourceTime

POLL_S = 0.1
OVERDUE_MS_MAX = 60_000
"""If a restore point is this late, the archiver has probably stopped, and writes would pause in vain."""
SLOT_WAIT_S = 5.0
"""How long to wait for the slot, which an archiver registers just after it has stored its first restore point."""
LEADER_WAIT_S = 10.0

HOW_TO_GO_ON = "the cluster may refuse writes now: freeze it again, or run `ringhold backup unfreeze`"


class FrozenPoint(int):
    """The Unix time of a restore point in ms. Pass its `ticket` to `promote_standby` so that no write is lost."""

    ticket: str = ""


def freeze_cluster(client: Client, destination: BackupDestination, wait_s: float = 60.0) -> FrozenPoint:
    """Make the cluster read-only, and wait until its archiver has stored every acknowledged write.

    The returned restore point also has the current indexes, users and quotas. Raises BackupError and RingholdError.
    """
    mode = mode_unless_standby(client)
    # A repetition keeps the mode's step (its change counter), which proves to a move back that no write came since.
    is_repeated = mode.kind == ClusterMode.KIND_FROZEN
    frozen = mode if is_repeated else next_mode(mode, ClusterMode.KIND_FROZEN)
    cluster_id = client.admin.topology().cluster_id
    last = newest_point_of(cluster_id, destination)
    if now_ms() > last.created_ms + last.every_ms + OVERDUE_MS_MAX:
        raise BackupError(
            f"the last restore point is from {time_text(last.created_ms)}: start `ringhold backup follow` first"
        )
    if not is_repeated:
        check_has_slot(client, cluster_id, destination, min(wait_s, SLOT_WAIT_S))
    check_no_rebuild(client.list_indexes(), b"", BackupError)  # no restore point has the new definition
    source_time = read_source_time(client)
    give_up_at = time.monotonic() + wait_s
    try:
        client.admin.backups.change_mode(frozen)
        while True:
            last = newest_point_of(cluster_id, destination)
            if last.frozen_step == frozen.step and has_present_rules(last, client):
                break
            if time.monotonic() >= give_up_at:
                raise BackupError(f"`ringhold backup follow` has not stored the last restore point within {wait_s:g} s")
            time.sleep(POLL_S)
        check_no_rebuild(client.list_indexes(), b"", BackupError)
        if client.admin.backups.mode().step != frozen.step:
            raise WrongMode("another command has changed the mode of the cluster meanwhile")
    except RingholdError as error:
        raise BackupStopped(error, HOW_TO_GO_ON) from error
    except KeyboardInterrupt as error:
        raise BackupInterrupted(f"interrupted; {HOW_TO_GO_ON}") from error
    except BackupError as error:
        raise type(error)(f"{error}; {HOW_TO_GO_ON}") from error
    point = FrozenPoint(last.created_ms)
    point.ticket = str(FreezeTicket.of(last, source_time))
    return point


def read_source_time(client: Client) -> SourceTime:
    give_up_at = time.monotonic() + LEADER_WAIT_S
    while True:
        clock_ms = now_ms()  # first, so that a slow answer makes no restore point seem later than it is
        for number, partition in enumerate(client.admin.topology().partitions):
            if partition.log_time_ms:  # a distant leader may not answer in time
                return SourceTime(clock_ms, number, partition.log_time_ms)
        if time.monotonic() >= give_up_at:
            raise BackupError("no leader answers, so nothing was changed: see `ringhold status`")
        time.sleep(POLL_S)


def check_has_slot(client: Client, cluster_id: str, destination: BackupDestination, wait_s: float) -> None:
    """Check that the cluster is still followed. After `follow --stop`, the last restore point may be recent."""
    give_up_at = time.monotonic() + wait_s
    while lacks_slot(client, newest_point_of(cluster_id, destination).journal):
        if time.monotonic() >= give_up_at:
            raise BackupNotFound(f"this cluster has no slot for {destination}: start `ringhold backup follow` first")
        time.sleep(POLL_S)


def has_present_rules(point: RestorePoint, client: Client) -> bool:
    """Whether a restore point has the current users, indexes and quotas, which can change in a frozen cluster."""
    indexes = [each for each in client.list_indexes() if each.state != "DROPPING"]
    quotas = point.access.quotas
    return (
        access_list_of(rules_message(point.access)) == client.admin.list_access()
        and (quotas is None or {each.prefix: each.bytes_max for each in quotas} == present_quotas(client))
        and digest_of(point.indexes) == digest_of(indexes)
        and set(point.unready) == {each.name for each in indexes if each.state != "READY"}
    )


def unfreeze_cluster(client: Client, events: BackupEvents | None = None) -> None:
    """Let a frozen cluster accept writes again, invalidating its tickets. Raises WrongMode and RingholdError."""
    client.admin.backups.change_mode(next_mode(mode_unless_standby(client), ClusterMode.KIND_NORMAL))
    (events or BackupEvents()).note(
        "warning: if a `promote` of its standby has begun already, that lacks the writes from now on: stop it, and "
        "check with `ringhold status` that the standby still is one. Use no earlier ticket: a `promote` whose clock "
        "is behind may accept it"
    )


def mode_unless_standby(client: Client) -> ClusterMode:
    mode = client.admin.backups.mode()
    if mode.kind == ClusterMode.KIND_STANDBY:
        raise WrongMode("this cluster is a standby, which only `ringhold backup promote` ends")
    return mode


def newest_point_of(cluster_id: str, destination: BackupDestination) -> RestorePoint:
    newest = next(newest_points(destination), None)
    if newest is None or (point := newest.read()).cluster_id != cluster_id:
        raise BackupNotFound(f"this cluster is not followed to {destination}: start `ringhold backup follow` first")
    return point
