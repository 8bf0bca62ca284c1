"""Finds out in the background whether an address answers, so that no call has to (_core/routing.py).

A probe opens a connection, sends the preface of HTTP/2, and waits for the first byte of the server's. A connection
alone would prove too little: the kernel accepts one for a frozen process, and a proxy for a machine that is gone.

Probes use plain sockets, because a thread inside gRPC delays forks and the end of the process, and makes gRPC unusable
in a child that uWSGI forks. They take no lock, which a fork or a signal handler could find taken.
"""

import os
import ssl
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from ringhold.core.text.addresses import parse_address, split_ip

from ...connecting.dialer import Dialer, Target, start_dialing
from .._core.config import ClientConfig
from .._core.routing import ProbeReport
from .channels import now_s
from .tls import ClientTls

if TYPE_CHECKING:
    from .proxies import Tunnel


class SocketProber:
    """The `Prober` of both clients. Each probe has a thread, for which nothing waits."""

    def __init__(self, *, config: ClientConfig | None, tls: ClientTls | None) -> None:
        config = config or ClientConfig()
        self._timeout_s = max(config.connect_timeout_s, config.attempt_timeout_s)
        self._tls = tls
        self._is_closed = False
        self._running: set[Dialer] = set()
        self._tunnel_to: Callable[[str, int], Tunnel | None] | None = None
        if config.use_proxy:
            from .proxies import tunnel_to  # a client without a proxy starts faster

            self._tunnel_to = tunnel_to

    def start(self, address: str, report: ProbeReport) -> bool:
        if self._is_closed:
            return False
        return start_dialing(partial(self._probe, address, report), uses_tls=self._tls is not None)

    def close(self) -> None:
        """Interrupts the probes of this process, so that short-lived clients leave no threads and sockets behind."""
        self._is_closed = True
        for dialer in self._running.copy():
            dialer.interrupt()

    def _probe(self, address: str, report: ProbeReport) -> None:
        pid, dialer = os.getpid(), Dialer(self._timeout_s)
        has_answered = True  # if the probe itself breaks, calls must find out, or the address would never be used
        self._running.add(dialer)
        try:
            has_answered = not self._is_closed and self._answers(dialer, address)
        finally:
            if pid == os.getpid() and not self._is_closed:  # a fork copies greenlets
                report(address, has_answered, now_s())
            self._running.discard(dialer)

    def _answers(self, dialer: Dialer, address: str) -> bool:
        """Whether the node answers at any IP address of its host, or through any of its proxy."""
        named, ip = split_ip(address)
        try:
            host, port = parse_address(named)
            tunnel = self._tunnel_to(host, port) if self._tunnel_to else None
            first_hop = (tunnel.host, tunnel.port) if tunnel else (ip or host, port)
            targets = dialer.resolve(*first_hop)
        except OSError, ValueError:  # the name is unknown, or an address is malformed
            return False
        return any(self._answers_at(dialer, target, host, tunnel) for target in targets)

    def _answers_at(self, dialer: Dialer, target: Target, host: str, tunnel: "Tunnel | None") -> bool:
        try:
            dialer.connect(target)
            if tunnel is not None and not tunnel.open(dialer.connection):
                return False
            if self._tls is not None:
                dialer.start_tls(self._tls.context, host)
            if dialer.exchange_prefaces():
                return True
            has_answered = False
        except ssl.SSLCertVerificationError:
            has_answered = True  # gRPC has its own rules for certificates, and explains what is wrong
        except OSError:
            has_answered = False
        finally:
            dialer.close()
        if self._tls is not None and not self._is_closed:  # either side may have refused an outdated certificate
            self._tls = self._tls.renewed()
        return has_answered
