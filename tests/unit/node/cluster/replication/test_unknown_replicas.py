"""Messages to a replica that the node does not have: an earlier one, a lost one, or a new one."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from random import Random

import pytest
from support.events import ignore
from support.groups_cluster import groups_cluster
from support.memory_engine import MemoryEngine
from support.virtual_time import end_tasks, eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftKind, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.replication.replication import NodeProcess, Replication
from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, RebuiltEngine
from ringhold.node.state.raft.messages import APPEND, CONFIRM_LEADER, GONE, SNAPSHOT_OFFER, VOTE
from ringhold.node.state.raft.validation import InvalidMessage
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import replica_key, row_key
from ringhold.node.state.storage.replica_records import INSTALLING, load_replica_record, put_new_replica

GROUP = 3
GENERATION = 7
REBUILT_IN_GENERATION = 5


class RecordingTransport:
    """Keeps the messages that the node sends."""

    def __init__(self) -> None:
        self.messages: list[RaftMessage] = []

    def post(self, peer_id: str, message: RaftMessage) -> None:
        assert peer_id == "leader"
        self.messages.append(message)

    def send_all(self, messages: Iterable[tuple[str, RaftMessage]]) -> None:
        for peer_id, message in messages:
            self.post(peer_id, message)

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        raise AssertionError("no heartbeats are expected")

    def take_gone(self) -> list[tuple[int, int]]:
        """(replica id, loss generation) of the GONE messages since the last call."""
        found = [(each.source_replica, each.loss_generation) for each in self.messages if each.kind == GONE]
        self.messages.clear()
        return found


@asynccontextmanager
async def running_groups(
    engine: MemoryEngine, *, rebuilt_since: int = 0
) -> AsyncIterator[tuple[Replication, RecordingTransport]]:
    """The groups of node n1 in generation `GENERATION`."""
    if rebuilt_since:
        rebuilt = RebuiltEngine("c1", rebuilt_since, "it was lost", None)
        engine.write(WriteBatch({REBUILT_ENGINE_KEY: rebuilt.encode()}))
    transport = RecordingTransport()
    replication = Replication(
        process=NodeProcess("n1", GENERATION),
        engine=engine,
        clock=LoopClock(),
        rng=Random(1),
        transport=transport,
        publish=ignore,
    )
    loops = [
        asyncio.ensure_future(loop) for loop in (replication.write_loop.run(), replication.replica_set.run_deletion())
    ]
    try:
        yield replication, transport
    finally:
        await end_tasks(loops)


def send(
    replication: Replication, replica_id: int, kind: RaftKind = SNAPSHOT_OFFER, loss_generation: int = 0, term: int = 2
) -> None:
    """A message from the leader of the group."""
    message = RaftMessage(
        kind=kind, group=GROUP, term=term, target_replica=replica_id, source_replica=1, loss_generation=loss_generation
    )
    message.commit = replica_id
    replication.inbox.receive("leader", [message], 0)


@virtual_time
async def test_a_rebuilt_node_creates_only_replicas_that_were_added_after_the_loss() -> None:
    """Any other id may have been here before, even if no message has named it yet."""
    engine = MemoryEngine()
    async with running_groups(engine, rebuilt_since=REBUILT_IN_GENERATION) as (replication, transport):
        for replica_id, kind, loss_generation in (
            (40, APPEND, 0),
            (100, SNAPSHOT_OFFER, 0),
            (100, CONFIRM_LEADER, 0),
            (100, SNAPSHOT_OFFER, REBUILT_IN_GENERATION),  # a restored disk may have repeated that generation
            (100, SNAPSHOT_OFFER, GENERATION - 1),
        ):
            send(replication, replica_id, kind, loss_generation)
            await eventually(lambda: transport.messages)
            assert transport.take_gone() == [(replica_id, GENERATION)]
            assert not replication.groups.has_replica(GROUP)
        send(replication, 200, SNAPSHOT_OFFER, GENERATION)
        assert replication.replica_set.replica_id(GROUP) == 200
        send(replication, 100, SNAPSHOT_OFFER, 0)
        await eventually(lambda: transport.take_gone() == [(100, GENERATION)])
        assert replication.replica_set.replica_id(GROUP) == 200


@virtual_time
async def test_a_rebuilt_node_does_not_take_its_generation_for_proof() -> None:
    """On a restored disk, an earlier process had the same one, and a leader may know of it only from the log."""
    async with running_groups(MemoryEngine(), rebuilt_since=GENERATION) as (replication, transport):
        for replica_id, term in ((9, 2), (14, 3), (14, 3)):
            send(replication, replica_id, loss_generation=GENERATION, term=term)
            await eventually(lambda: transport.messages)
            assert transport.take_gone() == [(replica_id, GENERATION)]
        send(replication, 20, loss_generation=GENERATION, term=3)
        assert replication.replica_set.replica_id(GROUP) == 20


@virtual_time
async def test_only_a_snapshot_offer_creates_a_replica() -> None:
    """Other messages to an unknown replica are ignored, and so are offers to the first replica of a group."""
    engine = MemoryEngine()
    async with running_groups(engine) as (replication, transport):
        for replica_id, kind in ((5, APPEND), (5, CONFIRM_LEADER), (5, VOTE), (0, SNAPSHOT_OFFER)):
            send(replication, replica_id, kind)
            await pass_time(0.1)
            assert not replication.groups.has_replica(GROUP)
            assert transport.take_gone() == []
        send(replication, 5, SNAPSHOT_OFFER)
        record = load_replica_record(engine, GROUP)
        assert record is not None
        assert (record.status, record.replica_id) == (INSTALLING, 5)


@virtual_time
async def test_a_damaged_replica_record_means_that_every_earlier_replica_is_lost() -> None:
    """The id is unknown, also after another restart. Only a replica that was added after the loss is created."""
    engine, batch = MemoryEngine(), WriteBatch()
    put_new_replica(batch, GROUP, ReplicaRecord(status=INSTALLING, replica_id=9))
    batch.put(replica_key(GROUP), b"\x01not what was written")
    engine.write(batch)
    async with running_groups(engine) as (replication, transport):
        replication.replica_set.open(GROUP)
        send(replication, 9)
        await eventually(lambda: transport.take_gone() == [(9, GENERATION)])
    async with running_groups(engine) as (replication, transport):
        replication.replica_set.open(GROUP)
        send(replication, 12, loss_generation=GENERATION - 1)
        await eventually(lambda: transport.take_gone() == [(12, GENERATION)])
        await pass_time(0.1)  # until the data of the lost replica is deleted
        send(replication, 15, loss_generation=GENERATION)
        assert replication.replica_set.replica_id(GROUP) == 15


@virtual_time
async def test_an_earlier_replica_is_reported_as_gone() -> None:
    """A later one takes the place of the present replica, once that is deleted."""
    for kind in [APPEND, SNAPSHOT_OFFER]:
        engine = MemoryEngine()
        async with running_groups(engine) as (replication, transport):
            send(replication, 5)
            send(replication, 4, kind)
            await eventually(lambda: transport.take_gone() == [(4, GENERATION)])
            send(replication, 6)
            assert not replication.groups.has_replica(GROUP)
            await pass_time(0.1)
            send(replication, 6)
            assert replication.replica_set.replica_id(GROUP) == 6


@virtual_time
async def test_a_replica_is_replaced_only_by_an_entry_that_can_have_added_another() -> None:
    """The leader has committed that entry, and the replica has not. One wrong id would destroy a healthy replica."""
    async with groups_cluster(GROUP) as nodes:
        for replica_id, reason in ((1, "has not added"), (2, "after the commit index")):
            term = nodes["n1"].groups.term(GROUP)
            offer = RaftMessage(kind=SNAPSHOT_OFFER, group=GROUP, term=term, commit=1, target_replica=replica_id)
            with pytest.raises(InvalidMessage, match=reason):
                nodes["n2"].replication.inbox.receive("n1", [offer], 0)
            assert nodes["n2"].replication.replica_set.is_healthy(GROUP)


@virtual_time
async def test_the_kept_rows_of_a_lost_replica_go_before_a_new_one_is_created() -> None:
    engine, row = MemoryEngine(), row_key(GROUP, b"k")
    engine.write(WriteBatch({replica_key(GROUP): b"rot", row: b"kept"}))
    async with running_groups(engine) as (replication, _):
        replication.replica_set.open(GROUP)
        replication.replica_set.keep_if_lost(GROUP)
        await pass_time(5)
        assert engine.get(row) == b"kept"
        send(replication, 9, loss_generation=GENERATION)
        assert replication.replica_set.replica_id(GROUP) is None
        await pass_time(5)
        send(replication, 9, loss_generation=GENERATION)
        assert (replication.replica_set.replica_id(GROUP), engine.get(row)) == (9, None)
