"""Decides who waits when writers and a snapshot transfer compete: writers for a repair, otherwise the transfer (P22).

A *repair* replaces a voter that the group has lost; any other transfer is a *move*. See docs/internals/consensus.md.
"""

from ringhold.ring.topology import NodeState

from ...state.raft.standing import Standing
from ...state.raft.support import SYNCS_PER_RESPONSE
from ..replication.pending import BACKLOG_BYTES_MIN
from ..replication.replication import Replication

LATE_COMMIT_S = 0.35
"""Half the delay at which leaders refuse writes (runtime/backlog_limit.py), because the chunks in transit still add to
it. Lower: a cluster that is merely busy moves no data."""


class Precedence:
    """Classifies a transfer from the perspective of its source, which need not be the leader."""

    def __init__(self, replication: Replication) -> None:
        self._replicas = replication.replica_set.replicas
        self._membership_changes = replication.membership_changes
        self._admission = replication.admission

    def is_repair(self, group: int, target: str, now: float) -> bool:
        """Whether the group has lost a working voter that it needs.

        Growing to more voters is no loss. Neither is a joining node that falls behind again after its promotion.
        """
        replica, topology = self._replicas[group], self._membership_changes.topology
        voters = replica.configuration.voting_nodes
        # A follower can't see that the target has no rows.
        failed = [node for node in voters if node == target or replica.standing_of(node, now) is not Standing.WORKING]
        replaced = [learner.node_id for learner in replica.configuration.learners if learner.loss_generation]
        lost = {*failed, *replaced}
        if not lost or topology is None:
            return bool(lost)
        joining = {node.id for node in topology.nodes if node.state is NodeState.JOINING}
        return bool(lost - joining) and len(voters) - len(failed) < len(topology.targets_of(group))

    def may_pass_moves(self, group: int, target: str, now: float) -> bool:
        """Whether the transfer need not wait for outrun moves: it is a repair, or adds a voter that the group lacks."""
        voters, topology = self._replicas[group].configuration.voting_nodes, self._membership_changes.topology
        is_short = topology is not None and len(voters) < len(topology.targets_of(group))
        return is_short or self.is_repair(group, target, now)

    def are_writers_delayed(self, group: int, now: float) -> bool:
        """Whether writes queue up on this node, as they do when transfers take the bandwidth of its followers."""
        admission, support = self._admission, self._replicas[group].support
        late_s = LATE_COMMIT_S * support.timeout_factor + SYNCS_PER_RESPONSE * support.usual_sync_s
        # Fewer bytes do not wait for bandwidth. Their node may be short of CPU, and a move may be the remedy.
        return admission.pending_bytes >= BACKLOG_BYTES_MIN and admission.has_old_commands(now, late_s)
