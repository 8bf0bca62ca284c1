"""The sessions of this node with its peers: requests and Raft messages over one transport."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from ...context import NodeContext
from .exchange import Exchange, ExchangeConfig, RequestServer
from .links import LinkChanged, Links
from .packed_calls import PackedServer
from .raft_exchange import HeartbeatRider, RaftExchange, RaftExchangeConfig, RaftReceiver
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
        packed_server: PackedServer | None = None,
    ) -> None:
        """Pass the requests of peers to `server`, their Raft messages to `groups`, and fetches to `snapshots`."""
        self.requests.start(server, packed_server)
        self.raft.start(groups, riders)
        self.transport.start(PeerHandlers(self.requests, self.raft, snapshots))

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        """Connect to exactly these nodes, given by their ids."""
        self._links.set_peers(addresses)
        self.transport.set_peers(addresses)

    async def watch_links(self) -> None:
        await self._links.run(on_down=self.requests.give_up_requests)

    def is_connected(self, peer_id: str) -> bool:
        """Whether both a request session and a Raft session with the peer are open."""
        return self.requests.is_connected(peer_id) and self.raft.is_connected(peer_id)

    async def stop(self) -> None:
        """End all sessions, after unsent messages were sent or `FLUSH_S_MAX` has passed."""
        self.requests.flush()
        with suppress(TimeoutError):
            async with asyncio.timeout(FLUSH_S_MAX):
                await self.requests.queues.wait_until_flushed()
                await self.raft.queues.wait_until_flushed()
        await self.transport.stop()
        for request_queue in self.requests.queues.all():
            self.requests.session_ended(request_queue.session)
        for raft_queue in self.raft.queues.all():
            self.raft.session_ended(raft_queue.session)


def peer_sessions(context: NodeContext, transport: Transport, publish: Callable[[LinkChanged], None]) -> PeerSessions:
    """Build the links and both exchanges over a transport. They begin when `start` says who handles what arrives."""
    supervisor, memory = context.supervisor, context.settings.memory
    links = Links(clock=context.clock, publish=publish, timeout_factor=context.settings.timeout_factor)
    raft_queues = RaftExchangeConfig(unsent_bytes_max=memory.unsent_raft_bytes)
    raft = RaftExchange(heartbeat_transport=transport, links=links, supervisor=supervisor, config=raft_queues)
    reply_queues = ExchangeConfig(unsent_reply_bytes_max=memory.unsent_reply_bytes)
    requests = Exchange(links=links, supervisor=supervisor, config=reply_queues)
    return PeerSessions(transport=transport, requests=requests, raft=raft, links=links)
