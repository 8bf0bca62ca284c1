"""Says what a promotion would do, and reads all files that it needs. It changes nothing in the cluster.

The *target* is the restore point at which the standby will be promoted. A *ticket* names the restore point that has all
writes of a frozen source. *Markers* order restore points. The standby's *position* has the last point applied
completely (`whole`, which is also `exact_point` unless a later one is partly applied) and the last begun (`reached_*`).
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, NamedTuple

from ringhold.core.wire.restore_positions import POSITION_KEY, POSITION_PREFIX, position_in

from ...client import Client
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..contents import ArchivedRecord
from ..creating import now_ms
from ..destination import BackupDestination
from ..errors import (
    BackupDamaged,
    BackupError,
    BackupNotFound,
    InvalidBackupOptions,
    RestoreRefused,
    WrongBackupKey,
    WrongMode,
)
from ..origins import has_replaced
from ..restore_options import RestoreOptions
from ..restored_quotas import own_quotas_text, plan_quotas, present_quotas
from ..retrier import Retrier
from ..workers import BackupEvents
from .copied_access import plan_access
from .listings import TimelineReader
from .modes import StandbyPosition, WholeRestorePoint, position_of
from .moments import LATEST_MS, time_ms_of, time_text
from .restore_points import RestorePoint
from .series import newest_points, point_named
from .spool import Spool
from .standby import Standby
from .states import RestorePointChain, check_is_recent
from .tickets import FreezeTicket

LATE_POINT_MS_MAX = 5_000
"""A backup made before the next restore point was this late has no more writes than any failover loses."""

TICKET_POLL_S = 0.25


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionPlan:
    """The result of `plan_promotion`.

    The cluster would have its source's state as of `point_ms`, which is 0 if the promotion is forced without a complete
    restore point. `age_s` uses this machine's clock. `revived_tokens` maps the ID of each revoked token that would
    become valid again to its user.
    """

    point_ms: int
    age_s: float | None
    was_frozen: bool
    revived_tokens: dict[str, str]
    warnings: tuple[str, ...]


class PromotionTarget(NamedTuple):
    """A restore point, and the changes that lead there. `restores` has the progress records among them."""

    point: RestorePoint
    changes: Spool | RestorePointChain
    restores: dict[bytes, bytes]


def plan_promotion(
    client: Client,
    destination: BackupDestination | None,
    events: BackupEvents | None = None,
    *,
    at: datetime | Literal["latest"] = "latest",
    force: bool = False,
    ticket: str | None = None,
    wait_s: float = 60.0,
) -> PromotionPlan:
    """Return what `promote_standby` would do with these arguments. Raises BackupError and RingholdError."""
    planner = PromotionPlanner(
        client=client, destination=destination, events=events or BackupEvents(), at=at, force=force, ticket=ticket
    )
    standby, target = planner.wait_for_target(wait_s)
    if not force:
        planner.check_no_restore(target)
    return planner.describe(standby, target)


class PromotionPlanner:
    """Chooses and checks the target of a promotion. Its methods raise BackupError and RingholdError."""

    def __init__(
        self,
        *,
        client: Client,
        destination: BackupDestination | None,
        events: BackupEvents,
        at: datetime | Literal["latest"],
        force: bool,
        ticket: str | None,
    ) -> None:
        self.retrier = Retrier(RestoreOptions().retry_for_s, events.note)
        self._client = client
        self._destination = destination
        self._events = events
        self._at_ms = time_ms_of(at)
        self._force = force
        self._ticket = None if ticket is None else FreezeTicket.parse(ticket)
        self._began_ms = now_ms()
        if destination is None and self._at_ms != LATEST_MS:
            raise InvalidBackupOptions("--at needs the destination")
        if destination is not None and force:
            raise InvalidBackupOptions("--force promotes the standby as it is: omit the destination")
        if ticket is not None and (destination is None or self._at_ms != LATEST_MS):
            raise InvalidBackupOptions("--ticket names a restore point in the destination: omit --at and --as-is")

    def standby(self) -> Standby:
        mode = self.retrier.call(self._client.admin.backups.mode)
        position = position_of(mode)
        if position is None or mode.kind == ClusterMode.KIND_FROZEN:
            raise WrongMode("this cluster is not a standby")
        if mode.kind == ClusterMode.KIND_NORMAL:
            as_of = f" as of {time_text(position.whole.created_ms)}" if position.whole else ""
            done = f"this cluster takes writes already: it was promoted{as_of}, and gets no later restore point"
            raise WrongMode("; ".join([done, *position.problems]))
        if self._ticket is not None and not self._ticket.is_from(position.source_id):
            raise RestoreRefused("the ticket belongs to a different cluster than the source of this standby")
        return Standby(
            client=self._client,
            mode=mode,
            position=position,
            retrier=self.retrier,
            options=RestoreOptions(),
            events=self._events,
        )

    def wait_for_target(self, wait_s: float) -> tuple[Standby, PromotionTarget | None]:
        """Find the target. With a ticket it retries, since a mirrored destination gets files late, in any order."""
        if not wait_s >= 0:
            raise InvalidBackupOptions("--wait is at least 0")
        give_up_at = time.monotonic() + wait_s
        while True:
            standby = self.standby()
            try:
                return standby, self.target_for(standby)
            except (BackupNotFound, BackupDamaged) as error:
                if self._ticket is None:
                    raise
                if time.monotonic() >= give_up_at:
                    raise type(error)(f"nothing was changed, because after {wait_s:g} s {error}") from error
            self._events.progress("waiting for the ticket's restore point", 0, 0)
            time.sleep(TICKET_POLL_S)

    def target_for(self, standby: Standby) -> PromotionTarget | None:
        """The target for a standby. None if the standby stays where it is."""
        position, destination = standby.position, self._destination
        if destination is None:
            if position.exact_point is None and not self._force:
                raise RestoreRefused(
                    "the standby has a partly applied restore point: name the destination, or add --force to accept it"
                )
            return None
        if self._ticket is None:
            return self._target_at(standby, destination, self._at_ms)
        newest = next(readable_points(destination, BackupDamaged), None)
        self._check_ticket(newest and check_source(newest, position))
        assert newest is not None
        if self._ticket.earliest_ms_of(newest) < self._began_ms:
            raise BackupNotFound(
                f"{destination} has the ticket's restore point, but none shows that the source is still frozen. That "
                "needs the source and its `ringhold backup follow`. If both run, repeat `freeze` on this machine for a "
                "new ticket, and give a --wait above the lag of the destination. Omit --ticket only if the source is "
                "gone and was never unfrozen"
            )
        # Later restore points of the same freeze have the same writes, and may lack a token that was revoked since.
        with suppress(BackupDamaged):  # their files are still arriving; damage that matters is met again
            return self._target_at(standby, destination, LATEST_MS)
        is_past = position.reached_marker > self._ticket.marker
        return self._target_at(standby, destination, position.reached_ms if is_past else self._ticket.created_ms)

    def _check_ticket(self, point: RestorePoint | WholeRestorePoint | None) -> None:
        if self._ticket is None:
            return
        when = time_text(self._ticket.created_ms)
        # Markers and steps come again in a source that was put back to a copy of its disks.
        if point is None or point.marker < self._ticket.marker or point.created_ms < self._ticket.created_ms:
            raise BackupNotFound(
                f"{self._destination} lacks the ticket's restore point, from {when}: give a longer --wait, or name the "
                "destination that `freeze` has read. Without --ticket, acknowledged writes may be lost"
            )
        if point.frozen_step != self._ticket.frozen_step:
            raise RestoreRefused(f"the source was unfrozen after the ticket from {when}: freeze it again for a new one")

    def _target_at(self, standby: Standby, destination: BackupDestination, last_ms: int) -> PromotionTarget | None:
        """The target up to `last_ms`. A point that the standby has is reapplied, since indexes and users may differ."""
        at_ms, whole = self._at_ms, standby.position.whole
        point = check_source(last_point(destination, last_ms, self._events), standby.position)
        if whole is not None and standby.has(point) and whole.marker > point.marker and whole.created_ms <= at_ms:
            self._check_ticket(whole)
            return None
        self._check_ticket(point)
        is_chosen = at_ms == point.created_ms  # only a point that the user has chosen may undo the standby's records
        if point.created_ms < at_ms < standby.position.reached_ms:
            # A destination that ends before the time, or has a gap there, lacks writes which the standby may have.
            following = TimelineReader(destination).choose(at_ms, only_points=True).following
            is_chosen = bool(following and following.head and following.head.journal == point.journal)
        restores: dict[bytes, bytes] = {}

        def observe(batch: list[ArchivedRecord]) -> None:
            restores.update((each.key, each.value) for each in batch if POSITION_KEY.fullmatch(each.key))

        return PromotionTarget(
            point, standby.read_changes(destination, point, may_go_back=is_chosen, observe=observe), restores
        )

    def check_no_restore(self, unapplied: PromotionTarget | None = None) -> None:
        """Refuse a state in which a restore into the source was unfinished. Its progress record shows that."""
        values: dict[bytes, bytes] = {}
        if unapplied is None or isinstance(unapplied.changes, Spool):
            present = self.retrier.call(lambda: list(self._client.scan(prefix=POSITION_PREFIX)))
            values = {each.key: each.value for each in present}
        if unapplied is not None:
            values |= unapplied.restores
        for key, value in values.items():
            if (restore := position_in(key, value)) is not None and not restore.to_prefix:
                raise RestoreRefused(
                    f"at this restore point the source lacked records, because its restore of {restore.describe()} was "
                    "unfinished: choose another with --at, or promote with --as-is --force and resume that restore"
                )

    def describe(self, standby: Standby, target: PromotionTarget | None) -> PromotionPlan:
        position = standby.position
        point = position.exact_point if target is None else target.point
        was_frozen = bool(point and point.frozen_step)
        warnings = []
        if self._ticket is None and self._at_ms == LATEST_MS:
            lost = "if the source was unfrozen since" if was_frozen else "if the source has acknowledged any"
            warnings.append(f"later writes are lost {lost}. For a planned move, add the --ticket that `freeze` prints")
        elif self._ticket is not None and self._began_ms < self._ticket.clock_ms:
            warnings.append(
                "the clock of this machine is behind the clock that `freeze` used, so an `unfreeze` may have gone "
                "unnoticed: make sure that the source is still frozen"
            )
        if not position.with_users and (target is None or target.point.access.users):
            warnings.append(
                "the users and tokens differ from the source, because `restore --follow` last ran with --no-users"
            )
        if target is not None and (quotas := target.point.access.quotas) is not None:
            planned = plan_quotas(quotas, self.retrier.call(present_quotas, self._client), position.quotas)
            warnings += [own_quotas_text(planned)] if planned.own else []
        elif target is not None or (position.whole and not position.whole.has_quotas and not position.problems):
            warnings.append("the quotas may differ from the source's, because version 0.3.0 did not back them up")
        revived = self._revived_tokens(position, target.point) if target and position.with_users else {}
        warnings += revival_texts(revived)
        return PromotionPlan(
            point_ms=point.created_ms if point else 0,
            age_s=max(0, now_ms() - point.created_ms) / 1000 if point else None,
            was_frozen=was_frozen,
            revived_tokens=revived,
            warnings=tuple(warnings),
        )

    def _revived_tokens(self, position: StandbyPosition, point: RestorePoint) -> dict[str, str]:
        """The tokens of a restore point that were revoked since, in the standby or the source, with their users."""
        present = self.retrier.call(self._client.admin.list_access)
        caller = self.retrier.call(self._client.whoami).user
        copied = plan_access(point.access, present, position.access, caller).copied.tokens
        once_copied = copied if point.marker < position.reached_marker else position.access.tokens
        revoked = once_copied - {each.id for each in present.tokens}
        if self._destination is not None and copied:
            # Damaged restore points may be the reason for going back.
            readable = readable_points(self._destination, BackupDamaged, WrongBackupKey)
            newest = next((each for each in readable if each.cluster_id == point.cluster_id), point)
            revoked |= copied - {each.id for each in newest.access.tokens}
        valid = (each for each in point.access.tokens if not 0 < each.expires_at_ms <= now_ms())
        return {each.id: each.user for each in valid if each.id in copied and each.id in revoked}


def revival_texts(revived_tokens: dict[str, str]) -> list[str]:
    return [
        f"token {token} of {user} was revoked since, and works again after the promotion: end that with "
        f"`ringhold token revoke {token}`"
        for token, user in revived_tokens.items()
    ]


def readable_points(destination: BackupDestination, *passed_over: type[BackupError]) -> Iterator[RestorePoint]:
    """The restore points, the newest first, without those that raise one of the errors `passed_over`."""
    for file in newest_points(destination):
        with suppress(*passed_over):
            yield file.read()


def check_source(point: RestorePoint, position: StandbyPosition) -> RestorePoint:
    """Refuse a restore point of another source. If the source's id is lost, `read_changes` refuses it with advice."""
    if position.source_id not in ("", point.cluster_id):
        raise RestoreRefused(f"{point.name} belongs to a different cluster than the source of this standby")
    return point


def last_point(destination: BackupDestination, at_ms: int, events: BackupEvents | None = None) -> RestorePoint:
    reader = TimelineReader(destination)
    state, _, warnings = reader.choose(at_ms, only_points=True)
    for warning in warnings:
        (events or BackupEvents()).note(f"warning: {warning}")
    assert state.point is not None
    point = point_named(destination, state.point.name).read()
    check_is_recent(point.created_ms, at_ms, every_ms=point.every_ms)
    newest = reader.timeline.backup_after(state, at_ms)
    if newest is None or at_ms == point.created_ms:
        return point
    is_point_overdue = newest.created_ms > point.created_ms + point.every_ms + LATE_POINT_MS_MAX
    if is_point_overdue or has_replaced(newest, point.cluster_id, point.base):
        raise RestoreRefused(
            f"backup {newest.id} is later than the last restore point: restore it into a new cluster, or give up its "
            f"writes with --at {time_text(point.created_ms)}"
        )
    return point
