"""The simulated `Transport` between nodes. Frames are serialised, arrive in order, and may be late or lost.

A lost frame ends its session. A partition delays frames, as TCP does, until it heals or the keepalive closes the
session. Dialling, checking the hello and redialling follow node/cluster/peers/network_transport.py. Requests and Raft
messages have separate, independent sessions. Heartbeats have no session: each may be lost, delayed, reordered or
duplicated, as their contract allows.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from typing import Any, TypeAlias

from xxhash import xxh3_64_hexdigest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, Hello, RaftFrame, SnapshotRequest
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.incarnations import Incarnations, ProcessIncarnation
from ringhold.node.cluster.peers.transport import (
    Chunks,
    PeerAddress,
    PeerHandlers,
    RaftHandler,
    SessionEnded,
    SessionHandler,
    SnapshotServer,
    Unreachable,
)

from .bandwidth import Flow
from .loop import Process
from .network import KEEPALIVE_S, Channel, Network
from .snapshot_streams import SnapshotStream

REDIAL_S_MIN = 0.05
REDIAL_S_MAX = 1.0
HELLO_TIMEOUT_S = 2.0
NOTICE_S_MAX = 0.3
"""How long an end of a broken session may take to notice it."""


class PeerNetwork:
    """All connections between nodes, and the transports that listen."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.listening: dict[str, SimulatedTransport] = {}
        self.connections: dict[int, Connection] = {}
        self.streams: dict[int, SnapshotStream] = {}
        self.on_raft_frame: Callable[[SimulatedTransport, str, RaftFrame], None] = lambda sender, peer_id, frame: None
        """Called with each Raft frame that a node sends."""
        self._links_made = 0
        self._streams_made = 0
        network.on_blocked(self._block_changed)

    def connect(self, dialler: "SimulatedTransport", acceptor: "SimulatedTransport", channel: Channel) -> "Connection":
        self._links_made += 1
        connection = Connection(self._links_made, self, channel)
        connection.ends = (Session(connection, dialler, acceptor), Session(connection, acceptor, dialler))
        self.connections[connection.number] = connection
        return connection

    def process_exited(self, process: Process, *, silently: bool) -> None:
        """Close the connections of a process: at once or, if `silently`, when the peers' keepalive expires."""
        for connection in list(self.connections.values()):
            if any(end.transport.process is process for end in connection.ends):
                notice_s = KEEPALIVE_S if silently else (0.0, 0.05)
                connection.sever(notice_s)
        for number, stream in list(self.streams.items()):
            if stream.source.process is process or stream.target.process is process:
                del self.streams[number]
                stream.sever(KEEPALIVE_S if silently else (0.0, 0.05))

    def open_stream(
        self, target: "SimulatedTransport", source: "SimulatedTransport", request: SnapshotRequest
    ) -> SnapshotStream:
        self._streams_made += 1
        stream = SnapshotStream(self._streams_made, self.network, source, target, request)
        self.streams[stream.number] = stream
        return stream

    def _block_changed(self, source: str, target: str, channel: Channel, blocked: bool) -> None:
        for connection in list(self.connections.values()):
            for end in connection.ends:
                if (end.transport.machine, end.peer.machine, connection.channel) == (source, target, channel):
                    end.hold() if blocked else end.flush()


@dataclass(eq=False)
class Connection:
    """A connection. After it is severed, each end may believe for a while that it is still open."""

    number: int
    peer_network: PeerNetwork
    channel: Channel
    ends: "tuple[Session, Session]" = field(init=False)
    is_severed: bool = False

    def sever(self, notice_s: tuple[float, float]) -> None:
        """Stop delivery. Each end notices within these bounds."""
        if self.is_severed:
            return
        self.is_severed = True
        network = self.peer_network.network
        network.trace.record("network", f"session {self.number} breaks")
        network.trace.count("session lost")
        del self.peer_network.connections[self.number]
        for end in self.ends:
            network.after(network.rng.uniform(*notice_s), end.notify_lost)

    def other(self, end: "Session") -> "Session":
        return self.ends[1] if end is self.ends[0] else self.ends[0]


AnyFrame: TypeAlias = Frame | RaftFrame
FRAMES: Mapping[Channel, type[Frame | RaftFrame]] = {Channel.REQUESTS: Frame, Channel.RAFT: RaftFrame}
"""The type of the frames, by channel."""


class Session:
    """One end of a connection. The contract is on `ringhold.node.cluster.peers.transport.Session`."""

    def __init__(self, connection: Connection, transport: "SimulatedTransport", peer: "SimulatedTransport") -> None:
        self.transport = transport
        self.peer = peer
        self._connection = connection
        self._network = connection.peer_network.network
        self._is_open = False
        self._is_lost = False
        self._arrival = 0.0
        self._flow = Flow(self._network, transport.machine, peer.machine, self._is_up)
        self._held: list[bytes] = []
        self._keepalive: asyncio.TimerHandle | None = None

    @property
    def peer_id(self) -> str:
        return self.peer.node_id

    @property
    def channel(self) -> Channel:
        return self._connection.channel

    def _is_up(self) -> bool:
        is_blocked = self._network.is_blocked(self.transport.machine, self.peer.machine, self.channel)
        return not (is_blocked or self._connection.is_severed)

    def bytes_received(self) -> int:
        return self._connection.other(self)._flow.bytes_arrived

    async def send(self, frame: AnyFrame, /) -> None:
        if self._is_lost:
            raise SessionEnded("the session has ended")
        self.send_now(frame)
        await asyncio.sleep(self._network.delay_s() / 4)

    @property
    def is_writable(self) -> bool:
        """A blocked process is ahead of the virtual time, so its frames wait until the block is over."""
        return not self._is_lost and self.transport.process.blocked_callbacks is None

    def send_now(self, frame: AnyFrame, /) -> None:
        encoded = frame.SerializeToString(deterministic=True)
        if isinstance(frame, RaftFrame):
            self._connection.peer_network.on_raft_frame(self.transport, self.peer_id, frame)
        self._transmit(encoded)

    def close(self) -> None:
        self._connection.sever((0.0, NOTICE_S_MAX))
        self._network.after(0, self.notify_lost)

    def answer_hello(self, arrive: Callable[[], None]) -> None:
        """Deliver the accepting end's hello, before all its frames."""
        self._arrival = self._network.now + self._network.delay_s()
        self._network.at(self._arrival, arrive)

    def notify_open(self) -> None:
        """Report to this end that the session is open."""
        self._network.run_in(self.transport.process, self._open)

    def _open(self) -> None:
        if self._is_lost:
            return
        if not self.transport.meet(self.peer.node_id, self.peer.boot):
            self.close()
            return
        self._is_open = True
        self.transport.handlers[self.channel].session_began(self)

    def notify_lost(self) -> None:
        """Report to this end that the session has ended."""
        self._network.run_in(self.transport.process, self._end)

    def _end(self) -> None:
        if self._is_lost:
            return
        self._is_lost = True
        if self._is_open:
            self.transport.handlers[self.channel].session_ended(self)
        self.transport.session_lost(self.peer_id, self.channel)

    def hold(self) -> None:
        """Start the keepalive timeout, because the peer can't be reached."""
        if self._keepalive is None:
            keepalive_s = self._network.rng.uniform(*KEEPALIVE_S)
            self._keepalive = self._network.after(keepalive_s, self._connection.sever, (0.0, 1.0))

    def flush(self) -> None:
        """Deliver the frames that were held while the peer could not be reached."""
        if self._keepalive is not None:
            self._keepalive.cancel()
            self._keepalive = None
        held, self._held = self._held, []
        for encoded in held:
            self._arrive_later(encoded)

    def _transmit(self, encoded: bytes) -> None:
        network = self._network
        digest = xxh3_64_hexdigest(encoded)
        what = f"frame of {self.channel.value} to {self.peer.machine}"
        network.trace.record(self.transport.machine, f"{what}: {len(encoded)} bytes, {digest}")
        if network.chance(network.conditions.frame_loss):
            network.trace.count("frame lost")
            self._connection.sever((0.0, NOTICE_S_MAX))
        self._arrive_later(encoded)

    def _arrive_later(self, encoded: bytes) -> None:
        self._arrival = max(self._arrival, self._network.now + self._network.delay_s())
        self._network.at(self._arrival, self._flow.carry, len(encoded), partial(self._arrive, encoded))

    def _arrive(self, encoded: bytes) -> None:
        if self._connection.is_severed:
            return
        if self._network.is_blocked(self.transport.machine, self.peer.machine, self.channel):
            self._held.append(encoded)
            self.hold()
            return
        other = self._connection.other(self)
        self._network.run_in(other.transport.process, other._receive, FRAMES[self.channel].FromString(encoded))

    def _receive(self, frame: AnyFrame) -> None:
        is_heard = self._is_open and not self._is_lost
        if is_heard and self.transport.meet(self.peer.node_id, self.peer.boot):
            self.transport.handlers[self.channel].frame_received(self, frame)


class SimulatedTransport:
    """One node's sessions. The contract is on `ringhold.node.cluster.peers.transport.Transport`."""

    handlers: Mapping[Channel, SessionHandler[Any]]
    raft: RaftHandler
    snapshot_server: SnapshotServer

    def __init__(
        self,
        peer_network: PeerNetwork,
        process: Process,
        machine: str,
        address: str,
        node_id: str,
        cluster_id: Callable[[], str],
        incarnations: Incarnations,
        supervisor: Supervisor,
    ) -> None:
        self.process = process
        self.supervisor = supervisor
        self.machine = machine
        self.node_id = node_id
        self.boot = incarnations.own
        self._peer_network = peer_network
        self._network = peer_network.network
        self._address = address
        self._cluster_id = cluster_id
        self._addresses: dict[str, PeerAddress] = {}
        self._pauses: dict[tuple[str, Channel], float] = {}
        """Seconds until the next dial attempt, by peer and channel, for the peers that this node dials."""
        self._incarnations = incarnations

    def start(self, handlers: PeerHandlers) -> None:
        self.handlers = {Channel.REQUESTS: handlers.requests, Channel.RAFT: handlers.raft}
        self.raft = handlers.raft
        self.snapshot_server = handlers.snapshots
        self._peer_network.listening[self._address] = self

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        self._addresses = dict(addresses)
        for peer_id, channel in product(addresses, FRAMES):
            if self.node_id < peer_id and (peer_id, channel) not in self._pauses:
                self._pauses[peer_id, channel] = REDIAL_S_MIN
                self._dial(peer_id, channel)

    def _listener(self, peer_id: str) -> "SimulatedTransport | None":
        """The transport that listens at the peer's last known address."""
        address = self._addresses.get(peer_id)
        return self._peer_network.listening.get(address.grpc) if address is not None else None

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        target = self._listener(peer_id)
        if target is None or target.process.has_exited or not target.accepts(self._hello(peer_id)):
            return
        self._incarnations.add_position(heartbeat)
        encoded = heartbeat.SerializeToString(deterministic=True)
        network, conditions = self._network, self._network.conditions
        for _ in range(2 if network.chance(conditions.heartbeat_duplication) else 1):
            if network.chance(conditions.heartbeat_loss):
                network.trace.count("heartbeat lost")
            else:
                network.after(network.delay_s(), target.beat_arrives, self, encoded)

    def beat_arrives(self, sender: "SimulatedTransport", encoded: bytes) -> None:
        """Receive a heartbeat, unless the direction is blocked."""
        if self._network.is_blocked(sender.machine, self.machine, Channel.HEARTBEATS):
            self._network.trace.count("heartbeat lost")
        else:
            self._network.run_in(self.process, self._hear_beat, sender, Heartbeat.FromString(encoded))

    def _hear_beat(self, sender: "SimulatedTransport", heartbeat: Heartbeat) -> None:
        if sender.node_id in self._addresses and self.meet(sender.node_id, sender.boot):
            self._incarnations.record_position(sender.node_id, sender.boot, heartbeat)
            self.raft.receive_heartbeat(sender.node_id, heartbeat)

    async def fetch_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        await asyncio.sleep(self._network.delay_s())
        source = self._listener(peer_id)
        if source is None or source.process.has_exited:
            raise SessionEnded("no node listens at the address")
        if self._network.is_blocked(self.machine, source.machine, Channel.REQUESTS):
            await asyncio.sleep(HELLO_TIMEOUT_S)
            raise SessionEnded("the peer can't be reached")
        if not source.accepts(self._hello(peer_id)):
            raise SessionEnded("the peer rejects this node")
        stream = self._peer_network.open_stream(self, source, request)
        stream.begin()
        try:
            while (chunk := await stream.next_chunk()) is not None:
                yield chunk
        finally:
            self._peer_network.streams.pop(stream.number, None)
            stream.sever((0.0, NOTICE_S_MAX))

    def unreachable(self) -> dict[str, Unreachable]:
        """Always empty: only reports use it."""
        return {}

    async def stop(self) -> None:
        for stream in list(self._peer_network.streams.values()):
            if stream.source is self:
                stream.sever((0.0, NOTICE_S_MAX))
        self._peer_network.listening.pop(self._address, None)
        self._addresses = {}
        for connection in list(self._peer_network.connections.values()):
            for end in connection.ends:
                if end.transport is self:
                    end.close()

    def session_lost(self, peer_id: str, channel: Channel) -> None:
        """Schedule the next dial attempt, because a session has ended or could not be opened."""
        pause_s = self._pauses.get((peer_id, channel))
        if pause_s is not None:
            self._pauses[peer_id, channel] = min(REDIAL_S_MAX, pause_s * 2)
            self._network.after(self._network.rng.uniform(pause_s / 2, pause_s), self._dial, peer_id, channel)

    def _dial(self, peer_id: str, channel: Channel) -> None:
        if self.process.has_exited or peer_id not in self._addresses:
            self._pauses.pop((peer_id, channel), None)
            return
        self._network.after(self._network.delay_s(), self._connect, peer_id, channel, self._addresses[peer_id].grpc)

    def _connect(self, peer_id: str, channel: Channel, address: str) -> None:
        """Deliver the hello to the transport that listens at the address, if there is one."""
        acceptor = self._peer_network.listening.get(address)
        if acceptor is None or acceptor.process.has_exited:
            self.session_lost(peer_id, channel)
        elif self._network.is_blocked(self.machine, acceptor.machine, channel):
            self._network.after(HELLO_TIMEOUT_S, self.session_lost, peer_id, channel)
        elif not acceptor.accepts(self._hello(peer_id)):
            self._network.after(self._network.delay_s(), self._refused, peer_id, channel, acceptor)
        else:
            connection = self._peer_network.connect(self, acceptor, channel)
            connection.ends[1].notify_open()
            connection.ends[1].answer_hello(lambda: self._answered(connection, peer_id))

    def _refused(self, peer_id: str, channel: Channel, acceptor: "SimulatedTransport") -> None:
        """Handle a rejected hello. The acceptor answers that of a member, which may learn that its disk is old."""
        if self.node_id in acceptor._addresses:
            self.accepts(acceptor._hello(self.node_id))
        self.session_lost(peer_id, channel)

    def accepts(self, hello: Hello) -> bool:
        """Whether the hello is from a member of this cluster, addressed to this node, and neither process is stale."""
        same_cluster = bool(hello.cluster_id) and hello.cluster_id == self._cluster_id()
        is_member = hello.target_node_id == self.node_id and hello.node_id in self._addresses
        if not same_cluster or not is_member or self.process.has_exited:
            return False
        return not self.process.run(self._incarnations.judge, hello)

    def meet(self, peer_id: str, boot: ProcessIncarnation) -> bool:
        """Record the incarnation of a peer. False if it contradicts a newer one that is known."""
        if self._incarnations.reason_to_refuse(peer_id, boot):
            self._network.trace.count("stale process refused")
            return False
        self._incarnations.accept(peer_id, boot)
        return True

    def _hello(self, peer_id: str) -> Hello:
        hello = Hello(cluster_id=self._cluster_id(), node_id=self.node_id, target_node_id=peer_id)
        return self._incarnations.complete_hello(hello, peer_id)

    def _answered(self, connection: Connection, peer_id: str) -> None:
        """Receive the acceptor's hello at the dialling end."""
        dialling, accepting = connection.ends
        if connection.is_severed:
            return
        if self._network.is_blocked(accepting.transport.machine, self.machine, connection.channel):
            self._network.after(HELLO_TIMEOUT_S, connection.sever, (0.0, NOTICE_S_MAX))
            return
        if not self.accepts(accepting.transport._hello(self.node_id)):
            dialling.close()
            return
        self._pauses[peer_id, connection.channel] = REDIAL_S_MIN
        dialling.notify_open()
