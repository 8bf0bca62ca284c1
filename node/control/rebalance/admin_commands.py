"""Changes of the cluster that operators request: decommission or cordon a node, set the replication factor, and so on.

Any node accepts a request. The leader of the system group executes it, or for a dry run computes only the plan.
Operations are idempotent: they name a node and the state that it should have.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial

from google.protobuf.message import DecodeError

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    Author,
    ChangeTopologyReply,
    ChangeTopologyRequest,
    Reply,
    Request,
)
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.core.wire.changes import HEALING_OPERATIONS, HISTORY_OPERATIONS, check_change
from ringhold.gossip.core.member import Member, MemberState
from ringhold.ring import changes
from ringhold.ring.access import Right
from ringhold.ring.plans import TopologyPlan, plan_change, with_added_nodes
from ringhold.ring.topology import SYSTEM_GROUP, NodeRecord, NodeState, Topology, partition_of_group

from ...requests.router.router import Router
from .authors import check_author
from .cluster_upgrade import ClusterUpgrade
from .majorities import check_majorities
from .moves import node_names, overfilled_by
from .rebalancer import CollectedPlacements, PlacementCollector
from .topology_changes import RunInThread, TopologyChanges, errors_for_clients

MEASURE_S = 0.5
"""How long a dry run waits for the sizes of replicas. A change does not wait, because each move checks its room."""


class AdminCommands:
    """Executes ChangeRequests.

    `member` returns what gossip knows about a node, and None if its disk is stalled. `snapshot_bytes_per_s` is the
    limit for snapshots, from which a plan estimates its duration.
    """

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        placement_collector: PlacementCollector,
        cluster_upgrade: ClusterUpgrade,
        router: Router,
        member: Callable[[str], Member | None],
        run_in_thread: RunInThread,
        snapshot_bytes_per_s: int,
    ) -> None:
        self._topology_changes = topology_changes
        self._placement_collector = placement_collector
        self._cluster_upgrade = cluster_upgrade
        self._router = router
        self._member = member
        self._run_in_thread = run_in_thread
        self._snapshot_bytes_per_s = snapshot_bytes_per_s

    async def execute(
        self, request: cluster_pb2.ChangeRequest, deadline: float, author: Author | None = None
    ) -> cluster_pb2.ChangeResponse:
        """Have the leader of the system group execute a request, if its author still has the permission.

        Raises AccessDenied, InvalidRequest, ChangeRefused and Unavailable.
        """
        check_change(request)
        change = ChangeTopologyRequest(change=request.SerializeToString(), author=author)
        _, reply = await self._router.call_leader(SYSTEM_GROUP, Request(change_topology=change), deadline)
        return cluster_pb2.ChangeResponse.FromString(reply.change_topology.answer)

    async def serve(self, sent: Request) -> Reply:
        """Execute a request as the leader. Raises NotLeader, and what `execute` raises."""
        forwarded = sent.change_topology
        try:
            request = cluster_pb2.ChangeRequest.FromString(forwarded.change)
        except DecodeError as error:
            raise RingholdError("UNKNOWN_REQUEST", "the change request can't be decoded") from error
        check_change(request)
        author = forwarded.author if forwarded.HasField("author") else None
        response = await self._execute_at_leader(request, author)
        return Reply(change_topology=ChangeTopologyReply(answer=response.SerializeToString()))

    async def _execute_at_leader(
        self, request: cluster_pb2.ChangeRequest, author: Author | None
    ) -> cluster_pb2.ChangeResponse:
        topology_changes = self._topology_changes
        with errors_for_clients():
            # Check the author's permission before any node is pinned to a feature level, which can't be undone.
            current, _ = await topology_changes.dry_run(partial(allowed_for, author))
            placements = await self._placement_collector.collect_with_sizes(current)
            if request.dry_run and placements.space.unmeasured:
                await self._router.clock.sleep(MEASURE_S)
                placements = await self._placement_collector.collect_with_sizes(current)
            down = {node.id for node in current.nodes if self._is_down(node.id)}
            if request.operations[0].raise_feature_level:
                before, after = await self._cluster_upgrade.raise_level(is_dry_run=request.dry_run)
            else:
                run = topology_changes.dry_run if request.dry_run else topology_changes.commit
                before, after = await run(partial(self._apply_operations, request, author, placements, down))
        topology_plan = await self._run_in_thread(
            lambda: plan_change(before, after, placements.bytes_of, self._snapshot_bytes_per_s, down)
        )
        warnings = list(topology_plan.warnings)
        if kept := ", ".join(cancelled_decommissions(request, before, after)):
            warnings.append(
                f"This cancels the decommission of {kept}, because partitions would have too few copies otherwise. "
                "Add a node or lower the replication factor before you repeat it."
            )
        room_of = {node: room.room_bytes for node, room in placements.space.rooms.items()}
        if full := sorted(node_names(after, overfilled_by(after, placements, room_of))):
            warnings.append(f"there is not enough disk space on {', '.join(full)}: moves will wait until there is")
        topology_plan = replace(topology_plan, warnings=tuple(warnings))
        return change_response(topology_plan, after, before.epoch if request.dry_run else after.epoch)

    def _is_down(self, node_id: str) -> bool:
        """Whether a node can't take a replica. Its connections end some seconds before gossip declares it dead."""
        member = self._member(node_id)
        return member is None or not member.is_reachable or not self._router.is_reachable(node_id)

    def _apply_operations(
        self,
        request: cluster_pb2.ChangeRequest,
        author: Author | None,
        placements: CollectedPlacements,
        down: Collection[str],
        topology: Topology,
    ) -> Topology:
        """Apply all operations as one epoch. Raises AccessDenied, ChangeRefused, InvalidRequest or InvalidTopology."""
        after = allowed_for(author, topology)
        for operation in request.operations:
            after = self._apply_operation(operation, after, placements, is_dry_run=request.dry_run)
        changes.check_copies_remain(topology, after)
        check_majorities(topology, after, placements, down)
        return topology.as_single_epoch(changes.cancel_needed_decommissions(after, down))

    def _apply_operation(
        self,
        operation: cluster_pb2.ClusterOperation,
        topology: Topology,
        placements: CollectedPlacements,
        *,
        is_dry_run: bool,
    ) -> Topology:
        kind = operation.WhichOneof("kind")
        if kind == "replication_factor":
            leaderless = set(topology.groups).difference(placements.settled_groups, placements.unsettled)
            return changes.with_replication_factor(topology, operation.replication_factor, leaderless)
        if kind == "add_nodes":
            return with_added_nodes(topology, operation.add_nodes)
        if kind in HEALING_OPERATIONS:
            return change_healing(operation, topology)
        if kind in HISTORY_OPERATIONS:
            return change_history(operation, topology)
        assert kind is not None, "check_change rejects an empty operation"
        name: str = getattr(operation, kind)
        if kind in REMOVING_OPERATIONS and is_removed(topology, name):
            return topology
        node = node_named(topology, name)
        if kind == "remove" and not is_dry_run:
            check_dead(name, self._member(node.id))
        if kind == "recommission" and node.state is NodeState.VACATED:
            check_back(name, self._member(node.id))
        return NODE_OPERATIONS[kind](topology, node.id)


def allowed_for(author: Author | None, topology: Topology) -> Topology:
    """Returns the topology. Raises AccessDenied unless its rules let the author change the cluster."""
    check_author(author, Right.CLUSTER_CHANGE, topology.access)
    return topology


def cancelled_decommissions(request: cluster_pb2.ChangeRequest, before: Topology, after: Topology) -> list[str]:
    """The names of the nodes that were to leave and now stay, although the request does not ask for that."""
    leaving = {node.name for node in before.nodes if node.state is NodeState.LEAVING}
    leaving.update(operation.decommission for operation in request.operations)
    leaving.difference_update(operation.recommission for operation in request.operations)
    return sorted(node.name for node in after.nodes if node.name in leaving and node.state is NodeState.JOINING)


def check_dead(name: str, member: Member | None) -> None:
    """Check that gossip on this node reports the node as neither ALIVE nor SUSPECT. Raises ChangeRefused."""
    if member is None or not member.is_reachable:
        return
    if member.state is MemberState.SUSPECT:
        raise changes.TopologyChangeRefused(
            f"node {name} does not answer, but may still be alive; repeat the command in a few seconds"
        )
    raise changes.TopologyChangeRefused(f"node {name} is alive: decommission it instead, which moves its data first")


def check_back(name: str, member: Member | None) -> None:
    """Check that a VACATED node is reachable again, or the moves to it would never end. Raises ChangeRefused."""
    if member is None or not member.is_reachable:
        raise changes.TopologyChangeRefused(
            f"node {name} is dead or its disk is stalled: it gets replicas again when it recovers"
        )


def change_healing(operation: cluster_pb2.ClusterOperation, topology: Topology) -> Topology:
    """Set the healing delay or a maintenance. Raises InvalidRequest for an unknown node or host."""
    if operation.HasField("heal_after_s"):
        return changes.with_heal_after(topology, operation.heal_after_s)
    mark = operation.maintenance
    nodes = nodes_on_host(topology, mark.host) if mark.HasField("host") else [node_named(topology, mark.node)]
    return changes.set_maintenance(topology, [node.id for node in nodes], is_on=mark.on)


def change_history(operation: cluster_pb2.ClusterOperation, topology: Topology) -> Topology:
    """Set the time or the size of the change history."""
    if operation.HasField("history_s"):
        return changes.with_history(topology, replace(topology.history, kept_s=operation.history_s))
    return changes.with_history(topology, replace(topology.history, bytes_max=operation.history_bytes))


def nodes_on_host(topology: Topology, host: str) -> list[NodeRecord]:
    """The nodes on a host. Raises InvalidRequest (NODE_UNKNOWN) if there is none."""
    members = [node for node in topology.nodes if node.state is not NodeState.REMOVED]
    nodes = [node for node in members if node.host == host]
    if not nodes:
        hosts = ", ".join(sorted({node.host for node in members}))
        raise error_for(Reason.NODE_UNKNOWN, f"no node has the host {host!r}; the hosts are {hosts}", {"host": host})
    return nodes


NODE_OPERATIONS: Mapping[str, Callable[[Topology, str], Topology]] = {
    "decommission": changes.decommission,
    "recommission": changes.recommission,
    "remove": changes.remove,
    "cordon": partial(changes.set_cordoned, cordoned=True),
    "uncordon": partial(changes.set_cordoned, cordoned=False),
}
REMOVING_OPERATIONS = ("decommission", "remove")


def is_removed(topology: Topology, name: str) -> bool:
    """Whether the only nodes with this name are REMOVED, so that removing it again has no effect."""
    return topology.node_by_name(name) is None and any(node.name == name for node in topology.nodes)


def node_named(topology: Topology, name: str) -> NodeRecord:
    """The node with this name. Raises InvalidRequest (NODE_UNKNOWN) if there is none."""
    node = topology.node_by_name(name)
    if node is None:
        names = ", ".join(sorted(node.name for node in topology.nodes if node.state is not NodeState.REMOVED))
        raise error_for(Reason.NODE_UNKNOWN, f"there is no node {name!r}; the nodes are {names}", {"node": name})
    return node


def change_response(topology_plan: TopologyPlan, after: Topology, epoch: int) -> cluster_pb2.ChangeResponse:
    nodes = {node.id: node for node in after.nodes}
    return cluster_pb2.ChangeResponse(
        epoch=epoch,
        bytes=topology_plan.bytes,
        seconds=topology_plan.seconds,
        warnings=topology_plan.warnings,
        replication_factor=after.replication_factor,
        effective_replication_factor=min(map(len, after.targets)),
        feature_level=after.effective_level,
        moves=[
            cluster_pb2.PlannedMove(
                partition=None if move.group == SYSTEM_GROUP else partition_of_group(move.group),
                adding=node_names(after, move.adding),
                removing=node_names(after, move.removing),
                bytes=move.bytes,
            )
            for move in topology_plan.moves
        ],
        loads=[
            cluster_pb2.NodeLoad(
                name=nodes[load.node_id].name,
                host=nodes[load.node_id].host,
                zone=nodes[load.node_id].zone,
                replicas_before=load.replicas_before,
                replicas_after=load.replicas_after,
                leaders_before=load.leaders_before,
                leaders_after=load.leaders_after,
                bytes_before=load.bytes_before,
                bytes_after=load.bytes_after,
            )
            for load in topology_plan.loads
        ],
    )
