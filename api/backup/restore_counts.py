"""What a restore has done, as the result of `run_restore` or in its error."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from .contents import BackupManifest
from .errors import BackupError


class _Items(NamedTuple):
    """Programs unpack these, so there can never be more of them."""

    manifest: BackupManifest
    records: int
    renumbered: int
    kept: int
    rejected: int
    indexes: int
    users: int


class RestoreCounts(_Items):
    """Of the `records`, those `renumbered` have a higher version, because the cluster may have used theirs before.

    Not among them are those whose key `kept` a record of the cluster, those that had `expired`, and those that a
    declared index has `rejected`. At least `vanished` of them were deleted again before the end of the restore.

    As in `os.stat_result`, the attributes below are no items of the tuple.
    """

    with_ttl: int = 0
    expired: int = 0
    vanished: int = 0
    failed_indexes: Mapping[str, str] = MappingProxyType({})
    """The names of the indexes that are not as they were, each with a sentence that says why."""

    @property
    def is_complete(self) -> bool:
        """Whether every record is there, and every index is as it was (P20)."""
        return not (self.rejected or self.vanished or self.failed_indexes)


class RestoreIncomplete(BackupError):
    """A restore has reached its end, but records have vanished or an index is not as it was. `counts` says more."""

    def __init__(self, counts: RestoreCounts) -> None:
        super().__init__(counts)
        self.counts = counts

    def __str__(self) -> str:
        problems = list(self.counts.failed_indexes.values())
        if self.counts.vanished:
            problems.append(f"somebody has deleted {self.counts.vanished} of its records meanwhile")
        return f"backup {self.counts.manifest.id} is incompletely restored: {'; '.join(problems)}"
