"""The order in which nodes are considered for a partition: clockwise on a consistent-hashing ring.

uhashring computes the points of the ring. They are copied once, because its own `range` copies them at each call.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from uhashring import HashRing

from .topology import NodeRecord

POINTS_PER_WEIGHT_MAX = 160
POINTS_MAX = 2**17


@dataclass(frozen=True, slots=True)
class RingOrder:
    """The points of a ring in ascending order, each with the position of its node."""

    points: Sequence[int]
    owners: Sequence[int]
    node_count: int
    """The number of nodes on the ring."""

    @staticmethod
    def of_nodes(nodes: Sequence[NodeRecord]) -> tuple["RingOrder", Callable[[str], int]]:
        """Returns the ring of `nodes`, which are ordered by id, and the function that hashes names to points."""
        ring = hash_ring({node.id: node.weight for node in nodes})
        position = {node.id: at for at, node in enumerate(nodes)}
        points = ring.get_points()
        owners = [position[name] for _, name in points]
        return RingOrder([point for point, _ in points], owners, len(nodes)), ring.get_key

    def candidates(self, point: int) -> Iterator[int]:
        """Returns all nodes, each once, in the order in which the ring has them after a point."""
        start = bisect_right(self.points, point)
        seen = set()
        for at in range(start - len(self.owners), start):
            owner = self.owners[at]
            if owner not in seen:
                seen.add(owner)
                yield owner
                if len(seen) == self.node_count:
                    return

    def restricted_to(self, nodes: set[int]) -> "RingOrder":
        """Returns the ring with the points of these nodes only."""
        kept = [at for at, owner in enumerate(self.owners) if owner in nodes]
        return RingOrder([self.points[at] for at in kept], [self.owners[at] for at in kept], len(nodes))


def hash_ring(weights: dict[str, int]) -> HashRing:
    """Creates the ring of nodes by id. The number of points per weight decreases with the sum of the weights."""
    vnodes = max(1, min(POINTS_PER_WEIGHT_MAX, POINTS_MAX // sum(weights.values())))
    # Built again for each change: uhashring before 2.5 leaves stale points when a weight is lowered.
    return HashRing(nodes={node_id: weights[node_id] for node_id in sorted(weights)}, vnodes=vnodes)


def partition_name(partition: int) -> str:
    """The name that is hashed to find the point of a partition. It is text: uhashring hashes bytes as `b'…'`."""
    return f"partition-{partition}"
