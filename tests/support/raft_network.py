"""Connects the groups of nodes in one process. Within a session messages are ordered and none is lost."""

import asyncio
from collections.abc import Callable, Container, Iterable
from contextlib import aclosing
from dataclasses import dataclass, field

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    Heartbeat,
    RaftKind,
    RaftMessage,
    SnapshotChunk,
    SnapshotRequest,
)
from ringhold.node.cluster.peers.raft_exchange import RaftReceiver
from ringhold.node.cluster.peers.transport import Chunks, SessionEnded, SnapshotServer
from ringhold.node.state.raft.validation import InvalidMessage

LATENCY_S = 0.0005


@dataclass
class Direction:
    """The messages in transit from one node to another."""

    messages: list[RaftMessage] = field(default_factory=list)
    last_received_heartbeat: int = 0


class RaftNetwork:
    """Sessions and heartbeats between `RaftReceiver`s. Messages are serialised.

    `sent` records all messages, and `frames` how many arrived together. `hold` delays messages. `chunks` records the
    chunks of snapshots; `on_chunk` may change one or raise SessionEnded. `on_message` may change a message, given its
    source. The session ends if the receiver then refuses it; `refused` has the reasons.
    """

    def __init__(self) -> None:
        self.sent: list[tuple[str, str, RaftMessage]] = []
        self.frames: list[tuple[str, str, int]] = []
        self.chunks: list[tuple[str, str, SnapshotChunk]] = []
        self.on_chunk: Callable[[SnapshotChunk], SnapshotChunk] = lambda chunk: chunk
        self.on_heartbeat: Callable[[str, Heartbeat], Heartbeat] = lambda source, heartbeat: heartbeat
        self.on_message: Callable[[str, RaftMessage], RaftMessage] = lambda _, message: message
        self.refused: list[str] = []
        self._ports: dict[str, RaftReceiver] = {}
        self._sources: dict[str, SnapshotServer] = {}
        self._directions: dict[tuple[str, str], Direction] = {}
        self._held: set[tuple[str, str]] = set()
        self._cut: set[frozenset[str]] = set()
        self._blocked_heartbeats: set[tuple[str, str]] = set()

    def add(self, node_id: str, port: RaftReceiver) -> None:
        """Add a node. `connect` starts its sessions."""
        self._ports[node_id] = port

    def serve_snapshots(self, node_id: str, server: SnapshotServer) -> None:
        """Send snapshots from this node."""
        self._sources[node_id] = server

    async def fetch_snapshot(self, target: str, source: str, request: SnapshotRequest) -> Chunks:
        """Receive a snapshot while the session between the two nodes lasts."""
        if not self.connected(source, target) or source not in self._sources:
            raise SessionEnded("the source can't be reached")
        session = self._directions[source, target]
        await asyncio.sleep(LATENCY_S)
        async with aclosing(self._sources[source].serve_snapshot(target, request)) as chunks:
            async for chunk in chunks:
                self.chunks.append((source, target, chunk))
                carried = self.on_chunk(SnapshotChunk.FromString(chunk.SerializeToString()))
                await asyncio.sleep(LATENCY_S)
                if self._directions.get((source, target)) is not session:
                    raise SessionEnded("the session ended")
                yield carried

    def connect(self, node_id: str) -> None:
        """Start sessions with all nodes that can be reached."""
        for other in list(self._ports):
            self._begin_session(node_id, other)

    def remove(self, node_id: str) -> None:
        """Remove a node. The others notice it at once."""
        del self._ports[node_id]
        self._sources.pop(node_id, None)
        for other, port in list(self._ports.items()):
            if self._end_session(node_id, other):
                port.session_ended(node_id)

    def cut(self, node_id: str, others: Iterable[str]) -> None:
        """End the sessions between a node and some others, and block heartbeats too."""
        for other in others:
            self._cut.add(frozenset((node_id, other)))
            self.end_session(node_id, other)

    def heal(self) -> None:
        """End all partitions and delays."""
        self._cut.clear()
        self._blocked_heartbeats.clear()
        for pair in list(self._held):
            self.release(*pair)
        for node_id in list(self._ports):
            self.connect(node_id)

    def end_session(self, one: str, other: str) -> None:
        """End a session. Messages in transit are lost. `heal` or `connect` starts a new one."""
        if self._end_session(one, other):
            self._ports[one].session_ended(other)
            self._ports[other].session_ended(one)

    def lose_beats(self, source: str, target: str) -> None:
        """Block heartbeats in one direction. Messages still arrive."""
        self._blocked_heartbeats.add((source, target))

    def hold(self, source: str, target: str) -> None:
        """Delay messages in one direction until `release`."""
        self._held.add((source, target))

    def release(self, source: str, target: str) -> None:
        self._held.discard((source, target))
        self._deliver(source, target)

    def hang(self, node_id: str) -> None:
        """Make a node hang: its sessions stay open, but nothing arrives in either direction."""
        for other in self._ports:
            for pair in ((node_id, other), (other, node_id)):
                self.hold(*pair)
                self.lose_beats(*pair)

    def connected(self, one: str, other: str) -> bool:
        return (one, other) in self._directions

    def kinds(self, source: str, target: str) -> list[RaftKind]:
        """The kinds of all messages from one node to another."""
        return [message.kind for sender, receiver, message in self.sent if (sender, receiver) == (source, target)]

    def post(self, source: str, target: str, message: RaftMessage) -> None:
        line = self._directions.get((source, target))
        if line is None:
            return
        self.sent.append((source, target, message))
        if not line.messages:
            line.last_received_heartbeat = self._ports[source].last_received_heartbeat(target)
            asyncio.get_running_loop().call_later(LATENCY_S, self._deliver, source, target)
        line.messages.append(self.on_message(source, RaftMessage.FromString(message.SerializeToString())))

    def send_heartbeat(self, source: str, target: str, heartbeat: Heartbeat) -> None:
        if (source, target) not in self._blocked_heartbeats and frozenset((source, target)) not in self._cut:
            copy = self.on_heartbeat(source, Heartbeat.FromString(heartbeat.SerializeToString()))
            asyncio.get_running_loop().call_later(LATENCY_S, self._deliver_heartbeat, source, target, copy)

    def _deliver_heartbeat(self, source: str, target: str, heartbeat: Heartbeat) -> None:
        if target in self._ports:
            self._ports[target].receive_heartbeat(source, heartbeat)

    def _deliver(self, source: str, target: str) -> None:
        line = self._directions.get((source, target))
        if line is not None and line.messages and (source, target) not in self._held:
            arrived, line.messages = line.messages, []
            self.frames.append((source, target, len(arrived)))
            try:
                self._ports[target].receive(source, arrived, line.last_received_heartbeat)
            except InvalidMessage as error:
                self.refused.append(str(error))
                self.end_session(source, target)
                self._begin_session(source, target)

    def _begin_session(self, one: str, other: str) -> None:
        if one == other or self.connected(one, other) or frozenset((one, other)) in self._cut:
            return
        self._directions[one, other], self._directions[other, one] = Direction(), Direction()
        self._ports[one].session_began(other)
        self._ports[other].session_began(one)

    def _end_session(self, one: str, other: str) -> bool:
        self._directions.pop((one, other), None)
        return self._directions.pop((other, one), None) is not None


class NodeTransport:
    """The transport of one node's groups."""

    def __init__(self, node_id: str, network: RaftNetwork) -> None:
        self._node_id = node_id
        self._network = network

    def post(self, peer_id: str, message: RaftMessage) -> None:
        self._network.post(self._node_id, peer_id, message)

    def send_all(self, messages: Iterable[tuple[str, RaftMessage]]) -> None:
        for peer_id, message in messages:
            self.post(peer_id, message)

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        self._network.send_heartbeat(self._node_id, peer_id, heartbeat)

    def due_heartbeats(self, peers: Iterable[str], needed: Container[str]) -> Iterable[str]:
        return peers

    def is_resting(self, peer_id: str) -> bool:
        return False

    def serve_snapshots(self, server: SnapshotServer) -> None:
        self._network.serve_snapshots(self._node_id, server)

    def fetch_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        return self._network.fetch_snapshot(self._node_id, peer_id, request)

    def connected(self, peer_id: str) -> bool:
        return self._network.connected(self._node_id, peer_id)
