"""Decides when this node transfers leaderships, and to which node.

A leadership returns to the preferred leader of the group when that is able to lead, and its link is steady. A node
refuses leadership while it is stopping, its link is slow, or its disk is full, stuck or slow: it hands its groups over,
and its heartbeats tell the other nodes not to transfer any to it. See docs/internals/consensus.md.
"""

from collections import Counter, deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple, TypeVar

from ringhold.ring.topology import NodeState, Topology

from ...state.raft.replica import Replica
from ...state.raft.states import Ready
from ...state.raft.support import Support
from .link_health import LinkHealth

DISK_FULL = "disk full"
SYNC_STUCK = "sync stuck"
DISK_SLOW = "disk slow"
DISK_STALLED = "disk stalled"
LINK_SLOW = "link slow"
DRAINING = "draining"
BLOCKERS = (DISK_FULL, DRAINING, SYNC_STUCK, DISK_SLOW, DISK_STALLED, LINK_SLOW)
"""The reasons to refuse leadership, as the cluster status and the metrics show them."""

TRANSFERS_PER_TICK_MAX = 4
"""Limits the number of groups whose writes wait for a new leader at the same time."""

TRANSFER_RETRY_S = 2.0
"""The pause after a transfer that failed."""

LEADERSHIP_S_MIN = 1.0
"""A new leader keeps the group for at least this time, so that leaderships do not move back and forth."""

CONGESTED_S = 1.0
"""A node is congested if a command has waited this long."""

Pending = TypeVar("Pending")

TRAFFIC_SAMPLES_MAX = 6
"""A group's traffic is the peak over this many samples. With fewer, a pause between two batches looks idle."""


class TrafficSample(NamedTuple):
    taken_at: float
    written_bytes: int
    read_bytes: int


class Traffic:
    """Measures the recent bytes per second of each replica, which its leader's link must carry. Queries don't count."""

    def __init__(self) -> None:
        self._samples: dict[Replica[Any], deque[TrafficSample]] = {}

    def sample(self, replicas: Iterable[Replica[Any]], read_bytes: Mapping[int, int], now: float) -> None:
        self._samples = {each: self._samples.get(each) or deque(maxlen=TRAFFIC_SAMPLES_MAX) for each in replicas}
        for replica, samples in self._samples.items():
            samples.append(TrafficSample(now, replica.log.appended_bytes, read_bytes.get(replica.group, 0)))

    def write_rate(self, replica: Replica[Any]) -> float:
        return self._peak(replica, write_weight=1, read_weight=0)

    def _leader_rate(self, replica: Replica[Any]) -> float:
        """The bytes per second that a leader sends: each write to the other voters, and each read to a client."""
        return self._peak(replica, write_weight=len(replica.configuration.voters) - 1, read_weight=1)

    def offers(self, preferred_leaders: Mapping[int, str]) -> dict[str, int]:
        """What this node sends for the groups that others should lead, by their preferred leader."""
        offers: Counter[str] = Counter()
        for replica in self._samples:
            preferred = preferred_leaders.get(replica.group, replica.node_id)
            if preferred != replica.node_id and replica.is_leader:
                offers[preferred] += round(self._leader_rate(replica))
        return offers

    def _peak(self, replica: Replica[Any], *, write_weight: int, read_weight: int) -> float:
        peak = 0.0
        for earlier, later in pairwise(self._samples.get(replica, ())):
            size = write_weight * (later.written_bytes - earlier.written_bytes)
            size += read_weight * (later.read_bytes - earlier.read_bytes)
            if later.taken_at > earlier.taken_at:
                peak = max(peak, size / (later.taken_at - earlier.taken_at))
        return peak


class LeaderTransfers:
    """Starts the leadership transfers of this node's groups."""

    def __init__(self, node_id: str, support: Support) -> None:
        self.preferred_leaders: Mapping[int, str] = {}
        self.are_all_disks_slow = False
        """Whether a stuck sync is no reason to leave, because the next leader would wait as long (P13)."""
        self.is_congested = False
        self.link_health = LinkHealth(support)
        self.traffic = Traffic()
        self._successors: Mapping[int, Sequence[str]] = {}
        """The targets of each group while this node is being decommissioned."""
        self._node_id = node_id
        self._support = support
        self.leaderships_gained = 0
        self._blockers: dict[str, None] = {}
        self._not_before: dict[int, float] = {}  # by group, the earliest time for the next transfer

    def adopt(self, topology: Topology) -> None:
        self.preferred_leaders = topology.preferred_leaders
        self.update_offers()
        own = topology.node(self._node_id)
        is_leaving = own is not None and own.state is NodeState.LEAVING
        self._successors = {group: topology.targets_of(group) for group in topology.groups} if is_leaving else {}

    def update_offers(self) -> None:
        self._support.link_offers.sent = self.traffic.offers(self.preferred_leaders)

    @property
    def refuses_leadership(self) -> bool:
        return bool(self._blockers)

    def set_leadership_blocker(self, reason: str, is_on: bool) -> None:
        if is_on:
            self._blockers[reason] = None
        else:
            self._blockers.pop(reason, None)

    def leadership_gained(self, group: int, now: float) -> None:
        """Note that a replica of this node has become leader."""
        self.leaderships_gained += 1
        self.link_health.leadership_gained(now)
        self._not_before[group] = now + LEADERSHIP_S_MIN

    @property
    def leadership_blockers(self) -> Sequence[str]:
        """The reasons why this node refuses leadership. Empty if it accepts."""
        return tuple(self._blockers)

    def start_due_transfers(
        self, replicas: Iterable[Replica[Pending]], now: float
    ) -> list[tuple[Replica[Pending], Ready[Pending] | None]]:
        """Start the transfers that are due. Returns their replicas, and what the caller must carry out for each."""
        started: list[tuple[Replica[Pending], Ready[Pending] | None]] = []
        for replica in replicas:
            if len(started) == TRANSFERS_PER_TICK_MAX:
                break
            target = None if replica.leader_state is None else self._due_target(replica, now)
            if target is not None:
                self._not_before[replica.group] = now + TRANSFER_RETRY_S
                started.append((replica, replica.transfer_leadership(target, now)))
        return started

    def transfer_to_best_target(self, replica: Replica[Pending], now: float) -> Ready[Pending] | None:
        """Transfer the leadership of a group to the best target, if there is one and no transfer is in progress."""
        target = None if replica.is_transferring_leadership else self._best_target(replica, now)
        if target is None:
            return None
        self._not_before[replica.group] = now + TRANSFER_RETRY_S
        return replica.transfer_leadership(target, now)

    def has_transfer_target(self, replica: Replica[Any], now: float) -> bool:
        """Whether another node could take over the leadership now."""
        return any(self._is_transfer_target(replica, node, now) for node in replica.configuration.voting_nodes)

    def has_accepting_voter(self, replica: Replica[Any], now: float) -> bool:
        """Whether another voter is alive and accepts leadership, even if it still has to catch up."""
        return any(self._accepts_leadership(node, now) for node in replica.configuration.voting_nodes)

    def _accepts_leadership(self, node: str, now: float) -> bool:
        return self._is_connected(node, now) and not self._support.refuses_leadership(node)

    def _is_connected(self, node: str, now: float) -> bool:
        return node != self._node_id and self._support.is_alive(node, now) and node not in self._support.broken_links

    def _due_target(self, replica: Replica[Any], now: float) -> str | None:
        """The node to which a leader should transfer its leadership now, if any."""
        is_excused = self.are_all_disks_slow and self._blockers.keys() == {SYNC_STUCK}
        is_removed = self._node_id in replica.configuration.leaving_nodes
        must_leave = (bool(self._blockers) and not is_excused) or not replica.is_healthy or is_removed
        preferred = self.preferred_leaders.get(replica.group, self._node_id)
        if (preferred == self._node_id and not must_leave) or replica.is_transferring_leadership:
            return None
        if replica.is_healthy and not replica.has_applied_current_term:
            return None
        if must_leave:
            if self._not_before.get(replica.group, 0.0) > now + LEADERSHIP_S_MIN:  # a transfer has just been tried
                return None
            return self._best_target(replica, now)
        if self._not_before.get(replica.group, 0.0) > now:
            return None
        if self.is_congested and (successors := self._successors.get(replica.group)):
            # The preferred leader may need a snapshot from this node, which would wait for the writers forever.
            return next((node for node in successors if self._is_transfer_target(replica, node, now)), None)
        is_ready = self._is_responsive(replica, preferred, now) and self._is_transfer_target(replica, preferred, now)
        return preferred if is_ready else None

    def _is_responsive(self, replica: Replica[Any], node: str, now: float) -> bool:
        """Whether a node would commit promptly as leader. A backlog in any of its groups delays all of them (P6)."""
        offers = self._support.link_offers
        if node in offers.peers_needing_test:
            return False
        if offers.sent.get(node) and not replica.is_in_step(node, now):  # it has yet to answer a heartbeat
            return False
        return node not in self._support.unsteady_links and node not in self._support.peers_with_backlog

    def _best_target(self, replica: Replica[Any], now: float) -> str | None:
        """The target with the longest log, if possible a responsive one. If several are equal, the preferred one."""
        targets = [node for node in replica.configuration.voting_nodes if self._is_transfer_target(replica, node, now)]
        if not targets and not replica.is_healthy:
            targets = self._unwilling_targets(replica, now)
        targets = [node for node in targets if self._is_responsive(replica, node, now)] or targets
        preferred = self.preferred_leaders.get(replica.group)
        return max(targets, key=lambda node: (replica.match_index(node), node == preferred), default=None)

    def _unwilling_targets(self, replica: Replica[Any], now: float) -> list[str]:
        """The voters that could lead, if all of them refuse to. A slow leader is better than one without rows."""
        storing = [node for node in replica.configuration.voting_nodes if node not in self._support.stalled_disks]
        able = [node for node in storing if self._is_connected(node, now) and replica.can_become_leader(node)]
        if not all(map(self._support.refuses_leadership, able)):
            return []  # a willing one is catching up
        return [node for node in able if replica.match_index(node) >= replica.commit_index]

    def _is_transfer_target(self, replica: Replica[Any], node: str, now: float) -> bool:
        """Whether a voter is alive, accepts leadership, and has all committed entries (Ongaro, section 3.10)."""
        return (
            replica.is_leader
            and node in replica.configuration.voting_nodes
            and (node not in replica.configuration.leaving_nodes or not replica.is_healthy)
            and self._accepts_leadership(node, now)
            and replica.can_become_leader(node)
            and replica.match_index(node) >= replica.commit_index
        )
