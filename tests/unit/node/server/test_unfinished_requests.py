"""Requests that never end are refused or limited: on the gRPC port and on the HTTP port (P12)."""

import asyncio
import gc
import socket
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from hashlib import sha256

import grpc
import pytest
from aiohttp import web
from support.call_server import call_server
from support.rest import request_bytes, rest_node

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.cluster.peers.peer_methods import PeerMethod, peer_service
from ringhold.node.process.servers import make_grpc_server
from ringhold.node.server.grpc.standard_services import add_standard_services
from ringhold.node.server.http_connections import serving_http
from ringhold.ring.access import AccessRules, Token, User

RULES = AccessRules().changed([User("root", ("admin",)), Token(sha256(b"t").digest(), "root")])


async def echo(stream):
    while isinstance(message := await stream.read(), bytes):
        await stream.write(message)


@asynccontextmanager
async def channel_to_node():
    async with rest_node(rules=RULES) as node:
        server = make_grpc_server(Limits(), MemoryBudget(128 * MIB))
        server.add_generic_rpc_handlers((*node.services, peer_service({PeerMethod.EXCHANGE: echo})))
        await add_standard_services(server)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(60):
            yield channel
        await server.stop(0)


async def reason_of(call):
    with pytest.raises(grpc.aio.AioRpcError) as refusal:
        await call.read()
    return from_rpc_error(refusal.value).reason


@pytest.mark.parametrize("method", ["KV/Set", "KV/Watch", "Cluster/Scrub"])
async def test_a_stranger_is_refused_before_the_request(method):
    """The client has sent only the headers of the call."""
    async with channel_to_node() as channel:
        assert await reason_of(channel.stream_stream(f"/ringhold.v1.{method}")()) == "UNAUTHENTICATED"


@pytest.mark.long
async def test_streams_of_nodes_have_no_limit_after_their_hello():
    """More of them stay open than strangers have places."""
    async with channel_to_node() as channel:
        calls = []
        for _ in range(12):
            calls.append(channel.stream_stream("/ringhold.internal.v1.Peer/Exchange")())
            await calls[-1].write(b"hello")
            assert await calls[-1].read() == b"hello"
        for call in calls:
            await call.write(bytes(MIB))
            assert await call.read() == bytes(MIB)
            call.cancel()


async def read_body(request):
    return web.Response(text=f"{len(await request.content.read())} bytes\n")


@asynccontextmanager
async def http_port():
    """Yields a function that opens a connection. Unchecked bytes may take 1 MiB."""
    application, listener = web.Application(), socket.create_server(("127.0.0.1", 0))
    application.router.add_post("/gossip", read_body)
    async with AsyncExitStack() as stack, asyncio.timeout(60):
        await stack.enter_async_context(serving_http(application, read_body, [listener], None, MemoryBudget(32 * MIB)))

        async def connect():
            reader, writer = await asyncio.open_connection(*listener.getsockname())
            return reader, stack.enter_context(closing(writer))

        yield connect


async def wait_until_closed(reader):
    with suppress(ConnectionError):
        assert await reader.read() == b""


HEADERS = [f"X-{number}: {'x' * 10 * KIB}" for number in range(20)]


@pytest.mark.parametrize(
    "beginning",
    [request_bytes("GET /v1/", None, HEADERS)[:-2], request_bytes("POST /gossip", bytes(200 * KIB))[:-1]],
    ids=["headers", "gossip"],
)
async def test_http_closes_connections_with_too_many_unchecked_bytes(monkeypatch, beginning):
    """No more of them stay than fit, and a new one is served."""
    monkeypatch.setattr("ringhold.node.server.http_connections.FIRST_REQUEST_S_MAX", 600)
    async with http_port() as connect:
        connections = [await connect() for _ in range(12)]
        for _, writer in connections:
            writer.write(beginning)
        open_ones = {asyncio.ensure_future(wait_until_closed(reader)) for reader, _ in connections}
        while len(open_ones) > MIB // len(beginning):
            _, open_ones = await asyncio.wait(open_ones, return_when=asyncio.FIRST_COMPLETED)
        reader, writer = await connect()
        writer.write(request_bytes("POST /gossip", b"ping"))
        assert await reader.readuntil(b"4 bytes\n")
    await asyncio.gather(*open_ones)


async def test_http_does_not_count_finished_requests_or_rest_bodies():
    """One connection can send any amount in complete requests."""
    async with http_port() as connect:
        reader, writer = await connect()
        for line, size in [("POST /gossip", 100 * KIB), ("PUT /v1/keys/k", 2 * MIB)] * 12:
            writer.write(request_bytes(line, bytes(size), HEADERS[:3]))
            assert await reader.readuntil(b"%d bytes\n" % size)


@pytest.mark.long
async def test_refused_calls_are_freed_without_the_garbage_collector():
    """Otherwise gRPC refuses all further calls of the connection, and an idle node never collects."""

    async def answer(request, deadline):
        refusal = asyncio.get_running_loop().create_future()
        refusal.set_exception(Overloaded("OVERLOADED", "no room"))
        return await refusal

    gc.disable()
    try:
        async with call_server(answer, Limits(streams_per_connection_max=4)) as served:
            for _ in range(200):
                with pytest.raises(Overloaded):
                    await served.call(b"", timeout_s=60)
    finally:
        gc.enable()
