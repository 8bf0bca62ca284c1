"""A transport whose sessions are controlled by the test."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Generic

from support.events import ignore
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    DescribeReply,
    Frame,
    Heartbeat,
    RaftFrame,
    RaftMessage,
    ReadRequest,
    Reply,
    Request,
    SnapshotChunk,
    SnapshotRequest,
)
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.exchange import Exchange, ExchangeConfig, Respond
from ringhold.node.cluster.peers.links import Links
from ringhold.node.cluster.peers.packed_calls import PackedOutcome, PackedRow
from ringhold.node.cluster.peers.raft_exchange import RaftExchange, RaftExchangeConfig
from ringhold.node.cluster.peers.sessions import PeerSessions
from ringhold.node.cluster.peers.transport import (
    Chunks,
    FrameKind,
    PeerAddress,
    PeerHandlers,
    SessionEnded,
    SnapshotRefusal,
    SnapshotRefused,
    Unreachable,
)


class ManualSession(Generic[FrameKind]):
    """Accepts a frame at a time while `accepts_frames` is set, and records it in `sent`."""

    def __init__(self, peer_id: str) -> None:
        self.sent: list[FrameKind] = []
        self.arrived_bytes = 0
        self.is_closed = False
        self.is_broken = False
        self.accepts_frames = asyncio.Event()
        self.accepts_frames.set()
        self._peer_id = peer_id

    @property
    def peer_id(self) -> str:
        return self._peer_id

    def bytes_received(self) -> int:
        return self.arrived_bytes

    async def send(self, frame: FrameKind, /) -> None:
        await self.accepts_frames.wait()
        if self.is_broken or self.is_closed:
            raise SessionEnded("cut")
        self.sent.append(frame)

    @property
    def is_writable(self) -> bool:
        return self.accepts_frames.is_set() and not (self.is_broken or self.is_closed)

    def send_now(self, frame: FrameKind, /) -> None:
        self.sent.append(frame)

    def close(self) -> None:
        self.is_closed = True


class RequestSession(ManualSession[Frame]):
    """A session for requests and replies."""

    @property
    def requests(self) -> list[Request]:
        return [request for frame in self.sent for request in frame.requests]

    @property
    def replies(self) -> list[Reply]:
        return [reply for frame in self.sent for reply in frame.replies]


class RaftSession(ManualSession[RaftFrame]):
    """A session for Raft messages."""

    @property
    def terms(self) -> list[list[int]]:
        """The terms of the messages in each frame."""
        return [[message.term for message in frame.messages] for frame in self.sent]


class RecordingTransport:
    """Records what it is called with."""

    def __init__(self) -> None:
        self.handlers: PeerHandlers | None = None
        self.addresses: dict[str, PeerAddress] = {}
        self.heartbeats: list[tuple[str, Heartbeat]] = []
        self.is_stopped = False

    def start(self, handlers: PeerHandlers) -> None:
        self.handlers = handlers

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        self.addresses = dict(addresses)

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        self.heartbeats.append((peer_id, heartbeat))

    async def fetch_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        """There is no peer."""
        chunks: list[SnapshotChunk] = []
        for chunk in chunks:
            yield chunk
        raise SessionEnded("there is no peer")

    def unreachable(self) -> dict[str, Unreachable]:
        return {}

    async def stop(self) -> None:
        self.is_stopped = True


@dataclass
class ManualServer:
    """Keeps the requests of peers until the test answers them. Raises `error` instead if it is set."""

    asked: list[tuple[Request, Respond]] = field(default_factory=list)
    error: Exception | None = None

    def serve(self, request: Request, respond: Respond) -> None:
        if self.error is not None:
            raise self.error
        self.asked.append((request, respond))


class NoSnapshots:
    """Refuses to send snapshots."""

    async def serve_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        chunks: list[SnapshotChunk] = []
        for chunk in chunks:
            yield chunk
        raise SnapshotRefused(SnapshotRefusal.NO_HEALTHY_REPLICA, "there are no replicas")


@dataclass
class RecordingRaftHandler:
    """Records all calls. `newest_heartbeat` is the heartbeat number that it reports."""

    calls: list[tuple[str, str]] = field(default_factory=list)
    received: list[tuple[str, list[int], int]] = field(default_factory=list)
    """(peer, terms of the messages, last received heartbeat) of each call."""
    heartbeats: list[tuple[str, Heartbeat]] = field(default_factory=list)
    newest_heartbeat: int = 0

    def session_began(self, peer_id: str) -> None:
        self.calls.append((peer_id, "began"))

    def session_ended(self, peer_id: str) -> None:
        self.calls.append((peer_id, "ended"))

    def receive(self, peer_id: str, messages: Sequence[RaftMessage], last_received_heartbeat: int) -> None:
        self.calls.append((peer_id, "received"))
        self.received.append((peer_id, [message.term for message in messages], last_received_heartbeat))

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        self.heartbeats.append((peer_id, heartbeat))

    def last_received_heartbeat(self, peer_id: str) -> int:
        return self.newest_heartbeat


@dataclass
class Peers:
    """Both exchanges, with a recording transport and handlers."""

    peering: PeerSessions
    transport: RecordingTransport
    server: ManualServer
    consensus: RecordingRaftHandler
    failures: list[BaseException]
    request_errors: list[str]

    @property
    def exchange(self) -> Exchange:
        return self.peering.requests

    @property
    def raft(self) -> RaftExchange:
        return self.peering.raft

    def connect(self, peer_id: str = "b") -> RequestSession:
        session = RequestSession(peer_id)
        self.exchange.session_began(session)
        return session

    def connect_raft(self, peer_id: str = "b") -> RaftSession:
        session = RaftSession(peer_id)
        self.raft.session_began(session)
        return session

    def ask(self, number: int = 0, peer_id: str = "b", timeout_s: float = 1.0, size: int = 0) -> asyncio.Future[Reply]:
        return self.exchange.request(peer_id, numbered_request(number, size), timeout_s)

    def read(self, key: bytes, timeout_s: float = 1.0) -> asyncio.Future[Reply | PackedRow]:
        return self.exchange.read("b", 1, key, timeout_s, 0.0, lambda: False)

    def propose(self, command: bytes, timeout_s: float = 1.0) -> asyncio.Future[Reply | PackedOutcome]:
        return self.exchange.propose("b", 1, command, timeout_s, 0.0, lambda: False)

    def post(self, *terms: int, peer_id: str = "b", size: int = 0) -> None:
        for term in terms:
            self.raft.post(peer_id, message(term, size))

    def answer(self, session: RequestSession, *replies: Reply) -> None:
        self.exchange.frame_received(session, Frame(replies=replies))


@asynccontextmanager
async def running_peers(
    config: ExchangeConfig | None = None, raft_config: RaftExchangeConfig | None = None
) -> AsyncIterator[Peers]:
    """Run both exchanges during the block. At the end no task may be left or have failed."""
    failures: list[BaseException] = []
    request_errors: list[str] = []
    supervisor = Supervisor(lambda _, error: failures.append(error), lambda name, _: request_errors.append(name))
    transport, server, consensus = RecordingTransport(), ManualServer(), RecordingRaftHandler()
    links = Links(clock=LoopClock(), publish=ignore)
    raft = RaftExchange(heartbeat_transport=transport, links=links, supervisor=supervisor, config=raft_config)
    requests = Exchange(links=links, supervisor=supervisor, config=config)
    peering = PeerSessions(transport=transport, requests=requests, raft=raft, links=links)
    peering.start(server=server, groups=consensus, snapshots=NoSnapshots())
    yield Peers(peering, transport, server, consensus, failures, request_errors)
    await peering.stop()
    await supervisor.stop()
    assert failures == []


def numbered_request(number: int, size: int = 0) -> Request:
    """A request that contains `number`."""
    return Request(read=ReadRequest(group=number, keys=[bytes(size)]))


def message(term: int, size: int = 0) -> RaftMessage:
    """A Raft message that is identified by its term."""
    return RaftMessage(term=term, entries=[bytes(size)] if size else [])


def reply_to(request: Request) -> Reply:
    """A reply that contains the number of the request."""
    return Reply(id=request.id, describe=DescribeReply(replicas=request.read.group))


async def disturb(peers: Peers, sessions: list[RequestSession], rng: Random) -> None:
    """Change something at random: answer a request, or replace the session."""
    session = sessions[-1]
    match rng.randrange(5):
        case 0 if session.requests:
            peers.answer(rng.choice(sessions), reply_to(rng.choice(session.requests)))
        case 1 if rng.random() < 0.3:
            sessions.append(peers.connect())
        case 2 if rng.random() < 0.2:
            peers.exchange.session_ended(session)
            sessions.append(peers.connect())
        case _:
            await stall(session, rng)


async def disturb_raft(peers: Peers, sessions: list[RaftSession], rng: Random) -> None:
    """Like `disturb`, for Raft sessions."""
    session = sessions[-1]
    match rng.randrange(5):
        case 0 if rng.random() < 0.3:
            sessions.append(peers.connect_raft())
        case 1 if rng.random() < 0.2:
            peers.raft.session_ended(session)
            sessions.append(peers.connect_raft())
        case _:
            await stall(session, rng)


async def stall(session: RequestSession | RaftSession, rng: Random) -> None:
    """Block the connection, unblock it, or let time pass."""
    match rng.randrange(3):
        case 0:
            session.accepts_frames.clear()
        case 1:
            session.accepts_frames.set()
        case _:
            await pass_time(rng.uniform(0, 0.02))
