"""The names and the contents of the files of a continuous backup. docs/internals/formats.md specifies them.

A *series* is a directory with a *head* file, restore points, and their change files. A *marker* is a number that orders
the snapshots of one cluster. Every later release must read what this one writes (P14).
"""

import re
from collections.abc import Iterable
from typing import Annotated, NamedTuple

import msgspec

from ringhold.ring.hashing import check_partition_count

from ..contents import (
    CHUNK_DECODER,
    RESTORE_POINT_FILE,
    RESTORE_POINT_NAME,
    SERIES_HEAD,
    TIME_MS_MAX,
    Amount,
    ArchivedAccess,
    ArchivedIndex,
    ArchivedRecord,
    BackupId,
    BackupInventory,
    BackupManifest,
    BackupOrigin,
    BackupSegment,
    RestorePointName,
)
from ..errors import BackupDamaged

OWN_FILE = re.compile(rf"({SERIES_HEAD}|{RESTORE_POINT_FILE.pattern}|[0-9]{{6}}-[0-9]{{6,}}\.changes)(\.new)?")

MERGED_CHUNK = 999_999_999
"""The number of the change file with the net effect of a series up to its restore point."""


class RestorePointId(NamedTuple):
    """The parsed name of a restore point. `chunks` is the number of its change files."""

    series: str
    number: int
    created_ms: int
    chunks: int

    @classmethod
    def parse(cls, name: str) -> "RestorePointId":
        """Parse the name of a restore point. Raises BackupDamaged."""
        found = RESTORE_POINT_NAME.fullmatch(name)
        if found is None:
            raise BackupDamaged(f"{name!r} is not the name of a restore point")
        return cls(found[1], *map(int, found.groups()[1:]))

    @property
    def name(self) -> str:
        return f"{self.series}/{self.number:06}-{self.created_ms:013}-{self.chunks}.point"


def points_among(series_id: str, names: Iterable[str]) -> list[RestorePointId]:
    """The restore points among the file names of a series, the oldest first."""
    return sorted(
        RestorePointId(series_id, *map(int, each.groups())) for each in map(RESTORE_POINT_FILE.fullmatch, names) if each
    )


class SeriesSummary(NamedTuple):
    """The time of the first restore point of a series, and the bytes of the series' files."""

    first_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    size: Amount


class SeriesHead(msgspec.Struct, frozen=True):
    """The header of a series, readable without the key. The fields are those of its first restore point."""

    cluster_id: str
    base: BackupId
    journal: bytes
    previous: RestorePointName | None
    since: Amount
    witnessed: tuple[bytes, ...] | None = None
    """The random tags of the snapshots after `since` that all partitions know. 0.3.0 omits this and later fields."""
    key_id: bytes = b""
    steps_back: bool = False
    """Whether the time of the first restore point is before that of `previous`."""
    before: SeriesSummary | None = None
    """The summary of the series of `previous`, if the same process has written that series."""
    delay_ms: Amount = 0
    """About how much later than its snapshot the time of a restore point may be, because the answer came late."""

    def begins_with(self, backup: BackupManifest) -> bool:
        """Whether the first restore point is known to continue a backup."""
        return (backup.id == self.base and self.previous is None) or backup.instant in (self.witnessed or ())

    def may_contain(self, backup: BackupManifest) -> bool:
        """Whether the marker of a backup lies in this series or after it, if both are of one history."""
        is_of_cluster = backup.origin is not None and backup.origin.cluster_id == self.cluster_id
        return is_of_cluster and self.since <= backup.marker


class RestorePointSegment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A partition at a restore point. It has `lasting` records without a TTL; its journal continues at `interval`."""

    clock_ms: Amount
    revision: Amount
    lasting: Amount
    interval: Amount


class PlannedMove(NamedTuple):
    """The old cluster of a move, the step of its freeze, and whether its users were copied."""

    cluster_id: str
    frozen_step: Amount
    with_users: bool


class RestorePoint(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A restore point, whose files have each record that has changed between the markers `since` and `marker`.

    The `journal` began with the backup `base`, at `base_marker`. `previous` is the restore point at `since`, if any.
    """

    name: RestorePointName
    cluster_id: str
    base: BackupId
    base_marker: Amount
    journal: bytes
    previous: RestorePointName | None
    since: Amount
    marker: Amount
    every_ms: Amount
    """The interval after which the next restore point was due."""
    frozen_step: Amount
    """The step of the mode change that has frozen all partitions, or 0 if they were not all frozen."""
    moved_from: PlannedMove | None
    """The move that has led to this cluster, if any."""
    indexes: tuple[ArchivedIndex, ...]
    unready: tuple[str, ...]
    """The indexes that were being built or had failed."""
    access: ArchivedAccess
    segments: tuple[RestorePointSegment, ...]

    def __post_init__(self) -> None:
        check_partition_count(len(self.segments))
        if self.since >= self.marker:  # so the restore points have no circle
            raise ValueError("the restore point is not later than the one before it")

    @property
    def created_ms(self) -> int:
        """The archiver's time soon after the snapshot."""
        return int(self.name.split("-")[-2])

    def as_inventory(self, base: BackupManifest | None = None) -> BackupInventory:
        """The inventory that a backup of this snapshot would have, without its counts."""
        base = base or BackupManifest(self.base, None, 0, encrypted=False, origin=BackupOrigin(self.cluster_id))
        segments = tuple(BackupSegment(clock_ms=each.clock_ms, revision=each.revision) for each in self.segments)
        unready = tuple(at for at, each in enumerate(self.indexes) if each.name in self.unready)
        manifest = msgspec.structs.replace(base, created_ms=self.created_ms, marker=self.marker, unready=unready)
        return BackupInventory(manifest, self.indexes, self.access, segments)


def changes_name(point: int, number: int) -> str:
    return f"{point:06}-{number:06}.changes"


def decode_changes(name: str, content: bytes) -> list[ArchivedRecord]:
    """The records in a change file. Raises BackupDamaged."""
    try:
        return CHUNK_DECODER.decode(content)
    except (ValueError, RecursionError) as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
