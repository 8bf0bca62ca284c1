"""Write cycles on three nodes: what shares a write, a sync and a frame, and what is sent before or after the sync."""

import asyncio

import pytest
from simulation.world.loop import simulate
from support.groups_cluster import GroupsCluster, groups_cluster
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import propose, rows_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE, PRE_VOTE, VOTE, VOTE_RESPONSE
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import EngineFailed

MANY = range(1, 21)


def last_stored(engine: MemoryEngine, group: int) -> int:
    """The index of the newest log entry in the engine."""
    rows = engine.scan(*keyspace.kind_range(keyspace.Kind.LOG, group), limit=1, reverse=True)
    return keyspace.split_log_key(rows[0][0])[1]


def costs(nodes: GroupsCluster) -> dict[str, tuple[int, int]]:
    """The number of engine writes and syncs of each node."""
    return {name: (node.engine.stats().batches_written, node.gate.syncs) for name, node in nodes.nodes.items()}


@virtual_time
async def test_many_groups_share_one_write_one_sync_and_one_frame_per_peer() -> None:
    """A write cycle costs the same for one group as for twenty."""
    async with groups_cluster(*MANY) as nodes:
        before = costs(nodes)
        nodes.network.frames.clear()
        leader = nodes["n1"].replication
        await asyncio.gather(*(propose(leader, group, set_of(b"k"), request_id=b"1") for group in MANY))
        await eventually(nodes.is_settled)
        for name, (writes, syncs) in costs(nodes).items():
            assert (writes - before[name][0], syncs - before[name][1]) == (2, 1)
        for peer in ("n2", "n3"):
            appended, *_ = [count for source, target, count in nodes.network.frames if (source, target) == ("n1", peer)]
            assert appended == len(MANY)
            answered = [count for source, _, count in nodes.network.frames if source == peer]
            assert answered == [len(MANY)]


@virtual_time
async def test_entries_are_sent_before_the_sync_and_acknowledgements_after() -> None:
    """P1: a copy counts only when it is durable, including the leader's own. Any majority is sufficient."""
    async with groups_cluster(1) as nodes:
        nodes.network.sent.clear()
        nodes["n1"].gate.close()
        nodes["n2"].gate.close()
        future = propose(nodes["n1"].replication, 1, set_of(b"k"), request_id=b"1")
        await pass_time(0.02)
        assert nodes.network.kinds("n1", "n2") == [APPEND]
        assert nodes.network.kinds("n2", "n1") == []
        assert nodes.network.kinds("n3", "n1") == [APPEND_RESPONSE]
        assert not future.done()
        nodes["n2"].gate.open()
        await future
        assert nodes["n1"].gate.waiting


@virtual_time
async def test_committed_entries_are_applied_during_a_sync() -> None:
    """Other nodes have the entry durably, so it is applied and answered. A lost local copy is sent again."""
    async with groups_cluster(1) as nodes:
        nodes["n1"].gate.close()
        await propose(nodes["n1"].replication, 1, set_of(b"k"), request_id=b"1")
        assert nodes["n1"].gate.waiting
        assert list(rows_of(nodes["n1"].engine, 1)) == [b"k"]
        nodes.crash("n1")
        nodes.restart("n1")
        assert rows_of(nodes["n1"].engine, 1) == {}
        await eventually(nodes.is_settled)
        assert list(rows_of(nodes["n1"].engine, 1)) == [b"k"]


@virtual_time
async def test_a_follower_stores_nothing_while_its_engine_would_delay_writes() -> None:
    """The others commit without it. It keeps supporting the leader, and continues after the compactions."""
    async with groups_cluster(1) as nodes:
        follower = nodes["n2"]
        follower.engine.backlog = 1.0
        await pass_time(0.2)  # the next tick measures the backlog
        written = follower.engine.stats().batches_written
        for number in range(20):
            await propose(nodes["n1"].replication, 1, set_of(b"%d" % number), request_id=b"%d" % number)
        await pass_time(2)
        assert follower.engine.stats().batches_written == written
        assert nodes["n1"].replication.liveness.is_peer_alive("n2")
        follower.engine.backlog = 0.0
        await eventually(nodes.is_settled)
        assert len(rows_of(follower.engine, 1)) == 20


@virtual_time
async def test_rows_are_never_ahead_of_the_stored_log() -> None:
    """A follower that learns of a commit before it has stored the entry applies it only after storing it."""
    async with groups_cluster(1) as nodes:
        follower = nodes["n2"]
        follower.gate.close()
        for number in range(5):
            await propose(nodes["n1"].replication, 1, set_of(b"%d" % number), request_id=b"%d" % number)
        await pass_time(0.2)
        applied = load_state(follower.engine, 1).applied_index
        assert applied <= last_stored(follower.engine, 1) < nodes["n1"].groups.state_machine(1).state.applied_index
        follower.gate.open()
        await eventually(nodes.is_settled)
        assert len(rows_of(follower.engine, 1)) == 5


@virtual_time
async def test_votes_are_sent_after_their_sync() -> None:
    """A candidate's own vote and a vote for another must be durable first. Pre-votes need no sync."""
    async with groups_cluster(1) as nodes:
        for name in ("n2", "n3"):
            nodes[name].gate.close()
        nodes.crash("n1")
        nodes.network.sent.clear()
        await pass_time(4)
        kinds = nodes.network.kinds("n2", "n3") + nodes.network.kinds("n3", "n2")
        assert PRE_VOTE in kinds
        assert VOTE not in kinds
        nodes["n2"].gate.open()
        await eventually(lambda: VOTE in nodes.network.kinds("n2", "n3"))
        await pass_time(0.05)
        assert VOTE_RESPONSE not in nodes.network.kinds("n3", "n2")
        nodes["n3"].gate.open()
        await eventually(lambda: nodes.leader_of(1))


async def fail_engine(fault: str, victim: str) -> None:
    async with groups_cluster(1) as nodes:
        nodes.network.sent.clear()
        setattr(nodes[victim].engine, fault, EngineFailed("EIO"))
        future = propose(nodes["n1"].replication, 1, set_of(b"k"), request_id=b"1")
        with pytest.raises(EngineFailed, match="EIO"):
            await nodes[victim].running
        assert APPEND_RESPONSE not in nodes.network.kinds(victim, "n1")
        in_doubt = {b"k"} if victim == "n1" else set()
        assert not (in_doubt and future.done())
        nodes.crash(victim)
        await eventually(nodes.is_settled)
        leader = nodes[nodes.leader_of(1) or ""].replication
        await propose(leader, 1, set_of(b"more"), request_id=b"2")
        await eventually(nodes.is_settled)
        for node in nodes.nodes.values():
            assert set(rows_of(node.engine, 1)) | in_doubt == {b"k", b"more"}


@pytest.mark.long
def test_an_engine_failure_stops_only_its_own_node() -> None:
    """Leader or not, the node acknowledges nothing after a failed write or sync. The others continue."""
    for fault in ("fail_next_write", "fail_next_sync"):
        for victim in ("n1", "n2"):
            simulate(fail_engine(fault, victim))


@pytest.mark.long
@virtual_time
async def test_acknowledged_writes_survive_a_crash_of_all_nodes() -> None:
    """P1: a majority has the entries durably, and only a replica with these entries can be elected."""
    async with groups_cluster(*MANY) as nodes:
        leader = nodes["n1"].replication
        await asyncio.gather(*(propose(leader, group, set_of(b"k"), request_id=b"1") for group in MANY))
        for name in ("n1", "n2", "n3"):
            nodes.crash(name)
        for name in ("n1", "n2", "n3"):
            nodes.restart(name)
        await eventually(nodes.is_settled)
        for node in nodes.nodes.values():
            assert all(list(rows_of(node.engine, group)) == [b"k"] for group in MANY)
            assert node.replication.admission.pending_commands == 0


@virtual_time
async def test_a_restarted_node_does_not_vote_for_a_while() -> None:
    """A leader may still rely on promises that the restarted node has forgotten. They expire after 1.1 s."""
    async with groups_cluster(1) as nodes:
        nodes.network.cut("n1", ["n3"])
        await pass_time(3)
        assert nodes.leader_of(1) == "n1"
        nodes.crash("n2")
        nodes.network.cut("n1", ["n2"])
        nodes.restart("n2")
        began = nodes.clock.now()
        await eventually(lambda: nodes["n2"].groups.has_read_lease(1) or nodes["n3"].groups.has_read_lease(1))
        assert nodes.clock.now() - began >= 1.1
        assert not nodes["n1"].groups.has_read_lease(1)
