"""Joins the records that exist when a watch begins to its changes. No I/O. See docs/guide/watches.md.

The watch begins first, and the records are read afterwards, so nothing is missed. A record may then be newer than the
position of the watch. The changes up to its version are left out, so that a key never goes back to an older state.
"""

from ....ring.hashing import partition_of
from ..._internal.wire.watch_token import decode_watch_token
from ..results import Change, ChangeKind, Record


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
            self._newer_versions[record.key] = record.version
            self._newest[partition] = max(self._newest[partition], record.version)
        return Change(ChangeKind.SET, record.key, partition, record.version, record, None)

    def include(self, change: Change) -> bool:
        """Whether a record was reported in the state after this change, or in a later one."""
        return change.version <= self._newer_versions.get(change.key, 0)

    def are_before(self, token: bytes) -> bool:
        """Whether a watch that continues at `token` has no change that they include."""
        revisions = decode_watch_token(token).revisions
        return all(revisions[partition] >= version for partition, version in self._newest.items())
