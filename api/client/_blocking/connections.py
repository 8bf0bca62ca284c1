"""The I/O of Client on gRPC channels and direct connections. _async/connections.py has the same for AsyncClient.

A signal handler may call the client while the thread that it has interrupted holds a lock, of this module or of gRPC.
So the locks are reentrant, and such a handler never waits for another thread, which may need them.
"""

import _thread
import concurrent.futures
import inspect
import os
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, NamedTuple, TypeVar, cast
from weakref import ref

import grpc
from google.protobuf.empty_pb2 import Empty

from ringhold.core.host.forks import ATTEMPT_PATIENCE_S, ENDING, FORKS, check_same_process
from ringhold.core.host.system import WAIT_S_MAX
from ringhold.core.wire.channels import ChannelTls, open_channel

from ...errors import Reason, error_for
from ...proto.ringhold.v1.kv_pb2 import WatchRequest
from .._core.calls import (
    AttemptFailed,
    Call,
    Effect,
    Event,
    Fail,
    Finish,
    OneAttempt,
    ResponseReceived,
    SendRequest,
    StartedCall,
)
from .._core.config import ClientConfig
from .._core.routing import Routing
from .._core.watch_stream import WatchMultiplexer, silent_stream
from .._core.window import LIMITS_BY_LANE, ClientWindows
from .._transport.channel_pool import ChannelPool
from .._transport.channels import Stubs, channel_options, grpc_timeout, now_s, stubs_on
from .._transport.direct_pool import DirectPool
from .._transport.direct_socket import no_answer
from .._transport.tls import ClientTls
from .._transport.tokens import TokenSupply
from . import greenlets
from .direct_calls import SIGNAL_DELAY_S_MAX, RequestInFlight, call_directly, send_directly
from .watchdog import Watchdog

Result = TypeVar("Result")
Outcome = TypeVar("Outcome")

HOLDING_LOCKS = (
    *(f"BlockingConnections.{name}" for name in ("start", "handle", "_attempt", "_disconnect", "_cancel_stream")),
    "WatchMultiplexer.",
)
"""The functions in which a thread may hold a lock."""

LANES_WITH_WINDOW = frozenset(LIMITS_BY_LANE)

REFUSAL_SPACING_S = 0.0002
"""The pause between calls that the windows refuse, about the cost of one call. Raising it delays refusals."""

SIDE_BY_SIDE_S_MAX = 0.05
"""How long one thread waits for the responses of several calls. A slow one must not delay the retries of the others."""


@dataclass(slots=True)
class BlockingChannel:
    channel: grpc.Channel
    stubs: Stubs
    has_answered: bool = False

    def connect(self, timeout_s: float) -> float:
        """Waits for a ping, and returns how long that took. Raises grpc.RpcError only if it times out."""
        began_at = now_s()
        try:
            self.stubs[Empty](Empty(), timeout=grpc_timeout(timeout_s))
            self.has_answered = True
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                raise
        return now_s() - began_at

    def close(self) -> None:
        """Must run inside an attempt, so that no fork begins between the two steps."""
        self.channel.close()
        FORKS.note_channel_end()


class RequestAhead(NamedTuple):
    """A first attempt that `run_all` or `send_all` has sent without waiting for its response."""

    send: SendRequest
    sent_at: float
    in_flight: RequestInFlight


class BlockingConnections:
    """The connections of one Client. A lock guards them, and the state that the calls of all threads share."""

    def __init__(
        self, *, config: ClientConfig, routing: Routing, tls: ClientTls | None, tokens: TokenSupply | None
    ) -> None:
        self._config = config
        self._routing = routing
        self._tokens = tokens
        self._is_closed = False
        self._locks_by_pid: dict[int, threading.RLock] = {}
        self._begin_in_process(tls)

    def _begin_in_process(self, tls: ClientTls | None) -> None:
        """Sets all that a forked process can't share with its parent."""
        self._lock = self._locks_by_pid.setdefault(os.getpid(), threading.RLock())
        self._pool = ChannelPool(
            tls=tls,
            connect=partial(connect, self._config),
            reconnected_at=self._routing.reconnected_at,
            use_proxy=self._config.use_proxy,
        )
        self._direct = DirectPool(config=self._config, routing=self._routing, tls=tls)
        self._watches = WatchMultiplexer()
        self._watchdog = Watchdog(host=ref(self), routing=self._routing, now=now_s)
        self._traffic = ClientWindows(now_s)
        self._background: BlockingRepeater | None = None
        self._stream_thread: int | None = None
        self._stream: Any = None
        self._pid = os.getpid()

    def _notice_fork(self) -> None:
        if self._pid != os.getpid():
            with self._locks_by_pid.setdefault(os.getpid(), threading.RLock()):
                if self._pid != os.getpid():
                    FORKS.notice_fork()
                    self._locks_by_pid.pop(self._pid)
                    self._begin_in_process(self._pool.tls)

    def __str__(self) -> str:
        return "closed" if self._is_closed else "open"

    @property
    def watches(self) -> WatchMultiplexer:
        self._notice_fork()
        return self._watches

    @property
    def traffic(self) -> ClientWindows:
        """The windows and coalescing state of this process. A fork resets them, because the calls' threads are gone."""
        if self._pid != os.getpid():
            self._notice_fork()
        return self._traffic

    def check_usable(self) -> None:
        """Raises ValueError after `close`, RuntimeError if a fork or the end of the process has made calls unsafe."""
        self._notice_fork()
        if self._is_closed:
            raise ValueError("the client is closed")
        FORKS.check(is_blocking=True)
        if sys.is_finalizing():  # a thread that was stopped keeps its locks
            if FORKS.has_attempts or not self._lock.acquire(blocking=False):
                raise RuntimeError(ENDING)
            self._lock.release()

    def close(self) -> None:
        """Closes the connections of this process."""
        self._is_closed = True
        if sys.is_finalizing():
            return
        self.watches.end_all(ValueError("the client is closed"))
        self._direct.close()
        if interrupts_a_call():
            self._pool.take_all()  # they close when that call has ended, and the stream ends at its next message
            return
        attempt = (threading.get_ident(), ATTEMPT_PATIENCE_S, self._cancel_stream)
        try:
            FORKS.enter(attempt)
            self._cancel_stream()
            self._disconnect()
        finally:
            FORKS.leave(attempt)
        if self._background is not None:
            self._background.stop()

    def run_in_background(self, step: Callable[[], float | None]) -> None:
        """Repeats the calls of the stream of `watches`, until `close` at most."""

        def run_stream() -> float | None:
            self._stream_thread = threading.get_ident()
            return step()

        try:
            greenlets.check_streams_work()
            self._background = BlockingRepeater(0.0, run_stream)
        except RuntimeError:
            self._watches = WatchMultiplexer()  # the old one waits for this stream
            raise

    def run_all(self, calls: Sequence[Call[Result]], run: Callable[[Call[Result]], Outcome]) -> list[Outcome]:
        """Runs the calls side by side. Returns what `run` returns for each of them.

        This thread makes the first attempts that have a direct connection. What needs more continues in threads.
        """
        if len(calls) == 1 or sys.is_finalizing() or interrupts_a_call():
            return [*map(run, calls)]
        effects = [self.start(call) for call in calls]
        sent = [self._send_ahead(effect) if isinstance(effect, SendRequest) else None for effect in effects]

        def finish(call: Call[Result], effect: Effect[Result], ahead: RequestAhead | None) -> Outcome:
            effect = effect if ahead is None else self.handle(call, self._event_of(ahead))
            return run(cast("Call[Result]", StartedCall(call, effect)))

        # Those that use gRPC come first, so that they do not wait for the others.
        order, until = sorted(range(len(calls)), key=lambda at: sent[at] is not None), now_s() + SIDE_BY_SIDE_S_MAX
        outcomes: dict[int, Callable[[], Outcome]] = {}
        for at in order:
            effect, ahead = effects[at], sent[at]
            if ahead is not None and ahead.in_flight.has_arrived(max(0.0, until - now_s())):
                effect, ahead = self.handle(calls[at], self._event_of(ahead)), None
            rest = partial(finish, calls[at], effect, ahead)
            outcomes[at] = rest if isinstance(effect, Finish | Fail) or at == order[-1] else in_thread(rest)
        found = {at: outcomes[at]() for at in reversed(order)}
        return [found[at] for at in range(len(calls))]

    def send_all(self, sends: Sequence[SendRequest]) -> list[Event]:
        """Sends the requests side by side, and returns the event of each."""
        self.check_usable()
        sent = [self._send_ahead(send) for send in sends]
        unsent = [cast("Call[Event]", OneAttempt(send)) for send, ahead in zip(sends, sent, strict=True) if not ahead]
        others = iter(self.run_all(unsent, self._end_attempt) if unsent else ())
        return [self._event_of(ahead) if ahead else next(others) for ahead in sent]

    def _end_attempt(self, attempt: Call[Event]) -> Event:
        effect = self.start(attempt)
        if isinstance(effect, SendRequest):
            return self.send(effect)
        assert isinstance(effect, Finish), "an attempt that was sent ahead has its event"
        return effect.result

    def _send_ahead(self, send: SendRequest) -> RequestAhead | None:
        """Sends a request without waiting for its response. None if that is not possible, and nothing was sent."""
        authorized = send if self._tokens is None else self._tokens.authorize(send)
        if not isinstance(authorized, SendRequest):
            return None
        sent_at, outcome = now_s(), send_directly(self._direct, authorized, self._config, self._watchdog)
        return RequestAhead(authorized, sent_at, outcome) if isinstance(outcome, RequestInFlight) else None

    def _event_of(self, ahead: RequestAhead) -> Event:
        event = ahead.in_flight.result()
        if self._tokens is None:
            return event
        return self._send_with_tokens(self._tokens, self._tokens.after(ahead.send, event, ahead.sent_at))

    def start(self, call: Call[Result]) -> Effect[Result]:
        """Returns the first effect of `call`."""
        self.check_usable()  # before the lock: in a forked process another thread may hold it forever
        with self._lock:
            return call.start(now_s())

    def handle(self, call: Call[Result], event: Event) -> Effect[Result]:
        """Returns the next effect of `call`."""
        with self._lock:
            return call.handle(event, now_s())

    def send(self, send: SendRequest) -> Event:
        """Returns the response or the error, within `send.timeout_s`."""
        if self._tokens is None:
            return self._attempt(send)
        return self._send_with_tokens(self._tokens, self._tokens.authorize(send))

    def _send_with_tokens(self, tokens: TokenSupply, outcome: SendRequest | Event) -> Event:
        while isinstance(outcome, SendRequest):
            sent_at = now_s()
            outcome = tokens.after(outcome, self._attempt(outcome), sent_at)
        return outcome

    def _attempt(self, send: SendRequest) -> Event:
        event = call_directly(self._direct, send, self._config, self._watchdog) if self._pid == os.getpid() else None
        return self._attempt_over_grpc(send) if event is None else event

    def _attempt_over_grpc(self, send: SendRequest) -> Event:
        if type(send.request) is WatchRequest:
            run, attempt = self._run_stream, (threading.get_ident(), 0.0, self._cancel_stream)
        else:
            run, attempt = self._run_unary, (threading.get_ident(), ATTEMPT_PATIENCE_S, self._disconnect)
        try:
            FORKS.enter(attempt)
            self.check_usable()
            return run(send)
        except grpc.RpcError as error:
            with self._lock:
                return AttemptFailed(self._pool.record_failure(send.address, error))
        finally:
            FORKS.leave(attempt)

    def _run_unary(self, send: SendRequest) -> Event:
        """Sends one unary gRPC request. Raises grpc.RpcError."""
        with self._lock:
            opened = self._pool.get(send.address)
        stub = opened.stubs[type(send.request)]
        abandon = partial(self._close_channel, send.address, opened)
        is_watched, left_s = False, send.timeout_s
        try:
            if send.silence_s < left_s and not opened.has_answered:  # `abandon` would restart a slow handshake
                left_s -= opened.connect(send.silence_s)
            is_watched = send.silence_s < inf and self._watchdog.watch(send, abandon)
            timeout_s = left_s if is_watched else min(left_s, send.silence_s)
            response = stub(send.request, timeout=grpc_timeout(timeout_s), metadata=send.metadata)
        except grpc.RpcError:
            if is_watched and not self._watchdog.forget(abandon):
                return no_answer()
            raise
        except ValueError:
            if self._pool.opened.get(send.address) is opened:
                raise
            return AttemptFailed(error_for(Reason.NO_ENDPOINT, "the connection was closed before the request was sent"))
        finally:
            self._watchdog.forget(abandon)
        opened.has_answered = True
        self._watchdog.record_answer(send.address)
        return ResponseReceived(response)

    def _close_channel(self, address: str, opened: BlockingChannel) -> None:
        """Ends a blocking call by closing its channel. Futures can be cancelled, but gRPC starts a thread for each."""
        attempt = (threading.get_ident(), ATTEMPT_PATIENCE_S, self._disconnect)
        try:
            FORKS.enter(attempt)
            if self._pool.opened.get(address) is opened:
                self._pool.opened.pop(address, None)
            opened.close()
        finally:
            FORKS.leave(attempt)

    def run_later(self, seconds: float, step: Callable[[], None]) -> bool:
        pid = self._pid

        def run() -> None:
            time.sleep(seconds)
            if pid == os.getpid():  # a fork copies greenlets
                step()

        if sys.is_finalizing():
            return False
        try:
            greenlets.check_streams_work()  # under eventlet, nothing runs during a gRPC call
            _thread.start_new_thread(run, ())  # `threading` takes locks, which a signal handler must not
        except RuntimeError:
            return False
        return True

    def start_probe(self, probe: Callable[[], None]) -> None:
        self.run_later(0.0, probe)

    def send_probe(self, send: SendRequest) -> Event:
        try:
            return self._attempt_over_grpc(send)
        except ValueError, RuntimeError:  # from `check_usable`, which the watched call raises to the application
            return no_answer()

    def _run_stream(self, send: SendRequest) -> Event:
        """Passes the messages of `watches`, for as long as they need the stream. Raises grpc.RpcError.

        It has a channel of its own, which shares the connection: only closing a channel waits for gRPC's threads.
        """
        if threading.get_ident() != self._stream_thread:  # a greenlet of the parent, which the fork has copied
            return ResponseReceived(None)
        unsent, silence_s = UnsentRequests(), self._config.watch_silence_s_max
        opened = self._pool.open_unshared(send.address)
        stream = self._stream = opened.stubs[WatchRequest](iter(unsent), metadata=send.metadata)
        received_at = now_s()

        def cancel_if_silent() -> float | None:
            if (left_s := received_at + silence_s - now_s()) > 0:
                return left_s
            stream.cancel()
            return None

        watchdog = BlockingRepeater(silence_s, cancel_if_silent)  # a blocking read has no timeout
        self._watches.connect(unsent.put)
        try:
            for response in () if self._is_closed else stream:
                received_at = now_s()
                if not self._watches.accept(response):
                    return ResponseReceived(None)
        except grpc.RpcError:
            if not stream.cancelled():
                raise
        finally:
            self._stream = None
            watchdog.stop()
            stream.cancel()
            unsent.put(None)
            opened.close()
        return ResponseReceived(None) if self._is_closed or FORKS.is_forking else silent_stream()

    def _cancel_stream(self) -> None:
        if (stream := self._stream) is not None:
            stream.cancel()

    def _disconnect(self) -> None:
        with self._lock:
            channels = self._pool.take_all()
        for opened in channels:
            opened.close()


def connect(config: ClientConfig, address: str, tls: ChannelTls | None, connection_id: str) -> BlockingChannel:
    if has_greenlets := greenlets.is_patched_by_gevent():
        greenlets.prepare_for_channel(len(FORKS.channels))
    channel = open_channel(address, channel_options(config, connection_id), tls=tls, use_proxy=config.use_proxy)
    FORKS.add_channel(channel, is_blocking=True)
    return BlockingChannel(channel, greenlets.yielding(stubs_on(channel)) if has_greenlets else stubs_on(channel))


def in_thread(work: Callable[[], Outcome]) -> Callable[[], Outcome]:
    """Starts `work`. Returns a function that waits for its result, or runs it if no thread could be started.

    Python refuses an executor once the main thread has ended, so also in `atexit`.
    """
    try:
        executor = concurrent.futures.ThreadPoolExecutor(1, "ringhold-batch")
        running = executor.submit(work)
    except RuntimeError:
        return work
    executor.shutdown(wait=False)
    return running.result


def interrupts_a_call() -> bool:
    """Whether a signal handler or a finalizer runs while this thread may hold a lock that other threads need."""
    return any(frame.f_code.co_qualname.startswith(HOLDING_LOCKS) for frame, _ in traceback.walk_stack(None))


def may_wait_for_calls(running: Callable[..., object]) -> bool:
    """Whether this thread may wait for other calls: not if it has interrupted one, or is inside `running` twice."""
    codes = [frame.f_code for frame, _ in traceback.walk_stack(inspect.currentframe())]
    is_nested = codes.count(running.__code__) > 1 or any(each.co_qualname.startswith(HOLDING_LOCKS) for each in codes)
    return not is_nested and not sys.is_finalizing()


def pause_before_refusal(traffic: ClientWindows, left_s: float) -> None:
    """Lets refused threads leave one by one, and more slowly the longer each waits for the interpreter.

    Those of a pool make their next calls at once. Hundreds of them would keep it from the threads with an answer.
    """
    may_hold = True  # also if the exception of a signal handler hides the result
    try:
        may_hold = traffic.refusing.acquire(timeout=min(max(0.0, left_s / 2), WAIT_S_MAX))
        time.sleep(REFUSAL_SPACING_S)
    finally:
        if may_hold:
            with suppress(RuntimeError):  # an interrupted thread has released it
                traffic.refusing.release()


class BlockingSignal:
    """Wakes a reader. It stays set until it is cleared. Unlike with `threading.Event`, a signal handler may set it."""

    def __init__(self) -> None:
        self._unset = threading.Lock()
        self.clear()

    def set(self) -> None:
        with suppress(RuntimeError):  # it is set already
            self._unset.release()

    def clear(self) -> None:
        self._unset.acquire(blocking=False)

    def wait(self, seconds: float) -> None:
        """Waits for a watch, which another thread serves. May return early. Raises RuntimeError if it can't wait."""
        if sys.is_finalizing():
            raise RuntimeError(ENDING)
        if interrupts_a_call():
            raise RuntimeError(
                "a signal handler that has interrupted a call can't wait for a watch or a lock: "
                "let it set a flag, and wait outside of it"
            )
        self.sleep(min(seconds, SIGNAL_DELAY_S_MAX))

    def sleep(self, seconds: float) -> bool:
        """Sleeps until the signal is set, and returns whether it is. May return early."""
        if is_set := self._unset.acquire(timeout=min(seconds, WAIT_S_MAX)):
            self.set()
        return is_set


class UnsentRequests:
    """A queue of a stream's requests, ended by None. The standard queues are not reentrant, or block all greenlets."""

    def __init__(self) -> None:
        self._requests: deque[WatchRequest | None] = deque()
        self._signal = BlockingSignal()

    def put(self, request: WatchRequest | None) -> None:
        self._requests.append(request)
        self._signal.set()

    def __iter__(self) -> Iterator[WatchRequest]:
        while True:
            self._signal.clear()
            if not self._requests:
                self._signal.sleep(WAIT_S_MAX)
            elif (request := self._requests.popleft()) is None:
                return
            else:
                yield request


class BlockingRepeater:
    """Runs `step` repeatedly in a thread. Each step returns the pause before the next one, or None to end.

    Raises RuntimeError if no thread can be started.
    """

    def __init__(self, pause_s: float, step: Callable[[], float | None]) -> None:
        if sys.is_finalizing():  # starting the thread would wait forever
            raise RuntimeError(ENDING)
        self._pid = os.getpid()
        self._stopped = BlockingSignal()
        self._thread = threading.Thread(target=self._run, args=(pause_s, step), name="ringhold-repeater", daemon=True)
        self._thread.start()

    def _run(self, pause_s: float | None, step: Callable[[], float | None]) -> None:
        while pause_s is not None:
            due_at = now_s() + pause_s
            while not (is_stopped := self._stopped.sleep(max(0.0, due_at - now_s()))) and now_s() < due_at:
                pass
            pause_s = None if is_stopped or self._pid != os.getpid() else step()
        while self._pid != os.getpid():  # a greenlet that a fork has copied: its end would print a KeyError
            time.sleep(WAIT_S_MAX)

    def stop(self) -> None:
        """Stops repeating, and waits for a running step if that is safe. Raises RuntimeError in a forked process."""
        check_same_process(self._pid)
        self._stopped.set()
        if not (self._thread is threading.current_thread() or sys.is_finalizing() or interrupts_a_call()):
            self._thread.join()


def run_to_end(step: Callable[[], Result], _patience_s: float) -> Result:
    """Runs `step` directly, because nothing cancels a thread."""
    return step()
