"""The geometry of the ring's picture: a segment for each partition, and in it an arc for each replica."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import cos, pi, sin

from ringhold.api.proto.ringhold.v1.cluster_pb2 import Move, StatusResponse, TopologyResponse

SEGMENTS_MAX = 64
"""With more partitions, a segment stands for several, so that the cost of a picture is bounded (P12)."""
LABELS_MAX = 8
OUTER_RADIUS, LEADER_WIDTH, FOLLOWERS_WIDTH, GAP = 200, 34, 54, 3


@dataclass(frozen=True, slots=True)
class ShownPartition:
    """Where one partition is. `replicas` has the name of each node with its role, the leader first.

    The roles are `leader`, `follower`, `arriving` and `leaving`.
    """

    number: int
    replicas: Sequence[tuple[str, str]]
    has_leader: bool


class Placements:
    """Looks up single partitions, so that a page costs only what it shows."""

    def __init__(self, topology: TopologyResponse, status: StatusResponse) -> None:
        self.count = len(topology.partitions)
        self._topology = topology
        self._unavailable = frozenset(status.unavailable_partitions)
        self._moves: Mapping[int, Move] = {move.partition: move for move in status.moves if move.HasField("partition")}

    def of(self, number: int) -> ShownPartition:
        partition, nodes = self._topology.partitions[number], self._topology.nodes
        move = self._moves.get(number) or Move()
        roles = {nodes[at].name: "follower" for at in partition.replicas}
        roles |= dict.fromkeys(move.adding, "arriving") | dict.fromkeys(move.removing, "leaving")
        has_leader = partition.HasField("leader") and number not in self._unavailable
        if has_leader:
            roles[nodes[partition.leader].name] = "leader"
        return ShownPartition(number, sorted(roles.items(), key=lambda replica: replica[1] != "leader"), has_leader)

    def for_segments(self) -> Iterator[ShownPartition]:
        """The partition that each segment shows: a leaderless one, else one that moves, else its first."""
        size = max(1, self.count // SEGMENTS_MAX)
        notable = {number // size: number for number in (*self._moves, *self._unavailable)}
        return (self.of(notable.get(segment, segment * size)) for segment in range(self.count // size))


@dataclass(frozen=True, slots=True)
class ReplicaArc:
    """The arc of a replica, with `outline` as its SVG path. A missing leader has no node, and the role `missing`."""

    outline: str
    node: str
    role: str


def arcs_of(placement: ShownPartition, partitions: int, replication_factor: int) -> Iterator[ReplicaArc]:
    """The arcs of a partition, with the leader outermost. Partition 0 is at the top, and numbers rise clockwise."""
    segments = min(partitions, SEGMENTS_MAX)
    segment = placement.number * segments // partitions
    replicas = [*([] if placement.has_leader else [("", "missing")]), *placement.replicas]
    follower_width = FOLLOWERS_WIDTH / max(3, replication_factor, len(replicas) - 1)
    outer = float(OUTER_RADIUS)
    for at, (node, role) in enumerate(replicas):
        inner = outer - (follower_width - GAP if at else LEADER_WIDTH)
        yield ReplicaArc(outline(segment / segments, (segment + 1) / segments, outer, inner), node, role)
        outer = inner - GAP


def outline(start: float, end: float, outer: float, inner: float) -> str:
    """The SVG path of a ring sector. `start` and `end` are fractions of a full circle."""

    def corner(turn: float, radius: float, side: int) -> str:
        x, y = point(turn + side * GAP / (4 * pi * radius), radius)
        return f"{x} {y}"

    is_large = int(end - start > 0.5)
    return (
        f"M{corner(start, outer, 1)}A{outer:.1f} {outer:.1f} 0 {is_large} 1 {corner(end, outer, -1)}"
        f"L{corner(end, inner, -1)}A{inner:.1f} {inner:.1f} 0 {is_large} 0 {corner(start, inner, 1)}Z"
    )


def labels(partitions: int) -> list[tuple[int, tuple[float, float]]]:
    """Some numbers of partitions, each with its place outside the ring."""
    half_segment = 0.5 / min(partitions, SEGMENTS_MAX)
    numbers = range(0, partitions, max(1, partitions // LABELS_MAX))
    return [(number, point(number / partitions + half_segment, OUTER_RADIUS + 18)) for number in numbers]


def point(turn: float, radius: float) -> tuple[float, float]:
    return round(radius * sin(2 * pi * turn), 1), round(-radius * cos(2 * pi * turn), 1)
