"""No request makes the server send what a proxy counts as a failure of the node: a reset, or a late frame."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import hpack
import pytest
from support.call_server import dispatcher_of
from support.grpc_servers import SERVICE, add_service, echo_all
from support.http2 import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    RST_STREAM,
    http_connection,
    prefix,
)
from support.raw_http2 import frame

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.grpc import request_end
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.server import Http2Server
from ringhold.node.server.methods import KV, METHODS

REQUEST = kv_pb2.GetRequest(key=b"k").SerializeToString()
USUAL = {":method": "POST", ":scheme": "http", ":path": f"/{SERVICE}/Metadata", ":authority": "node"}
USUAL |= {"content-type": "application/grpc", "te": "trailers"}
OK, UNIMPLEMENTED, INTERNAL = 0, 12, 13

pytestmark = pytest.mark.timeout(60)


async def metadata_of(_, context):
    return repr(dict(context.invocation_metadata())).encode()


async def fail(request, context):
    code, size = request.decode().split()
    await context.abort(grpc.StatusCode[code], "x" * int(size))


async def get_later(_request, _deadline):
    await asyncio.sleep(0)
    return kv_pb2.GetResponse()


@asynccontextmanager
async def connected():
    """Yields a client, and the server's side of its connection."""
    server = Http2Server(Http2Config())
    server.add_generic_rpc_handlers(client_services(dispatcher_of({METHODS[f"{KV}/Get"]: get_later})))
    add_service(server, unary={"Metadata": metadata_of, "Fail": fail}, stream={"EchoAll": echo_all})
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with http_connection(port) as client:
            await client.sync()
            yield client, *server.state.connections
    finally:
        await server.stop(0)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("authorization", "Bearer "),
        ("authorization", "Bearer token\n"),
        ("user-agent", " grpc-go/1.64.0"),
        ("x-text", "\0ä\r\n"),
        ("connection", "keep-alive"),
        (":authority", ""),
        (":authority", "outbound|50051||ringhold.default.svc.cluster.local"),
    ],
)
async def test_a_header_that_http2_forbids_reaches_the_handler_unchanged(name, value):
    """Also after many other calls, and as an entry of HPACK's table."""
    encoder = hpack.Encoder()
    async with connected() as (client, _):
        for stream in range(1, 61, 2):
            changed = {name: value} if stream > 55 else {"grpc-timeout": f"{stream}M"}
            client.send(HEADERS, encoder.encode(list((USUAL | changed).items())), flags=END_HEADERS, stream=stream)
            client.message(stream, b"")
        responses = [each.payload[5:].decode() for each in await client.sync() if each.kind == DATA]
    assert responses == ["{}"] * 28 + [repr({} if name == ":authority" else {name: value})] * 2


@pytest.mark.parametrize(
    ("fields", "code", "message"),
    [
        ([*USUAL.items(), ("Authorization", "Bearer token")], INTERNAL, "'Authorization' is not a valid header name"),
        ([*USUAL.items(), ("authorization\n", "Bearer token")], INTERNAL, r"'authorization\n' is not a valid"),
        ([(":path", "/other/Path"), *USUAL.items()], INTERNAL, "the header :path has two values"),
        ([(":method", "GET"), *USUAL.items()], INTERNAL, "the header :method has two values"),
        ([*(USUAL | {":path": f"/{SERVICE}/Metadata "}).items()], UNIMPLEMENTED, "Method not found!"),
    ],
)
async def test_a_credential_method_or_path_is_never_guessed(fields, code, message):
    async with connected() as (client, _):
        client.send(HEADERS, hpack.Encoder().encode(fields), flags=END_HEADERS | END_STREAM, stream=1)
        _, actual_code, actual_message = await client.status()
    assert actual_code == code
    assert actual_message.startswith(message)


@pytest.mark.parametrize(("changed", "status"), [({}, "200"), ({"origin": "https://example.com"}, "415")])
async def test_any_content_type_is_served_unless_a_web_page_sends_it(changed, status):
    fields = USUAL | {"content-type": "text/plain"} | changed
    async with connected() as (client, _):
        client.send(HEADERS, hpack.Encoder().encode(list(fields.items())), flags=END_HEADERS, stream=1)
        client.message(1, b"")
        assert (await client.frame_of(HEADERS)).headers[":status"] == status


@pytest.mark.parametrize(
    ("changed", "data"),
    [
        ({}, prefix(0)),
        ({":path": f"/{KV}/Get"}, prefix(len(REQUEST)) + REQUEST),
        ({":path": f"/{SERVICE}/EchoAll"}, prefix(0) + b"\7\0\0\0\0"),
        ({":path": "/absent/Method"}, b""),
        ({":method": "PUT"}, b""),
        ({":method": "HEAD"}, b""),
    ],
    ids=["at once", "later", "stream", "unknown method", "not gRPC", "no body"],
)
async def test_the_reset_after_an_early_answer_is_in_the_same_write(changed, data, monkeypatch):
    """By a later write, nginx may have given the connection to another client's call."""
    monkeypatch.setattr(request_end, "REQUEST_END_WAIT_S", 0.02)
    async with connected() as (client, connection):
        writes, write = [], connection._transport.write
        monkeypatch.setattr(connection._transport, "write", lambda data: (writes.append(data), write(data)))
        client.send(HEADERS, hpack.Encoder().encode(list((USUAL | changed).items())), flags=END_HEADERS, stream=1)
        client.data(1, data)
        while not (last := await client.frame()).flags & END_STREAM:
            assert last.kind != RST_STREAM
        assert writes[-1].endswith(frame(last.kind, last.flags, 1, last.payload) + frame(RST_STREAM, 0, 1, bytes(4)))
        assert not connection.calls


async def test_a_request_that_has_ended_is_not_reset():
    async with connected() as (client, connection):
        client.call(1, f"/{KV}/Get")
        client.message(1, REQUEST, is_last=False)
        client.send(DATA, flags=END_STREAM, stream=1)
        assert (await client.status())[1] == OK
        assert await client.sync() == []
        assert not connection._early_answers


@pytest.mark.parametrize(
    ("status", "is_in_headers"), [(b"NOT_FOUND 3900", True), (b"NOT_FOUND 4000", False), (b"UNAVAILABLE 4000", True)]
)
async def test_a_long_status_follows_the_headers_unless_clients_retry_it(status, is_in_headers):
    """nginx has 4 KiB for the headers of a response."""
    async with connected() as (client, _):
        client.call(1, f"/{SERVICE}/Fail")
        client.message(1, status)
        frames = [each.headers for each in await client.sync() if each.kind == HEADERS]
    assert ["grpc-status" in each for each in frames] == ([True] if is_in_headers else [False, True])


async def test_a_client_learns_that_its_headers_could_not_be_decoded():
    async with connected() as (client, _):
        client.send(HEADERS, b"\x80", flags=END_HEADERS, stream=1)
        assert (await client.frame_of(GOAWAY)).payload[7] == 9
