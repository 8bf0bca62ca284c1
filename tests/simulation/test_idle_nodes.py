"""An idle node leaves out ticks, and lets its links to nodes without a common group rest. Faults are still noticed."""

from collections import Counter
from itertools import permutations

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.loop import holds_within
from simulation.world.machines import Machine
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.links import REST_ROUNDS
from ringhold.node.cluster.replication.replication import Replication
from ringhold.node.state.raft.support import HEARTBEAT_INTERVAL_S
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

REST_S = REST_ROUNDS * HEARTBEAT_INTERVAL_S


def heartbeats_sent(source: Machine, target: Machine) -> int:
    return max(source.node.replication._support._heartbeats_sent_at[target.node_id])


def is_alive_for(observer: Machine, peer: Machine) -> bool:
    return observer.node.replication.liveness.is_peer_alive(peer.node_id)


async def resting_pair(cluster: FaultFreeCluster) -> tuple[Machine, Machine, bytes]:
    """Grow the cluster. Returns a node, one that shares no group with it, and a key that the second one leads."""
    for _ in range(4):
        await cluster.join()
    await cluster.wait_until_settled()
    await pass_time(4 * REST_S)
    keys = [b"key:%d" % number for number in range(100)]
    for gateway, leader in permutations(cluster.machines, 2):
        links = [each.node.peering._links._links[other.node_id] for each, other in permutations((gateway, leader))]
        for key in keys if all(link.may_be_silent for link in links) else ():
            if leader.node.groups.is_leader(group_of_partition(partition_of(key, cluster.topology.partitions))):
                return gateway, leader, key
    raise AssertionError("no link to a leader rests")


async def write(cluster: FaultFreeCluster, gateway: Machine, key: bytes, timeout_s: float) -> None:
    request = kv_pb2.SetRequest(key=key, value=b"v")
    await cluster.run_on(gateway.name, lambda node: node.gateway.mutate(request, gateway.clock.now() + timeout_s))


@pytest.mark.exhaustive
def test_a_resting_link_carries_few_heartbeats_and_fails_no_request() -> None:
    """It serves at once. A cut is noticed soon if the link is used, later if not, and isolation as soon as ever."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        gateway, leader, key = await resting_pair(cluster)
        network, before = cluster.simulator.network, heartbeats_sent(gateway, leader)
        assert not await holds_within(3 * REST_S, lambda: not is_alive_for(gateway, leader))
        assert 2 <= heartbeats_sent(gateway, leader) - before <= 4

        await write(cluster, gateway, key, 0.2)
        assert not await holds_within(3 * REST_S, lambda: not is_alive_for(gateway, leader))

        for is_used, noticed_s in ((True, 1.5), (False, 5.0)):
            await cluster.wait_until(lambda: gateway.node.peering._links._links[leader.node_id].may_be_silent)
            await pass_time(REST_S)
            network.block(gateway.name, leader.name)
            network.block(leader.name, gateway.name)
            began_at = gateway.clock.now()
            if is_used:
                await write(cluster, gateway, key, 3.0)
            assert await holds_within(
                began_at + noticed_s - gateway.clock.now(), lambda: not is_alive_for(gateway, leader)
            )
            network.heal_all()

        await cluster.wait_until(lambda: gateway.node.peering._links._links[leader.node_id].may_be_silent)
        await pass_time(REST_S)
        liveness = gateway.node.replication.liveness
        for other in cluster.machines:
            if other not in (gateway, leader):
                network.block(other.name, gateway.name)
        assert not await holds_within(2 * REST_S, lambda: liveness.is_isolated)
        network.block(leader.name, gateway.name)
        assert await holds_within(1.7, lambda: liveness.is_isolated)

    run_without_faults(scenario)


def test_a_steady_node_ticks_rarely_also_with_ttls_and_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    """TTLs cause no log entries, and followers apply a lone write after one tick of the leader."""
    ticks: Counter[Replication] = Counter()
    monkeypatch.setattr(Replication, "_tick_transactions", lambda self, _now: ticks.update([self]))

    async def scenario(cluster: FaultFreeCluster) -> None:
        request = kv_pb2.SetRequest(key=b"key", ttl_ms=60_000)
        await cluster.run_on("n1", lambda node: node.gateway.mutate(request, cluster.machine("n1").clock.now() + 5))
        group = group_of_partition(partition_of(b"key", cluster.topology.partitions))
        replicas = [machine.node.replication.replica_set.replicas[group] for machine in cluster.machines]
        await pass_time(5)
        last_index = replicas[0].log.last_index
        ticks.clear()
        await pass_time(3)
        assert len(ticks) == 3
        assert max(ticks.values()) <= 25
        assert replicas[0].log.last_index == last_index

        ticks.clear()
        began_at = cluster.machines[0].clock.now()
        while cluster.machines[0].clock.now() < began_at + 3:
            await write(cluster, cluster.machines[0], b"other", 1.0)
            await pass_time(0.04)
        assert max(ticks.values()) <= 25

        await pass_time(1)
        for _ in range(10):
            await write(cluster, cluster.machines[0], b"key", 1.0)
            await pass_time(0.19)
            assert len({replica.applied_index for replica in replicas}) == 1
            await pass_time(0.61)

    run_without_faults(scenario)
