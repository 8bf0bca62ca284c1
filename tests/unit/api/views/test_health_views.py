"""What `status` shows about damaged replicas, scrubs and missing connections."""

from collections.abc import Callable

import pytest
from support.damage import flip_bit_of_record
from support.events import ignore
from support.memory_engine import MemoryEngine
from support.small_cluster import NOT_SENT, PARTITIONS, SmallCluster, SmallNode, small_cluster
from support.virtual_time import eventually, virtual_time

from ringhold.api.client.results import ClusterStatus, UnhealthyReplica, UnreachableNode, result_of
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, Reply, ScrubState
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.views.cluster import health_lines, unreachable_lines
from ringhold.node.cluster.snapshots.installation import InstallCounts
from ringhold.node.control.admin.status import ClusterStatusCollector, DescriptionCollector, find_unhealthy_replicas
from ringhold.node.control.rebalance.placements import PlacementService
from ringhold.node.control.rebalance.rebalancer import PlacementCollector
from ringhold.node.requests.router.peer_service import at_once
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.storage.replica_records import DAMAGED, GONE, HEALTHY, INSTALLING
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition


def report_health(cluster: SmallCluster) -> None:
    """Include damaged replicas and scrubs in the descriptions of all nodes."""
    for node_id, node in cluster.nodes.items():
        node.describe = described(cluster, node_id, node)  # type: ignore[method-assign]


def described(cluster: SmallCluster, node_id: str, node: SmallNode) -> Callable[[], DescribeReply]:
    plain = node.describe

    def describe() -> DescribeReply:
        reply = plain()
        reply.unhealthy_replicas.extend(
            find_unhealthy_replicas(node.replication.replica_set.records, cluster.topology, node_id)
        )
        reply.scrub.CopyFrom(ScrubState(age_s=7_300.0, damage_found=2) if node_id == "b" else ScrubState())
        return reply

    return describe


async def status(cluster: SmallCluster) -> ClusterStatus:
    """The status that node a returns."""
    node, store = cluster.nodes["a"], TopologyStore(node_id="a", engine=MemoryEngine(), publish=ignore)
    await store.adopt(cluster.topology)
    placements = PlacementService(
        replica_set=node.replication.replica_set,
        changes=node.replication.membership_changes,
        topology_store=store,
        installs=InstallCounts(),
        reserve=node.replication.admission.reserve,
    )
    node.service.handlers["placement"] = at_once(lambda sent: Reply(placement=placements.report(sent.placement)))
    collector = ClusterStatusCollector(
        node_id="a",
        topology_store=store,
        leader_cache=node.leader_cache,
        is_reachable=lambda _: True,
        members=tuple,
        description_collector=DescriptionCollector(router=node.router),
        placement_collector=PlacementCollector(node.router),
        clock=cluster.clock,
    )
    return result_of(ClusterStatus, await collector.status(cluster.deadline))


@pytest.mark.long
@virtual_time
async def test_status_names_what_is_to_be_rebuilt_and_why() -> None:
    """`status` lists the replicas that each node is rebuilding, and the damage that its scrubs have found."""
    async with small_cluster(replication_factor=3) as cluster:
        report_health(cluster)
        key = cluster.key_at("a")
        partition = partition_of(key, PARTITIONS)
        request = kv_pb2.SetRequest(key=key, value=b"v")
        await cluster.nodes["a"].gateway.mutate(request, cluster.deadline)
        flip_bit_of_record(cluster.nodes["a"].engine, group_of_partition(partition), key)
        await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)
        shown = await status(cluster)
        (replica,) = shown.nodes[0].unhealthy
        assert (replica.partition, replica.health, "damaged" in replica.reason) == (partition, "DAMAGED", True)
        assert (shown.nodes[1].scrub_age_s, shown.nodes[1].damage_found) == (7_300.0, 2)
        assert (shown.nodes[2].unhealthy, shown.nodes[2].scrub_age_s) == ((), None)
        assert (shown.unavailable_partitions, shown.lost_partitions) == ((), ())
        first, second, third = map(str, health_lines(shown))
        assert (first, second) == (
            "name-a is rebuilding 1 replica:",
            f"  partition {partition} damaged: {replica.reason}",
        )
        assert third == "name-b has found damaged data 2 times since it started; last full scrub: 2 h ago"


@virtual_time
async def test_status_names_the_nodes_without_a_connection() -> None:
    """An unreachable node is listed once, with the error of a node that tries to connect, if one does."""
    async with small_cluster(replication_factor=3) as cluster:
        plain = {node_id: node.describe for node_id, node in cluster.nodes.items()}

        def missing(node_id: str, error: str) -> Callable[[], DescribeReply]:
            def describe() -> DescribeReply:
                reply = plain[node_id]()
                reply.unreachable_peers.add(node_id="c", address="c:1", error=error)
                return reply

            return describe

        for node_id, error in (("a", ""), ("b", "refused")):
            cluster.nodes[node_id].describe = missing(node_id, error)  # type: ignore[method-assign]
        shown = await status(cluster)
        assert shown.nodes[1].unreachable == (UnreachableNode("name-c", "c:1", "refused"),)
        assert [str(line) for line in unreachable_lines(shown)] == [
            "name-a, name-b can't connect to name-c at c:1: refused"
        ]
        cluster.nodes["b"].describe = missing("b", "")  # type: ignore[method-assign]
        assert [str(line) for line in unreachable_lines(await status(cluster))] == [
            "name-c at c:1 is not connected to name-a, name-b"
        ]


@pytest.mark.long
@virtual_time
async def test_status_says_plainly_that_a_partition_has_no_healthy_copy() -> None:
    """A partition is reported as lost only if all its nodes answered. A node that does not answer may have a copy."""
    async with small_cluster(replication_factor=3) as cluster:
        report_health(cluster)
        for node in cluster.nodes.values():
            node.replication.replica_set.mark_damaged(group_of_partition(5), "a test says so")
        await eventually(
            lambda: not any(node.groups.has_read_lease(group_of_partition(5)) for node in cluster.nodes.values())
        )
        shown = await status(cluster)
        assert (shown.unavailable_partitions, shown.lost_partitions) == ((5,), (5,))
        assert shown.health == "NOT_SERVING"
        assert (shown.problems[0].reason, shown.problems[0].message) == (
            "NO_HEALTHY_REPLICA",
            "1 partition has no healthy replica and must be restored: 5",
        )
        cluster.request_faults = lambda source, target, request: NOT_SENT if target == "c" else None
        shown = await status(cluster)
        assert 5 in shown.unavailable_partitions
        assert shown.lost_partitions == ()


@virtual_time
async def test_a_replica_that_is_gone_counts_while_it_is_to_be_replaced() -> None:
    """A destroyed replica is unhealthy only if it must be replaced, not if it was moved to another node."""
    async with small_cluster(replication_factor=1) as cluster:
        own, other = (cluster.partitions_of(node)[0] for node in "ab")
        records = {
            0: ReplicaRecord(status=INSTALLING, reason="it is new"),
            group_of_partition(own): ReplicaRecord(status=GONE, reason="its vote is missing"),
            group_of_partition(other): ReplicaRecord(status=GONE, reason="moved"),
            group_of_partition(7): ReplicaRecord(status=HEALTHY),
        }
        copies = find_unhealthy_replicas(records, cluster.topology, "a")
        assert [(copy.group, copy.status) for copy in copies] == [(0, INSTALLING), (group_of_partition(own), GONE)]
        assert find_unhealthy_replicas({0: ReplicaRecord(status=DAMAGED)}, None, "a")[0].status == DAMAGED
        assert UnhealthyReplica(None, "GONE", "").partition is None
