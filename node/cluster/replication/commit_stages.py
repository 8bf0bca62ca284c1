"""Tells where the time of a command went at its leader. Times are noted for each entry, not for each command. Pure."""

from collections import defaultdict, deque
from statistics import median
from typing import NamedTuple

import msgspec

RECENT_SYNCS = 32


class CommitStages(NamedTuple):
    """How long a command took to be appended, synced and applied. See `RequestStages` in cluster.proto."""

    append_s: float = 0.0
    sync_s: float = 0.0
    apply_s: float = 0.0


class EntryTimes(msgspec.Struct):
    """When a log entry passed each step. `disk_free_at` is the end of the sync before it."""

    index: int
    disk_free_at: float
    written_at: float
    committed_at: float = 0.0
    applied_at: float = 0.0

    def stages_since(self, proposed_at: float) -> CommitStages:
        """The stages of a command in this entry.

        There is one sync at a time, and no entry is appended during it. That wait is the fault of the disk, too.

        >>> EntryTimes(7, disk_free_at=4.0, written_at=5.0, committed_at=9.0, applied_at=11.0).stages_since(1.0)
        CommitStages(append_s=1.0, sync_s=7.0, apply_s=2.0)
        """
        append_s = self.written_at - max(proposed_at, self.disk_free_at)
        committed_at = self.committed_at or self.applied_at
        return CommitStages(append_s, committed_at - proposed_at - append_s, self.applied_at - committed_at)


class EntryTimer:
    """Follows the entries that the leaders on this node append, until they are committed."""

    def __init__(self) -> None:
        self._uncommitted: defaultdict[int, deque[EntryTimes]] = defaultdict(deque)
        self._disk_free_at = 0.0
        self._recent_syncs_s: deque[float] = deque(maxlen=RECENT_SYNCS)

    @property
    def usual_sync_s(self) -> float:
        """The median of the latest syncs; 0 before the first."""
        return median(self._recent_syncs_s or (0.0,))

    def record_sync(self, started_at: float, now: float) -> None:
        self._disk_free_at = now
        self._recent_syncs_s.append(now - started_at)

    def record_write(self, group: int, index: int, now: float) -> EntryTimes:
        uncommitted, times = self._uncommitted[group], EntryTimes(index, self._disk_free_at, now)
        while uncommitted and uncommitted[-1].index >= index:  # another leader has removed them
            uncommitted.pop()
        uncommitted.append(times)
        return times

    def record_commit(self, group: int, commit_index: int, now: float) -> None:
        uncommitted = self._uncommitted[group]
        while uncommitted and uncommitted[0].index <= commit_index:
            uncommitted.popleft().committed_at = now
