"""The calls of AsyncClient over direct connections: one to each node, which all tasks of an event loop share.

A call is a future and a frame. The frames of one iteration of the loop share a write, and a connection has one timer.
"""

import asyncio
import os
from collections import deque
from contextlib import suppress
from math import inf
from typing import Any, TypeAlias

from ringhold.core.host.system import IS_POSIX
from ringhold.core.wire.frames import CANCEL, ERROR, GOODBYE, PING, PONG, RESPONSE, InvalidFrame, encode_frame

from ...errors import Reason, error_for
from ...limits import KIB
from .._core.calls import ATTEMPT_S_MIN, AttemptFailed, Event, SendRequest
from .._core.config import ClientConfig
from .._core.liveness import PING_SHARE, is_silent, standstill_s
from .._transport.channels import now_s
from .._transport.direct_pool import KEPT_AGE_S_MAX, KEPT_IDLE_S_MAX, DirectPool
from .._transport.direct_socket import DirectSocket, connection_lost, no_answer, not_accepted
from . import timers
from .watchdog import AsyncWatchdog

CHECK_INTERVAL_S = 0.05
"""How often a connection with calls looks for cancelled ones. It also checks at the earliest deadline."""

CHECK_S_PER_CALL = 5e-6
"""A check visits every call, so the next one waits at least this long for each of them."""

WRITE_BYTES = 64 * KIB
"""Further requests wait unsent until the socket has taken this much, so they can still expire without an effect."""

READS_PER_TURN_MAX = 64
"""The most reads in one iteration of the loop. With TLS a read returns one record, which may be one response."""

DirectCall: TypeAlias = tuple["asyncio.Future[Event]", float, tuple[int, Any], bytes, SendRequest]
"""The future of the caller, the deadline, the row of `DirectSocket.methods`, the encoded request, and the attempt."""


class DirectLink:
    """A connection in use. Once it `is_ending` it takes no more calls, and closes after the last one.

    A call is `_waiting` until its frame is encoded, and then in `_sent`, by its number, until it is answered.
    `_control` has the pending PING and CANCEL frames, and `_unsent` the bytes that the socket has not taken yet.
    """

    def __init__(
        self, *, pool: DirectPool, address: str, taken: DirectSocket, config: ClientConfig, watchdog: AsyncWatchdog
    ) -> None:
        self.is_ending = False
        self.is_closed = False
        self._pool = pool
        self._address = address
        self._socket = taken
        self._config = config
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[DirectCall] = deque()
        self._sent: dict[int, DirectCall] = {}
        self._control: list[bytes] = []
        self._unsent = b""
        self._will_write = self._was_alone = self._has_goodbye = False
        self._received_at = self._silent_since = now_s()
        self._last_before_receipt = 0
        """The number of the last call that was sent before anything arrived."""
        self._pinged_at = inf  # while no ping is unanswered
        self._check_at = self._received_at + KEPT_IDLE_S_MAX
        self._timer = timers.call_later(self._loop, KEPT_IDLE_S_MAX, self._check)
        self._loop.add_reader(taken.descriptor, self._read)

    def send(self, send: SendRequest) -> "asyncio.Future[Event] | None":
        """Returns a future of the response or error, due within `send.timeout_s`. None if gRPC must be used."""
        taken, request = self._socket, send.request
        method = taken.methods.get(type(request))
        if method is None or len(body := request.SerializeToString()) > taken.request_bytes_max:
            return None
        now, timeout_s = now_s(), send.timeout_s
        is_alone = not self._sent and not self._waiting
        if is_alone:
            self._silent_since = now
            if now - self._received_at > CHECK_INTERVAL_S:  # the loop may not have run since the node has closed it
                self._read()
                if self.is_ending:
                    return None
        future: asyncio.Future[Event] = asyncio.Future(loop=self._loop)
        self._waiting.append((future, now + timeout_s, method, body, send))
        if now + CHECK_INTERVAL_S < self._check_at or now + timeout_s < self._check_at:
            self._check_later(now, min(CHECK_INTERVAL_S, timeout_s))
        if is_alone and self._was_alone and not self._will_write:  # probably no other request would share the write
            self._write()
        elif not self._will_write:
            self._will_write = True
            self._loop.call_soon(self._write)
        self._was_alone = is_alone
        return future

    def _write(self) -> None:
        if self.is_closed:
            return
        was_blocked = bool(self._unsent)
        try:
            while unsent := self._unsent or self._next_frames():
                self._unsent = self._socket.write(unsent)
                if self._unsent:
                    self._will_write = True
                    if not was_blocked:
                        self._loop.add_writer(self._socket.descriptor, self._write)
                    return
        except OSError as error:
            self._read()  # the node may have said which requests it has accepted
            self._fail(error)
            return
        self._will_write = False
        if was_blocked:
            self._loop.remove_writer(self._socket.descriptor)

    def _next_frames(self) -> bytes:
        taken, waiting, sent = self._socket, self._waiting, self._sent
        if not waiting and not self._control:
            return b""
        frames, self._control, size, now = self._control, [], 0, now_s()
        while waiting and size < WRITE_BYTES and len(sent) < taken.calls_max:
            future, deadline, method, body, send = call = waiting.popleft()
            if future.done():
                continue
            if deadline <= now:
                future.set_result(never_sent())
                continue
            frames.append(taken.request_frame(method[0], body, deadline - now, send.metadata))
            sent[taken.last_number] = call
            size += len(body)
        return b"".join(frames)

    def _write_soon(self) -> None:
        if not self._will_write:
            self._will_write = True
            self._loop.call_soon(self._write)

    def _read(self, reads_max: int = READS_PER_TURN_MAX) -> None:
        if self.is_closed:
            return
        taken = self._socket
        try:
            for _ in range(reads_max):
                if not taken.read():
                    break
                self._handle_frames()
                if not (taken.reader.unread_bytes or (taken.is_encrypted and self._sent)):
                    break
        except (OSError, InvalidFrame) as error:
            self._fail(error)
            return
        if self._waiting:
            self._write_soon()
        elif self.is_ending and not self._sent:
            self.close()

    def _handle_frames(self) -> None:
        """Raises InvalidFrame."""
        taken, sent, take = self._socket, self._sent, self._socket.reader.take
        self._received_at = self._silent_since = now_s()
        self._pinged_at, self._last_before_receipt = inf, taken.last_number
        while (frame := take()) is not None:
            number, kind, _, _, body = frame
            if kind not in (RESPONSE, ERROR):
                self._handle_control(kind, number)
            elif (call := sent.get(number)) is not None:
                event = taken.event_of(kind, body, call[2][1])  # with the parser of the method's response
                del sent[number]
                if not call[0].done():
                    call[0].set_result(event)

    def _handle_control(self, kind: int, number: int) -> None:
        if kind == GOODBYE:
            self.is_ending = self._has_goodbye = True  # the node answers no PING from now on
            refused = [self._sent.pop(later) for later in list(self._sent) if later > number]  # never accepted
            for call in (*refused, *self._waiting):
                complete(call, not_accepted("the node is closing it"))
            self._waiting.clear()
        elif kind != PONG:
            raise InvalidFrame(f"a node sends no frame of kind {kind}")

    def _check_later(self, now: float, seconds: float) -> None:
        self._timer.cancel()
        self._check_at, self._timer = now + seconds, timers.call_later(self._loop, seconds, self._check)

    def _check(self) -> None:
        """Ends the calls that were cancelled or are late, and the connection if it is silent, idle or old."""
        self._read(READS_PER_TURN_MAX + len(self._sent))  # if this loop is behind, the responses have arrived in time
        if self.is_closed:
            return
        now, config = now_s(), self._config
        if self._pool.is_local and (lost_s := standstill_s(self._check_at, now)):
            self._postpone_calls(lost_s, now)
        earliest = self._end_late_calls(now)
        self.is_ending = self.is_ending or now - self._socket.opened_at > KEPT_AGE_S_MAX
        if not self._sent and not self._waiting:
            idle_s = now - self._silent_since
            if self.is_ending or idle_s >= KEPT_IDLE_S_MAX:
                self.close()
            else:
                self._check_later(now, KEPT_IDLE_S_MAX - idle_s)
        elif now - max(self._pinged_at, self._silent_since + config.keepalive_s) >= config.keepalive_timeout_s:
            self._fail(ConnectionAbortedError("the node does not respond"))
        else:
            if now - self._silent_since >= config.keepalive_s:
                self._ping(now)
            shortest_s = ATTEMPT_S_MIN + CHECK_S_PER_CALL * (len(self._sent) + len(self._waiting))
            self._check_later(now, max(shortest_s, min(CHECK_INTERVAL_S, earliest - now)))
        if self._control or self._waiting:
            self._write_soon()

    def _postpone_calls(self, lost_s: float, now: float) -> None:
        """Gives the sent calls back the time for which this process has stood still."""
        for number, (future, deadline, method, body, send) in self._sent.items():
            self._sent[number] = (future, min(deadline + lost_s, now + send.timeout_s), method, body, send)
        self._silent_since, self._pinged_at = now, inf

    def _ping(self, now: float) -> None:
        if self._pinged_at == inf and not self._has_goodbye:
            self._pinged_at = now
            self._control.append(encode_frame(PING))

    def _is_silent_for(self, call: DirectCall, now: float) -> bool:
        """Whether the node has been silent for longer than the call allows. Pings it before that."""
        _, deadline, _, _, send = call
        quiet_s = now - max(deadline - send.timeout_s, self._received_at)
        if quiet_s < PING_SHARE * send.silence_s:
            return False
        self._ping(now)
        return is_silent(
            send.silence_s, quiet_s=quiet_s, ping_age_s=inf if self._has_goodbye else now - self._pinged_at
        )

    def _end_late_calls(self, now: float) -> float:
        """Ends the calls that are cancelled, late or unanswered. Returns the earliest deadline of the others."""
        earliest, is_dead = inf, False
        for number, call in list(self._sent.items()):
            future, deadline, _, _, send = call
            is_unheard = self._is_silent_for(call, now)
            is_late = deadline <= now or self._watchdog.is_cut_off(send, deadline - send.timeout_s, now)
            if future.done() or is_unheard or is_late:
                is_dead = is_dead or is_unheard or (not future.done() and number > self._last_before_receipt)
                complete(self._sent.pop(number), no_answer())
                self._control.append(encode_frame(CANCEL, number))
            elif deadline < earliest:
                earliest = deadline
        if is_dead and not self.is_ending:  # a node that runs answers before the deadline, if only with an error
            self.is_ending = True
            self._pool.record_failure(self._address, self._socket)
        for _ in range(len(self._waiting)):
            call = self._waiting.popleft()
            if call[1] <= now or self._is_silent_for(call, now):  # its deadline
                complete(call, never_sent())
            elif not call[0].done():
                self._waiting.append(call)
                earliest = min(earliest, call[1])
        return earliest

    def _fail(self, error: Exception) -> None:
        if not self.is_closed:
            self._pool.record_failure(self._address, self._socket)
            self.close(error)

    def end(self) -> None:
        self.is_ending = True
        if not self._sent and not self._waiting:
            self.close()

    def close(self, cause: object = "the client is closed") -> None:
        if self.is_closed:
            return
        self.is_closed = self.is_ending = True
        self._timer.cancel()
        self._loop.remove_reader(self._socket.descriptor)
        self._loop.remove_writer(self._socket.descriptor)
        self._socket.close()
        for call in self._sent.values():
            complete(call, connection_lost(cause))
        for call in self._waiting:
            complete(call, not_accepted(cause))
        self._sent.clear()
        self._waiting.clear()


class DirectLinks:
    def __init__(self, *, pool: DirectPool, config: ClientConfig, watchdog: AsyncWatchdog) -> None:
        self._pool = pool
        self._config = config
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        self._by_address: dict[str, DirectLink] = {}
        self._links: list[DirectLink] = []
        """All open connections, including those that are ending."""
        if not IS_POSIX and not isinstance(self._loop, asyncio.SelectorEventLoop):  # it can't watch a socket
            pool.end()

    def send(self, send: SendRequest) -> "asyncio.Future[Event] | None":
        """Returns a future of the response or error, due within `send.timeout_s`. None if gRPC must be used."""
        link = self._by_address.get(send.address)
        if link is None or link.is_ending:
            if (taken := self._pool.take(send.address, now_s())) is None:
                return None
            link = DirectLink(
                pool=self._pool, address=send.address, taken=taken, config=self._config, watchdog=self._watchdog
            )
            self._links = [link, *(each for each in self._links if not each.is_closed)]
            self._by_address = {address: each for address, each in self._by_address.items() if not each.is_ending}
            self._by_address[send.address] = link
        return link.send(send)

    def end(self) -> None:
        """Makes each connection close after its last call."""
        self._pool.end()
        for link in self._links:
            link.end()

    def end_from_any_thread(self) -> None:
        self._pool.end()
        if self._pid == os.getpid():  # a child shares the loop's selector with its parent
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self.end)

    def close(self) -> None:
        self._pool.end()
        for link in self._links:
            link.close()


def complete(call: DirectCall, event: Event) -> None:
    if not call[0].done():
        call[0].set_result(event)


def never_sent() -> AttemptFailed:
    return AttemptFailed(error_for(Reason.TIMED_OUT, "the deadline passed before the request was sent"))
