"""Keeps leaderships from a node that has just started, until it has shown the bandwidth for their load (P6).

Heartbeats tell the node what its groups' present leaders send. It sends as much in padding, and only then asks for the
groups. See docs/internals/consensus.md#leaders-with-slow-links.
"""

from math import inf

from ringhold.ring.topology import NodeState

from ...cluster.peers.bandwidth import can_send
from ...cluster.peers.exchange import Exchange
from ...cluster.replication.link_health import BACKOFF_S_MIN
from ...cluster.replication.replication import Replication
from ...cluster.snapshots.installation import InstallCounts
from ...context import NodeContext
from ...state.raft.support import ASSUMED_BYTES_PER_S

INTERVAL_S = 2.0
"""The interval between two samples of the traffic, and between two tests."""

HEADROOM = 1.25
"""The test demands this multiple of the offered rate. A link that is just sufficient never works off a queue."""

SETTLED_ROUNDS_MIN = 3
"""The rounds before a test. A new node changes other leaders too, whose offers lack reads for a whole interval."""

FAILURES_MAX = 3
"""The link is reported as slow after this many tests, because a busy CPU can fail one too."""


class LinkTrial:
    """Tells other nodes the rate that leading their groups needs (the *offers*), and tests this node's own link."""

    def __init__(
        self, *, context: NodeContext, replication: Replication, exchange: Exchange, installs: InstallCounts
    ) -> None:
        self._context = context
        self._node_id = context.settings.node.id
        self._replicas = replication.replica_set.replicas
        self._transfers = replication.transfers
        self._support = replication.support
        self._exchange = exchange
        self._installs = installs
        self._read_bytes = replication.groups.read_bytes
        self._offers = replication.support.link_offers
        self._settled_rounds = self._failures = 0
        self._retry_at = -inf

    async def run(self) -> None:
        clock, offers = self._context.clock, self._offers
        while True:
            self._transfers.traffic.sample(self._replicas.values(), self._read_bytes, clock.now())
            self._transfers.update_offers()
            await clock.sleep(INTERVAL_S)
            if self._transfers.link_health.is_slow:
                offers.is_proven = False
            elif not offers.is_proven and self._has_settled(clock.now()):
                self._settled_rounds += 1
                if self._settled_rounds >= SETTLED_ROUNDS_MIN and clock.now() >= self._retry_at:
                    await self._test()

    def _has_settled(self, now: float) -> bool:
        """Whether peers make offers, and neither snapshots nor missed entries occupy the link."""
        own = self._context.topology_store.topology.node(self._node_id)
        if own is None or own.state is NodeState.JOINING or self._installs.running:
            return False
        return bool(self._offers.received) and now >= self._support.backlog_until

    async def _test(self) -> None:
        support, offers, now = self._support, self._offers, self._context.clock.now()
        peers = [peer for peer in offers.received if support.is_alive(peer, now)]
        offered = sum(offers.received[peer] for peer in peers)
        needed = HEADROOM * offered
        if offered <= ASSUMED_BYTES_PER_S or await can_send(self._exchange, peers, needed, support.timeout_factor):
            offers.is_proven, offers.needs_test = True, False
            self._failures = 0
            return
        self._failures += 1
        if self._failures < FAILURES_MAX:
            return
        now = self._context.clock.now()
        if support.does_any_peer_refuse_leadership(now):
            # If this node refused too, a leader that stops or whose disk fails might find no successor.
            self._retry_at = now + BACKOFF_S_MIN
        else:
            self._transfers.link_health.fail_test()
