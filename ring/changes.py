"""The changes of a topology. Each function returns the next epoch, or raises an error if the change is not possible.

A change that computes the placement takes a second or more with thousands of partitions on hundreds of nodes. The log
of the system group contains only the difference between two epochs. See docs/internals/cluster.md.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Literal

from msgspec import UNSET, UnsetType

from .access import AccessOperation, AccessRules
from .node import NodeDescriptor, first_process_name
from .placement import ELIGIBLE_STATES, place, place_system_voters
from .topology import (
    REPLICATION_FACTOR_MAX,
    SYSTEM_GROUP,
    SYSTEM_VOTER_COUNTS,
    HealingRules,
    HistoryRules,
    InvalidTopology,
    MovingGroups,
    NodeRecord,
    NodeState,
    Quota,
    Targets,
    Topology,
    group_of_partition,
)


class TopologyChangeRefused(ValueError):
    """The topology does not allow the change in its present state. The message is for the operator."""


@dataclass(frozen=True, slots=True)
class TopologyChange:
    """The difference between the topology of `epoch` and the next one.

    `nodes` has the nodes that are new or different, and `targets` the (partition, node ids) that are different.
    `access` is None if the access rules are the same. The other fields have their new values.
    """

    epoch: int
    replication_factor: int
    nodes: tuple[NodeRecord, ...]
    targets: tuple[tuple[int, tuple[str, ...]], ...]
    system_voters: tuple[str, ...]
    moving: MovingGroups
    access: AccessRules | None = None
    version: Literal[1] = 1
    """The version of this format, which is stored in the log. A node stops at a version that it does not know."""
    feature_level: int | UnsetType = UNSET
    """This field and the later ones are encoded only if they change."""
    quotas: tuple[Quota, ...] | UnsetType = UNSET
    healing: HealingRules | UnsetType = UNSET
    history: HistoryRules | UnsetType = UNSET

    @staticmethod
    def between(before: Topology, after: Topology) -> "TopologyChange":
        """Returns the difference. `after` must be the next epoch of the same cluster."""
        assert (after.cluster_id, after.epoch) == (before.cluster_id, before.epoch + 1)
        known = {node.id: node for node in before.nodes}
        return TopologyChange(
            before.epoch,
            after.replication_factor,
            tuple(node for node in after.nodes if known.get(node.id) != node),
            tuple((at, ids) for at, ids in enumerate(after.targets) if before.targets[at] != ids),
            after.system_voters,
            after.moving,
            after.access if after.access != before.access else None,
            feature_level=UNSET if after.feature_level == before.feature_level else after.feature_level,
            quotas=UNSET if after.quotas == before.quotas else after.quotas,
            healing=UNSET if after.healing == before.healing else after.healing,
            history=UNSET if after.history == before.history else after.history,
        )

    def applied_to(self, topology: Topology) -> Topology:
        """Returns the next epoch. Raises InvalidTopology if it is invalid, or if it changes a REMOVED node."""
        assert topology.epoch == self.epoch
        nodes = {node.id: node for node in topology.nodes}
        for node in self.nodes:
            known = nodes.get(node.id)
            if known is not None and known.state is NodeState.REMOVED:
                raise InvalidTopology(f"the node {node.id} has been removed")
            nodes[node.id] = node
        targets = list(topology.targets)
        for partition, ids in self.targets:
            if not 0 <= partition < topology.partitions:
                raise InvalidTopology(f"there is no partition {partition}")
            targets[partition] = ids
        feature_level = topology.feature_level if self.feature_level is UNSET else self.feature_level
        if feature_level < topology.feature_level:
            raise InvalidTopology(f"the feature level can't fall from {topology.feature_level} to {feature_level}")
        return replace(
            topology,
            epoch=topology.epoch + 1,
            feature_level=feature_level,
            replication_factor=self.replication_factor,
            nodes=tuple(sorted(nodes.values(), key=attrgetter("id"))),
            targets=tuple(targets),
            system_voters=self.system_voters,
            moving=self.moving,
            access=topology.access if self.access is None else self.access,
            quotas=topology.quotas if self.quotas is UNSET else self.quotas,
            healing=topology.healing if self.healing is UNSET else self.healing,
            history=topology.history if self.history is UNSET else self.history,
        )


def admit(topology: Topology, new_nodes: Sequence[NodeDescriptor], replaced_ids: Collection[str] = ()) -> Topology:
    """Adds JOINING nodes with their replicas; `replaced_ids` become REMOVED. Raises InvalidTopology for a used id."""
    for node in new_nodes:
        if topology.node(node.id) is not None:
            raise InvalidTopology(f"the node id {node.id} is already in use")
    removed = [replace(node, state=NodeState.REMOVED) for node in topology.nodes if node.id in replaced_ids]
    joining = [NodeRecord.of(node, NodeState.JOINING) for node in new_nodes]
    return _with_placement(topology, [*removed, *joining])


def decommission(topology: Topology, node_id: str) -> Topology:
    """Makes a node LEAVING: its replicas move away, then it becomes REMOVED. Raises TopologyChangeRefused."""
    node = _active_node(topology, node_id)
    if node.state is NodeState.LEAVING:
        return topology
    return _with_placement(topology, [replace(node, state=NodeState.LEAVING)])


def check_copies_remain(before: Topology, after: Topology) -> None:
    """Checks that a decommission costs no copy that the replication factor asks for. Raises TopologyChangeRefused.

    `after` has all operations of a request, so one that also lowers the factor passes. The processes of one machine
    count once, because they share its disk.
    """
    was_leaving = {node.id for node in before.nodes if node.state is NodeState.LEAVING}
    names = sorted(node.name for node in after.nodes if node.state is NodeState.LEAVING and node.id not in was_leaving)
    if not names:
        return
    sizes = [(len(old), len(new)) for old, new in zip(before.targets, after.targets, strict=True)]
    sizes.append((len(eligible_machines(before)), len(eligible_machines(after))))
    copies = min((new for old, new in sizes if new < min(old, after.replication_factor)), default=None)
    if copies is not None:
        raise _too_few_copies(after, names, copies)


def check_machine_may_leave(topology: Topology, name: str) -> None:
    """Checks that all processes of this node's machine could be decommissioned. Raises TopologyChangeRefused.

    They ask one by one when the machine stops, and `check_copies_remain` would let all but the last one go.
    """
    machine, machines = first_process_name(name), eligible_machines(topology)
    eligible = (node.name for node in topology.nodes if node.state in ELIGIBLE_STATES)
    names = sorted(each for each in eligible if first_process_name(each) == machine)
    if len(names) > 1 and 1 < len(machines) <= topology.replication_factor:
        raise _too_few_copies(topology, names, len(machines) - 1)


def _too_few_copies(topology: Topology, names: Sequence[str], copies: int) -> TopologyChangeRefused:
    is_any_cordoned = any(node.cordoned and node.state in ELIGIBLE_STATES for node in topology.nodes)
    return TopologyChangeRefused(
        f"without {', '.join(names)}, partitions would have only {copies} {'copy' if copies == 1 else 'copies'}, but "
        f"the replication factor is {topology.replication_factor}. First {'uncordon or ' if is_any_cordoned else ''}"
        f"add a node, or accept fewer copies with `ringhold cluster set rf={copies}`"
    )


def eligible_machines(topology: Topology) -> set[str]:
    """The machines that may hold replicas, each by the name of its first process."""
    return {first_process_name(node.name) for node in topology.nodes if node.state in ELIGIBLE_STATES}


def cancel_needed_decommissions(topology: Topology, down: Collection[str] = ()) -> Topology:
    """Makes those LEAVING nodes JOINING without which there would be fewer copies than the replication factor asks for.

    A decommission is checked when it begins, but another node may be removed later, or the factor raised. The processes
    of a machine stay together, and machines that run are preferred to those with a node that is `down`.
    """
    factor = topology.replication_factor

    def copies(each: Topology) -> tuple[int, int]:
        return min(len(eligible_machines(each)), factor), sum(map(len, each.targets))

    leaving: dict[str, list[str]] = {}
    for node in sorted(topology.nodes, key=attrgetter("name")):
        if node.state is NodeState.LEAVING:
            leaving.setdefault(first_process_name(node.name), []).append(node.id)
    for node_ids in sorted(leaving.values(), key=lambda ids: any(each in down for each in ids)):
        if copies(topology) < (factor, factor * topology.partitions):
            topology = max(topology, reinstate(topology, node_ids), key=copies)
    return topology


def held_back(topology: Topology, down: Collection[str]) -> list[NodeRecord]:
    """The LEAVING nodes that must stay members, because too few of the other nodes or machines run."""
    eligible = [node for node in topology.nodes if node.state in ELIGIBLE_STATES]
    running = [first_process_name(node.name) for node in eligible if node.id not in down]
    lacks_nodes = len(running) < min(len(eligible), topology.replication_factor)
    lacks_machines = len(set(running)) < min(len(eligible_machines(topology)), topology.replication_factor)
    return [
        node
        for node in topology.nodes
        if node.state is NodeState.LEAVING
        if lacks_nodes or (lacks_machines and first_process_name(node.name) not in running)
    ]


def recommission(topology: Topology, node_id: str) -> Topology:
    """Cancels the decommissioning of a node, or gives a VACATED one its share back. Raises TopologyChangeRefused.

    Replicas that have not left a node yet stay there, unless they are moving to a JOINING node. So the targets are the
    same as before the decommissioning if there was no other change.
    """
    node = _active_node(topology, node_id)
    if node.state not in (NodeState.LEAVING, NodeState.VACATED):
        return topology
    return reinstate(topology, [node_id])


def reinstate(topology: Topology, node_ids: Iterable[str], avoided: Collection[str] = ()) -> Topology:
    """Makes nodes JOINING again. The `avoided` nodes get no new replicas by this. Raises TopologyChangeRefused."""
    joining = [replace(_active_node(topology, node_id), state=NodeState.JOINING) for node_id in node_ids]
    return _with_placement(topology, joining, keeps_holders=True, avoided=avoided)


def vacate(topology: Topology, node_ids: Collection[str], avoided: Collection[str] = ()) -> Topology:
    """Makes dead nodes VACATED: their replicas are rebuilt on others, but not on the `avoided` ones.

    The caller must check that the groups keep enough replicas. Raises TopologyChangeRefused.
    """
    vacated = [replace(_active_node(topology, node_id), state=NodeState.VACATED) for node_id in node_ids]
    after = _with_placement(topology, vacated, avoided=avoided)
    times = Counter(dict(topology.healing.times_vacated)) + Counter(list(node_ids))
    return replace(after, healing=replace(after.healing, times_vacated=tuple(sorted(times.items()))))


def forget_vacating(topology: Topology, node_ids: Collection[str]) -> Topology:
    """Forgets how often these nodes were vacated."""
    kept = tuple(each for each in topology.healing.times_vacated if each[0] not in node_ids)
    return _with_healing(topology, replace(topology.healing, times_vacated=kept))


def with_heal_after(topology: Topology, after_s: int) -> Topology:
    """Sets how long a node must be dead before it is vacated; 0 for never. Raises InvalidTopology."""
    return _with_healing(topology, replace(topology.healing, after_s=after_s))


def set_maintenance(topology: Topology, node_ids: Collection[str], *, is_on: bool) -> Topology:
    """Begins or ends the maintenance of nodes. Raises InvalidTopology."""
    marked = set(topology.healing.maintenance)
    marked = marked.union(node_ids) if is_on else marked.difference(node_ids)
    return _with_healing(topology, replace(topology.healing, maintenance=tuple(sorted(marked))))


def _with_healing(topology: Topology, rules: HealingRules) -> Topology:
    return topology if rules == topology.healing else replace(topology, epoch=topology.epoch + 1, healing=rules)


def with_history(topology: Topology, rules: HistoryRules) -> Topology:
    """Sets the time and the size of the change history. Raises InvalidTopology."""
    return topology if rules == topology.history else replace(topology, epoch=topology.epoch + 1, history=rules)


def remove(topology: Topology, node_id: str) -> Topology:
    """Makes a dead node REMOVED. Its replicas are rebuilt on other nodes. Raises TopologyChangeRefused."""
    return _with_placement(topology, [replace(_active_node(topology, node_id), state=NodeState.REMOVED)])


def set_cordoned(topology: Topology, node_id: str, *, cordoned: bool) -> Topology:
    """Cordons a node, so that it gets no new replicas, or uncordons it. Raises TopologyChangeRefused."""
    node = _active_node(topology, node_id)
    return topology if node.cordoned is cordoned else _with_placement(topology, [replace(node, cordoned=cordoned)])


def with_replication_factor(topology: Topology, replication_factor: int, leaderless: Collection[int] = ()) -> Topology:
    """Changes the number of replicas of each partition. Raises TopologyChangeRefused.

    The present number places the replicas that are missing, as after a quorum recovery by release 0.10.0 or earlier.
    """
    if not 1 <= replication_factor <= REPLICATION_FACTOR_MAX:
        raise TopologyChangeRefused(
            f"the replication factor must be from 1 to {REPLICATION_FACTOR_MAX}, not {replication_factor}"
        )
    if replication_factor == topology.replication_factor:
        return with_missing_replicas(topology, leaderless)
    return _with_placement(topology, [], replication_factor=replication_factor)


def with_missing_replicas(topology: Topology, leaderless: Collection[int]) -> Topology:
    """Places the replicas that groups lack. Does nothing if they lack none, or if no node can take one.

    The `leaderless` groups keep their targets, because they have nothing to copy. If one is lost, only these have the
    tombstones that answer DATA_LOSS, and a move would never end.
    """
    if not _lacks_replicas(topology.targets, topology.system_voters, topology.replication_factor):
        return topology
    try:
        placed = _with_placement(topology, [])
    except TopologyChangeRefused:  # all nodes are leaving or cordoned
        return topology
    targets = tuple((topology if group in leaderless else placed).targets_of(group) for group in topology.groups)
    if all(len(targets[group]) <= len(topology.targets_of(group)) for group in topology.groups):
        return topology
    moving = [each for each in placed.moving if each[0] not in leaderless]
    moving += [each for each in topology.moving if each[0] in leaderless]
    return replace(
        placed, system_voters=targets[SYSTEM_GROUP], targets=targets[SYSTEM_GROUP + 1 :], moving=tuple(sorted(moving))
    )


def with_feature_level(topology: Topology, feature_level: int) -> Topology:
    """Raises the feature level. Does nothing if the topology has this level or a higher one."""
    if feature_level <= topology.feature_level:
        return topology
    return replace(topology, epoch=topology.epoch + 1, feature_level=feature_level)


def change_access(topology: Topology, operations: Iterable[AccessOperation]) -> Topology:
    """Changes the users, roles and tokens. Raises InvalidAccessRules."""
    access = topology.access.changed(operations)
    return topology if access == topology.access else replace(topology, epoch=topology.epoch + 1, access=access)


def with_quota(topology: Topology, prefix: bytes, bytes_max: int | None) -> Topology:
    """Sets the quota of a prefix, or with None removes it. Raises InvalidTopology."""
    kept = [quota for quota in topology.quotas if quota.prefix != prefix]
    added = [] if bytes_max is None else [Quota(prefix, bytes_max)]
    quotas = tuple(sorted(kept + added, key=attrgetter("prefix")))
    return topology if quotas == topology.quotas else replace(topology, epoch=topology.epoch + 1, quotas=quotas)


def is_node_current(topology: Topology, node: NodeDescriptor) -> bool:
    """Whether the topology has this description of a node, or the node is REMOVED."""
    known = topology.node(node.id)
    return known is not None and (known.state is NodeState.REMOVED or _with_description(known, node) == known)


def update_nodes(topology: Topology, nodes: Iterable[NodeDescriptor]) -> Topology:
    """Updates the descriptions of those nodes that are in the topology. Raises InvalidTopology."""
    changed: list[NodeRecord] = []
    needs_placement = False
    for node in nodes:
        known = topology.node(node.id)
        if known is not None and not is_node_current(topology, node):
            changed.append(_with_description(known, node))
            needs_placement |= (node.host, node.zone, node.weight) != (known.host, known.zone, known.weight)
    if not changed:
        return topology
    return _with_placement(topology, changed) if needs_placement else _with_nodes(topology, changed)


def _with_description(known: NodeRecord, node: NodeDescriptor) -> NodeRecord:
    return replace(NodeRecord.of(node, known.state), cordoned=known.cordoned)


def complete_moves(topology: Topology, members: Mapping[int, frozenset[str]], down: Collection[str] = ()) -> Topology:
    """Records completed moves, and the new states of nodes.

    A JOINING node that has all of its replicas becomes NORMAL. A LEAVING node that has none left becomes REMOVED,
    unless it is held back because of nodes that are `down`. `members` has the nodes of each group whose newest
    configuration is committed and has no learners.
    """
    reached = {group for group in topology.groups if members.get(group) == frozenset(topology.targets_of(group))}
    pending = {node_id for group in topology.groups if group not in reached for node_id in topology.targets_of(group)}
    is_complete = all(group in members for group in topology.groups)
    held = {node.id for node in held_back(topology, down)}.union(*members.values())
    changed = [
        replace(node, state=NodeState.NORMAL if node.state is NodeState.JOINING else NodeState.REMOVED)
        for node in topology.nodes
        if (node.state is NodeState.JOINING and node.id not in pending)
        or (node.state is NodeState.LEAVING and is_complete and node.id not in held and node.id not in pending)
    ]
    moving = tuple((group, holders) for group, holders in topology.moving if group not in reached)
    if not changed and moving == topology.moving:
        return topology
    return replace(_with_nodes(topology, changed), moving=_without(_removed(changed), moving))


def _active_node(topology: Topology, node_id: str) -> NodeRecord:
    node = topology.node(node_id)
    if node is None or node.state is NodeState.REMOVED:
        raise TopologyChangeRefused(
            f"there is no node {node_id}" if node is None else f"the node {node.name} has been removed"
        )
    return node


def _with_nodes(topology: Topology, changed: Iterable[NodeRecord]) -> Topology:
    return replace(topology, epoch=topology.epoch + 1, nodes=_nodes(topology, changed))


def _nodes(topology: Topology, changed: Iterable[NodeRecord]) -> tuple[NodeRecord, ...]:
    nodes = {node.id: node for node in (*topology.nodes, *changed)}
    return tuple(sorted(nodes.values(), key=attrgetter("id")))


def _with_placement(
    topology: Topology,
    changed: Sequence[NodeRecord],
    *,
    replication_factor: int | None = None,
    keeps_holders: bool = False,
    avoided: Collection[str] = (),
) -> Topology:
    """Returns the next epoch, with a new placement for the changed nodes.

    Moves in progress continue. If `keeps_holders` is true, replicas stay on their present nodes instead where possible.
    The `avoided` nodes count as cordoned, this once. Raises TopologyChangeRefused if a partition would have no replica.
    """
    nodes = _nodes(topology, changed)
    factor = replication_factor or topology.replication_factor
    may_need_vacated = all(node.state is not NodeState.VACATED for node in changed)  # no dead node replaces another
    if may_need_vacated:
        nodes = _with_needed_nodes(nodes, factor)
    if not any(node.state in ELIGIBLE_STATES for node in nodes):
        raise TopologyChangeRefused("no node would be left to hold replicas")
    cordoned = {node.id for node in topology.nodes if node.cordoned}
    joining = {node.id for node in topology.nodes if node.state is NodeState.JOINING}
    holders = dict(topology.moving)
    previous: list[tuple[str, ...]] = []  # for each group, the nodes that `place` should keep, the best first
    for group in topology.groups:
        targets, held = topology.targets_of(group), holders.get(group, ())
        if not keeps_holders:
            preferred = (*targets, *(each for each in held if each not in cordoned))
        elif joining.intersection(targets).difference(held):  # a move to a JOINING node continues
            preferred = (*targets, *held)
        else:
            preferred = (*(each for each in targets if each in held), *held, *targets)
        previous.append(tuple(dict.fromkeys(preferred)))
    candidates = [replace(node, cordoned=True) if node.id in avoided else node for node in nodes]
    try:
        voters = place_system_voters(candidates, factor, previous[SYSTEM_GROUP])
        placed = place(candidates, topology.partitions, factor, tuple(previous[SYSTEM_GROUP + 1 :]))
    except InvalidTopology as error:
        raise TopologyChangeRefused(str(error)) from error
    spare = next((node for node in nodes if node.state is NodeState.VACATED and not node.cordoned), None)
    if may_need_vacated and spare is not None and _lacks_replicas(placed, voters, factor):
        # There are enough nodes, but cordoned ones take nothing new.
        changed = [*changed, replace(spare, state=NodeState.JOINING)]
        return _with_placement(
            topology, changed, replication_factor=factor, keeps_holders=keeps_holders, avoided=avoided
        )
    return replace(
        topology,
        epoch=topology.epoch + 1,
        replication_factor=factor,
        nodes=nodes,
        targets=placed,
        system_voters=voters,
        moving=_moving(topology, nodes, placed, voters),
    )


def _lacks_replicas(targets: Targets, voters: Sequence[str], factor: int) -> bool:
    wanted_voters = max(count for count in SYSTEM_VOTER_COUNTS if count <= factor)
    return len(voters) < wanted_voters or any(len(ids) < factor for ids in targets)


def _with_needed_nodes(nodes: tuple[NodeRecord, ...], factor: int) -> tuple[NodeRecord, ...]:
    """Makes those VACATED nodes JOINING without which there would be fewer nodes or hosts than replicas.

    The moves then wait for the dead node, as they would if it had never been vacated. Otherwise the decommission of
    one of three remaining nodes would leave two replicas of each partition, and one of the system group.
    """
    eligible = [node for node in nodes if node.state in ELIGIBLE_STATES]
    needed: dict[str, NodeRecord] = {}
    for node in nodes:
        if node.state is NodeState.VACATED and not node.cordoned:
            hosts = {(each.zone, each.host) for each in eligible}
            adds_host = len(hosts) < factor and (node.zone, node.host) not in hosts
            if len(eligible) < factor or adds_host:
                eligible.append(node)
                needed[node.id] = replace(node, state=NodeState.JOINING)
    return tuple(needed.get(node.id, node) for node in nodes)


def _moving(before: Topology, nodes: Sequence[NodeRecord], targets: Targets, voters: tuple[str, ...]) -> MovingGroups:
    """Returns the possible holders of each group that is still moving. REMOVED nodes are omitted."""
    already_moving = dict(before.moving)
    moving: list[tuple[int, tuple[str, ...]]] = []
    for group, ids in [(SYSTEM_GROUP, voters), *((group_of_partition(at), ids) for at, ids in enumerate(targets))]:
        earlier = before.targets_of(group)
        if group in already_moving or set(ids) != set(earlier):
            holders = dict.fromkeys((*already_moving.get(group, ()), *earlier))
            moving.append((group, tuple(holders)))
    return _without(_removed(nodes), moving)


def _removed(nodes: Iterable[NodeRecord]) -> set[str]:
    return {node.id for node in nodes if node.state is NodeState.REMOVED}


def _without(removed: Collection[str], moving: Iterable[tuple[int, tuple[str, ...]]]) -> MovingGroups:
    return tuple((group, tuple(each for each in holders if each not in removed)) for group, holders in moving)
