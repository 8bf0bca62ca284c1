"""The I/O of Client on blocking gRPC channels. async_connections.py has the same methods for AsyncClient."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

import grpc

from ..channels import open_channel
from ..errors import RingholdError
from ..proto.ringhold.v1.kv_pb2 import GetChangesRequest
from ..status import from_rpc_error
from .calls import AttemptFailed, Call, Effect, Event, ResponseReceived, SendRequest
from .channels import Stubs, WatchChannels, channel_options, now_s, stubs_on
from .config import ClientConfig
from .lifetime import Lifetime, never_free
from .tls import ClientTls, explain_failure

Result = TypeVar("Result")
Outcome = TypeVar("Outcome")


class BlockingConnections:
    """The connections of one Client. A lock guards them, and the state that the calls of all threads share."""

    def __init__(self, config: ClientConfig, tls: ClientTls | None) -> None:
        self._config = config
        self._tls = tls
        self._lifetime = Lifetime()
        self._lock = threading.Lock()
        self._watch_channels = WatchChannels()
        self._channels: dict[tuple[str, int], grpc.Channel] = {}
        self._replaced: list[grpc.Channel] = []
        """Channels with former certificates. They may still have calls."""
        self._stubs: dict[tuple[str, int], Stubs] = {}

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
        for channel in channels:
            channel.close()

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
        if type(send.request) is not GetChangesRequest:
            return self._send(send, 0)
        with self._watch_channels.assign() as number:
            return self._send(send, number)

    def _send(self, send: SendRequest, channel_number: int) -> Event:
        stub = self._stubs_of(send.address, channel_number)[type(send.request)]
        try:
            return ResponseReceived(stub(send.request, timeout=send.timeout_s, metadata=send.metadata))
        except grpc.RpcError as error:
            return AttemptFailed(self._to_error(error))

    def _to_error(self, error: grpc.RpcError) -> RingholdError:
        failure = from_rpc_error(error)
        changed = self._tls.changed() if self._tls and failure.reason == "NO_ENDPOINT" else None
        if changed is not None:  # the next attempt uses the new files; running calls continue
            with self._lock:
                self._tls = changed
                self._replaced += self._channels.values()
                self._channels, self._stubs = {}, {}
        return explain_failure(failure, self._tls)

    def _stubs_of(self, address: str, number: int) -> Stubs:
        with self._lock:
            self._lifetime.check()
            if (address, number) not in self._stubs:
                channel = open_channel(
                    address,
                    channel_options(self._config, number),
                    tls=self._tls.channel if self._tls else None,
                    use_proxy=self._config.use_proxy,
                )
                self._channels[address, number] = channel
                self._stubs[address, number] = stubs_on(channel)
            return self._stubs[address, number]


class BlockingRepeater:
    """Runs `step` in a thread, again and again. It returns the pause before the next time, or None to end."""

    def __init__(self, pause_s: float, step: Callable[[], float | None]) -> None:
        self._is_stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(pause_s, step), name="ringhold-renewal", daemon=True)
        self._thread.start()

    def _run(self, pause_s: float | None, step: Callable[[], float | None]) -> None:
        while pause_s is not None and not self._is_stopped.wait(pause_s):
            pause_s = step()

    def stop(self) -> None:
        """Returns when no step runs."""
        self._is_stopped.set()
        self._thread.join()
