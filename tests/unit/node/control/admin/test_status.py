"""The answers of the Cluster service, including while some nodes do not answer."""

from collections.abc import Sequence

import pytest
from support.events import ignore
from support.gossip import member
from support.memory_engine import MemoryEngine
from support.small_cluster import NOT_SENT, PARTITIONS, REPLY_LOST, SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import InvalidRequest, Unavailable
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, Reply
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.gossip.core.member import Member, MemberState
from ringhold.node.cluster.snapshots.installation import InstallCounts
from ringhold.node.control.admin.explanation import KeyExplainer
from ringhold.node.control.admin.status import ClusterStatusCollector, DescriptionCollector
from ringhold.node.control.rebalance.placements import PlacementService
from ringhold.node.control.rebalance.rebalancer import PlacementCollector
from ringhold.node.requests.router.peer_service import at_once
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.ring.changes import decommission
from ringhold.ring.hashing import key_hash, partition_of
from ringhold.ring.topology import Topology, group_of_partition


async def status_collector(
    cluster: SmallCluster, members: Sequence[Member] = (), topology: Topology | None = None
) -> ClusterStatusCollector:
    """The collector of node a."""
    node = cluster.nodes["a"]
    store = TopologyStore(node_id="a", engine=MemoryEngine(), publish=ignore)
    await store.join(cluster.topology, topology or cluster.topology)
    placements = PlacementService(
        replica_set=node.replication.replica_set,
        changes=node.replication.membership_changes,
        topology_store=store,
        installs=InstallCounts(),
        reserve=node.replication.admission.reserve,
    )
    node.service.handlers["placement"] = at_once(lambda sent: Reply(placement=placements.report(sent.placement)))
    return ClusterStatusCollector(
        node_id="a",
        topology_store=store,
        leader_cache=node.leader_cache,
        is_reachable=lambda _: True,
        members=lambda: members,
        description_collector=DescriptionCollector(router=node.router),
        placement_collector=PlacementCollector(node.router),
        clock=cluster.clock,
    )


@virtual_time
async def test_the_topology_has_the_leaders_and_their_log_times() -> None:
    """Clients use the leaders of the newest terms for routing, and the log times as anchors."""
    async with small_cluster() as cluster:
        response = await (await status_collector(cluster)).topology(cluster.deadline)
        assert (response.cluster_name, response.cluster_id, response.epoch) == ("c", "c1", 1)
        assert [node.id for node in response.nodes] == ["a", "b", "c"]
        owners = [response.nodes[partition.leader].id for partition in response.partitions]
        assert owners == [targets[0] for targets in cluster.topology.targets]
        assert all(partition.log_time_ms > 0 for partition in response.partitions)
        for number, (partition, owner) in enumerate(zip(response.partitions, owners, strict=True)):
            assert partition.term == cluster.nodes[owner].groups.term(group_of_partition(number)) > 0


@virtual_time
async def test_the_topology_needs_no_full_description_of_any_node() -> None:
    """Every waiting client asks for it each second, which must not add much to an overload."""
    async with small_cluster() as cluster:
        asked = []
        cluster.request_faults = lambda _source, _target, request: asked.append(request.describe.leaders_only)
        cluster.nodes["a"].describe = lambda: pytest.fail("described in full")  # type: ignore[method-assign]
        response = await (await status_collector(cluster)).topology(cluster.deadline)
        assert asked == [True, True]
        assert all(partition.log_time_ms > 0 for partition in response.partitions)


@pytest.mark.long
@virtual_time
async def test_a_node_without_connections_names_no_leaders() -> None:
    """It does not pass off as leaders the replicas that it would ask next."""
    async with small_cluster(replication_factor=3) as cluster:
        collector = await status_collector(cluster)
        cluster.network.cut("a", "bc")
        await cluster.clock.sleep(10.0)
        response = await collector.topology(cluster.deadline)
        assert [partition.HasField("leader") for partition in response.partitions] == [False] * PARTITIONS
        assert not any(partition.HasField("leader_age_ms") for partition in response.partitions)


@virtual_time
async def test_known_leaders_come_with_the_age_of_the_news() -> None:
    """A leader that does not answer is named as long as nothing contradicts it."""
    async with small_cluster() as cluster:
        collector = await status_collector(cluster)
        fresh = await collector.topology(cluster.deadline)
        assert {partition.leader_age_ms for partition in fresh.partitions} == {0}
        cluster.request_faults = lambda source, target, request: NOT_SENT if target == "c" else None
        await cluster.clock.sleep(7.0)
        response = await collector.topology(cluster.deadline)
        for number, partition in enumerate(response.partitions):
            assert partition.HasField("leader")
            assert partition.leader_age_ms == (7_000 if number in cluster.partitions_of("c") else 0)


@virtual_time
async def test_addresses_and_liveness_come_from_gossip() -> None:
    """For a node that gossip does not know, the address is from the topology and the liveness is unspecified."""
    async with small_cluster() as cluster:
        known = member("b", state=MemberState.SUSPECT, grpc_address="moved:1")
        response = await (await status_collector(cluster, [known])).topology(cluster.deadline)
        assert response.nodes[1].grpc_address == "moved:1"
        assert response.nodes[1].liveness == cluster_pb2.LIVENESS_SUSPECT
        assert response.nodes[2].grpc_address == "c:50051"
        assert response.nodes[2].liveness == cluster_pb2.LIVENESS_UNSPECIFIED


@virtual_time
async def test_the_status_shows_unreachable_nodes_and_unavailable_partitions() -> None:
    """The partitions that an unreachable node leads are unavailable."""
    async with small_cluster() as cluster:
        whole = await (await status_collector(cluster)).status(cluster.deadline)
        assert [node.reachable for node in whole.nodes] == [True, True, True]
        assert list(whole.unavailable_partitions) == []
        assert sum(node.partitions_led for node in whole.nodes) == PARTITIONS
        cluster.request_faults = lambda source, target, request: NOT_SENT if target == "c" else None
        response = await (await status_collector(cluster)).status(cluster.deadline)
        assert [node.reachable for node in response.nodes] == [True, True, False]
        assert list(response.unavailable_partitions) == cluster.partitions_of("c")


@virtual_time
async def test_a_node_that_was_removed_does_not_report_an_outage() -> None:
    """The other nodes refuse its connections, so it knows nothing about the cluster. Clients ask the next endpoint."""
    async with small_cluster() as cluster:
        collector = await status_collector(cluster, topology=decommission(cluster.topology, "a"))
        assert len((await collector.status(cluster.deadline)).nodes) == 3
        cluster.request_faults = lambda source, target, request: NOT_SENT
        with pytest.raises(Unavailable, match="has left the cluster"):
            await collector.status(cluster.deadline)


@virtual_time
async def test_a_node_that_does_not_answer_delays_the_status_by_a_limited_time() -> None:
    """By 1.5 s for two attempts, and never beyond the deadline."""
    async with small_cluster() as cluster:
        cluster.request_faults = lambda source, target, request: REPLY_LOST if target == "c" else None
        collector = await status_collector(cluster)
        for timeout_s, waited_s in ((10.0, 1.5), (0.3, 0.3)):
            began = cluster.clock.now()
            response = await collector.status(began + timeout_s)
            assert [node.reachable for node in response.nodes] == [True, True, False]
            assert cluster.clock.now() - began <= waited_s + 0.001


@virtual_time
async def test_a_leadership_transfer_is_not_reported_as_an_outage() -> None:
    """During a transfer neither node reports the group as led, so the nodes are asked again."""
    async with small_cluster() as cluster:
        node = cluster.nodes["b"]
        describe, first = node.describe, iter([True])

        def during_transfer() -> DescribeReply:
            reply = describe()
            if next(first, False):
                del reply.led_groups[:]
            return reply

        node.describe = during_transfer  # type: ignore[method-assign]
        response = await (await status_collector(cluster)).status(cluster.deadline)
        assert list(response.unavailable_partitions) == []
        assert "NO_LEADER" not in [problem.reason for problem in response.problems]


@virtual_time
async def test_explain_shows_where_a_key_is_stored() -> None:
    """Also for a key without a record. An invalid key is refused."""
    async with small_cluster() as cluster:
        key, node = cluster.key_at("b"), cluster.nodes["a"]
        store = TopologyStore(node_id="a", engine=MemoryEngine(), publish=ignore)
        await store.adopt(cluster.topology)
        explainer = KeyExplainer(
            topology_store=store, router=node.router, leader_cache=node.leader_cache, limits=Limits()
        )
        absent = await explainer.explain(key, cluster.deadline)
        assert (absent.exists, absent.leader, absent.hash) == (False, "name-b", key_hash(key))
        entry = kv_pb2.IndexEntry(name="i", value=b"x")
        record = kv_pb2.SetRequest(key=key, value=b"four", indexes=[entry])
        await cluster.nodes["c"].gateway.mutate(record, cluster.deadline)
        there = await explainer.explain(key, cluster.deadline)
        assert (there.exists, there.version, there.value_bytes) == (True, 1, 4)
        assert there.partition == partition_of(key, PARTITIONS)
        assert list(there.replicas) == ["name-b"]
        assert [(found.name, found.value) for found in there.indexes] == [("i", b"x")]
        with pytest.raises(InvalidRequest):
            await explainer.explain(b"", cluster.deadline)
