"""Reads of replicated groups: with a lease, after asking a majority, and stale with a staleness bound (P2)."""

import asyncio

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.node.cluster.replication.pending import NotLeader, ReadAnswer
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.raft.messages import CONFIRM_LEADER
from ringhold.node.state.raft.states import ReplicaConfig
from ringhold.node.state.statemachine.encoding import decode_row

NO_LEASES = GroupsConfig(replica=ReplicaConfig(uses_leases=False))


def value_of(answer: ReadAnswer) -> bytes | None:
    (row,) = answer.rows
    return None if row is None else decode_row(row).value


async def write(nodes: GroupsCluster, value: bytes) -> None:
    leader = nodes[nodes.leader_of(1) or ""].replication
    await propose(leader, 1, set_of(b"k", value), request_id=value)


@virtual_time
async def test_a_leader_with_a_lease_reads_without_a_message() -> None:
    """`confirm_leadership` needs no message either. A follower refuses and names the leader."""
    async with groups_cluster(1) as nodes:
        await write(nodes, b"v")
        await eventually(nodes.is_settled)
        nodes.network.sent.clear()
        replication = nodes["n1"].replication
        assert value_of(replication.groups.read(1, [b"k"])) == b"v"
        await replication.groups.confirm_leadership(1)
        assert nodes.network.sent == []
        with pytest.raises(NotLeader) as caught:
            nodes["n2"].groups.read(1, [b"k"])
        assert (caught.value.leader_hint, caught.value.term) == ("n1", replication.groups.term(1))
        with pytest.raises(NotLeader):
            await nodes["n2"].groups.confirm_leadership(1)


@virtual_time
async def test_without_leases_a_read_asks_a_majority() -> None:
    """One answer of two followers is enough. A leader that gets none does not read."""
    async with groups_cluster(1, config=NO_LEASES) as nodes:
        replication = nodes["n1"].replication
        await propose(replication, 1, set_of(b"k", b"v"), request_id=b"1")
        assert not replication.groups.has_read_lease(1)
        assert replication.groups.led_groups == [1]
        with pytest.raises(NotLeader):
            replication.groups.read(1, [b"k"])
        nodes.network.sent.clear()
        nodes.network.hold("n2", "n1")
        await replication.groups.confirm_leadership(1)
        assert value_of(replication.groups.read_confirmed(1, [b"k"])) == b"v"
        assert nodes.network.kinds("n1", "n3").count(CONFIRM_LEADER) == 1
        nodes.network.hold("n3", "n1")
        waiting = asyncio.ensure_future(replication.groups.confirm_leadership(1))
        await pass_time(0.3)
        assert not waiting.done()
        nodes.network.release("n2", "n1")
        await waiting


@virtual_time
async def test_reads_share_a_confirmation_round() -> None:
    """Reads that arrive during a round wait for the next one, which they share (Ongaro 6.4)."""
    async with groups_cluster(1, config=NO_LEASES) as nodes:
        replication = nodes["n1"].replication
        nodes.network.sent.clear()
        first = asyncio.ensure_future(replication.groups.confirm_leadership(1))
        await run_ready_tasks()
        later = [asyncio.ensure_future(replication.groups.confirm_leadership(1)) for _ in range(10)]
        await run_ready_tasks()
        await first
        assert not any(each.done() for each in later)
        await asyncio.gather(*later)
        assert nodes.network.kinds("n1", "n2").count(CONFIRM_LEADER) == 2


@virtual_time
async def test_a_stale_read_has_a_staleness_bound() -> None:
    """Heartbeats keep the bound of an idle group below half a second. For a leader with a lease it is 0."""
    async with groups_cluster(1) as nodes:
        await write(nodes, b"v")
        await eventually(nodes.is_settled)
        for _ in range(20):
            await pass_time(0.37)
            for name, node in nodes.nodes.items():
                answer = node.groups.read_stale(1, [b"k"])
                assert value_of(answer) == b"v"
                assert answer.behind_ms is not None
                assert (answer.behind_ms == 0) == (name == "n1")
                assert answer.behind_ms <= 1.1 * 3 * 150


@pytest.mark.long
@virtual_time
async def test_the_staleness_bound_grows_without_a_leader() -> None:
    """It grows with the replica's own clock, with an allowance for clock drift."""
    async with groups_cluster(1) as nodes:
        await write(nodes, b"v")
        await eventually(nodes.is_settled)
        nodes.network.cut("n3", ["n1", "n2"])
        await pass_time(5)
        early = nodes["n3"].groups.behind_ms(1)
        await pass_time(10)
        late = nodes["n3"].groups.behind_ms(1)
        assert early is not None
        assert late is not None
        assert 5_000 <= early <= 1.1 * 5_500
        assert late - early == pytest.approx(11_000, abs=2)


@virtual_time
async def test_the_staleness_bound_is_unknown_after_a_restart() -> None:
    """It becomes known when a leader with a lease has reported its commit index."""
    async with groups_cluster(1) as nodes:
        await write(nodes, b"v")
        await eventually(nodes.is_settled)
        nodes.crash("n3")
        nodes.network.cut("n3", ["n1", "n2"])
        nodes.restart("n3")
        await pass_time(2)
        assert nodes["n3"].groups.read_stale(1, [b"k"]).behind_ms is None
        nodes.network.heal()
        await eventually(lambda: nodes["n3"].groups.behind_ms(1) is not None)


@virtual_time
async def test_the_staleness_bound_covers_every_missing_write() -> None:
    """A write that the replica lacks was acknowledged within the bound, even if messages are delayed."""
    async with groups_cluster(1) as nodes:
        await write(nodes, b"old")
        await eventually(nodes.is_settled)
        nodes.network.hold("n1", "n3")
        await write(nodes, b"new")
        acknowledged = nodes.clock.now()
        for _ in range(30):
            await pass_time(0.1)
            answer = nodes["n3"].groups.read_stale(1, [b"k"])
            assert value_of(answer) == b"old"
            assert answer.behind_ms is None or answer.behind_ms >= (nodes.clock.now() - acknowledged) * 1000
        nodes.network.release("n1", "n3")
        await eventually(lambda: value_of(nodes["n3"].groups.read_stale(1, [b"k"])) == b"new")
        await eventually(lambda: (nodes["n3"].groups.behind_ms(1) or 9_999) < 500)


@virtual_time
async def test_a_delayed_message_counts_from_when_it_was_sent() -> None:
    """The leader may have committed more since then, or may have lost the leadership."""
    async with groups_cluster(1) as nodes:
        nodes.network.hold("n1", "n3")
        await write(nodes, b"new")
        await pass_time(2)
        nodes.network.release("n1", "n3")
        nodes.network.cut("n3", ["n1", "n2"])
        await pass_time(0.01)
        answer = nodes["n3"].groups.read_stale(1, [b"k"])
        assert value_of(answer) in (None, b"new")
        assert answer.behind_ms is not None
        assert answer.behind_ms >= 2_000


@pytest.mark.long
@virtual_time
async def test_an_idle_group_sends_no_messages() -> None:
    """Only heartbeats are sent, one for each pair of nodes, and the leases hold."""
    async with groups_cluster(*range(1, 9)) as nodes:
        await pass_time(2)
        nodes.network.sent.clear()
        before = {name: node.engine.stats().batches_written for name, node in nodes.nodes.items()}
        await pass_time(20)
        assert nodes.network.sent == []
        assert {name: node.engine.stats().batches_written for name, node in nodes.nodes.items()} == before
        assert len(nodes["n1"].groups.led_groups) == 8


@virtual_time
async def test_a_member_with_a_different_digest_is_probed() -> None:
    """The leader sends a probe after two different digests. A group with equal digests stays idle."""
    async with groups_cluster(1, 2) as nodes:
        await pass_time(2)
        nodes.network.hold("n1", "n3")
        await write(nodes, b"v")
        await pass_time(0.2)
        nodes.network.sent.clear()
        await pass_time(1)
        asked = [message for source, target, message in nodes.network.sent if (source, target) == ("n1", "n3")]
        assert asked
        nodes.network.release("n1", "n3")
        await eventually(nodes.is_settled)
        await pass_time(1)
        nodes.network.sent.clear()
        await pass_time(5)
        assert nodes.network.sent == []
