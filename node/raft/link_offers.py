"""What heartbeats say about the bandwidth that preferred leaders would need (rebalance/link_trial.py)."""

from ...api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat

ASSUMED_BYTES_PER_S = 800_000
"""The required minimum of 10 Mbit/s carries this with room to spare, so it needs no test."""


class LinkOffers:
    """An *offer* is the bytes per second that a node sends as the leader of groups which a peer should lead."""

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
