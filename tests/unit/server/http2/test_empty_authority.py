"""Calls with the empty authority that grpc-go sends for a target such as `static:///` are served, as up to 0.6.0."""

from contextlib import asynccontextmanager

import hpack
import ngh2
import pytest
from support.grpc_servers import SERVICE, add_service, echo
from support.http2 import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    http_connection,
    literal,
    prefix,
)
from support.raw_http2 import frame

from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.empty_authority import EmptyAuthorityFilter
from ringhold.node.server.http2.server import Http2Server

ECHO = f"/{SERVICE}/Echo"
OPENING = PREFACE + frame(SETTINGS, 0, 0, b"")
OK, RESOURCE_EXHAUSTED = 0, 8
PADDED = 8

pytestmark = pytest.mark.timeout(60)


def fields_of(authority, *metadata, path=ECHO):
    """In the order of grpc-go."""
    pseudo_headers = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", authority)]
    return [*pseudo_headers, ("content-type", "application/grpc"), *metadata]


def rewrite(sent, piece_bytes):
    """Return what a connection passes to the library, and whether it keeps the filter."""
    authority_filter, passed = EmptyAuthorityFilter(), b""
    for start in range(0, len(sent), piece_bytes):
        piece = sent[start : start + piece_bytes]
        passed += authority_filter.rewrite(piece) if authority_filter.is_needed else piece
    return passed, authority_filter.is_needed


def events_of(received, kind):
    library = ngh2.Connection(ngh2.Role.SERVER)
    library.initiate_connection()
    library.receive_data(received)
    return [event for event in library.events() if isinstance(event, kind)]


def decoded(request):
    return [(name.decode(), value.decode()) for name, value in request.headers]


@asynccontextmanager
async def client_of_echo(**settings):
    server = Http2Server(Http2Config(**settings))
    add_service(server, unary={"Echo": echo})
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with http_connection(port) as client:
            yield client
    finally:
        await server.stop(0)


@pytest.mark.parametrize("piece_bytes", [1, 7, 100, 4096])
def test_only_the_authority_changes_wherever_the_input_is_cut(piece_bytes):
    """The message looks like a request, and the path is the only field that the second request does not repeat."""
    encoder, sent = hpack.Encoder(), OPENING
    message = frame(HEADERS, END_HEADERS, 1, b"\x83\x86\x84\x81")
    metadata = ("x-text", "t" * 500)
    for stream, path in ((1, "/a"), (3, "/b")):
        sent += frame(HEADERS, END_HEADERS, stream, encoder.encode(fields_of("", metadata, path=path)))
        sent += frame(DATA, END_STREAM, stream, message)
    passed, _ = rewrite(sent, piece_bytes)
    requests = [decoded(each) for each in events_of(passed, ngh2.RequestReceived)]
    assert requests == [fields_of("-", metadata, path="/a"), fields_of("-", metadata, path="/b")]
    assert [each.data for each in events_of(passed, ngh2.DataReceived)] == [message, message]


def test_the_dynamic_table_stays_that_of_the_client():
    """Timeouts fill it until the index of the path takes two bytes, and then evict the path."""
    encoder, sent = hpack.Encoder(), OPENING
    encoder.header_table_size = 4000
    timeouts = [("grpc-timeout", f"{number}S") for number in range(100)]
    for number, timeout in enumerate(timeouts):
        sent += frame(HEADERS, END_HEADERS | END_STREAM, 2 * number + 1, encoder.encode(fields_of("", timeout)))
    requests = events_of(rewrite(sent, 4096)[0], ngh2.RequestReceived)
    assert [decoded(each) for each in requests] == [fields_of("-", timeout) for timeout in timeouts]
    assert all(each.end_stream for each in requests)


@pytest.mark.parametrize("piece_bytes", [1, 4096])
@pytest.mark.parametrize(
    ("flags", "block"),
    [
        (0, hpack.Encoder().encode(fields_of("node"))),
        (0, literal(":path", "/\x81") + literal("\x81", "")),
        (0, b"\x83\xff\x81\x01"),
        (0, b"\x83\x44\x7f\x81"),
        (0, b""),
        (PADDED, b"\x81\x83" + bytes(0x81)),
    ],
    ids=["authority", "literals", "index", "truncated", "empty", "padding"],
)
def test_any_other_first_request_passes_unchanged_and_ends_the_filter(flags, block, piece_bytes):
    sent = OPENING + frame(HEADERS, flags | END_HEADERS, 1, block) + frame(DATA, END_STREAM, 1, b"\x81")
    assert rewrite(sent, piece_bytes) == (sent, False)


async def test_calls_are_served_and_their_other_headers_still_checked():
    encoder = hpack.Encoder()
    async with client_of_echo() as client:
        for stream, authority in ((1, ""), (3, "node"), (5, "")):
            client.send(HEADERS, encoder.encode(fields_of(authority)), flags=END_HEADERS, stream=stream)
            client.message(stream, b"hello")
            assert (await client.frame_of(DATA)).payload == prefix(5) + b"hello"
            assert await client.status() == (stream, OK, "")
        client.send(HEADERS, encoder.encode(fields_of("", ("x-text", "a\nb"))), flags=END_HEADERS, stream=7)
        assert (await client.frame_of(RST_STREAM)).stream == 7


@pytest.mark.parametrize(("header_bytes_max", "code"), [(20_000, OK), (16_384, RESOURCE_EXHAUSTED)])
async def test_headers_that_fill_a_frame_meet_the_usual_limit(header_bytes_max, code):
    block = hpack.Encoder().encode(fields_of("")) + literal("x-text", "t" * 17_000)
    async with client_of_echo(header_bytes_max=header_bytes_max) as client:
        client.send(HEADERS, block[:16_384], stream=1)
        client.send(CONTINUATION, block[16_384:], flags=END_HEADERS, stream=1)
        client.message(1, b"")
        assert (await client.status())[1] == code
