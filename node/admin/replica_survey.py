"""What one node can tell about all partitions without asking another one, for the metrics.

Figures that only leaders report would fall to zero when the leaders die. So each node judges every partition: by its
own replica if it has one, and otherwise by which of the partition's nodes send heartbeats.
"""

from collections import Counter
from collections.abc import Container
from dataclasses import dataclass, field

from ...ring.topology import SYSTEM_GROUP, Topology
from ..raft.replica import Replica
from ..replication.pending import PendingCommand
from ..replication.replication import Replication
from ..runtime.clock import Clock
from ..runtime.event_loop import next_iteration
from ..runtime.slices import ITEM_WORK, Slice


@dataclass(slots=True)
class ReplicaSurvey:
    """Numbers of partitions. `lag_entries` has, by node id, the committed entries that followers of this node lack."""

    leaderless: int = 0
    under_replicated: int = 0
    lag_entries: Counter[str] = field(default_factory=Counter)


async def survey_replicas(topology: Topology, replication: Replication, node_id: str, clock: Clock) -> ReplicaSurvey:
    """A node that is starting or cut off reaches no other replica, and counts the partitions accordingly."""
    survey = ReplicaSurvey()
    peers = {node.id for node in topology.nodes if node.id != node_id and replication.liveness.is_peer_alive(node.id)}
    stalled = set(filter(replication.liveness.was_peer_stalled, peers))
    if replication.liveness.is_own_disk_stalled:
        stalled.add(node_id)
    peers -= stalled
    is_moving = not topology.is_settled
    slice_ = Slice()
    for group in topology.groups:
        if slice_.spend(ITEM_WORK // 2):
            await slice_.pause(next_iteration)
        replica = replication.replica_set.replicas.get(group)
        if replica is not None and replica.leader_state is not None:
            for peer, progress in replica.leader_state.progress.items():
                # A new leader does not know what a silent member has. It lacks at least the entries of this term.
                has_index = progress.match or replica.leader_state.term_start_index - 1
                survey.lag_entries[peer] += max(0, replica.commit_index - has_index)
        if group == SYSTEM_GROUP:
            continue
        if replica is not None and replica.configuration.voters:
            working, has_leader = working_voters(replica, peers, stalled), knows_leader(replica, clock.now())
        else:  # during a move, another node has the replica that this one is going to get
            targets = topology.targets_of(group)
            working = sum(node in peers or (node == node_id and is_moving) for node in targets)
            has_leader = working > len(targets) // 2
        survey.leaderless += not has_leader
        survey.under_replicated += working < topology.replication_factor
    return survey


def knows_leader(replica: Replica[PendingCommand], now: float) -> bool:
    """`Replica.leader` is not enough: a replica that can't be a candidate remembers a dead leader."""
    return replica.has_majority_support(now) if replica.is_leader else replica.supports_leader(now)


def working_voters(replica: Replica[PendingCommand], living_peers: Container[str], stalled: Container[str]) -> int:
    """Only the leader knows that a replica on a living peer is lost, damaged or without space."""
    members = {} if replica.leader_state is None else replica.leader_state.progress
    failed = {node for node, each in members.items() if each.is_lost or each.needs_snapshot or each.is_disk_full}
    working = {
        node
        for node in replica.configuration.voting_nodes
        if node not in stalled
        and (replica.is_healthy if node == replica.node_id else node in living_peers and node not in failed)
    }
    return min(len(working.intersection(half.voting_nodes)) for half in replica.configuration.halves)
