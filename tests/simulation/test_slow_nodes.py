"""Clients and gateways wait for a node that is working, and leave one that is not. See docs/internals/network.md."""

import asyncio
from itertools import product

import pytest
from simulation.world.healing_cluster import HealingCluster, run
from simulation.world.machines import Machine
from simulation.world.slow_nodes import SlowNode
from support.virtual_time import pass_time

from ringhold import ClientConfig, Set
from ringhold.api.errors import Unavailable
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, usage_pb2
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import SYSTEM_GROUP, group_of_partition

pytestmark = pytest.mark.long

KEY = b"k"
FAILOVER_S_MAX = 2.0
SLOW_S = 6.0
"""Over half of a call's deadline, so no sequence of doubling timeouts would outlast it."""


def group_of(cluster: HealingCluster, key: bytes) -> int:
    return group_of_partition(partition_of(key, cluster.topology.partitions))


def leader_of(cluster: HealingCluster, key: bytes) -> Machine:
    return next(each for each in cluster.machines if each.node.groups.is_leader(group_of(cluster, key)))


async def set_by_client(cluster: HealingCluster) -> None:
    client = cluster.simulator.clients[0]
    await client._run_call(client._core.mutate(Set(KEY, b"v")))


async def start(cluster: HealingCluster) -> Machine:
    """Returns the leader of KEY, once the client knows it."""
    await cluster.start(heal_after_s=0)
    await pass_time(3)
    await set_by_client(cluster)
    return leader_of(cluster, KEY)


async def call_through(cluster: HealingCluster, gateway: Machine, request: object, timeout_s: float = 10.0):
    return await cluster.simulator.clients[0]._network.call(gateway.grpc_address, request, timeout_s)


def test_a_slow_leader_gets_each_request_once() -> None:
    """That holds for a client, and for the writes, reads and queries of a gateway."""

    async def scenario(cluster: HealingCluster) -> None:
        leader = await start(cluster)
        gateway = next(each for each in cluster.machines if each is not leader)
        slow = SlowNode(leader, SLOW_S)
        requests = [kv_pb2.SetRequest(key=KEY), kv_pb2.GetRequest(key=KEY), kv_pb2.ScanRequest(prefix=KEY)]
        await asyncio.gather(set_by_client(cluster), *(call_through(cluster, gateway, each) for each in requests))
        assert [slow.received[kind] for kind in ("Set", "propose", "read", "query")] == [1, 1, 1, 1]

    run(scenario, 3)


def test_a_partial_page_does_not_wait_for_a_slow_leader() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        leader = await start(cluster)
        gateway = next(each for each in cluster.machines if each is not leader)
        SlowNode(leader, 60.0)
        async with asyncio.timeout(SLOW_S):
            page = await call_through(cluster, gateway, kv_pb2.ScanRequest(prefix=KEY, allow_partial=True))
        assert page.missing_partitions

    run(scenario, 3)


def test_a_transaction_commits_although_a_step_is_slow() -> None:
    """Its first attempt counts as stuck and loses its locks, but the next one gets more time."""

    async def scenario(cluster: HealingCluster) -> None:
        home = await start(cluster)
        by_leader = {leader_of(cluster, key).name: key for key in (b"%d" % number for number in range(50))}
        fast, slow = (key for name, key in by_leader.items() if name != home.name)
        SlowNode(leader_of(cluster, slow), 3.0)
        request = kv_pb2.TransactRequest(then=[{"set": {"key": key}} for key in (KEY, fast, slow)])
        assert (await call_through(cluster, home, request, 20.0)).succeeded

    run(scenario, 3)


@pytest.mark.ci_variants("frozen", "hung disk")
@pytest.mark.parametrize("fault", ["frozen", "isolated", "in a minority", "hung disk"])
def test_a_leader_that_does_not_work_is_given_up(fault: str) -> None:
    """All but the frozen one still answer the client's pings. The gateway has no replica, so it sees no election."""

    async def scenario(cluster: HealingCluster) -> None:
        leader = await start(cluster)
        holders = cluster.nodes_holding(group_of(cluster, KEY))
        gateway, companion = (each for each in cluster.machines if each.name not in holders)
        if fault == "frozen":
            leader.process.paused_callbacks = []
        elif fault == "hung disk":
            leader.is_disk_hung = True
            await set_by_client(cluster)  # the followers commit it, while its sync hangs
        else:
            side = [leader.name] if fault == "isolated" else [leader.name, companion.name]
            network = leader.environment.client_network.network
            for inside, outside in product(side, [each.name for each in cluster.machines if each.name not in side]):
                network.block(inside, outside)
                network.block(outside, inside)
        async with asyncio.timeout(FAILOVER_S_MAX):
            await asyncio.gather(set_by_client(cluster), call_through(cluster, gateway, kv_pb2.SetRequest(key=KEY)))

    run(scenario, 5)


@pytest.mark.exhaustive
def test_a_client_leaves_a_gateway_that_only_hears_of_the_leader() -> None:
    """A follower names the leader again and again, but no node that the gateway reaches can relay to it."""

    async def scenario(cluster: HealingCluster) -> None:
        await start(cluster)
        holders = cluster.nodes_holding(group_of(cluster, KEY))
        gateway = await cluster.separate_leader_from_replicas(KEY)
        cluster.separate([leader_of(cluster, KEY)], [each for each in cluster.machines if each.name not in holders])
        await pass_time(2)
        waiting = asyncio.ensure_future(call_through(cluster, gateway, kv_pb2.GetRequest(key=KEY)))
        for _ in range(20):
            topology = await call_through(cluster, gateway, cluster_pb2.TopologyRequest())
            assert not topology.partitions[partition_of(KEY, cluster.topology.partitions)].HasField("leader")
            await pass_time(0.1)
        assert waiting.cancel()
        async with asyncio.timeout(FAILOVER_S_MAX):
            await set_by_client(cluster)

    run(scenario, 5)


@pytest.mark.parametrize("fault", ["frozen", "slow"])
def test_an_administrative_change_waits_only_for_a_working_leader(fault: str) -> None:
    """The gateway answers pings, so the client would not repeat the request."""

    async def scenario(cluster: HealingCluster) -> None:
        await start(cluster)
        leader = next(each for each in cluster.machines if each.node.groups.is_leader(SYSTEM_GROUP))
        gateway = next(each for each in cluster.machines if each is not leader)
        if fault == "frozen":
            leader.process.paused_callbacks = []
        else:
            SlowNode(leader, SLOW_S)
        await call_through(cluster, gateway, usage_pb2.ChangeQuotaRequest(prefix=KEY, bytes_max=1000))
        assert [each.prefix for each in gateway.node.topology_store.topology.quotas] == [KEY]

    run(scenario, 3)


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_an_administrative_change_leaves_a_leader_with_a_hung_disk(is_forwarded: bool) -> None:
    """The followers commit the change, but the leader can't store the new topology."""

    async def scenario(cluster: HealingCluster) -> None:
        await start(cluster)
        leader = cluster.system_leader
        other = next(each for each in cluster.machines if each is not leader)
        leader.is_disk_hung = True
        change = cluster_pb2.ClusterOperation(maintenance={"node": other.name, "on": True})
        async with asyncio.timeout(ClientConfig().bulk_attempt_timeout_s):
            await cluster.change_topology(change, through=other.name if is_forwarded else leader.name)

    run(scenario, 3)


def test_a_query_does_not_wait_for_the_hung_sync_of_its_gateway() -> None:
    """A gateway sets no timer for its own part, so that must end before, during and after the change of leaders."""

    async def scenario(cluster: HealingCluster) -> None:
        leader = await start(cluster)
        leader.is_disk_hung = True
        await call_through(cluster, leader, kv_pb2.SetRequest(key=KEY, indexes=[{"name": "i", "value": b"v"}]))
        query = kv_pb2.GetByIndexRequest(index="i", equals=b"v", with_records=True)
        for _ in range(15):
            async with asyncio.timeout(FAILOVER_S_MAX):
                page = await call_through(cluster, leader, query)
            assert [match.key for match in page.matches] == [KEY]
            await pass_time(0.2)
        assert not leader.node.groups.is_leader(group_of(cluster, KEY))

    run(scenario, 3)


def test_a_write_without_a_quorum_is_not_left_in_doubt() -> None:
    """No node has a leader, so the client waits for the error that says that nothing was applied."""

    async def scenario(cluster: HealingCluster) -> None:
        leader = await start(cluster)
        cluster.kill(*sorted(cluster.nodes_holding(group_of(cluster, KEY)) - {leader.name}))
        await pass_time(3)
        with pytest.raises(Unavailable):
            await set_by_client(cluster)

    run(scenario, 4)
