"""Keeps a node from being removed while a group needs it for a majority: a removed node never votes again.

The rule holds for operators, and for a new node that takes the name of a dead one. See docs/internals/cluster.md.
"""

from collections.abc import Collection, Sequence

from ringhold.ring.changes import TopologyChangeRefused
from ringhold.ring.topology import SYSTEM_GROUP, NodeState, Topology, partition_of_group

from .rebalancer import CollectedPlacements


class MajorityNeeded(TopologyChangeRefused):
    """A node can't be removed now. It may be later, when other replicas run again or have been rebuilt."""


def check_majorities(
    before: Topology, after: Topology, placements: CollectedPlacements, down: Collection[str] = ()
) -> None:
    """Check that each group of the nodes that become REMOVED has a running majority of others. Raises MajorityNeeded.

    Without one, the group can rebuild nothing, and the return of a node that is `down` is what it needs. The voters of
    a group that is moving are known only from its leader. Without one, no node that may be among them can be removed.
    """
    remaining = {node.id for node in after.nodes if node.state is not NodeState.REMOVED}
    removing = {node.id for node in before.nodes if node.state is not NodeState.REMOVED} - remaining
    running = remaining.difference(down)
    holders = dict(before.moving)  # by moving group, the nodes that had its voters
    affected: list[tuple[int, set[str]]] = []  # (group, voters), twice for a joint configuration
    unknown = []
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
        affected += [(group, voters) for voters in map(set, halves) if voters & removing]
    destroyed = sorted({group for group, voters in affected if 2 * len(voters & remaining) <= len(voters)})
    stopped = sorted({group for group, voters in affected if 2 * len(voters & running) <= len(voters)})
    names = ", ".join(sorted(node.name for node in before.nodes if node.id in removing))
    if destroyed:
        raise _refusal(f"without {names}, {_groups_text(destroyed)} would never have a majority again")
    if stopped:
        raise _refusal(f"{_groups_text(stopped)} may need {names} for a majority: too few of the other replicas run")
    if unknown:
        moving = "replicas are moving, and no leader answers for them"
        raise _refusal(f"{_groups_text(unknown)} may need {names} for a majority: {moving}")


def _groups_text(groups: Sequence[int]) -> str:
    first = "the system group" if groups[0] == SYSTEM_GROUP else f"partition {partition_of_group(groups[0])}"
    return f"{first} and {len(groups) - 1} more" if len(groups) > 1 else first


def _refusal(problem: str) -> MajorityNeeded:
    return MajorityNeeded(
        f"{problem}. Start the nodes that are down with their data, and decommission those that should leave. "
        "If their disks are lost, stop the other nodes and run `ringhold recover`"
    )
