"""The calls of Client over direct connections. Each has a connection to itself for as long as it lasts.

So no thread reads for another one, a signal handler can make a call in the middle of a frame, and whatever interrupts a
call only closes its connection, which also cancels the request at the node.
"""

from math import inf
from typing import Any

from msgspec import Struct

from ringhold.core.wire.frames import ERROR, GOODBYE, PING, PONG, RESPONSE, InvalidFrame, encode_frame

from .._core.calls import Event, SendRequest
from .._core.config import ClientConfig
from .._core.liveness import PING_SHARE, is_silent, standstill_s
from .._transport.channels import now_s
from .._transport.direct_pool import DirectPool
from .._transport.direct_socket import DirectSocket, connection_lost, is_connection_error, no_answer, not_accepted
from .watchdog import Watchdog

SIGNAL_DELAY_S_MAX = 0.5
"""The longest single wait. A signal that a gRPC thread receives, or that comes just before a wait, does not end the
main thread's wait, so its handler runs only afterwards."""


class RequestInFlight(Struct, kw_only=True, eq=False):
    """A request that is on its way. If `result` is not called, its connection closes when this is freed."""

    pool: DirectPool
    send: SendRequest
    taken: DirectSocket
    parse: Any
    deadline: float
    config: ClientConfig
    watchdog: Watchdog

    def has_arrived(self, seconds: float) -> bool:
        """Waits until the response begins to arrive. Returns False after `seconds`."""
        return self.taken.wait_readable(seconds)

    def result(self) -> Event:
        """Waits for the response or the error, until the timeout of the request."""
        taken, is_reusable = self.taken, False
        try:
            event, is_reusable = self._receive(taken)
        except (OSError, InvalidFrame) as error:
            if not is_connection_error(error):
                raise
            self.pool.record_failure(self.send.address, taken)
            return connection_lost(error)
        else:
            return event
        finally:
            if is_reusable:
                self.pool.give_back(self.send.address, taken)
            else:
                taken.close()

    def _receive(self, taken: DirectSocket) -> tuple[Event, bool]:
        """Returns the event, and whether the connection can serve another call. Raises OSError and InvalidFrame."""
        send, config = self.send, self.config
        now = began_at = now_s()
        sent_at = received_at = checked_at = self.deadline - send.timeout_s
        pinged_at = inf
        is_ending = False
        step_s = min(SIGNAL_DELAY_S_MAX, PING_SHARE * send.silence_s)
        while True:
            left_s = self.deadline - now
            wait_s = step_s if left_s > step_s else max(0.0, left_s)
            has_received = taken.wait_readable(wait_s) and taken.read()
            while has_received and (frame := taken.reader.take()) is not None:
                number, kind, _, _, body = frame
                if kind in (RESPONSE, ERROR) and number == taken.last_number:
                    event = taken.event_of(kind, body, self.parse)
                    return event, not is_ending
                if kind == GOODBYE and number < taken.last_number:
                    return not_accepted("the node is closing it"), False
                if kind not in (GOODBYE, PONG):
                    raise InvalidFrame(f"a frame of kind {kind} for call {number} was not expected")
                is_ending, pinged_at = is_ending or kind == GOODBYE, inf
            now = now_s()
            lost_s = standstill_s(checked_at + wait_s, now) if self.pool.is_local else 0.0
            self.deadline += lost_s
            sent_at, pinged_at, checked_at = sent_at + lost_s, pinged_at + lost_s, now
            if has_received or lost_s:
                received_at = now
            quiet_s = now - received_at
            ping_age_s = inf if is_ending else now - pinged_at  # after its GOODBYE a node answers no PING
            # If this thread is late, a large response may wait in the socket. Reading it takes several steps.
            is_late = now >= self.deadline and not (has_received and now < began_at + SIGNAL_DELAY_S_MAX)
            is_unheard = is_silent(send.silence_s, quiet_s=quiet_s, ping_age_s=ping_age_s)
            if is_late or is_unheard or self.watchdog.is_cut_off(send, sent_at, now):
                self.pool.record_failure(self.send.address, taken)
                return no_answer(), False
            if min(now - pinged_at, quiet_s - config.keepalive_s) >= config.keepalive_timeout_s:
                raise ConnectionAbortedError("the node does not respond")
            if pinged_at == inf and not is_ending and quiet_s >= min(config.keepalive_s, PING_SHARE * send.silence_s):
                pinged_at = now
                taken.write(encode_frame(PING))


def send_directly(
    pool: DirectPool, send: SendRequest, config: ClientConfig, watchdog: Watchdog
) -> RequestInFlight | Event | None:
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
        while unsent and (left_s := min(deadline, now + send.silence_s) - now_s()) > 0:
            taken.wait_writable(min(left_s, SIGNAL_DELAY_S_MAX))
            unsent = taken.write(unsent)
    except OSError as error:
        if not is_connection_error(error):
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
        pool=pool, send=send, taken=taken, parse=method[1], deadline=deadline, config=config, watchdog=watchdog
    )


def call_directly(pool: DirectPool, send: SendRequest, config: ClientConfig, watchdog: Watchdog) -> Event | None:
    """Returns the response or the error, within `send.timeout_s`. None if the request must use gRPC."""
    sent = send_directly(pool, send, config, watchdog)
    return sent.result() if isinstance(sent, RequestInFlight) else sent
