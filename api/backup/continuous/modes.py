"""Reads and builds the cluster mode (normal, frozen or standby) on the client side.

Each change of the mode raises its *step*. A standby also stores its progress there, as a *position* that is opaque to
the nodes. Every partition keeps a *brief* position, which survives the loss of the system group. A *marker* is a number
that orders the source's restore points.
"""

import secrets
from collections.abc import Iterable
from typing import Annotated, Self

import msgspec
from msgspec.structs import replace

from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.restore_positions import TtlMode

from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..contents import TIME_MS_MAX, Amount
from ..errors import RestoreRefused
from .restore_points import PlannedMove, RestorePoint


class WholeRestorePoint(msgspec.Struct, frozen=True):
    """A restore point that a standby has applied completely. `lasting` counts its records without a TTL."""

    name: str
    journal: bytes
    marker: Amount
    created_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    lasting: Amount
    frozen_step: Amount
    indexes_digest: bytes
    unready: tuple[str, ...]
    has_quotas: bool = False
    """Whether the standby has the source's quotas. The restore points of version 0.3.0 have none."""


class CopiedAccess(msgspec.Struct, frozen=True):
    """The names of the users and roles, and the ids of the tokens, that a standby has from its source."""

    users: frozenset[str] = frozenset()
    roles: frozenset[str] = frozenset()
    tokens: frozenset[str] = frozenset()
    spared_tokens: frozenset[str] = frozenset()
    """The tokens of the user who reverses a move. One is in use, so they are reported instead of revoked."""


class StandbyPosition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How far the cluster `cluster_id` has followed the cluster `source_id`. It outlasts the promotion.

    New positions are made only by the methods below. `source_id` is empty if `ringhold recover` has lost it.
    """

    source_id: str
    cluster_id: str
    ttl: TtlMode = "remaining"
    with_users: bool = True
    whole: WholeRestorePoint | None = None
    """The last restore point applied completely. None if the records are unknown, so that all must be compared."""
    has_later_records: bool = False
    """Whether some records come from restore points after `whole`, up to `reached_marker`."""
    reached_marker: Amount = 0
    """The marker of the last restore point begun. It outlasts `whole`, so that no older destination undoes records."""
    reached_ms: Amount = 0
    revision_floor: Amount = 0
    access: CopiedAccess = CopiedAccess()
    has_copied_users: bool = False
    problems: tuple[str, ...] = ()
    """Why the standby's indexes, users or quotas differ from the source's."""
    is_promoting: bool = False
    quotas: frozenset[bytes] = frozenset()
    """The prefixes of the quotas that were copied from the source."""

    @property
    def exact_point(self) -> WholeRestorePoint | None:
        """The restore point whose records the standby has exactly, if any."""
        return None if self.has_later_records else self.whole

    def in_cluster(self, cluster_id: str) -> Self:
        """The position for this cluster id. `ringhold recover` changes the id, and may have lost records."""
        if cluster_id == self.cluster_id:
            return self
        return replace(self, cluster_id=cluster_id, whole=None, revision_floor=0)

    def following(self, source_id: str) -> Self:
        if source_id == self.source_id:
            return self
        return replace(self, source_id=source_id, whole=None, reached_marker=0, reached_ms=0, has_copied_users=False)

    def started_with(self, *, ttl: TtlMode | None, with_users: bool) -> Self:
        return replace(self, ttl=ttl or self.ttl, with_users=with_users)

    def applying(self, point: RestorePoint) -> Self:
        return replace(self, has_later_records=True, reached_marker=point.marker, reached_ms=point.created_ms)

    def with_unknown_records(self) -> Self:
        return replace(self, whole=None)

    def raised_to(self, revision_floor: int) -> Self:
        return replace(self, revision_floor=revision_floor)

    def with_access(self, access: CopiedAccess, *, has_users: bool = False) -> Self:
        return replace(self, access=access, has_copied_users=self.has_copied_users or has_users)

    def with_quotas(self, prefixes: Iterable[bytes]) -> Self:
        return replace(self, quotas=frozenset(prefixes))

    def applied(self, whole: WholeRestorePoint, problems: Iterable[str]) -> Self:
        return replace(self, whole=whole, has_later_records=False, problems=tuple(problems))

    def promoting(self) -> Self:
        return replace(self, is_promoting=True)

    def staying(self) -> Self:
        """The position after a promotion has failed."""
        return replace(self, is_promoting=False)

    def promoted(self, problems: Iterable[str]) -> Self:
        """The position after a promotion. It has no lists, because archivers will read the mode twice a second."""
        lists_dropped = replace(self, access=CopiedAccess(), quotas=frozenset())
        return replace(lists_dropped, whole=self.exact_point, problems=tuple(problems))

    def in_brief(self) -> "StandbyPosition":
        """The fields that must outlast the loss of the system group, so that no older restore point undoes records."""
        return StandbyPosition(
            source_id=self.source_id,
            cluster_id="",
            ttl=self.ttl,
            with_users=self.with_users,
            reached_marker=self.reached_marker,
            reached_ms=self.reached_ms,
            is_promoting=self.is_promoting,
        )


UNKNOWN_POSITION = StandbyPosition(source_id="", cluster_id="")


def position_of(mode: ClusterMode) -> StandbyPosition | None:
    """The position in a mode. None if the cluster has never been a standby. Raises RestoreRefused."""
    if not mode.position:
        return UNKNOWN_POSITION if mode.kind == ClusterMode.KIND_STANDBY else None
    position = decode_position(mode.position)
    if mode.brief_position:  # only after `ringhold recover`, when the full position may be outdated
        return decode_position(mode.brief_position).with_access(position.access).with_quotas(position.quotas)
    return position


def decode_position(encoded: bytes) -> StandbyPosition:
    try:
        return msgspec.msgpack.decode(encoded, type=StandbyPosition)
    except (ValueError, RecursionError) as error:
        raise RestoreRefused(f"another application has made this cluster a standby: {error}") from error


def moved_from(mode: ClusterMode) -> PlannedMove | None:
    """The planned move that has led to this cluster, if any."""
    position = position_of(mode)
    if position is None or position.whole is None or not position.whole.frozen_step:
        return None
    return PlannedMove(position.source_id, position.whole.frozen_step, position.has_copied_users)


def has_moved_quotas(mode: ClusterMode) -> bool:
    """Whether that move has copied the quotas of the old cluster."""
    position = position_of(mode)
    return bool(position and position.whole and position.whole.has_quotas)


def next_mode(present: ClusterMode, kind: "ClusterMode.Kind", position: StandbyPosition | None = None) -> ClusterMode:
    """A mode with the next step. It keeps the present position unless another is given."""
    mode = ClusterMode(
        kind=kind,
        step=present.step + 1,
        position=present.position if position is None else msgspec.msgpack.encode(position),
        point_ms=position.whole.created_ms if position and position.whole else 0,
        request_id=secrets.token_bytes(REQUEST_ID_BYTES),
    )
    if position is not None and kind == ClusterMode.KIND_STANDBY:
        mode.stops_expiry = position.ttl == "remaining"
        mode.brief_position = msgspec.msgpack.encode(position.in_brief())
    elif mode.position:  # it only says that the cluster was promoted
        mode.brief_position = msgspec.msgpack.encode(UNKNOWN_POSITION)
    return mode
