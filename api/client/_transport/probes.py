"""Finds out in the background whether an address answers, so that no call has to (_core/routing.py).

A probe opens a connection, sends the preface of HTTP/2, and waits for the first byte of the server's. A connection
alone would prove too little: the kernel accepts one for a frozen process, and a proxy for a machine that is gone.

Probes use plain sockets, because a thread inside gRPC delays forks and the end of the process, and makes gRPC unusable
in a child that uWSGI forks. They take no lock, which a fork or a signal handler could find taken.
"""

import _thread
import codecs
import os
import socket
import ssl
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from ..._internal.host.system import WAIT_S_MAX
from ..._internal.wire.addresses import parse_address, split_ip
from ..._internal.wire.connection_failures import HTTP2_PREFACE
from ...errors import InvalidRequest
from .._core.config import ClientConfig
from .._core.routing import ProbeReport
from .channels import now_s
from .direct_socket import READ_BYTES
from .tls import ClientTls, make_context

if TYPE_CHECKING:
    from .proxies import Tunnel


class SocketProber:
    """The `Prober` of both clients. Each probe has a thread, for which nothing waits."""

    def __init__(self, *, config: ClientConfig | None, tls: ClientTls | None) -> None:
        self._config = config or ClientConfig()
        self._tls = tls
        self._context: ssl.SSLContext | None = None
        self._is_closed = False
        self._running: dict[socket.socket, int] = {}  # the sockets of the probes, and the ID of their process
        self._tunnel_to: Callable[[str, int], Tunnel | None] | None = None
        if self._config.use_proxy:
            from .proxies import tunnel_to  # a client without a proxy starts faster

            self._tunnel_to = tunnel_to

    def start(self, address: str, report: ProbeReport) -> bool:
        if self._is_closed or sys.is_finalizing():
            return False
        # `socket` imports this at its first use. A fork during an import in the new thread would copy its lock.
        codecs.lookup("idna")
        try:
            _thread.start_new_thread(self._probe, (address, report))  # `threading` takes locks
        except RuntimeError:  # there are too many threads, or the interpreter is ending
            return False
        return True

    def close(self) -> None:
        """Interrupts the probes of this process, so that short-lived clients leave no threads and sockets behind."""
        self._is_closed = True
        for running, pid in self._running.copy().items():
            if pid == os.getpid():
                with suppress(OSError):  # it has just ended
                    socket.socket.shutdown(running, socket.SHUT_RDWR)

    def _probe(self, address: str, report: ProbeReport) -> None:
        pid = os.getpid()
        has_answered = self._answers(address)
        if pid == os.getpid() and not self._is_closed:  # a fork copies greenlets
            report(address, has_answered, now_s())

    def _answers(self, address: str) -> bool:
        """Whether the node answers at any IP address of its host, or through any of its proxy."""
        named, ip = split_ip(address)
        try:
            host, port = parse_address(named)
            tunnel = self._tunnel_to(host, port) if self._tunnel_to else None
            first_hop = (tunnel.host, tunnel.port) if tunnel else (ip or host, port)
            targets = socket.getaddrinfo(*first_hop, type=socket.SOCK_STREAM)
        except (OSError, ValueError):  # the name is unknown, or an address is malformed
            return False
        return any(self._answers_at(family, target, host, tunnel) for family, _, _, _, target in targets)

    def _answers_at(self, family: socket.AddressFamily, target: Any, host: str, tunnel: "Tunnel | None") -> bool:
        try:
            # Early releases of Python 3.11 leak a socket that is reset before its wrap, so nothing slow lies between.
            context = self._tls_context()
            with socket.socket(family) as plain:
                return self._connect(plain, target, tunnel) and self._exchange_prefaces(plain, host, context)
        except (ssl.SSLCertVerificationError, InvalidRequest):
            # gRPC has its own rules for certificates, and explains what is wrong. The files may also have changed.
            self._context = None
            return True
        except (ssl.SSLError, ConnectionResetError):  # the node may have refused an outdated client certificate
            self._context = None
            return False
        except OSError:
            return False

    def _connect(self, plain: socket.socket, target: Any, tunnel: "Tunnel | None") -> bool:
        timeout_s = max(self._config.connect_timeout_s, self._config.attempt_timeout_s)
        plain.settimeout(min(timeout_s, WAIT_S_MAX))
        with self._interruptible(plain):
            plain.connect(target)
            return tunnel is None or tunnel.open(plain)

    def _exchange_prefaces(self, plain: socket.socket, host: str, context: ssl.SSLContext | None) -> bool:
        probe = context.wrap_socket(plain, server_hostname=host, do_handshake_on_connect=False) if context else plain
        with probe, self._interruptible(probe):
            if isinstance(probe, ssl.SSLSocket):
                probe.do_handshake()
            probe.sendall(HTTP2_PREFACE)
            return bool(probe.recv(READ_BYTES))

    @contextmanager
    def _interruptible(self, running: socket.socket) -> Iterator[None]:
        """Lets `close` end the waits of the block. Raises OSError if it has been called already."""
        self._running[running] = os.getpid()
        try:
            if self._is_closed:
                raise ConnectionAbortedError("the client is closed")
            yield
        finally:
            del self._running[running]

    def _tls_context(self) -> ssl.SSLContext | None:
        """The client's TLS, if it has any. Raises InvalidRequest if its files have become unusable."""
        if self._tls is None:
            return None
        if (context := self._context) is None:
            context = make_context(self._tls.files)
            context.set_alpn_protocols(["h2"])
            self._context = context
        return context
