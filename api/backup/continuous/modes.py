"""The mode of a cluster from the side of a client, with the position that a standby keeps in it."""

import secrets
from typing import Annotated

import msgspec

from ..._internal.restore_positions import TtlMode
from ..._internal.wire.commands import REQUEST_ID_BYTES
from ...proto.ringhold.v1.backups_pb2 import ClusterMode
from ..contents import TIME_MS_MAX, Amount
from ..errors import RestoreRefused
from .points import PlannedMove


class WholePoint(msgspec.Struct, frozen=True):
    """A point that a standby has received whole. See BackupPoint; `lasting` is the sum of its segments."""

    name: str
    journal: bytes
    marker: Amount
    created_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    lasting: Amount
    frozen_step: Amount
    indexes_digest: bytes
    unready: tuple[str, ...]


class CopiedAccess(msgspec.Struct, frozen=True):
    """The names of the users and roles, and the ids of the tokens, that a standby has from its source."""

    users: frozenset[str] = frozenset()
    roles: frozenset[str] = frozenset()
    tokens: frozenset[str] = frozenset()
    spared_tokens: frozenset[str] = frozenset()
    """Those of the user who goes back. One of them is in use, so they are only reported if the source lacks them."""


class StandbyPosition(msgspec.Struct, kw_only=True):
    """How far the cluster `cluster_id` has followed the cluster `source_id`. It outlasts the promotion."""

    source_id: str
    cluster_id: str
    ttl: TtlMode = "remaining"
    with_users: bool = True
    whole: WholePoint | None = None
    """None if nothing is known of its records, so that all must be compared."""
    has_later_records: bool = False
    """Whether some records are those of later points than `whole`, up to `reached_marker`."""
    reached_marker: Amount = 0
    """That of the last point that it has begun. It outlasts `whole`, so that no earlier destination undoes records."""
    reached_ms: Amount = 0
    revision_floor: Amount = 0
    access: CopiedAccess = CopiedAccess()
    has_copied_users: bool = False
    problems: list[str] = []
    """Why its indexes or users are not those of the source."""
    is_promoting: bool = False


def position_of(mode: ClusterMode) -> StandbyPosition | None:
    """None if the cluster has never been a standby. Raises RestoreRefused."""
    try:
        return msgspec.msgpack.decode(mode.position, type=StandbyPosition) if mode.position else None
    except (ValueError, RecursionError) as error:
        raise RestoreRefused(f"another program has made this cluster a standby: {error}") from error


def moved_from(mode: ClusterMode) -> PlannedMove | None:
    """See `BackupPoint.moved_from`."""
    position = position_of(mode)
    if position is None or position.whole is None or not position.whole.frozen_step:
        return None
    return PlannedMove(position.source_id, position.whole.frozen_step, position.has_copied_users)


def next_mode(present: ClusterMode, kind: "ClusterMode.Kind", position: StandbyPosition | None = None) -> ClusterMode:
    """Without a position, the present one stays."""
    return ClusterMode(
        kind=kind,
        step=present.step + 1,
        position=present.position if position is None else msgspec.msgpack.encode(position),
        point_ms=position.whole.created_ms if position and position.whole else 0,
        request_id=secrets.token_bytes(REQUEST_ID_BYTES),
    )
