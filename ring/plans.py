"""Computes the effect of a topology change: the moves of replicas, the load of each node, the bytes and the time.

See docs/internals/cluster.md.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, count, islice
from typing import TypeAlias

from .changes import admit, eligible_machines, held_back
from .node import NodeDescriptor
from .placement import ELIGIBLE_STATES, eligible_count, load_bounds, partition_shortage
from .topology import SYSTEM_GROUP, NodeState, Topology

NodesByGroup: TypeAlias = Sequence[tuple[str, ...]]
"""Ids of nodes. The index is the number of the group."""


@dataclass(frozen=True, slots=True)
class ReplicaMove:
    """The replicas that a group gains and loses, by node id. `bytes` is the total amount that is copied."""

    group: int
    adding: tuple[str, ...]
    removing: tuple[str, ...]
    bytes: int


@dataclass(frozen=True, slots=True)
class LoadChange:
    """The load of a node before and after a change: replicas and expected leaderships of partitions, and bytes."""

    node_id: str
    replicas_before: int
    replicas_after: int
    leaders_before: int
    leaders_after: int
    bytes_before: int
    bytes_after: int


@dataclass(frozen=True, slots=True)
class TopologyPlan:
    """The effect of a change: the `bytes` copied, the minimum `seconds`, and `warnings` about the new topology.

    `seconds` is 0 if there is no estimate: the rate is unlimited, or moves wait for nodes that are down.
    """

    moves: tuple[ReplicaMove, ...]
    loads: tuple[LoadChange, ...]
    bytes: int
    seconds: float
    warnings: tuple[str, ...]


def plan_change(
    before: Topology, after: Topology, bytes_of: Mapping[int, int], bytes_per_s: int, down: Collection[str] = ()
) -> TopologyPlan:
    """Returns the effect of replacing the topology `before` by `after`.

    If a group is still moving, all nodes that may hold it count as its holders. `bytes_of` has the size of each group;
    a missing one counts as empty. `bytes_per_s` limits the rate at which a node sends, and at which it receives. 0
    means unlimited. The nodes whose ids are in `down` lead nothing: their partitions count for the next replica.
    """
    moving = dict(before.moving)
    held: list[tuple[str, ...]] = []
    for group in before.groups:
        preferred = before.targets_of(group)
        holders = moving.get(group) or preferred
        held.append(tuple(sorted(holders, key=lambda node_id: node_id != preferred[0])))  # the probable leader first
    targets = [after.targets_of(group) for group in after.groups]
    moves: list[ReplicaMove] = []
    for group, (holders, wanted) in enumerate(zip(held, targets, strict=True)):
        adding = tuple(node_id for node_id in wanted if node_id not in holders)
        removing = tuple(node_id for node_id in holders if node_id not in wanted)
        if adding or removing:
            moves.append(ReplicaMove(group, adding, removing, bytes_of.get(group, 0) * len(adding)))
    waiting = sum(any(each in down for each in move.adding) or not _leader(held[move.group], down) for move in moves)
    return TopologyPlan(
        moves=tuple(moves),
        loads=_loads(before, after, (held, targets), bytes_of, down),
        bytes=sum(move.bytes for move in moves),
        seconds=_bytes_of_busiest_node(moves, held, after) / bytes_per_s if bytes_per_s and not waiting else 0.0,
        warnings=(*_down_nodes(after, waiting, down), *_warnings(after), *_last_machine(before, after)),
    )


def with_added_nodes(topology: Topology, number: int) -> Topology:
    """Returns the topology with `number` hypothetical nodes, called new-1, new-2 and so on.

    They have weight 1, are on hosts of their own, and are distributed over the zones with the fewest nodes. Raises
    InvalidTopology if there would be too many nodes.
    """
    if not number:
        return topology
    taken = {name for node in topology.nodes for name in (node.id, node.name)}
    names = (name for name in map("new-{}".format, count(1)) if name not in taken)
    sizes = Counter(node.zone for node in topology.nodes if node.state in ELIGIBLE_STATES)
    new_nodes: list[NodeDescriptor] = []
    for name in islice(names, number):
        zone = min(sizes, key=lambda each: (sizes[each], each), default="")
        sizes[zone] += 1
        new_nodes.append(NodeDescriptor(name, name, f"{name}:50051", f"{name}:50052", name, zone, weight=1))
    return admit(topology, new_nodes)


def _bytes_of_busiest_node(moves: Iterable[ReplicaMove], held: NodesByGroup, after: Topology) -> int:
    """The most bytes that one node sends or receives. The leader sends, or the next holder if that is removed."""
    sent: Counter[str] = Counter()
    received: Counter[str] = Counter()
    for move in moves:
        for node_id in move.adding:
            received[node_id] += move.bytes // len(move.adding)
        source = next((node_id for node_id in held[move.group] if not _is_removed(after, node_id)), None)
        if source is not None:
            sent[source] += move.bytes
    return max([*sent.values(), *received.values()], default=0)


def _loads(
    before: Topology,
    after: Topology,
    sides: tuple[NodesByGroup, NodesByGroup],
    bytes_of: Mapping[int, int],
    down: Collection[str],
) -> tuple[LoadChange, ...]:
    replicas = [Counter(chain.from_iterable(groups[SYSTEM_GROUP + 1 :])) for groups in sides]
    leaders = [Counter(_leader(ids, down) for ids in groups[SYSTEM_GROUP + 1 :]) for groups in sides]
    sizes = [_bytes_held(groups, bytes_of) for groups in sides]
    return tuple(
        LoadChange(node.id, *(counts[node.id] for counts in (*replicas, *leaders, *sizes)))
        for node in after.nodes
        if not _is_removed(before, node.id)
    )


def _leader(replicas: Sequence[str], down: Collection[str]) -> str:
    """The first replica that runs. Empty if too few run to elect one."""
    running = [node_id for node_id in replicas if node_id not in down]
    return running[0] if 2 * len(running) > len(replicas) else ""


def _bytes_held(groups: NodesByGroup, bytes_of: Mapping[int, int]) -> Counter[str]:
    held: Counter[str] = Counter()
    for group, ids in enumerate(groups):
        for node_id in ids:
            held[node_id] += bytes_of.get(group, 0)
    return held


def _is_removed(topology: Topology, node_id: str) -> bool:
    node = topology.node(node_id)
    return node is not None and node.state is NodeState.REMOVED


def sole_member_advice(name: str) -> str:
    """What the operator of a cluster's only machine must know before it starts again."""
    return (
        f"When {name} starts as the only member, it waits until one of its seeds answers. To run it alone, start it "
        "without --seeds and --bootstrap-expect. The only pod of a StatefulSet needs no change."
    )


def _down_nodes(after: Topology, waiting: int, down: Collection[str]) -> Iterator[str]:
    """Warns of the replicas that a plan leaves on nodes that are down, and of the moves that are `waiting` for such."""
    holders = {*chain.from_iterable(after.targets), *after.system_voters}
    names = sorted(node.name for node in after.nodes if node.id in down and node.id in holders)
    if names or waiting:
        subject = f"The node {names[0]} is" if len(names) == 1 else f"The nodes {', '.join(names)} are"
        effect = f", so {waiting} of the moves can't finish" if waiting else ""
        yield f"{subject if names else 'Nodes are'} down{effect}. Start what is down, or remove it if it is gone."
    if staying := ", ".join(sorted(node.name for node in held_back(after, down))):
        yield (
            f"Too few other nodes run for {after.replication_factor} copies, so {staying} can't leave yet. "
            "Removing a node that is down may cancel the decommission."
        )
    if leaderless := sum(not _leader(ids, down) for ids in after.targets):
        yield f"{_partitions(leaderless)} too few running replicas for a majority after this change."
    if not _leader(after.system_voters, down):
        yield "The system group has too few running voters for a majority after this change."


def _last_machine(before: Topology, after: Topology) -> Iterator[str]:
    remaining = eligible_machines(after)
    if len(remaining) == 1 < len(eligible_machines(before)):
        yield sole_member_advice(*remaining)


def _warnings(topology: Topology) -> Iterator[str]:
    factor = topology.replication_factor
    sizes = Counter(len(ids) for ids in topology.targets if len(ids) < factor)
    for size, partitions in sorted(sizes.items()):
        yield f"{_partitions(partitions)} only {size} of {factor} replicas: too few nodes can hold one."
    fragile = sum(len(ids) == 2 for ids in topology.targets)
    if fragile:  # both replicas are needed for a majority
        yield f"{_partitions(fragile)} only 2 replicas: if one of them fails, the partition is unavailable. Use 3."
    yield from _shared_places(topology, "in", "zone", {node.id: node.zone for node in topology.nodes})
    yield from _shared_places(topology, "on", "host", {node.id: node.host for node in topology.nodes})
    loads = Counter(chain.from_iterable(topology.targets))
    for node_id, replicas_max in load_bounds(topology).items():
        node = topology.node(node_id)
        if node is not None and loads[node_id] > replicas_max:
            yield f"The node {node.name} has {loads[node_id]} replicas, more than its maximum of {replicas_max}."
    if shortage := partition_shortage(eligible_count(topology), topology.partitions):
        yield shortage


def _shared_places(topology: Topology, at: str, place: str, place_of: Mapping[str, str]) -> Iterator[str]:
    """Warns of replicas that share a zone or a host, unless the nodes have none configured."""
    places = {place_of[node.id] for node in topology.nodes if node.state in ELIGIBLE_STATES and not node.cordoned}
    if not any(place_of[node.id] for node in topology.nodes if node.state in ELIGIBLE_STATES):
        return
    shared = [len(ids) for ids in topology.targets if len({place_of[node_id] for node_id in ids}) < len(ids)]
    avoidable = sum(size <= len(places) for size in shared)
    if avoidable:
        yield f"{_partitions(avoidable)} replicas {at} the same {place}, although there are enough {place}s."
    if len(shared) > avoidable:
        have = _partitions(len(shared) - avoidable)
        where = f"{len(places)} {place}" if len(places) == 1 else f"{len(places)} {place}s"
        yield f"{have} replicas {at} the same {place}: the nodes that can hold replicas are {at} only {where}."


def _partitions(count: int) -> str:
    return "1 partition has" if count == 1 else f"{count} partitions have"
