"""Calls with one request and one response."""

import asyncio
import gzip
from typing import Any

import grpc
import pytest
from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status
from support.grpc_servers import SERVICE, Context, MakeServer, echo, serving
from support.http2 import http_connection
from support.polling import poll_until

MIB = 1024 * 1024


async def test_messages_arrive_unchanged(make_server: MakeServer) -> None:
    """Messages of any size up to the limit do, also empty ones."""
    async with serving(make_server, unary={"Echo": echo}) as served:
        for request in (b"", b"\0\xff", bytes(range(256)) * (15 * 1024)):
            assert await served.unary("Echo")(request) == request


async def test_metadata_in_both_directions(make_server: MakeServer) -> None:
    """Text and binary metadata reach the handler, and both kinds of its metadata reach the client."""
    binary = bytes(range(256))
    received: dict[str, str | bytes] = {}

    async def exchange(_: bytes, context: Context) -> bytes:
        received.update(dict(context.invocation_metadata() or ()))
        await context.send_initial_metadata((("x-initial", "i"), ("x-initial-bin", binary)))
        context.set_trailing_metadata((("x-trailing", "t"), ("x-trailing-bin", binary)))
        return b""

    async with serving(make_server, unary={"Exchange": exchange}) as served:
        call = served.unary("Exchange")(b"", metadata=(("x-text", "a b"), ("x-bytes-bin", binary)))
        await call
        assert received["x-text"] == "a b"
        assert received["x-bytes-bin"] == binary
        initial, trailing = dict(await call.initial_metadata()), dict(await call.trailing_metadata())
        assert (initial["x-initial"], initial["x-initial-bin"]) == ("i", binary)
        assert (trailing["x-trailing"], trailing["x-trailing-bin"]) == ("t", binary)


async def test_rich_status(make_server: MakeServer) -> None:
    """`abort_with_status` sends the details of google.rpc.Status."""
    sent = status_pb2.Status(code=code_pb2.FAILED_PRECONDITION, message="näh — not here")
    sent.details.add().Pack(error_details_pb2.ErrorInfo(reason="MOVED", metadata={"leader": "n3"}))

    async def refuse(_: bytes, context: Context) -> bytes:
        await context.abort_with_status(rpc_status.to_status(sent))

    async with serving(make_server, unary={"Refuse": refuse}) as served:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await served.unary("Refuse")(b"")
        assert caught.value.code() is grpc.StatusCode.FAILED_PRECONDITION
        assert caught.value.details() == "näh — not here"
        details = dict(caught.value.trailing_metadata() or ())["grpc-status-details-bin"]
        assert isinstance(details, bytes)
        assert status_pb2.Status.FromString(details) == sent


async def test_status_without_an_exception(make_server: MakeServer) -> None:
    """A handler may set code and details and return nothing."""

    async def refuse(_: bytes, context: Context) -> None:
        context.set_code(grpc.StatusCode.NOT_FOUND)
        context.set_details("gone")

    async with serving(make_server, unary={"Refuse": refuse}) as served:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await served.unary("Refuse")(b"")
        assert (caught.value.code(), caught.value.details()) == (grpc.StatusCode.NOT_FOUND, "gone")


async def test_handler_that_fails(make_server: MakeServer, caplog: pytest.LogCaptureFixture) -> None:
    """The client gets UNKNOWN with the error, the log has the traceback, and the server continues."""

    async def fail(_: bytes, __: Context) -> bytes:
        raise ZeroDivisionError("a bug")

    async with serving(make_server, unary={"Fail": fail, "Echo": echo}) as served:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await served.unary("Fail")(b"")
        assert caught.value.code() is grpc.StatusCode.UNKNOWN
        assert "a bug" in str(caught.value.details())
        assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [ZeroDivisionError]
        assert await served.unary("Echo")(b"x") == b"x"


async def test_unknown_methods(make_server: MakeServer) -> None:
    """They are UNIMPLEMENTED, whatever the path looks like."""
    async with serving(make_server, unary={"Echo": echo}) as served:
        for path in (f"/{SERVICE}/Absent", "/absent/Echo", "/", "//", f"/{SERVICE}", f"/{SERVICE}/Echo/"):
            call: Any = served.channel.unary_unary(path)
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await call(b"", timeout=10)
            assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED, path
        assert await served.unary("Echo")(b"x") == b"x"


async def test_messages_above_the_limit(make_server: MakeServer) -> None:
    """They are refused before a handler gets them, and the connection remains."""
    limit = (("grpc.max_receive_message_length", 1_000),)
    async with serving(make_server, limit, unary={"Echo": echo}) as served:
        refused = [served.unary("Echo")(bytes(1_001)) for _ in range(20)]  # more than are accepted at once
        assert {await call.code() for call in refused} == {grpc.StatusCode.RESOURCE_EXHAUSTED}
        assert await served.unary("Echo")(bytes(1_000)) == bytes(1_000)


@pytest.mark.long
async def test_compressed_messages(make_server: MakeServer) -> None:
    """They are accepted. The limit of a message is that of its decompressed size."""
    received: list[int] = []

    async def measure(request: bytes, _: Context) -> bytes:
        received.append(len(request))
        return b""

    async with serving(make_server, unary={"Measure": measure}) as served, http_connection(served.port) as client:
        for number, size in enumerate((MIB, 64 * MIB, MIB)):
            stream = 2 * number + 1
            client.call(stream, f"/{SERVICE}/Measure", [("grpc-encoding", "gzip")])
            compressed = gzip.compress(bytes(size))
            for start in range(0, len(compressed), 16_000):  # the largest frame
                piece = compressed[start : start + 16_000]
                head = b"\1" + len(compressed).to_bytes(4, "big") if start == 0 else b""
                client.send(0, head + piece, flags=int(start + 16_000 >= len(compressed)), stream=stream)

        async def both_received() -> bool:
            return len(received) == 2

        await poll_until(both_received)
        assert received == [MIB, MIB]


async def test_deadline_ends_the_handler(make_server: MakeServer) -> None:
    """The handler knows the remaining time. It is cancelled at the deadline, even if the client does not cancel."""
    remaining: list[float | None] = []
    ended = asyncio.Queue[str]()

    async def wait(request: bytes, context: Context) -> bytes:
        remaining.append(context.time_remaining())
        try:
            await asyncio.Event().wait()
        finally:
            ended.put_nowait(request.decode())
        return b""

    async def all_began() -> bool:
        return len(remaining) == 3

    async with serving(make_server, unary={"Wait": wait}) as served, asyncio.timeout(20):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await served.unary("Wait")(b"library", timeout=0.2)
        assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert await ended.get() == "library"
        async with http_connection(served.port) as client:
            client.call(1, f"/{SERVICE}/Wait", [("grpc-timeout", "200m")])
            client.message(1, b"by hand")
            assert await ended.get() == "by hand"
        without = served.unary("Wait")(b"none")
        await poll_until(all_began)
        without.cancel()
        assert await ended.get() == "none"
    for left_s in remaining[:2]:
        assert left_s is not None
        assert 0 < left_s < 1
    assert remaining[2] is None
