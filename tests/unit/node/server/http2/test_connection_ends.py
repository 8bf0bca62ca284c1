"""When the gRPC server ends a connection: for a renewal, for silence, and at its stop."""

import asyncio
import socket
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from support.call_server import dispatcher_of
from support.grpc_servers import SERVICE, add_service, echo, echo_all
from support.http2 import ACK, CLOSED_WINDOWS, DATA, GOAWAY, HEADERS, PING, PREFACE, SETTINGS, http_connection
from support.raw_http2 import frame, request

from ringhold.api.limits import KIB
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.grpc.standard_services import add_standard_services
from ringhold.node.server.http2 import connection
from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.server import Http2Server, wait_until
from ringhold.node.server.methods import KV, METHODS

ECHO, NODE_STREAM, GET = f"/{SERVICE}/Echo", f"/{SERVICE}/EchoAll", f"/{KV}/Get"
HEALTH_WATCH = "/grpc.health.v1.Health/Watch"
LARGE = b"x" * 40 * KIB
PINGS = {"ping_after_s": 0.01, "ping_timeout_s": 0.01}

pytestmark = pytest.mark.timeout(60)


async def never_answer(_request, _deadline):
    await asyncio.Event().wait()


async def large(_request, _context):
    return LARGE


@asynccontextmanager
async def server_with(**settings):
    server = Http2Server(Http2Config(**settings))
    server.add_generic_rpc_handlers(client_services(dispatcher_of({METHODS[GET[1:]]: never_answer})))
    add_service(server, unary={"Echo": echo, "Large": large}, stream={"EchoAll": echo_all})
    await add_standard_services(server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield SimpleNamespace(server=server, port=port, connections=server.state.connections)
    finally:
        await server.stop(0)


async def call(client, stream):
    client.call(stream, ECHO)
    client.message(stream, b"x")
    return (await client.status())[:2]


async def confirm_goaway(client):
    await client.frame_of(GOAWAY)
    client.send(PING, (await client.frame_of(PING)).payload, flags=ACK)
    await client.frame_of(GOAWAY)


async def test_a_renewal_lets_calls_finish_and_spares_later_connections():
    async with server_with() as served, http_connection(served.port) as old:
        old.call(1, NODE_STREAM)
        await old.sync()
        served.server.renew_connections(0.01)
        served.server.renew_connections(3_600)  # does not postpone it
        async with http_connection(served.port) as new:
            await confirm_goaway(old)
            old.message(1, b"late")
            assert (await old.frame_of(DATA)).payload.endswith(b"late")
            assert GOAWAY not in {each.kind for each in await new.sync()}


@pytest.mark.parametrize(
    ("silent_call", "settings"),
    [(NODE_STREAM, {}), (GET, {"busy_ping_timeout_s": 0.02}), (None, {"idle_ping_timeout_s": 0.02})],
)
async def test_a_silent_connection_is_closed_after_the_timeout_for_its_calls(silent_call, settings):
    timeouts = {"busy_ping_timeout_s": 3_600, "idle_ping_timeout_s": 3_600, **settings}
    async with server_with(**PINGS, **timeouts) as served, http_connection(served.port) as client:
        if silent_call:
            client.call(1, silent_call, [("grpc-timeout", "60S")])
            client.message(1, b"\n\1k", is_last=silent_call == GET)
        await client.frame_of(PING)
        await wait_until(lambda: not served.connections)


async def test_unread_output_shortens_the_timeout():
    async with (
        server_with(**PINGS, busy_ping_timeout_s=0.02) as served,
        http_connection(served.port, CLOSED_WINDOWS) as client,
    ):
        client.call(1, HEALTH_WATCH)
        client.message(1, b"")
        await client.frame_of(HEADERS)
        await wait_until(lambda: not served.connections)


@pytest.mark.parametrize(("open_call", "busy_s"), [(None, 0.01), (HEALTH_WATCH, 0.01), (GET, 3_600)])
async def test_a_paused_client_keeps_its_connection(open_call, busy_s):
    """It outlasts two silent nodes that connect after it, one after the other."""
    async with server_with(**PINGS, busy_ping_timeout_s=busy_s) as served, http_connection(served.port) as paused:
        if open_call:
            paused.call(1, open_call, [("grpc-timeout", "60S")])
            paused.message(1, b"")
        await paused.frame_of(PING)
        for _ in range(2):
            async with http_connection(served.port) as node:
                node.call(1, NODE_STREAM)
                await node.frame_of(PING)
                await wait_until(lambda: len(served.connections) < 2)
        assert await call(paused, 3) == (3, 0)


@pytest.mark.parametrize("has_called", [True, False])
async def test_a_client_that_has_read_everything_does_not_delay_the_stop(monkeypatch, has_called):
    """It keeps its socket open. One that has made no call need not even answer the ping."""
    monkeypatch.setattr(connection, "QUIET_S", 3_600)
    monkeypatch.setattr(connection, "CONFIRMED_QUIET_S", 0)
    monkeypatch.setattr(connection, "LINGER_S_MAX", 3_600)
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 60 if has_called else 0.01)
    async with server_with() as served, http_connection(served.port) as client:
        await (call(client, 1) if has_called else client.sync())
        stopping = asyncio.create_task(served.server.stop(3_600))
        if has_called:
            await confirm_goaway(client)
        await stopping


@pytest.mark.parametrize("is_answered_after_ping", [False, True])
async def test_the_stop_waits_for_a_client_that_may_not_have_read_a_response(monkeypatch, is_answered_after_ping):
    """It waits until that client has been quiet for long enough."""
    monkeypatch.setattr(connection, "QUIET_S", 3_600)
    monkeypatch.setattr(connection, "CONFIRMED_QUIET_S", 0)
    monkeypatch.setattr(connection, "LINGER_S_MAX", 3_600)
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 60 if is_answered_after_ping else 0.01)
    async with server_with() as served, http_connection(served.port) as client:
        client.call(1, ECHO)
        await client.sync()
        (own,) = served.connections
        stopping = asyncio.create_task(served.server.stop(3_600))
        if is_answered_after_ping:
            await confirm_goaway(client)
        client.message(1, b"x")
        with pytest.raises(asyncio.IncompleteReadError):
            await client.frame_of(-1)  # until the server has closed its side
        assert not own.is_dispensable()
        monkeypatch.setattr(connection, "QUIET_S", 0)
        await stopping


async def test_the_stop_waits_for_a_response_that_is_still_on_its_way(monkeypatch):
    """The client is slow, and quiet. If the socket were closed, its next frame would make the system drop the rest."""
    monkeypatch.setattr(connection, "QUIET_S", 0)
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 0.01)
    async with server_with() as served:
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * KIB)
            client.settimeout(30)
            client.connect(("127.0.0.1", served.port))
            await wait_until(lambda: served.connections)
            (own,) = served.connections
            own._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * len(LARGE))
            client.sendall(PREFACE + frame(SETTINGS, 0, 0, b"") + request(1, f"/{SERVICE}/Large", b""))
            await wait_until(lambda: own._answered_at > 0)
            stopping = asyncio.create_task(served.server.stop(3_600))
            await wait_until(own.done)
            assert not own.is_dispensable()
            client.sendall(frame(SETTINGS, ACK, 0, b""))
            received = await asyncio.to_thread(b"".join, iter(lambda: client.recv(64 * KIB), b""))
            assert received.count(b"x") >= len(LARGE)
            await stopping  # although the client keeps its socket open
