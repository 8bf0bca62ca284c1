"""Decides whether a node has the disk space for another replica, so that no move takes the room of clients (P22).

Nothing is kept between two rounds: a learner stands for the space that its copy is going to take. Pure. See
docs/internals/cluster.md, "Disk space for moves".
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from math import ceil

from ...api.proto.ringhold.internal.v1.peer_pb2 import RoomReport
from ...ring.topology import Topology
from .hosts import Host, host_in

GROWTH_FACTOR = 1.25
"""A move asks for this much of a replica's size. The size is an estimate, and the replica gets a log and more rows."""


@dataclass(frozen=True, slots=True)
class ReportedSpace:
    """The size on disk of groups, as their leaders report it, and the room of nodes, by id.

    The size of an `unmeasured` group may lack its index rows. Nodes of version 0.3.0 report no room.
    """

    disk_bytes: dict[int, int] = field(default_factory=dict)
    unmeasured: set[int] = field(default_factory=set)
    rooms: dict[str, RoomReport] = field(default_factory=dict)

    def needed_bytes(self, group: int) -> int:
        """The room that a new replica of the group asks for."""
        return ceil(self.disk_bytes.get(group, 0) * GROWTH_FACTOR)


class CopyRoom:
    """What is left on each node when the copies to its host have ended. `learners` are pairs of group and node."""

    def __init__(self, *, topology: Topology, space: ReportedSpace, learners: Iterable[tuple[int, str]]) -> None:
        self._topology = topology
        self._space = space
        self._claimed: Counter[Host] = Counter()
        for node, room in space.rooms.items():
            self._claimed[host_in(topology, node)] += room.reserved_bytes
        for group, node in learners:
            if node in space.rooms and group not in space.rooms[node].begun_groups:
                self.claim(group, node)

    def claim(self, group: int, node: str) -> None:
        """Count a copy for which its node has reserved nothing yet."""
        self._claimed[host_in(self._topology, node)] += self._space.needed_bytes(group)

    def missing_bytes(self, group: int, node: str) -> int:
        """What the node lacks for a replica of the group. 0 if it has reported no room: its installer decides then."""
        room = self._space.rooms.get(node)
        if room is None:
            return 0
        claimed = self._claimed[host_in(self._topology, node)]
        return max(0, claimed + self._space.needed_bytes(group) - room.room_bytes)

    def is_measured(self, group: int) -> bool:
        return group not in self._space.unmeasured
