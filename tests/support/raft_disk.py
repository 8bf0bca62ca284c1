"""The disk of one replica. A crash keeps all synced writes, and a prefix of the later ones.

A restarted replica reads it with the product's own recovery (node/cluster/replication/raft_storage.py).
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, cast

from xxhash import xxh3_64_intdigest

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState, ReplicaRecord
from ringhold.node.cluster.replication.raft_storage import load_replica
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.raft.log import Entry
from ringhold.node.state.raft.states import RecoveredReplica, SnapshotMetadata, Writes
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.replica_records import HEALTHY, INSTALLING

if TYPE_CHECKING:
    from ringhold.node.state.storage.engine import Engine

Batch = Callable[["StoredReplica"], None]


@dataclass
class StoredReplica:
    """What an engine stores of a replica. Unhealthy rows keep the index up to which entries were applied to them."""

    replica_id: int
    configuration_index: int
    configuration: Configuration
    term: int = 0
    voted_for: str = ""
    applied_index: int = 0
    applied_term: int = 0
    log_time_ms: int = 0
    rows: int = 0
    """A digest of all applied entries, in their order."""
    is_healthy: bool = True
    entries: dict[int, bytes] = field(default_factory=dict)

    def copy(self) -> "StoredReplica":
        return replace(self, entries=dict(self.entries))

    @property
    def snapshot(self) -> "Snapshot":
        metadata = SnapshotMetadata(
            self.applied_index, self.applied_term, self.log_time_ms, self.configuration_index, self.configuration
        )
        return Snapshot(metadata, self.rows)


@dataclass(frozen=True)
class Snapshot:
    """The rows at one applied index, as a digest."""

    metadata: SnapshotMetadata
    rows: int


class Disk:
    """Batches in the order in which they were written. A crash loses unsynced ones, the newest first."""

    def __init__(self, stored: StoredReplica) -> None:
        self.view = stored
        self.synced = stored.copy()
        self._batches: list[Batch] = []

    @property
    def unsynced_count(self) -> int:
        return len(self._batches)

    @property
    def is_healthy(self) -> bool:
        """Whether the rows can be used, whatever a crash may lose."""
        return self.view.is_healthy and self.synced.is_healthy

    def write(self, batch: Batch) -> None:
        batch(self.view)
        self._batches.append(batch)

    def sync(self, count: int) -> None:
        for batch in self._batches[:count]:
            batch(self.synced)
        del self._batches[:count]

    def crash(self, kept: int) -> None:
        """Loses all unsynced batches but the first `kept`."""
        self.sync(kept)
        self._batches.clear()
        self.view = self.synced.copy()

    def get(self, key: bytes) -> bytes | None:
        """Like an engine. Outside of its log it has only the vote."""
        if key != keyspace.vote_key(GROUP):
            return None
        return add_checksum(HardState(term=self.view.term, voted_for=self.view.voted_for).SerializeToString())

    def scan(self, start: bytes, end: bytes, *, limit: int, bytes_max: int = 0) -> list[tuple[bytes, bytes]]:
        """Like an engine, for rows of the log. They are too small to reach `bytes_max`."""
        first = keyspace.split_log_key(start[:LOG_KEY_LENGTH])[1] if len(start) >= LOG_KEY_LENGTH else 0
        found: list[tuple[bytes, bytes]] = []
        for index in sorted(index for index in self.view.entries if index >= first):
            key = keyspace.log_key(GROUP, index)
            if start <= key < end and len(found) < limit:
                found.append((key, add_checksum(self.view.entries[index])))
        return found

    def recovered(self) -> RecoveredReplica:
        stored = self.view
        record = ReplicaRecord(status=HEALTHY if stored.is_healthy else INSTALLING, replica_id=stored.replica_id)
        state = GroupState(
            applied_index=stored.applied_index,
            applied_term=stored.applied_term,
            log_time_ms=stored.log_time_ms,
            configuration=stored.configuration.encode(),
            configuration_index=stored.configuration_index,
        )
        return load_replica(cast("Engine", self), GROUP, record, state)


GROUP = 7
LOG_KEY_LENGTH = len(keyspace.log_key(GROUP, 0))


def log_batch(writes: Writes) -> Batch:
    def write(stored: StoredReplica) -> None:
        for index in writes.truncated:
            stored.entries.pop(index, None)
        stored.entries.update((entry.index, entry.encoded) for entry in writes.entries)
        if writes.hard_state is not None:
            stored.term, stored.voted_for = writes.hard_state.term, writes.hard_state.voted_for

    return write


def applied_batch(entry: Entry) -> Batch:
    def write(stored: StoredReplica) -> None:
        assert entry.index in stored.entries, "an entry was applied before it was stored"
        assert stored.is_healthy, "an entry was applied to rows that can't be used"
        assert entry.index == stored.applied_index + 1, "an entry was applied out of order"
        stored.applied_index, stored.applied_term = entry.index, entry.term
        stored.log_time_ms = entry.content.log_time_ms
        stored.rows = rows_after(stored.rows, entry.encoded)
        if entry.content.HasField("configuration"):
            stored.configuration_index = entry.index
            stored.configuration = Configuration.decode(entry.content.configuration)

    return write


def rows_after(rows: int, encoded: bytes) -> int:
    """The digest of the rows after an entry is applied."""
    return xxh3_64_intdigest(encoded, rows)


def compact_batch(compacted: Iterable[int]) -> Batch:
    def write(stored: StoredReplica) -> None:
        for index in compacted:
            stored.entries.pop(index, None)

    return write


def invalidate_rows_batch(stored: StoredReplica) -> None:
    stored.is_healthy = False


def install_batch(snapshot: Snapshot, conflicting: Iterable[int]) -> Batch:
    """The last batch of an installation."""

    def write(stored: StoredReplica) -> None:
        for index in conflicting:
            stored.entries.pop(index, None)
        metadata = snapshot.metadata
        stored.applied_index, stored.applied_term = metadata.index, metadata.term
        stored.log_time_ms, stored.rows = metadata.log_time_ms, snapshot.rows
        stored.configuration_index, stored.configuration = metadata.configuration_index, metadata.configuration
        stored.is_healthy = True

    return write
