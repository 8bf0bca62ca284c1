"""Keeps a node that was told to stop from taking a quorum with it. See docs/operate/scale.md.

A node first shows in its description that it is CHECKING, and only then asks the others for theirs. It counts on no
node that is CHECKING or STOPPING. So of two nodes that check together, at least one sees the other. A node that must
stay goes back to WAITING, in which the others can count on it, because it checks again before it stops. Its pauses are
random, so that the next checks do not coincide.
"""

from collections.abc import Callable
from math import inf

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    STOP_PHASE_CHECKING,
    STOP_PHASE_STOPPING,
    STOP_PHASE_UNSPECIFIED,
    STOP_PHASE_WAITING,
    StopPhase,
)
from ringhold.core.text.listing import listed
from ringhold.core.wire.backoff import growing_pauses_s
from ringhold.gossip.core.member import Member, MemberState

from ...cluster.replication.replicas import ReplicaSet
from ...context import NodeContext
from .status import DESCRIBE_S_MAX, DescriptionCollector
from .stop_cost import Peer, StopCost, stop_cost

WAIT_S_MAX = 600.0
"""How long a node waits for a safe stop. It must give up, because its stop may be part of a rollout that repairs the
missing node. Lower: a machine that only reboots costs an outage. Higher: such a rollout takes longer."""

TOGETHER_S_MAX = 60.0
"""A node that left longer ago is missing like a dead one, and not a part of a stop of the whole cluster. Lower: such a
stop waits if its signals are further apart. Higher: a node that fails to restart passes for such a part for longer."""

SILENCE_S_MAX = 15.0
"""A node that gives no answer for this long forms no quorum with this one, even if gossip reaches it. Lower: a pause of
the last other voter ends the wait. Higher: a node whose gRPC port is blocked takes longer to stop."""

SIGNALS_APART_S = 0.25
"""How long a node waits for the rest of the cluster to get its signals, before it warns that it and other stopping
nodes cost a quorum. Lower: a stop of the whole cluster warns on a busy machine. Higher: such a stop takes longer."""

PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 2.0
"""The longest pause between two checks doubles from the first to the second. Each check asks all nodes."""


class StopGuard:
    """The `QuorumGuard` of node/base/shutdown/. `phase()` belongs into the description of this node."""

    def __init__(
        self,
        *,
        context: NodeContext,
        replica_set: ReplicaSet,
        descriptions: DescriptionCollector,
        member: Callable[[str], Member | None],
        ended_at: Callable[[str], float | None],
    ) -> None:
        self._context = context
        self._clock = context.clock
        self._replica_set = replica_set
        self._descriptions = descriptions
        self._member = member
        self._ended_at = ended_at
        self._wait_phase: StopPhase = STOP_PHASE_UNSPECIFIED
        self._is_stopping = False
        self._silent_since: dict[str, float] = {}
        """The nodes that have not answered the last check, with the time of the first check that they missed."""

    def phase(self) -> StopPhase:
        return STOP_PHASE_STOPPING if self._is_stopping else self._wait_phase

    async def wait_until_safe(self) -> None:
        give_up_at = self._clock.now() + WAIT_S_MAX
        pauses = growing_pauses_s(PAUSE_S_MIN, PAUSE_S_MAX)
        reported: tuple[str, ...] | None = None
        try:
            while self._clock.now() < give_up_at:
                self._wait_phase = STOP_PHASE_CHECKING
                cost = await self._find_cost()
                if not (cost.is_avoidable or cost.is_contended):
                    self._is_stopping = True
                    self._warn_of_loss(cost)
                    return
                self._wait_phase = STOP_PHASE_WAITING
                if cost.is_avoidable and cost.missing != reported:
                    self._warn_of_wait(cost, give_up_at - self._clock.now())
                    reported = cost.missing
                await self._clock.sleep(self._context.rng.uniform(0, next(pauses)))
        finally:
            self._wait_phase = STOP_PHASE_UNSPECIFIED
        await self.announce_stop()

    async def announce_stop(self) -> None:
        if self._is_stopping:
            return
        self._is_stopping = True
        cost = await self._find_cost()
        if cost.may_be_whole_cluster:
            await self._clock.sleep(SIGNALS_APART_S)
            cost = await self._find_cost()
        self._warn_of_loss(cost)

    async def _find_cost(self) -> StopCost:
        node_id, topology = self._context.settings.node.id, self._context.topology_store.current
        if topology is None or topology.node(node_id) is None:
            return StopCost()
        answers = await self._descriptions.collect(topology, DESCRIBE_S_MAX, deadline=inf)
        silent, now = [node.id for node in topology.nodes if node.id not in answers], self._clock.now()
        self._silent_since = {each: self._silent_since.get(each, now) for each in silent}
        peers = {node.id: Peer(answers.get(node.id), self._state_of(node.id)) for node in topology.nodes}
        configurations = {group: replica.configuration for group, replica in self._replica_set.replicas.items()}
        return stop_cost(topology, node_id, configurations, peers)

    def _state_of(self, node_id: str) -> MemberState | None:
        """The state of a node in gossip, or DEAD if it has been away for too long."""
        member, ended_at, now = self._member(node_id), self._ended_at(node_id), self._clock.now()
        if member is None:
            return None
        if ended_at is None:
            is_overdue = now - self._silent_since.get(node_id, now) > SILENCE_S_MAX
        else:
            is_overdue = now - ended_at > TOGETHER_S_MAX
        return MemberState.DEAD if is_overdue else member.state

    def _warn_of_wait(self, cost: StopCost, left_s: float) -> None:
        self._context.warn(
            "stop_waits_for_quorum",
            groups=len(cost.groups),
            missing=listed(cost.missing),
            wait_s_max=round(left_s),
            reason="this node keeps serving, because groups would lose quorum without it. Bring back the missing "
            "nodes, or send a second SIGTERM to stop it now",
        )

    def _warn_of_loss(self, cost: StopCost) -> None:
        if cost.groups:
            self._context.warn(
                "stop_costs_quorum",
                groups=len(cost.groups),
                missing=listed(cost.missing),
                reason="these groups have no quorum without this node. Their requests fail until it or a missing node "
                "is back",
            )
