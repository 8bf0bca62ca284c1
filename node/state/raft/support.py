"""Support between nodes: a node promises another one not to help to replace its leaders for a while.

This is CockroachDB's store liveness, and the names are the same; docs/internals/consensus.md says what differs, and
proves that leases are safe. Heartbeats carry the support of a pair of nodes, whatever the number of groups.

When F receives a heartbeat from L, it supports L for `SUPPORT_S` from then on, on F's clock. F's next heartbeat names
the heartbeat that it has received. L relies on the support for `SUPPORT_FROM_S` from the moment at which it *sent* that
heartbeat, on L's clock. The rates of two clocks differ by at most 10 % (P7), so L stops relying on the support before F
stops giving it.

An *epoch* is a period of uninterrupted support. F withdraws its epoch and begins the next one when its support has
expired, and when the session for Raft messages with L begins or ends. Each heartbeat and each response in a group names
the epoch. L counts a response only while F's newest heartbeat names the same epoch, because F may have voted for
another candidate between two epochs. Support that F gave in a withdrawn epoch remains valid until it expires.

F renews no support over a broken link, as if the heartbeats were lost. And F may support L for longer than `SUPPORT_S`,
by its `timeout_factor`. L never relies on that, so leases are safe whatever the factors of the nodes are or were.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum
from math import ceil, inf
from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat

from .catch_up import CatchUpWindow
from .configuration import Configuration

HEARTBEAT_INTERVAL_S = 0.15
"""Must be well below `SUPPORT_S`. A lower value renews leases sooner, and costs more messages."""

SUPPORT_S = 1.0
"""How long support lasts. A higher value delays each failover by as much; with a lower one, short pauses end leases."""

DRIFT_MAX = 0.1
"""The maximum difference between the rates of two clocks (P7)."""

SUPPORT_FROM_S = (1 - DRIFT_MAX) * SUPPORT_S
RESTART_HOLD_S = (1 + DRIFT_MAX) * SUPPORT_S
"""After this time, all support that a node gave before a restart has expired."""

SYNCS_PER_RESPONSE = 3
"""A response waits for the sync that is running, and for its own. The third is a margin."""

RESPONSE_S_MAX = 30.0
"""Disks may have become fast since their last syncs, and only another attempt shows that."""

SENT_HEARTBEATS_MAX = 64
EPOCH_BITS = 32  # the generation is above these bits, so that epochs keep rising across restarts

ASSUMED_BYTES_PER_S = 800_000
"""An offer up to this rate needs no link test: the required minimum of 10 Mbit/s carries it with room to spare."""


LATE_S_MIN = 0.15
"""A shorter delay of a timer does not endanger any timeout."""

ROUND_TRIP_S = 0.3
"""Two intervals of heartbeats: within them each side has received one and has answered it."""

PATIENT_S_MAX = 1.0
"""How long one delay is made up for. Higher: a node that was paused takes part in elections later."""

OVERDUE_S_MAX = 5.0
"""A process that is always late still acts after this time."""


class LinkState(Enum):
    """What passes between this node and a peer, in both directions (node/cluster/peers/links.py)."""

    STEADY = "steady"
    HELD_DOWN = "held down"
    """Everything passes, but the link has failed recently."""
    WITHOUT_RAFT = "without raft"
    """Heartbeats and requests pass, Raft messages do not."""
    DOWN = "down"
    """Heartbeats or requests do not pass."""


@dataclass(slots=True)
class SupportFor:
    """The support that this node gives to a peer."""

    epoch: int
    generation: int = 0
    """The peer's process that is supported."""
    last_received: int = 0
    """Number of the newest heartbeat of this process."""
    last_received_in_session: int = 0  # the same, but 0 again whenever a Raft session begins or ends
    until: float = -inf
    withdrawn: dict[int, float] = field(default_factory=dict)
    """Earlier epochs whose support is still valid, and until when."""

    def withdraw(self, now: float) -> None:
        """Begins a new epoch. Support that was given in this one remains valid until it expires."""
        self.withdrawn = {epoch: until for epoch, until in self.withdrawn.items() if until > now}
        if self.until > now:
            self.withdrawn[self.epoch] = self.until
        self.epoch += 1


@dataclass(slots=True)
class SupportFrom:
    """The support that this node gets from a peer, as of the peer's newest heartbeat."""

    epoch: int = 0
    until: float = -inf


class DiskRoom(NamedTuple):
    """The bytes that commands which free no space may still use of a full disk. See replication/disk_admission.py."""

    for_reads: int
    for_deletes: int


UNKNOWN_ROOM = DiskRoom(2**63, 2**63)
"""Nothing is refused for a disk that has not been measured, or whose node has a release that does not report it."""


class LinkOffers:
    """The bandwidth that preferred leaders would need, as heartbeats report it (rebalance/link_trial.py).

    An *offer* is the bytes per second that a node sends as the leader of groups which a peer should lead.
    """

    def __init__(self) -> None:
        self.sent: dict[str, int] = {}
        self.received: dict[str, int] = {}
        self.is_proven = False
        """Whether this node's link has sufficed for its offers, since it started or was last found slow."""
        self.needs_test = False
        """Stays set when an offer drops, because a group's next leader takes a while to measure its reads."""
        self.peers_needing_test: set[str] = set()

    def receive(self, peer: str, heartbeat: Heartbeat) -> None:
        self.received[peer] = heartbeat.offered_bytes_per_s
        if not self.is_proven and sum(self.received.values()) > ASSUMED_BYTES_PER_S:
            self.needs_test = True
        if heartbeat.needs_link_test:
            self.peers_needing_test.add(peer)
        else:
            self.peers_needing_test.discard(peer)


class Patience:
    """Extends the timeouts that replace leaders after this process has been delayed (P13).

    A process that has not run has not read its sockets either, so the silence of its peers proves nothing yet. Leases
    do not depend on this. See docs/internals/consensus.md#cpu-starvation.

    >>> patience = Patience()
    >>> patience.record_delay(2.0, now=10.0)
    >>> patience.has_expired(9.0, now=10.5), patience.has_expired(9.0, now=11.0), patience.has_expired(5.0, now=10.5)
    (False, True, True)
    """

    def __init__(self) -> None:
        self._until = -inf

    def record_delay(self, late_s: float, now: float) -> None:
        """Records that a timer has fired `late_s` too late."""
        if late_s >= LATE_S_MIN:
            self._until = max(self._until, now + min(PATIENT_S_MAX, ROUND_TRIP_S + 2 * late_s))

    def has_expired(self, due_at: float, now: float) -> bool:
        """Whether to act on a timeout that ends at `due_at`."""
        return now >= due_at and (now >= self._until or now >= due_at + OVERDUE_S_MAX)


class Support:
    """The support that a node gives to its peers and gets from them. All times are of this node's clock.

    It also holds what else heartbeats report, about disks, links and backlogs. Other modules set this node's own
    fields, such as `is_disk_full`, and `receive_heartbeat` keeps the matching sets of peers, such as `full_disks`.
    """

    def __init__(self, generation: int, timeout_factor: float = 1.0) -> None:
        assert timeout_factor >= 1, "leaders rely on support for SUPPORT_S"
        self._generation = generation
        self.timeout_factor = timeout_factor
        """By how much the timeouts of Raft are longer on this node, because its peers are far away."""
        self.support_s = SUPPORT_S * timeout_factor
        self.broken_links: set[str] = set()
        """The peers whose links are DOWN or WITHOUT_RAFT."""
        self.unsteady_links: set[str] = set()
        """The peers whose links are broken or HELD_DOWN."""
        self._support_for: dict[str, SupportFor] = {}
        self._support_from: dict[str, SupportFrom] = {}
        self._heartbeats_sent_at: dict[str, dict[int, float]] = {}
        self._refusing_leadership: set[str] = set()
        self.backlog_until = -inf
        """Until when heartbeats say that Raft messages queue up on their way here (replication/inbox.py)."""
        self.peers_with_backlog: set[str] = set()
        self.has_write_queue = False
        """Whether writes queue up here, waiting for followers (replication/link_health.py)."""
        self.peers_with_write_queue: set[str] = set()
        self.link_offers = LinkOffers()
        self.writers_delayed_until = -inf
        """Until when this node counts as busy: it paces members that catch up (catch_up.py), and extends elections."""
        self.may_clock_stop = False
        """Whether this node runs with `reads = quorum`."""
        self._stoppable_clocks: set[str] = set()
        """The peers whose newest heartbeats say that their clocks may stop."""
        self.patience = Patience()
        self.catch_up_windows: defaultdict[str, CatchUpWindow] = defaultdict(CatchUpWindow)
        """The flow control for catching up, by peer. All replicas of this node share it."""
        self.is_disk_full = False
        """Whether the disk of this node has less free space than its reserve."""
        self.full_disks: set[str] = set()
        """The peers whose newest heartbeats say that their disks are full."""
        self.disk_room = UNKNOWN_ROOM
        """The space that is left on this node's disk while it is full."""
        self._disk_rooms: dict[str, DiskRoom] = {}
        self.is_disk_stalled = False
        """Whether the disk of this node stores nothing (replication/disk_health.py)."""
        self.stalled_disks: set[str] = set()
        """The peers whose newest heartbeats say so of their disks."""
        self.fallen_behind_until = -inf
        """Until when heartbeats say that the readiness probe has found this node behind (admin/catching_up.py)."""
        self.peers_fallen_behind: set[str] = set()
        """The peers whose newest heartbeats say so."""
        self.best_sync_s = 0.0
        """How fast this node's disk can sync, without the delays of a busy moment; 0 if that is unknown."""
        self.usual_sync_s = 0.0
        """How long a sync of this node takes; 0 if that is unknown."""
        self.usual_syncs_s: dict[str, float] = {}
        """How long a sync takes on each peer whose newest heartbeat reports it."""

    def make_heartbeat(self, peer: str, now: float) -> Heartbeat:
        """The next heartbeat for a peer. The caller adds what does not concern support."""
        sent_at = self._heartbeats_sent_at.setdefault(peer, {})
        number = next(reversed(sent_at), 0) + 1
        sent_at[number] = now
        if len(sent_at) > SENT_HEARTBEATS_MAX:
            del sent_at[next(iter(sent_at))]
        given = self._support_for_peer(peer)
        heartbeat = Heartbeat(
            generation=self._generation,
            number=number,
            last_received=given.last_received,
            last_received_generation=given.generation,
            support_epoch=given.epoch,
            disk_full=self.is_disk_full,
            disk_stalled=self.is_disk_stalled,
            fallen_behind=now < self.fallen_behind_until,
            usual_sync_us=ceil(self.usual_sync_s * 1e6),
            clock_may_stop=self.may_clock_stop,
            has_backlog=now < self.backlog_until,
            has_write_queue=self.has_write_queue,
            needs_link_test=self.link_offers.needs_test,
            offered_bytes_per_s=self.link_offers.sent.get(peer, 0),
        )
        if self.is_disk_full:
            heartbeat.disk_room_for_reads, heartbeat.disk_room_for_deletes = self.disk_room
        return heartbeat

    def receive_heartbeat(self, peer: str, heartbeat: Heartbeat, now: float) -> bool:
        """Extends the support for the peer. True if the peer has restarted: earlier support for it has ended then."""
        given = self._support_for_peer(peer)
        if heartbeat.generation < given.generation:
            return False
        is_restarted = heartbeat.generation > given.generation
        if is_restarted:
            given.withdrawn.clear()
            given.until = -inf
            given.generation, given.last_received = heartbeat.generation, 0
        self._record_support_from(peer, heartbeat)
        update_membership(self._stoppable_clocks, peer, is_in=heartbeat.clock_may_stop)
        update_membership(self.peers_fallen_behind, peer, is_in=heartbeat.fallen_behind)
        if peer in self.broken_links:  # the peer's leaders could not work with this node, and must be replaced
            return is_restarted
        if now >= given.until:
            given.withdraw(now)
        given.until = now + self.support_s
        if heartbeat.number > given.last_received:
            given.last_received = given.last_received_in_session = heartbeat.number
            update_membership(self._refusing_leadership, peer, is_in=heartbeat.refuses_leadership)
            update_membership(self.stalled_disks, peer, is_in=heartbeat.disk_stalled)
            if heartbeat.usual_sync_us:
                self.usual_syncs_s[peer] = heartbeat.usual_sync_us / 1e6
            else:
                self.usual_syncs_s.pop(peer, None)
            update_membership(self.peers_with_backlog, peer, is_in=heartbeat.has_backlog)
            update_membership(self.peers_with_write_queue, peer, is_in=heartbeat.has_write_queue)
            self.link_offers.receive(peer, heartbeat)
            update_membership(self.full_disks, peer, is_in=heartbeat.disk_full)
            if heartbeat.disk_full:
                reported = DiskRoom(heartbeat.disk_room_for_reads, heartbeat.disk_room_for_deletes)
                self._disk_rooms[peer] = reported if heartbeat.HasField("disk_room_for_reads") else UNKNOWN_ROOM
        return is_restarted

    def response_s(self, configuration: Configuration, own_id: str, needed: str) -> float:
        """How long the fastest quorum with this node, and the peer `needed`, takes to respond. 0 if no quorum can."""

        def sync_s(voter: str) -> float:
            if voter == own_id:
                return 0.0
            if voter in self.broken_links or voter in self.stalled_disks:
                return inf
            return self.usual_syncs_s.get(voter, self.usual_sync_s)

        # Negated, because `quorum_value` finds the largest value, and the shortest time is wanted.
        slowest_s = -configuration.quorum_value(lambda voter: -sync_s(voter)) if configuration.voters else inf
        if slowest_s == inf:
            return 0.0
        # A candidate may be waiting for this node's vote, which must not be overtaken by its own campaign.
        slowest_s = max(slowest_s, self.usual_sync_s, self.usual_syncs_s.get(needed, 0.0))
        return min(SYNCS_PER_RESPONSE * slowest_s, RESPONSE_S_MAX)

    def room_of(self, peer: str) -> DiskRoom:
        """What one of `full_disks` has reported last."""
        return self._disk_rooms.get(peer, UNKNOWN_ROOM)

    def set_link_state(self, peer: str, state: LinkState) -> None:
        update_membership(self.broken_links, peer, is_in=state in (LinkState.DOWN, LinkState.WITHOUT_RAFT))
        update_membership(self.unsteady_links, peer, is_in=state is not LinkState.STEADY)

    def withdraw(self, peer: str, now: float) -> None:
        """Begins a new epoch for the peer, because the session with it began or ended."""
        given = self._support_for_peer(peer)
        given.withdraw(now)
        given.last_received_in_session = 0

    def epoch_for(self, peer: str) -> int:
        return (self._support_for.get(peer) or self._support_for_peer(peer)).epoch

    def support_for_until(self, peer: str, epoch: int) -> float:
        """Until when this node supports the peer in this epoch; -inf if it does not."""
        given = self._support_for_peer(peer)
        return given.until if epoch == given.epoch else given.withdrawn.get(epoch, -inf)

    def support_from_until(self, peer: str, epoch: int) -> float:
        """Until when this node can rely on the peer's support in this epoch; -inf if it can't."""
        received = self._support_from.get(peer)
        return received.until if received is not None and received.epoch == epoch else -inf

    def is_alive(self, peer: str, now: float) -> bool:
        """Whether this node supports the peer: it has received a heartbeat recently, over a link that worked."""
        return now < self._support_for_peer(peer).until

    def is_connected(self, peer: str, now: float) -> bool:
        """Whether heartbeats arrive in both directions. At first, until the peer acknowledges one, in one direction."""
        received = self._support_from.get(peer)
        return self.is_alive(peer, now) and (received is None or received.until == -inf or now < received.until)

    def last_received_heartbeat(self, peer: str) -> int:
        """Number of the newest heartbeat that the peer has sent in this session; 0 if there is none."""
        return (self._support_for.get(peer) or self._support_for_peer(peer)).last_received_in_session

    def heartbeat_sent_at(self, peer: str, number: int) -> float | None:
        """When this node sent this heartbeat to the peer; None if that is too long ago."""
        return self._heartbeats_sent_at.get(peer, {}).get(number)

    def acknowledged_heartbeat_sent_at(self, peer: str, heartbeat: Heartbeat) -> float | None:
        """When this node sent the heartbeat that the peer's `heartbeat` acknowledges; None if unknown."""
        if heartbeat.last_received_generation != self._generation:
            return None
        return self.heartbeat_sent_at(peer, heartbeat.last_received)

    def refuses_leadership(self, peer: str) -> bool:
        """Whether the peer's newest heartbeat says that it should not become a leader."""
        return peer in self._refusing_leadership

    def does_any_peer_refuse_leadership(self, now: float) -> bool:
        return any(self.is_alive(peer, now) for peer in self._refusing_leadership)

    def are_clocks_trusted(self, peers: Iterable[str]) -> bool:
        """Whether neither this node nor one of the peers runs with `reads = quorum`."""
        return not self.may_clock_stop and (not self._stoppable_clocks or self._stoppable_clocks.isdisjoint(peers))

    def _support_for_peer(self, peer: str) -> SupportFor:
        given = self._support_for.get(peer)
        if given is None:
            given = self._support_for[peer] = SupportFor(self._generation << EPOCH_BITS)
        return given

    def _record_support_from(self, peer: str, heartbeat: Heartbeat) -> None:
        received = self._support_from.setdefault(peer, SupportFrom())
        if heartbeat.support_epoch < received.epoch:
            return
        until = -inf
        if heartbeat.last_received_generation == self._generation:
            until = self._heartbeats_sent_at.get(peer, {}).get(heartbeat.last_received, -inf) + SUPPORT_FROM_S
        if heartbeat.support_epoch > received.epoch:
            received.epoch, received.until = heartbeat.support_epoch, until
        else:
            received.until = max(received.until, until)


def update_membership(peers: set[str], peer: str, *, is_in: bool) -> None:
    """Adds a peer to a set, or removes it."""
    if is_in:
        peers.add(peer)
    else:
        peers.discard(peer)
