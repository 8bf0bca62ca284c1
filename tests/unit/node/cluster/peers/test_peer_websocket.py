"""Closing a WebSocket between nodes ends, whatever the other end does (P8)."""

import asyncio
from contextlib import suppress

import pytest
from aiohttp.test_utils import RawTestServer
from support.virtual_time import eventually

from ringhold.node.cluster.peers import peer_websocket
from ringhold.node.cluster.peers.peer_websocket import connect, make_client_session, websocket_route


@pytest.mark.parametrize("was_write_cancelled", [False, True])
@pytest.mark.parametrize("closer", ["opener", "acceptor"])
async def test_a_peer_that_reads_nothing_does_not_keep_the_connection(monkeypatch, closer, was_write_cancelled):
    """The descriptor is released, and the cancellation of an earlier write does not reach the task that closes."""
    monkeypatch.setattr(peer_websocket, "CLOSE_S_MAX", 0.05)
    monkeypatch.setattr(peer_websocket, "PING_S", 600)
    is_deaf, closed, sockets = asyncio.Event(), asyncio.Event(), []

    async def use(stream, side):
        transport = stream._transport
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
    """`write_now` can't wait for room, so its rest goes on in the background, and the stream is writable after it."""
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
        await is_done.wait()

    async with (
        asyncio.timeout(30),
        RawTestServer(websocket_route(serve).handler) as server,
        make_client_session() as client,
        connect(client, f"127.0.0.1:{server.port}", timeout_factor=10) as ends["opener"],
    ):
        sending, (receiving,) = ends.pop(sender), ends.values()
        header = b"\x82\xf8\0\0\0\0" if sender == "opener" else b"\x82\x78"  # of 120 bytes
        sending._transport.write(header + bytes(100))
        await eventually(lambda: sending.incoming.count)
        assert receiving.incoming.count == len(header) + 100
        sending._transport.write(bytes(20))
        await receiving.write(await receiving.read())
        assert await sending.read() == bytes(120)
        is_done.set()
