"""Planted bugs in snapshots, in the handling of lost replicas, and in the detection of damaged and copied disks."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState, ReplicaRecord
from ringhold.node.cluster.replication import raft_storage
from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.pending import ReadAnswer
from ringhold.node.cluster.replication.proposals import Proposals
from ringhold.node.cluster.replication.replicas import ReplicaSet
from ringhold.node.cluster.snapshots.changed_keys import ChangedKeys
from ringhold.node.cluster.snapshots.chunks import SnapshotRows
from ringhold.node.cluster.snapshots.source import SnapshotSource
from ringhold.node.state.own_records.rebuilt_engine import load_rebuilt_engine
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.raft.messages import LEADER_KINDS, SNAPSHOT_OFFER
from ringhold.node.state.statemachine.dedupe import DedupeTable
from ringhold.node.state.statemachine.operations import ParsedCommand
from ringhold.node.state.storage.checksums import HEADER_BYTES
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, kind_range, row_key
from ringhold.node.state.storage.replica_records import GONE, INSTALLING, put_new_replica
from ringhold.node.state.storage.sequenced import SequencedEngine

from ..world import seams
from ..world.patches import patched

LOG_ROWS_MAX = 1_000_000


def snapshots_without(kind: Kind) -> AbstractContextManager[None]:
    """The walk skips this kind."""

    def make(original: Any) -> Any:
        def begin(self: SnapshotRows, **arguments: Any) -> None:
            original(self, **arguments)
            self._ranges = [(start, end) for start, end in self._ranges if start[0] != kind]

        return begin

    return patched(seams.SNAPSHOT_ROWS_INIT, make)


@contextmanager
def snapshot_without_dedupe_table() -> Iterator[None]:
    """A snapshot lacks the dedupe table."""
    with snapshots_without(Kind.DEDUPE):
        yield


@contextmanager
def log_dropped_before_install_ended() -> Iterator[None]:
    """An installation deletes the log first: after a crash, a voter lacks entries that it had acknowledged."""

    def make(original: Any) -> Any:
        def begin_install(self: ReplicaSet, group: int) -> None:
            original(self, group)
            rows = self._engine.scan(*kind_range(Kind.LOG, group), limit=LOG_ROWS_MAX)
            self._engine.write(WriteBatch({key: None for key, _ in rows}))

        return begin_install

    with patched(seams.REPLICA_SET_BEGIN_INSTALL, make):
        yield


@contextmanager
def old_replica_id_accepted() -> Iterator[None]:
    """A node that has lost its engine creates the lost replica again, under the same replica id."""

    def make(original: Any) -> Any:
        def strange(self: ReplicaSet, peer_id: str, message: Any) -> Any:
            is_unknown = message.group not in self.records and self._is_rebuilt
            if is_unknown and message.kind in LEADER_KINDS:
                return recreated_replica(self, message.group, message.target_replica)
            return original(self, peer_id, message)

        return strange

    with patched(seams.REPLICA_SET_HANDLE_UNKNOWN_REPLICA, make):
        yield


@contextmanager
def generation_of_rebuild_trusted() -> Iterator[None]:
    """A node that has lost its engine creates any replica that was added since the generation of the rebuild."""

    def make(original: Any) -> Any:
        def strange(self: ReplicaSet, peer_id: str, message: Any) -> Any:
            rebuilt = load_rebuilt_engine(self.engine)
            is_offer = message.kind == SNAPSHOT_OFFER and message.group not in self.records
            if is_offer and rebuilt is not None and message.loss_generation >= rebuilt.generation:
                return recreated_replica(self, message.group, message.target_replica)
            return original(self, peer_id, message)

        return strange

    with patched(seams.REPLICA_SET_HANDLE_UNKNOWN_REPLICA, make):
        yield


@contextmanager
def tombstones_ignored() -> Iterator[None]:
    """A node creates a destroyed replica again when its leader sends a message."""

    def make(original: Any) -> Any:
        def strange(self: ReplicaSet, peer_id: str, message: Any) -> Any:
            group, number = message.group, message.target_replica
            record = self.records.get(group)
            is_buried = record is not None and record.status == GONE and number == record.replica_id
            if is_buried and message.kind in LEADER_KINDS and group not in self._deleting:
                return recreated_replica(self, group, number)
            return original(self, peer_id, message)

        return strange

    with patched(seams.REPLICA_SET_HANDLE_UNKNOWN_REPLICA, make):
        yield


def recreated_replica(replica_set: ReplicaSet, group: int, number: int) -> Any:
    """Create a replica with this id, regardless of its history."""
    record = ReplicaRecord(status=INSTALLING, replica_id=number, reason="it is asked for")
    batch = WriteBatch()
    put_new_replica(batch, group, record)
    replica_set._engine.write(batch)
    replica_set.records[group] = record
    replica_set._open(group, record, may_vote_from=float("-inf"))
    return replica_set.replicas[group]


@contextmanager
def mark_written_before_sync() -> Iterator[None]:
    """The mark file contains batches that are not durable yet, so that a power failure looks like a lost engine."""

    def make(_: Any) -> Any:
        async def sync(self: SequencedEngine) -> None:
            if self._position > self.synced:
                self._store.record(self._encoded)
                self.synced = self._position
            await self._engine.sync()

        return sync

    with patched(seams.SEQUENCED_ENGINE_SYNC, make):
        yield


@contextmanager
def lost_batches_not_noticed() -> Iterator[None]:
    """An engine that is behind its mark file is used as if it were complete."""

    def make(_: Any) -> Any:
        return lambda position, mark: None

    with patched(seams.VERIFICATION_LOSS_AGAINST, make):
        yield


@contextmanager
def rebuilt_node_bootstraps_again() -> Iterator[None]:
    """A node that has lost its engine creates its initial replicas again, as if they had never voted."""

    def make(original: Any) -> Any:
        def begin(self: TopologyStore, **arguments: Any) -> None:
            original(self, **arguments)
            self._rebuilt_engine = None

        return begin

    with patched(seams.TOPOLOGY_STORE_INIT, make):
        yield


@contextmanager
def expired_request_applied_again() -> Iterator[None]:
    """A request is applied although it is too old for the dedupe table to recognise it."""

    def make(original: Any) -> Any:
        def answer(self: DedupeTable, key: bytes, command: ParsedCommand, staged: Any) -> Any:
            stored = staged.get(key)
            return None if stored is None else original(self, key, command, staged)

        return answer

    def admit(original: Any) -> Any:
        def propose(self: Proposals, group: int, command: bytes, anchor_ms: int, *arguments: Any, **named: Any) -> Any:
            replica = self._replicas.get(group)
            young = anchor_ms if replica is None else max(anchor_ms, replica.log_time_ms(self._clock.now()))
            return original(self, group, command, young, *arguments, **named)

        return propose

    with patched(seams.DEDUPE_TABLE_FIND_OUTCOME, make), patched(seams.PROPOSALS_PROPOSE, admit):
        yield


@contextmanager
def rows_served_while_installing() -> Iterator[None]:
    """A replica answers stale reads while a snapshot is replacing its rows."""

    def make(original: Any) -> Any:
        def read_stale(self: Groups, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
            replica = self._replicas.get(group)
            if replica is None or replica.is_healthy:
                answer: ReadAnswer = original(self, group, keys)
                return answer
            now = self._clock.now()
            as_of = replica.staleness_bound.as_of(replica.applied_index)
            behind_ms = None if as_of is None else int((now - as_of) * 1000)
            stored = self._engine.get_many([row_key(group, key) for key in keys])
            rows = [row and row[HEADER_BYTES:] for row in stored]
            return ReadAnswer(rows, replica.term, replica.log_time_ms(now), behind_ms)

        return read_stale

    with patched(seams.GROUPS_READ_STALE, make):
        yield


@contextmanager
def bad_checksum_served() -> Iterator[None]:
    """A read ignores the checksum of the row."""

    def make(_: Any) -> Any:
        return lambda stored: stored[HEADER_BYTES:]

    with patched(seams.GROUPS_VERIFY_CHECKSUM, make):
        yield


@contextmanager
def damaged_vote_reset() -> Iterator[None]:
    """A replica whose vote is damaged continues as if it had never voted."""

    def make(original: Any) -> Any:
        def load_hard_state(engine: Any, group: int) -> HardState:
            try:
                vote: HardState = original(engine, group)
            except raft_storage.RaftStateLost:
                return HardState()
            return vote

        return load_hard_state

    with patched(seams.RAFT_STORAGE_LOAD_HARD_STATE, make):
        yield


@contextmanager
def damaged_log_cut_off() -> Iterator[None]:
    """The log is truncated at its first damaged entry, as after a crash."""

    def make(original: Any) -> Any:
        def scanned_entries(engine: Any, group: int, first: int) -> Any:
            for index, entry in original(engine, group, first):
                if entry is None:
                    return
                yield index, entry

        return scanned_entries

    with patched(seams.RAFT_STORAGE_SCAN_ENTRIES, make):
        yield


@contextmanager
def learner_promoted_before_catching_up() -> Iterator[None]:
    """A learner is promoted as soon as it has been added."""

    def make(_: Any) -> Any:
        return lambda self, now: [each.node_id for each in self.configuration.learners]

    with patched(seams.REPLICA_PROMOTABLE_LEARNERS, make):
        yield


@contextmanager
def changes_forgotten_at_resumption() -> Iterator[None]:
    """A resumed snapshot lacks what has changed while its stream was broken."""

    def make(original: Any) -> Any:
        def resume(self: SnapshotSource, peer_id: str, request: Any) -> Any:
            served = original(self, peer_id, request)
            served.transfer.changed = ChangedKeys()
            return served

        return resume

    with patched(seams.SNAPSHOT_SOURCE_RESUME, make):
        yield


@contextmanager
def damage_spread_by_snapshots() -> Iterator[None]:
    """The checksums of rows are not checked when a snapshot is sent."""

    def make(_: Any) -> Any:
        return lambda kind, values: None

    with patched(seams.CHUNKS_VERIFY_ROWS, make):
        yield


@contextmanager
def copied_disk_accepted() -> Iterator[None]:
    """The generation and nonce of a peer's hello are not compared with the known ones."""

    def make(_: Any) -> Any:
        return lambda self, *_: ""

    with patched(seams.INCARNATIONS_REASON_TO_REFUSE, make), patched(seams.INCARNATIONS_JUDGE, make):
        yield


STORAGE_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    snapshot_without_dedupe_table,
    log_dropped_before_install_ended,
    old_replica_id_accepted,
    tombstones_ignored,
    mark_written_before_sync,
    lost_batches_not_noticed,
    rebuilt_node_bootstraps_again,
    expired_request_applied_again,
    bad_checksum_served,
    damaged_log_cut_off,
    changes_forgotten_at_resumption,
)

RARE_STORAGE_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    copied_disk_accepted,
    damage_spread_by_snapshots,
    damaged_vote_reset,
    generation_of_rebuild_trusted,
    learner_promoted_before_catching_up,
    rows_served_while_installing,
)
"""Bugs that dozens of seeds do not detect, because they need a rare sequence of events."""
