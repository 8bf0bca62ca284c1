"""Moves replicas to their targets. Runs on the leader of the system group.

In each round the rebalancer asks all nodes for the members of the groups that they lead, decides on the next steps
(steps.py), sends these to the leaders, and commits which groups and nodes are settled. It keeps nothing about moves
between rounds, so the next leader of the system group continues where this one stopped. See docs/internals/cluster.md.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import TypeAlias

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    ChangeReplicasReply,
    ChangeReplicasRequest,
    PlacementReply,
    PlacementRequest,
    Request,
)
from ringhold.ring.changes import complete_moves
from ringhold.ring.topology import InvalidTopology, NodeState, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...cluster.replication.pending import AnchorOutOfRange, LeadershipLost, NotLeader
from ...requests.router.failures import PEER_ERRORS
from ...requests.router.router import Router
from ...requests.router.scatter import ask_nodes
from ...state.statemachine.cost import DISK_FACTOR
from .placements import decode_placements
from .room import ReportedSpace, TransferRoom
from .steps import AddLearner, MembershipStep, Placement, next_steps, settled_members
from .topology_changes import TopologyChanges

ROUND_S = 0.25
"""The interval of rounds while replicas move. A shorter one causes more requests, a longer one delays each step."""

IDLE_ROUND_S = 10.0
"""The interval of rounds while all replicas are at their targets."""

PROGRESS_S_PER_NODE = 0.04
"""The interval between commits of progress, per node of the cluster. Every node gossips that it has adopted an epoch,
so what an epoch costs each node grows with their number. Higher: a node may be JOINING or LEAVING for longer, but only
while replicas still move.
"""

REQUEST_S_MAX = 1.0

NOT_COMMITTED = (InvalidTopology, NotLeader, LeadershipLost, AnchorOutOfRange, RingholdError, TimeoutError)
"""Errors after which the next round, or the next leader, commits the change."""

Members: TypeAlias = Mapping[int, frozenset[str]]
"""The nodes with a voter of each group."""


@dataclass(frozen=True, slots=True)
class CollectedPlacements:
    """The replies of all nodes in one round, for one topology epoch.

    A group whose leader did not reply is in neither `unsettled` nor `settled_groups`. `bytes_of` has the size of each
    group's records; `installed_bytes` how much of a running snapshot a node has installed, by (node id, group).
    """

    topology: Topology
    unsettled: dict[int, Placement] = field(default_factory=dict)
    settled_groups: set[int] = field(default_factory=set)
    bytes_of: dict[int, int] = field(default_factory=dict)
    installed_bytes: dict[tuple[str, int], int] = field(default_factory=dict)
    space: ReportedSpace = field(default_factory=ReportedSpace)

    def add_reply(self, node_id: str, reply: PlacementReply) -> None:
        """Add the reply of a node. Placements that were compared with another topology epoch are ignored."""
        for install in reply.installing:
            self.installed_bytes[node_id, install.group] = install.bytes
        if reply.HasField("room"):
            self.space.rooms[node_id] = reply.room
        if reply.epoch != self.topology.epoch:
            return
        placements = list(decode_placements(reply, node_id))
        groups = [*reply.settled_groups, *(each.group for each in placements)]
        self.bytes_of.update(zip(groups, reply.bytes, strict=True))
        for group in groups:
            self.space.disk_bytes[group] = reply.disk_bytes.get(group, self.bytes_of[group] * DISK_FACTOR)
        self.space.file_shares.update(reply.file_shares)
        self.space.unmeasured.update(reply.unmeasured_groups)
        self.settled_groups.update(reply.settled_groups)
        self.unsettled.update((each.group, each) for each in placements)

    def transfer_room(self) -> TransferRoom:
        """The disk space that the learners leave for further ones."""
        learners = [(group, node) for group, each in self.unsettled.items() for node in each.learners]
        return TransferRoom(topology=self.topology, space=self.space, learners=learners)

    @property
    def members(self) -> Members:
        """The argument of `ring.changes.complete_moves`: committed members of groups without learners, by group."""
        settled = {group: frozenset(self.topology.targets_of(group)) for group in self.settled_groups}
        return {**settled, **dict(settled_members(self.unsettled.values()))}


class PlacementCollector:
    """Collects the placements of all groups, and sends membership changes to their leaders."""

    def __init__(self, router: Router) -> None:
        self._router = router

    async def collect(self, topology: Topology) -> CollectedPlacements:
        """The replies of the nodes that are reachable and answer within `REQUEST_S_MAX`."""
        return await self._collect(topology, PlacementRequest())

    async def collect_with_sizes(self, topology: Topology) -> CollectedPlacements:
        """Collect the replies, with the disk sizes of the settled groups too. Their leaders must read samples."""
        return await self._collect(topology, PlacementRequest(with_all_sizes=True))

    async def _collect(self, topology: Topology, asked: PlacementRequest) -> CollectedPlacements:
        collected = CollectedPlacements(topology)
        nodes = [node.id for node in topology.nodes if node.state is not NodeState.REMOVED]
        replies = await ask_nodes(self._router, nodes, Request(placement=asked), REQUEST_S_MAX)
        for node_id, reply in replies.items():
            collected.add_reply(node_id, reply.placement)
        return collected

    async def change_replicas(self, leader: str, request: ChangeReplicasRequest) -> ChangeReplicasReply:
        """Send a membership change to the leader of the group. If the reply is lost, the next round shows it."""
        try:
            reply = await self._router.request(leader, request.group, Request(change_replicas=request), REQUEST_S_MAX)
        except PEER_ERRORS as error:
            return ChangeReplicasReply(message=str(error))
        return reply.change_replicas


class Rebalancer:
    """Runs rounds while this node leads the system group. `is_alive` says whether a node runs and can store."""

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        placement_collector: PlacementCollector,
        is_alive: Callable[[str], bool],
        clock: Clock,
        log: EventLog,
    ) -> None:
        self._topology_changes = topology_changes
        self._placement_collector = placement_collector
        self._is_alive = is_alive
        self._clock = clock
        self._log = log
        self._has_changed = asyncio.Event()
        self._progress_due_at = -inf

    def wake(self) -> None:
        """Report that the topology or the leader of the system group may have changed."""
        self._has_changed.set()

    async def run(self) -> None:
        while True:
            self._has_changed.clear()
            is_busy = await self._run_round()
            await self._pause(ROUND_S if is_busy else IDLE_ROUND_S)

    async def _pause(self, seconds: float) -> None:
        """Return after `seconds`, or earlier after a `wake`, but not before `ROUND_S`."""
        await self._clock.sleep(ROUND_S)
        if seconds > ROUND_S:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._has_changed.wait()

    async def _run_round(self) -> bool:
        """Collect placements, execute the next steps, commit what is settled. Returns whether replicas still move."""
        topology = self._topology_changes.topology
        if topology is None or not self._topology_changes.is_leader:
            return False
        collected = await self._placement_collector.collect(topology)
        steps = next_steps(topology, collected.unsettled, self._is_alive, collected.transfer_room())
        await asyncio.gather(*(self._execute(step, topology) for step in steps))
        await self._settle(collected)
        return bool(steps) or not topology.is_settled

    async def _execute(self, step: MembershipStep, topology: Topology) -> None:
        request = ChangeReplicasRequest(
            group=step.group, epoch=topology.epoch, configuration_index=step.configuration_index
        )
        if isinstance(step, AddLearner):
            request.add = step.node
        else:
            request.remove = step.node
        reply = await self._placement_collector.change_replicas(step.leader, request)
        if reply.is_appended:
            event = "replica_addition_started" if request.add else "replica_removal_started"
            node = topology.node(step.node)
            self._log(event, group=step.group, name=node.name if node else step.node, node_id=step.node)

    async def _settle(self, collected: CollectedPlacements) -> None:
        """Commit which groups and nodes are settled, unless the topology has changed since the round began."""
        before, members = collected.topology, collected.members
        down = {node.id for node in before.nodes if not self._is_alive(node.id)}
        after = before if before.is_settled else complete_moves(before, members, down)
        now = self._clock.now()
        if after is before or (now < self._progress_due_at and not after.is_settled):
            return
        nodes = sum(node.state is not NodeState.REMOVED for node in before.nodes)
        self._progress_due_at = now + nodes * PROGRESS_S_PER_NODE
        try:
            await self._topology_changes.commit(lambda topology: after if topology.epoch == before.epoch else topology)
        except NOT_COMMITTED as error:
            self._log("settled_moves_not_committed", reason=str(error))
