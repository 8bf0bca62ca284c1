"""One direct connection: it passes each request to the dispatcher, and its response or error back."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import cast

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.limits import KIB
from ringhold.core.wire import frames
from ringhold.core.wire.frames import (
    ERROR,
    HEAD,
    REQUEST,
    RESPONSE,
    FrameReader,
    InvalidFrame,
    NodeHello,
    encode_frame,
)
from ringhold.core.wire.status import shortened, to_status

from ...base.runtime.eager_task import EagerTask
from ...base.tls.credentials import uris_in
from ...base.tls.subject import Subject
from ..access.caller import Caller, peer_address
from ..access.unix_users import PeerSocket
from ..admission.unchecked_bytes import UncheckedBytes
from ..admission.unread_answers import SMALL_ANSWER_BYTES_MAX
from ..dispatcher import Dispatcher, Release
from ..methods import Method
from ..tls_connections import HandshakeLog

PIECE_BYTES = 64 * KIB
"""A large response is passed to the transport in pieces, so that the transport holds little that is not counted."""


COST_PER_TURN_MAX = 64
BYTES_PER_COST = 4 * KIB
"""A connection's limit per loop iteration (P8). A frame costs 1, plus 1 per this many request or response bytes."""

UNSENT_BYTES_MAX = 64 * KIB
"""The connection reads no requests while more bytes of small responses wait for the client."""

STALLED_S_MAX = 30.0
"""A connection is closed if a frame stays unfinished for this long, or if the client reads nothing."""

CANCELLED = to_status(error_for(Reason.NO_ANSWER, "the call was cancelled")).SerializeToString()


class Outbox:
    """The unsent frames of a connection. Small frames share a write, and wait for at most one large frame.

    The connection sets `is_blocked` while the transport is full.
    """

    def __init__(self, transport: asyncio.WriteTransport) -> None:
        self.is_blocked = False
        self.small: list[bytes] = []
        self.small_bytes = 0
        self.large: deque[tuple[bytes, Release]] = deque()
        """Each large frame, with the function that releases its memory in the dispatcher."""
        self._written_bytes = 0
        """How much of the first large frame has been written."""
        self._transport = transport

    def flush(self) -> None:
        """Write as much as the transport takes."""
        transport = self._transport
        while not self.is_blocked and not transport.is_closing():
            if self.small and not self._written_bytes:
                frames, self.small, self.small_bytes = self.small, [], 0
                transport.write(b"".join(frames))
            if not self.large or self.is_blocked:
                return
            (frame, release), start = self.large[0], self._written_bytes
            self._written_bytes += PIECE_BYTES
            if self._written_bytes >= len(frame):
                self._written_bytes = 0
                self.large.popleft()
                release()
            transport.write(frame[start : start + PIECE_BYTES])

    def discard(self) -> None:
        self.small, self.small_bytes = [], 0
        while self.large:
            self.large.popleft()[1]()  # releases its memory


@dataclass(frozen=True, slots=True, kw_only=True)
class DirectService:
    """What all connections of a node share. `methods` are in the order of the hello."""

    dispatcher: Dispatcher
    methods: Sequence[Method]
    hello: Callable[[], NodeHello]
    header_bytes_max: int
    needs_certificate: bool
    handshake_log: HandshakeLog


class DirectConnection(asyncio.Protocol):
    """Serves a client from the end of its preamble on. `on_lost` is called with it when it has closed.

    A *turn* (`_read_frames`) starts a task for each request frame, up to COST_PER_TURN_MAX. If frames may be left,
    reading pauses, and `_flush` schedules the next turn once the client has read enough. Calls have rising numbers. The
    caller is replaced by each HEADERS frame, and `_admitted` is the last one that the dispatcher has accepted.
    """

    _transport: asyncio.Transport
    _outbox: Outbox
    _caller: Caller

    def __init__(
        self, *, service: DirectService, unchecked: UncheckedBytes, on_lost: Callable[["DirectConnection"], None]
    ) -> None:
        self._service = service
        self._dispatcher = service.dispatcher
        self._unchecked = unchecked
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._hello = service.hello()
        self._reader = FrameReader(self._hello.body_bytes_max)
        self._running: dict[int, EagerTask] = {}
        self._last_number = 0
        self._admitted: Caller | None = None
        self._cost = 0
        self._counted_bytes = 0
        self._will_flush = False
        self._is_reading = True
        self._needs_turn = False
        """Whether reading is paused, and no call of `_read_frames` is scheduled."""
        self._is_ending = False
        self._has_progressed = False
        self._opened_at = self._progressed_at = self._unfinished_at = self._loop.time()
        self._blocked_at = 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._outbox = Outbox(self._transport)
        self._transport.set_write_buffer_limits(high=1)  # may pause writing at once, if TLS has tickets to send
        certificate, peer = transport.get_extra_info("peercert"), transport.get_extra_info("peername") or ("", 0)
        address, subject = peer_address(peer[0], peer[1]), Subject.find(uris_in(certificate))
        unix_user = PeerSocket(transport).unix_user
        self._caller = Caller((), lambda: address, lambda: subject, self._transport.is_closing, unix_user=unix_user)
        if self._service.needs_certificate and not certificate:  # the HTTP port accepts them, for health checks
            self._service.handshake_log.failed(peer[0], "a direct connection needs a client certificate")
            self.abort()
        else:
            self._transport.write(frames.encode_hello(self._hello))

    def data_received(self, data: bytes) -> None:
        if not self._is_ending:
            self._reader.feed(data)
            if self._is_reading:
                self._read_frames()

    def _read_frames(self) -> None:
        """Serve the frames of one turn, and write the responses that are ready."""
        take, outbox, is_drained = self._reader.take, self._outbox, False
        self._cost, self._will_flush = 0, True
        try:
            while self._cost < COST_PER_TURN_MAX and outbox.small_bytes < UNSENT_BYTES_MAX and not self._is_ending:
                if (frame := take()) is None:
                    is_drained = True
                    break
                number, kind, method, timeout_ms, body = frame
                self._cost += 1 + len(body) // BYTES_PER_COST
                if kind != REQUEST:
                    self._handle_control(kind, number, body)
                elif number <= self._last_number:
                    raise InvalidFrame("the numbers of calls must rise")
                else:
                    self._last_number = number
                    task = EagerTask(self._loop, self._serve(number, method, body, timeout_ms))
                    if task.step():
                        self._running[number] = task
        except InvalidFrame:
            self.abort()
            return
        if self._cost:
            self._has_progressed = True
        if is_drained != self._is_reading and not self._is_ending:
            self._is_reading = is_drained
            (self._transport.resume_reading if is_drained else self._transport.pause_reading)()
        self._needs_turn = not is_drained
        self._flush()

    def _handle_control(self, kind: int, number: int, body: bytes) -> None:
        """Handle a frame that is not a request. Raises InvalidFrame."""
        if kind == frames.CANCEL:
            if (task := self._running.get(number)) is not None:
                task.cancel()
        elif kind == frames.PING:
            self._post(encode_frame(frames.PONG, number))
        elif kind == frames.HEADERS and len(body) <= self._service.header_bytes_max:
            old = self._caller
            headers = frames.decode_headers(body)
            self._caller = Caller(headers, old.address, old.certificate, old.has_gone, unix_user=old.unix_user)
        else:
            raise InvalidFrame(f"a client sends no frame of kind {kind} with {len(body)} bytes")

    async def _serve(self, number: int, position: int, request: bytes, timeout_ms: int) -> None:
        dispatcher, caller, methods = self._dispatcher, self._caller, self._service.methods
        try:
            if position >= len(methods):
                raise error_for(Reason.UNIMPLEMENTED, f"this node has no method with the number {position}")
            method = methods[position]
            # `call` repeats all checks but that of the headers. But no unidentified caller may wait in a lane.
            if caller is not self._admitted or method.lane is not None:
                self._admit(method, caller)
            response = await dispatcher.call(method, request, caller, timeout_ms / 1000 if timeout_ms else None)
        except RingholdError as error:
            self._running.pop(number, None)
            self._post(encode_frame(ERROR, number, to_status(shortened(error)).SerializeToString()))
            return
        except asyncio.CancelledError:
            self._running.pop(number, None)
            self._post(encode_frame(ERROR, number, CANCELLED))
            return
        self._running.pop(number, None)
        frame = HEAD.pack(size := len(response), number, RESPONSE, 0, 0) + response  # `encode_frame`, inlined
        if size <= SMALL_ANSWER_BYTES_MAX:
            self._post(frame)
        elif not self._transport.is_closing():
            self._cost += size // BYTES_PER_COST
            self._outbox.large.append((frame, dispatcher.hold(size, caller)))
            self._flush_soon()

    def _admit(self, method: Method, caller: Caller) -> None:
        """Have the dispatcher admit the caller. Raises RingholdError, after counting it in the metrics."""
        try:
            self._dispatcher.admit(method, caller)
        except Exception as error:
            raise self._dispatcher.count_error(method, error) from None
        self._admitted = caller

    def _post(self, frame: bytes) -> None:
        outbox = self._outbox
        outbox.small.append(frame)
        outbox.small_bytes += len(frame)
        if not self._will_flush:
            self._flush_soon()

    def _flush_soon(self) -> None:
        """Flush now, or after this iteration of the event loop if other requests may end in it."""
        if self._will_flush:
            return
        if self._running:
            self._will_flush = True
            self._loop.call_soon(self._flush)
        else:
            self._flush()

    def _flush(self) -> None:
        outbox, self._will_flush = self._outbox, False
        outbox.flush()
        if self._transport.is_closing():
            return
        if (held := self._reader.unread_bytes + outbox.small_bytes) != self._counted_bytes:
            self._counted_bytes = held
            self._unchecked.replace(self, held)
        if self._is_ending:
            if not (self._running or outbox.small or outbox.large):
                self._transport.close()
        elif self._needs_turn and outbox.small_bytes < UNSENT_BYTES_MAX:
            self._needs_turn = False
            self._loop.call_soon(self._read_frames)

    def pause_writing(self) -> None:
        self._outbox.is_blocked, self._blocked_at = True, self._loop.time()

    def resume_writing(self) -> None:
        self._outbox.is_blocked = False
        self._loop.call_soon(self._flush)

    def check_times(self, now: float) -> None:
        """Close the connection if it is stalled, idle or too old. Polled, to avoid a timer for each frame."""
        if self._has_progressed:
            self._has_progressed, self._progressed_at = False, now
        quiet_s = now - self._progressed_at
        is_unread = self._outbox.is_blocked and now - self._blocked_at > STALLED_S_MAX
        is_unfinished = self._is_reading and self._reader.unread_bytes and not self._is_ending
        if not is_unfinished:
            self._unfinished_at = now
        if is_unread or (is_unfinished and min(quiet_s, now - self._unfinished_at) > STALLED_S_MAX):
            self.abort()
        elif now - self._opened_at > frames.AGE_S_MAX or (quiet_s > frames.IDLE_S_MAX and not self._running):
            self.end()

    def end(self) -> None:
        """Accept no more requests, tell the client which was the last one, and close when all are answered."""
        if not self._is_ending:
            self._is_ending = True
            self._reader = FrameReader(0)
            if not self._is_reading:
                self._transport.resume_reading()  # closing with unread bytes would reset the connection
            self._post(encode_frame(frames.GOODBYE, self._last_number))

    def abort(self) -> None:
        self._is_ending = True
        self._transport.abort()

    def connection_lost(self, _error: Exception | None) -> None:
        self._is_ending = True
        for task in self._running.values():
            task.cancel()
        self._outbox.discard()
        self._unchecked.replace(self, 0)
        self._on_lost(self)
