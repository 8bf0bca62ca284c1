"""Joins the records that exist when a watch begins to its changes. No I/O. See docs/guide/watches.md.

The watch begins first, and the records are read afterwards, so nothing is missed. A record may then be newer than the
position of the watch. The changes up to its version are left out, so that a key never goes back to an older state.

The records of a standby have the versions of its source, which say nothing about positions in its own history. So there
the watch looks ahead, and leaves out each change that a copy had replaced when the last record was read.
"""

from ....ring.hashing import partition_of
from ..._internal.wire.watch_token import decode_watch_token
from ..results import Change, ChangeKind, Record

VERSIONS_AHEAD = 2**36
"""The revisions of a standby are at least so far above those of its source. So after a promotion, new versions also
exceed those that the source has given out since the last point. Raising a revision ends watches, so it must be rare."""


class PresentRecords:
    """`token` is the position at which the watch has begun. Only the records that changed since then are remembered."""

    def __init__(self, token: bytes) -> None:
        self._start = decode_watch_token(token).revisions
        self._newest = dict(self._start)
        self._newer_versions: dict[bytes, int] = {}

    def change_of(self, record: Record) -> Change:
        """The change that reports a present record."""
        partitions = self._start.keys()  # all, or that of the watched key
        partition = partition_of(record.key, len(partitions)) if len(partitions) > 1 else min(partitions)
        if record.version > self._start[partition]:
            self._leave_out(record.key, partition, record.version)
        return Change(ChangeKind.SET, record.key, partition, record.version, record, None)

    @property
    def may_be_copies(self) -> bool:
        """Whether the cluster is a standby, or has been one."""
        return max(self._start.values(), default=0) >= VERSIONS_AHEAD

    def look_at(self, change: Change) -> None:
        """Note a change that may have preceded the reading of its record."""
        if change.record is not None and change.record.version != change.version:
            self._leave_out(change.key, change.partition, change.version - 1)

    def _leave_out(self, key: bytes, partition: int, version: int) -> None:
        self._newer_versions[key] = max(self._newer_versions.get(key, 0), version)
        self._newest[partition] = max(self._newest[partition], version)

    def include(self, change: Change) -> bool:
        """Whether a record was reported in the state after this change, or in a later one."""
        return change.version <= self._newer_versions.get(change.key, 0)

    def are_before(self, token: bytes) -> bool:
        """Whether a watch that continues at `token` has no change that they include."""
        revisions = decode_watch_token(token).revisions
        return all(revisions[partition] >= version for partition, version in self._newest.items())


def has_reached(token: bytes, end: bytes) -> bool:
    revisions = decode_watch_token(token).revisions
    return all(revisions[partition] >= last for partition, last in decode_watch_token(end).revisions.items())
