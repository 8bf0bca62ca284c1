"""Both clients use a direct connection where it works, and gRPC where it does not."""

import asyncio
import signal
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
from support.call_server import dispatcher_of, serving
from support.direct import IDENTITY, direct_server
from support.node_certificates import certificates, tls_of
from support.polling import poll_until
from support.relay import relay_to

from ringhold import AsyncClient, Client, ClientConfig, Get, InDoubt, Tls
from ringhold.api.client._core.routing import KnownNode
from ringhold.api.client._transport.direct_socket import open_direct
from ringhold.api.client._transport.probes import SocketProber
from ringhold.api.client._transport.tls import make_context
from ringhold.api.connecting.dialer import Dialer
from ringhold.api.limits import MIB, Limits
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.core.wire import frames
from ringhold.node.server.methods import CLUSTER, KV, METHODS
from ringhold.ring.topology import FEATURE_LEVEL

PATIENT = ClientConfig(attempt_timeout_s=60, bulk_attempt_timeout_s=60)


class Node:
    """Each value is the interface that has served it. Over a direct connection, the key `wait` never ends."""

    def __init__(self) -> None:
        self.address = self.http_address = ""
        self.sets: list[tuple[str, kv_pb2.SetRequest]] = []
        self.waiting = 0
        self.topologies = 0
        self.direct = self.dispatcher("direct")

    def dispatcher(self, interface: str):
        handlers = {"Get": self.get, "Set": self.set, "Batch": self.batch}
        by_method = {METHODS[f"{KV}/{name}"]: partial(handler, interface) for name, handler in handlers.items()}
        return dispatcher_of({METHODS[f"{CLUSTER}/Topology"]: self.topology, **by_method})

    async def topology(self, _request, _deadline) -> cluster_pb2.TopologyResponse:
        self.topologies += 1
        node = {"id": IDENTITY[1], "grpc_address": self.address, "http_address": self.http_address}
        partition = {"leader": 0, "leader_age_ms": 0, "log_time_ms": 1_000}
        return cluster_pb2.TopologyResponse(
            cluster_id=IDENTITY[0], feature_level=FEATURE_LEVEL, epoch=1, nodes=[node], partitions=[partition]
        )

    async def get(self, interface: str, request: kv_pb2.GetRequest, _deadline) -> kv_pb2.GetResponse:
        if (interface, request.key) == ("direct", b"wait"):
            self.waiting += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.waiting -= 1
        return kv_pb2.GetResponse(value=interface.encode() * (MIB // 2 if request.key == b"large" else 1))

    async def set(self, interface: str, request: kv_pb2.SetRequest, deadline) -> kv_pb2.SetResponse:
        self.sets.append((interface, request))
        if request.key == b"slow":  # after its attempt timeout, a waiting client checks the leaders every second
            earlier = self.topologies
            await until(lambda: self.topologies >= earlier + 2 or len(self.sets) > 1)
        await self.get(interface, request, deadline)
        return kv_pb2.SetResponse(version=1)

    async def batch(self, interface: str, request: kv_pb2.BatchRequest, deadline) -> kv_pb2.BatchResponse:
        kinds = [(each.WhichOneof("kind"), each) for each in request.operations]
        results = [{kind: await getattr(self, kind)(interface, getattr(each, kind), deadline)} for kind, each in kinds]
        return kv_pb2.BatchResponse(results=results)


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    node = Node()
    async with (
        serving(node.dispatcher("grpc"), Limits(), "nghttp2") as (_, node.address),
        direct_server(node.direct) as node.served,
    ):
        node.http_address = f"127.0.0.1:{node.served.port}"
        yield node


class InThread:
    """A Client whose methods are awaited."""

    def __init__(self, *arguments, **options) -> None:
        self.client = Client(*arguments, **options)

    def __getattr__(self, name: str):
        return partial(asyncio.to_thread, getattr(self.client, name))


@pytest.fixture(params=[AsyncClient, InThread])
def connect(request: pytest.FixtureRequest, node: Node):
    @asynccontextmanager
    async def connected(config: ClientConfig = PATIENT, **options):
        client = request.param(node.address, timeout=120, config=config, **options)
        try:
            yield client
        finally:
            await client.close()

    return connected


async def until(condition) -> None:
    async def holds() -> bool:
        return bool(condition())

    await poll_until(holds)


async def until_direct(client) -> None:
    async def is_direct() -> bool:
        return (await client.get("k")).value == b"direct"

    await poll_until(is_direct)


def never_reopen(monkeypatch: pytest.MonkeyPatch) -> None:
    """After its next failure a client opens no further connection, however slowly the test runs."""
    for name in ("PAUSE_S_MIN", "PAUSE_S_MAX"):
        monkeypatch.setattr(f"ringhold.api.client._transport.direct_pool.{name}", 600.0)


async def test_calls_move_to_the_direct_connection(node: Node, connect) -> None:
    """Also with large responses. A large request uses gRPC. Closing the client closes the connection."""
    async with connect() as client:
        await until_direct(client)
        assert (await client.get("large")).value == b"direct" * (MIB // 2)
        await client.set("k", "v")
        await client.set("k", bytes(MIB))
        assert [interface for interface, _ in node.sets] == ["direct", "grpc"]
    await until(lambda: not node.direct.counters.direct_connections)


@pytest.mark.parametrize("switch", [{"direct": False}, {"use_proxy": True}, {}])
async def test_switches_turn_it_off(connect, switch: dict[str, bool], monkeypatch: pytest.MonkeyPatch) -> None:
    """No connection is even tried. Without an argument the environment says so."""
    opened = []
    monkeypatch.setattr("ringhold.api.client._transport.direct_pool.DirectPool._start_opening", opened.append)
    monkeypatch.setenv("RINGHOLD_DIRECT", "true" if switch else "false")
    async with connect(ClientConfig(**switch)) as client:
        assert [(await client.get("k")).value for _ in range(3)] == [b"grpc"] * 3
    assert opened == []


@pytest.mark.parametrize(
    "greeting",
    [
        b"",
        b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
        frames.PREAMBLE,
        frames.encode_hello(frames.NodeHello("another", IDENTITY[1], [f"{KV}/Get"], MIB, 9)),
        frames.encode_hello(frames.NodeHello(IDENTITY[0], "another", [f"{KV}/Get"], MIB, 9)),
    ],
    ids=["silence", "an earlier release", "an echo", "another cluster", "another node"],
)
async def test_a_stranger_gets_only_the_preamble(node: Node, connect, greeting: bytes, monkeypatch) -> None:
    """So neither the token nor the ids that it would have to name. Calls use gRPC, and do not wait for it."""
    received, accepted = [], asyncio.Event()

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        preamble = await reader.readexactly(len(frames.PREAMBLE))
        writer.write(greeting)
        accepted.set()
        rest = await reader.read() if greeting else await is_done.wait() and b""
        received.append(preamble + rest)
        writer.close()

    is_done = asyncio.Event()
    never_reopen(monkeypatch)
    async with await asyncio.start_server(greet, "127.0.0.1", 0) as stranger:
        node.http_address = f"127.0.0.1:{stranger.sockets[0].getsockname()[1]}"
        config = ClientConfig(attempt_timeout_s=60, connect_timeout_s=600)
        async with connect(config, token="secret") as client:
            await client.get("k")
            await until(accepted.is_set)
            assert (await client.get("k")).value == b"grpc"
        is_done.set()
        await until(lambda: received)
    assert set(received) == {frames.PREAMBLE}


async def test_a_mutation_on_a_lost_connection_is_repeated(node: Node, connect) -> None:
    """With its request id and its anchor, so it takes effect once. A new connection is opened later."""
    async with connect() as client:
        await until_direct(client)
        setting = asyncio.ensure_future(client.set("wait", "v"))
        await until(lambda: node.waiting)
        node.served.interface.is_accepting = False  # a late retry would find a new connection
        for connection in list(node.served.interface._connections):
            connection.abort()
        assert await setting == 1
        (first_interface, first), (second_interface, second) = node.sets
        assert (first_interface, second_interface, first) == ("direct", "grpc", second)
        node.served.interface.is_accepting = True
        await until_direct(client)


@pytest.mark.long
async def test_a_mutation_without_a_response_is_in_doubt(node: Node, connect) -> None:
    """The node learns that the client has gone."""
    async with connect() as client:
        await until_direct(client)
        with pytest.raises(InDoubt, match="no answer came in time"):
            await client.set("wait", "v", timeout=1)
        await until(lambda: node.sets and not node.waiting)


SILENCE_S = 0.15


@pytest.fixture
def short_default_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes SILENCE_S count as the default attempt timeout, which limits only how long a node is silent."""
    monkeypatch.setattr("ringhold.api.client._core.config.ATTEMPT_TIMEOUT_S", SILENCE_S)


@pytest.mark.parametrize(
    "config",
    [
        ClientConfig(attempt_timeout_s=0.2),
        ClientConfig(attempt_timeout_s=SILENCE_S, keepalive_s=600),
        ClientConfig(attempt_timeout_s=600, keepalive_s=0.1, keepalive_timeout_s=0.1),
    ],
    ids=["by a timeout", "by its silence", "by a ping"],
)
@pytest.mark.usefixtures("short_default_timeout")
async def test_a_silent_connection_is_noticed(node: Node, connect, config: ClientConfig, monkeypatch) -> None:
    """The call continues over gRPC."""
    async with relay_to(node.served.port) as relay:
        node.http_address = f"127.0.0.1:{relay.port}"
        async with connect(config) as client:
            await until_direct(client)
            never_reopen(monkeypatch)
            relay.is_silent = True
            assert (await client.get("k")).value == b"grpc"


@pytest.mark.long
@pytest.mark.parametrize("interface", ["direct", "grpc"])
async def test_a_slow_node_gets_a_request_once(node: Node, connect, interface: str) -> None:
    """It takes longer than the default attempt timeout, but answers pings."""
    async with connect(ClientConfig(direct=interface == "direct")) as client:
        if interface == "direct":
            await until_direct(client)
        await client.set("slow", "v")
    assert [served_by for served_by, _ in node.sets] == [interface]


@pytest.mark.long
@pytest.mark.parametrize("connect", [InThread], indirect=True)
async def test_a_response_that_precedes_its_pong_keeps_the_connection(node: Node, connect) -> None:
    async with relay_to(node.served.port, round_trip_s=0.6) as relay:
        node.http_address = f"127.0.0.1:{relay.port}"
        async with connect(replace(PATIENT, keepalive_s=0.4, keepalive_timeout_s=60, connect_timeout_s=60)) as client:
            await until_direct(client)
            assert [(await client.get("k")).value for _ in range(2)] == [b"direct"] * 2


@pytest.mark.long
@pytest.mark.parametrize("connect", [InThread], indirect=True)
@pytest.mark.usefixtures("short_default_timeout")
async def test_a_slow_handshake_outlives_its_attempt(node: Node, connect, caplog, monkeypatch) -> None:
    """Otherwise each call to a distant leader would restart it. Meanwhile, the given endpoint serves the retries."""
    monkeypatch.setattr(SocketProber, "start", lambda *_: False)  # a probe would take as long as the handshake
    caplog.set_level("DEBUG", "ringhold.client")
    async with (
        relay_to(int(node.address.rpartition(":")[2]), round_trip_s=600) as relay,
        connect(ClientConfig(attempt_timeout_s=SILENCE_S, connect_timeout_s=600, direct=False)) as client,
    ):
        node.address = f"127.0.0.1:{relay.port}"

        async def has_failed_twice() -> bool:
            await client.get("k")
            return caplog.text.count(f"Get failed at {node.address}") >= 2

        await poll_until(has_failed_twice)
        assert relay.connections <= 1


@pytest.mark.long
@pytest.mark.usefixtures("short_default_timeout")
async def test_a_silent_grpc_connection_is_given_up(node: Node, connect, caplog: pytest.LogCaptureFixture) -> None:
    """The attempt ends before the deadline, so that the call is retried."""
    caplog.set_level("DEBUG", "ringhold.client")
    async with relay_to(int(node.address.rpartition(":")[2])) as relay:
        node.address = f"127.0.0.1:{relay.port}"
        async with connect(ClientConfig(attempt_timeout_s=SILENCE_S, direct=False)) as client:
            await client.get("k")
            relay.is_silent = True
            caplog.clear()
            with pytest.raises(InDoubt):
                await client.set("k", "v", timeout=2)
    first, *retries = [message for message in caplog.messages if message.startswith("Set failed")]
    assert "NO_ANSWER" in first
    assert retries


async def test_a_node_that_has_left_gets_no_request(node: Node, connect) -> None:
    """Its connections have closed while they were idle, so nothing is in doubt."""
    async with connect() as client:
        await until_direct(client)
        await node.served.interface.stop(60)
        await client.set("k", "v")
        assert [interface for interface, _ in node.sets] == ["grpc"]


@pytest.mark.long
async def test_one_thread_has_several_requests_in_flight(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """It starts no other thread for calls that are answered in time."""
    monkeypatch.setattr("ringhold.api.client._blocking.connections.SIDE_BY_SIDE_S_MAX", 60)
    with Client(node.address, timeout=120, config=PATIENT) as client:

        def values() -> list[bytes]:
            calls = [client._sender.core.get(key, None) for key in ("k", "large", "k")]
            return [record.value[:7] for record in client._sender.connections.run_all(calls, client._sender.run)]

        async def are_all_direct() -> bool:
            return await asyncio.to_thread(values) == [b"direct", b"directd", b"direct"]

        async def has_three_connections() -> bool:  # with fewer, threads may take turns on one
            return (
                await are_all_direct() and len(client._sender.connections._direct._by_address[node.address].idle) >= 3
            )

        await poll_until(has_three_connections)
        monkeypatch.delattr("ringhold.api.client._blocking.connections.in_thread")
        assert await are_all_direct()


async def test_concurrent_mutations_share_a_direct_call(node: Node) -> None:
    """Each keeps its own request id."""
    async with AsyncClient(node.address, timeout=120, config=PATIENT) as client:
        await until_direct(client)
        assert await asyncio.gather(*(client.set(f"k{number}", "v") for number in range(20))) == [1] * 20
    assert node.direct.counters.finished[f"{KV}/Batch", "OK"] == 1
    assert len({request.request_id for _, request in node.sets}) == 20


async def test_tasks_share_a_connection_and_can_be_cancelled(node: Node) -> None:
    """A call that waits holds up no other, and its cancellation reaches the node."""
    async with AsyncClient(node.address, timeout=120, config=PATIENT) as client:
        await until_direct(client)
        waiting = asyncio.create_task(client.get("wait"))
        await until(lambda: node.waiting)
        assert {each.value for each in await asyncio.gather(*(client.get("k") for _ in range(500)))} == {b"direct"}
        waiting.cancel()
        await until(lambda: not node.waiting)
        assert node.direct.counters.direct_connections == 1
        assert (await client.get("k")).value == b"direct"


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_a_signal_ends_a_call_in_the_middle_of_a_frame(error: type[BaseException]) -> None:
    """Its handler can make calls, its exception reaches the program, and no later call gets the rest of the frame."""
    node, loop, stack = Node(), asyncio.new_event_loop(), AsyncExitStack()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def start() -> None:
        _, node.address = await stack.enter_async_context(serving(node.dispatcher("grpc"), Limits(), "nghttp2"))
        node.http_address = f"127.0.0.1:{(await stack.enter_async_context(direct_server(node.direct))).port}"

    def handler(*_) -> None:
        assert client.get("k").value in {b"grpc", b"direct"}
        raise error

    def feed_and_signal(reader: frames.FrameReader, received: bytes) -> None:
        feed(reader, received)
        if reader.unread_bytes > MIB and threading.current_thread() is threading.main_thread():
            signal.raise_signal(signal.SIGUSR1)

    asyncio.run_coroutine_threadsafe(start(), loop).result()
    previous, feed = signal.signal(signal.SIGUSR1, handler), frames.FrameReader.feed
    try:
        with Client(node.address, timeout=120, config=PATIENT) as client, pytest.MonkeyPatch.context() as patch:
            asyncio.run(until(lambda: client.get("k").value == b"direct"))
            patch.setattr(frames.FrameReader, "feed", feed_and_signal)
            with pytest.raises(error):
                client.get("large")
            asyncio.run(until(lambda: client.batch([Get("k")])[0].value == b"direct"))
    finally:
        signal.signal(signal.SIGUSR1, previous)
        asyncio.run_coroutine_threadsafe(stack.aclose(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@pytest.mark.parametrize(
    ("user", "host", "is_opened"), [("alice", "127.0.0.1", True), (None, "127.0.0.1", False), ("alice", "other", False)]
)
async def test_certificates_are_checked_as_with_grpc(tmp_path, user: str | None, host: str, is_opened: bool) -> None:
    """The node's must be valid for the host of its gRPC address, and with `tls_client_auth` a client needs one."""
    folder = certificates(tmp_path / "certs", "a", users=("alice",))
    files = Tls(folder / "ca.crt", *((folder / f"{user}.crt", folder / f"{user}.key") if user else ()))
    context = tls_of(folder, "a").server_context
    async with direct_server(Node().direct, context=context, needs_certificate=True) as served:
        arguments = Dialer(60), ("127.0.0.1", served.port), KnownNode(*IDENTITY, ""), (make_context(files), host), MIB
        if is_opened:
            (await asyncio.to_thread(open_direct, *arguments)).close()
        else:
            with pytest.raises(OSError, match=r"closed|reset|EOF|mismatch|pipe"):
                await asyncio.to_thread(open_direct, *arguments)
