"""Assigns replicas to nodes: existing replicas stay, missing ones are added in ring order, and loads are balanced.

Every step respects the spread rules. Nodes are referred to by their position. See docs/internals/cluster.md.
"""

from bisect import bisect_right
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import partial
from heapq import heapify, heappop, heappush
from math import ceil, floor
from typing import TypeAlias

from uhashring import HashRing

from .chains import ChainStep, shortest_chain
from .spread import SpreadRules
from .topology import NodeRecord

POINTS_PER_WEIGHT_MAX = 160
POINTS_MAX = 2**17


PartitionsByNode: TypeAlias = Sequence[Mapping[int, None]]
"""For each node, the partitions that may move away from it."""

LOAD_SLACK = Fraction(11, 10)
"""No node holds more than its fair share times this, rounded up."""

RING_REBUILD_SHARE = 0.8
"""The ring is restricted to the nodes with room when they are at most this share of its nodes."""


@dataclass(frozen=True, slots=True)
class RingOrder:
    """The order in which nodes are considered for a partition: clockwise on a consistent-hashing ring.

    `points` ascend, and `owners` has the position of each point's node. The points are copied from uhashring once,
    because its own `range` copies them at each call.
    """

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
        for at in range(start - len(self.owners), start):  # negative indexes wrap around the ring
            owner = self.owners[at]
            if owner not in seen:
                seen.add(owner)
                yield owner
                if len(seen) == self.node_count:
                    return

    def restricted_to(self, nodes: set[int]) -> "RingOrder":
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


def load_max(share: Fraction, partitions: int) -> int:
    """The maximum number of replicas for a node with this fair share."""
    return min(partitions, ceil(share * LOAD_SLACK))


class Allocation:
    """The replicas of each partition. `place` calls the public methods in the order of their definition."""

    def __init__(
        self,
        *,
        kept: Sequence[Sequence[int]],
        spreads: Sequence[SpreadRules],
        shares: Sequence[Fraction],
        receivers: Sequence[int],
    ) -> None:
        """`kept` and `spreads` are the existing replicas and the rules of each partition.

        `shares` are the fair numbers of replicas of each node. `receivers` are the nodes that may get new replicas. The
        others keep the ones that they have, whatever their share is.
        """
        self.replicas = [list(nodes) for nodes in kept]
        self._spreads = spreads
        self._receivers = receivers
        self._shares = [float(share) for share in shares]
        self._held: list[dict[int, None]] = [{} for _ in shares]  # used as a set that keeps the order of insertion
        self._newly_held: list[dict[int, None]] = [{} for _ in shares]  # gained in this run, so free to move again
        for partition, nodes in enumerate(kept):
            for node in nodes:
                self._held[node][partition] = None
        self._kept = [frozenset(held) for held in self._held]
        self._share_floor = [floor(share) for share in shares]
        self._share_ceil = [ceil(share) for share in shares]
        self._load_max = [load_max(share, len(kept)) for share in shares]
        self._load_min = [floor(share / LOAD_SLACK) for share in shares]

    def add_missing(self, order: RingOrder, points: Sequence[int]) -> None:
        """Adds missing replicas in ring order: first to nodes below their share, then up to their maximum."""
        for limits in (self._share_floor, self._share_ceil, self._load_max):
            self._add_up_to(limits, order, points)
        for partition in self._incomplete():
            self._complete(partition)

    def fill_underloaded(self) -> None:
        """Gives nodes below their share replicas of other nodes.

        Only nodes that are far below their share get replicas that existed before; the others get only new ones.
        """
        for node in self._receivers:
            self._fill(node, self._newly_held)
        for node in self._receivers:
            if self._has_room(self._load_min, node):
                self._fill(node, self._held)
                while self._has_room(self._load_min, node) and self._fill_by_chain(node):
                    pass

    def relieve_overloaded(self) -> None:
        """Moves replicas away from nodes that hold more than their maximum."""
        for node in self._receivers:
            while len(self._held[node]) > self._load_max[node] and self._make_room(node):
                pass

    def _fits(self, partition: int, node: int) -> bool:
        replicas = self.replicas[partition]
        if node in replicas or not self._is_incomplete(partition):
            return False
        return self._spreads[partition].allows([*replicas, node])

    def _may_replace(self, partition: int, old: int, new: int) -> bool:
        replicas = self.replicas[partition]
        return new not in replicas and self._spreads[partition].allows_replacement(replicas, old, new)

    def _add(self, partition: int, node: int) -> None:
        self.replicas[partition].append(node)
        self._record_held(partition, node)

    def _replace(self, partition: int, old: int, new: int) -> None:
        replicas = self.replicas[partition]
        replicas[replicas.index(old)] = new
        del self._held[old][partition]
        self._newly_held[old].pop(partition, None)
        self._record_held(partition, new)

    def _record_held(self, partition: int, node: int) -> None:
        self._held[node][partition] = None
        if partition not in self._kept[node]:
            self._newly_held[node][partition] = None

    def _incomplete(self) -> list[int]:
        return [partition for partition in range(len(self.replicas)) if self._is_incomplete(partition)]

    def _is_incomplete(self, partition: int) -> bool:
        return len(self.replicas[partition]) < self._spreads[partition].replicas

    def _has_room(self, limits: Sequence[int], node: int) -> bool:
        return len(self._held[node]) < limits[node]

    def _add_up_to(self, limits: Sequence[int], order: RingOrder, points: Sequence[int]) -> None:
        with_room = {node for node in self._receivers if self._has_room(limits, node)}
        for partition in self._incomplete():
            if len(with_room) <= RING_REBUILD_SHARE * order.node_count:
                order = order.restricted_to(with_room)
            for node in order.candidates(points[partition]):
                if node in with_room and self._fits(partition, node):
                    self._add(partition, node)
                    if not self._has_room(limits, node):
                        with_room.discard(node)
                    if not self._is_incomplete(partition):
                        break

    def _complete(self, partition: int) -> None:
        """Completes a partition whose allowed nodes are all full, by moving replicas of other partitions away."""
        while self._is_incomplete(partition):
            allowed = [node for node in self._receivers if self._fits(partition, node)]
            freed = (node for node in allowed if self._make_room(node) and self._fits(partition, node))
            node = next(freed, None)
            if node is None:
                node = next(node for node in self._receivers if self._fits(partition, node))
            self._add(partition, node)

    def _make_room(self, node: int) -> bool:
        """Moves one replica from a node to where there is room. Prefers replicas that are new on the node."""
        return any(
            self._move_along_chain(node, movable, partial(self._has_room, limits))
            for movable in (self._newly_held, self._held)
            for limits in (self._share_ceil, self._load_max)
        )

    def _donors(self) -> list[int]:
        return [node for node in self._receivers if len(self._held[node]) > self._share_floor[node]]

    def _deficit(self, node: int) -> float:
        """The number of replicas that a node has below its share. Negative if it has more."""
        return self._shares[node] - len(self._held[node])

    def _fill(self, node: int, movable: PartitionsByNode) -> None:
        """Gives a node replicas up to its share, each from the node that has the most above its own share.

        A partition that can't move to the node at first can't do so later, so each partition of a donor is tried once.
        """
        if not self._has_room(self._share_floor, node):
            return
        donors = [(self._deficit(donor), donor) for donor in self._donors()]
        heapify(donors)
        untried: dict[int, Iterator[int]] = {}
        while donors and self._has_room(self._share_floor, node):
            _, donor = heappop(donors)
            if donor not in untried:
                untried[donor] = iter(list(movable[donor]))
            partition = next((each for each in untried[donor] if self._may_replace(each, donor, node)), None)
            if partition is None:
                continue
            self._replace(partition, donor, node)
            if len(self._held[donor]) > self._share_floor[donor]:
                heappush(donors, (self._deficit(donor), donor))

    def _fill_by_chain(self, node: int) -> bool:
        return any(
            self._move_along_chain(donor, movable, node.__eq__)
            for movable in (self._newly_held, self._held)
            for donor in sorted(self._donors(), key=self._deficit)
        )

    def _move_along_chain(self, source: int, movable: PartitionsByNode, is_goal: Callable[[int], bool]) -> bool:
        """Moves one replica per step along the shortest chain from `source` to a goal. False if there is no chain."""
        chain = shortest_chain(source, partial(self._replacements, movable), is_goal)
        for step in reversed(chain):
            self._replace(step.partition, step.start, step.end)
        return bool(chain)

    def _replacements(self, movable: PartitionsByNode, node: int, visited: Container[int]) -> Iterator[ChainStep]:
        for partition in movable[node]:
            for other in self._receivers:
                if other not in visited and self._may_replace(partition, node, other):
                    yield ChainStep(node, partition, other)
