"""Runs complete nodes in one process with an in-memory network, so that their work can be counted.

gRPC's threads and sockets are absent, but frames and heartbeats are serialised and parsed as on a real network, and
client requests arrive as bytes. Only `MemoryTransport` and `MemorySession` replace the nodes' connections. Time is
virtual (benchmarks/calls/virtual_loop.py).
"""

import asyncio
import itertools
import random
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Generic, NoReturn, TypeAlias

import grpc
from google.protobuf.message import Message
from support.fake_device import FakeDevice
from support.fake_gossip_transport import FakeGossipTransport
from support.memory_engine import MemoryEngine
from support.memory_position_store import MemoryPositionStore

from ringhold.api.client._core.routing import Metadata
from ringhold.api.errors import CLUSTER_ID_KEY
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, RaftFrame, SnapshotChunk, SnapshotRequest
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.gossip.config import local
from ringhold.gossip.ports import RequestHandler
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.dial_log import DialLog
from ringhold.node.cluster.peers.incarnations import Incarnations
from ringhold.node.cluster.peers.transport import (
    Chunks,
    FrameKind,
    PeerAddress,
    PeerHandlers,
    SessionEnded,
    Transport,
    Unreachable,
)
from ringhold.node.config import REPLICATION_FACTOR_DEFAULT
from ringhold.node.context import NodeSettings
from ringhold.node.node import NodeParts, RunningNode
from ringhold.node.server.access.access_control import AccessControl
from ringhold.node.server.access.authentication import Authentication
from ringhold.node.server.access.trust import Trust
from ringhold.node.server.dispatcher import Dispatcher
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.methods import KV, METHODS, QUERIES
from ringhold.node.server.metrics.observer import RequestObserver
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.storage.cache import CachedEngine
from ringhold.node.state.storage.opening import open_engine
from ringhold.node.state.storage.sequenced import SequencedEngine
from ringhold.node.state.storage.sync_thread import SyncThread
from ringhold.node.state.storage.synced_position import EnginePosition
from ringhold.ring.access import AccessRules
from ringhold.ring.hashing import partition_of
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.topology import NO_ACCESS_RULES, Topology, group_of_partition

from ..harness.bodies import key_of, path_of
from ..harness.errors import BenchmarkFailed
from ..systems.servers import NODES
from .virtual_loop import THREAD_S

MEMORY = "memory"
LATENCY_S = 0.0003
"""Virtual seconds until a frame arrives, and until the next one can be sent."""

SETTLE_PAUSE_S = 0.05
SETTLE_S_MAX = 120.0
"""In virtual time."""

Kind: TypeAlias = type[Frame] | type[RaftFrame]
"""The type of frame that a session carries."""


class MemorySession(Generic[FrameKind]):
    """One end of a connection. The contract is on `ringhold.node.cluster.peers.transport.Session`."""

    def __init__(self, network: "MemoryNetwork", kind: type[FrameKind], node_id: str, peer_id: str) -> None:
        self._network = network
        self._kind: type[FrameKind] = kind
        self._node_id = node_id
        self._peer_id = peer_id
        self._in_flight: deque[bytes] = deque()  # timers with equal deadlines may fire in any order

    @property
    def peer_id(self) -> str:
        return self._peer_id

    @property
    def is_writable(self) -> bool:
        return True

    def send_now(self, frame: FrameKind, /) -> None:
        self._network.frames += 1
        self._in_flight.append(frame.SerializeToString())
        asyncio.get_running_loop().call_later(LATENCY_S, self._deliver)

    def bytes_received(self) -> int:
        return 0

    async def send(self, frame: FrameKind, /) -> None:
        self.send_now(frame)
        await asyncio.sleep(LATENCY_S)

    def close(self) -> None:
        """Does nothing: this network never blocks."""

    def _deliver(self) -> None:
        encoded = self._in_flight.popleft()
        other = self._network.sessions[self._kind, self._peer_id, self._node_id]
        self._network.handlers[self._kind, self._peer_id].frame_received(other, self._kind.FromString(encoded))


class MemoryTransport:
    """One node's sessions. The contract is on `ringhold.node.cluster.peers.transport.Transport`."""

    def __init__(self, network: "MemoryNetwork", node_id: str, incarnations: Incarnations) -> None:
        self._network = network
        self._node_id = node_id
        self._incarnations = incarnations

    def start(self, handlers: PeerHandlers) -> None:
        self._network.handlers[Frame, self._node_id] = handlers.requests
        self._network.handlers[RaftFrame, self._node_id] = handlers.raft

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        """A session begins as soon as both nodes have requested it."""
        for peer_id in addresses:
            self._network.request_sessions(self._node_id, peer_id)

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        self._incarnations.add_position(heartbeat)
        asyncio.get_running_loop().call_later(
            LATENCY_S, self._deliver_heartbeat, peer_id, heartbeat.SerializeToString()
        )

    def _deliver_heartbeat(self, peer_id: str, encoded: bytes) -> None:
        self._network.handlers[RaftFrame, peer_id].receive_heartbeat(self._node_id, Heartbeat.FromString(encoded))

    async def fetch_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        chunks: list[SnapshotChunk] = []
        for chunk in chunks:
            yield chunk
        raise SessionEnded("snapshots are not supported here")

    def unreachable(self) -> dict[str, Unreachable]:
        return {}

    async def stop(self) -> None:
        """Does nothing: the process ends together with its nodes."""


@dataclass
class MemoryNetwork:
    """All connections between the nodes, and the number of frames sent."""

    handlers: dict[tuple[Kind, str], Any] = field(default_factory=dict)
    """The receiver of frames, by frame type and node id."""
    wanted: set[tuple[str, str]] = field(default_factory=set)
    sessions: dict[tuple[Kind, str, str], MemorySession[Any]] = field(default_factory=dict)
    frames: int = 0

    def request_sessions(self, node_id: str, peer_id: str) -> None:
        """Request sessions from one node to another."""
        self.wanted.add((node_id, peer_id))
        if (peer_id, node_id) in self.wanted and (Frame, peer_id, node_id) not in self.sessions:
            self._connect(Frame, node_id, peer_id)
            self._connect(RaftFrame, node_id, peer_id)

    def _connect(self, kind: Kind, *pair: str) -> None:
        loop = asyncio.get_running_loop()
        for node_id, peer_id in (pair, reversed(pair)):
            session = self.sessions[kind, node_id, peer_id] = MemorySession[Any](self, kind, node_id, peer_id)
            loop.call_soon(self.handlers[kind, node_id].session_began, session)


@dataclass(frozen=True)
class CallDetails(grpc.HandlerCallDetails):
    """The details of a call that gRPC passes to `service`."""

    method: str
    invocation_metadata: tuple[()] = ()


class CallContext:
    """The context of a call without a deadline. The call must not fail."""

    reports_unsent_responses = True

    def __init__(self) -> None:
        self.metadata: Sequence[tuple[str, str]] = ()

    def invocation_metadata(self) -> Sequence[tuple[str, str]]:
        return self.metadata

    def peer(self) -> str:
        """The address of the client."""
        return "ipv4:127.0.0.1:1"

    def time_remaining(self) -> None:
        """None: the call has no deadline."""

    def done(self) -> bool:
        return False

    def add_done_callback(self, callback: Callable[[object], object]) -> None:
        """The client reads an answer at once."""
        callback(self)

    async def abort_with_status(self, status: grpc.Status) -> NoReturn:
        raise BenchmarkFailed(f"a request failed: {status.details}")


class NodeServer:
    """Calls a node as a client does: with encoded requests, through the handlers that gRPC calls.

    If `rules` have users, calls need the `credentials` of one of them.
    """

    def __init__(
        self,
        node: RunningNode,
        clock: LoopClock,
        rules: AccessRules = NO_ACCESS_RULES,
        credentials: Metadata = (),
    ) -> None:
        limits = node.settings.limits
        access = AccessControl(
            rules=lambda: rules,
            are_rules_current=lambda: True,
            authentication=Authentication(cluster=""),
            trust=Trust(level="everyone"),
            audit=lambda _event, /, **_figures: None,
            clock=clock,
        )
        backends: Any = SimpleNamespace(gateway=node.gateway, secrets=ClusterSecrets([b"secret"]))
        methods = [method for name, method in METHODS.items() if name.startswith((KV, f"{QUERIES}/Query"))]
        dispatcher = Dispatcher(
            handlers={method: method.handler(backends) for method in methods},
            check_ready=node.check_ready,
            cluster_id=lambda: node.topology_store.cluster_id,
            limits=limits,
            clock=clock,
            supervisor=node.supervisor,
            access=access,
            warn=lambda *_, **__: None,
        )
        dispatcher.report_to(RequestObserver(node))
        self._topology_store = node.topology_store
        self._credentials = credentials
        self._context = CallContext()
        self._services = client_services(dispatcher)

    def method(self, name: str) -> Callable[[bytes], Any]:
        """A coroutine function that returns the encoded answer to an encoded request. It raises BenchmarkFailed."""
        handlers = (each.service(CallDetails(path_of(name))) for each in self._services)
        handler: Any = next(each for each in handlers if each is not None)
        answer, context = handler.unary_unary, self._context
        cluster_id = (CLUSTER_ID_KEY, self._topology_store.cluster_id)
        context.metadata = (("user-agent", "grpc-python"), *self._credentials, cluster_id)

        async def call(request: bytes) -> bytes:
            encoded: bytes = await answer(request, context)
            return encoded

        return call


@dataclass(frozen=True, slots=True)
class ClusterSize:
    """The size of a cluster with three replicas of each partition, or one on each node if there are fewer nodes."""

    nodes: int = NODES
    partitions: int = 64

    @property
    def node_ids(self) -> Sequence[str]:
        """
        >>> ClusterSize(nodes=2).node_ids
        ['n1', 'n2']
        """
        return [f"n{number}" for number in range(1, self.nodes + 1)]


@dataclass(frozen=True)
class InProcessCluster:
    """The nodes and their servers by node id, and the network."""

    nodes: Mapping[str, RunningNode]
    servers: Mapping[str, NodeServer]
    network: MemoryNetwork
    failures: list[BaseException]

    @property
    def node_ids(self) -> Sequence[str]:
        return list(self.nodes)

    @property
    def topology(self) -> Topology:
        return self.nodes[self.node_ids[0]].topology_store.topology

    def is_settled(self) -> bool:
        """Whether all nodes are ready and every partition is led by its preferred leader."""
        if not all(node.is_ready for node in self.nodes.values()):
            return False
        leaders = ((group_of_partition(number), targets[0]) for number, targets in enumerate(self.topology.targets))
        return all(self.nodes[leader].groups.has_read_lease(group) for group, leader in leaders)

    def check_no_failures(self) -> None:
        """Raises BenchmarkFailed if a node has failed."""
        if self.failures:
            raise BenchmarkFailed("a node has failed") from self.failures[0]

    def leader_of(self, key: bytes) -> NodeServer:
        """The server of the preferred leader of the key's partition."""
        topology = self.topology
        return self.servers[topology.targets[partition_of(key, topology.partitions)][0]]

    def keys_led_by(self, node_id: str, count: int) -> list[bytes]:
        """`count` keys that the node leads, evenly distributed over its partitions.

        Raises BenchmarkFailed if it leads no partition.
        """
        led = {number for number, targets in enumerate(self.topology.targets) if targets[0] == node_id}
        if not led:
            raise BenchmarkFailed(f"node {node_id} leads no partition: use more partitions or fewer nodes")
        keys: list[bytes] = []
        used: set[int] = set()
        for key in map(key_of, itertools.count()):
            if len(keys) == count:
                break
            partition = partition_of(key, self.topology.partitions)
            if partition in led - used:
                keys.append(key)
                used.add(partition)
            if used == led:
                used.clear()
        return keys

    async def call(self, node_id: str, method: str, request: Message) -> bytes:
        """Send a request that is not measured. Returns the encoded answer."""
        answer: bytes = await self.servers[node_id].method(method)(request.SerializeToString())
        return answer


def sync_without_thread(syncs: SyncThread, wanted: int, report_end: Callable[[], None]) -> None:
    """Virtual time does not wait for a thread."""
    syncs._sync(wanted)  # noqa: SLF001
    report_end()


def engine_of(kind: str, folder: Path) -> SequencedEngine:
    """An engine as a node opens it, except that its synced position is kept in memory."""
    clock = LoopClock()
    if kind == MEMORY:
        engine: Any = MemoryEngine(before_sync=lambda: clock.sleep(THREAD_S))
        engine.ends_sync_within = lambda wait_s: wait_s >= THREAD_S
    else:
        folder.mkdir()
        open_engine(kind, folder).close()  # most nodes run on a store that they have reopened
        engine = open_engine(kind, folder)
        engine._syncs._request = partial(sync_without_thread, engine._syncs)  # noqa: SLF001
    return SequencedEngine(engine, MemoryPositionStore(EnginePosition(1, 0), clock.now))


def settings_of(node_id: str, size: ClusterSize, engine: str, limits: Limits) -> NodeSettings:
    return NodeSettings(
        slow_request_s=0.1,
        node=NodeDescriptor(
            node_id, node_id, f"{node_id}:50051", http_address_of(node_id), host=node_id, zone="", weight=1
        ),
        generation=1,
        cluster="one-process",
        seeds=tuple(map(http_address_of, size.node_ids)),
        bootstrap_expect=size.nodes,
        partitions=size.partitions,
        replication_factor=REPLICATION_FACTOR_DEFAULT,
        engine=engine,
        disk_reserve_bytes=0,
        snapshot_bytes_per_s_max=0,
        reads="lease",
        sync_wait_s_max=THREAD_S,
        limits=limits,
        gossip=local(),
    )


def http_address_of(node_id: str) -> str:
    return f"{node_id}:50052"


def create_node(
    node_id: str,
    engine: SequencedEngine,
    settings: NodeSettings,
    network: MemoryNetwork,
    exchange_handlers: dict[str, RequestHandler],
    failures: list[BaseException],
) -> RunningNode:
    """Create a node without starting it. Its gossip handler is added to `exchange_handlers`."""

    def transport(
        store: TopologyStore, incarnations: Incarnations, supervisor: Supervisor, dial_log: DialLog
    ) -> Transport:
        return MemoryTransport(network, node_id, incarnations)

    async def remember(cluster_id: str, formed: bool) -> None:
        """Does nothing: no node restarts."""

    async def report_ready(is_ready: bool) -> None:
        """Does nothing: the clients ask the node itself."""

    parts = NodeParts(
        engine=CachedEngine(engine),
        progress=engine,
        device=FakeDevice(),
        persist_cluster=remember,
        pin_level=lambda _: asyncio.sleep(0),
        make_transport=transport,
        gossip_exchange=FakeGossipTransport(
            handlers=exchange_handlers, origin=settings.node.http_address, cut=lambda source, target: False
        ),
        clock=LoopClock(),
        rng=random.Random(node_id),
        log=lambda event, /, **figures: None,
        warn=lambda event, /, **figures: None,
        report_ready=report_ready,
        on_failure=lambda part, error: failures.append(error),
        on_request_error=lambda request, error: failures.append(error),
    )
    node = RunningNode(settings, parts)
    exchange_handlers[settings.node.http_address] = node.membership.handle_exchange
    return node


@asynccontextmanager
async def in_process_cluster(kind: str, folder: Path, size: ClusterSize) -> AsyncIterator[InProcessCluster]:
    """A new, settled cluster with engines of this kind. Must run in `run_in_virtual_time`. Raises BenchmarkFailed."""
    limits, network = Limits(), MemoryNetwork()
    exchange_handlers: dict[str, RequestHandler] = {}
    failures: list[BaseException] = []
    engines = {node_id: engine_of(kind, folder / node_id) for node_id in size.node_ids}
    nodes = {
        node_id: create_node(
            node_id, engines[node_id], settings_of(node_id, size, kind, limits), network, exchange_handlers, failures
        )
        for node_id in size.node_ids
    }
    servers = {node_id: NodeServer(node, LoopClock()) for node_id, node in nodes.items()}
    cluster = InProcessCluster(nodes, servers, network, failures)
    try:
        for node in nodes.values():
            await node.start()
        async with asyncio.timeout(SETTLE_S_MAX):
            while not cluster.is_settled():
                await asyncio.sleep(SETTLE_PAUSE_S)
                cluster.check_no_failures()
        yield cluster
        cluster.check_no_failures()
    finally:
        for node in nodes.values():
            await node.supervisor.stop()
        for engine in engines.values():
            engine.close()
