"""Leadership transfers: to the preferred leader, and away from a node that refuses leadership."""

import asyncio

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose, rows_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.state.raft.messages import PRE_VOTE, TIMEOUT_NOW

MANY = range(1, 13)


def leads_any(nodes: GroupsCluster, name: str) -> bool:
    replication = nodes[name].replication
    return any(map(replication.groups.is_leader, replication.groups.group_ids))


@pytest.mark.long
@virtual_time
async def test_leaderships_return_to_the_preferred_leader() -> None:
    """After a restart the node gets its groups back when it has caught up, without a pre-vote."""
    async with groups_cluster(*MANY) as nodes:
        nodes.crash("n1")
        await eventually(nodes.is_settled)
        nodes.restart("n1")
        nodes.network.sent.clear()
        await eventually(lambda: len(nodes["n1"].groups.led_groups) == len(MANY))
        assert all(PRE_VOTE not in nodes.network.kinds("n1", peer) for peer in ("n2", "n3"))
        assert nodes.network.kinds("n2", "n1").count(TIMEOUT_NOW) + nodes.network.kinds("n3", "n1").count(
            TIMEOUT_NOW
        ) == len(MANY)


@pytest.mark.long
@virtual_time
async def test_commands_during_a_transfer_have_a_known_outcome() -> None:
    """Each command is either applied or fails with NotLeader. The old leader commits what it has appended first."""
    async with groups_cluster(*MANY) as nodes:
        replication = nodes["n1"].replication
        replication.transfers.set_leadership_blocker("test", True)
        outcomes: list[asyncio.Future[object]] = []
        number = 0
        while leads_any(nodes, "n1"):
            for group in filter(replication.groups.is_leader, MANY):
                number += 1
                future = propose(replication, group, set_of(b"%d" % number), request_id=b"%d" % number)
                outcomes.append(asyncio.ensure_future(future))
            await pass_time(0.003)
        results = await asyncio.gather(*outcomes, return_exceptions=True)
        refused = [result for result in results if isinstance(result, Exception)]
        assert all(isinstance(error, NotLeader) for error in refused)
        assert len(refused) < number
        await eventually(nodes.is_settled)
        assert sum(len(rows_of(nodes["n2"].engine, group)) for group in MANY) == number - len(refused)


@pytest.mark.long
@virtual_time
async def test_a_node_refuses_leadership_while_any_blocker_is_set() -> None:
    """It transfers all leaderships away, and gets them back when the last blocker is cleared."""
    async with groups_cluster(*MANY) as nodes:
        replication = nodes["n1"].replication
        replication.transfers.set_leadership_blocker("disk full", True)
        replication.transfers.set_leadership_blocker("other", True)
        await eventually(lambda: not leads_any(nodes, "n1"))
        await eventually(nodes.is_settled)
        replication.transfers.set_leadership_blocker("other", False)
        await pass_time(5)
        assert replication.groups.led_groups == []
        replication.transfers.set_leadership_blocker("disk full", False)
        await eventually(lambda: len(replication.groups.led_groups) == len(MANY))


@virtual_time
async def test_a_stopping_node_transfers_its_leaderships() -> None:
    """`transfer_leaderships` returns when other nodes lead the groups."""
    async with groups_cluster(*MANY) as nodes:
        began = nodes.clock.now()
        await nodes["n1"].replication.transfer_leaderships()
        assert not leads_any(nodes, "n1")
        await eventually(lambda: all(nodes.leader_of(group) in ("n2", "n3") for group in MANY))
        assert nodes.clock.now() - began < 1.5


@virtual_time
async def test_a_single_node_stops_without_a_transfer() -> None:
    """There is no other node that could lead, so the call returns at once."""
    async with leading_groups(MemoryEngine(), [1]) as replicas:
        async with asyncio.timeout(0.1):
            await replicas.transfer_leaderships()
        assert replicas.groups.has_read_lease(1)


@pytest.mark.parametrize("target", ["dead", "refusing", "lagging"])
@virtual_time
async def test_a_leadership_is_not_transferred_to_an_unsuitable_node(target: str) -> None:
    """A dead node, one that refuses leadership, or one that has not caught up is no target. The leader goes on."""
    async with groups_cluster(1) as nodes:
        nodes["n2"].replication.transfers.set_leadership_blocker("test", True)
        match target:
            case "dead":
                nodes.crash("n3")
            case "refusing":
                nodes["n3"].replication.transfers.set_leadership_blocker("test", True)
            case "lagging":
                nodes.network.hold("n1", "n3")
                await propose(nodes["n1"].replication, 1, set_of(b"k"), request_id=b"1")
        await pass_time(1.2)
        nodes.network.sent.clear()
        async with asyncio.timeout(0.1):
            await nodes["n1"].replication.transfer_leaderships()
        await pass_time(2)
        assert all(message.kind != TIMEOUT_NOW for _, _, message in nodes.network.sent)
        assert nodes["n1"].groups.has_read_lease(1)
        await propose(nodes["n1"].replication, 1, set_of(b"more"), request_id=b"2")


@pytest.mark.long
@virtual_time
async def test_a_leader_with_a_stuck_sync_transfers_its_leadership() -> None:
    """Another node leads within two seconds. The leadership returns some time after the disk has recovered."""
    async with groups_cluster(1) as nodes:
        nodes["n1"].gate.close()
        await propose(nodes["n1"].replication, 1, set_of(b"k"), request_id=b"1")
        began = nodes.clock.now()
        await eventually(lambda: not leads_any(nodes, "n1"))
        assert nodes.clock.now() - began < 2
        await eventually(lambda: nodes.leader_of(1) in ("n2", "n3"))
        await propose(nodes[nodes.leader_of(1) or ""].replication, 1, set_of(b"more"), request_id=b"2")
        await pass_time(5)
        assert not leads_any(nodes, "n1")
        nodes["n1"].gate.open()
        await eventually(lambda: nodes.leader_of(1) == "n1")
        await eventually(nodes.is_settled)
        assert len(rows_of(nodes["n1"].engine, 1)) == 2


@virtual_time
async def test_a_leader_has_no_lease_after_it_sent_timeout_now() -> None:
    """Ongaro 3.10: from that moment the target can be elected, so the old leader must not answer reads."""
    async with groups_cluster(1) as nodes:
        replication = nodes["n1"].replication
        for source in ("n2", "n3"):
            nodes.network.hold(source, "n1")
        replication.transfers.set_leadership_blocker("test", True)
        await eventually(lambda: any(message.kind == TIMEOUT_NOW for _, _, message in nodes.network.sent))
        assert replication.groups.is_leader(1)
        assert not replication.groups.has_read_lease(1)
        with pytest.raises(NotLeader):
            replication.groups.read(1, [b"k"])
        await eventually(lambda: nodes.leader_of(1) in ("n2", "n3"))
        future = asyncio.ensure_future(replication.groups.confirm_leadership(1))
        for source in ("n2", "n3"):
            nodes.network.release(source, "n1")
        with pytest.raises(NotLeader):
            await future
