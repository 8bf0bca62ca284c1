"""The I/O of AsyncClient, over grpc.aio and direct connections. _blocking/connections.py does the same for Client."""

import asyncio
import os
import sys
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, TypeVar, cast
from weakref import WeakSet, finalize, ref

import grpc

from ringhold.core.host.forks import CANCELLATION_S, ENDING, FORKS, check_same_process
from ringhold.core.host.system import WAIT_S_MAX
from ringhold.core.wire.channels import ChannelTls, open_async_channel, raise_if_cancelled

from ...proto.ringhold.v1.kv_pb2 import GetRequest, WatchRequest
from .._core.calls import AttemptFailed, Call, Effect, Event, ResponseReceived, SendRequest
from .._core.config import ClientConfig
from .._core.routing import Metadata, Routing
from .._core.watch_stream import WatchMultiplexer, silent_stream
from .._core.window import ClientWindows
from .._transport.channel_pool import ChannelPool
from .._transport.channels import Stubs, channel_options, grpc_timeout, now_s, stubs_on
from .._transport.direct_pool import DirectPool
from .._transport.direct_socket import no_answer
from .._transport.tls import ClientTls
from .._transport.tokens import TokenSupply
from ..operations import OPERATION_KINDS
from . import timers
from .direct_calls import DirectLinks
from .shared_calls import Coalescer
from .watchdog import AsyncWatchdog

Result = TypeVar("Result")
Outcome = TypeVar("Outcome")

LANES_WITH_WINDOW = frozenset({"queries", "lookups"})
"""The kinds of calls whose concurrency is limited. Writes wait in the coalescer instead, which batches them."""


@dataclass(frozen=True, slots=True)
class Connection:
    channel: grpc.aio.Channel
    stubs: Stubs
    coalescer: Coalescer

    async def close(self) -> None:
        self.coalescer.cancel()
        await self.channel.close()
        await self.coalescer.wait_closed()


class AsyncConnections:
    """The connections of one AsyncClient. Each event loop has its own; a lock guards the state that all calls share."""

    def __init__(
        self, *, config: ClientConfig, routing: Routing, tls: ClientTls | None, tokens: TokenSupply | None
    ) -> None:
        self._config = config
        self._routing = routing
        self._tls = tls
        self._tokens = tokens
        self._is_closed = False
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._by_loop: dict[asyncio.AbstractEventLoop, LoopConnections] = {}

    def __str__(self) -> str:
        return "closed" if self._is_closed else "open"

    @property
    def watches(self) -> WatchMultiplexer:
        """The watches of the running loop. Without a loop, only the token of a watch can be read."""
        try:
            return self._here().watches
        except RuntimeError, ValueError:
            return WatchMultiplexer()

    @property
    def traffic(self) -> ClientWindows:
        """The windows and coalescing state of the running loop. Raises what `check_usable` raises."""
        return self._here().traffic

    def check_usable(self) -> None:
        """Raises ValueError after `close`, RuntimeError if a fork has made calls unsafe."""
        self._notice_fork()
        if self._is_closed:
            raise ValueError("the client is closed")
        FORKS.check(is_blocking=False)
        if sys.is_finalizing():
            raise RuntimeError(ENDING)

    def _notice_fork(self) -> None:
        if self._pid != os.getpid():
            FORKS.notice_fork()
            self._pid, self._lock, self._by_loop = os.getpid(), threading.RLock(), {}

    def _here(self) -> "LoopConnections":
        """The connections of the running loop. Raises what `check_usable` raises."""
        loop = asyncio.get_running_loop()
        if loop not in self._by_loop or self._pid != os.getpid():
            self._notice_fork()
            pause_for_fork()
            self.check_usable()
            with self._lock:
                self._by_loop = {other: each for other, each in self._by_loop.items() if not other.is_closed()}
                self._by_loop[loop] = LoopConnections(config=self._config, routing=self._routing, tls=self._tls)
        return self._by_loop[loop]

    async def close(self) -> None:
        """Closes the connections of this process. Those of another loop are closed when it runs."""
        self._notice_fork()
        self._is_closed, by_loop, self._by_loop = True, self._by_loop, {}
        here = by_loop.pop(asyncio.get_running_loop(), None)
        for loop, connections in by_loop.items():
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(connections.end)
        if here is not None and not sys.is_finalizing():
            await here.close()

    def run_in_background(self, step: Callable[[], Awaitable[float | None]]) -> None:
        """Repeats the calls of the stream of `watches`, until `close` at most."""
        self._here().background = AsyncRepeater(0.0, step)

    async def run_all(
        self, calls: Sequence[Call[Result]], run: Callable[[Call[Result]], Awaitable[Outcome]]
    ) -> list[Outcome]:
        """Runs the calls side by side. Returns what `run` returns for each of them."""
        return [await run(calls[0])] if len(calls) == 1 else await asyncio.gather(*map(run, calls))

    async def send_all(self, sends: Sequence[SendRequest]) -> list[Event]:
        """Sends the requests side by side, and returns the event of each. Those on direct connections need no task."""
        answers: list[asyncio.Future[Event]] = []
        events: list[Event] = []
        try:
            for send in sends:
                answers.append(asyncio.ensure_future(self.send(send)))  # noqa: PERF401 - the next may raise
            while len(events) < len(answers):
                events.append(await answers[len(events)])
            return events
        finally:
            for answer in answers[len(events) :]:  # the call was cancelled, or has failed
                if not answer.cancel() and not answer.cancelled():
                    answer.exception()  # or asyncio would log it, although the caller gets an error

    def start(self, call: Call[Result]) -> Effect[Result]:
        if self._pid != os.getpid() or sys.is_finalizing():  # another thread may hold the lock forever
            self.check_usable()
        with self._lock:
            return call.start(now_s())

    def handle(self, call: Call[Result], event: Event) -> Effect[Result]:
        with self._lock:
            return call.handle(event, now_s())

    def send(self, send: SendRequest) -> Awaitable[Event]:
        """Returns the response or the error, within `send.timeout_s`."""
        if self._tokens is not None:
            return self._send_with_token(send, self._tokens)
        return (self._by_loop.get(asyncio.get_running_loop()) or self._here()).send(send)  # `start` notices a fork

    async def _send_with_token(self, send: SendRequest, tokens: TokenSupply) -> Event:
        outcome: SendRequest | Event = tokens.authorize(send)
        while isinstance(outcome, SendRequest):
            sent_at = now_s()
            outcome = tokens.after(outcome, await self._here().send(outcome), sent_at)
        return outcome


class LoopConnections:
    """The connections of a client on the running event loop. Concurrent requests to a node can share a call."""

    def __init__(self, *, config: ClientConfig, routing: Routing, tls: ClientTls | None) -> None:
        self._config = config
        self._watchdog = AsyncWatchdog(host=ref(self), routing=routing, now=now_s)
        self._probes: set[asyncio.Future[None]] = set()
        direct_pool = DirectPool(config=config, routing=routing, tls=tls)
        self._direct = DirectLinks(pool=direct_pool, config=config, watchdog=self._watchdog)
        finalize(self, self._direct.end_from_any_thread).atexit = False  # the loop would keep them open
        self._pool = ChannelPool(
            tls=tls, connect=self._connect, reconnected_at=routing.reconnected_at, use_proxy=config.use_proxy
        )
        self._metadata: Metadata = ()
        self._converted_metadata = grpc.aio.Metadata()
        """The metadata in grpc.aio's form. It is cached, because gRPC would convert it for each call."""
        self._is_closed = False
        self.loop = asyncio.get_running_loop()
        self._calls: set[grpc.aio.Call] = set()  # the running gRPC calls
        self._cut_calls: WeakSet[grpc.aio.Call] = WeakSet()  # cancelled for a fork or by the watchdog
        self._cancelled_at = -inf
        self.watches = WatchMultiplexer()
        self.traffic = ClientWindows(now_s)
        self.background: AsyncRepeater | None = None
        FORKS.loops.add(self)
        FORKS.loop_threads.add(threading.get_ident())
        if len(FORKS.loop_threads) > 1:
            # When its last channel is freed, grpc.aio closes a socket that the loop of another thread may be reading,
            # which then prints a traceback. This reference is never given back.
            grpc.aio.init_grpc_aio()
        # A loop announces its end only to asynchronous generators, by calling their `aclose`. It holds them weakly.
        if (add_generator := sys.get_asyncgen_hooks().firstiter) is not None:
            add_generator(cast("AsyncGenerator[None]", self))

    async def aclose(self) -> None:
        """Cleans up when the loop ends. Running calls continue, as the application's generators may be cleaning up."""
        self._pool.take_all()
        self._direct.end()
        FORKS.has_garbage = True
        await self._let_cancelled_calls_end()

    def end(self) -> None:
        """Ends the watches. The channels close after their last calls."""
        self._is_closed = FORKS.has_garbage = True
        self.watches.end_all(ValueError("the client is closed"))
        for probe in self._probes:
            probe.cancel()
        self._pool.take_all()
        self._direct.end()

    async def close(self) -> None:
        connections = self._pool.take_all()
        self.end()
        self._direct.close()
        await asyncio.gather(*self._probes, return_exceptions=True)
        for connection in connections:
            await connection.close()
        if self.background is not None:
            await self.background.stop()
        await self._let_cancelled_calls_end()

    async def _let_cancelled_calls_end(self) -> None:
        """Waits briefly for cancelled calls. gRPC reports their end to this loop, and logs an error if it is closed."""
        if (left_s := self._cancelled_at + CANCELLATION_S - now_s()) > 0:
            await timers.sleep(left_s)

    def cut_calls(self) -> bool:
        """Cancels the running calls before a fork; see `AsyncCalls`. A loop in another thread does so, then pauses."""
        if not self._calls or self.loop.is_closed():
            return False
        if self.loop.is_running() and not is_current(self.loop):
            self.loop.call_soon_threadsafe(pause_for_fork)
        else:
            for call in self._calls:
                self._cut(call)
        return True

    async def _answer(self, call: Any, waiting: Awaitable[Any]) -> Any:
        """Returns the result of `waiting` for a call. Raises grpc.RpcError, also if `_cut` has cancelled the call."""
        self._calls.add(call)
        try:
            return await waiting
        except asyncio.CancelledError:
            self._cancelled_at, task = now_s(), asyncio.current_task()
            if call not in self._cut_calls or task is None or task.cancelling():
                raise
            empty = grpc.aio.Metadata()
            raise grpc.aio.AioRpcError(grpc.StatusCode.CANCELLED, empty, empty, "the process forks") from None
        finally:
            self._calls.discard(call)

    def send(self, send: SendRequest) -> Awaitable[Event]:
        """Sends a request. On a direct connection only writes are coalesced, to share log entries and group commits."""
        kind = type(send.request)
        may_share = send.may_coalesce and self._config.coalesce and kind in OPERATION_KINDS
        if (kind is GetRequest or not may_share) and (answer := self._direct.send(send)) is not None:
            return answer
        if kind is WatchRequest:
            return self._run_stream(send)
        connection = self._pool.get(send.address)
        return connection.coalescer.send(send) if may_share else self._call_stub(connection.stubs, send)

    async def _run_stream(self, send: SendRequest) -> Event:
        """Passes the messages of `watches`, for as long as they need the stream."""
        unsent: asyncio.Queue[WatchRequest | None] = asyncio.Queue()

        async def requests() -> AsyncIterator[WatchRequest]:
            while (request := await unsent.get()) is not None:
                yield request

        connection = self._pool.get(send.address)
        pause_for_fork()
        stream = connection.stubs[WatchRequest](requests(), metadata=send.metadata)
        self.watches.connect(unsent.put_nowait)
        try:
            while True:
                async with timers.timeout(self._config.watch_silence_s_max):
                    response = await self._answer(stream, stream.read())
                if response is grpc.aio.EOF:
                    return silent_stream()
                if not self.watches.accept(response):
                    return ResponseReceived(None)
        except TimeoutError:
            return silent_stream()
        except grpc.RpcError as error:
            raise_if_cancelled()
            return AttemptFailed(self._pool.record_failure(send.address, error))
        finally:
            self._cancelled_at = now_s()
            stream.cancel()
            unsent.put_nowait(None)

    def _send_call(self, stubs: Stubs, send: SendRequest) -> Awaitable[Event]:
        return self._direct.send(send) or self._call_stub(stubs, send)

    async def _call_stub(self, stubs: Stubs, send: SendRequest) -> Event:
        if send.metadata is not self._metadata:
            self._metadata, self._converted_metadata = send.metadata, grpc.aio.Metadata(*send.metadata)
        pause_for_fork()
        timeout_s = grpc_timeout(send.timeout_s)
        call = stubs[type(send.request)](send.request, timeout=timeout_s, metadata=self._converted_metadata)
        abandon = partial(self._cut, call)
        is_watched = send.silence_s < inf and self._watchdog.watch(send, abandon)
        try:
            response = await self._answer(call, call)
        except grpc.RpcError as error:
            if is_watched and not self._watchdog.forget(abandon):  # the watchdog has abandoned it
                return no_answer()
            return AttemptFailed(self._pool.record_failure(send.address, error))
        finally:
            self._watchdog.forget(abandon)
        self._watchdog.record_answer(send.address)
        return ResponseReceived(response)

    def _cut(self, call: grpc.aio.Call) -> None:
        if call.cancel():
            self._cut_calls.add(call)

    def run_later(self, seconds: float, step: Callable[[], None]) -> bool:
        timers.call_later(self.loop, seconds, step)
        return True

    def start_probe(self, probe: Callable[[], Awaitable[None]]) -> None:
        if not self._is_closed:
            task = asyncio.ensure_future(probe())
            self._probes.add(task)
            task.add_done_callback(self._probes.discard)

    def send_probe(self, send: SendRequest) -> Awaitable[Event]:
        connection = self._pool.get(send.address)
        return self._call_stub(connection.stubs, send)

    def _connect(self, address: str, tls: ChannelTls | None, connection_id: str) -> Connection:
        if self._is_closed:
            raise ValueError("the client is closed")
        options = channel_options(self._config, connection_id)
        pause_for_fork()
        with FORKS.postponed():
            channel = open_async_channel(address, options, tls=tls, use_proxy=self._config.use_proxy)
            FORKS.add_channel(channel, is_blocking=False)
        stubs = stubs_on(channel)
        coalescer = Coalescer(config=self._config, address=address, send_call=partial(self._send_call, stubs))
        return Connection(channel, stubs, coalescer)


def pause_for_fork() -> None:
    """Blocks the running loop while another thread forks, so that none of its clients has a call open in the child."""
    if FORKS.is_forking:
        for calls in list(FORKS.loops):
            if is_current(calls.loop):
                calls.cut_calls()
        FORKS.wait()


def is_current(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the loop runs in this thread."""
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False


def may_wait_for_calls(_running: Callable[..., object]) -> bool:
    """Always true, because a task never interrupts another one, as a signal handler interrupts a thread."""
    return True


async def pause_before_refusal(_traffic: ClientWindows, _left_s: float) -> None:
    """Yields to other tasks, in case the refused caller repeats its call at once."""
    await asyncio.sleep(0)


class AsyncWakeup:
    """Wakes one task. It is cheaper than an `AsyncSignal`, which matters when each call needs one."""

    _is_set = False
    _waiting: "asyncio.Future[None] | None" = None

    def set(self) -> None:
        self._is_set = True
        self._end_sleep()

    async def sleep(self, seconds: float) -> bool:
        """Sleeps until the wakeup is set or `seconds` have passed. Returns whether it is set."""
        if not self._is_set:
            loop = asyncio.get_running_loop()
            self._waiting = loop.create_future()
            timer = timers.call_later(loop, min(seconds, WAIT_S_MAX), self._end_sleep)
            try:
                await self._waiting
            finally:
                timer.cancel()
        return self._is_set

    def _end_sleep(self) -> None:
        # The tasks of a loop that was closed under them end when they are collected.
        if (waiting := self._waiting) is not None and not waiting.done() and not waiting.get_loop().is_closed():
            waiting.set_result(None)


class AsyncSignal:
    """Wakes a reader. It stays set until it is cleared."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def set(self) -> None:
        self._event.set()

    def clear(self) -> None:
        self._event = asyncio.Event()  # an event belongs to the first loop that waits for it

    async def wait(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with timers.timeout(seconds):
                await self._event.wait()


class AsyncRepeater:
    """Runs `step` repeatedly in a task. Each step returns the pause before the next one, or None to end."""

    def __init__(self, pause_s: float, step: Callable[[], Awaitable[float | None]]) -> None:
        self._pid = os.getpid()
        self._task = asyncio.create_task(self._run(pause_s, step))

    async def _run(self, pause_s: float | None, step: Callable[[], Awaitable[float | None]]) -> None:
        while pause_s is not None:
            await timers.sleep(pause_s)
            pause_s = await step()

    async def stop(self) -> None:
        """Stops repeating, and waits for a running step on this loop. Raises RuntimeError in a forked process."""
        check_same_process(self._pid)
        if not is_current(loop := self._task.get_loop()):
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(self._task.cancel)
            return
        self._task.cancel()
        (ended,) = await asyncio.gather(self._task, return_exceptions=True)
        if isinstance(ended, Exception):
            raise ended


async def run_to_end(step: Callable[[], Awaitable[Result]], patience_s: float) -> Result:
    """Shields `step` from cancellation. A cancelled caller waits `patience_s`, as its client may be closed next."""
    task = asyncio.ensure_future(step())
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        with suppress(TimeoutError):
            async with timers.timeout(patience_s):
                await asyncio.shield(asyncio.gather(task, return_exceptions=True))
        raise
