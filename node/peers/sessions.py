"""The sessions of this node with its peers: requests and Raft messages over one transport."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from .exchange import Exchange, RequestServer
from .links import Links
from .raft_exchange import HeartbeatRider, RaftExchange, RaftReceiver
from .transport import PeerAddress, PeerHandlers, SnapshotServer, Transport

FLUSH_S_MAX = 1.0
"""How long a stop waits for unsent messages. A higher value delays the stop if a peer hangs."""


class PeerSessions:
    """Starts and stops the transport together with both exchanges."""

    def __init__(self, *, transport: Transport, requests: Exchange, raft: RaftExchange, links: Links) -> None:
        self.transport = transport
        self.requests = requests
        self.raft = raft
        self._links = links

    def start(
        self,
        *,
        server: RequestServer,
        groups: RaftReceiver,
        snapshots: SnapshotServer,
        riders: Sequence[HeartbeatRider] = (),
    ) -> None:
        """Pass the requests of peers to `server`, their Raft messages to `groups`, and fetches to `snapshots`."""
        self.requests.start(server)
        self.raft.start(groups, riders)
        self.transport.start(PeerHandlers(self.requests, self.raft, snapshots))

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        """Connect to exactly these nodes, given by their ids."""
        self._links.set_peers(addresses)
        self.transport.set_peers(addresses)

    async def watch_links(self) -> None:
        """Check the links until cancelled."""
        await self._links.run(on_down=self.requests.give_up_requests)

    def is_connected(self, peer_id: str) -> bool:
        """Whether both a request session and a Raft session with the peer are open."""
        return self.requests.is_connected(peer_id) and self.raft.is_connected(peer_id)

    async def stop(self) -> None:
        """End all sessions, after unsent messages were sent or `FLUSH_S_MAX` has passed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(FLUSH_S_MAX):
                await self.requests.queues.wait_until_flushed()
                await self.raft.queues.wait_until_flushed()
        await self.transport.stop()
        for request_queue in self.requests.queues.all():
            self.requests.session_ended(request_queue.session)
        for raft_queue in self.raft.queues.all():
            self.raft.session_ended(raft_queue.session)
