"""Rewrites damaged Raft state from memory, so that a disk error does not cost a vote that is still known.

The caller must have read the key again and found it still damaged, because the replica may have stored something else
there in the meantime. Damaged rows are not in memory: `ReplicaSet.mark_damaged` has them rebuilt from another replica.
"""

from collections.abc import Mapping

from ...api.proto.ringhold.storage.v1.records_pb2 import HardState, ReplicaRecord
from ..raft.replica import Replica
from ..storage import keyspace
from ..storage.checksums import add_checksum
from ..storage.engine import Engine, WriteBatch
from ..storage.replica_records import put_replica_record
from .log_summary import put_summary
from .pending import PendingCommand


class ReplicaRepair:
    """Rewrites what the caller has found damaged. The next sync makes it durable."""

    def __init__(
        self, *, engine: Engine, replicas: Mapping[int, Replica[PendingCommand]], records: Mapping[int, ReplicaRecord]
    ) -> None:
        self._engine = engine
        self._replicas = replicas
        self._records = records

    def rewrite_vote(self, group: int) -> bool:
        """Rewrite term and vote. They may be newer than the damaged ones. Returns False if there is no replica."""
        replica = self._replicas.get(group)
        if replica is None:
            return False
        vote = HardState(term=replica.term, voted_for=replica.voted_for)
        batch = WriteBatch()
        batch.put(keyspace.vote_key(group), add_checksum(vote.SerializeToString()))
        self._engine.write(batch)
        return True

    def rewrite_record(self, group: int) -> bool:
        """Rewrite the record of the group's replica."""
        batch = WriteBatch()
        put_replica_record(batch, group, self._records[group])
        self._engine.write(batch)
        return True

    def rewrite_summary(self, group: int) -> bool:
        """Rewrite the summary of the log. Returns False if there is no replica."""
        replica = self._replicas.get(group)
        if replica is None:
            return False
        batch = WriteBatch()
        put_summary(self._engine, batch, group, replica.log, replica.applied_index)
        self._engine.write(batch)
        return True

    def rewrite_entry(self, group: int, index: int) -> bool | None:
        """Rewrite a log entry. Returns True if it was written.

        An entry that is no longer in memory is applied. The log is compacted up to it, and the result is False. None
        means that the entry is outside the log, so its damage does not matter.
        """
        replica = self._replicas.get(group)
        if replica is None or not replica.log.first_index <= index <= replica.log.written_index:
            return None
        entry = replica.log.cached(index)
        batch = WriteBatch()
        if entry is not None:
            batch.put(keyspace.log_key(group, index), add_checksum(entry.encoded))
        else:
            assert index <= replica.applied_index, "an entry that is not applied must be in memory"
            replica.log.compact(index)
            batch.delete(keyspace.log_key(group, index))
        self._engine.write(batch)
        return entry is not None
