"""Keeps a node from being removed while a group needs it for a majority: a removed node never votes again.

The rule holds for operators, and for a new node that takes the name of a dead one. See docs/internals/cluster.md.
"""

from ringhold.ring.changes import TopologyChangeRefused
from ringhold.ring.topology import SYSTEM_GROUP, NodeState, Topology, partition_of_group

from .rebalancer import CollectedPlacements


class MajorityNeeded(TopologyChangeRefused):
    """A node can't be removed now. It may be later, when other replicas have been rebuilt."""


def check_majorities(before: Topology, after: Topology, placements: CollectedPlacements) -> None:
    """Check that every group can still have a majority without the nodes that become REMOVED. Raises MajorityNeeded.

    A node that is only down counts as a voter, because it may return. The voters of a group that is moving are known
    only from its leader. Without one, no node that may be among them can be removed.
    """
    remaining = {node.id for node in after.nodes if node.state is not NodeState.REMOVED}
    removing = {node.id for node in before.nodes if node.state is not NodeState.REMOVED} - remaining
    holders = dict(before.moving)  # by moving group, the nodes that had its voters
    destroyed, unknown = [], []  # the groups that would lose their majority, and those that might
    for group in before.groups:
        if group in placements.unsettled:
            placement = placements.unsettled[group]
            halves = placement.joint_halves or (placement.voters,)
        elif group in placements.settled_groups:
            halves = (placements.topology.targets_of(group),)
        elif group not in holders:
            halves = (before.targets_of(group),)
        else:
            if removing.intersection((*holders[group], *before.targets_of(group))):
                unknown.append(group)
            continue
        if any(voters & removing and 2 * len(voters & remaining) <= len(voters) for voters in map(set, halves)):
            destroyed.append(group)
    if not destroyed and not unknown:
        return
    names = ", ".join(sorted(node.name for node in before.nodes if node.id in removing))
    groups = destroyed or unknown
    first = "the system group" if groups[0] == SYSTEM_GROUP else f"partition {partition_of_group(groups[0])}"
    which = f"{first} and {len(groups) - 1} more" if len(groups) > 1 else first
    if destroyed:
        problem = f"without {names}, {which} would never have a majority again"
    else:
        problem = f"{which} may need {names} for a majority: replicas are moving, and no leader answers for them"
    raise MajorityNeeded(
        f"{problem}. Start the nodes that are down with their data, and decommission those that should leave. "
        "If their disks are lost, stop the other nodes and run `ringhold recover`"
    )
