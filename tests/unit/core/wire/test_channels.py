"""gRPC channels: they ignore proxies, and detect dead connections."""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import grpc
import pytest
from support.fake_server import fake_cluster
from support.network_peers import connect_all, peers, serve_http, wait_for
from support.polling import poll_until
from support.relay import relay_to

from ringhold import AsyncClient, Client, RingholdError
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._transport.channels import channel_options
from ringhold.api.limits import Limits
from ringhold.core.wire.channels import Options, keepalive, open_async_channel
from ringhold.node.cluster.peers import grpc_snapshots, network_transport, peer_websocket
from ringhold.node.cluster.peers.peer_websocket import PeerWebSocket, connect, make_client_session, websocket_route
from ringhold.node.process.servers import make_grpc_server

PROXY_VARIABLES = ("http_proxy", "https_proxy", "grpc_proxy", "HTTP_PROXY", "HTTPS_PROXY")


@pytest.fixture
def proxy(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A proxy in the environment variables. It accepts connections and answers nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(10)
        for name in PROXY_VARIABLES:
            monkeypatch.setenv(name, f"http://127.0.0.1:{listener.getsockname()[1]}")
        for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
            monkeypatch.delenv(name, raising=False)
        yield listener


@pytest.mark.usefixtures("proxy")
async def test_nodes_ignore_a_proxy() -> None:
    """They connect to each other directly."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open and a.raft.open and b.raft.open)


@pytest.mark.usefixtures("proxy")
async def test_clients_ignore_a_proxy() -> None:
    """Both clients connect directly."""
    with fake_cluster(1) as cluster:
        with Client(cluster.endpoints) as client:
            assert client.set("k", "v") == 1
        async with AsyncClient(cluster.endpoints) as client_of_loop:
            assert (await client_of_loop.get("k")).value == b"v"


@pytest.mark.long
async def test_a_client_waits_for_a_distant_node() -> None:
    """At round trips of 800 ms its first connection succeeds."""
    with fake_cluster(1) as cluster:
        async with relay_to(int(cluster.endpoints[0].rpartition(":")[2]), 0.8) as relay:
            async with open_async_channel(f"127.0.0.1:{relay.port}", channel_options(ClientConfig())) as channel:
                await asyncio.wait_for(channel.channel_ready(), 30)
            assert relay.connections == 1


def test_a_client_can_use_a_proxy(proxy: socket.socket) -> None:
    """With `use_proxy` it connects through the proxy."""
    with (
        Client(["node.invalid:50051"], config=ClientConfig(use_proxy=True)) as client,
        pytest.raises(RingholdError),
    ):
        client.get("k", timeout=0.5)
    connection, _ = proxy.accept()
    with connection:
        connection.settimeout(10)
        assert connection.recv(1024).startswith(b"CONNECT node.invalid:50051 ")


@pytest.mark.long
@pytest.mark.usefixtures("proxy")
async def test_a_proxy_that_is_down_is_not_taken_for_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the address that has refused the connection."""
    config = ClientConfig(use_proxy=True)
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        refusing = f"127.0.0.1:{not_listening.getsockname()[1]}"
        monkeypatch.setenv("grpc_proxy", f"http://{refusing}")
        with Client(["node.invalid:50051"], config=config) as client, pytest.raises(RingholdError, match=refusing):
            client.get("k", timeout=1.5)
        async with AsyncClient(["node.invalid:50051"], config=config) as client_of_loop:
            with pytest.raises(RingholdError, match=refusing):
                await client_of_loop.get("k", timeout=1.5)


@dataclass
class Ends:
    """How both ends of an open call noticed that the connection is dead."""

    caller: str = ""
    server_ended: asyncio.Event = field(default_factory=asyncio.Event)

    async def caller_has_noticed(self) -> bool:
        return "ping timeout" in self.caller


@asynccontextmanager
async def cut_off(server: grpc.aio.Server, options: Options) -> AsyncIterator[Ends]:
    """Opens a call to a server over a connection with these options, and then drops all packets."""
    ends, began = Ends(), asyncio.Event()

    async def handle(_: object, context: "grpc.aio.ServicerContext[bytes, bytes]") -> None:
        began.set()
        try:
            while isinstance(await context.read(), bytes):
                """Nothing more comes."""
        finally:
            ends.server_ended.set()

    async def wait(call: "grpc.aio.StreamStreamCall[bytes, bytes]") -> None:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call.read()
        ends.caller = str(caught.value.details())

    handlers: dict[str, grpc.RpcMethodHandler[bytes, bytes]] = {"Call": grpc.stream_stream_rpc_method_handler(handle)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", handlers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with relay_to(port) as relay, open_async_channel(f"127.0.0.1:{relay.port}", options) as channel:
            call: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream("/test/Call")()
            await call.write(b"")
            await began.wait()
            relay.is_silent = True
            waiting = asyncio.create_task(wait(call))
            yield ends
            call.cancel()
            await asyncio.gather(waiting, return_exceptions=True)
    finally:
        await server.stop(0)


async def test_the_client_detects_a_dead_server() -> None:
    """Otherwise the call would wait until its deadline."""
    async with cut_off(grpc.aio.server(), keepalive(0.1, 0.2)) as ends:
        await poll_until(ends.caller_has_noticed)


async def test_the_server_detects_a_dead_client() -> None:
    """It releases the resources of the call."""
    async with cut_off(grpc.aio.server(options=keepalive(0.1, 0.2)), ()) as ends:
        async with asyncio.timeout(10):
            await ends.server_ended.wait()


async def test_both_ends_of_a_raft_websocket_detect_a_dead_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """The WebSocket has pings of its own."""
    monkeypatch.setattr(peer_websocket, "PING_S", 0.2)
    ended = asyncio.Event()

    async def live(accepted: PeerWebSocket) -> None:
        assert await accepted.read() is None
        ended.set()

    runner, address = await serve_http([websocket_route(live)])
    try:
        async with (
            asyncio.timeout(10),
            relay_to(int(address.rpartition(":")[2])) as relay,
            make_client_session() as client,
            connect(client, f"127.0.0.1:{relay.port}") as dialling,
        ):
            relay.is_silent = True
            assert await dialling.read() is None
            await ended.wait()
    finally:
        await runner.cleanup()


@pytest.mark.long
async def test_all_channels_and_servers_detect_dead_connections_within_seconds() -> None:
    """With the options that they have in production."""

    async def caller_notices(options: Options) -> None:
        async with cut_off(grpc.aio.server(), options) as ends:
            await poll_until(ends.caller_has_noticed, timeout_s=20)

    async def server_notices() -> None:
        async with cut_off(make_grpc_server(Limits()), ()) as ends, asyncio.timeout(20):
            await ends.server_ended.wait()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(server_notices())
        for options in (
            channel_options(ClientConfig()),
            network_transport.CHANNEL_OPTIONS,
            grpc_snapshots.CHANNEL_OPTIONS,
        ):
            tasks.create_task(caller_notices(options))


async def test_the_server_answers_any_number_of_pings() -> None:
    """gRPC's own clients send many while they measure a connection that the server has no data for."""
    preface, settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
    ping, acknowledged = (bytes((0, 0, 8, 6, flags, 0, 0, 0, 0)) + b"measured" for flags in (0, 1))
    server = make_grpc_server(Limits())
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(10):
            writer.write(preface + settings)
            for _ in range(10):
                writer.write(ping)
                await reader.readuntil(acknowledged)
    finally:
        writer.close()
        await server.stop(0)
