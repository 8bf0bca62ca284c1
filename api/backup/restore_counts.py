"""What a restore has done, as the result of `run_restore` or in its error."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from .contents import BackupManifest
from .errors import BackupError


class _Items(NamedTuple):
    """The tuple items of RestoreCounts. Applications unpack them, so there can never be more."""

    manifest: BackupManifest
    records: int
    renumbered: int
    kept: int
    rejected: int
    indexes: int
    users: int


class RestoreCounts(_Items):
    """The result of `run_restore`.

    `records` counts the restored records. Of these, `renumbered` got a higher version because the cluster may already
    have used theirs, and at least `vanished` were deleted before the restore ended. It excludes records that already
    existed (`kept`), had `expired`, or were `rejected` by a declared index.

    As in `os.stat_result`, the attributes below are not items of the tuple.
    """

    with_ttl: int = 0
    expired: int = 0
    vanished: int = 0
    failed_indexes: Mapping[str, str] = MappingProxyType({})
    """The names of the indexes that were not restored correctly, each with the reason."""
    failed_quotas: tuple[str, ...] = ()
    """A message for each quota that the cluster has refused."""

    @property
    def is_complete(self) -> bool:
        """Whether every record, index and quota was restored (P20)."""
        return not (self.rejected or self.vanished or self.failed_indexes or self.failed_quotas)


class RestoreIncomplete(BackupError):
    """The restore ended, but a record, an index or a quota was not restored. `counts` has the details."""

    def __init__(self, counts: RestoreCounts) -> None:
        super().__init__(counts)
        self.counts = counts

    def __str__(self) -> str:
        problems = [*self.counts.failed_indexes.values(), *self.counts.failed_quotas]
        if self.counts.rejected:
            problems.append(f"an index has rejected {self.counts.rejected} of its records")
        if self.counts.vanished:
            problems.append(f"somebody has deleted {self.counts.vanished} of its records meanwhile")
        return f"backup {self.counts.manifest.id} is incompletely restored: {'; '.join(problems)}"
