"""The I/O of AsyncClient on grpc.aio. blocking_connections.py has the same methods for Client."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import TypeVar

import grpc

from ..channels import open_async_channel
from ..errors import RingholdError
from ..proto.ringhold.v1.kv_pb2 import BatchRequest, WatchRequest
from ..status import from_rpc_error
from .calls import AttemptFailed, Call, Effect, Event, ResponseReceived, SendRequest
from .channels import Stubs, channel_options, now_s, stubs_on
from .coalescer import Coalescer
from .config import ClientConfig
from .lifetime import Lifetime, never_free
from .routing import Metadata
from .tls import ClientTls, explain_failure
from .watch_stream import WatchMultiplexer, silent_stream
from .wire import OPERATION_KINDS

Result = TypeVar("Result")
Outcome = TypeVar("Outcome")


@dataclass(frozen=True, slots=True)
class Connection:
    """The channel to one node, with its stubs by request type."""

    channel: grpc.aio.Channel
    stubs: Stubs
    coalescer: Coalescer

    async def close(self) -> None:
        self.coalescer.cancel()
        await self.channel.close()
        await self.coalescer.wait_closed()


class AsyncConnections:
    """The connections of one AsyncClient. Concurrent requests to a node can share a gRPC call."""

    def __init__(self, config: ClientConfig, tls: ClientTls | None) -> None:
        self._config = config
        self._tls = tls
        self._lifetime = Lifetime()
        self._metadata: Metadata = ()
        self._converted_metadata = grpc.aio.Metadata()
        """What grpc.aio makes of the metadata. It would do so for each call, though all have the same."""
        self.watches = WatchMultiplexer()
        self._background: AsyncRepeater | None = None
        self._connections: dict[str, Connection] = {}
        self._replaced: list[Connection] = []
        """Connections with former certificates. They may still have calls."""

    def __str__(self) -> str:
        return str(self._lifetime)

    def __del__(self) -> None:
        if self._lifetime.is_forked:
            never_free(each.channel for each in (*self._replaced, *self._connections.values()))

    def check_usable(self) -> None:
        """Raises RuntimeError in a forked process, ValueError after `close`."""
        self._lifetime.check()

    async def close(self) -> None:
        """Closes all connections. Does nothing in a forked process."""
        if self._lifetime.is_forked:
            return
        self._lifetime.is_closed = True
        self.watches.end_all(ValueError("the client is closed"))
        connections, self._connections = [*self._replaced, *self._connections.values()], {}
        for connection in connections:
            await connection.close()
        if self._background is not None:
            await self._background.stop()

    def run_in_background(self, step: Callable[[], Awaitable[float | None]]) -> None:
        """Repeats the calls of the stream of `watches`, until `close` at most."""
        self._background = AsyncRepeater(0.0, step)

    async def run_all(
        self, calls: Sequence[Call[Result]], run: Callable[[Call[Result]], Awaitable[Outcome]]
    ) -> list[Outcome]:
        """Runs the calls side by side. Returns what `run` returns for each of them."""
        return [await run(calls[0])] if len(calls) == 1 else await asyncio.gather(*map(run, calls))

    def start(self, call: Call[Result]) -> Effect[Result]:
        """Returns the first effect of `call`."""
        return call.start(now_s())

    def handle(self, call: Call[Result], event: Event) -> Effect[Result]:
        """Returns the next effect of `call`."""
        return call.handle(event, now_s())

    def send(self, send: SendRequest) -> Awaitable[Event]:
        """Returns the response or the error, within `send.timeout_s`."""
        if send.may_coalesce and self._config.coalesce and type(send.request) in OPERATION_KINDS:
            return self._connection_to(send.address).coalescer.send(send)
        return self._run_stream(send) if type(send.request) is WatchRequest else self._send_alone(send)

    async def _run_stream(self, send: SendRequest) -> Event:
        """Passes the messages of `watches`, for as long as they need the stream."""
        unsent: asyncio.Queue[WatchRequest | None] = asyncio.Queue()

        async def requests() -> AsyncIterator[WatchRequest]:
            while (request := await unsent.get()) is not None:
                yield request

        stream = self._connection_to(send.address).stubs[WatchRequest](requests(), metadata=send.metadata)
        self.watches.connect(unsent.put_nowait)
        try:
            while True:
                async with asyncio.timeout(self._config.watch_silence_s_max):
                    response = await stream.read()
                if response is grpc.aio.EOF:
                    return silent_stream()
                if not self.watches.accept(response):
                    return ResponseReceived(None)
        except TimeoutError:
            return silent_stream()
        except grpc.RpcError as error:
            return AttemptFailed(self._to_error(error))
        finally:
            stream.cancel()
            unsent.put_nowait(None)

    async def _send_alone(self, send: SendRequest) -> Event:
        stub = self._connection_to(send.address).stubs[type(send.request)]
        if send.metadata is not self._metadata:
            self._metadata, self._converted_metadata = send.metadata, grpc.aio.Metadata(*send.metadata)
        try:
            return ResponseReceived(await stub(send.request, timeout=send.timeout_s, metadata=self._converted_metadata))
        except grpc.RpcError as error:
            return AttemptFailed(self._to_error(error))

    def _to_error(self, error: grpc.RpcError) -> RingholdError:
        failure = from_rpc_error(error)
        changed = self._tls.changed() if self._tls and failure.reason == "NO_ENDPOINT" else None
        if changed is not None:  # the next attempt uses the new files; running calls continue
            self._tls = changed
            self._replaced += self._connections.values()
            self._connections = {}
        return explain_failure(failure, self._tls)

    def _connection_to(self, address: str) -> Connection:
        self._lifetime.check()
        if address not in self._connections:
            channel = open_async_channel(
                address,
                channel_options(self._config),
                tls=self._tls.channel if self._tls else None,
                use_proxy=self._config.use_proxy,
            )
            stubs = stubs_on(channel)
            coalescer = Coalescer(
                config=self._config, batch=stubs[BatchRequest], send_alone=self._send_alone, to_error=self._to_error
            )
            self._connections[address] = Connection(channel, stubs, coalescer)
        return self._connections[address]


class AsyncSignal:
    """Wakes a reader. It stays set until it is cleared."""

    def __init__(self) -> None:
        self._event = asyncio.Event()
        self.set, self.clear = self._event.set, self._event.clear

    async def wait(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if seconds == inf else seconds):
                await self._event.wait()


class AsyncRepeater:
    """Runs `step` in a task, again and again. It returns the pause before the next time, or None to end."""

    def __init__(self, pause_s: float, step: Callable[[], Awaitable[float | None]]) -> None:
        self._task = asyncio.create_task(self._run(pause_s, step))

    async def _run(self, pause_s: float | None, step: Callable[[], Awaitable[float | None]]) -> None:
        while pause_s is not None:
            await asyncio.sleep(pause_s)
            pause_s = await step()

    async def stop(self) -> None:
        """Returns when no step runs."""
        self._task.cancel()
        (ended,) = await asyncio.gather(self._task, return_exceptions=True)
        if isinstance(ended, Exception):
            raise ended
