"""Works out which groups would lose their quorum if a machine stopped now, from the descriptions of all nodes.

The processes of a machine stop together, so each of them judges the stop of all. A group *needs* the machine if it has
a quorum now, but its working replicas (raft/standing.py) on the machines that stay do not form one. stop_guard.py
collects the descriptions and acts on the result.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    STOP_PHASE_CHECKING,
    STOP_PHASE_STOPPING,
    STOP_PHASE_UNSPECIFIED,
    DescribeReply,
)
from ringhold.gossip.core.member import MemberState
from ringhold.ring.node import first_process_name
from ringhold.ring.topology import NodeState, Topology

from ...cluster.replication.leader_transfer import DISK_STALLED, DRAINING
from ...state.raft.configuration import Configuration, ReplicaDescriptor, is_quorum


@dataclass(frozen=True, slots=True)
class StopCost:
    """What the stop of a machine would cost. The default is nothing."""

    groups: tuple[int, ...] = ()
    """The groups that need the machine."""
    missing: tuple[str, ...] = ()
    """The names of the nodes that those groups lack: they are down, stopping, behind or not connected."""
    is_avoidable: bool = False
    """Whether waiting can help. It can't if the groups always need the machine, as with one or two replicas, or lose
    their quorum anyway to a node that is stopping."""
    is_contended: bool = False
    """Whether the stop is safe only if nodes stay that are checking their own stop at this moment."""
    may_be_whole_cluster: bool = False
    """Whether the stop has a cost while other machines are stopping too, and the rest may be about to follow."""


class Peer:
    """A node as a stop sees it. `described` is None if it has not answered, and `state` if gossip does not know it."""

    def __init__(self, described: DescribeReply | None, state: MemberState | None) -> None:
        self.has_answered = described is not None
        described = described or DescribeReply()
        self.is_stopping = described.stop_phase == STOP_PHASE_STOPPING or DRAINING in described.leadership_blockers
        has_left = not self.has_answered and state is MemberState.LEFT
        # One late answer must not pass for a lost quorum, which would end the wait.
        is_running = self.has_answered or state in (MemberState.ALIVE, MemberState.SUSPECT)
        self.is_up = is_running and DISK_STALLED not in described.leadership_blockers
        self.is_checking = described.stop_phase == STOP_PHASE_CHECKING
        self.was_told_to_stop = self.is_stopping or has_left or described.stop_phase != STOP_PHASE_UNSPECIFIED
        self.lost_groups = {each.group for each in described.unhealthy_replicas}
        self.groups_behind = set(described.catching_up)
        self.voters_behind = {led.group: set(led.voters_behind) for led in described.led_groups}
        self.unreachable = {each.node_id for each in described.unreachable_peers}

    def can_vote(self, group: int) -> bool:
        return self.is_up and group not in self.lost_groups

    def is_working(self, group: int) -> bool:
        return self.has_answered and self.can_vote(group) and group not in self.groups_behind


class Verdict(Enum):
    """What the stop of a machine does to one group."""

    NOT_INVOLVED = auto()
    """The machine has no replica that can vote."""
    LOST_ANYWAY = auto()
    """The group has no quorum even with the machine."""
    KEEPS_QUORUM = auto()
    CONTENDED = auto()
    """The group keeps its quorum only if nodes stay that are checking their own stop at this moment."""
    NEEDS_MACHINE_FOR_NOW = auto()
    """The group needs the machine until a missing node works again."""
    NEEDS_MACHINE = auto()
    """The group needs the machine, and waiting can't help."""


class GroupAtStop:
    """The replicas of one group, as they would be if a machine stopped. All sets contain the IDs of nodes."""

    def __init__(
        self,
        *,
        group: int,
        configuration: Configuration,
        targets: set[str],
        machine: set[str],
        peers: Mapping[str, Peer],
    ) -> None:
        self._group = group
        self._configuration = configuration
        self._targets = targets
        self._machine = machine
        self._peers = peers
        # A stopping node still counts. Otherwise each of two that stop together would leave the warning to the other.
        self._able = {each for each in configuration.voting_nodes if each in peers and peers[each].can_vote(group)}

    def verdict(self) -> Verdict:
        if self._able.isdisjoint(self._machine):
            return Verdict.NOT_INVOLVED
        if not self._configuration.has_quorum(self._able.__contains__):
            return Verdict.LOST_ANYWAY
        staying = self._staying()
        if not forms_quorum(staying, self._configuration, self._peers):
            return Verdict.NEEDS_MACHINE_FOR_NOW if self._can_waiting_help() else Verdict.NEEDS_MACHINE
        checking = {each for each in staying if self._peers[each].is_checking}
        if checking and not forms_quorum(staying - checking, self._configuration, self._peers):
            return Verdict.CONTENDED
        return Verdict.KEEPS_QUORUM

    def missing(self) -> set[str]:
        """The nodes of other machines that should have a working replica, and have none or can't reach each other."""
        staying = self._staying()
        expected = {*self._configuration.voting_nodes, *self._targets} - self._machine
        unconnected = {one for one in staying for other in staying if not are_connected(one, other, self._peers)}
        return (expected - staying) | unconnected

    def _able_if_machine_stays(self) -> set[str]:
        """The voters that are left if the machine waits, even if one of its processes has decided to stop."""
        return {each for each in self._able if each in self._machine or not self._peers[each].is_stopping}

    def _staying(self) -> set[str]:
        """The working voters on the other machines, unless they are stopping too."""
        return working_nodes(self._group, self._able_if_machine_stays(), self._peers) - self._machine

    def _can_waiting_help(self) -> bool:
        """Whether the group can spare the machine when all is well, and keeps its quorum until then."""
        can_spare_machine = is_quorum((self._targets - self._machine).__contains__, self._targets)
        return can_spare_machine and self._configuration.has_quorum(self._able_if_machine_stays().__contains__)


def stop_cost(
    topology: Topology, node_id: str, configurations: Mapping[int, Configuration], peers: Mapping[str, Peer]
) -> StopCost:
    """What it costs if the machine of a node stops. It costs nothing if the whole cluster was told to stop.

    `configurations` are those of the node's own replicas. `peers` has every node of the topology, also this one.
    """
    names = {node.id: node.name for node in topology.nodes}
    machine = {each for each, name in names.items() if first_process_name(name) == first_process_name(names[node_id])}
    members = {node.id for node in topology.nodes if node.state not in (NodeState.REMOVED, NodeState.VACATED)}
    others = [peers[each] for each in members - machine]
    if all(peer.was_told_to_stop for peer in others):
        return StopCost()

    verdicts: list[Verdict] = []
    needing: list[int] = []
    missing: set[str] = set()
    for group, configuration in voters_by_group(topology, configurations).items():
        targets = set(topology.targets_of(group))
        at_stop = GroupAtStop(group=group, configuration=configuration, targets=targets, machine=machine, peers=peers)
        verdict = at_stop.verdict()
        verdicts.append(verdict)
        if verdict in (Verdict.NEEDS_MACHINE, Verdict.NEEDS_MACHINE_FOR_NOW):
            needing.append(group)
            missing |= at_stop.missing()
    return StopCost(
        groups=tuple(needing),
        missing=tuple(sorted(names.get(each, each) for each in missing)),
        is_avoidable=Verdict.NEEDS_MACHINE_FOR_NOW in verdicts,
        is_contended=Verdict.CONTENDED in verdicts,
        may_be_whole_cluster=bool(needing) and may_all_be_stopping(others),
    )


def may_all_be_stopping(others: Collection[Peer]) -> bool:
    """Whether one of the nodes is stopping, and each of the rest was told to stop or is there to be told."""
    is_one_stopping = any(peer.is_stopping for peer in others)
    return is_one_stopping and all(peer.was_told_to_stop or peer.has_answered for peer in others)


def voters_by_group(topology: Topology, configurations: Mapping[int, Configuration]) -> dict[int, Configuration]:
    """The voters that a node can know: those of its own replicas, and the targets of the groups that are not moving."""
    moving = dict(topology.moving)
    settled = {
        group: Configuration(tuple(ReplicaDescriptor(node, 0) for node in topology.targets_of(group)))
        for group in topology.groups
        if group not in moving
    }
    return settled | {group: each for group, each in configurations.items() if each.voters}


def working_nodes(group: int, voters: Collection[str], peers: Mapping[str, Peer]) -> set[str]:
    """The voters whose replica is working, in their own view and in that of the leader."""
    behind = {node for voter in voters for node in peers[voter].voters_behind.get(group, ())}
    return {voter for voter in voters if peers[voter].is_working(group)} - behind


def forms_quorum(nodes: Collection[str], configuration: Configuration, peers: Mapping[str, Peer]) -> bool:
    """Whether one of the nodes is connected to enough of them to lead. One that has just started may not be yet."""
    for leader in nodes:
        followers = {node for node in nodes if are_connected(leader, node, peers)}
        if configuration.has_quorum(followers.__contains__):
            return True
    return False


def are_connected(one: str, other: str, peers: Mapping[str, Peer]) -> bool:
    return other not in peers[one].unreachable and one not in peers[other].unreachable
