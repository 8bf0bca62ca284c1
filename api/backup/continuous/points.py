"""The names and the contents of the files of a continuous backup. docs/reference/backup-format.md specifies them.

Every later release must read what this one writes (P14).
"""

import re
from typing import Annotated, NamedTuple

import msgspec

from ....ring.hashing import check_partition_count
from ..._internal.access_rules import AccessRules
from ..contents import (
    BACKUP_ID,
    CHUNK_DECODER,
    SERIES_HEAD,
    Amount,
    ArchivedIndex,
    ArchivedRecord,
    BackupId,
    BackupInventory,
    BackupManifest,
    BackupOrigin,
    BackupSegment,
)
from ..errors import BackupDamaged

SERIES_PREFIX = "points-"
SERIES_ID = re.compile(SERIES_PREFIX + BACKUP_ID.pattern)

POINT_FILE = re.compile(r"([0-9]{6})-([0-9]{13})-([0-9]{1,9})\.point")
"""Its number in the series, its time, and the number of its files of changes. So a listing needs no key."""

POINT_NAME = re.compile(f"({SERIES_ID.pattern})/{POINT_FILE.pattern}")
OWN_FILE = re.compile(rf"({SERIES_HEAD}|{POINT_FILE.pattern}|[0-9]{{6}}-[0-9]{{6,}}\.changes)(\.new)?")

PointName = Annotated[str, msgspec.Meta(pattern=rf"\A{POINT_NAME.pattern}\Z")]


class SeriesHead(msgspec.Struct, frozen=True):
    """What can be known of a series without the key. The fields are those of its first point."""

    cluster_id: str
    base: BackupId
    journal: bytes
    previous: PointName | None
    since: Amount


class PointSegment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """As BackupSegment. It has `lasting` records without a TTL, and its journal continues with `interval`."""

    clock_ms: Amount
    revision: Amount
    lasting: Amount
    interval: Amount


class PlannedMove(NamedTuple):
    """The old cluster of a move, the step of its freeze, and whether its users were copied."""

    cluster_id: str
    frozen_step: Amount
    with_users: bool


class BackupPoint(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An instant, whose files have each record that has changed between the markers `since` and `marker`.

    The `journal` began with the backup `base`, at `base_marker`. `previous` is the point at `since`, if that is one.
    """

    name: PointName
    cluster_id: str
    base: BackupId
    base_marker: Amount
    journal: bytes
    previous: PointName | None
    since: Amount
    marker: Amount
    every_ms: Amount
    """When the next point was due."""
    frozen_step: Amount
    """Unless 0, all partitions were frozen, by the change of the mode with this step."""
    moved_from: PlannedMove | None
    """The move that has led to this cluster, if any."""
    indexes: tuple[ArchivedIndex, ...]
    unready: tuple[str, ...]
    """The indexes that were being built or had failed."""
    access: AccessRules
    segments: tuple[PointSegment, ...]

    def __post_init__(self) -> None:
        check_partition_count(len(self.segments))
        if self.since >= self.marker:  # so the points have no circle
            raise ValueError("the point is not later than the one before it")

    @property
    def created_ms(self) -> int:
        """Soon after the instant, by the clock of the follower."""
        return int(self.name.split("-")[-2])

    def as_inventory(self, base: BackupManifest | None = None) -> BackupInventory:
        """What a backup of this instant would have, without its counts."""
        base = base or BackupManifest(self.base, None, 0, encrypted=False, origin=BackupOrigin(self.cluster_id))
        segments = tuple(BackupSegment(clock_ms=each.clock_ms, revision=each.revision) for each in self.segments)
        manifest = msgspec.structs.replace(base, created_ms=self.created_ms, marker=self.marker)
        return BackupInventory(manifest, self.indexes, self.access, segments)


def changes_name(point: int, number: int) -> str:
    return f"{point:06}-{number:06}.changes"


def decode_changes(name: str, content: bytes) -> list[ArchivedRecord]:
    """Raises BackupDamaged."""
    try:
        return CHUNK_DECODER.decode(content)
    except (ValueError, RecursionError) as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
