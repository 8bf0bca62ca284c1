"""Answers the Cluster service's requests for the topology and the status."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace

from ringhold.api.errors import Reason, Unavailable
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    DescribeReply,
    DescribeRequest,
    LedGroup,
    Request,
    UnhealthyReplica,
)
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.gossip.core.member import Member
from ringhold.ring.topology import SYSTEM_GROUP, NodeRecord, NodeState, Topology, group_of_partition, partition_of_group

from ...base.runtime.clock import Clock, wall_clock_ms
from ...cluster.replication.groups import Groups
from ...requests.router.leader_cache import IsReachable, LeaderCache
from ...requests.router.router import Router
from ...requests.router.scatter import ask_nodes
from ...state.own_records.rebuilt_engine import RebuiltEngine
from ...state.own_records.topology_store import TopologyStore
from ...state.storage.replica_records import DAMAGED, GONE, HEALTHY, INSTALLING
from ..backups.last_backup import newest_backup, reported_restore_points
from ..rebalance.moves import describe_moves, joint_halves, missing_space, voters_of_moving_groups
from ..rebalance.rebalancer import CollectedPlacements, PlacementCollector
from .change_history import cluster_history
from .cluster_health import ClusterReport, judge_health
from .expiring_tokens import expiring_users
from .transfer_status import encode_transfer, node_name
from .waiting_transactions import encode_transactions

DESCRIBE_S_MAX = 1.0
"""A node that does not answer within this time is reported as unreachable."""

LEADER_REFRESH_S_MAX = 0.3
"""How long `topology` waits for nodes to report their leaders. After that it uses the leaders that are cached."""

ELECTION_GRACE_S = 0.2
"""If groups have no leader, `status` asks again after this. Enough for a leadership transfer, not for a failover."""

HEALTH = {
    DAMAGED: cluster_pb2.REPLICA_HEALTH_DAMAGED,
    INSTALLING: cluster_pb2.REPLICA_HEALTH_INSTALLING,
    GONE: cluster_pb2.REPLICA_HEALTH_GONE,
}


def describe_leaders(groups: Groups) -> DescribeReply:
    """Only what a topology needs. It must be cheap: each client asks a slow node for the topology every second."""
    return DescribeReply(
        led_groups=[
            LedGroup(group=group, term=groups.term(group), log_time_ms=groups.log_time_ms(group))
            for group in groups.led_groups
        ]
    )


class DescriptionCollector:
    """Collects the descriptions that all nodes give of themselves."""

    def __init__(self, *, router: Router, timeout_factor: float = 1.0) -> None:
        self._timeout_factor = timeout_factor
        self._router = router
        self._leader_cache = router.leader_cache
        self._clock = router.clock

    async def collect(self, topology: Topology, wait_s: float, deadline: float) -> dict[str, DescribeReply]:
        """The description of each node that answers in time, by node id. Also updates the leader cache from them."""
        return await self._collect(DescribeRequest(), topology, wait_s, deadline)

    async def collect_leaders(self, topology: Topology, wait_s: float, deadline: float) -> dict[str, DescribeReply]:
        """Like `collect`, but a description may have nothing but the terms and log times of its `led_groups`."""
        return await self._collect(DescribeRequest(leaders_only=True), topology, wait_s, deadline)

    async def _collect(
        self, wanted: DescribeRequest, topology: Topology, wait_s: float, deadline: float
    ) -> dict[str, DescribeReply]:
        timeout_s = max(0.001, min(wait_s * self._timeout_factor, deadline - self._clock.now()))
        nodes, request = [node.id for node in topology.nodes], Request(describe=wanted)
        replies = await ask_nodes(self._router, nodes, request, timeout_s)
        answers = {node_id: reply.describe for node_id, reply in replies.items()}
        for node_id, answer in answers.items():
            for led in answer.led_groups:
                self._leader_cache.record_reply(led.group, node_id, led.term, led.log_time_ms, self._clock.now())
        return answers


class ClusterStatusCollector:
    """Combines the topology, the state of gossip and the descriptions that all nodes give of themselves."""

    def __init__(
        self,
        *,
        node_id: str,
        topology_store: TopologyStore,
        leader_cache: LeaderCache,
        is_reachable: IsReachable,
        members: Callable[[], Sequence[Member]],
        description_collector: DescriptionCollector,
        placement_collector: PlacementCollector,
        clock: Clock,
        is_standalone: bool = False,
    ) -> None:
        self._node_id = node_id
        self._is_standalone = is_standalone
        self._store = topology_store
        self._leader_cache = leader_cache
        self._is_reachable = is_reachable
        self._members = members
        self._descriptions = description_collector
        self._placement_collector = placement_collector
        self._clock = clock

    async def topology(
        self, deadline: float, ip_of: Callable[[str], str] = lambda _: "", limits: Limits | None = None
    ) -> cluster_pb2.TopologyResponse:
        """The nodes and partitions, with the leaders and log times that the nodes report.

        `ip_of` returns the IP address of the name in an address, or an empty string.
        """
        topology = self._store.topology
        described = await self._descriptions.collect_leaders(topology, LEADER_REFRESH_S_MAX, deadline)
        # Only log times from this call: clients use them as anchors, and an expired anchor leaves an outcome unknown.
        log_times = {led.group: led.log_time_ms for answer in described.values() for led in answer.led_groups}
        position = {node.id: at for at, node in enumerate(topology.nodes)}
        members = self._members_by_id()
        partitions, now = [], self._clock.now()
        for number, targets in enumerate(topology.targets):
            cached = self._leader_cache.get(group_of_partition(number))
            # Clients wait at a node that names a leader, so one that it has only heard of does not count.
            is_known = cached.learned_at is not None and self._is_reachable(cached.leader)
            leader = position.get(cached.leader) if is_known else None
            partitions.append(
                cluster_pb2.Partition(
                    replicas=[position[node_id] for node_id in targets],
                    leader=leader,
                    log_time_ms=log_times.get(group_of_partition(number), 0),
                    term=cached.term,
                    leader_age_ms=None if leader is None else int((now - (cached.learned_at or now)) * 1000),
                )
            )
        nodes = [encode_node(topology, node, members.get(node.id)) for node in topology.nodes]
        for node in nodes:
            node.ip = ip_of(node.grpc_address)
        return cluster_pb2.TopologyResponse(
            cluster_name=topology.cluster_name,
            cluster_id=topology.cluster_id,
            epoch=topology.epoch,
            replication_factor=topology.replication_factor,
            nodes=nodes,
            partitions=partitions,
            feature_level=topology.effective_level,
            batch_operations_max=limits.batch_operations_max if limits else 0,
            batch_bytes_max=limits.batch_bytes_max if limits else 0,
        )

    async def status(self, deadline: float) -> cluster_pb2.StatusResponse:
        """The health of the cluster, the moves in progress, and each node with its description if it answers.

        Raises Unavailable if this node is leaving and reaches no other one: the others may have removed it already.
        """
        topology = self._store.topology
        # Collect placements before descriptions. In the other order, a replica that becomes a voter in between would be
        # reported as a damaged voter.
        placements = (
            CollectedPlacements(topology) if topology.is_settled else await self._placement_collector.collect(topology)
        )
        report = await self._collect_report(topology, voters_of_moving_groups(placements), deadline)
        self._check_still_member(report)
        report = replace(report, missing_space=missing_space(placements), joint_halves=joint_halves(placements))
        health, problems = judge_health(report)
        descriptions, members = report.descriptions, report.members
        return cluster_pb2.StatusResponse(
            cluster_name=topology.cluster_name,
            cluster_id=topology.cluster_id,
            epoch=topology.epoch,
            nodes=[
                encode_node_status(report, encode_node(topology, node, members.get(node.id))) for node in topology.nodes
            ],
            unavailable_partitions=report.unavailable_partitions,
            lost_partitions=report.lost_partitions,
            replication_factor=topology.replication_factor,
            is_settled=topology.is_settled and all(d.topology_epoch <= topology.epoch for d in descriptions.values()),
            moves=describe_moves(placements, report.transfers),
            copies=[encode_transfer(topology, target, transfer) for (target, _), transfer in report.transfers.items()],
            health=health,
            problems=problems,
            effective_replication_factor=min(report.working_replicas),
            feature_level=topology.effective_level,
            last_backup=newest_backup(descriptions.values()),
            continuous_backup=reported_restore_points(descriptions.values()),
            healing=report.healing,
            history=cluster_history(topology, descriptions.values()),
            system_voters=[node_name(topology, node_id) for node_id in topology.system_voters],
            expiring_users=expiring_users(topology.access, wall_clock_ms()),
        )

    def _check_still_member(self, report: ClusterReport) -> None:
        """Raise Unavailable if this node may have been removed. All other nodes would then seem to be down."""
        own = report.topology.node(self._node_id)
        is_leaving = own is None or own.state in {NodeState.LEAVING, NodeState.REMOVED}
        if is_leaving and not report.descriptions.keys() - {self._node_id}:
            raise Unavailable(Reason.DRAINING, "this node has left the cluster: ask another one for its status")

    async def _collect_report(
        self, topology: Topology, voters: Mapping[int, Sequence[str]], deadline: float
    ) -> ClusterReport:
        """The descriptions of all nodes. Asks again if a group has no leader or a replica lags: both can be brief."""
        descriptions = await self._descriptions.collect(topology, DESCRIBE_S_MAX, deadline)
        led = groups_with_leader(descriptions)
        lagging = ClusterReport(topology, descriptions, led, voters=voters).lagging
        if (lagging or len(led) < len(topology.groups)) and deadline - self._clock.now() > 2 * ELECTION_GRACE_S:
            await self._clock.sleep(ELECTION_GRACE_S)
            descriptions |= await self._descriptions.collect(topology, LEADER_REFRESH_S_MAX, deadline)
            led |= groups_with_leader(descriptions)
        return ClusterReport(
            topology, descriptions, led, self._members_by_id(), voters, is_standalone=self._is_standalone
        )

    def _members_by_id(self) -> dict[str, Member]:
        return {member.node.id: member for member in self._members()}


def encode_node_status(report: ClusterReport, node: cluster_pb2.Node) -> cluster_pb2.NodeStatus:
    topology, described = report.topology, report.descriptions.get(node.id)
    if described is None:
        return cluster_pb2.NodeStatus(node=node, reachable=False)
    status = cluster_pb2.NodeStatus(
        node=node,
        reachable=True,
        partitions_led=sum(1 for led in described.led_groups if led.group),  # group 0 is the system group
        replicas=described.replicas,
        keys=described.keys,
        bytes=described.bytes,
        engine=described.engine,
        version=described.version,
        feature_level_max=described.feature_level_max,
        uptime_s=described.uptime_s,
        leadership_blockers=described.leadership_blockers,
        unhealthy=encode_unhealthy_replicas(described.unhealthy_replicas),
        scrub_age_s=described.scrub.age_s if described.scrub.HasField("age_s") else None,
        damage_found=described.scrub.damage_found,
        unreachable=[
            cluster_pb2.UnreachableNode(name=node_name(topology, peer.node_id), address=peer.address, error=peer.error)
            for peer in described.unreachable_peers
        ],
        certificate_expires_in_s=(
            described.certificate_expires_in_s if described.HasField("certificate_expires_in_s") else None
        ),
        authority_expires_in_s=(
            described.authority_expires_in_s if described.HasField("authority_expires_in_s") else None
        ),
        certificate_lacks_host=described.certificate_lacks_host,
        certificate_error=described.certificate_error,
        insecure=described.insecure,
        outcomes=encode_outcome_tables(described),
        transactions=encode_transactions(described.transactions) if described.HasField("transactions") else None,
        entries_behind=report.entries_behind[node.id],
    )
    if (is_known_open := is_open(described, topology)) is not None:
        status.is_open = is_known_open
    return status


def is_open(described: DescribeReply, topology: Topology) -> bool | None:
    """Whether a node is open. One that starts or stops does not say, but is closed if it knows of users."""
    if described.HasField("is_open"):
        return described.is_open
    knows_users = topology.access.users and described.topology_epoch == topology.epoch
    return False if knows_users else None


def encode_outcome_tables(described: DescribeReply) -> cluster_pb2.OutcomeTables:
    return cluster_pb2.OutcomeTables(
        count=described.outcomes,
        bytes=described.outcome_bytes,
        fullest_ratio=described.fullest_outcomes_ratio,
        fullest_partition=described.fullest_outcomes_partition,
        largest_user=described.fullest_outcomes_user,
    )


def encode_node(topology: Topology, node: NodeRecord, member: Member | None) -> cluster_pb2.Node:
    """The node as the topology describes it, with its liveness and current addresses from gossip."""
    is_vacated = node.state is NodeState.VACATED  # applications written against a release know no such state
    return cluster_pb2.Node(
        id=node.id,
        name=node.name,
        grpc_address=member.node.grpc_address if member else node.grpc_address,
        http_address=member.node.http_address if member else node.http_address,
        host=node.host,
        zone=node.zone,
        weight=node.weight,
        state=cluster_pb2.NODE_STATE_NORMAL if is_vacated else f"NODE_STATE_{node.state.name}",
        vacated=is_vacated,
        in_maintenance=node.id in topology.healing.maintenance and node.state is not NodeState.REMOVED,
        cordoned=node.cordoned,
        liveness=f"LIVENESS_{member.state.name if member else 'UNSPECIFIED'}",
    )


def find_unhealthy_replicas(
    records: Mapping[int, ReplicaRecord],
    topology: Topology | None,
    node_id: str,
    rebuilt_engine: RebuiltEngine | None = None,
) -> list[UnhealthyReplica]:
    """The replicas of a node that are not healthy. A destroyed one counts if the node is a target of the group.

    So does one that was lost with an earlier engine, although it has left no record. One that is only
    moving here was never lost.
    """
    if rebuilt_engine is not None and topology is not None:
        lost = ReplicaRecord(status=GONE, reason="the node has lost its engine, and has not received this replica yet")
        arriving = {group for group, holders in topology.moving if node_id not in holders}
        records = {group: lost for group in topology.groups if group not in arriving} | dict(records)
    return [
        UnhealthyReplica(group=group, status=record.status, reason=record.reason)
        for group, record in sorted(records.items())
        if record.status != HEALTHY
        and (record.status != GONE or (topology is not None and node_id in topology.targets_of(group)))
    ]


def encode_unhealthy_replicas(replicas: Iterable[UnhealthyReplica]) -> list[cluster_pb2.UnhealthyReplica]:
    return [
        cluster_pb2.UnhealthyReplica(
            partition=None if replica.group == SYSTEM_GROUP else partition_of_group(replica.group),
            health=HEALTH.get(replica.status, cluster_pb2.REPLICA_HEALTH_UNSPECIFIED),  # type: ignore[call-overload]
            reason=replica.reason,
        )
        for replica in replicas
    ]


def groups_with_leader(descriptions: Mapping[str, DescribeReply]) -> frozenset[int]:
    """The groups whose leaders serve requests."""
    return frozenset(led.group for described in descriptions.values() for led in described.led_groups)
