"""The I/O of Client on blocking gRPC channels. async_connections.py has the same methods for AsyncClient."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any, TypeVar

import grpc

from ..channels import open_channel
from ..errors import RingholdError
from ..proto.ringhold.v1.kv_pb2 import WatchRequest
from ..status import from_rpc_error
from .calls import AttemptFailed, Call, Effect, Event, ResponseReceived, SendRequest
from .channels import Stubs, channel_options, now_s, stubs_on
from .config import ClientConfig
from .lifetime import Lifetime, never_free
from .tls import ClientTls, explain_failure
from .watch_stream import WatchMultiplexer, silent_stream

Result = TypeVar("Result")
Outcome = TypeVar("Outcome")


class BlockingConnections:
    """The connections of one Client. A lock guards them, and the state that the calls of all threads share."""

    def __init__(self, config: ClientConfig, tls: ClientTls | None) -> None:
        self._config = config
        self._tls = tls
        self._lifetime = Lifetime()
        self._lock = threading.Lock()
        self.watches = WatchMultiplexer()
        self._background: BlockingRepeater | None = None
        self._channels: dict[str, grpc.Channel] = {}
        self._replaced: list[grpc.Channel] = []
        """Channels with former certificates. They may still have calls."""
        self._stubs: dict[str, Stubs] = {}

    def __str__(self) -> str:
        return str(self._lifetime)

    def __del__(self) -> None:
        if self._lifetime.is_forked:
            never_free([*self._replaced, *self._channels.values()])

    def check_usable(self) -> None:
        """Raises RuntimeError in a forked process, ValueError after `close`."""
        self._lifetime.check()

    def close(self) -> None:
        """Closes all connections. Does nothing in a forked process."""
        if self._lifetime.is_forked:
            return
        with self._lock:
            self._lifetime.is_closed = True
            channels, self._channels, self._stubs = [*self._replaced, *self._channels.values()], {}, {}
        self.watches.end_all(ValueError("the client is closed"))
        for channel in channels:
            channel.close()
        if self._background is not None:
            self._background.stop()

    def run_in_background(self, step: Callable[[], float | None]) -> None:
        """Repeats the calls of the stream of `watches`, until `close` at most."""
        self._background = BlockingRepeater(0.0, step)

    def run_all(self, calls: Sequence[Call[Result]], run: Callable[[Call[Result]], Outcome]) -> list[Outcome]:
        """Runs the calls side by side: the first one here, each other one in a thread. Returns what `run` returns."""
        first, *others = calls
        if not others:
            return [run(first)]
        threads = ThreadPoolExecutor(len(others), "ringhold-batch")
        try:
            running = [threads.submit(run, call) for call in others]
            return [run(first), *(each.result() for each in running)]
        finally:
            threads.shutdown(wait=False)  # so that Ctrl-C does not wait for the others

    def start(self, call: Call[Result]) -> Effect[Result]:
        """Returns the first effect of `call`."""
        self._lifetime.check()  # before the lock: in a forked process another thread may hold it forever
        with self._lock:
            return call.start(now_s())

    def handle(self, call: Call[Result], event: Event) -> Effect[Result]:
        """Returns the next effect of `call`."""
        with self._lock:
            return call.handle(event, now_s())

    def send(self, send: SendRequest) -> Event:
        """Returns the response or the error, within `send.timeout_s`."""
        stub = self._stubs_of(send.address)[type(send.request)]
        try:
            if type(send.request) is WatchRequest:
                return self._run_stream(stub, send)
            return ResponseReceived(stub(send.request, timeout=send.timeout_s, metadata=send.metadata))
        except grpc.RpcError as error:
            return AttemptFailed(self._to_error(error))

    def _run_stream(self, stub: Callable[..., Any], send: SendRequest) -> Event:
        """Passes the messages of `watches`, for as long as they need the stream. Raises grpc.RpcError."""
        unsent: SimpleQueue[WatchRequest | None] = SimpleQueue()
        stream, silence_s = stub(iter(unsent.get, None), metadata=send.metadata), self._config.watch_silence_s_max
        received_at = now_s()

        def cancel_if_silent() -> float | None:
            if (left_s := received_at + silence_s - now_s()) > 0:
                return left_s
            stream.cancel()
            return None

        watchdog = BlockingRepeater(silence_s, cancel_if_silent)  # a blocking read has no timeout
        self.watches.connect(unsent.put)
        try:
            for response in stream:
                received_at = now_s()
                if not self.watches.accept(response):
                    return ResponseReceived(None)
        except grpc.RpcError:
            if not stream.cancelled():
                raise
        finally:
            watchdog.stop()
            stream.cancel()
            unsent.put(None)
        return silent_stream()

    def _to_error(self, error: grpc.RpcError) -> RingholdError:
        failure = from_rpc_error(error)
        changed = self._tls.changed() if self._tls and failure.reason == "NO_ENDPOINT" else None
        if changed is not None:  # the next attempt uses the new files; running calls continue
            with self._lock:
                self._tls = changed
                self._replaced += self._channels.values()
                self._channels, self._stubs = {}, {}
        return explain_failure(failure, self._tls)

    def _stubs_of(self, address: str) -> Stubs:
        with self._lock:
            self._lifetime.check()
            if address not in self._stubs:
                channel = open_channel(
                    address,
                    channel_options(self._config),
                    tls=self._tls.channel if self._tls else None,
                    use_proxy=self._config.use_proxy,
                )
                self._channels[address] = channel
                self._stubs[address] = stubs_on(channel)
            return self._stubs[address]


class BlockingSignal:
    """Wakes a reader. It stays set until it is cleared."""

    def __init__(self) -> None:
        self._event = threading.Event()
        self.set, self.clear = self._event.set, self._event.clear

    def wait(self, seconds: float) -> None:
        self._event.wait(min(seconds, threading.TIMEOUT_MAX))


class BlockingRepeater:
    """Runs `step` in a thread, again and again. It returns the pause before the next time, or None to end."""

    def __init__(self, pause_s: float, step: Callable[[], float | None]) -> None:
        self._is_stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(pause_s, step), name="ringhold-repeater", daemon=True)
        self._thread.start()

    def _run(self, pause_s: float | None, step: Callable[[], float | None]) -> None:
        while pause_s is not None and not self._is_stopped.wait(pause_s):
            pause_s = step()

    def stop(self) -> None:
        """Returns when no step runs."""
        self._is_stopped.set()
        self._thread.join()
