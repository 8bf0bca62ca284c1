"""Nodes that are slow but alive: requests wait in a queue, while heartbeats, Raft and pings are on time."""

import asyncio
from collections import Counter

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.node.cluster.peers.exchange import Respond

from .machines import Machine

PROMPT = frozenset({"Check", "Topology", "describe"})


class SlowNode:
    """Delays the requests of clients and peers until it recovers or exits. `received` counts them by kind."""

    def __init__(self, machine: Machine, delay_s: float) -> None:
        self.received = Counter[str]()
        self._delay_s = delay_s
        self._server = machine.environment.client_network.servers[machine.grpc_address]
        self._handle_now = self._server.handle
        self._server.handle = self._handle
        self._exchange = machine.node.gateway.router._forwarder._exchange
        self._peer_service = self._exchange._server
        self._packed_server = self._exchange._packed_server
        self._exchange.start(self)

    async def recover(self) -> None:
        """Serves new requests at once, and waits until the delayed ones have started."""
        self._server.handle = self._handle_now
        self._exchange.start(self._peer_service, self._packed_server)
        await asyncio.sleep(self._delay_s)

    def _delay_of(self, kind: str) -> float:
        self.received[kind] += 1
        return 0.0 if kind in PROMPT else self._delay_s

    async def _handle(self, route: str, body: bytes) -> bytes:
        await asyncio.sleep(self._delay_of(route.partition(" ")[0]))
        return await self._handle_now(route, body)

    def serve(self, request: Request, respond: Respond) -> None:
        delay_s = self._delay_of(request.WhichOneof("body"))
        asyncio.get_running_loop().call_later(delay_s, self._peer_service.serve, request, respond)
