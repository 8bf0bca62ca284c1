"""Both ports log why a TLS handshake has failed, and end their connections with close_notify."""

import asyncio
import socket
import ssl
import struct
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs
from support.call_server import dispatcher_of
from support.direct import direct_server
from support.grpc_servers import SERVICE, add_service, make_http2_server
from support.http2 import PREFACE
from support.node_certificates import certificates, tls_of
from support.raw_http2 import SETTINGS, frame, request

from ringhold.api.limits import KIB
from ringhold.core.wire.frames import PREAMBLE
from ringhold.node.server.http2 import connection
from ringhold.node.server.http2.server import wait_until

OPENINGS = {"grpc": PREFACE + frame(SETTINGS, 0, 0, b""), "http": PREAMBLE}
LARGE = b"x" * 60 * KIB

pytestmark = pytest.mark.timeout(60)
on_both_ports = pytest.mark.parametrize("port", ["grpc", "http"])


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    own = certificates(tmp_path_factory.mktemp("own") / "certs", "n", users=("alice",))
    other = certificates(tmp_path_factory.mktemp("other") / "certs", users=("alice",))
    return SimpleNamespace(own=own, other=other, tls=tls_of(own, "n"))


def context_of(trusted, identity):
    context = ssl.create_default_context(cafile=trusted / "ca.crt")
    if identity:
        context.load_cert_chain(identity / "alice.crt", identity / "alice.key")
    return context


async def large(_request, _context):
    return LARGE


@asynccontextmanager
async def listening(port, tls):
    """Yields the address of a port that needs client certificates, and the function that stops its server."""
    if port == "http":
        async with direct_server(dispatcher_of({}), context=tls.server_context, needs_certificate=True) as served:
            yield ("127.0.0.1", served.port), served.interface.stop
        return
    server = make_http2_server()
    add_service(server, unary={"Large": large})
    number = server.add_secure_port("127.0.0.1:0", tls.grpc_context)
    await server.start()
    try:
        yield ("127.0.0.1", number), server.stop
    finally:
        await server.stop(0)


def connect(address, context):
    """A socket that raises SSLEOFError if the connection ends without close_notify."""
    plain = socket.create_connection(address, 30)
    if context is None:
        return plain
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    return context.wrap_socket(plain, server_hostname="localhost", suppress_ragged_eofs=False)


def is_served(address, context, port):
    with suppress(OSError), connect(address, context) as client:
        client.sendall(OPENINGS[port])
        return bool(client.recv(1))
    return False


def read_all(client):
    return b"".join(iter(lambda: client.recv(64 * KIB), b""))


@on_both_ports
async def test_each_refusal_is_logged_once_with_its_reason(port, files):
    missing = {"grpc": "peer did not return a certificate", "http": "a direct connection needs a client certificate"}
    refused = {
        missing[port]: context_of(files.own, None),
        "the client's certificate is invalid: ": context_of(files.own, files.other),
        "the client has refused the handshake: ": context_of(files.other, files.own),
        "the client does not use TLS": None,
    }
    async with listening(port, files.tls) as (address, _):
        for reason, context in refused.items():
            with capture_logs() as events:
                for _ in range(2):
                    assert not await asyncio.to_thread(is_served, address, context, port)
                assert await asyncio.to_thread(is_served, address, context_of(files.own, files.own), port)
            (event,) = events
            assert (event["event"], event["log_level"]) == ("tls_handshake_failed", "warning")
            assert (event["port"], event["address"]) == (port, "127.0.0.1")
            assert event["reason"].startswith(reason)


@on_both_ports
async def test_tcp_health_checks_are_not_logged(port, files):
    """They close or reset their connection. A client that leaves within its handshake is logged, but is no warning."""
    async with listening(port, files.tls) as (address, _):
        with capture_logs() as events:
            socket.create_connection(address).close()
            with socket.create_connection(address) as resetting:
                resetting.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            assert await asyncio.to_thread(is_served, address, context_of(files.own, files.own), port)
            assert events == []
            with socket.create_connection(address) as leaving:
                leaving.sendall(b"\x16\x03\x01")
            await wait_until(lambda: events)
        assert [(each["event"], each["log_level"]) for each in events] == [("tls_handshake_abandoned", "info")]


@on_both_ports
async def test_a_stop_sends_close_notify_and_does_not_wait_for_that_of_an_idle_client(port, files, monkeypatch):
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 0.01)
    monkeypatch.setattr(connection, "CONFIRMED_QUIET_S", 0)
    async with listening(port, files.tls) as (address, stop):
        with await asyncio.to_thread(connect, address, context_of(files.own, files.own)) as client:
            client.sendall(OPENINGS[port])
            await asyncio.to_thread(client.recv, 1)
            async with asyncio.timeout(20):  # below the times after which the server would give up on the client
                await stop(3_600)
            assert await asyncio.to_thread(read_all, client)


async def test_a_client_may_send_after_close_notify(files, monkeypatch):
    """Its frames cause no reset, which could discard the responses that it has not read."""
    monkeypatch.setattr(connection, "GOAWAY_WAIT_S_MAX", 0.01)
    monkeypatch.setattr(connection, "QUIET_S", 3_600)
    async with listening("grpc", files.tls) as (address, stop):
        server = stop.__self__
        with await asyncio.to_thread(connect, address, context_of(files.own, files.own)) as client:
            client.sendall(OPENINGS["grpc"] + request(1, f"/{SERVICE}/Large", b""))
            await wait_until(lambda: any(each._answered_at > 0 for each in server.state.connections))
            (own,) = server.state.connections
            stopping = asyncio.create_task(stop(3_600))
            await wait_until(own.done)
            for _ in range(2):
                received_at = own._received_at
                client.sendall(frame(SETTINGS, 1, 0, b""))
                await wait_until(lambda: own._received_at > received_at)  # noqa: B023
            assert (await asyncio.to_thread(read_all, client)).count(b"x") >= len(LARGE)
            assert not stopping.done()
        await stopping
