"""Replicas that the log can't bring up to date install a snapshot, and then equal the others byte for byte."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

import pytest
from simulation.world.loop import simulate
from support.crash_loss import CrashLoss
from support.groups_cluster import GroupsCluster, groups_cluster
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_record, with_node
from support.rows import set_of
from support.single_node_groups import propose, rows_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.node.cluster.peers.transport import SessionEnded
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.cluster.replication.replication import GroupsConfig, Replication
from ringhold.node.cluster.snapshots import chunks, source
from ringhold.node.cluster.snapshots.chunks import SNAPSHOT_KINDS
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig
from ringhold.node.state.statemachine.topology import TopologyStateMachine, encode_change
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import Engine, EngineFailed, Row, WriteBatch
from ringhold.node.state.storage.replica_records import HEALTHY, load_replica_record
from ringhold.ring.changes import TopologyChange
from ringhold.ring.topology import SYSTEM_GROUP

pytestmark = pytest.mark.long

CONFIG = GroupsConfig(
    applier=ApplierConfig(compact_entries_min=8), replica=ReplicaConfig(log_bounds=LogBounds.fixed(entries_max=20))
)
COPIED = (keyspace.Kind.STATE, *SNAPSHOT_KINDS)


def content_of(engine: Engine, group: int = 1) -> list[Row]:
    """All data that the replicas of a group have in common."""
    return [row for kind in COPIED for row in engine.scan(*keyspace.kind_range(kind, group), limit=100_000)]


async def write(nodes: GroupsCluster, count: int, prefix: bytes, value: bytes = b"v") -> None:
    """Write `count` entries one after the other."""
    for number in range(count):
        replication = nodes[nodes.leader_of(1) or ""].replication
        name = b"%b:%d" % (prefix, number)
        await propose(replication, 1, set_of(name, value, [("i", name)]), request_id=name)
        await pass_time(0.05)


def assert_equal(nodes: GroupsCluster) -> None:
    contents = [content_of(node.engine) for node in nodes.nodes.values()]
    assert contents[0]
    assert all(content == contents[0] for content in contents)


@virtual_time
async def test_a_replica_that_missed_too_much_installs_a_snapshot() -> None:
    """It then has every row, and continues with the log."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await write(nodes, 10, b"before")
        nodes.crash("n3")
        await write(nodes, 60, b"missed")
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.completed == 1
        assert_equal(nodes)
        await write(nodes, 10, b"after")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.completed == 1
        assert_equal(nodes)


@virtual_time
async def test_an_installation_waits_for_compactions() -> None:
    """Its rows would otherwise be written while the engine delays writes, which blocks the event loop."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        nodes["n3"].engine.backlog = 1.0
        nodes.crash("n3")
        await write(nodes, 60, b"missed")
        nodes.restart("n3")
        await pass_time(5)
        assert nodes["n3"].installer.counts.completed == 0
        nodes["n3"].engine.backlog = 0.0
        await eventually(nodes.is_settled)
        assert_equal(nodes)


@dataclass
class Interruption:
    """Calls `interrupt` with the number of each chunk, from 1."""

    interrupt: Callable[[int], None]
    count: int = 0

    def __call__(self, chunk: SnapshotChunk) -> SnapshotChunk:
        self.count += 1
        self.interrupt(self.count)
        return chunk


async def make_n3_need_a_snapshot(nodes: GroupsCluster, prefix: bytes = b"missed") -> None:
    """Stop n3 until the logs no longer contain what it lacks."""
    await pass_time(0.5)  # until the leader knows that an earlier one has arrived, and keeps no more log for it
    nodes.crash("n3")
    await write(nodes, 40, prefix)


def events_of(nodes: GroupsCluster, node_id: str) -> list[str]:
    return [event for name, event, _ in nodes.events if name == node_id]


@pytest.fixture
def _small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make many chunks of a few rows."""
    monkeypatch.setattr(chunks, "CHUNK_BYTES_MAX", 500)


@pytest.mark.usefixtures("_small_chunks")
def test_an_interrupted_snapshot_is_resumed() -> None:
    """At any chunk: the copy is kept, and only the interrupted chunk is sent again."""

    async def run(at: int) -> int:
        """Break the stream at this chunk. Returns the number of chunks that were sent in total."""
        async with groups_cluster(1, config=CONFIG) as nodes:
            await make_n3_need_a_snapshot(nodes)

            def interrupt(number: int) -> None:
                if number == at:
                    raise SessionEnded("the connection broke")

            interruption = nodes.network.on_chunk = Interruption(interrupt)
            nodes.restart("n3")
            await eventually(nodes.is_settled)
            counts = nodes["n3"].installer.counts
            assert (counts.completed, counts.aborted) == (1, 1 if at == 1 else 0)
            assert len({chunk.transfer_id for _, _, chunk in nodes.network.chunks}) == (2 if at == 1 else 1)
            assert_equal(nodes)
            return interruption.count

    count = simulate(run(10_000))
    assert count > 10
    assert {simulate(run(at)) for at in range(1, count)} == {count + 1}


@pytest.mark.usefixtures("_small_chunks")
@virtual_time
async def test_a_snapshot_starts_again_if_its_source_has_given_it_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first installation is aborted, and nothing of it remains."""
    monkeypatch.setattr(source, "TRANSFER_KEEP_S", 10)
    async with groups_cluster(1, config=CONFIG) as nodes:
        await make_n3_need_a_snapshot(nodes)

        def interrupt(number: int) -> None:
            if number == 5:
                nodes.network.cut("n3", ["n1", "n2"])

        nodes.network.on_chunk = Interruption(interrupt)
        nodes.restart("n3")
        await eventually(lambda: nodes["n3"].installer.counts.running)
        await pass_time(13)
        assert nodes["n1"].source.open_transfers == 0
        nodes.network.heal()
        await eventually(nodes.is_settled)
        assert (nodes["n3"].installer.counts.aborted, nodes["n3"].installer.counts.completed) == (1, 1)
        assert len({chunk.transfer_id for _, _, chunk in nodes.network.chunks}) == 2
        assert_equal(nodes)


@pytest.mark.usefixtures("_small_chunks")
@virtual_time
async def test_a_new_leader_sends_a_new_snapshot() -> None:
    """If the source fails, the received part can't be used. The next leader offers its own snapshot."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await make_n3_need_a_snapshot(nodes)

        def interrupt(number: int) -> None:
            if number == 5:
                nodes.crash("n1")

        nodes.network.on_chunk = Interruption(interrupt)
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert {source for source, _, _ in nodes.network.chunks} == {"n1", "n2"}
        assert_equal(nodes)
        nodes.restart("n1")
        await eventually(nodes.is_settled)
        assert_equal(nodes)


@virtual_time
async def test_a_snapshot_that_contradicts_committed_entries_is_not_installed() -> None:
    """Only a faulty member sends one. It would replace the log, and leave the commit index after its end (P11)."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        replica = nodes["n3"].groups._replicas[1]
        while replica.commit_index == replica.applied_index:  # a follower applies what is committed a little later
            name = b"%d" % replica.log.last_index
            await propose(nodes["n1"].replication, 1, set_of(name, b"v"), request_id=name)

        def change_term(chunk: SnapshotChunk) -> SnapshotChunk:
            if len(nodes.network.chunks) == 1:
                state = chunks.group_state_of(chunk)
                state.applied_index, state.applied_term = replica.applied_index, 0
                chunk.state = add_checksum(state.SerializeToString())
                chunk.checksum = chunks.checksum_of(chunk, 0)
            return chunk

        nodes.network.on_chunk = change_term
        nodes["n3"].replication.replica_set.mark_damaged(1, "a row is damaged")
        await eventually(lambda: nodes["n3"].installer.counts.completed)
        await write(nodes, 3, b"after")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.aborted == 1
        assert_equal(nodes)


@pytest.mark.usefixtures("_small_chunks")
@virtual_time
async def test_a_damaged_chunk_is_not_installed() -> None:
    """The damage is detected, and the snapshot starts again."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await make_n3_need_a_snapshot(nodes)

        def damage(chunk: SnapshotChunk) -> SnapshotChunk:
            if len(nodes.network.chunks) == 5:
                chunk.changes += b"x"
            return chunk

        nodes.network.on_chunk = damage
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert (nodes["n3"].installer.counts.aborted, nodes["n3"].installer.counts.completed) == (1, 1)
        assert_equal(nodes)


@pytest.mark.exhaustive
@pytest.mark.usefixtures("_small_chunks")
def test_a_crash_leaves_no_partial_snapshot() -> None:
    """After a crash at any write, the replica serves all of the snapshot or nothing, and is rebuilt in the end."""

    async def run(at: int, share: int) -> bool:
        """Crash at this write, and lose none or all of the unsynced ones. Returns False if there were fewer writes."""
        async with groups_cluster(1, config=CONFIG) as nodes:
            await write(nodes, 10, b"before")
            await make_n3_need_a_snapshot(nodes)
            nodes.restart("n3")
            fail_after(nodes["n3"].engine, at)
            await eventually(lambda: nodes["n3"].has_failed or nodes.is_settled())
            if not nodes["n3"].has_failed:
                return False
            nodes.crash("n3", CrashLoss(share))
            is_whole = load_replica_record(nodes.engine_of_crashed("n3"), 1) == ReplicaRecord(status=HEALTHY)
            nodes.restart("n3")
            assert nodes["n3"].replication.replica_set.is_healthy(1) is is_whole
            if not is_whole:
                assert_serves_nothing(nodes["n3"].replication)
            await eventually(nodes.is_settled)
            assert_equal(nodes)
            return True

    for share in (0, 1):
        writes = next(at for at in range(1_000) if not simulate(run(at, share)))
        assert writes > 15


def fail_after(engine: MemoryEngine, count: int) -> None:
    """Have the engine fail after `count` more writes."""
    write = engine.write
    left = count

    def counted(batch: WriteBatch) -> None:
        nonlocal left
        if left == 0:
            engine.fail_next_write = EngineFailed("the power is off")
        left -= 1
        write(batch)

    engine.write = counted  # type: ignore[method-assign]


def assert_serves_nothing(replication: Replication) -> None:
    with pytest.raises(NotLeader) as caught:
        replication.groups.read_stale(1, [b"before:0"])
    assert caught.value.is_replica_lost


def damage(engine: Engine, key: bytes) -> None:
    """Flip a bit in the last byte of a stored value."""
    stored = engine.get(key)
    assert stored is not None
    batch = WriteBatch()
    batch.put(key, stored[:-1] + bytes([stored[-1] ^ 1]))
    engine.write(batch)


@virtual_time
async def test_a_damaged_row_of_the_source_is_detected() -> None:
    """The leader stops using its damaged rows instead of sending them. Both replicas are rebuilt from the third."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await write(nodes, 5, b"before")
        await make_n3_need_a_snapshot(nodes)
        damage(nodes["n1"].engine, keyspace.row_key(1, b"before:3"))
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert "replica_damaged" in events_of(nodes, "n1")
        assert nodes["n1"].installer.counts.completed == nodes["n3"].installer.counts.completed == 1
        assert_equal(nodes)
        assert len(rows_of(nodes["n1"].engine, 1)) == 45


def test_a_damaged_row_that_a_command_needs_is_rebuilt() -> None:
    """The command never sees the damaged row. The rows are rebuilt from another replica."""

    async def run(where: str) -> None:
        async with groups_cluster(1, config=CONFIG) as nodes:
            await write(nodes, 5, b"k")
            await eventually(nodes.is_settled)
            damage(nodes[where].engine, keyspace.row_key(1, b"k:3"))
            future = propose(nodes["n1"].replication, 1, set_of(b"k:3", b"new"), request_id=b"again")
            await asyncio.wait([future])
            assert (future.exception() is None) is (where == "n3")
            await eventually(lambda: nodes[where].installer.counts.completed and nodes.is_settled())
            assert_equal(nodes)
            assert rows_of(nodes[where].engine, 1)[b"k:3"].value == b"new"

    for where in ("n1", "n3"):  # the leader, and a follower
        simulate(run(where))


def test_a_replica_without_vote_or_log_is_replaced() -> None:
    """The leader adds a learner with another id on the same node. It becomes a voter when it has caught up."""

    async def run(lost: str) -> None:
        async with groups_cluster(1, config=CONFIG) as nodes:
            await write(nodes, 5, b"k")
            await eventually(nodes.is_settled)
            if lost == "log":
                await propose(nodes["n1"].replication, 1, set_of(b"last"), request_id=b"last")
            nodes.crash("n3", CrashLoss(0))
            disk = nodes.engine_of_crashed("n3")
            if lost == "vote missing":
                batch = WriteBatch()
                batch.delete(keyspace.vote_key(1))
                disk.write(batch)
            elif lost == "log":
                damage(disk, disk.scan(*keyspace.kind_range(keyspace.Kind.LOG, 1), limit=1_000)[-1][0])
            else:
                damage(disk, keyspace.vote_key(1) if lost == "vote" else keyspace.replica_key(1))
            nodes.restart("n3")
            assert not nodes["n3"].groups.has_replica(1)
            await eventually(nodes.is_settled)
            await write(nodes, 5, b"more")
            await eventually(nodes.is_settled)
            configuration = nodes["n1"].groups._replicas[1].configuration
            assert configuration.voting_nodes == ("n1", "n2", "n3")
            assert configuration.replica_ids["n3"] > 0
            assert_equal(nodes)

    for lost in ("vote", "vote missing", "log", "record"):
        simulate(run(lost))


@virtual_time
async def test_the_system_group_installs_a_snapshot() -> None:
    """Its state machine keeps the topology in memory, and is created again from the installed row."""
    async with groups_cluster(SYSTEM_GROUP, config=CONFIG) as nodes:
        nodes.crash("n3")
        replication = nodes["n1"].replication
        for number in range(40):
            state_machine = replication.groups.state_machine(SYSTEM_GROUP)
            assert isinstance(state_machine, TopologyStateMachine)
            present = state_machine.topology
            change = TopologyChange.between(present, with_node(present, node_record(f"more-{number}")))
            await replication.proposals.propose(
                SYSTEM_GROUP, encode_change(change), replication.groups.log_time_ms(SYSTEM_GROUP)
            )
            await pass_time(0.05)
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.completed == 1
        contents = [content_of(node.engine, SYSTEM_GROUP) for node in nodes.nodes.values()]
        assert contents[0] == contents[1] == contents[2]
        rebuilt = nodes["n3"].groups.state_machine(SYSTEM_GROUP)
        assert isinstance(rebuilt, TopologyStateMachine)
        assert rebuilt.topology.node("more-39") is not None
