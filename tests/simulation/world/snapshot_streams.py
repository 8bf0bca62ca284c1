"""Simulated snapshot streams. Chunks arrive late but in order, and the stream can break at any of them.

Each stream has its own connection, as in node/cluster/peers/grpc_snapshots.py. Flow control limits the chunks in
transit. A partition delays chunks until it heals or the keepalive closes the connection.
"""

import asyncio
from collections import deque
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from xxhash import xxh3_64_hexdigest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest
from ringhold.node.cluster.peers.transport import SessionEnded, SnapshotRefused

from .bandwidth import Flow
from .network import KEEPALIVE_S, Channel, Network

if TYPE_CHECKING:
    from .transport import SimulatedTransport

WINDOW_CHUNKS = 2
RETRY_S = 0.25
"""The interval between two checks whether a blocked direction is open again."""

NOTICE_S = (0.0, 0.3)
"""How long an end may take to notice that the connection is broken."""

StreamItem: TypeAlias = "bytes | SnapshotRefused | None"
"""An encoded chunk, a refusal, or None at the end of the stream."""


@dataclass(eq=False)
class SnapshotStream:
    """One request for a snapshot and its response. The network calls the private methods, outside of any process."""

    number: int
    network: Network
    source: "SimulatedTransport"
    target: "SimulatedTransport"
    request: SnapshotRequest
    is_severed: bool = False
    has_begun: bool = False
    """Whether the target has received anything."""
    _sending: "asyncio.Task[None] | None" = None
    _credit: int = WINDOW_CHUNKS
    _credited: asyncio.Event = field(default_factory=asyncio.Event)
    _arrival: float = 0.0
    _held: list[StreamItem] = field(default_factory=list)
    _held_until: float = 0.0
    _received: "deque[StreamItem | SessionEnded]" = field(default_factory=deque)
    _item_received: asyncio.Event = field(default_factory=asyncio.Event)

    def __post_init__(self) -> None:
        self._flow = Flow(self.network, self.source.machine, self.target.machine, lambda: not self.is_severed)

    def begin(self) -> None:
        """Send the request."""
        self.network.after(self.network.delay_s(), self.network.run_in, self.source.process, self._serve)

    async def next_chunk(self) -> SnapshotChunk | None:
        """The next chunk; None at the end. Raises SnapshotRefused, SessionEnded."""
        while not self._received:
            self._item_received.clear()
            await self._item_received.wait()
        parcel = self._received.popleft()
        if isinstance(parcel, Exception):
            raise parcel
        if parcel is None:
            return None
        self.network.after(self.network.delay_s(), self.network.run_in, self.source.process, self._add_credit)
        return SnapshotChunk.FromString(parcel)

    def sever(self, notice_s: tuple[float, float]) -> None:
        """Stop delivery. Each end notices within these bounds."""
        if self.is_severed:
            return
        self.is_severed = True
        network = self.network
        network.trace.record("network", f"snapshot stream {self.number} ends")
        ended = SessionEnded("the connection is broken")
        network.after(network.rng.uniform(*notice_s), network.run_in, self.target.process, self._deliver, ended)
        network.after(network.rng.uniform(*notice_s), network.run_in, self.source.process, self._stop_sending)

    def _serve(self) -> None:
        """Receive the request at the source."""
        if not self.is_severed:
            work = self._send()
            self._sending = self.source.supervisor.spawn(f"snapshot for {self.target.node_id}", work)

    async def _send(self) -> None:
        server = self.source.snapshot_server
        try:
            async with aclosing(server.serve_snapshot(self.target.node_id, self.request)) as chunks:
                async for chunk in chunks:
                    self._transmit(chunk.SerializeToString(deterministic=True))
                    await self._wait_for_credit()
            self._transmit(None)
        except SnapshotRefused as refusal:
            self._transmit(refusal)

    async def _wait_for_credit(self) -> None:
        self._credit -= 1
        while self._credit < 0:
            self._credited.clear()
            await self._credited.wait()

    def _add_credit(self) -> None:
        self._credit += 1
        self._credited.set()

    def _stop_sending(self) -> None:
        if self._sending is not None:
            self._sending.cancel()

    def _transmit(self, parcel: StreamItem) -> None:
        network = self.network
        what = f"{len(parcel)} bytes, {xxh3_64_hexdigest(parcel)}" if isinstance(parcel, bytes) else str(parcel)
        network.trace.record(self.source.machine, f"snapshot {self.number} to {self.target.machine}: {what}")
        if isinstance(parcel, bytes):
            network.trace.count("snapshot chunk")
            if network.chance(network.conditions.frame_loss):
                network.trace.count("snapshot cut off")
                self.sever(NOTICE_S)
        self._arrival = max(self._arrival, network.now + network.delay_s()) + network.conditions.chunk_s
        size = len(parcel) if isinstance(parcel, bytes) else 0
        network.at(self._arrival, self._flow.carry, size, partial(self._arrive, parcel))

    def _arrive(self, parcel: StreamItem) -> None:
        if self.is_severed:
            return
        if not self._held and not self._is_blocked():
            self.network.run_in(self.target.process, self._deliver, parcel)
            return
        if not self._held:
            self._held_until = self.network.now + self.network.rng.uniform(*KEEPALIVE_S)
            self.network.after(RETRY_S, self._retry_held)
        self._held.append(parcel)

    def _retry_held(self) -> None:
        """Deliver the held chunks if the direction is open again, or give up after the keepalive timeout."""
        if self.is_severed:
            return
        if self._is_blocked():
            if self.network.now >= self._held_until:
                self.network.trace.count("snapshot cut off")
                self.sever(NOTICE_S)
            else:
                self.network.after(RETRY_S, self._retry_held)
            return
        held, self._held = self._held, []
        for parcel in held:
            self.network.run_in(self.target.process, self._deliver, parcel)

    def _is_blocked(self) -> bool:
        ends = (self.source.machine, self.target.machine)
        return any(self.network.is_blocked(*way, Channel.REQUESTS) for way in (ends, ends[::-1]))

    def _deliver(self, parcel: "StreamItem | SessionEnded") -> None:
        self._received.append(parcel)
        self.has_begun = True
        self._item_received.set()
