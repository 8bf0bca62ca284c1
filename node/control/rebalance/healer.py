"""Vacates dead nodes, and gives returned ones their share back. Runs on the leader of the system group.

In each round the healer asks all nodes what they have seen (witness.py), decides (healing_rules.py), and commits the
new targets. The rebalancer then moves the replicas. See docs/internals/cluster.md, "Healing".
"""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request, WitnessRequest
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.gossip.alignment import aligned_pause_s
from ringhold.ring.changes import TopologyChangeRefused
from ringhold.ring.placement import ELIGIBLE_STATES
from ringhold.ring.topology import InvalidTopology, NodeState, Topology

from ...base.runtime.events import EventLog
from ...requests.router.router import Router
from ...requests.router.scatter import ask_nodes
from ...state.raft.configuration import is_quorum
from .healing_rules import FORGET_S, Decision, Evidence, Wait, WaitReason, decide, names
from .moves import joint_halves, voters_of_moving_groups
from .rebalancer import NOT_COMMITTED, REQUEST_S_MAX, PlacementCollector
from .topology_changes import RunInThread, TopologyChanges
from .witness import LOOK_INTERVAL_S, Witness

PAUSE_FACTOR = 10
"""After a decision, the healer pauses this many times as long as it took: a placement may take seconds."""

PAUSE_S_MAX = 30.0


class Healer:
    """Runs the rounds of healing while a node is dead or returning. It keeps nothing that the next leader needs."""

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        placement_collector: PlacementCollector,
        witness: Witness,
        router: Router,
        run_in_thread: RunInThread,
        log: EventLog,
        warn: EventLog,
    ) -> None:
        self._topology_changes = topology_changes
        self._placement_collector = placement_collector
        self._witness = witness
        self._router = router
        self._clock = router.clock
        self._run_in_thread = run_in_thread
        self._log = log
        self._warn = warn
        self._waits: Sequence[Wait] = ()
        self.nodes_vacated = 0
        self.nodes_reinstated = 0

    def report(self) -> cluster_pb2.Healing | None:
        """What the last round waits for. None unless this node leads the system group."""
        return encode_healing(self._waits) if self._topology_changes.is_leader else None

    async def run(self) -> None:
        while True:
            await self._clock.sleep(aligned_pause_s(self._clock.now(), LOOK_INTERVAL_S))
            topology = self._topology_changes.topology
            if topology is not None and self._topology_changes.is_leader and self._has_reason_to_ask(topology):
                await self._run_round(topology)
            else:
                self._waits = ()

    def _has_reason_to_ask(self, topology: Topology) -> bool:
        """Whether what this node has seen by itself is a reason to ask the others."""
        own = self._witness.testify()
        for node in topology.nodes:
            is_silent = node.id in own.silent_ms
            if node.state is NodeState.VACATED and not is_silent:
                return True
            if node.state in ELIGIBLE_STATES and is_silent and topology.healing.after_s:
                return True
        # A node that was once vacated has run for so long that this can be forgotten.
        return any(alive_ms >= FORGET_S * 1000 for alive_ms in own.alive_ms.values())

    async def _run_round(self, topology: Topology) -> None:
        evidence = await self._collect(topology)
        began_at = self._clock.now()
        try:
            decision = await self._run_in_thread(lambda: decide(evidence))
        except (TopologyChangeRefused, InvalidTopology) as error:
            self._log("healing_not_committed", reason=str(error))
            await self._clock.sleep(PAUSE_S_MAX)
            return
        worked_s = self._clock.now() - began_at
        self._warn_of_new_obstacles(decision.waits)
        self._waits = decision.waits
        if decision.after is not topology:
            await self._commit(topology, decision)
        if worked_s * PAUSE_FACTOR > LOOK_INTERVAL_S:
            await self._clock.sleep(min(worked_s * PAUSE_FACTOR, PAUSE_S_MAX))

    async def _collect(self, topology: Topology) -> Evidence:
        nodes = [node.id for node in topology.nodes if node.state is not NodeState.REMOVED]
        placements, replies = await asyncio.gather(
            self._placement_collector.collect_with_sizes(topology),
            ask_nodes(self._router, nodes, Request(witness=WitnessRequest()), REQUEST_S_MAX),
        )
        return without_stalled(Evidence(placements, {node_id: reply.witness for node_id, reply in replies.items()}))

    def _warn_of_new_obstacles(self, waits: Iterable[Wait]) -> None:
        known: set[WaitReason] = {wait.obstacle.reason for wait in self._waits if wait.is_blocked}
        for wait in waits:
            if wait.is_blocked and wait.obstacle.reason not in known:
                reason, cause = wait.obstacle
                self._warn("healing_blocked", nodes=names(wait.nodes), reason=reason.value, cause=cause)

    async def _commit(self, before: Topology, decision: Decision) -> None:
        """Commit a decision, unless the epoch has changed meanwhile, for example because a maintenance has begun."""
        try:
            based_on, committed = await self._topology_changes.commit(
                lambda topology: decision.after if topology.epoch == before.epoch else topology
            )
        except NOT_COMMITTED as error:
            self._log("healing_not_committed", reason=str(error))
            return
        if committed is based_on:  # the epoch had changed, so nothing was committed
            return
        self.nodes_vacated += len(decision.vacated)
        self.nodes_reinstated += len(decision.reinstated)
        if decision.vacated:
            self._warn("nodes_vacated", nodes=names(decision.vacated), moving_groups=len(committed.moving))
        if decision.reinstated:
            self._log("nodes_reinstated", nodes=names(decision.reinstated), moving_groups=len(committed.moving))


def without_stalled(evidence: Evidence) -> Evidence:
    """The evidence as it would be if the nodes that store nothing were dead.

    A group that needs them for its majority keeps its leader by their heartbeats, but can't commit a move.
    """
    storing = {node_id: each for node_id, each in evidence.witnesses.items() if not each.disk_stalled}
    if len(storing) == len(evidence.witnesses):
        return evidence
    placements, topology = evidence.placements, evidence.topology
    moving, halves = voters_of_moving_groups(placements), joint_halves(placements)
    voters = {group: moving.get(group, topology.targets_of(group)) for group in topology.groups}
    able = {group for group, nodes in voters.items() if is_quorum(storing.__contains__, *halves.get(group, [nodes]))}
    unsettled = {group: each for group, each in placements.unsettled.items() if group in able}
    return Evidence(replace(placements, settled_groups=placements.settled_groups & able, unsettled=unsettled), storing)


def encode_healing(waits: Iterable[Wait]) -> cluster_pb2.Healing:
    return cluster_pb2.Healing(
        waits=[
            cluster_pb2.HealingWait(
                nodes=sorted(node.name for node in wait.nodes),
                reason=wait.obstacle.reason.value,
                message=wait.message,
                remaining_s=wait.remaining_s,
                is_blocked=wait.is_blocked,
            )
            for wait in waits
        ]
    )
