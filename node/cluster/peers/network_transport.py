"""The connections between real nodes. `Transport` is the interface.

Between each pair of nodes there are three streams: for requests, heartbeats and Raft messages. The node with the lower
id opens all three. Each is reopened independently when it fails, so that heartbeats never wait for frames. Snapshots
have connections of their own (grpc_snapshots.py).

All three are WebSockets, because a message there costs a third of one on a gRPC stream. Those for requests and
heartbeats begin as gRPC streams. Such a stream stays open as the *tether* of the WebSocket, which ends with it. So a
link works only while the gRPC port does, which snapshots need.

Each stream begins with a hello in both directions, by which the nodes prove that they know the cluster secret
(authentication.py). It names the cluster, the sender and the intended receiver, so that a stream to a wrong node or
from an outdated process is refused before anything else is read.
"""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, contextmanager, nullcontext, suppress
from functools import partial

import grpc
from aiohttp import ClientSession
from aiohttp.web import RouteDef
from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, Hello, RaftFrame, SnapshotRequest
from ringhold.core.wire.backoff import longest_pause_s
from ringhold.core.wire.channels import ChannelTls, keepalive, open_async_channel, raise_if_cancelled, reconnection
from ringhold.gossip.cluster_secrets import NotAuthenticated
from ringhold.ring.topology import FEATURE_LEVEL_MIN

from ...base.runtime.supervisor import Supervisor
from ...state.raft.validation import InvalidMessage, check_heartbeat
from .authentication import Authenticator, Opening
from .dial_log import DialLog
from .grpc_snapshots import SnapshotSenders, fetch_chunks
from .incarnations import Incarnations, incarnation_of, reason_why_impossible
from .peer_methods import ByteCall, PeerMethod, call_peer, peer_service
from .peer_websocket import CLOSE_S_MAX, PeerWebSocket, connect, make_client_session, websocket_route
from .streams import (
    STREAM_ERRORS,
    AcceptedStream,
    ByteStream,
    HeartbeatSender,
    Message,
    MessageStream,
    NoHello,
    PeerStream,
    StreamSession,
    describe_error,
    read_message,
    wait_for_end,
)
from .transport import (
    Chunks,
    FrameKind,
    PeerAddress,
    PeerHandlers,
    RaftHandler,
    SessionEnded,
    SessionHandler,
    Unreachable,
)

RETRY_S_MIN = 0.05
RETRY_S_MAX = 1.0
HELLO_TIMEOUT_S = 2.0

CHANNEL_OPTIONS = (
    *keepalive(5.0, 3.0),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.max_send_message_length", -1),
    ("grpc.max_receive_message_length", -1),
    *reconnection(connect_timeout_s=5.0, pause_s_max=1.0),  # the timeout of the hello ends an attempt earlier
    ("grpc.use_local_subchannel_pool", 1),
)


class HelloRefused(Exception):
    """The hello of a peer is not acceptable. The message says why."""


class OldDiskRefused(HelloRefused):
    """The peer may run on an old state of its disk. The answer to its hello tells it what its disk must have."""


class DialFailed(Exception):
    """A stream to a peer could not be opened. Its cause has been recorded."""


def loop_time() -> float:
    return asyncio.get_running_loop().time()


async def end_after_tether(tether: ByteStream, stream: PeerStream[Message]) -> None:
    try:
        await wait_for_end(tether)
        # A peer that stops ends both, and the end of the tether can overtake the last replies on the WebSocket.
        await asyncio.sleep(CLOSE_S_MAX)
    finally:
        stream.ended.set()


class PeerChannel:
    """The channel that the gRPC streams to a peer share. It is created again whenever all of them have ended.

    A gRPC channel keeps its connection even if the peer's name resolves to another machine by now. That machine would
    refuse all streams. A new channel resolves the name again, and uses the newest certificate.
    """

    def __init__(self, tls: Callable[[], ChannelTls | None]) -> None:
        self._tls = tls
        self._channels: dict[str, grpc.aio.Channel] = {}
        """The channels by target: two while one stream has found the peer at a new address, and the other not yet."""
        self._open_streams: Counter[str] = Counter()

    @asynccontextmanager
    async def stream(self, method: PeerMethod, target: str) -> AsyncIterator[ByteCall]:
        """A call that is cancelled when the block ends."""
        if target not in self._channels:
            self._channels[target] = open_async_channel(target, CHANNEL_OPTIONS, tls=self._tls())
        self._open_streams[target] += 1
        call = call_peer(self._channels[target], method)
        try:
            yield call
        finally:
            call.cancel()
            self._open_streams[target] -= 1
            if not self._open_streams[target]:
                del self._open_streams[target]
                await self._channels.pop(target).close()


class NetworkTransport:
    """Accepts streams from peers with lower node ids, and opens streams to those with higher ones."""

    def __init__(
        self,
        *,
        node_id: str,
        cluster_id: Callable[[], str],
        stored_level: Callable[[], int],
        incarnations: Incarnations,
        supervisor: Supervisor,
        rng: random.Random,
        dials: DialLog,
        authenticator: Authenticator,
    ) -> None:
        self._node_id = node_id
        self._incarnations = incarnations
        self._cluster_id = cluster_id
        self._stored_level = stored_level
        self._supervisor = supervisor
        self._rng = rng
        self._dials = dials
        self._authenticator = authenticator
        self._tls = authenticator.tls
        self._frame_bytes_max = authenticator.frame_bytes_max
        self._learned = authenticator.addresses
        self._hello_timeout_s = HELLO_TIMEOUT_S * authenticator.timeout_factor
        self._started_handlers: PeerHandlers | None = None
        self._client: ClientSession | None = None
        self._snapshots = SnapshotSenders(supervisor)
        self._addresses: dict[str, PeerAddress] = {}
        self._dial_tasks: dict[str, asyncio.Task[None]] = {}
        self._cancelled_dials: set[asyncio.Task[None]] = set()
        """Cancelled tasks that have not ended yet. `stop` waits for them, because they still use the HTTP client."""
        self._is_stopped = False
        self._streams: dict[PeerStream[Frame] | PeerStream[RaftFrame] | PeerStream[Heartbeat], None] = {}
        self._tethers: dict[tuple[str, str], asyncio.Future[None]] = {}
        """Wait for the end of the tethers that peers have opened. By peer and kind of stream."""
        self._heartbeat_senders: dict[str, HeartbeatSender] = {}

    def start(self, handlers: PeerHandlers) -> None:
        self._started_handlers = handlers

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        if self._is_stopped:
            return  # the topology may still change while the node stops
        moved = {peer_id for peer_id in self._dial_tasks if addresses.get(peer_id) != self._addresses.get(peer_id)}
        for peer_id in moved:
            self._cancel_dial(peer_id)
        self._addresses = dict(addresses)
        self._dials.retain(self._addresses.keys() - moved)
        for stream in self._streams:
            if stream.peer_id in moved or stream.peer_id not in self._addresses:
                stream.ended.set()
        for peer_id, address in self._addresses.items():
            if self._node_id < peer_id and peer_id not in self._dial_tasks:
                self._dial_tasks[peer_id] = self._supervisor.spawn(f"dial {peer_id}", self._dial(peer_id, address))

    def _cancel_dial(self, peer_id: str) -> None:
        task = self._dial_tasks.pop(peer_id)
        task.cancel()
        self._cancelled_dials.add(task)
        task.add_done_callback(self._cancelled_dials.discard)

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        sender = self._heartbeat_senders.get(peer_id)
        if sender is not None:
            self._incarnations.add_position(heartbeat)
            sender.put(heartbeat)

    async def fetch_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        address = self._addresses.get(peer_id)
        if address is None:
            raise SessionEnded(f"node {peer_id} is not a member")

        async def exchange_hellos(call: ByteStream) -> None:
            try:
                await self._exchange_hellos(call, PeerMethod.SNAPSHOT, peer_id)
            except (NoHello, NotAuthenticated, HelloRefused, TimeoutError) as error:
                raise_if_cancelled()
                raise SessionEnded(describe_error(error)) from error

        tls = self._tls.grpc_to_node(address.name) if self._tls else None
        with (
            self._learned.attempt(address.grpc, SessionEnded) if self._learned else nullcontext(address.grpc) as target
        ):
            async with aclosing(fetch_chunks(target, request, exchange_hellos, tls)) as chunks:
                async for chunk in chunks:
                    yield chunk

    def unreachable(self) -> dict[str, Unreachable]:
        connected = {stream.peer_id for stream in self._streams}
        not_connected = {
            peer_id: Unreachable(address.grpc, error="")
            for peer_id, address in self._addresses.items()
            if peer_id < self._node_id and peer_id not in connected
        }
        refused = {
            peer_id: Unreachable(self._addresses[peer_id].grpc, f"it has sent an invalid message: {refusal.error}")
            for peer_id, refusal in self._dials.refusals.active(loop_time()).items()
            if peer_id in self._addresses
        }
        return not_connected | self._dials.unreachable() | refused

    async def stop(self) -> None:
        self._is_stopped = True
        self._addresses = {}  # further hellos are refused
        self._snapshots.stop()
        for peer_id in list(self._dial_tasks):
            self._cancel_dial(peer_id)
        await asyncio.gather(*self._cancelled_dials, return_exceptions=True)
        for stream in self._streams:
            stream.ended.set()
        for tether in self._tethers.values():
            tether.cancel()
        if self._client is not None:
            await self._client.close()
            self._client = None

    # Streams opened by peers

    def service(self) -> grpc.GenericRpcHandler:
        """The gRPC service to which peers open their streams."""
        return peer_service(
            {
                PeerMethod.EXCHANGE: partial(self._accept_tether, kind=Frame.__name__),
                PeerMethod.HEARTBEATS: partial(self._accept_tether, kind=Heartbeat.__name__),
                PeerMethod.SNAPSHOT: self._accept_snapshot,
            }
        )

    def route(self) -> RouteDef:
        """The route of the WebSockets, for the HTTP server."""
        return websocket_route(self.accept_raft, self._frame_bytes_max)

    async def accept_raft(self, socket: PeerWebSocket) -> None:
        """Serve a WebSocket of any kind that a peer has opened. Returns when either side has ended it."""
        if socket.kind == Frame.__name__:
            await self._accept(socket, Frame, self._run_requests)
        elif socket.kind == Heartbeat.__name__:
            await self._accept(socket, Heartbeat, self._run_heartbeats)
        elif socket.kind:
            await socket.abort(grpc.StatusCode.INVALID_ARGUMENT, "this kind of stream is unknown")
        else:
            await self._accept(socket, RaftFrame, self._run_raft)

    async def _accept_snapshot(self, accepted: AcceptedStream) -> None:
        opening = await self._receive_hello(accepted, PeerMethod.SNAPSHOT)
        if opening is None:
            return
        try:
            async with asyncio.timeout(self._hello_timeout_s):
                encoded = await accepted.read()
            request = SnapshotRequest.FromString(encoded if isinstance(encoded, bytes) else b"")
        except (*STREAM_ERRORS, DecodeError, TimeoutError) as error:
            await accepted.abort(grpc.StatusCode.INVALID_ARGUMENT, f"no request: {describe_error(error)}")
            return
        await self._snapshots.serve(self._handlers.snapshots, opening.hello.node_id, request, accepted)

    async def _accept(
        self,
        accepted: AcceptedStream,
        kind: type[Message],
        run: Callable[[PeerStream[Message]], Awaitable[None]],
    ) -> None:
        opening = await self._receive_hello(accepted, kind.__name__)
        if opening is None:
            return
        hello = opening.hello
        stream = PeerStream(kind, hello.node_id, incarnation_of(hello), MessageStream(accepted, kind))
        try:
            await self._run_stream(stream, run)
        except InvalidMessage as error:
            await accepted.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))

    async def _accept_tether(self, accepted: AcceptedStream, kind: str) -> None:
        """Return when this node stops, or the peer replaces the stream or ends it, as it does after the WebSocket."""
        opening = await self._receive_hello(accepted, kind)
        if opening is None or self._is_stopped:
            return
        key = opening.hello.node_id, kind
        if key in self._tethers:
            self._tethers[key].cancel()
        async with asyncio.TaskGroup() as group:  # `stop` cancels this task, and not that of the gRPC call
            tether = self._tethers[key] = group.create_task(wait_for_end(accepted))
            tether.add_done_callback(partial(self._forget_tether, key))

    def _forget_tether(self, key: tuple[str, str], tether: asyncio.Future[None]) -> None:
        if self._tethers.get(key) is tether:
            del self._tethers[key]

    async def _receive_hello(self, accepted: AcceptedStream, kind: str) -> Opening | None:
        """Receive the hello of a peer and answer it. None if the stream has ended."""
        opening = None
        try:
            async with asyncio.timeout(self._hello_timeout_s):
                opening = await self._authenticator.receive_opening(accepted, kind)
            if opening is not None:
                self._check_hello(opening.hello, expected_id=None)
                self._authenticator.check_certificate(accepted, self._addresses[opening.hello.node_id].name)
                self._accept_incarnation(opening.hello)
                if isinstance(accepted, PeerWebSocket):
                    accepted.set_authenticated()
                await opening.answer(accepted, self._hello(opening.hello.node_id))
            return opening
        except STREAM_ERRORS:
            return None
        except TimeoutError:
            await accepted.abort(grpc.StatusCode.DEADLINE_EXCEEDED, f"no hello within {self._hello_timeout_s:.1f} s")
        except NotAuthenticated as error:
            await accepted.abort(grpc.StatusCode.UNAUTHENTICATED, str(error))
        except HelloRefused as error:
            if isinstance(error, OldDiskRefused) and opening is not None:
                with suppress(*STREAM_ERRORS):
                    await opening.answer(accepted, self._hello(opening.hello.node_id))
            await accepted.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        return None

    # Streams opened by this node

    async def _dial(self, peer_id: str, address: PeerAddress) -> None:
        """Keep all three streams to a peer open until cancelled."""
        tls = self._tls
        channel = PeerChannel(lambda: tls.grpc_to_node(address.name) if tls else None)
        requests = partial(
            self._open_stream, partial(channel.stream, PeerMethod.EXCHANGE), Frame, peer_id, self._run_requests
        )
        heartbeats = partial(
            self._open_stream, partial(channel.stream, PeerMethod.HEARTBEATS), Heartbeat, peer_id, self._run_heartbeats
        )
        raft = partial(self._open_stream, partial(self._connect, address.name, ""), RaftFrame, peer_id, self._run_raft)
        async with asyncio.TaskGroup() as tasks:
            for kind, at, open_stream in (
                (Frame, address.grpc, requests),
                (Heartbeat, address.grpc, heartbeats),
                (RaftFrame, address.http, raft),
            ):
                tasks.create_task(self._keep_open(peer_id, kind.__name__, at, open_stream))

    def _connect(self, name: str, kind: str, target: str) -> AbstractAsyncContextManager[PeerWebSocket]:
        tls = self._tls.http_to_node(name) if self._tls else None
        return connect(self._http_client, target, tls, self._authenticator.timeout_factor, kind, self._frame_bytes_max)

    async def _keep_open(
        self, peer_id: str, kind: str, address: str, open_stream: Callable[[str], Awaitable[None]]
    ) -> None:
        """Open the stream again whenever it ends, with increasing pauses if it fails repeatedly."""
        failures = 0
        while True:
            started_at = loop_time()
            try:
                with self._dialling(peer_id, kind, address) as target:
                    await open_stream(target)
            except InvalidMessage:
                pass  # `_check_hello` refuses the peer for a while
            except DialFailed as failure:
                if not isinstance(failure.__cause__, NoHello):  # a peer that sends no hello may be about to join
                    failures += 1
            raise_if_cancelled()
            if loop_time() - started_at > RETRY_S_MAX:
                failures = 0
            pause_s = longest_pause_s(failures, RETRY_S_MIN, RETRY_S_MAX)
            await asyncio.sleep(self._rng.uniform(pause_s / 2, pause_s))

    @contextmanager
    def _dialling(self, peer_id: str, kind: str, address: str) -> Iterator[str]:
        """The target for a block that opens a stream. Records its failure for this address, and raises DialFailed."""
        started_at = loop_time()
        target = self._learned.target(address) if self._learned else address
        try:
            yield target
        except (*STREAM_ERRORS, NoHello, HelloRefused, NotAuthenticated, TimeoutError) as error:
            self._dials.record_failure(peer_id, kind, address, describe_error(error), started_at)
            if self._learned:
                self._learned.record_failure(address, target)
            raise DialFailed from error

    async def _open_stream(
        self,
        open_call: Callable[[str], AbstractAsyncContextManager[ByteStream]],
        kind: type[Message],
        peer_id: str,
        run: Callable[[PeerStream[Message]], Awaitable[None]],
        target: str,
    ) -> None:
        """Open a stream, exchange hellos, and run it until it ends."""
        async with open_call(target) as call:
            hello = await self._exchange_hellos(call, kind.__name__, peer_id)
            if isinstance(call, PeerWebSocket):
                await self._run_stream(PeerStream(kind, peer_id, incarnation_of(hello), MessageStream(call, kind)), run)
            else:
                await self._open_tethered(call, kind, peer_id, run)

    async def _open_tethered(
        self,
        call: ByteStream,
        kind: type[Message],
        peer_id: str,
        run: Callable[[PeerStream[Message]], Awaitable[None]],
    ) -> None:
        """Open the WebSocket of a gRPC stream, and run it until one of the two ends."""
        address = self._addresses[peer_id]  # `_check_hello` has just found it
        with self._dialling(peer_id, kind.__name__, address.http) as target:
            async with self._connect(address.name, kind.__name__, target) as socket:
                hello = await self._exchange_hellos(socket, kind.__name__, peer_id)
                stream = PeerStream(kind, peer_id, incarnation_of(hello), MessageStream(socket, kind))
                tether = asyncio.ensure_future(end_after_tether(call, stream))
                try:
                    await self._run_stream(stream, run)
                finally:
                    tether.cancel()

    async def _exchange_hellos(self, call: ByteStream, kind: str, peer_id: str) -> Hello:
        """Send a hello and return that of the peer.

        Raises TimeoutError, NotAuthenticated, HelloRefused, and NoHello or one of STREAM_ERRORS if the stream ends.
        """
        async with asyncio.timeout(self._hello_timeout_s):
            hello = await self._authenticator.open_stream(call, kind, self._hello(peer_id))
        self._check_hello(hello, expected_id=peer_id)
        self._accept_incarnation(hello)  # TLS has checked the certificate of the node that was dialled
        return hello

    # Streams after their hellos

    async def _run_stream(
        self, stream: PeerStream[Message], run: Callable[[PeerStream[Message]], Awaitable[None]]
    ) -> None:
        """Run a stream. It replaces an earlier one of the same kind with the same peer.

        Returns at once if the peer was removed, or a newer process of it was accepted, while the hellos were exchanged.
        """
        if stream.peer_id not in self._addresses:
            return
        if self._incarnations.reason_to_refuse(stream.peer_id, stream.incarnation):
            return
        for other in self._streams:
            if other.peer_id == stream.peer_id and other.kind is stream.kind:
                other.ended.set()
        self._streams[stream] = None
        self._dials.record_success(stream.peer_id, stream.kind.__name__)
        try:
            await run(stream)
        finally:
            del self._streams[stream]

    async def _run_requests(self, stream: PeerStream[Frame]) -> None:
        await self._run_session(stream, self._handlers.requests)

    async def _run_raft(self, stream: PeerStream[RaftFrame]) -> None:
        await self._run_session(stream, self._handlers.raft)

    async def _run_session(self, stream: PeerStream[FrameKind], handler: SessionHandler[FrameKind]) -> None:
        session = StreamSession(stream)
        handler.session_began(session)
        try:
            await self._receive(stream, lambda frame: handler.frame_received(session, frame))
        finally:
            handler.session_ended(session)

    async def _run_heartbeats(self, stream: PeerStream[Heartbeat]) -> None:
        handler = self._handlers.raft
        sender = self._heartbeat_senders[stream.peer_id] = HeartbeatSender(stream)
        sending = asyncio.ensure_future(sender.run())
        try:
            await self._receive(stream, partial(self._receive_heartbeat, handler, stream))
        finally:
            sending.cancel()
            if self._heartbeat_senders.get(stream.peer_id) is sender:
                del self._heartbeat_senders[stream.peer_id]

    def _receive_heartbeat(self, handler: RaftHandler, stream: PeerStream[Heartbeat], heartbeat: Heartbeat) -> None:
        check_heartbeat(heartbeat, stream.incarnation.generation)
        self._incarnations.record_position(stream.peer_id, stream.incarnation, heartbeat)
        handler.receive_heartbeat(stream.peer_id, heartbeat)

    async def _receive(self, stream: PeerStream[Message], handle: Callable[[Message], None]) -> None:
        """Pass each message to `handle` until the stream ends. Raises InvalidMessage, and then refuses the peer."""
        reading = asyncio.ensure_future(self._read(stream, handle))
        reading.add_done_callback(lambda _: stream.ended.set())
        try:
            await stream.ended.wait()
            if reading.done():
                reading.result()  # raises the reader's error, if any
        finally:
            reading.cancel()

    async def _read(self, stream: PeerStream[Message], handle: Callable[[Message], None]) -> None:
        with self._supervisor.report_unexpected(f"{stream.kind.__name__}s of {stream.peer_id}", InvalidMessage):
            try:
                while (message := await read_message(stream.stream, stream.kind)) is not None:
                    if stream.ended.is_set():
                        return
                    handle(message)
            except InvalidMessage as error:
                self._dials.refusals.record(stream.peer_id, stream.kind.__name__, str(error), loop_time())
                raise

    @property
    def _handlers(self) -> PeerHandlers:
        assert self._started_handlers is not None, "a stream was opened before the transport was started"
        return self._started_handlers

    @property
    def _http_client(self) -> ClientSession:
        """The client for WebSockets. It is created at the first use, because it needs a running event loop."""
        if self._client is None:
            self._client = make_client_session()
        return self._client

    # Hellos

    def _hello(self, peer_id: str) -> Hello:
        hello = Hello(
            cluster_id=self._cluster_id(),
            node_id=self._node_id,
            target_node_id=peer_id,
            feature_level_min=FEATURE_LEVEL_MIN,
        )
        return self._incarnations.complete_hello(hello, peer_id)

    def _check_hello(self, hello: Hello, expected_id: str | None) -> None:
        """Check that the hello names a member of this cluster, and this node. Raises HelloRefused; changes nothing."""
        if not self._cluster_id():
            raise HelloRefused("the node at this address has not joined a cluster yet")
        if hello.cluster_id != self._cluster_id():
            raise HelloRefused(f"cluster id {hello.cluster_id or '(none)'} is not {self._cluster_id()}")
        if hello.target_node_id != self._node_id:
            raise HelloRefused(f"another node has this address now: {self._node_id}, not {hello.target_node_id}")
        if expected_id is not None and hello.node_id != expected_id:
            raise HelloRefused(f"node {hello.node_id} answered instead of {expected_id}")
        if hello.node_id not in self._addresses:
            raise HelloRefused(f"node {hello.node_id} is not a member")
        if max(hello.feature_level_min, self._stored_level()) < FEATURE_LEVEL_MIN:  # see membership/old_levels.py
            raise HelloRefused(
                f"node {hello.node_id} runs an earlier release in a cluster below feature level {FEATURE_LEVEL_MIN}: "
                "restart it with the release of the other nodes"
            )
        refusal = self._dials.refusals.active(loop_time()).get(hello.node_id)
        if refusal is not None:
            raise HelloRefused(f"node {hello.node_id} has sent an invalid message: {refusal.error}")

    def _accept_incarnation(self, hello: Hello) -> None:
        """Record the process of an authenticated peer, and end the streams of its earlier processes.

        Raises HelloRefused unless both processes are the newest of their nodes, on current disks. If the hello proves
        that this node runs on an old state of its disk, the node is stopped.
        """
        if impossible := reason_why_impossible(hello):
            raise HelloRefused(f"node {hello.node_id} reports {impossible}")
        if reason := self._incarnations.judge(hello):
            raise (OldDiskRefused if self._incarnations.reason_to_doubt_disk(hello) else HelloRefused)(reason)
        peer_id, incarnation = hello.node_id, incarnation_of(hello)
        self._incarnations.accept(peer_id, incarnation)
        for stream in self._streams:
            if stream.peer_id == peer_id and stream.incarnation != incarnation:
                stream.ended.set()
