"""Connections that send anything but correct gRPC. The server survives them, and serves others."""

import asyncio
import gzip
import random
from contextlib import suppress

import pytest
from support.grpc_servers import SERVICE, Context, MakeServer, serving
from support.http2 import DATA, HEADERS, PREFACE, HttpConnection, http_connection

ECHO = f"/{SERVICE}/Echo"


async def echo(request: bytes, _: Context) -> bytes:
    return request


@pytest.mark.long
async def test_random_bytes(make_server: MakeServer) -> None:
    """In place of HTTP/2, of its frames, or of the content of frames."""
    rng = random.Random(1)
    async with serving(make_server, unary={"Echo": echo}) as served:
        for number in range(150):
            async with http_connection(served.port) as client:
                if number % 3 == 0:
                    client.send_bytes(rng.randbytes(200))
                elif number % 3 == 1:
                    client.send_bytes(PREFACE + rng.randbytes(200))
                else:
                    client.send(
                        rng.randrange(10), rng.randbytes(rng.randrange(200)), flags=rng.randrange(256), stream=1
                    )
                await client.drain()
        assert await served.unary("Echo")(b"x") == b"x"


@pytest.mark.parametrize(
    "headers",
    [
        [("x-text", "caf\xe9\xff")],
        [("x-text", "\x01")],
        [("x-bytes-bin", "not base64!")],
        [("grpc-timeout", "banana")],
        [("grpc-encoding", "nonsense")],
        [("content-type", "text/html")],
        [("te", "none")],
        [(":path", "/\xe9\xff")],
    ],
    ids=lambda headers: headers[0][0],
)
async def test_odd_headers(make_server: MakeServer, headers: list[tuple[str, str]]) -> None:
    """Every call gets some answer, or the connection ends."""
    streams = range(1, 41, 2)  # more than the calls that are accepted at once
    async with serving(make_server, unary={"Echo": echo}) as served, asyncio.timeout(20):
        async with http_connection(served.port) as client:
            for stream in streams:
                client.call(stream, ECHO, headers)
                client.message(stream, b"x")
            await all_answered(client, set(streams))
        assert await served.unary("Echo")(b"x") == b"x"


async def all_answered(client: HttpConnection, streams: set[int]) -> None:
    """Return when there was a frame for each of the streams, or the server has closed the connection."""
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while streams:
            streams.discard((await client.frame()).stream)


async def test_messages_that_are_not_framed_correctly(make_server: MakeServer) -> None:
    """A wrong length, a wrong flag, data that is not compressed, two messages, or none."""
    compressed = gzip.compress(b"x")
    frames = (
        b"\7\0\0\0\1x",
        b"\0\0\0\0\xffshort",
        b"\1\0\0\0\4gzip",
        b"\1" + len(compressed).to_bytes(4, "big") + compressed,
        b"",
        b"\0\0",
        b"\0\0\0\0\1a\0\0\0\0\1b",
    )
    async with serving(make_server, unary={"Echo": echo}) as served, http_connection(served.port) as client:
        for number, frame in enumerate(frames * 5):
            client.call(2 * number + 1, ECHO)
            client.send(DATA, frame, flags=1, stream=2 * number + 1)
        await client.frame_of(HEADERS)
        for _ in range(20):
            assert await served.unary("Echo")(b"x") == b"x"
