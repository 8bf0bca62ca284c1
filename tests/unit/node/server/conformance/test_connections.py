"""The life of connections and of the server: age, GOAWAY, stop, TLS."""

import asyncio
import resource
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc
import pytest
from support.certificates import has_openssl, make_certificates
from support.grpc_servers import SERVICE, Context, MakeServer, add_service, serving
from support.http2 import DATA, GOAWAY, HttpConnection, http_connection
from support.polling import poll_until

from ringhold.node.server.http2.server import Http2Server

CONNECTIONS = 1_000


async def echo(request: bytes, _: Context) -> bytes:
    return request


class Gate:
    """A method whose calls run until the gate opens."""

    def __init__(self) -> None:
        self.began = asyncio.Event()
        self.opens = asyncio.Event()
        self.ended = asyncio.Event()

    async def wait(self, _: bytes, __: Context) -> bytes:
        self.began.set()
        try:
            await self.opens.wait()
        finally:
            self.ended.set()
        return b"done"


async def test_connection_that_is_too_old(make_server: MakeServer) -> None:
    """The client gets a GOAWAY. The call in progress continues, and later ones use a new connection."""
    gate, options = Gate(), (("grpc.max_connection_age_ms", 100),)
    async with serving(make_server, options, unary={"Wait": gate.wait, "Echo": echo}) as served:
        call = served.unary("Wait")(b"")
        async with http_connection(served.port) as client, asyncio.timeout(20):
            client.call(1, f"/{SERVICE}/Wait")
            client.message(1, b"")
            await client.frame_of(GOAWAY)
            gate.opens.set()
            assert (await client.frame_of(DATA)).payload.endswith(b"done")
        assert await call == b"done"
        assert await served.unary("Echo")(b"x") == b"x"


async def test_stop_waits_for_calls(make_server: MakeServer) -> None:
    """The client gets a GOAWAY, calls in progress end normally, and new ones are refused."""
    gate = Gate()
    async with serving(make_server, unary={"Wait": gate.wait}) as served, asyncio.timeout(20):
        async with http_connection(served.port) as client:
            client.call(1, f"/{SERVICE}/Wait")
            client.message(1, b"")
            await gate.began.wait()
            stopping = asyncio.create_task(served.server.stop(60))
            await client.frame_of(GOAWAY)
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await served.unary("Wait")(b"")
            assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
            assert not stopping.done()
            gate.opens.set()
            assert (await client.frame_of(DATA)).payload.endswith(b"done")
        await stopping


async def test_stop_cancels_what_takes_longer(make_server: MakeServer) -> None:
    """After the grace period, the remaining calls are cancelled, and their handlers end."""
    gate = Gate()

    async def flood(_: bytes, __: Context) -> AsyncIterator[bytes]:
        while True:
            yield bytes(100_000)

    async with serving(make_server, unary={"Wait": gate.wait}, unary_stream={"Flood": flood}) as served:
        waiting, flooded = served.unary("Wait")(b""), served.unary_stream("Flood")(b"")
        assert await flooded.read() == bytes(100_000)
        async with asyncio.timeout(20):
            await gate.began.wait()
            await served.server.stop(0.1)
            await gate.ended.wait()
            while await received(flooded):
                """What was sent before the stop."""
            for call in (waiting, flooded):
                assert await call.code() in {grpc.StatusCode.CANCELLED, grpc.StatusCode.UNAVAILABLE}


async def received(call: "grpc.aio.UnaryStreamCall[bytes, bytes]") -> bool:
    """Whether the stream still has a message."""
    try:
        return isinstance(await call.read(), bytes)
    except grpc.aio.AioRpcError:
        return False


@pytest.mark.long
async def test_servers_can_be_started_and_stopped_repeatedly(make_server: MakeServer) -> None:
    """With and without calls, in one process."""
    for number in range(20):
        gate = Gate()
        async with serving(make_server, unary={"Wait": gate.wait, "Echo": echo}) as served, asyncio.timeout(20):
            assert await served.unary("Echo")(b"x") == b"x"
            calls = [served.unary("Wait")(b"") for _ in range(number % 3)]
            if calls:
                await gate.began.wait()
            await served.server.stop(None)
            await asyncio.gather(*calls, return_exceptions=True)


async def test_stop_of_a_server_that_was_never_called(make_server: MakeServer) -> None:
    """`stop` may be repeated. `wait_for_termination` returns afterwards."""
    async with serving(make_server) as served, asyncio.timeout(20):
        waiting = asyncio.create_task(served.server.wait_for_termination())
        await served.server.stop(5)
        await served.server.stop(None)
        await waiting


async def test_stop_before_the_start(make_server: MakeServer) -> None:
    """It does nothing: a node may fail between creating and starting its server."""
    server = make_server(())
    server.add_insecure_port("127.0.0.1:0")
    async with asyncio.timeout(20):
        await server.stop(5)


async def test_address_in_use(make_server: MakeServer) -> None:
    """Binding it raises RuntimeError."""
    async with serving(make_server) as served:
        other = make_server((("grpc.so_reuseport", 0),))
        with pytest.raises(RuntimeError):
            other.add_insecure_port(served.address)
        await other.start()
        await other.stop(None)


@pytest.mark.exhaustive
async def test_a_thousand_connections(make_server: MakeServer) -> None:
    """Each has a call in progress. All are answered."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))  # both ends are in this process
    arrived, gate = 0, asyncio.Event()

    async def wait(_: bytes, __: Context) -> bytes:
        nonlocal arrived
        arrived += 1
        await gate.wait()
        return b"done"

    async def all_arrived() -> bool:
        return arrived == CONNECTIONS

    async def call(client: HttpConnection) -> bytes:
        client.call(1, f"/{SERVICE}/Wait")
        client.message(1, b"")
        return (await client.frame_of(DATA)).payload

    async with serving(make_server, unary={"Wait": wait}) as served, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(http_connection(served.port)) for _ in range(CONNECTIONS)]
        calls = asyncio.gather(*map(call, clients))
        await poll_until(all_arrived)
        gate.set()
        assert set(await calls) == {b"\0\0\0\0\4done"}
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.long
@pytest.mark.skipif(not has_openssl(), reason="TLS WAS NOT TESTED: the command openssl is missing")
async def test_tls(make_server: MakeServer, tmp_path: Path) -> None:
    """The handler learns that the connection is encrypted. A client without TLS is refused."""
    certificates = make_certificates(tmp_path / "certificates")
    pair = (certificates.server_key.read_bytes(), certificates.server.read_bytes())
    found: dict[str, list[bytes]] = {}

    async def describe(_: bytes, context: Context) -> bytes:
        found.update({key: list(values) for key, values in context.auth_context().items()})
        return context.peer().encode()

    server = make_server((("grpc.so_reuseport", 0),))
    add_service(server, unary={"Describe": describe})
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates.server, certificates.server_key)
    context.set_alpn_protocols(["h2"])
    credentials = context if isinstance(server, Http2Server) else grpc.ssl_server_credentials([pair])
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    address, path = f"127.0.0.1:{port}", f"/{SERVICE}/Describe"
    trusted = grpc.ssl_channel_credentials(certificates.authority.read_bytes())
    async with grpc.aio.secure_channel(address, trusted) as channel:
        describing: Any = channel.unary_unary(path)
        assert (await describing(b"")).startswith(b"ipv4:127.0.0.1:")
    assert found["transport_security_type"] == [b"ssl"]
    async with grpc.aio.insecure_channel(address) as channel:
        describing = channel.unary_unary(path)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await describing(b"", timeout=10)
        assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
    await server.stop(0)
