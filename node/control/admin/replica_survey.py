"""What one node can tell about all partitions without asking another one, for the metrics.

Figures that only leaders report would fall to zero when the leaders die. So each node judges every partition: by its
own replica if it has one, and otherwise by which of the partition's nodes send heartbeats.
"""

from collections import Counter
from dataclasses import dataclass, field

from ringhold.ring.topology import SYSTEM_GROUP, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.event_loop import next_iteration
from ...base.runtime.slices import ITEM_WORK, Slice
from ...cluster.membership.standalone import expected_replicas
from ...cluster.replication.pending import PendingCommand
from ...cluster.replication.replication import Replication
from ...state.raft.replica import Replica
from ...state.raft.standing import Standing


@dataclass(slots=True)
class ReplicaSurvey:
    """Counts of unhealthy partitions. `lag_entries` has, by node id, the entries that this node's followers lack."""

    leaderless: int = 0
    under_replicated: int = 0
    is_system_group_under_replicated: bool = False
    lag_entries: Counter[str] = field(default_factory=Counter)


async def survey_replicas(
    topology: Topology, replication: Replication, node_id: str, clock: Clock, *, is_standalone: bool = False
) -> ReplicaSurvey:
    """Judge all partitions. A node that is starting or cut off reaches no other replica, and counts accordingly."""
    survey = ReplicaSurvey()
    peers = {node.id for node in topology.nodes if node.id != node_id and replication.liveness.is_peer_alive(node.id)}
    peers = {peer for peer in peers if not replication.liveness.was_peer_stalled(peer)}
    wanted = expected_replicas(topology, is_standalone=is_standalone)
    is_moving = not topology.is_settled
    slice_ = Slice()
    for group in topology.groups:
        if slice_.spend(ITEM_WORK // 2):
            await slice_.pause(next_iteration)
        replica = replication.replica_set.replicas.get(group)
        if replica is not None and replica.leader_state is not None:
            for peer in replica.leader_state.progress:
                survey.lag_entries[peer] += replica.entries_behind(peer)
        if group == SYSTEM_GROUP:
            survey.is_system_group_under_replicated = replica is not None and lacks_working_voter(replica, clock.now())
            continue
        if replica is not None and replica.configuration.voters:
            working, has_leader = replica.working_voters(clock.now()), knows_leader(replica, clock.now())
        else:  # during a move, another node has the replica that this one is going to get
            targets = topology.targets_of(group)
            working = sum(node in peers or (node == node_id and is_moving) for node in targets)
            has_leader = working > len(targets) // 2
        survey.leaderless += not has_leader
        survey.under_replicated += working < wanted
    return survey


def lacks_working_voter(replica: Replica[PendingCommand], now: float) -> bool:
    """Whether a voter is not working, or a lost one's replacement does not vote yet."""
    configuration = replica.configuration
    replacements = [learner.node_id for learner in configuration.learners if learner.loss_generation]
    needed = (*configuration.voting_nodes, *replacements)
    return any(replica.standing_of(node, now) is not Standing.WORKING for node in needed)


def knows_leader(replica: Replica[PendingCommand], now: float) -> bool:
    """Whether a replica has a live leader. `Replica.leader` may be a dead one, if the replica can't be a candidate."""
    return replica.has_majority_support(now) if replica.is_leader else replica.supports_leader(now)
