"""Sends this node's heartbeats, and concludes from those of the others which nodes can be reached."""

import random
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from functools import cache

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.gossip.alignment import aligned_pause_s
from ringhold.ring.topology import SYSTEM_GROUP, Topology

from ...base.runtime.clock import Clock
from ...state.raft.replica import Replica
from ...state.raft.support import HEARTBEAT_INTERVAL_S, LinkState, Support
from .client_activity import ClientActivity
from .events import QuorumContactChanged
from .heartbeats import Heartbeats
from .leader_transfer import LeaderTransfers
from .log_clocks import LogClocks
from .pending import PendingCommand
from .write_loop import RaftTransport

ISOLATED_ROUNDS = 3
"""Rounds of heartbeats without any living peer after which this node is isolated, and without any quorum after which
it is cut off. Lower: a pause of the process can look like it. Higher: more requests wait in vain."""


class Liveness:
    """Tracks which peers are alive, and whether this node is cut off. `run` sends the heartbeats."""

    def __init__(
        self,
        *,
        node_id: str,
        replicas: Mapping[int, Replica[PendingCommand]],
        publish: Callable[[QuorumContactChanged], None],
        clock: Clock,
        rng: random.Random,
        support: Support,
        heartbeats: Heartbeats,
        client_activity: ClientActivity,
        log_clocks: LogClocks,
        transfers: LeaderTransfers,
        transport: RaftTransport,
    ) -> None:
        self._node_id = node_id
        self._replicas = replicas
        self._publish = publish
        self._clock = clock
        self._rng = rng
        self._support = support
        self._heartbeats = heartbeats
        self._client_activity = client_activity
        self._log_clocks = log_clocks
        self._transfers = transfers
        self._transport = transport
        self._peers: Sequence[str] = ()
        self._link_states: dict[str, LinkState] = {}
        self.topology: Topology | None = None
        self._rounds_without_peers = 0
        self._rounds_without_quorum = 0
        self._witness = ""
        """A peer that shows that this node is not isolated, while no member of its groups does."""

    def set_peers(self, peers: Iterable[str]) -> None:
        self._peers = tuple(peers)
        for removed in self._support.usual_syncs_s.keys() - self._peers:
            del self._support.usual_syncs_s[removed]

    def live_peers(self) -> list[str]:
        return list(filter(self.is_peer_alive, self._peers))

    def set_link_state(self, peer_id: str, state: LinkState) -> None:
        self._link_states[peer_id] = state
        self._support.set_link_state(peer_id, state)

    def is_peer_alive(self, peer_id: str) -> bool:
        """Whether heartbeats and requests pass between the peer and this node, in both directions."""
        if peer_id in self._support.broken_links:
            return self._link_states[peer_id] is LinkState.WITHOUT_RAFT
        return self._support.is_connected(peer_id, self._clock.now()) or self._transport.is_resting(peer_id)

    @property
    def is_own_disk_stalled(self) -> bool:
        return self._support.is_disk_stalled

    def refuses_leadership(self, peer_id: str) -> bool:
        """Whether the peer is handing over its groups, for example because a sync is stuck."""
        return self._support.refuses_leadership(peer_id)

    def was_peer_stalled(self, peer_id: str) -> bool:
        """Whether the newest heartbeat of the peer, however old, says that its disk stores nothing."""
        return peer_id in self._support.stalled_disks

    def is_peer_stalled(self, peer_id: str) -> bool:
        """Whether the peer is alive, but stores nothing."""
        return self.was_peer_stalled(peer_id) and self.is_peer_alive(peer_id)

    def announce_fallen_behind(self, until: float) -> None:
        """Tell the peers until this time that replicas of this node are behind."""
        self._support.fallen_behind_until = until

    def peers_fallen_behind(self) -> list[str]:
        """The live peers that announce that their replicas are behind."""
        return list(filter(self.is_peer_alive, self._support.peers_fallen_behind))

    def acknowledged_heartbeat_sent_at(self, peer_id: str, heartbeat: Heartbeat) -> float | None:
        """When this node sent the heartbeat that the peer's `heartbeat` acknowledges; None if unknown."""
        return self._support.acknowledged_heartbeat_sent_at(peer_id, heartbeat)

    def _hears(self, peer_id: str, now: float) -> bool:
        """Whether the peer's heartbeats arrive. Unlike `is_peer_alive`, it ignores late acknowledgements."""
        if peer_id in self._support.broken_links:
            return self.is_peer_alive(peer_id)
        return self._support.is_alive(peer_id, now)

    def has_contact(self, now: float) -> bool:
        """Whether the heartbeats of a peer arrive, or there is no peer."""
        return not self._peers or any(self._hears(peer, now) for peer in self._peers)

    @property
    def is_isolated(self) -> bool:
        """Whether this node has no connection to any other node, so that no request that needs one can succeed.

        A node that hears nobody asks every other one for a heartbeat each `HEARTBEAT_INTERVAL_S`. If none arrives for
        `SUPPORT_S`, or if all links are DOWN, no reply to a request does either.
        Without others there is no majority, so a leader on this node can't commit a command or confirm a read. Only
        reads under a lease that is still valid, stale reads, and groups whose sole voter is this node need no other.

        After a pause of this process, heartbeats wait in its sockets. So several rounds must find none, and the event
        loop receives what has arrived between two rounds.
        """
        return self._rounds_without_peers >= ISOLATED_ROUNDS * self._support.timeout_factor

    def reaches_quorum(self, now: float) -> bool:
        """Whether this node and the peers that it hears are a quorum of at least one partition.

        A node that is cut off checks every partition in each round, so the work for one must stay small.
        """
        topology = self.topology
        if topology is None:
            return True
        has_contact = self.has_contact(now)  # without it, the silence of a resting link is a failure too
        moving = dict(topology.moving)

        @cache
        def is_up(node: str) -> bool:
            if node == self._node_id or self._hears(node, now):
                return True
            return has_contact and self._transport.is_resting(node)

        def has_majority(nodes: Sequence[str]) -> bool:
            return 2 * sum(map(is_up, nodes)) > len(nodes)

        def has_quorum(group: int) -> bool:
            replica = self._replicas.get(group)
            if replica is not None and replica.configuration.voters:
                return replica.configuration.has_quorum(is_up)
            return has_majority(topology.targets_of(group)) or has_majority(moving.get(group, ()))

        return any(has_quorum(group) for group in topology.groups if group != SYSTEM_GROUP)

    @property
    def is_cut_off(self) -> bool:
        """Whether this node has reached no quorum of any partition for several rounds, so clients should avoid it.

        That covers an isolated node, and a minority such as one zone of three. A node that can lead a partition is
        never cut off, even if it is isolated and the sole voter. So some node is ready while any partition works.
        """
        return self._rounds_without_quorum >= ISOLATED_ROUNDS * self._support.timeout_factor

    async def run(self) -> None:
        """Send a heartbeat to each peer in regular intervals, rarely over a resting link, until cancelled."""
        while True:
            now = self._clock.now()
            self._count_round(now)
            refuses = self._transfers.refuses_leadership
            has_clients = self._client_activity.has_clients(now)
            for peer in self._transport.due_heartbeats(self._peers, self._needed_peers(now)):
                heartbeat = self._heartbeats.make_heartbeat(peer, now, refuses_leadership=refuses)
                heartbeat.has_no_clients = not has_clients
                self._log_clocks.add_readings(heartbeat, peer, now)
                self._transport.send_heartbeat(peer, heartbeat)
            await self._clock.sleep(aligned_pause_s(self._clock.now(), HEARTBEAT_INTERVAL_S))

    def _count_round(self, now: float) -> None:
        was_cut_off = self.is_cut_off
        self._rounds_without_peers = 0 if self.has_contact(now) else self._rounds_without_peers + 1
        self._rounds_without_quorum = 0 if self.reaches_quorum(now) else self._rounds_without_quorum + 1
        if self.is_cut_off != was_cut_off:
            self._publish(QuorumContactChanged(self.is_cut_off))

    def _needed_peers(self, now: float) -> Container[str]:
        """The peers whose links must not rest: those of the groups, and enough to notice isolation."""
        needed = self._heartbeats.group_members()
        # Halfway through the support, so that the resting peers can answer before this node seems to be isolated.
        soon = now + self._support.support_s / 2
        if any(self._hears(peer, soon) for peer in needed):
            return needed
        heard = [peer for peer in self._peers if self._hears(peer, soon)]
        if not heard:
            return set(self._peers)
        if self._witness not in heard:
            self._witness = self._rng.choice(heard)
        return needed | {self._witness}
