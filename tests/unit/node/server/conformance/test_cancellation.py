"""Clients that cancel their calls, reset their streams, or disappear, at any time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Any

import grpc
import pytest
from support.grpc_servers import SERVICE, Context, MakeServer, Served, echo, serving
from support.http2 import CANCEL, DATA, RST_STREAM, http_connection
from support.polling import poll_until

from ringhold.core.wire.channels import Options, keepalive


class Handlers:
    """Handlers that run until they are cancelled. They count that."""

    def __init__(self) -> None:
        self.began = 0
        self.cancelled = 0

    async def wait(self, _: object, __: Context) -> bytes:
        self.began += 1
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return b""

    async def send_and_wait(self, _: object, context: Context) -> AsyncIterator[bytes]:
        yield b"first"
        yield await self.wait(b"", context)

    async def read(self, _: object, context: Context) -> None:
        """Ends by itself or is cancelled, whichever comes first."""
        self.began += 1
        try:
            while isinstance(await context.read(), bytes):
                """Until the client is gone."""
        finally:
            self.cancelled += 1

    async def all_ended(self) -> bool:
        return self.began > 0 and self.cancelled == self.began

    def serving(self, make_server: MakeServer, options: Options = ()) -> AbstractAsyncContextManager[Served]:
        return serving(
            make_server,
            options,
            unary={"Wait": self.wait, "Echo": echo},
            unary_stream={"SendAndWait": self.send_and_wait},
            stream={"Read": self.read},
        )


async def test_client_cancels_a_running_call(make_server: MakeServer) -> None:
    """The handler is cancelled: before its first message, after it, and while it reads."""
    handlers = Handlers()
    async with handlers.serving(make_server) as served:
        calls: list[Any] = [served.unary("Wait")(b""), served.unary_stream("SendAndWait")(b""), served.stream("Read")()]
        assert await calls[1].read() == b"first"
        await calls[2].write(b"")

        async def all_began() -> bool:
            return handlers.began == 3

        await poll_until(all_began)
        for call in calls:
            call.cancel()
        await poll_until(handlers.all_ended)
        assert await served.unary("Echo")(b"x") == b"x"


async def test_calls_that_are_reset_or_cut(make_server: MakeServer) -> None:
    """Before their request, at the same time as it, during the handler: the server accepts further calls."""
    handlers = Handlers()
    async with handlers.serving(make_server) as served:
        async with http_connection(served.port) as client:
            for number in range(60):
                stream = 2 * number + 1
                client.call(stream, f"/{SERVICE}/Wait")
                if number % 3:
                    client.message(stream, b"")
                if number % 3 < 2:
                    client.send(RST_STREAM, CANCEL, stream=stream)
            await poll_until(lambda: has_begun(handlers, 20))
            client.disconnect()
        await poll_until(handlers.all_ended)
        for _ in range(20):
            assert await served.unary("Echo")(b"x") == b"x"


async def has_begun(handlers: Handlers, count: int) -> bool:
    return handlers.began >= count


@pytest.mark.long
@pytest.mark.ci_variants("nghttp2")
async def test_storm_of_cancellations(make_server: MakeServer) -> None:
    """Thousands of calls that are cancelled at random moments leave no handler and no call behind."""
    handlers = Handlers()

    async def cancel_one(served: Served, number: int) -> None:
        call: Any = served.unary("Wait" if number % 2 else "Echo")(b"x" * number)
        for _ in range(number % 7):
            await asyncio.sleep(0)
        call.cancel()
        await asyncio.gather(call, return_exceptions=True)

    async with handlers.serving(make_server) as served:
        for _ in range(10):
            await asyncio.gather(*(cancel_one(served, number) for number in range(100)))
        last = served.unary("Wait")(b"")
        await poll_until(lambda: has_begun(handlers, 1))
        last.cancel()
        await poll_until(handlers.all_ended)
        assert await served.unary("Echo")(b"x") == b"x"


async def test_handler_that_ignores_its_cancellation(make_server: MakeServer) -> None:
    """It may finish its work. Its response goes nowhere."""
    finished = asyncio.Event()
    handlers, release = Handlers(), asyncio.Event()

    async def persist(request: bytes, context: Context) -> bytes:
        try:
            return await handlers.wait(request, context)
        except asyncio.CancelledError:
            await release.wait()
            finished.set()
        return b"too late"

    async with serving(make_server, unary={"Persist": persist, "Echo": echo}) as served:
        call = served.unary("Persist")(b"")
        await poll_until(lambda: has_begun(handlers, 1))
        call.cancel()
        await poll_until(handlers.all_ended)
        release.set()
        async with asyncio.timeout(10):
            await finished.wait()
        assert await served.unary("Echo")(b"x") == b"x"


async def test_writing_after_the_client_has_gone(make_server: MakeServer) -> None:
    """It raises an error of grpc.aio, which handlers of streams expect."""
    errors: list[BaseException] = []
    handlers = Handlers()

    async def insist(request: bytes, context: Context) -> AsyncIterator[bytes]:
        try:
            await handlers.wait(request, context)
        except asyncio.CancelledError:
            try:
                while True:
                    await context.write(b"")
            except (grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError) as error:
                errors.append(error)
        yield b""

    async with serving(make_server, unary_stream={"Insist": insist}) as served:
        call = served.unary_stream("Insist")(b"")
        await poll_until(lambda: has_begun(handlers, 1))
        call.cancel()

        async def has_failed() -> bool:
            return bool(errors)

        await poll_until(has_failed)


async def test_silent_client(make_server: MakeServer) -> None:
    """A client that answers no ping is disconnected, and its handler is cancelled."""
    handlers = Handlers()
    options = (*keepalive(0.1, 0.2), ("grpc.keepalive_permit_without_calls", 1))
    async with handlers.serving(make_server, options) as served, http_connection(served.port) as client:
        client.call(1, f"/{SERVICE}/Wait")
        client.message(1, b"")
        await poll_until(handlers.all_ended)
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await client.frame_of(DATA)
