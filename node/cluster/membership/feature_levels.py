"""Asks nodes which feature level they support, and pins them to a level before the cluster relies on their answer.

An answer alone proves nothing: a moment later the node may restart with an older release. A pinned node has raised the
format of its data directory, which older releases refuse to open. Both requests use HTTP, because a node that waits for
its admission has no other connection. See docs/internals/cluster.md, "Feature levels".
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Annotated, TypeAlias

from msgspec import Meta

from ringhold.gossip.core.wire import WireError, decode, encode
from ringhold.gossip.ports import GossipRequestFailed, GossipTransport
from ringhold.ring.node import NodeDescriptor, NodeId
from ringhold.ring.topology import FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN

from .formation import FORMATION_ROUTE, FormationState

PIN_ROUTE = "pin-level"
REQUEST_TIMEOUT_S = 2.0
"""The timeout of both requests. A node syncs a file before it answers a pin."""

PinLevel: TypeAlias = Callable[[int], Awaitable[None]]
"""Makes this node's data directory unusable for releases that lack a feature level. Durable on return."""


@dataclass(frozen=True, slots=True)
class PinRequest:
    """The body of a request on PIN_ROUTE. A node that is pinned answers with the same body."""

    node_id: NodeId
    level: Annotated[int, Meta(ge=1, le=FEATURE_LEVEL_MAX)]


class FeatureLevels:
    """Sends and answers the requests about feature levels. `level_max` is the highest that this node supports."""

    def __init__(self, *, node_id: str, level_max: int, pin_level: PinLevel, transport: GossipTransport) -> None:
        self._node_id = node_id
        self._level_max = level_max
        self._pin_level = pin_level
        self._transport = transport

    async def supported(self, nodes: Sequence[NodeDescriptor]) -> dict[str, int]:
        """The highest level of each node that answers, by node id."""
        levels = await asyncio.gather(*map(self._ask, nodes))
        return {node.id: level for node, level in zip(nodes, levels, strict=True) if level is not None}

    async def pin(self, nodes: Sequence[NodeDescriptor], level: int) -> set[str]:
        """Pin the nodes to a level. Returns the ids of those that have confirmed it; others may be pinned, too."""
        confirmed = await asyncio.gather(*(self._pin(node, level) for node in nodes))
        return {node.id for node, is_pinned in zip(nodes, confirmed, strict=True) if is_pinned}

    async def handle_pin_request(self, body: bytes) -> bytes:
        """The answer to a request on PIN_ROUTE. Raises WireError if this node is not meant, or lacks the level."""
        pin = decode(body, PinRequest)
        if pin.node_id != self._node_id:
            raise WireError("the request is for another node")
        if not FEATURE_LEVEL_MIN <= pin.level <= self._level_max:  # so the leader of an old cluster does not admit it
            raise WireError(
                f"this node supports feature levels {FEATURE_LEVEL_MIN} to {self._level_max}, not {pin.level}"
            )
        await self._pin_level(pin.level)
        return encode(pin)

    async def _ask(self, node: NodeDescriptor) -> int | None:
        if node.id == self._node_id:
            return self._level_max
        try:
            answer = await self._transport.request(node.http_address, FORMATION_ROUTE, b"", REQUEST_TIMEOUT_S)
            state = decode(answer, FormationState)
        except GossipRequestFailed, WireError:
            return None
        return state.feature_level_max if state.node.id == node.id else None

    async def _pin(self, node: NodeDescriptor, level: int) -> bool:
        body = encode(PinRequest(node.id, level))
        try:
            if node.id == self._node_id:
                return await self.handle_pin_request(body) == body
            return await self._transport.request(node.http_address, PIN_ROUTE, body, REQUEST_TIMEOUT_S) == body
        except GossipRequestFailed, WireError:
            return False
