"""Counts for how long each other node has been silent or alive, as evidence for the healer.

Every node counts for itself, so no time is lost when the leader of the system group changes, and no two clocks are
compared (P7). See docs/internals/cluster.md, "Healing".
"""

from collections.abc import Callable, Hashable, Mapping
from typing import NamedTuple

from ringhold import __version__
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import WitnessReply
from ringhold.gossip.alignment import aligned_pause_s
from ringhold.gossip.core.member import Member
from ringhold.ring.topology import NodeState, Topology

from ...base.runtime.clock import Clock
from ...cluster.replication.liveness import Liveness
from ...state.datadir.disk_space import Reserve
from ...state.own_records.topology_store import TopologyStore

LOOK_INTERVAL_S = 0.9
"""How often a node looks at the others. It is a multiple of the heartbeat interval, so that both share a wake-up."""

COUNTED_S_MAX = 2.0
"""The most that is counted of the time between two looks. A paused node has seen nothing meanwhile."""


class Sighting(NamedTuple):
    """What one look shows of a node. If `sign` differs between two looks, the node has restarted or spoken."""

    is_silent: bool
    sign: Hashable


class Spell(NamedTuple):
    """A sighting, and for how long all looks have shown it."""

    sighting: Sighting
    seconds: float


def next_spells(
    spells: Mapping[str, Spell], sightings: Mapping[str, Sighting], topology: Topology, passed_s: float
) -> dict[str, Spell]:
    """The spells after a look at all other nodes, `passed_s` after the previous one.

    Silence counts only while this node hears a majority. When a broken network is mended, the node that is found last
    would otherwise seem to have been dead all the time. The silence of a node in maintenance counts from its end.
    """
    present = sum(node.state not in (NodeState.REMOVED, NodeState.VACATED) for node in topology.nodes)
    vacated = {node.id for node in topology.nodes if node.state is NodeState.VACATED}
    missed = sum(each.is_silent and node_id not in vacated for node_id, each in sightings.items())
    hears_majority = 2 * missed < present
    following: dict[str, Spell] = {}
    for node_id, sighting in sightings.items():
        before = spells.get(node_id)
        counts = not sighting.is_silent or (hears_majority and node_id not in topology.healing.maintenance)
        if counts and before is not None and before.sighting == sighting:
            following[node_id] = Spell(sighting, before.seconds + min(passed_s, COUNTED_S_MAX))
        else:
            following[node_id] = Spell(sighting, 0.0)
    return following


class Witness:
    """Looks at the other nodes in a loop. It sends nothing, and answers when the healer asks."""

    def __init__(
        self,
        *,
        node_id: str,
        feature_level_max: int,
        topology_store: TopologyStore,
        member: Callable[[str], Member | None],
        liveness: Liveness,
        reserve: Reserve,
        clock: Clock,
    ) -> None:
        self._node_id = node_id
        self._feature_level_max = feature_level_max
        self._store = topology_store
        self._member = member
        self._liveness = liveness
        self._reserve = reserve
        self._clock = clock
        self._spells: Mapping[str, Spell] = {}

    async def run(self) -> None:
        while True:
            looked_at = self._clock.now()
            await self._clock.sleep(aligned_pause_s(looked_at, LOOK_INTERVAL_S))
            topology = self._store.topology
            others = [n.id for n in topology.nodes if n.id != self._node_id and n.state is not NodeState.REMOVED]
            sightings = {node_id: self._sighting(node_id) for node_id in others}
            self._spells = next_spells(self._spells, sightings, topology, self._clock.now() - looked_at)

    def _sighting(self, node_id: str) -> Sighting:
        """Look at a node. It is not silent while its gossip or its heartbeats arrive, unless its disk is stalled."""
        member = self._member(node_id)
        if self._liveness.was_peer_stalled(node_id):  # the count goes on if the disk blocks or ends the process too
            return Sighting(is_silent=True, sign=member and member.process_incarnation)
        if (member is not None and member.is_reachable) or self._liveness.is_peer_alive(node_id):
            return Sighting(is_silent=False, sign=member and member.process_incarnation)
        return Sighting(is_silent=True, sign=member and (member.process_incarnation, member.incarnation))

    def testify(self) -> WitnessReply:
        """What this node has seen, and whether it could take more replicas."""
        reply = WitnessReply(version=__version__, feature_level_max=self._feature_level_max)
        reply.disk_stalled = self._liveness.is_own_disk_stalled
        topology = self._store.current
        once_vacated = dict(topology.healing.times_vacated) if topology else {}
        for node_id, (sighting, seconds) in self._spells.items():
            if sighting.is_silent:
                reply.silent_ms[node_id] = int(seconds * 1000)
            elif node_id in once_vacated:
                reply.alive_ms[node_id] = int(seconds * 1000)
        reply.room_bytes = max(0, self._reserve.room_for_moves)
        return reply
