"""No response with a message ends before its request, because Envoy would discard what the client has not read yet."""

import asyncio
import gzip
from contextlib import asynccontextmanager

import grpc
import pytest
from support.call_server import dispatcher_of
from support.grpc_servers import SERVICE, add_service
from support.http2 import CANCEL, DATA, END_HEADERS, END_STREAM, HEADERS, RST_STREAM, http_connection, literal, prefix

from ringhold.api.errors import Reason, error_for
from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.process.servers import make_grpc_server
from ringhold.node.server.grpc import request_end
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.http2.server import wait_until
from ringhold.node.server.methods import KV, METHODS

GET = f"/{KV}/Get"
ECHO, PAGES, FAILING_PAGES, WATCH = (f"/{SERVICE}/{name}" for name in ("Echo", "Pages", "FailingPages", "Watch"))
VALUE = bytes(20 * KIB)
RESPONSE = kv_pb2.GetResponse(value=VALUE).SerializeToString()
OK, NOT_FOUND, RESOURCE_EXHAUSTED, UNIMPLEMENTED, UNAVAILABLE = 0, 5, 8, 12, 14

pytestmark = pytest.mark.timeout(60)


def message_for(key):
    request = kv_pb2.GetRequest(key=key).SerializeToString()
    return prefix(len(request)) + request


MESSAGE = message_for(b"k")
COMPRESSED = gzip.compress(MESSAGE[5:])


@pytest.fixture(autouse=True)
def endless_wait(monkeypatch):
    """A status that waits by mistake makes its test time out."""
    monkeypatch.setattr(request_end, "REQUEST_END_WAIT_S", 1_000.0)


async def get(request, _deadline):
    if request.key == b"absent":
        raise error_for(Reason.KEY_NOT_FOUND, "no such key", {})
    if request.key == b"later":
        await asyncio.sleep(0)
    return kv_pb2.GetResponse(value=VALUE)


async def respond(_request, _context):
    return RESPONSE


async def pages(_request, _context):
    yield RESPONSE


async def failing_pages(_request, context):
    await context.write(RESPONSE)
    await context.abort(grpc.StatusCode.UNAVAILABLE, "the node is cut off")


async def failing_watch(_requests, context):
    await failing_pages(await context.read(), context)


@asynccontextmanager
async def connected(watch=failing_watch):
    """Yields a client and its server."""
    server = make_grpc_server(Limits())
    server.add_generic_rpc_handlers(client_services(dispatcher_of({METHODS[GET[1:]]: get})))
    streams = {"Pages": pages, "FailingPages": failing_pages}
    add_service(server, unary={"Echo": respond}, unary_stream=streams, stream={"Watch": watch})
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with http_connection(port) as client:
            yield client, server
    finally:
        await server.stop(0)


async def read_response(client):
    """Reads the message, and checks that nothing follows it yet."""
    body = b""
    while len(body) < len(RESPONSE):
        body += (await client.frame_of(DATA)).payload
    assert body == prefix(len(RESPONSE)) + RESPONSE
    assert [each for each in await client.sync() if each.kind in {HEADERS, RST_STREAM}] == []


@pytest.mark.parametrize(
    ("path", "headers", "frames", "code"),
    [
        pytest.param(GET, [], [MESSAGE], OK, id="one frame"),
        pytest.param(GET, [], [message_for(b"later")], OK, id="a handler that waits"),
        pytest.param(GET, [], [MESSAGE[:5], MESSAGE[5:]], OK, id="two frames"),
        pytest.param(GET, [], [None, MESSAGE], OK, id="a pause after the headers"),
        pytest.param(GET, [("x-large", "x" * 3 * KIB)], [MESSAGE], OK, id="large headers"),
        pytest.param(
            GET,
            [("grpc-encoding", "gzip")],
            [prefix(len(COMPRESSED), is_compressed=True) + COMPRESSED],
            OK,
            id="compressed",
        ),
        pytest.param(ECHO, [], [MESSAGE], OK, id="outside the dispatcher"),
        pytest.param(PAGES, [], [MESSAGE], OK, id="a stream of responses"),
        pytest.param(FAILING_PAGES, [], [MESSAGE], UNAVAILABLE, id="an error after a response"),
        pytest.param(WATCH, [], [MESSAGE], UNAVAILABLE, id="a stream of requests"),
    ],
)
async def test_the_status_follows_the_end_of_the_request(path, headers, frames, code):
    """The message does not wait, and the stream is not reset."""
    async with connected() as (client, server):
        client.call(1, path, headers)
        for data in frames:
            if data is None:
                await client.sync()
            else:
                client.data(1, data)
        await read_response(client)
        client.send(DATA, flags=END_STREAM, stream=1)
        assert (await client.status())[1] == code
        assert await client.sync() == []
        assert server.state.pool.client_memory.used_bytes == server.state.pool.anonymous_memory.used_bytes == 0


async def test_trailers_also_end_a_request():
    async with connected() as (client, _):
        client.call(1, GET)
        client.data(1, MESSAGE)
        await read_response(client)
        client.send(HEADERS, literal("x-last", "1"), flags=END_HEADERS | END_STREAM, stream=1)
        assert (await client.status())[1] == OK


@pytest.mark.parametrize("path", [GET, PAGES])
async def test_a_request_that_never_ends_gets_its_status(path, monkeypatch):
    monkeypatch.setattr(request_end, "REQUEST_END_WAIT_S", 0.02)
    async with connected() as (client, _):
        client.call(1, path)
        client.data(1, MESSAGE)
        assert (await client.status())[1] == OK


@pytest.mark.long
async def test_the_wait_ends_before_the_deadline():
    async with connected() as (client, _):
        client.call(1, GET, [("grpc-timeout", "3S")])
        client.data(1, MESSAGE)
        assert (await client.status())[1] == OK


@pytest.mark.parametrize(
    ("path", "data", "code"),
    [(GET, message_for(b"absent"), NOT_FOUND), ("/absent/Method", b"", UNIMPLEMENTED)],
    ids=["error", "unknown method"],
)
async def test_a_status_without_a_message_does_not_wait(path, data, code):
    async with connected() as (client, _):
        client.call(1, path)
        client.data(1, data)
        assert (await client.status())[1] == code


async def test_a_message_that_is_too_large_is_refused_at_once():
    """That also holds on a stream that has had a response."""

    async def watch(requests, context):
        async for _ in requests:
            await context.write(RESPONSE)

    async with connected(watch=watch) as (client, _):
        client.call(1, GET)
        client.data(1, prefix(2**30))
        assert (await client.status())[:2] == (1, RESOURCE_EXHAUSTED)
        client.call(3, WATCH)
        client.data(3, MESSAGE + prefix(2**30))
        assert (await client.status())[:2] == (3, RESOURCE_EXHAUSTED)


async def test_a_watch_that_has_been_running_ends_at_once(monkeypatch):
    """Its client keeps the request open, and needs the status to continue on another node."""
    is_cut_off = asyncio.Event()

    async def watch(_requests, context):
        await context.read()
        await context.write(RESPONSE)
        await is_cut_off.wait()
        await context.abort(grpc.StatusCode.UNAVAILABLE, "the node is cut off")

    async with connected(watch=watch) as (client, _):
        client.call(1, WATCH)
        client.data(1, MESSAGE)
        await read_response(client)
        loop = asyncio.get_running_loop()
        now = loop.time
        monkeypatch.setattr(loop, "time", lambda: now() + 5)
        monkeypatch.setattr(request_end, "REQUEST_END_WAIT_S", 5.0)
        is_cut_off.set()
        assert [each.headers["grpc-status"] for each in await client.sync() if each.kind == HEADERS] == ["14"]


async def test_a_stopping_node_sends_the_status_that_waits():
    async with connected() as (client, server):
        client.call(1, GET)
        client.data(1, MESSAGE)
        await read_response(client)
        server.end_calls()
        assert (await client.status())[1] == OK


async def test_a_call_that_is_cancelled_while_its_status_waits_is_freed():
    async with connected() as (client, server):
        client.call(1, ECHO)
        client.data(1, MESSAGE)
        await read_response(client)
        (connection,) = server.state.connections
        client.send(RST_STREAM, CANCEL, stream=1)
        await wait_until(lambda: not connection.calls)
        assert not connection.sending
        assert server.state.pool.anonymous_memory.used_bytes == 0
