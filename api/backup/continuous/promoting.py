"""Makes a standby a normal cluster, at a completely applied restore point: `ringhold backup promote`.

1. Plan: choose the *target* restore point and read its files, while `restore --follow` may still run.
2. Take over: save the standby's position as promoting. That raises the mode's *step*, which stops other processes.
3. Apply the target. If that fails, the position is saved as no longer promoting, and the cluster stays a standby.
4. Finish: change the mode to normal, and wait for the indexes.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from ...client import Client
from ...errors import Reason, RingholdError
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..destination import BackupDestination
from ..errors import (
    BackupError,
    BackupInterrupted,
    BackupStopped,
)
from ..retrier import PASSING_ERRORS, Retrier
from ..workers import BackupEvents
from .copied_access import note_own_access
from .copied_indexes import digest_of
from .modes import next_mode
from .promotion_plans import PromotionPlanner, revival_texts
from .restore_points import RestorePoint
from .standby import Standby

BUILD_POLL_S = 0.2

HOW_TO_CONTINUE = "the promotion is unfinished: repeat the command"


@dataclass(frozen=True, slots=True, kw_only=True)
class Promotion:
    """The result of `promote_standby`.

    The cluster has its source's state as of `point_ms`, which is 0 if the promotion was forced without a complete
    restore point. If the source `was_frozen` then, it had acknowledged no later write. `problems` describes any
    differences from the source.
    """

    point_ms: int
    was_frozen: bool
    problems: tuple[str, ...]


class PromotionIncomplete(BackupError):
    """The cluster is promoted and takes writes, but differs from its source. `promotion.problems` says how."""

    def __init__(self, promotion: Promotion) -> None:
        super().__init__(promotion)
        self.promotion = promotion

    def __str__(self) -> str:
        return f"the cluster takes writes, but is incompletely promoted: {'; '.join(self.promotion.problems)}"


def promote_standby(
    client: Client,
    destination: BackupDestination | None,
    events: BackupEvents | None = None,
    *,
    at: datetime | Literal["latest"] = "latest",
    force: bool = False,
    ticket: str | None = None,
    wait_s: float = 60.0,
) -> Promotion:
    """Apply the last restore point up to `at`, and enable writes.

    With a `ticket` from `freeze_cluster`, waits up to `wait_s` for that restore point and for a new one that shows the
    source still frozen, and otherwise changes nothing. Without a destination, the standby is promoted as it is, which
    needs `force` if a restore point is partly applied. `events` receives the warnings from `plan_promotion`. Raises
    PromotionIncomplete if the promoted cluster has problems, other BackupErrors, and RingholdError.
    """
    events = events or BackupEvents()
    planner = PromotionPlanner(client=client, destination=destination, events=events, at=at, force=force, ticket=ticket)
    retrier = planner.retrier
    complete_earlier_promotion(client, retrier)
    planned, target = planner.wait_for_target(wait_s)
    standby = take_over(planner, must_be_whole=destination is None and not force)
    try:
        with given_up_on_error(standby):
            # The takeover has added one step. Any other means that `restore --follow` has gone on since the plan.
            if standby.mode.step != planned.mode.step + 1:
                target = planner.target_for(standby)
            plan = planner.describe(standby, target)
            for warning in plan.warnings:
                events.note(f"warning: {warning}")
            if target is not None:
                standby.apply(target.point, target.changes)
            if not force:
                planner.check_no_restore()
        revivals = revival_texts(plan.revived_tokens)
        promotion = finish(client, standby, target.point if target else None, revivals, retrier, events)
    except RingholdError as error:
        raise BackupStopped(error, HOW_TO_CONTINUE) from error
    except KeyboardInterrupt as error:
        raise BackupInterrupted(f"interrupted; {HOW_TO_CONTINUE}") from error
    if promotion.problems:
        raise PromotionIncomplete(promotion)
    return promotion


def complete_earlier_promotion(client: Client, retrier: Retrier) -> None:
    """Send the mode of an earlier promotion again. If that was interrupted, some partitions may lack it."""
    calls = client.admin.backups
    mode = retrier.call(calls.mode)
    if mode.kind == ClusterMode.KIND_NORMAL and mode.position:
        retrier.call(calls.change_mode, next_mode(mode, mode.kind))


def take_over(planner: PromotionPlanner, *, must_be_whole: bool) -> Standby:
    """Stop the process that keeps the standby current, wherever it runs. Retries if that saves its position first."""
    while True:
        standby = planner.standby()
        if must_be_whole:  # nobody could finish a restore point that it has begun since the plan
            planner.target_for(standby)  # raises RestoreRefused if a restore point is partly applied
        standby.position = standby.position.promoting()
        try:
            standby.save()
        except RingholdError as error:
            if error.reason != Reason.MODE_CHANGED:
                raise
        else:
            return standby


@contextmanager
def given_up_on_error(standby: Standby) -> Iterator[None]:
    """Mark the promotion as given up if the block fails, so that `restore --follow` can be started again."""
    try:
        yield
    except (BackupError, RingholdError) as error:
        if not isinstance(error, PASSING_ERRORS):  # those were retried for minutes, so a save would fail too
            standby.position = standby.position.staying()  # clears `is_promoting`
            with suppress(RingholdError):  # then `restore --follow` asks for the promotion to be repeated
                standby.save()
        if isinstance(error, RingholdError):
            raise
        raise type(error)(f"{error}; the cluster stays a standby, and `restore --follow` has stopped") from error


def finish(
    client: Client,
    standby: Standby,
    point: RestorePoint | None,
    revivals: list[str],
    retrier: Retrier,
    events: BackupEvents,
) -> Promotion:
    """Make the standby writable, wait for its indexes, and report how it differs from the source."""
    position = standby.position
    problems = list(position.problems)
    exact = position.exact_point
    if exact is None:
        problems.append(
            "the cluster has no complete restore point: records may be missing, and transactions incomplete"
        )
    declared = [each for each in retrier.call(client.list_indexes) if each.state != "DROPPING"]
    if exact is not None and digest_of(declared) != exact.indexes_digest:
        problems.append("the declared indexes differ from the source: see `ringhold index list`")
    building = {each.name for each in declared if each.state != "READY"}
    if point is not None and exact is not None and point.name == exact.name:
        if position.with_users:
            retrier.call(note_own_access, client, point.access, events.note)
        for index in (each for each in point.indexes if each.name in point.unready):
            began = f"index {index.name!r} was not ready in the source, and is being built"
            events.note(f"warning: {standby.indexes.create(index, wait=False) or began}")
    elif exact is not None:
        problems += [f"index {name!r} was not ready in the source: create it again" for name in exact.unready]
    standby.position = position.promoted(problems)
    standby.change_mode(ClusterMode.KIND_NORMAL)
    if building:
        events.note("the cluster takes writes; waiting for its indexes")
    while building:
        time.sleep(BUILD_POLL_S)
        indexes = [each for each in retrier.call(client.list_indexes) if each.name in building]
        problems += [f"index {each.name!r} has failed" for each in indexes if each.state == "FAILED"]
        building = {each.name for each in indexes if each.state not in ("READY", "FAILED")}
    return Promotion(
        point_ms=exact.created_ms if exact else 0,
        was_frozen=bool(exact and exact.frozen_step),
        problems=(*problems, *revivals),
    )
