"""Decides whether a node has the disk space for another replica, so that no move takes the room of clients (P22).

Nothing is kept between two rounds: a learner stands for the space that its transfer is going to take. Pure. See
docs/internals/cluster.md, "Disk space for moves".
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from math import ceil
from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import FileShare, RoomReport
from ringhold.ring.topology import Topology

from ...cluster.replication.replica_sizes import size_on

GROWTH_FACTOR = 1.25
"""A move asks for this much of a replica's size. The size is an estimate, and the replica gets a log and more rows."""


class Host(NamedTuple):
    """A machine, whose nodes fail together and are taken to share a disk. Hosts of two zones may have the same name."""

    zone: str
    name: str


def host_in(topology: Topology, node_id: str) -> Host:
    """The host of a node. A node that the topology does not know counts as a host of its own."""
    node = topology.node(node_id)
    return Host("", node_id) if node is None else Host(node.zone, node.host)


@dataclass(frozen=True, slots=True)
class ReportedSpace:
    """The size on disk of groups, as their leaders report it, and the room of nodes, by id.

    `disk_bytes` are uncompressed sizes, which for an `unmeasured` group may lack the index rows.
    """

    disk_bytes: dict[int, int] = field(default_factory=dict)
    unmeasured: set[int] = field(default_factory=set)
    rooms: dict[str, RoomReport] = field(default_factory=dict)
    file_shares: dict[int, FileShare] = field(default_factory=dict)

    def needed_bytes(self, group: int, node: str) -> int:
        """The room that a new replica of the group asks for on this node."""
        engine = self.rooms[node].engine if node in self.rooms else ""
        size = size_on(engine, self.file_shares.get(group, FileShare()), self.disk_bytes.get(group, 0))
        return ceil(size * GROWTH_FACTOR)


class TransferRoom:
    """The disk space left on each node after all transfers to its host. `learners` are pairs of group and node."""

    def __init__(self, *, topology: Topology, space: ReportedSpace, learners: Iterable[tuple[int, str]]) -> None:
        self._topology = topology
        self._space = space
        self._claimed: Counter[Host] = Counter()
        self._receivers_room: dict[Host, list[int]] = {}
        """By host, the room of the nodes that receive a transfer. They see the disk fill up before the others do."""
        for node, room in space.rooms.items():
            host = host_in(topology, node)
            self._claimed[host] += room.reserved_bytes
            if room.reserved_bytes:
                self._receivers_room.setdefault(host, []).append(room.room_bytes)
        for group, node in learners:
            if node in space.rooms and group not in space.rooms[node].begun_groups:
                self.claim(group, node)

    def claim(self, group: int, node: str) -> None:
        """Count a transfer for which its node has reserved nothing yet."""
        self._claimed[host_in(self._topology, node)] += self._space.needed_bytes(group, node)

    def missing_bytes(self, group: int, node: str) -> int:
        """What the node lacks for a replica of the group. 0 if it has reported no room: its installer decides then."""
        room = self._space.rooms.get(node)
        if room is None:
            return 0
        host = host_in(self._topology, node)
        room_bytes: int = min([room.room_bytes, *self._receivers_room.get(host, [])])
        return max(0, self._claimed[host] + self._space.needed_bytes(group, node) - room_bytes)

    def is_measured(self, group: int) -> bool:
        return group not in self._space.unmeasured
