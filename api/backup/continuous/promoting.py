"""Ends a standby at a whole point, and makes it a normal cluster: `ringhold backup promote`."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from ..._internal.restore_positions import POSITION_PREFIX, position_in
from ...client import Client
from ...errors import Reason, RingholdError
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..destination import BackupDestination
from ..errors import (
    BackupError,
    BackupInterrupted,
    BackupStopped,
    InvalidBackupOptions,
    RestoreRefused,
    WrongMode,
)
from ..origins import has_replaced
from ..patience import PASSING_ERRORS, Patience
from ..restore_options import RestoreOptions
from ..workers import BackupEvents
from .copied_access import note_own_access
from .copied_indexes import digest_of
from .listings import TimelineReader
from .modes import CopiedAccess, next_mode, position_of
from .moments import LATEST_MS, time_ms_of, time_text
from .points import BackupPoint
from .series import point_named
from .standby import Standby

BUILD_POLL_S = 0.2
LATE_POINT_MS_MAX = 5_000
"""A backup that was made before the next point was so late has no more than any failover loses."""

HOW_TO_CONTINUE = "the promotion is unfinished: repeat the command"


@dataclass(frozen=True, slots=True, kw_only=True)
class Promotion:
    """The cluster has the state that its source had at `point_ms`, or 0 if it was forced without a whole point.

    If the source `was_frozen` then, it had acknowledged no later write. `problems` say what is not as in the source.
    """

    point_ms: int
    was_frozen: bool
    problems: tuple[str, ...]


def promote_standby(
    client: Client,
    destination: BackupDestination | None,
    events: BackupEvents | None = None,
    *,
    at: datetime | Literal["latest"] = "latest",
    force: bool = False,
) -> Promotion:
    """Apply the last point up to `at`, and let the cluster take writes. Check `problems` in the result.

    Without a destination, it stays at its last point. With `force` it does so even if it has a part of the next.
    Raises BackupError and RingholdError.
    """
    events = events or BackupEvents()
    at_ms = time_ms_of(at)
    if destination is None and at_ms != LATEST_MS:
        raise InvalidBackupOptions("--at needs the destination")
    if destination is not None and force:
        raise InvalidBackupOptions("--force promotes the standby as it is: omit the destination")
    point = None if destination is None else last_point(destination, at_ms, events)
    patience = Patience(RestoreOptions().retry_for_s, events.note)
    standby = take_over(client, patience, events, point, must_be_whole=point is None and not force)
    try:
        with undone_by_errors(standby):
            if destination is not None and point is not None:
                if point.marker < standby.position.reached_marker:  # it may have got a new point before the takeover
                    point = last_point(destination, at_ms)
                catch_up(standby, destination, point, at_ms)
            if not force:
                patience.call(check_no_restore, client)
        return finish(client, standby, point, patience, events)
    except RingholdError as error:
        raise BackupStopped(error, HOW_TO_CONTINUE) from error
    except KeyboardInterrupt as error:
        raise BackupInterrupted(f"interrupted; {HOW_TO_CONTINUE}") from error


def last_point(destination: BackupDestination, at_ms: int, events: BackupEvents | None = None) -> BackupPoint:
    reader = TimelineReader(destination)
    state, _, warnings = reader.choose(at_ms, only_points=True)
    for warning in warnings:
        (events or BackupEvents()).note(f"warning: {warning}")
    assert state.point is not None
    point = point_named(destination, state.point.name).read()
    newest = reader.timeline.backup_after(state, at_ms)
    if newest is None or at_ms == point.created_ms:
        return point
    is_point_overdue = newest.created_ms > point.created_ms + point.every_ms + LATE_POINT_MS_MAX
    if is_point_overdue or has_replaced(newest, point.cluster_id, point.base):
        raise RestoreRefused(
            f"backup {newest.id} is later than the last point: restore it into a new cluster, or give up its writes "
            f"with --at {time_text(point.created_ms)}"
        )
    return point


def take_over(
    client: Client, patience: Patience, events: BackupEvents, point: BackupPoint | None, *, must_be_whole: bool
) -> Standby:
    """Stop the process that keeps the standby current, wherever it runs."""
    calls = client.admin.backups
    while True:
        mode = patience.call(calls.mode)
        position = position_of(mode)
        if position is None or mode.kind == ClusterMode.KIND_FROZEN:
            raise WrongMode("this cluster is not a standby")
        if mode.kind == ClusterMode.KIND_NORMAL:
            patience.call(calls.change_mode, next_mode(mode, mode.kind))  # that may not have reached all partitions
            as_of = f" as of {time_text(position.whole.created_ms)}" if position.whole else ""
            done = f"this cluster takes writes already: it was promoted{as_of}, and gets no later point"
            raise WrongMode("; ".join([done, *position.problems]))
        if point is not None and point.cluster_id != position.source_id:
            raise RestoreRefused(f"{point.name} is of another cluster than the source of this standby")
        standby = Standby(
            client=client, mode=mode, position=position, patience=patience, options=RestoreOptions(), events=events
        )
        if must_be_whole and (position.whole is None or position.has_later_records):
            raise RestoreRefused(
                "the standby has only a part of a point: name the destination, or add --force to promote it as it is"
            )
        position.is_promoting = True
        try:
            standby.save()
        except RingholdError as error:
            if error.reason != Reason.MODE_CHANGED:
                raise
        else:
            return standby


def catch_up(standby: Standby, destination: BackupDestination, point: BackupPoint, at_ms: int) -> None:
    """A point that the standby has already is applied again, for the indexes and users that may have changed there."""
    whole = standby.position.whole
    if whole is not None and standby.has(point) and whole.marker > point.marker and whole.created_ms <= at_ms:
        return
    is_chosen = at_ms == point.created_ms
    if point.created_ms < at_ms < standby.position.reached_ms:
        # A destination that ends before the time, or has a gap there, lacks writes up to it which the standby may have.
        following = TimelineReader(destination).choose(at_ms, only_points=True).following
        is_chosen = bool(following and following.head and following.head.journal == point.journal)
    standby.apply(point, standby.read_changes(destination, point, may_go_back=is_chosen))


def check_no_restore(client: Client) -> None:
    """A standby also gets the position of a restore into its source."""
    for record in client.scan(prefix=POSITION_PREFIX):
        if (restore := position_in(record.key, record.value)) is not None and not restore.to_prefix:
            raise RestoreRefused(
                f"at this point the source lacked records, because its restore of {restore.describe()} was unfinished: "
                "choose another with --at, or promote with --as-is --force and resume that restore"
            )


@contextmanager
def undone_by_errors(standby: Standby) -> Iterator[None]:
    """After a promotion has failed, `restore --follow` can go on."""
    try:
        yield
    except (BackupError, RingholdError) as error:
        if not isinstance(error, PASSING_ERRORS):  # the cluster has failed for minutes then
            standby.position.is_promoting = False
            with suppress(RingholdError):  # then `restore --follow` asks for the promotion to be repeated
                standby.save()
        if isinstance(error, RingholdError):
            raise
        raise type(error)(f"{error}; the cluster stays a standby, and `restore --follow` has stopped") from error


def finish(
    client: Client, standby: Standby, point: BackupPoint | None, patience: Patience, events: BackupEvents
) -> Promotion:
    position = standby.position
    problems = list(position.problems)
    if position.has_later_records:
        position.whole = None
    whole = position.whole
    if whole is None:
        problems.append("the cluster has no whole point: records may be missing, and transactions incomplete")
    declared = [each for each in patience.call(client.list_indexes) if each.state != "DROPPING"]
    if whole is not None and digest_of(declared) != whole.indexes_digest:
        problems.append("the declared indexes are not those of the source: see `ringhold index list`")
    building = {each.name for each in declared if each.state != "READY"}
    if point is not None and whole is not None and point.name == whole.name:
        if position.with_users:
            patience.call(note_own_access, client, point.access, events.note)
        for index in (each for each in point.indexes if each.name in point.unready):
            began = f"index {index.name!r} was not ready in the source, and is being built"
            events.note(f"warning: {standby.indexes.create(index, wait=False) or began}")
    elif whole is not None:
        problems += [f"index {name!r} was not ready in the source: create it again" for name in whole.unready]
    position.problems = problems
    position.access = CopiedAccess()  # each follower of this cluster will read the mode twice a second
    standby.change_mode(ClusterMode.KIND_NORMAL)
    if building:
        events.note("the cluster takes writes; waiting for its indexes")
    while building:
        time.sleep(BUILD_POLL_S)
        indexes = [each for each in patience.call(client.list_indexes) if each.name in building]
        problems += [f"index {each.name!r} has failed" for each in indexes if each.state == "FAILED"]
        building = {each.name for each in indexes if each.state not in ("READY", "FAILED")}
    return Promotion(
        point_ms=whole.created_ms if whole else 0,
        was_frozen=bool(whole and whole.frozen_step),
        problems=tuple(problems),
    )
