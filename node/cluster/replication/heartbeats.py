"""Heartbeats between nodes: one for each pair of nodes, on behalf of all groups.

A heartbeat renews the sender's support for the peer (node/state/raft/support.py). It also detects replicas that miss
something: it contains a digest of the positions of all groups that the sender leads and the receiver replicates. If the
receiver computes the same digest, it has everything that the sender had. If the digests differ twice in a row, the
receiver says so, and the sender probes its followers there. See docs/internals/consensus.md.
"""

from collections.abc import Callable, Iterable
from struct import Struct
from typing import Any

from xxhash import xxh3_64_intdigest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat

from ...state.raft.replica import Replica
from ...state.raft.support import Support

_POSITION = Struct(">IQQQ").pack  # group, term, last index, commit index


class Heartbeats:
    """Makes the heartbeats for the peers, and handles theirs."""

    def __init__(self, support: Support, replicas: Callable[[], Iterable[Replica[Any]]]) -> None:
        self._support = support
        self._replicas = replicas
        self._mismatches: dict[str, int] = {}
        """Consecutive heartbeats of each peer whose digest differed."""

    def group_members(self) -> set[str]:
        """The nodes with which this one shares a group, and this node itself."""
        members: set[str] = set()
        for replica in self._replicas():
            members.update(replica.configuration.replica_ids)
            if replica.leader is not None:  # it may be newer than the configuration
                members.add(replica.leader)
        return members

    def make_heartbeat(self, peer: str, now: float, *, refuses_leadership: bool) -> Heartbeat:
        heartbeat = self._support.make_heartbeat(peer, now)
        heartbeat.digest = digest_of(
            replica
            for replica in self._replicas()
            if replica.leader_state is not None
            and replica.can_become_leader(peer)
            and replica.has_current_commit_index(now)
        )
        heartbeat.digest_differs = self._mismatches.get(peer, 0) > 1
        heartbeat.refuses_leadership = refuses_leadership
        return heartbeat

    def receive(self, peer: str, heartbeat: Heartbeat, now: float) -> bool:
        """Renew the support for the peer, and compare the digests. Returns whether the peer has restarted."""
        is_restarted = self._support.receive_heartbeat(peer, heartbeat, now)
        if is_restarted:
            for replica in self._replicas():
                replica.peer_restarted(peer, now)
        self._compare_digests(peer, heartbeat)
        return is_restarted

    def _compare_digests(self, peer: str, heartbeat: Heartbeat) -> None:
        followers = [replica for replica in self._replicas() if replica.leader == peer and not replica.needs_snapshot]
        if digest_of(followers) != heartbeat.digest:
            self._mismatches[peer] = self._mismatches.get(peer, 0) + 1
            return
        self._mismatches[peer] = 0
        sent_at = self._support.acknowledged_heartbeat_sent_at(peer, heartbeat)
        if sent_at is not None:  # equal digests prove that the commit indexes were current at that time, or later
            for replica in followers:
                replica.staleness_bound.record(replica.commit_index, sent_at, replica.applied_index)


def digest_of(replicas: Iterable[Replica[Any]]) -> int:
    """A digest of the term, last index and commit index of each replica. It does not depend on their order."""
    digest = 0
    for replica in replicas:
        position = _POSITION(replica.group, replica.term, replica.log.last_index, replica.commit_index)
        digest ^= xxh3_64_intdigest(position)
    return digest
