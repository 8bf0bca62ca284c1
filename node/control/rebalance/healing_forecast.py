"""Warns while all nodes are alive if the loss of a host could not be healed for lack of disk space.

Runs on the leader of the system group, and applies the healer's own rule. See docs/internals/cluster.md, "Healing".
`placements` are the nodes' reports on the present replicas and their free space, not a plan of where replicas go.
"""

from collections import Counter

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import WitnessReply
from ringhold.ring.placement import ELIGIBLE_STATES
from ringhold.ring.topology import InvalidTopology, NodeRecord, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from .healing_rules import Evidence, Obstacle, WaitReason, names, vacated_with_room
from .rebalancer import CollectedPlacements, PlacementCollector
from .room import GROWTH_FACTOR, Host, host_in
from .topology_changes import RunInThread, TopologyChanges

INTERVAL_S = 15.0

HOSTS_CHECKED_MAX = 5
"""Only the hosts with the most data are checked, because finding new nodes for replicas is slow in a large cluster."""

PAUSE_FACTOR = 100
"""The next forecast waits this many times as long as the last one took."""


class HealingForecast:
    """Keeps the result of the last forecast, for the status of the cluster."""

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        placement_collector: PlacementCollector,
        run_in_thread: RunInThread,
        clock: Clock,
        warn: EventLog,
    ) -> None:
        self._topology_changes = topology_changes
        self._placement_collector = placement_collector
        self._run_in_thread = run_in_thread
        self._clock = clock
        self._warn = warn
        self.shortage = ""
        """Whose replicas would not fit, and where. Empty if all would, or if this node makes no forecasts."""

    async def run(self) -> None:
        worked_s = 0.0
        while True:
            await self._clock.sleep(max(INTERVAL_S, worked_s * PAUSE_FACTOR))
            worked_s = await self._run_round()

    async def _run_round(self) -> float:
        """Update `shortage`. Returns how long `find_shortage` took, or 0 if it did not run."""
        topology = self._topology_changes.topology
        if topology is None or not self._topology_changes.is_leader or not await self._may_be_short(topology):
            self.shortage = ""
            return 0.0
        placements = await self._placement_collector.collect_with_sizes(topology)
        if placements.space.unmeasured or len(placements.settled_groups) < len(topology.groups):
            return 0.0
        began_at = self._clock.now()
        shortage = await self._run_in_thread(lambda: find_shortage(placements))
        if shortage and not self.shortage:
            self._warn("no_room_to_heal", cause=shortage)
        self.shortage = shortage
        return self._clock.now() - began_at

    async def _may_be_short(self, topology: Topology) -> bool:
        """Whether space may be short: a cheap test that saves a cluster with ample space from sampling its records."""
        nodes = holders(topology)
        if not topology.healing.after_s or not topology.is_settled or len(nodes) <= topology.replication_factor:
            return False
        placements = await self._placement_collector.collect(topology)
        rooms = placements.space.rooms
        if not all(node.id in rooms for node in nodes):
            return False  # the healer reports on dead nodes
        if len({rooms[node.id].engine for node in nodes}) > 1:  # the sizes of different engines can't be compared
            return True
        largest_bytes = max(bytes_by_host(placements).values())
        return any(rooms[node.id].room_bytes <= GROWTH_FACTOR * largest_bytes for node in nodes)


def holders(topology: Topology) -> list[NodeRecord]:
    return [node for node in topology.nodes if node.state in ELIGIBLE_STATES]


def bytes_by_host(placements: CollectedPlacements) -> Counter[Host]:
    sizes: Counter[Host] = Counter()
    for node in holders(placements.topology):
        if room := placements.space.rooms.get(node.id):
            sizes[host_in(placements.topology, node.id)] += room.engine_bytes
    return sizes


def find_shortage(placements: CollectedPlacements) -> str:
    """Describes a host after whose loss healing would wait with NO_ROOM. Empty if none is found."""
    topology, rooms = placements.topology, placements.space.rooms
    # The healer's rule takes each node's free space from its reply as a *witness* of a failure. Nothing has failed, so
    # these replies are made up from the reported space.
    witnesses = {node_id: WitnessReply(room_bytes=max(0, room.room_bytes)) for node_id, room in rooms.items()}
    evidence = Evidence(placements, witnesses)
    for host, _ in bytes_by_host(placements).most_common(HOSTS_CHECKED_MAX):
        lost = [node for node in holders(topology) if host_in(topology, node.id) == host]
        try:
            outcome = vacated_with_room(evidence, lost)
        except InvalidTopology:  # no amount of space would help
            continue
        if isinstance(outcome, Obstacle) and outcome.reason is WaitReason.NO_ROOM:
            return f"the cluster could not heal the loss of {names(lost)}: {outcome.cause}"
    return ""
