"""Computes the target nodes of each partition. The result is stored in the topology.

The computation is deterministic. It depends on the states in the topology and never on liveness, and keeps the previous
targets where the rules allow it. See docs/internals/cluster.md.
"""

from collections import Counter
from collections.abc import Sequence
from fractions import Fraction
from itertools import chain
from math import ceil
from operator import attrgetter

from .balance import Allocation, RingOrder, load_max, partition_name
from .hashing import check_partition_count
from .leaders import with_balanced_leaders
from .node import NodeDescriptor
from .shares import ReplicaDivision
from .spread import SpreadRules
from .topology import (
    FEATURE_LEVEL,
    SYSTEM_VOTER_COUNTS,
    HealingRules,
    InvalidTopology,
    NodeRecord,
    NodeState,
    Targets,
    Topology,
)

ELIGIBLE_STATES = (NodeState.JOINING, NodeState.NORMAL)

PARTITIONS_PER_NODE = Fraction(16, 5)
"""With at least this many, no node leads more than 1.25 times the average: at worst 4 partitions instead of 3.2."""


def place(
    nodes: Sequence[NodeRecord], partitions: int, replication_factor: int, previous: Targets | None = None
) -> Targets:
    """Returns the target nodes of each partition, the preferred leader first.

    A partition gets `replication_factor` replicas, or as many as there are nodes that may hold it. These are the nodes
    that are JOINING or NORMAL. A cordoned node keeps its previous replicas and may lead them, but gets no new ones,
    even if a partition then has too few replicas.

    * The replicas of a partition are in different zones if possible, and on different hosts if possible. Otherwise they
      are spread as evenly as possible (see `SpreadRules`).
    * No node holds more than ceil(1.1 * its fair share). The fair share is partitions * replicas * weight / sum of
      weights, adjusted where the rules for zones and hosts require more or allow less. Cordoned nodes are not balanced:
      the others share what the cordoned ones don't hold.
    * The number of preferred leaders per node and per host follows the weights.
    * Adding or removing one node moves about its fair share of replicas.

    `nodes` can be in any order. Raises InvalidTopology if no node may hold a partition, and ValueError if the number of
    partitions is not a power of two.
    """
    check_partition_count(partitions)
    eligible = _eligible(nodes)
    if not eligible:
        raise InvalidTopology("no node is JOINING or NORMAL")
    replicas = _replicas(eligible, partitions, replication_factor, previous or ())
    hosts = [(node.zone, node.host) for node in eligible]
    leading = with_balanced_leaders(replicas, [node.weight for node in eligible], hosts)
    return tuple(tuple(eligible[at].id for at in ordered) for ordered in leading)


def initial_topology(
    cluster_name: str,
    cluster_id: str,
    partitions: int,
    replication_factor: int,
    nodes: Sequence[NodeDescriptor],
    feature_level: int = FEATURE_LEVEL,
    heal_after_s: int = 0,
) -> Topology:
    """Returns the first epoch of a new cluster. All nodes become NORMAL. Raises InvalidTopology."""
    members = tuple(sorted((NodeRecord.of(node, NodeState.NORMAL) for node in nodes), key=attrgetter("id")))
    return Topology(
        cluster_name=cluster_name,
        cluster_id=cluster_id,
        epoch=1,
        feature_level=feature_level,
        partitions=partitions,
        replication_factor=replication_factor,
        nodes=members,
        targets=place(members, partitions, replication_factor),
        system_voters=place_system_voters(members, replication_factor),
        healing=HealingRules(heal_after_s),
    )


def place_system_voters(
    nodes: Sequence[NodeRecord], replication_factor: int, previous: Sequence[str] = ()
) -> tuple[str, ...]:
    """The voters of the system group, by the rules of `place`: 5, 3 or 1, at most as many as a partition's replicas."""
    for count in sorted(SYSTEM_VOTER_COUNTS, reverse=True):
        if count <= replication_factor or count == 1:
            voters = place(nodes, 1, count, (tuple(previous),))[0]
            if len(voters) == count:
                return voters
    raise AssertionError("one node can always be a voter")


def load_bounds(topology: Topology) -> dict[str, int]:
    """Returns the maximum number of replicas for each node that may get new ones, as `place` computes it."""
    nodes = _eligible(topology.nodes)
    receivers = _receivers(nodes)
    held = _positions(nodes, topology.targets)
    spreads = _spreads(nodes, topology.replication_factor, receivers, held)
    shares = _shares(nodes, spreads, held)
    return {nodes[at].id: load_max(shares[at], topology.partitions) for at in receivers}


def recommended_partitions(nodes: int) -> int:
    """Returns the smallest number of partitions that spreads leaders evenly over any number of nodes up to `nodes`.

    >>> [recommended_partitions(nodes) for nodes in (10, 11, 48)]
    [32, 64, 256]
    """
    return 1 << (ceil(nodes * PARTITIONS_PER_NODE) - 1).bit_length()


def partition_shortage(nodes: int, partitions: int) -> str:
    """Returns a warning for operators if there are more nodes than partitions to lead, and otherwise an empty string.

    The notes of the Helm chart repeat this rule and its text, and a test compares the two.
    """
    if nodes <= partitions:
        return ""
    return (
        f"The cluster has {nodes} nodes, but its partitions give only {partitions} of them something to lead. "
        f"Use --partitions {recommended_partitions(nodes)}: create the cluster again while it has no data, "
        "or reshard it as docs/operate/disaster-recovery.md describes."
    )


def eligible_count(topology: Topology) -> int:
    return len(_eligible(topology.nodes))


def _eligible(nodes: Sequence[NodeRecord]) -> list[NodeRecord]:
    return sorted((node for node in nodes if node.state in ELIGIBLE_STATES), key=attrgetter("id"))


def _positions(nodes: Sequence[NodeRecord], targets: Targets) -> list[list[int]]:
    """Converts the targets of each partition to positions in `nodes`. Omits those that are not among the nodes."""
    position = {node.id: at for at, node in enumerate(nodes)}
    return [[position[node_id] for node_id in ids if node_id in position] for ids in targets]


def _receivers(nodes: Sequence[NodeRecord]) -> list[int]:
    return [at for at, node in enumerate(nodes) if not node.cordoned]


def _replicas(
    nodes: Sequence[NodeRecord], partitions: int, replication_factor: int, previous: Targets
) -> Sequence[Sequence[int]]:
    receivers = _receivers(nodes)
    held = _positions(nodes, previous[:partitions])
    held += [[] for _ in range(partitions - len(held))]
    spreads = _spreads(nodes, replication_factor, receivers, held)
    kept = [spread.valid_part(holders) for spread, holders in zip(spreads, held, strict=True)]
    spreads = _spreads(nodes, replication_factor, receivers, kept)
    order, hashed = RingOrder.of_nodes(nodes)
    allocation = Allocation(kept=kept, spreads=spreads, shares=_shares(nodes, spreads, kept), receivers=receivers)
    allocation.add_missing(order, [hashed(partition_name(partition)) for partition in range(partitions)])
    allocation.fill_underloaded()
    allocation.relieve_overloaded()
    return allocation.replicas


def _spreads(
    nodes: Sequence[NodeRecord], replication_factor: int, receivers: Sequence[int], held: Sequence[Sequence[int]]
) -> list[SpreadRules]:
    """Returns the rules of each partition. It may be on the receivers, and on the cordoned nodes that already hold it.

    If a zone has receivers on more hosts than there are replicas, its rules do not depend on its cordoned nodes. Then
    all of them are included, so that many partitions share the same rules object.
    """
    hosts_in = Counter(zone for zone, _ in {(nodes[at].zone, nodes[at].host) for at in receivers})
    cordoned = frozenset(range(len(nodes))).difference(receivers)
    crowded = frozenset(at for at in cordoned if hosts_in[nodes[at].zone] <= replication_factor)
    always = sorted(cordoned.difference(crowded))
    spreads: dict[frozenset[int], SpreadRules] = {}
    for partition, holders in enumerate(held):
        relevant = crowded.intersection(holders)
        if relevant in spreads:
            continue
        candidates = [*receivers, *always, *sorted(relevant)]
        if not candidates:
            raise InvalidTopology(f"partition {partition} would have no replica: all possible nodes are cordoned")
        spreads[relevant] = SpreadRules.for_nodes(nodes, min(replication_factor, len(candidates)), candidates)
    return [spreads[crowded.intersection(holders)] for holders in held]


def _shares(
    nodes: Sequence[NodeRecord], spreads: Sequence[SpreadRules], kept: Sequence[Sequence[int]]
) -> list[Fraction]:
    """Returns the fair number of replicas of each node. For a cordoned node it is the number that it keeps."""
    partitions = len(kept)
    loads = Counter(chain.from_iterable(kept))
    cordoned = {at: Fraction(loads[at], partitions) for at, node in enumerate(nodes) if node.cordoned}
    partitions_of = Counter(map(id, spreads))  # by identity, because `_spreads` shares its objects
    distinct = {id(spread): spread for spread in spreads}
    division = ReplicaDivision(
        [node.weight for node in nodes], [(spread, partitions_of[key]) for key, spread in distinct.items()], cordoned
    )
    return [share * partitions for share in division.shares()]
