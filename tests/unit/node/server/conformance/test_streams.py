"""Calls with a stream of messages in one or both directions."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from support.grpc_servers import Context, MakeServer, echo, echo_all, serving
from support.polling import poll_until

MESSAGES = [b"%d" % number for number in range(300)]
LARGE = 256 * 1024


async def echo_by_context(_: object, context: Context) -> None:
    while isinstance(message := await context.read(), bytes):
        await context.write(message)


async def count(requests: AsyncIterator[bytes], _: Context) -> bytes:
    return b"%d" % len([request async for request in requests])


async def repeat(request: bytes, __: Context) -> AsyncIterator[bytes]:
    for _ in range(int(request)):
        yield request


@pytest.mark.long
async def test_all_kinds_of_streams(make_server: MakeServer) -> None:
    """Messages arrive completely and in order, from generators and from handlers that read and write."""
    async with serving(
        make_server,
        unary_stream={"Repeat": repeat},
        stream_unary={"Count": count},
        stream={"Echo": echo_all, "EchoByContext": echo_by_context},
    ) as served:
        for method in ("Echo", "EchoByContext"):
            for messages in (MESSAGES, []):
                assert [message async for message in served.stream(method)(iter(messages))] == messages
        assert await served.stream_unary("Count")(iter(MESSAGES)) == b"300"
        assert await served.stream_unary("Count")(iter(())) == b"0"
        assert [message async for message in served.unary_stream("Repeat")(b"200")] == [b"200"] * 200


async def test_half_closed_stream(make_server: MakeServer) -> None:
    """After the client has ended its side, the handler can still send, and reading returns EOF again and again."""

    async def answer_at_the_end(_: object, context: Context) -> None:
        received = 0
        while await context.read() is not grpc.aio.EOF:
            received += 1
        assert await context.read() is grpc.aio.EOF
        for _ in range(received):
            await context.write(b"after the end")

    async with serving(make_server, stream={"Answer": answer_at_the_end}) as served:
        call = served.stream("Answer")()
        await call.write(b"")
        await call.write(b"")
        await call.done_writing()
        assert [message async for message in call] == [b"after the end"] * 2


async def test_error_in_the_middle(make_server: MakeServer) -> None:
    """The client gets the messages before it, and then the status."""

    async def abort(_: bytes, context: Context) -> AsyncIterator[bytes]:
        yield bytes(LARGE)
        yield b"2"
        await context.abort(grpc.StatusCode.DATA_LOSS, "midway", (("x-at", "2"),))

    async with serving(make_server, unary_stream={"Abort": abort}) as served:
        call = served.unary_stream("Abort")(b"")
        assert await call.read() == bytes(LARGE)
        assert await call.read() == b"2"
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call.read()
        assert (caught.value.code(), caught.value.details()) == (grpc.StatusCode.DATA_LOSS, "midway")
        assert dict(caught.value.trailing_metadata() or ())["x-at"] == "2"


async def test_handler_that_does_not_read(make_server: MakeServer) -> None:
    """The call ends with the handler's response, though the client has not ended its side."""

    async def answer(_: object, context: Context) -> AsyncIterator[bytes]:
        yield b"at once"

    async with serving(make_server, stream={"Answer": answer}) as served:
        call = served.stream("Answer")()
        assert await call.read() == b"at once"
        assert await call.read() is grpc.aio.EOF
        assert await call.code() is grpc.StatusCode.OK


async def test_back_pressure(make_server: MakeServer) -> None:
    """A client that stops reading stops the handler, and the other calls of its connection continue."""
    sent = 0

    async def flood(_: bytes, __: Context) -> AsyncIterator[bytes]:
        nonlocal sent
        while True:
            yield bytes(LARGE)
            sent += 1

    before = -1

    async def is_stopped() -> bool:
        nonlocal before
        for _ in range(20):
            await served.unary("Echo")(b"")
        before, is_same = sent, before == sent
        return is_same

    async with serving(make_server, unary={"Echo": echo}, unary_stream={"Flood": flood}) as served:
        call = served.unary_stream("Flood")(b"")
        await call.read()
        await poll_until(is_stopped)
        assert sent < 200
        call.cancel()


@pytest.mark.long
async def test_reads_and_writes_at_the_same_time(make_server: MakeServer) -> None:
    """One task of a handler may read while another one writes, as those between nodes do."""

    async def both(_: object, context: Context) -> None:
        async def send() -> None:
            for message in MESSAGES:
                await context.write(message)

        sending = asyncio.create_task(send())
        while isinstance(await context.read(), bytes):
            """Not needed."""
        await sending

    async with serving(make_server, stream={"Both": both}) as served:
        call: Any = served.stream("Both")(iter(MESSAGES))
        assert [message async for message in call] == MESSAGES
