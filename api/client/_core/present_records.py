"""Combines the records that exist when a watch begins with its changes. No I/O. See docs/guide/watches.md.

The watch begins first, and the records are read afterwards, so nothing is missed. A record may then be newer than the
position of the watch. The changes up to its version are left out, so that a key never goes back to an older state.

The records of a standby are *copies*: they have the versions of its source, which say nothing about positions in its
own history. There the watch looks ahead to *place* each reported copy, by finding the change that brought it.
"""

from typing import TypeAlias

from ringhold.core.wire.watch_token import decode_watch_token
from ringhold.ring.hashing import partition_of

from ..results import Change, ChangeKind, Record

VERSIONS_AHEAD = 2**36
"""The least distance by which the revisions of a standby exceed those of its source.

After a promotion, new versions then also exceed those that the source has assigned since the last restore point.
Raising a revision ends watches, so it must be rare.
"""

UNPLACED_COPIES_MAX = 20_000
"""The number of unplaced copies at which the watch looks ahead, so that it can forget them."""

Copy: TypeAlias = tuple[bytes, int, int]  # the key, the version and a hash of the value


class PresentRecords:
    """Tracks the reported records that have changed since `token`, the position at which the watch began."""

    def __init__(self, token: bytes) -> None:
        self._start = decode_watch_token(token).revisions  # by partition
        self._newest = dict(self._start)  # by partition, the highest version that a reported record includes
        self._newer_versions: dict[bytes, int] = {}  # by key, the version up to which changes are left out
        self.looked_until = token
        self._unplaced: list[Copy] = []
        self._arrivals: dict[Copy, tuple[int, int]] = {}
        """The partition and the version of the last change that has brought a copy."""

    def change_of(self, record: Record) -> Change:
        """The change that reports a present record."""
        partitions = self._start.keys()  # all, or that of the watched key
        partition = partition_of(record.key, len(partitions)) if len(partitions) > 1 else min(partitions)
        if record.version > self._start[partition]:
            self._leave_out(record.key, partition, record.version)
        elif record.version <= self._start[partition] - VERSIONS_AHEAD:
            self._unplaced.append(copy_of(record))
        return Change(ChangeKind.SET, record.key, partition, record.version, record, None)

    @property
    def unplaced_copies(self) -> int:
        """How many reported records have the versions of a source, and may have arrived after the watch began."""
        return len(self._unplaced)

    def look_at(self, change: Change) -> None:
        """Notes a change that may have preceded the reading of its record."""
        if change.record is not None and change.record.version != change.version:
            self._arrivals[copy_of(change.record)] = change.partition, change.version

    def place_copies(self, token: bytes) -> None:
        """Places the reported copies. `look_at` must have seen all changes up to `token`, taken after the records."""
        for copy in self._unplaced:
            if copy in self._arrivals:
                self._leave_out(copy[0], *self._arrivals.pop(copy))
        self._unplaced.clear()
        self.looked_until = token

    def _leave_out(self, key: bytes, partition: int, version: int) -> None:
        self._newer_versions[key] = max(self._newer_versions.get(key, 0), version)
        self._newest[partition] = max(self._newest[partition], version)

    def include(self, change: Change) -> bool:
        """Whether a record was reported in the state after this change, or in a later one."""
        return change.version <= self._newer_versions.get(change.key, 0)

    def are_before(self, token: bytes) -> bool:
        """Whether a watch that continues at `token` gets no change that a reported record already includes."""
        revisions = decode_watch_token(token).revisions
        return all(revisions[partition] >= version for partition, version in self._newest.items())


def copy_of(record: Record) -> Copy:
    """Identifies a copy. The version alone is not enough, because a standby can get another source."""
    return record.key, record.version, hash(record.value)


def has_reached(token: bytes, end: bytes) -> bool:
    revisions = decode_watch_token(token).revisions
    return all(revisions[partition] >= last for partition, last in decode_watch_token(end).revisions.items())
