"""`NetworkTransport`s on this machine with recording handlers."""

import random
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, Generic

import grpc
from aiohttp import ClientSession, ClientWebSocketResponse, WSCloseCode, WSMessage, WSMsgType, web
from support.cluster_secrets import authenticator
from support.events import ignore_log
from support.grpc_servers import add_tls_port, make_http2_server
from support.memory_engine import MemoryEngine
from support.polling import poll_until

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    Frame,
    Heartbeat,
    Hello,
    RaftFrame,
    RaftMessage,
    Request,
    SnapshotRequest,
)
from ringhold.gossip.cluster_secrets import NotAuthenticated
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.authentication import Authenticator
from ringhold.node.cluster.peers.dial_log import DialLog
from ringhold.node.cluster.peers.incarnations import Incarnations, OldDiskReported, ProcessIncarnation
from ringhold.node.cluster.peers.network_transport import NetworkTransport
from ringhold.node.cluster.peers.peer_methods import PeerMethod, call_peer
from ringhold.node.cluster.peers.peer_websocket import KIND_PARAMETER, WEBSOCKET_PATH
from ringhold.node.cluster.peers.streams import NoHello
from ringhold.node.cluster.peers.transport import Chunks, FrameKind, PeerAddress, PeerHandlers, Session, SnapshotServer
from ringhold.node.state.own_records.reported_positions import ReportedPositions
from ringhold.node.state.storage.synced_position import NO_POSITION, EnginePosition
from ringhold.ring.topology import FEATURE_LEVEL

Kind = type[Frame] | type[RaftFrame] | type[Heartbeat]
KINDS: tuple[Kind, ...] = (Frame, RaftFrame, Heartbeat)

UNUSED_ADDRESS = PeerAddress("127.0.0.1:1", "127.0.0.1:1")
"""An address without a server."""


@dataclass
class RecordingHandler(Generic[FrameKind]):
    """Records all calls, in order."""

    began: list[Session[FrameKind]] = field(default_factory=list)
    ended: list[Session[FrameKind]] = field(default_factory=list)
    frames: list[tuple[str, int]] = field(default_factory=list)
    """The peer and the id of each request or the term of each message."""
    heartbeats: list[tuple[str, int]] = field(default_factory=list)
    error: Exception | None = None
    """To be raised for each frame."""

    def session_began(self, session: Session[FrameKind], /) -> None:
        self.began.append(session)

    def frame_received(self, session: Session[FrameKind], frame: FrameKind, /) -> None:
        if self.error is not None:
            raise self.error
        self.frames += [(session.peer_id, number) for number in numbers_of(frame)]

    def session_ended(self, session: Session[FrameKind], /) -> None:
        self.ended.append(session)

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        self.heartbeats.append((peer_id, heartbeat.number))

    @property
    def open(self) -> list[Session[FrameKind]]:
        """The open sessions, oldest first."""
        return [session for session in self.began if session not in self.ended]


def numbers_of(frame: Frame | RaftFrame) -> list[int]:
    if isinstance(frame, Frame):
        return [request.id for request in frame.requests]
    return [message.term for message in frame.messages]


@dataclass
class Peer:
    """A transport with its handlers and servers."""

    node_id: str
    generation: int
    cluster_id: str
    requests: RecordingHandler[Frame]
    raft: RecordingHandler[RaftFrame]
    snapshots: "SwitchableSnapshots"
    transport: NetworkTransport
    supervisor: Supervisor
    known: dict[str, tuple[int, int]]
    """Generation and nonce of the other nodes, as known by gossip."""
    engines: ReportedPositions
    """The last reported engine positions of the others."""
    old_disk_reports: list[OldDiskReported]
    """The positions that proved this process to be stale."""
    progress: "FakeProgress"
    failures: list[BaseException]
    server: grpc.aio.Server
    runner: web.AppRunner
    address: PeerAddress

    def of(self, kind: Kind) -> "RecordingHandler[Any]":
        """The handler of this kind of session."""
        return self.requests if kind is Frame else self.raft

    @property
    def ports(self) -> tuple[int, int]:
        """The ports of gRPC and HTTP."""
        return int(self.address.grpc.rpartition(":")[2]), int(self.address.http.rpartition(":")[2])

    async def crash(self) -> None:
        await self.server.stop(0)
        await self.stop()

    async def stop(self) -> None:
        await self.transport.stop()
        await self.runner.cleanup()
        await self.supervisor.stop()
        await self.server.stop(0)
        assert self.failures == []


class SwitchableSnapshots:
    """Serves the snapshots of `server`, which a test sets."""

    server: SnapshotServer

    def serve_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        return self.server.serve_snapshot(peer_id, request)


@dataclass
class FakeProgress:
    """The engine's position, set by the test."""

    opened: EnginePosition
    synced: EnginePosition


async def start(
    node_id: str,
    *,
    cluster_id: str = "c1",
    ports: tuple[int, int] = (0, 0),
    generation: int = 1,
    nonce: int = 0,
    engine: EnginePosition = NO_POSITION,
    disk: MemoryEngine | None = None,
    secrets: Authenticator | None = None,
) -> Peer:
    """Start a peer. `engine` is its engine's position. `disk` stores the positions that other nodes report."""
    secrets = secrets or authenticator()
    known: dict[str, tuple[int, int]] = {}
    failures: list[BaseException] = []
    supervisor = Supervisor(lambda _, error: failures.append(error))
    engines, old_disk_reports = ReportedPositions(disk or MemoryEngine()), list[OldDiskReported]()
    progress = FakeProgress(engine, engine)
    incarnations = Incarnations(
        node_id=node_id,
        own=ProcessIncarnation(generation, nonce, engine),
        progress=progress,
        known_by_gossip=known.get,
        reported=engines,
        publish=old_disk_reports.append,
    )
    dials = DialLog(warn=ignore_log, name_of=str, is_ready=lambda: False)
    transport = NetworkTransport(
        node_id=node_id,
        cluster_id=lambda: cluster_id,
        stored_level=lambda: FEATURE_LEVEL,
        incarnations=incarnations,
        supervisor=supervisor,
        rng=random.Random(1),
        dials=dials,
        authenticator=secrets,
    )
    requests, raft = RecordingHandler[Frame](), RecordingHandler[RaftFrame]()
    snapshots = SwitchableSnapshots()
    transport.start(PeerHandlers(requests, raft, snapshots))
    server = make_http2_server([("grpc.so_reuseport", 0)])
    server.add_generic_rpc_handlers((transport.service(),))
    tls, own_address = secrets.tls, f"127.0.0.1:{ports[0]}"
    grpc_port = server.add_insecure_port(own_address) if tls is None else add_tls_port(server, own_address, tls)
    await server.start()
    runner, http_address = await serve_http([transport.route()], ports[1], tls.server_context if tls else None)
    return Peer(
        node_id,
        generation,
        cluster_id,
        requests,
        raft,
        snapshots,
        transport,
        supervisor,
        known,
        engines,
        old_disk_reports,
        progress,
        failures,
        server,
        runner,
        PeerAddress(f"127.0.0.1:{grpc_port}", http_address, node_id),
    )


async def serve_http(
    routes: list[web.RouteDef], port: int = 0, context: ssl.SSLContext | None = None
) -> tuple[web.AppRunner, str]:
    """Start a web server with these routes. Also returns its address."""
    application = web.Application()
    application.add_routes(routes)
    runner = web.AppRunner(application, access_log=None, shutdown_timeout=1.0)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", port, reuse_address=True, ssl_context=context)
    await site.start()
    host, port = runner.addresses[0]
    return runner, f"{host}:{port}"


@asynccontextmanager
async def peers(*node_ids: str, **options) -> AsyncIterator[list[Peer]]:
    """Run peers of one cluster that do not know each other's addresses yet."""
    started = [await start(node_id, **options) for node_id in node_ids]
    try:
        yield started
    finally:
        for peer in started:
            await peer.stop()


def connect_all(*members: Peer) -> None:
    """Give each peer the addresses of all others."""
    for peer in members:
        peer.transport.set_peers({other.node_id: other.address for other in members if other is not peer})


async def exchange_heartbeats(one: Peer, other: Peer, number: int = 1) -> None:
    """Send heartbeats in both directions until one with this number has arrived in each."""

    async def have_come() -> bool:
        one.transport.send_heartbeat(other.node_id, Heartbeat(number=number, generation=one.generation))
        other.transport.send_heartbeat(one.node_id, Heartbeat(number=number, generation=other.generation))
        return (one.node_id, number) in other.raft.heartbeats and (other.node_id, number) in one.raft.heartbeats

    await poll_until(have_come)


class SocketClosed(Exception):
    """The peer has closed the WebSocket for this reason, which begins with a status code."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.code = grpc.StatusCode[reason.partition(":")[0]]


class SocketCall:
    """A WebSocket with the interface of a gRPC stream of bytes."""

    def __init__(self, client: ClientSession, address: str, kind: Kind = RaftFrame) -> None:
        self._params = {} if kind is RaftFrame else {KIND_PARAMETER: kind.__name__}
        self._client = client
        self._address = address
        self.socket: ClientWebSocketResponse | None = None

    async def connect(self) -> ClientWebSocketResponse:
        if self.socket is None:
            self.socket = await self._client.ws_connect(
                f"http://{self._address}{WEBSOCKET_PATH}", params=self._params, autoclose=False
            )
        return self.socket

    async def write(self, message: bytes) -> None:
        await (await self.connect()).send_bytes(message)

    async def read(self) -> object:
        """Read a message. Raises SocketClosed."""
        received: WSMessage = await (await self.connect()).receive()
        if received.type is WSMsgType.CLOSE and received.data == WSCloseCode.POLICY_VIOLATION:
            raise SocketClosed(str(received.extra))
        return received.data if received.type is WSMsgType.BINARY else None

    def cancel(self) -> None:
        """Abort the connection without a close frame."""
        assert self.socket is not None
        self.socket._response.close()


class MessageCall:
    """The messages of a stream of bytes."""

    def __init__(self, stream: Any, kind: Kind) -> None:
        self.stream = stream
        self._kind = kind

    async def write(self, message: Frame | RaftFrame | Heartbeat) -> None:
        await self.stream.write(message.SerializeToString())

    async def read(self) -> object:
        message = await self.stream.read()
        return self._kind.FromString(message) if isinstance(message, bytes) else None

    def cancel(self) -> None:
        self.stream.cancel()


@dataclass
class ManualStream:
    """A stream to a peer that the test controls."""

    call: MessageCall
    kind: Kind
    hello: Hello
    authenticator: Authenticator
    answer: Hello | None = None
    """The hello of the peer."""

    async def send_hello(self) -> grpc.StatusCode:
        """Send the hello. Returns the status of the stream; OK if the peer accepts it."""
        try:
            self.answer = await self.authenticator.open_stream(self.call.stream, self.kind.__name__, self.hello)
        except (NoHello, NotAuthenticated) as error:
            cause: Any = error.__cause__
            code: grpc.StatusCode = cause.code()
            return code
        except grpc.aio.AioRpcError as error:
            return error.code()
        except SocketClosed as closed:
            return closed.code
        return grpc.StatusCode.OK

    async def status(self) -> grpc.StatusCode:
        """Read a message. Returns OK, or the status with which the peer has ended the stream."""
        try:
            await self.call.read()
        except grpc.aio.AioRpcError as error:
            return error.code()
        except SocketClosed as closed:
            return closed.code
        return grpc.StatusCode.OK

    async def is_over(self) -> bool:
        """Wait until the peer ends the stream."""
        try:
            return not isinstance(await self.call.read(), self.kind)
        except grpc.aio.AioRpcError, SocketClosed:
            return True


@asynccontextmanager
async def manual_streams(
    address: PeerAddress, secrets: Authenticator | None = None, *, as_tethers: bool = False
) -> AsyncIterator[Callable[[Kind, Hello], ManualStream]]:
    """Create streams of any kind to an address: WebSockets, or the gRPC streams with which nodes begin."""
    async with grpc.aio.insecure_channel(address.grpc) as channel, ClientSession() as client:

        def caller(kind: Kind, hello: Hello) -> ManualStream:
            return ManualStream(MessageCall(open_call(kind), kind), kind, hello, secrets or authenticator())

        def open_call(kind: Kind) -> Any:
            if kind is RaftFrame or not as_tethers:
                return SocketCall(client, address.http, kind)
            return call_peer(channel, PeerMethod.EXCHANGE if kind is Frame else PeerMethod.HEARTBEATS)

        yield caller


async def hello_status(
    address: PeerAddress, hello: Hello, kind: Kind = Frame, secrets: Authenticator | None = None
) -> grpc.StatusCode:
    """The peer's reaction to a hello; OK if it accepts it."""
    async with manual_streams(address, secrets, as_tethers=True) as caller:
        return await caller(kind, hello).send_hello()


def numbered(number: int) -> Frame:
    return Frame(requests=[Request(id=number)])


def of_term(term: int) -> RaftFrame:
    return RaftFrame(messages=[RaftMessage(term=term)])


def frame_of(kind: Kind, number: int) -> Any:
    """A frame that contains `number`."""
    return numbered(number) if kind is Frame else of_term(number)


def has_heartbeat_stream(peer: Peer) -> bool:
    """Whether a heartbeat stream to any peer is open."""
    return bool(peer.transport._heartbeat_senders)


async def wait_for(condition: Callable[[], object]) -> None:
    """Wait until a condition holds."""

    async def holds() -> bool:
        return bool(condition())

    await poll_until(holds)
