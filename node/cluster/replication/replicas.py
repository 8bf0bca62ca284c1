"""The replicas of a node, from creation to destruction.

If the rows of a replica are damaged, it keeps its log and its vote, and waits for a snapshot. If its log or its vote is
lost, it may have forgotten an acknowledgement or a vote. Then it is destroyed, and its leader adds a new replica with
another id. A destroyed replica leaves a tombstone, so that its id is never used again. See docs/internals/consensus.md.
"""

import asyncio
from collections.abc import Callable, Mapping
from math import inf
from typing import TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState, ReplicaRecord
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.clock import Clock
from ...state.own_records.rebuilt_engine import load_rebuilt_engine
from ...state.raft import messages
from ...state.raft.configuration import Configuration
from ...state.raft.messages import SNAPSHOT_OFFER
from ...state.raft.replica import Replica
from ...state.raft.states import RecoveredReplica, SnapshotMetadata
from ...state.raft.support import RESTART_HOLD_S
from ...state.raft.validation import InvalidMessage, check_numbers
from ...state.statemachine.contract import StateMachine, load_state
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.topology import TopologyStateMachine, load_topology
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, add_checksum
from ...state.storage.engine import Engine, WriteBatch
from ...state.storage.range_deletion import delete_ranges
from ...state.storage.replica_records import (
    DAMAGED,
    GONE,
    HEALTHY,
    INSTALLING,
    load_replica_record,
    put_new_replica,
    put_replica_record,
    unusable_replica_record,
)
from .applier import Applier
from .events import ReplicaStatusChanged
from .log_summary import put_summary
from .pending import NotLeader, PendingCommand
from .raft_storage import RaftStateLost, delete_entries, load_replica
from .replica_sizes import ReplicaSizes
from .write_loop import WriteLoop, not_leader

# Takes the group, its stored state, and the time from which the replica may vote.
ReplicaFactory: TypeAlias = Callable[[int, RecoveredReplica, float], Replica[PendingCommand]]

DELETED_KINDS = tuple(kind for kind in keyspace.GROUP_KINDS if kind is not keyspace.Kind.REPLICA)
"""The data that is deleted with a replica. Its record stays as a tombstone."""


class ReplicaSet:
    """The replicas of a node, and the records of all replicas that it has had, by group."""

    def __init__(
        self,
        *,
        engine: Engine,
        clock: Clock,
        replicas: dict[int, Replica[PendingCommand]],
        applier: Applier,
        write_loop: WriteLoop,
        make_replica: ReplicaFactory,
        generation: int,
    ) -> None:
        self._is_rebuilt = load_rebuilt_engine(engine) is not None
        """Whether the engine replaces one that was lost. The replicas of the old engine are unknown."""
        self._engine = self.engine = engine
        self._clock = clock
        self.replicas = replicas
        self.state_machines: Mapping[int, StateMachine] = applier.state_machines
        """Only this class adds to these two and removes from them. A replica that is not healthy has no machine."""
        self._applier = applier
        self._write_loop = write_loop
        self._make_replica = make_replica
        self._generation = generation
        self._may_vote_from = clock.now() + RESTART_HOLD_S
        self.records: dict[int, ReplicaRecord] = {}
        """The record of the last replica of each group. A destroyed replica has status GONE."""
        self.repair = ReplicaRepair(engine=engine, replicas=replicas, records=self.records)
        self.sizes = ReplicaSizes(engine=engine, state_machines=self.state_machines, clock=clock)
        self._first_refused: dict[tuple[int, str], tuple[int, int]] = {}
        """By group and leader: its latest term, and the first replica id that has got a GONE in that term."""
        self._deleting: dict[int, None] = {}
        self._kept: set[int] = set()
        """The groups whose destroyed replica still has its data."""
        self._deletion_due = asyncio.Event()

    def _report(self, name: str, **figures: object) -> None:
        self._write_loop.publish(ReplicaStatusChanged(name, figures))

    def is_healthy(self, group: int) -> bool:
        """Whether there is a local replica of the group, and its rows can be used."""
        return group in self.replicas and self.records[group].status == HEALTHY

    @property
    def undeleted_groups(self) -> list[int]:
        """The groups whose destroyed replica still has data in the engine."""
        return [*self._deleting, *self._kept]

    @property
    def kept_groups(self) -> frozenset[int]:
        """Those of the `undeleted_groups` whose data stays until a leader replaces the replica."""
        return frozenset(self._kept)

    def replica_id(self, group: int) -> int | None:
        """The id of the local replica of the group; None if there is none."""
        replica = self.replicas.get(group)
        return None if replica is None else replica.replica_id

    def leader(self, group: int) -> str | None:
        """The leader that the local replica knows; None if there is none."""
        replica = self.replicas.get(group)
        return None if replica is None else replica.leader

    def is_replica_lost(self, group: int) -> bool:
        """Whether this node should have a replica of the group but has no healthy one.

        True for all groups without a record if the engine was rebuilt: it is unknown which replicas the old one had.
        """
        record = self.records.get(group)
        return record.status != HEALTHY if record is not None else self._is_rebuilt

    def not_leader(self, group: int) -> NotLeader:
        """The error for a request that needs the leader, with what this node knows of the group."""
        replica = self.replicas.get(group)
        if replica is None:
            return NotLeader(group, None, 0, is_replica_lost=self.is_replica_lost(group))
        return not_leader(replica)

    # Opening replicas

    def open(self, group: int, *, is_new: bool = False) -> None:
        """Open the replica of a group from what the engine contains, or destroy it if its log or vote is lost.

        Unless `is_new`, an earlier process may have made promises for it. It does not vote until these have expired.
        """
        try:
            record = load_replica_record(self._engine, group)
        except Damaged as error:
            self.destroy_replica(group, f"its record is damaged: {error}", loss_generation=self._generation)
            return
        assert record is not None, f"group {group} was opened and has no replica on this node"
        self.records[group] = record
        if record.status == GONE:
            self._stop_and_delete(group, record)
            return
        try:
            replica = self._open(group, record, -inf if is_new else self._may_vote_from)
        except RaftStateLost as error:
            self.destroy_replica(group, str(error))
            return
        if replica.is_sole_voter:
            self._write_loop.carry_out(replica, replica.campaign(self._clock.now()))

    def keep_if_lost(self, group: int) -> None:
        """If `open` has found no replica, keep its data until a leader replaces it: there may be no other copy."""
        if group in self._deleting and self._engine.scan(*keyspace.kind_range(keyspace.Kind.ROW, group), limit=1):
            del self._deleting[group]
            self._kept.add(group)
            self._report("lost_replica_kept", group=group, reason=self.records[group].reason)

    def _open(self, group: int, record: ReplicaRecord, may_vote_from: float) -> Replica[PendingCommand]:
        """Load a replica, and its state machine if its rows are usable. Raises RaftStateLost."""
        state = record.last_valid_state
        if record.status == HEALTHY:
            try:
                if self._engine.get(keyspace.state_key(group)) is None:
                    raise Damaged("it is missing")  # the rows can't be used without it
                state = load_state(self._engine, group)
                self._applier.state_machines[group] = self._make_state_machine(group, state)
            except Damaged as error:
                record = unusable_replica_record(record, state, f"its state is damaged: {error}")
                self._write_record(group, record)
        found = load_replica(self._engine, group, record, state)
        self.replicas[group] = self._make_replica(group, found, may_vote_from)
        if record.status != HEALTHY:
            self._report("replica_needs_snapshot", group=group, reason=record.reason)
        return self.replicas[group]

    def _make_state_machine(self, group: int, state: GroupState) -> StateMachine:
        """The state machine for a group's rows. Raises Damaged."""
        if group != SYSTEM_GROUP:
            return RecordStateMachine(group=group, state=state, reader=self._engine)
        topology = load_topology(self._engine)
        if topology is None:
            raise Damaged("the system group has no topology")
        return TopologyStateMachine(state=state, topology=topology, publish=self._write_loop.publish)

    # Damaged rows and snapshots

    def mark_damaged(self, group: int, reason: str) -> None:
        """Stop using the rows of a replica. It keeps its log and vote, and waits for a snapshot."""
        if self.records[group].status == HEALTHY:
            self._mark_unusable(group, reason, installing=False)
            self._report("replica_damaged", group=group, reason=reason)

    def rebuild_from_peers(self, group: int, reason: str) -> bool:
        """Stop using the rows of a group, because one is damaged, and wait for a snapshot from another replica.

        Returns False and changes nothing if this is the sole voter: there is no other copy, and most rows are good.
        """
        replica = self.replicas.get(group)
        if replica is not None and replica.is_sole_voter:
            return False
        if replica is not None:
            self.mark_damaged(group, reason)
        return True

    def set_unsafe_sources(self, group: int, node_ids: set[str]) -> None:
        """Store the nodes whose records are wrong, so that the replica takes its snapshots from others.

        Only a healthy replica can compare records, so any other keeps the nodes that it has.
        """
        if not self.is_healthy(group):
            return
        record = self.records[group]
        if node_ids != set(record.unsafe_sources):
            record.unsafe_sources[:] = sorted(node_ids)
            batch = WriteBatch()
            put_replica_record(batch, group, record)
            self._engine.write(batch)

    def stop_serving(self, group: int, reason: str) -> None:
        """Stop applying and serving the log of a replica, because this version can't read it.

        Storage stays as it is: a newer version continues from there. Until then a snapshot helps as well.
        """
        record, replica = self.records[group], self.replicas[group]
        if record.status == HEALTHY:
            self._applier.state_machines.pop(group, None)
            self.records[group] = unusable_replica_record(record, position_of(replica), reason, installing=False)
            self._write_loop.carry_out(replica, replica.invalidate_rows())
            self._report("replica_stopped", group=group, reason=reason)

    def has_damaged_rows(self, group: int) -> bool:
        """Whether the rows are of no use to anyone. After `stop_serving` they are good, and still have their state."""
        return self.records[group].status == DAMAGED and self._engine.get(keyspace.state_key(group)) is None

    def copied_bytes(self, group: int) -> int:
        """The size of what a move copies: the records and the history. 0 without a healthy replica."""
        state_machine = self.state_machines.get(group)
        return state_machine.state.bytes + state_machine.state.history_bytes if state_machine is not None else 0

    def stored_bytes(self, group: int) -> int:
        """The size of the records of the local replica; 0 if its rows can't be used."""
        state_machine = self._applier.state_machines.get(group)
        return state_machine.state.bytes if state_machine is not None else 0

    def disk_bytes(self, group: int) -> int:
        """The uncompressed size of the local replica on disk, without its log; 0 if its rows can't be used.

        Reads nothing. The first answer may lack the index rows, unless `sizes.measure` has preceded it.
        """
        return self.sizes.disk_bytes(group)

    def needs_snapshot(self, group: int, index: int) -> bool:
        """Whether a snapshot at `index` would help the local replica."""
        return self.replicas[group].accepts_snapshot(index)

    def contradicts_committed(self, group: int, state: GroupState) -> bool:
        """Whether installing a snapshot with this state would remove committed entries of the local replica."""
        return self.replicas[group].contradicts_committed(state.applied_index, state.applied_term)

    def report_snapshot_progress(self, group: int, node_id: str, index: int) -> None:
        """Report that a snapshot at `index` is being sent to a node, so that a leader here keeps the log after it."""
        replica = self.replicas.get(group)
        if replica is not None:
            replica.record_snapshot_progress(node_id, index, self._clock.now())

    def request_sync(self) -> asyncio.Event:
        """Ask for a sync. The returned event is set when everything written so far is durable."""
        synced = asyncio.Event()
        self._write_loop.call_after_sync(synced.set)
        return synced

    def begin_install(self, group: int) -> None:
        """Mark the rows as unusable, because a snapshot is going to replace them.

        If the node crashes before `finish_install`, the replica starts without usable rows and needs another snapshot.
        """
        if self.records[group].status != INSTALLING:
            self._mark_unusable(group, "a snapshot is being installed", installing=True)

    def _mark_unusable(self, group: int, reason: str, *, installing: bool) -> None:
        replica = self.replicas[group]
        self._applier.state_machines.pop(group, None)
        before = position_of(replica) if replica.is_healthy else self.records[group].last_valid_state
        ready = replica.invalidate_rows()
        record = unusable_replica_record(self.records[group], before, reason, installing=installing)
        self._write_record(group, record)
        self._write_loop.carry_out(replica, ready)

    def _write_record(self, group: int, record: ReplicaRecord) -> None:
        """Store that the rows can't be used, and delete the group's state in the same write."""
        batch = WriteBatch()
        put_replica_record(batch, group, record)
        batch.delete(keyspace.state_key(group))
        self._engine.write(batch)
        self.records[group] = record

    def finish_install(self, group: int, state: GroupState) -> None:
        """Make the rows of a snapshot, which are all written, those of the replica.

        One atomic engine write stores the state, marks the replica healthy and deletes the log entries that conflict
        with the snapshot. Raises Damaged, and then changes nothing, if the rows do not fit the state.
        """
        replica = self.replicas[group]
        state_machine = self._make_state_machine(group, GroupState.FromString(state.SerializeToString()))
        batch = WriteBatch()
        delete_entries(batch, group, replica.conflicting_entries(state.applied_index, state.applied_term))
        unsafe_sources = self.records[group].unsafe_sources
        record = ReplicaRecord(status=HEALTHY, replica_id=replica.replica_id, unsafe_sources=unsafe_sources)
        put_replica_record(batch, group, record)
        batch.put(keyspace.state_key(group), add_checksum(state.SerializeToString()))
        batch.delete(keyspace.SWEEP_KEY)  # the state may be the same as that of the old rows
        self._engine.write(batch)
        self.records[group] = record
        self._applier.state_machines[group] = state_machine
        snapshot = SnapshotMetadata(
            state.applied_index,
            state.applied_term,
            state.log_time_ms,
            state.configuration_index,
            Configuration.decode(state.configuration),
        )
        self._write_loop.carry_out(replica, replica.snapshot_installed(snapshot, self._clock.now()))
        self._applier.state_machines[group].after_write()
        self.remove_if_not_member(group, *replica.configurations.applied)

    # Destroying and creating replicas

    def destroy_replica(self, group: int, reason: str, *, loss_generation: int = 0) -> None:
        """Destroy the replica of a group: write its tombstone, stop it, and delete its data.

        `loss_generation` is set if it is unknown which replica was lost. Only replicas that were added after this
        generation of the node had reported the loss can be created then.
        """
        known = self.records.get(group, ReplicaRecord())
        record = ReplicaRecord(status=GONE, replica_id=known.replica_id, reason=reason, loss_generation=loss_generation)
        batch = WriteBatch()
        put_replica_record(batch, group, record)
        self._engine.write(batch)
        self._stop_and_delete(group, record)
        self._report("replica_destroyed", group=group, replica=record.replica_id, reason=reason)

    def _stop_and_delete(self, group: int, record: ReplicaRecord) -> None:
        self.records[group] = record
        replica = self.replicas.get(group)
        if replica is not None:
            self._write_loop.carry_out(replica, replica.stop(self._clock.now()))
            del self.replicas[group]
        self._applier.state_machines.pop(group, None)
        self._deleting[group] = None
        self._deletion_due.set()

    def remove_if_not_member(self, group: int, index: int, configuration: Configuration) -> None:
        """Destroy the local replica if a committed configuration that is newer than the replica does not contain it."""
        replica = self.replicas[group]
        if index > replica.replica_id and configuration.replica_ids.get(replica.node_id) != replica.replica_id:
            self.destroy_replica(group, f"removed by the configuration at index {index}")

    def handle_unknown_replica(self, peer_id: str, message: RaftMessage) -> Replica[PendingCommand] | None:
        """Handle a message to a replica that does not exist here. Returns the replica if the message creates it.

        Only leaders get an answer, because only they can act on it. If the replica was destroyed, the answer is GONE.
        It is sent when the tombstone is durable.

        A replica is created by a snapshot offer if its id is higher than those of all replicas that were here. If these
        are unknown, it must have been added in answer to a GONE that was sent after the loss
        (docs/internals/consensus.md). Raises InvalidMessage.
        """
        if message.kind not in messages.LEADER_KINDS:
            return None
        group, replica_id = message.group, message.target_replica
        record = self.records.get(group, ReplicaRecord(status=GONE))
        is_known_gone = group in self.records and record.status == GONE and replica_id <= record.replica_id
        if replica_id < record.replica_id or is_known_gone or self._may_have_existed(peer_id, message, record):
            self._refuse(peer_id, message)
            return None
        if message.kind != SNAPSHOT_OFFER or replica_id == 0:
            return None
        check_numbers(message)
        if record.status != GONE:
            replica = self.replicas[group]
            known_ids = [each.replica_ids.get(replica.node_id) for each in replica.configurations.all]
            if replica_id <= replica.commit_index and replica_id not in known_ids:  # it has committed that entry
                raise InvalidMessage(f"a snapshot is offered to replica {replica_id}, which that entry has not added")
            self.destroy_replica(group, f"it is replaced by replica {replica_id}")
        return self._create_replica(group, replica_id)

    def _may_have_existed(self, peer_id: str, message: RaftMessage, record: ReplicaRecord) -> bool:
        """Whether this node may have had the replica that a leader writes to, and have forgotten it.

        A rebuilt engine without replicas is accepted even on an outdated disk (`GenerationTooLow`), whose tombstones
        are old and whose generations repeat earlier ones. So it trusts only a replica that the leader has added after a
        GONE from this process, in the same term.
        """
        if not self._is_rebuilt or record.status != GONE:
            return message.loss_generation < record.loss_generation
        term, refused_id = self._first_refused.get((message.group, peer_id), (None, 0))
        is_successor = message.term == term and message.target_replica > refused_id
        return not is_successor or message.loss_generation < self._generation

    def _refuse(self, peer_id: str, message: RaftMessage) -> None:
        term, _ = self._first_refused.get((message.group, peer_id), (None, 0))
        if message.term != term:
            self._first_refused[message.group, peer_id] = (message.term, message.target_replica)
        self._write_loop.call_after_sync(lambda: self._send_gone(peer_id, message))

    def _send_gone(self, peer_id: str, message: RaftMessage) -> None:
        self._write_loop.send(
            peer_id,
            RaftMessage(
                kind=messages.GONE,
                group=message.group,
                source_replica=message.target_replica,
                target_replica=message.source_replica,
                loss_generation=self._generation,
            ),
        )

    def _create_replica(self, group: int, replica_id: int) -> Replica[PendingCommand] | None:
        """Create an empty replica. None while the previous one is being deleted: the leader repeats its offer."""
        if group in self._kept:
            self._kept.remove(group)
            self._stop_and_delete(group, self.records[group])
        if group in self._deleting:
            return None
        record = ReplicaRecord(status=INSTALLING, replica_id=replica_id, reason="it is new")
        batch = WriteBatch()
        put_new_replica(batch, group, record)
        self._engine.write(batch)
        self.records[group] = record
        return self._open(group, record, may_vote_from=-inf)  # it has made no promises yet

    async def run_deletion(self) -> None:
        """Delete the data of destroyed replicas, until cancelled."""
        while True:
            await self._deletion_due.wait()
            self._deletion_due.clear()
            for group in list(self._deleting):
                await delete_ranges(self._engine, [keyspace.kind_range(kind, group) for kind in DELETED_KINDS])
                del self._deleting[group]


def position_of(replica: Replica[PendingCommand]) -> GroupState:
    """The position of a replica's rows, and what the log needs to continue from there."""
    index, configuration = replica.configurations.applied
    return GroupState(
        applied_index=replica.applied_index,
        applied_term=replica.log.term(replica.applied_index) or 0,
        configuration=configuration.encode(),
        configuration_index=index,
    )


class ReplicaRepair:
    """Rewrites damaged Raft state from memory, so that a disk error does not cost a vote that is still known.

    The caller must have read the key again and found it still damaged, because the replica may have overwritten it
    meanwhile. The next sync makes the repair durable. Rows are not in memory: see `ReplicaSet.mark_damaged`.
    """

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
        """Rewrite the record of the group's replica. Always returns True, because the record is always in memory."""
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
