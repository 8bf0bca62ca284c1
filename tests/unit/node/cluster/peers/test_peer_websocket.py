"""The WebSockets between nodes understand aiohttp's, and closing one ends whatever the other end does (P8)."""

import asyncio
from contextlib import suppress

import pytest
from aiohttp import WSMsgType, web
from aiohttp.test_utils import RawTestServer
from support.virtual_time import eventually

from ringhold.node.cluster.peers import peer_websocket
from ringhold.node.cluster.peers.peer_websocket import WEBSOCKET_PATH, connect, make_client_session, websocket_route


@pytest.mark.parametrize("was_write_cancelled", [False, True])
@pytest.mark.parametrize("closer", ["opener", "acceptor"])
async def test_a_peer_that_reads_nothing_does_not_keep_the_connection(monkeypatch, closer, was_write_cancelled):
    """The descriptor is released, and the cancellation of an earlier write does not reach the task that closes."""
    monkeypatch.setattr(peer_websocket, "CLOSE_S_MAX", 0.05)
    monkeypatch.setattr(peer_websocket, "PING_S", 600)
    is_deaf, closed, sockets = asyncio.Event(), asyncio.Event(), []

    async def use(stream, side):
        transport = stream._transport
        if side == "acceptor":
            await stream.write(b"ready")
        if side != closer:
            transport.pause_reading()
            is_deaf.set()
            await closed.wait()
            return
        await is_deaf.wait()
        sockets.append(transport.get_extra_info("socket"))
        stream.write_now(bytes(32_000_000))
        assert transport.get_write_buffer_size()
        if was_write_cancelled:
            with suppress(TimeoutError):
                await asyncio.wait_for(stream.write(b"more"), 0.01)

    async def handle(request):
        response = await websocket_route(lambda stream: use(stream, "acceptor")).handler(request)
        closed.set()
        return response

    async with asyncio.timeout(30), RawTestServer(handle) as server, make_client_session() as client:
        async with connect(client, f"127.0.0.1:{server.port}", timeout_factor=10) as stream:
            await use(stream, "opener")
        await asyncio.sleep(0)
        assert [each.fileno() for each in sockets] == [-1]
        closed.set()


@pytest.mark.long
async def test_a_write_that_fills_the_buffer_stays_before_later_ones():
    """`write_now` does not wait for room, and the stream is writable after it."""
    messages, received, is_done = [b"small", bytes(32_000_000), b"last"], [], asyncio.Event()

    async def serve(stream):
        stream.set_authenticated()
        await stream.write(b"ready")
        received.extend([await stream.read() for _ in messages])
        is_done.set()
        await stream.read()

    async with (
        asyncio.timeout(30),
        RawTestServer(websocket_route(serve).handler) as server,
        make_client_session() as client,
        connect(client, f"127.0.0.1:{server.port}", timeout_factor=10) as stream,
    ):
        await stream.read()
        stream.write_now(messages[0])
        assert stream.is_writable
        stream.write_now(messages[1])
        assert not stream.is_writable
        await stream.write(messages[2])
        await is_done.wait()
        assert stream.is_writable
    assert received == messages


@pytest.mark.parametrize("sender", ["opener", "acceptor"])
async def test_a_part_of_a_message_is_counted_and_answered(monkeypatch, sender):
    """So both ends know that the connection is alive, although a ping would wait behind the message."""
    monkeypatch.setattr(peer_websocket, "PONG_EVERY_BYTES", 100)
    ends, is_done = {}, asyncio.Event()

    async def serve(stream):
        ends["acceptor"] = stream
        await stream.write(b"ready")
        await is_done.wait()

    async with (
        asyncio.timeout(30),
        RawTestServer(websocket_route(serve).handler) as server,
        make_client_session() as client,
        connect(client, f"127.0.0.1:{server.port}", timeout_factor=10) as ends["opener"],
    ):
        await ends["opener"].read()
        sending, (receiving,) = ends.pop(sender), ends.values()
        header = b"\x82\xf8\0\0\0\0" if sender == "opener" else b"\x82\x78"  # of 120 bytes
        sending._transport.write(header + bytes(100))
        await eventually(lambda: sending.bytes_received)
        assert receiving.bytes_received == len(header) + 100
        sending._transport.write(bytes(20))
        await receiving.write(await receiving.read())
        assert await sending.read() == bytes(120)
        is_done.set()


MESSAGES = [bytes(range(256)) * (size // 256) + b"x" * (size % 256) for size in (0, 1, 125, 126, 65_535, 65_536)]
"""The largest and the smallest for each form of the size."""


async def echo(stream):
    stream.set_authenticated()
    await stream.write(b"ready")
    await stream.deliver(stream.write_now)


async def test_an_opener_with_aiohttp_is_understood():
    """It masks its frames with random keys, and gets answers to its ping and its close frame."""
    async with (
        asyncio.timeout(30),
        RawTestServer(websocket_route(echo).handler) as server,
        make_client_session() as client,
        client.ws_connect(server.make_url(WEBSOCKET_PATH), autoping=False) as socket,
    ):
        assert await socket.receive_bytes() == b"ready"
        for message in MESSAGES:
            await socket.send_bytes(message)
        assert [await socket.receive_bytes() for _ in MESSAGES] == MESSAGES
        await socket.ping(b"there?")
        assert (await socket.receive())[:2] == (WSMsgType.PONG, b"there?")
        await socket.close()
        assert socket.close_code == 1000


async def test_an_acceptor_with_aiohttp_is_understood():
    """It accepts the frames of an opener, whose masking key is zero."""

    async def handle(request):
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_bytes(b"ready")
        async for message in socket:
            await socket.send_bytes(message.data)
        return socket

    async with (
        asyncio.timeout(30),
        RawTestServer(handle) as server,
        make_client_session() as client,
        connect(client, f"127.0.0.1:{server.port}", timeout_factor=10) as stream,
    ):
        assert await stream.read() == b"ready"
        for message in MESSAGES:
            await stream.write(message)
        assert [await stream.read() for _ in MESSAGES] == MESSAGES


@pytest.mark.parametrize(("last_bytes", "expected"), [(74, [b"one", b"a" * 126 + b"b" * 74]), (75, [b"one"])])
@pytest.mark.parametrize("piece_bytes", [1, 3, 1_000])
async def test_frames_may_arrive_in_any_pieces(piece_bytes, last_bytes, expected):
    """A message may also have several frames with a ping between them, but not more bytes than the limit."""
    sent = b"\x82\x03one" + b"\x02\x7e\0\x7e" + b"a" * 126 + b"\x89\0" + bytes([0x80, last_bytes]) + b"b" * last_bytes
    sent += b"\x88\0"
    received = []
    async with (
        asyncio.timeout(30),
        RawTestServer(websocket_route(echo).handler) as server,
        make_client_session() as client,
        connect(client, f"127.0.0.1:{server.port}", timeout_factor=10, frame_bytes_max=200) as stream,
    ):
        await stream.read()
        for start in range(0, len(sent), piece_bytes):
            stream.data_received(sent[start : start + piece_bytes])
        await stream.deliver(received.append)
    assert received == expected
