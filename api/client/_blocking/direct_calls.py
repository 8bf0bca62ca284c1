"""The calls of Client over direct connections. Each has a connection to itself for as long as it lasts.

So no thread reads for another one, a signal handler can make a call in the middle of a frame, and whatever interrupts a
call only closes its connection, which also cancels the request at the node.
"""

from typing import Any

from ..._internal.wire.frames import ERROR, GOODBYE, PING, PONG, RESPONSE, InvalidFrame, encode_frame
from .._core.calls import Event, SendRequest
from .._core.config import ClientConfig
from .._transport.channels import now_s
from .._transport.direct_pool import DirectPool
from .._transport.direct_socket import DirectSocket, connection_lost, no_answer, not_accepted

SIGNAL_DELAY_S_MAX = 0.5
"""A signal that one of gRPC's threads receives, or that comes just before a wait, does not end the main thread's wait.
Its handler runs only after it."""


class RequestInFlight:
    """A request that is on its way. If `result` is not called, its connection closes when this is freed."""

    __slots__ = ("_address", "_config", "_deadline", "_parse", "_pool", "_socket")

    def __init__(
        self, *, pool: DirectPool, address: str, taken: DirectSocket, parse: Any, deadline: float, config: ClientConfig
    ) -> None:
        self._pool = pool
        self._address = address
        self._socket = taken
        self._parse = parse
        self._deadline = deadline
        self._config = config

    def has_arrived(self, seconds: float) -> bool:
        """Waits until the response begins to arrive. Returns False after `seconds`."""
        return self._socket.wait_readable(seconds)

    def result(self) -> Event:
        """Waits for the response or the error, until the timeout of the request."""
        taken, is_reusable = self._socket, False
        try:
            event, is_reusable = self._receive(taken)
        except (OSError, InvalidFrame) as error:
            if not is_of_the_connection(error):
                raise
            self._pool.record_failure(self._address, taken)
            return connection_lost(error)
        else:
            return event
        finally:
            if is_reusable:
                self._pool.give_back(self._address, taken)
            else:
                taken.close()

    def _receive(self, taken: DirectSocket) -> tuple[Event, bool]:
        """The event, and whether the connection can serve another call. Raises OSError and InvalidFrame."""
        now = began_at = received_at = now_s()
        is_ending = has_pinged = False
        while True:
            left_s = self._deadline - now
            wait_s = SIGNAL_DELAY_S_MAX if left_s > SIGNAL_DELAY_S_MAX else max(0.0, left_s)
            has_received = taken.wait_readable(wait_s) and taken.read()
            while has_received and (frame := taken.reader.take()) is not None:
                number, kind, _, _, body = frame
                if kind in (RESPONSE, ERROR) and number == taken.last_number:
                    event = taken.event_of(kind, body, self._parse)
                    return event, not (is_ending or has_pinged or taken.reader.unread_bytes)
                if kind == GOODBYE and number < taken.last_number:
                    return not_accepted("the node is closing it"), False
                if kind not in (GOODBYE, PONG):
                    raise InvalidFrame(f"a frame of kind {kind} for call {number} was not expected")
                is_ending, has_pinged = is_ending or kind == GOODBYE, False
            now = now_s()
            # If this thread is late, a large response may wait in the socket. Reading it takes several steps.
            if now >= self._deadline and not (has_received and now < began_at + SIGNAL_DELAY_S_MAX):
                self._pool.record_failure(self._address, taken)
                return no_answer(), False
            if has_received or is_ending:  # after its GOODBYE a node answers no PING
                received_at = now
            elif has_pinged and now - received_at >= self._config.keepalive_timeout_s:
                raise ConnectionAbortedError("the node does not respond")
            elif not has_pinged and now - received_at >= self._config.keepalive_s:
                has_pinged, received_at = True, now
                taken.write(encode_frame(PING))


def send_directly(pool: DirectPool, send: SendRequest, config: ClientConfig) -> RequestInFlight | Event | None:
    """Sends a request without waiting for its response. Returns None if it must use gRPC, and an event if it failed."""
    now = now_s()
    if (taken := pool.take(send.address, now)) is None:
        return None
    method = taken.methods.get(type(send.request))
    if method is None or len(body := send.request.SerializeToString()) > taken.request_bytes_max:
        pool.give_back(send.address, taken)
        return None
    taken.used_at, deadline = now, now + send.timeout_s
    unsent = b"?"
    try:
        unsent = taken.write(taken.request_frame(method[0], body, send.timeout_s, send.metadata))
        while unsent and (left_s := deadline - now_s()) > 0:
            taken.wait_writable(min(left_s, SIGNAL_DELAY_S_MAX))
            unsent = taken.write(unsent)
    except OSError as error:
        if not is_of_the_connection(error):
            raise
        pool.record_failure(send.address, taken)
        return not_accepted(error)  # a node processes no part of a frame
    finally:
        if unsent:
            taken.close()
    if unsent:
        pool.record_failure(send.address, taken)
        return not_accepted("the node reads nothing")
    return RequestInFlight(
        pool=pool, address=send.address, taken=taken, parse=method[1], deadline=deadline, config=config
    )


def call_directly(pool: DirectPool, send: SendRequest, config: ClientConfig) -> Event | None:
    """Returns the response or the error, within `send.timeout_s`. None if the request must use gRPC."""
    sent = send_directly(pool, send, config)
    return sent.result() if isinstance(sent, RequestInFlight) else sent


def is_of_the_connection(error: Exception) -> bool:
    """False for a TimeoutError that a signal handler has raised to end the call. The system's have a number."""
    return not isinstance(error, OSError) or error.errno is not None or isinstance(error, ConnectionError)
