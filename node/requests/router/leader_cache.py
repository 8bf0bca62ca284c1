"""Caches the leader of each group. A wrong entry costs one redirect.

If the leader is unknown, the router tries the replicas in turn: one of them is the leader, or knows it.
"""

from collections.abc import Callable
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from ringhold.ring.topology import NodeState, Topology

from ...state.raft.support import DRIFT_MAX

LOG_TIME_EXTRAPOLATION_S_MAX = 12 * 3600.0
"""An older log time is not extrapolated further: each change of an idle leader puts the estimate further ahead."""

IsReachable: TypeAlias = Callable[[str], bool]
"""Whether a node can answer a request: it is this node, or it is connected and sent a heartbeat recently."""


class CachedLeader(msgspec.Struct, frozen=True):
    """The leader of a group in `term`, and its last known log time (0 means unknown) with the time of its receipt.

    `learned_at` is when this node last learned of the leader. If it is None, `leader` is only a guess: the replica that
    the next request goes to. Users are never told that a guess is the leader.
    """

    leader: str
    term: int = 0
    log_time_ms: int = 0
    received_at: float = 0.0
    learned_at: float | None = None

    def log_time_at(self, now: float) -> int:
        """Estimate the group's log time at `now`, assuming that it had a leader all the time; 0 if it is unknown.

        The estimate is used as an anchor. An anchor that is too old is useless, because the outcome of the mutation
        could not be determined later. An anchor that is ahead of the log time works. If it is too far ahead, the
        leader rejects it and names its log time.

        >>> CachedLeader("a", 1, 5_000, received_at=10.0).log_time_at(21.0)
        15000
        """
        if not self.log_time_ms:
            return 0
        elapsed_s = min(now - self.received_at, LOG_TIME_EXTRAPOLATION_S_MAX)
        return self.log_time_ms + int(elapsed_s * 1000 / (1 + DRIFT_MAX))


class LeaderCache:
    """Maps each group to its leader, as learned from the topology, replies, redirects, and the replicas of this node.

    An update is accepted if its term is not older than the cached one (Raft, figure 2: terms only increase).
    """

    def __init__(self) -> None:
        self._leaders: dict[int, CachedLeader] = {}
        self._replicas: dict[int, tuple[str, ...]] = {}
        self._last_picked: dict[int, str] = {}
        self._relays: dict[str, str] = {}
        """For each leader that this node can't reach: a node that has named it, and so follows and reaches it."""
        self.assignments: dict[range, dict[str, list[int]]] = {}
        """The results of `by_leader` (scatter.py) for all partitions. Any news of another leader clears them."""

    def relay_to(self, leader: str) -> str | None:
        """A node that may reach a leader that this node can't reach. None if none is known."""
        return self._relays.get(leader)

    def record_relay(self, leader: str | None, named_by: str, is_reachable: IsReachable) -> None:
        """Remember which node has named a leader, if this node can't reach the leader."""
        if leader is not None and not is_reachable(leader):
            self._relays[leader] = named_by

    def update_topology(self, topology: Topology) -> None:
        """Store which nodes have replicas. Groups without a known leader get their preferred leader.

        A moving group's previous nodes are included: one of them leads until a new replica has caught up.
        """
        self.assignments.clear()
        moving = dict(topology.moving)
        self._replicas = {
            group: tuple(dict.fromkeys((*moving.get(group, ()), *topology.targets_of(group))))
            for group in topology.groups
        }
        known = {node.id for node in topology.nodes if node.state is not NodeState.REMOVED}
        for group, replicas in self._replicas.items():
            cached = self._leaders.get(group)
            if cached is None or cached.leader not in known:
                self._leaders[group] = CachedLeader(replicas[0])

    def replicas(self, group: int) -> tuple[str, ...]:
        """The nodes that have or may have a replica of the group, the preferred or previous leader first."""
        return self._replicas[group]

    def leader(self, group: int) -> str:
        return self._leaders[group].leader

    def get(self, group: int) -> CachedLeader:
        return self._leaders[group]

    def record_reply(self, group: int, leader: str, term: int, log_time_ms: int, now: float) -> None:
        """Record a reply of the leader. Its log time replaces the cached one, even if that was higher."""
        cached = self._leaders[group]
        if term >= cached.term:
            self._leaders[group] = CachedLeader(leader, term, log_time_ms, now, now)
            if leader != cached.leader:
                self.assignments.clear()

    def follow_redirect(self, group: int, leader: str | None, term: int, now: float | None = None) -> bool:
        """Record the leader that a follower has named. Returns False if it named none, or in an older term.

        Without `now` the leader is only a guess, because it may not be the leader of this term.
        """
        cached = self._leaders[group]
        if leader is None or term < cached.term:
            return False
        self._leaders[group] = replace(cached, leader=leader, term=term, learned_at=now)
        self.assignments.clear()
        return True

    def update_from_replica(self, group: int, leader: str | None, term: int, now: float) -> None:
        """Record the leader that the replica on this node knows in `term`.

        None if it knows none. Then the cached leader becomes a guess: it was deposed, or can't be reached.
        """
        self.assignments.clear()
        cached = self._leaders.get(group)
        if cached is None:
            if leader is not None:
                self._leaders[group] = CachedLeader(leader, term, learned_at=now)
        elif leader is not None:
            self.follow_redirect(group, leader, term, now)
        elif term >= cached.term:
            self._leaders[group] = replace(cached, learned_at=None)

    def mark_unreachable(self, group: int, node: str, is_reachable: IsReachable) -> None:
        """After a failed attempt at `node`, select the next replica, preferably a reachable one.

        The rotation continues after the replica that was selected last, not after `node`. Otherwise two replicas that
        name each other as the leader could keep the third from being tried. Does nothing if the cached leader has
        changed meanwhile.
        """
        self.assignments.clear()
        self._relays.pop(node, None)
        cached, replicas = self._leaders[group], self._replicas[group]
        last = self._last_picked.get(group, cached.leader)
        at = replicas.index(last) + 1 if last in replicas else 0
        others = [other for other in replicas[at:] + replicas[:at] if other != node]
        if cached.leader == node and others:
            chosen = next(filter(is_reachable, others), others[0])
            self._last_picked[group] = chosen
            self._leaders[group] = replace(cached, leader=chosen, learned_at=None)
