"""The server's side of TLS on both ports: asyncio's protocol, which here logs failed handshakes and closes like TCP.

A refused client often sees only a closed connection, so the node's log is where an operator finds the reason.
"""

import asyncio
import ssl
from asyncio import sslproto
from contextlib import suppress
from typing import Any, Literal, cast

from ..base.runtime.clock import BootClock
from ..base.runtime.log_limit import LogRateLimit
from ..logs import event_log, get_logger

NOT_TLS_REASONS = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")
"""What OpenSSL reports for a client that begins with plain text."""


class HandshakeLog:
    """Logs the failed handshakes of one port. The rate is limited for each client machine and reason."""

    def __init__(self, port: Literal["grpc", "http"]) -> None:
        self._port = port
        self._limit = LogRateLimit()
        self._now = BootClock().now

    def failed(self, host: str, reason: str) -> None:
        """One side has refused the other."""
        warn, key = event_log(get_logger("node").warning), f"{host} {reason}"
        self._limit.log(warn, "tls_handshake_failed", key, self._now(), port=self._port, address=host, reason=reason)

    def abandoned(self, host: str) -> None:
        """The client has left or stalled without a reason. That is no warning, because some health checks do it."""
        log = event_log(get_logger("node").info)
        self._limit.log(log, "tls_handshake_abandoned", host, self._now(), port=self._port, address=host)


def reason_of(error: ssl.SSLError) -> str:
    """OpenSSL's reason in words. It never contains text from the client."""
    reason = getattr(error, "reason", None) or type(error).__name__
    if reason in NOT_TLS_REASONS:
        return "the client does not use TLS"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the client's certificate is invalid: {error.verify_message}"
    words = reason.lower().replace("_", " ")
    return f"the client has refused the handshake: {words}" if "_ALERT_" in reason else words


class HalfClosingTransport(sslproto._SSLProtocolTransport):  # noqa: SLF001
    """asyncio's TLS transport with `write_eof`. Its `close` would reset the connection if the client still sends."""

    _tcp: asyncio.Transport | None = None
    """Set by `write_eof`, which leaves all unsent data to this transport."""

    def can_write_eof(self) -> Any:
        return True

    def write_eof(self) -> None:
        self._tcp = cast("ServerTls", self._ssl_protocol).send_close_notify()

    def get_write_buffer_size(self) -> int:
        return super().get_write_buffer_size() if self._tcp is None else self._tcp.get_write_buffer_size()


class ServerTls(sslproto.SSLProtocol):
    """Runs the handshake of an accepted connection, reports its end to `waiter`, and then serves `protocol`."""

    _incoming: ssl.MemoryBIO
    _outgoing: ssl.MemoryBIO
    _app_transport_created: bool
    _sslobj: ssl.SSLObject

    def __init__(
        self,
        *,
        protocol: asyncio.Protocol,
        context: ssl.SSLContext,
        log: HandshakeLog,
        handshake_s_max: float,
        waiter: "asyncio.Future[None] | None" = None,
    ) -> None:
        loop = asyncio.get_running_loop()
        timeout_s: Any = handshake_s_max
        super().__init__(
            loop, protocol, context, cast("Any", waiter), server_side=True, ssl_handshake_timeout=timeout_s
        )
        self._log = log
        self._has_input = False

    def _get_app_transport(self) -> Any:
        if not self._app_transport_created:
            self._app_transport = HalfClosingTransport(self._loop, self)
            self._app_transport_created = True
        return super()._get_app_transport()  # type: ignore[misc]

    def buffer_updated(self, nbytes: int) -> None:
        self._has_input = True
        super().buffer_updated(nbytes)

    def connection_lost(self, exc: BaseException | None) -> None:
        # A TCP health check sends nothing. Without an error, the node has closed the connection for its stop.
        if exc is not None and self._has_input and "ssl_object" not in self._extra:
            host, *_ = self._get_extra_info("peername") or ("",)
            if isinstance(exc, ssl.SSLError):
                self._log.failed(host, reason_of(exc))
            else:
                self._log.abandoned(host)
        super().connection_lost(exc)

    def send_close_notify(self) -> asyncio.Transport | None:
        """Tell the client that no more data follows, and keep reading. Returns the TCP transport. Raises SSLError."""
        unread = self._incoming.read()  # `unwrap` would take it for a violation of the protocol
        with suppress(ssl.SSLWantReadError):  # the client's close_notify has not arrived
            self._sslobj.unwrap()
        self._incoming.write(unread)
        self._pass_on_output()
        return cast("asyncio.Transport | None", self._transport)

    def _do_shutdown(self) -> None:
        """Close after sending close_notify. asyncio would wait for the client's, which an idle client never sends."""
        super()._do_shutdown()  # type: ignore[misc]
        self._pass_on_output()
        cast("asyncio.Transport", self._transport).close()

    def _pass_on_output(self) -> None:
        """Give all encrypted data to the TCP transport, even if that is full."""
        if self._transport is not None and not self._transport.is_closing():
            cast("asyncio.Transport", self._transport).write(self._outgoing.read())
