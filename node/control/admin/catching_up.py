"""Decides whether this node's replicas count for their quorums, so that an orchestrator may stop another node.

A node serves as a gateway long before that. An orchestrator stops the next node as soon as all others look healthy, so
it must ask this instead. See docs/operate/kubernetes.md, "Services and readiness".
"""

from collections.abc import Callable, Iterable
from math import inf

from ringhold.core.text.listing import count_text, listed
from ringhold.ring.topology import NodeState, Topology

from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...state.raft.configuration import is_quorum
from ...state.raft.standing import Standing
from .replica_survey import knows_leader

PATIENCE_S = 90.0
"""How long a node waits for links to living peers, and for groups without a majority. After that their absence is the
failure of others. Lower: a name that DNS has cached with its old address counts as such a failure. Higher: after a
restart, the partitions that have a majority get no clients for longer."""

ANNOUNCEMENT_S = 30.0
"""How long peers hear that a probe has found this node behind. It must exceed the interval between two probes."""


class CatchingUp:
    """Checks on demand whether the local replicas have caught up.

    Once the node has caught up, elections and moves do not count against it, because one failure elsewhere causes these
    on all nodes at once. It starts over if it is cut off, or loses a replica that it had. Later lag counts against only
    one node at a time. A replica is *working* if `Replica.standing_of` says that it can stand in for a failed one.
    """

    def __init__(self, *, context: NodeContext, replication: Replication, is_alive: Callable[[str], bool]) -> None:
        self._node_id = context.settings.node.id
        self._store = context.topology_store
        self._clock = context.clock
        self._replica_set = replication.replica_set
        self._liveness = replication.liveness
        self._is_alive = is_alive
        self._waiting_since: float | None = None
        self._held: set[int] | None = None
        """The groups with a voter here since the node has caught up. None until then."""

    def waiting_for(self) -> str:
        """Why no other node may stop now; empty if one may. Requires that the node serves."""
        topology, now = self._store.topology, self._clock.now()
        if self._liveness.is_isolated:
            self._held = self._waiting_since = None
            return "it has no connection to other nodes"
        targeted = [group for group in topology.groups if self._node_id in topology.targets_of(group)]
        voting = {group for group in self._replica_set.replicas if self._is_voter(group)}
        if self._held is None or not self._held.intersection(targeted) <= voting:
            self._held = None
            if self._waiting_since is None:
                self._waiting_since = now
            if reason := self._what_is_missing(topology, targeted, is_patient=now - self._waiting_since < PATIENCE_S):
                return reason
        self._held, self._waiting_since = voting.intersection(targeted), None
        return self._later_lag(topology, self._held, now)

    def _later_lag(self, topology: Topology, held: Iterable[int], now: float) -> str:
        """Why this node is behind again after it had caught up; empty unless it is the lagging node with the lowest id.

        Under overload all nodes can lag, and clients would find none ready. One unready node suffices to pause a
        rollout.
        """
        replicas = self._replica_set.replicas
        behind = [
            group
            for group in held
            if not self._is_working(group) and self._may_have_majority(topology, group)
            if not replicas[group].support.is_disk_full  # enlarging the disk may need a rollout
        ]
        self._liveness.announce_fallen_behind(until=now + ANNOUNCEMENT_S if behind else -inf)
        if not behind or any(peer < self._node_id for peer in self._liveness.peers_fallen_behind()):
            return ""
        return f"{count_text(len(behind), 'replica has', 'replicas have')} fallen behind"

    def applied_indexes_behind(self) -> dict[int, int]:
        """The applied index of each replica that is not working, by group; 0 if it is not open yet."""
        topology, replicas = self._store.current, self._replica_set.replicas
        if topology is None:
            return {}
        return {
            group: replicas[group].applied_index if group in replicas else 0
            for group in topology.groups
            if group in replicas or self._node_id in topology.targets_of(group)
            if not self._is_working(group)
        }

    def voters_behind(self, group: int) -> dict[str, int]:
        """The entries that voters lack, by node id, for a group that this node leads.

        The other reasons against a voter are left to its own node to report, because each election causes them briefly.
        """
        leader, now = self._replica_set.replicas[group], self._clock.now()
        return {
            node: leader.entries_behind(node)
            for node in leader.configuration.voting_nodes
            if leader.standing_of(node, now) in (Standing.BEHIND, Standing.DISK_FULL)
        }

    def _what_is_missing(self, topology: Topology, targeted: Iterable[int], *, is_patient: bool) -> str:
        # A replica that is moving away still counts for its quorum. One that was removed meanwhile finds no leader.
        """Why this node has not caught up yet, or empty. `is_patient`: it has waited for less than PATIENCE_S."""
        replicas = self._replica_set.replicas
        followed = [
            group
            for group, replica in replicas.items()
            if replica.leader is not None and self._node_id in replica.configuration.voting_nodes
        ]
        behind = [
            group
            for group in {*targeted, *followed}
            if not self._is_working(group) and (is_patient or self._may_have_majority(topology, group))
        ]
        if behind:
            return f"{count_text(len(behind), 'replica has', 'replicas have')} not caught up"
        # This node may have replaced one whose replicas are rebuilt on other nodes.
        members = {node.id for node in topology.nodes if node.state is not NodeState.REMOVED}
        weakened = [
            group
            for group, holders in topology.moving
            if len(members.intersection(holders)) < len(topology.targets_of(group))
            and (is_patient or self._may_have_majority(topology, group))
        ]
        if weakened:
            return f"{count_text(len(weakened), 'group is', 'groups are')} short of replicas"
        unlinked = [
            node.name
            for node in topology.nodes
            if node.id != self._node_id and node.id in members and self._is_alive(node.id)
            if not self._liveness.is_peer_alive(node.id)
        ]
        return f"it has no connection to {listed(unlinked)}" if unlinked and is_patient else ""

    def _is_voter(self, group: int) -> bool:
        replica_set = self._replica_set
        return replica_set.is_healthy(group) and self._node_id in replica_set.replicas[group].configuration.voting_nodes

    def _is_working(self, group: int) -> bool:
        replica = self._replica_set.replicas.get(group)
        return replica is not None and replica.standing_of(self._node_id, self._clock.now()) is Standing.WORKING

    def _may_have_majority(self, topology: Topology, group: int) -> bool:
        replica = self._replica_set.replicas.get(group)
        if replica is not None and knows_leader(replica, self._clock.now()):
            return True

        def is_up(node: str) -> bool:
            return node == self._node_id or self._is_alive(node)

        if replica is not None and replica.configuration.voters:
            return replica.configuration.has_quorum(is_up)
        targets = topology.targets_of(group)
        return is_quorum(is_up, targets)
