"""Leads a purge through its stages. See docs/internals/storage.md#purging.

A value is *dead* if it was deleted, overwritten or had expired when the purge began. The leaders of the partitions
first remove the rows that still hold dead values (partition_tasks.py). Each node then compacts its logs, and has its
engine rewrite the files (node_tasks.py).

The coordinator has no state. Each call of the client is one *round*: it asks the nodes to do the task of the stage, or
how far they are with it, and returns the new position in a token. Every task can be repeated.
"""

import asyncio
from collections.abc import Mapping, Sequence

from ringhold.api.errors import Conflict, Reason
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import PurgeReply, PurgeRequest, Request
from ringhold.api.proto.ringhold.v1.cluster_pb2 import BeginPurgeRequest, ContinuePurgeRequest, PurgePlan, PurgeProgress
from ringhold.ring.topology import SYSTEM_GROUP, NodeRecord, NodeState, Topology

from ...context import NodeContext
from ...requests.router.failures import PEER_ERRORS
from ...requests.router.router import Router
from .position import ID_BYTES, LEADER_TASKS, STAGES, Position, foreign_token
from .worker import ANSWER_WAIT_S

REQUEST_S_MAX = 2.0

ABSENT_S_MAX = 300.0
"""How long a purge that has begun waits for a node, so that it survives a restart."""

WAITS_NAMED_MAX = 3

ACTIVITIES = {
    PurgeRequest.TASK_SETTLE: "removing expired records",
    PurgeRequest.TASK_CLAIMS: "cleaning unique indexes",
    PurgeRequest.TASK_CATCH_UP: "waiting for all replicas",
    PurgeRequest.TASK_FORGET: "dropping the history and outcomes",
    PurgeRequest.TASK_FILES: "rewriting files",
}


class PurgeCoordinator:
    """Serves `Cluster.BeginPurge` and `Cluster.ContinuePurge`."""

    def __init__(self, *, context: NodeContext, router: Router) -> None:
        self._context = context
        self._clock = context.clock
        self._router = router

    async def begin(self, request: BeginPurgeRequest, deadline: float, _author: object = None) -> PurgePlan:
        """Check that nothing prevents a purge, and say what it costs. Raises Conflict."""
        topology = self._context.topology_store.topology
        members = members_of(topology)
        replies = await self._ask(members, PurgeRequest(task=PurgeRequest.TASK_SURVEY), deadline)
        check_obstacles(replies, absent=[node for node in members if node not in replies])
        plan = PurgePlan(
            nodes=len(members),
            history_changes=sum(reply.history_changes for reply in replies.values()),
            lagging_watchers={node.name: count for node, reply in replies.items() if (count := reply.lagging_watchers)},
        )
        if not request.dry_run:
            purge_id = self._context.rng.randbytes(ID_BYTES)
            plan.token = Position(purge_id, topology.cluster_id, [0] * topology.partitions).encode()
        return plan

    async def advance(self, request: ContinuePurgeRequest, deadline: float) -> PurgeProgress:
        """Run one round. Raises InvalidRequest for a foreign token, and Conflict if the purge can't end."""
        position, topology = Position.decode(request.token), self._context.topology_store.topology
        if (position.cluster_id, len(position.marks)) != (topology.cluster_id, topology.partitions):
            raise foreign_token()
        began_at, members = self._clock.now(), members_of(topology)
        asked = nodes_to_ask(position, members)
        replies = await self._ask(asked, request_of(position), deadline)
        absent = [node for node in asked if node not in replies]
        check_obstacles(replies, absent=absent if position.absent_s >= ABSENT_S_MAX else (), stage=position.stage)

        progress = PurgeProgress(stage=position.stage + 1, stages=len(STAGES), activity=ACTIVITIES[position.task])
        if position.task in LEADER_TASKS:
            progress.share_done = note_partitions(position, replies)
            has_ended = all(position.marks)
        else:
            # A node with a later topology may know of a new member, which must have its turn first.
            position.nodes_done += [
                node.id for node, reply in replies.items() if reply.is_done and reply.epoch <= topology.epoch
            ]
            done = [node for node in members if node.id in position.nodes_done]
            running = [reply.share_done for node, reply in replies.items() if node not in done]
            progress.share_done = (len(done) + sum(running)) / len(members)
            has_ended = len(done) == len(members)

        if has_ended and progress.stage == progress.stages:
            self._context.log("purge_completed", nodes=len(members))
            progress.is_done = True
            return progress
        if has_ended:
            position.next_stage()
        else:
            waits = [f"{node.name}, which does not answer" for node in absent]
            waits += [f"{wait} on {node.name}" for node, reply in replies.items() for wait in reply.waiting_for]
            progress.waiting_for.extend(waits[:WAITS_NAMED_MAX])
            if not any(reply.is_done for reply in replies.values()):
                await self._clock.sleep(max(0.0, began_at + ANSWER_WAIT_S - self._clock.now()))
        position.absent_s = position.absent_s + self._clock.now() - began_at if absent else 0.0
        progress.token = position.encode()
        return progress

    async def _ask(
        self, nodes: Sequence[NodeRecord], request: PurgeRequest, deadline: float
    ) -> dict[NodeRecord, PurgeReply]:
        """The replies of the nodes that answer."""
        timeout_s = REQUEST_S_MAX * self._context.settings.timeout_factor
        timeout_s = max(2 * ANSWER_WAIT_S, min(timeout_s, (deadline - self._clock.now()) / 2))

        async def ask(node: NodeRecord) -> PurgeReply | None:
            sent = Request(purge=request)
            try:
                return (await self._router.request(node.id, SYSTEM_GROUP, sent, timeout_s)).purge
            except PEER_ERRORS:
                return None

        replies = await asyncio.gather(*map(ask, nodes))
        return {node: reply for node, reply in zip(nodes, replies, strict=True) if reply is not None}


def members_of(topology: Topology) -> list[NodeRecord]:
    """A vacated node counts too: it has no replicas in the topology, but still has their files."""
    return [node for node in topology.nodes if node.state is not NodeState.REMOVED]


def nodes_to_ask(position: Position, members: Sequence[NodeRecord]) -> Sequence[NodeRecord]:
    """The nodes of one host take turns at rewriting files, because they may count on the same free space."""
    left = [node for node in members if node.id not in position.nodes_done]
    if position.task != PurgeRequest.TASK_FILES:
        return left
    return list({node.host: node for node in reversed(left)}.values())


def request_of(position: Position) -> PurgeRequest:
    return PurgeRequest(id=position.id, stage=position.stage, task=position.task, marks=position.marks)


def note_partitions(position: Position, replies: Mapping[NodeRecord, PurgeReply]) -> float:
    """Take over the marks of the partitions that have done their task. Returns the share of all that have one."""
    for reply in replies.values():
        for partition, mark in reply.marks.items():
            if partition < len(position.marks):
                position.marks[partition] = mark
    return sum(map(bool, position.marks)) / len(position.marks)


def check_obstacles(replies: Mapping[NodeRecord, PurgeReply], *, absent: Sequence[NodeRecord], stage: int = 0) -> None:
    """Raises Conflict, with each node that prevents the purge and what to do about it."""
    obstacles = {
        node.name: f"{node.name} does not answer: start it, or remove it from the cluster and destroy its disk"
        for node in absent
    }
    obstacles |= {node.name: f"{node.name} {reply.obstacle}" for node, reply in replies.items() if reply.obstacle}
    if obstacles:
        message = f"deleted values would stay on disk. {'. '.join(obstacles.values())}. Then purge again"
        if PurgeRequest.TASK_FORGET in STAGES[: stage + 1]:
            message += ". This purge has already begun to drop the change history"
        raise Conflict(Reason.PURGE_BLOCKED, message, {"nodes": ",".join(sorted(obstacles))})
