"""Decides how a learner becomes a voter, so that the loss of one host or zone never costs a group its majority.

While a replica moves within a host, that host has two of four voters. A leader on another host therefore removes the
old voter as soon as it has promoted the new one, and needs neither of them for it. See docs/internals/cluster.md,
"Moves within a host or zone".
"""

from collections.abc import Mapping, Sequence

from ...ring.topology import Topology
from ..raft.configuration import Promotion
from ..raft.replica import Replica
from .leader_transfer import LeaderTransfers
from .pending import PendingCommand

OTHER_LEADER_WAIT_S = 30.0
"""How long a promotion waits for a leader on another host. Each long sync makes a node refuse to lead for seconds."""


class Promotions:
    """Answers the leaders on this node when one of their learners has caught up."""

    def __init__(self, *, replicas: Mapping[int, Replica[PendingCommand]], transfers: LeaderTransfers) -> None:
        self.topology: Topology | None = None
        self._replicas = replicas
        self._transfers = transfers
        self._waiting_since: dict[int, tuple[int, float]] = {}
        """By group, the index of the last configuration in which no other leader was found, and since when."""

    def plan(self, group: int, learner: str, now: float) -> Promotion | None:
        """None if the learner must wait."""
        replica, topology = self._replicas[group], self.topology
        voters = replica.configuration.voting_nodes
        if topology is not None and topology.node(learner) is None:
            return None  # a new leader, whose node has yet to learn where the learner is
        if topology is None or not (neighbours := critical_neighbours(topology, voters, learner)):
            return Promotion()
        targets = topology.targets_of(group)
        if learner not in targets:
            return None  # the move was reverted, and the rebalancer removes the learner
        leaving = [node for node in neighbours if node not in targets]
        if needs_partner(topology, group, voters, learner) and is_copying(replica, now):
            return None
        if not leaving:
            return Promotion()  # the targets are spread no better
        if replica.node_id not in neighbours:
            return Promotion(replaces=leaving[0])
        others = [node for node in voters if node not in neighbours]
        if self._transfers.request_transfer(replica, others, now) or self._waited_s(replica, now) < OTHER_LEADER_WAIT_S:
            return None
        return Promotion()  # the trouble of the others lasts, and the move may be what relieves the group

    def _waited_s(self, replica: Replica[PendingCommand], now: float) -> float:
        index, since = self._waiting_since.get(replica.group, (None, now))
        if index != replica.configuration_index:
            since = now
            self._waiting_since[replica.group] = (replica.configuration_index, since)
        return now - since


def needs_partner(topology: Topology, group: int, voters: Sequence[str], learner: str) -> bool:
    """Whether a growing group would depend on the learner's host or zone until it has yet another voter.

    Both are then copied side by side, and promoted one right after the other.
    """
    targets = topology.targets_of(group)
    if learner not in targets or len(targets) < len(voters) + 2:
        return False
    neighbours = critical_neighbours(topology, voters, learner)
    return bool(neighbours) and set(neighbours) <= set(targets)


def is_copying(replica: Replica[PendingCommand], now: float) -> bool:
    """Whether a live learner of this leader has yet to get its rows. On a full disk it may never get them."""
    live = [each.node_id for each in replica.configuration.learners if replica.support.is_alive(each.node_id, now)]
    storing = set(live) - replica.support.full_disks
    return any(replica.match_index(node) < replica.configuration_index for node in storing)


def critical_neighbours(topology: Topology, voters: Sequence[str], learner: str) -> list[str]:
    """The voters in the learner's zone, or else on its host, if the group can lose them now, but not with the learner.

    Those on its host come first.
    """
    own = topology.node(learner)
    assert own is not None, "the caller knows the learner"
    in_zone = [node for node in map(topology.node, voters) if node is not None and node.zone == own.zone]
    in_zone.sort(key=lambda node: node.host != own.host)
    on_host = [node for node in in_zone if node.host == own.host]
    for neighbours in (in_zone, on_host):
        if 2 * len(neighbours) + 1 == len(voters):
            return [node.id for node in neighbours]
    return []
