"""Looks after the logs that have outgrown their bounds because a member is behind.

They share a part of the free disk space, and each has a stored summary, so that a start need not read it. See
docs/internals/consensus.md.
"""

from collections.abc import Sequence

from ...state.datadir.disk_space import MOVE_FLOOR_PERCENT, Reserve
from ...state.raft.replica import Replica
from ...state.raft.retention import LogRoom, Retention
from ...state.storage.engine import WriteBatch
from .log_summary import put_summary
from .pending import PendingCommand
from .replicas import ReplicaSet

SHARE_OF_SPARE_SPACE = 4
"""The long logs take at most the space that would be spare without them, divided by this number."""

SUMMARIES_PER_BOUNDS = 4
"""How often a summary is written while a log grows by its `LogBounds`."""

SUMMARIES_PER_CHECK_MAX = 8
"""Writing a summary takes up to half a millisecond (P8)."""


class LongLogs:
    """Compacts and summarizes the long logs of a node. Later group commits delete the compacted entries."""

    def __init__(self, *, replica_set: ReplicaSet, reserve: Reserve) -> None:
        self._replica_set = replica_set
        self._reserve = reserve
        self._retentions: dict[Replica[PendingCommand], Retention] = {}

    def check(self, now: float) -> None:
        """Compact and summarize. Call it several times a second: a log exceeds its room by the writes in between."""
        replicas = self._replica_set.replicas.values()
        long = [each for each in replicas if each.config.log_bounds.are_exceeded_by(each.log)]
        self._retentions = {each: self._retentions.get(each) or Retention() for each in long}
        if long:
            self._compact(long, now)
        # A start would also read the entries of a log that was long, until they are deleted.
        self._summarize([each for each in replicas if each.log.compacted or each in self._retentions])

    def _compact(self, long: Sequence[Replica[PendingCommand]], now: float) -> None:
        disk_bytes = [self._replica_set.disk_bytes(each.group) for each in long]
        sizes = [each.log.size_bytes for each in long]
        # The member may never return, and then this node needs room for one of its replicas.
        largest_bytes = max(self._replica_set.sizes.file_share(each.group).bytes for each in long)
        for_absence = self._room_of_each(sizes, set_aside=largest_bytes)
        for_catching_up = self._room_of_each(sizes, set_aside=0)
        for replica, size in zip(long, disk_bytes, strict=True):
            worthwhile = int(size * replica.config.log_bounds.share_of_replica)
            room = LogRoom(min(for_absence, worthwhile), for_catching_up)
            replica.limit_log(self._retentions[replica], room, now)

    def _room_of_each(self, sizes: Sequence[int], *, set_aside: int) -> int:
        reserve = self._reserve
        if not reserve.space.total_bytes:
            return max(sizes)  # the device was not checked yet, and a restart must not cost the logs
        spare = reserve.bytes_above(MOVE_FLOOR_PERCENT) - reserve.reserved_bytes - set_aside
        return fair_limit(sizes, max(0, spare + sum(sizes)) // SHARE_OF_SPARE_SPACE)

    def _summarize(self, replicas: Sequence[Replica[PendingCommand]]) -> None:
        engine, batch = self._replica_set.engine, WriteBatch()
        due = sorted(filter(is_summary_due, replicas), key=lambda each: each.log.summarized_index - each.applied_index)
        for replica in due[:SUMMARIES_PER_CHECK_MAX]:
            put_summary(engine, batch, replica.group, replica.log, replica.applied_index)
        if batch:
            engine.write(batch)


def is_summary_due(replica: Replica[PendingCommand]) -> bool:
    """Whether a start would read more applied entries than it should."""
    log, bounds = replica.log, replica.config.log_bounds
    count = replica.applied_index - max(log.summarized_index, log.compacted.start)
    size = log.sizes.before(replica.applied_index + 1) - log.sizes.before(log.summarized_index + 1)
    return count * SUMMARIES_PER_BOUNDS > bounds.entries_max or size * SUMMARIES_PER_BOUNDS > bounds.bytes_max


def fair_limit(sizes: Sequence[int], total: int) -> int:
    """The highest limit for each size with which their sum is at most `total`. So the largest logs are cut first.

    >>> fair_limit([10, 50, 90], 100), fair_limit([10, 50, 90], 200)
    (45, 140)
    """
    left = len(sizes)
    for size in sorted(sizes)[:-1]:
        if size * left > total:
            break
        total -= size
        left -= 1
    return total // left
