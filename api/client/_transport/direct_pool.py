"""Opens the direct connections of a client in the background, and keeps those that are not in use.

No call ever waits for one: while there is none, it uses gRPC. So a port that is closed, silent or another application's
costs a call nothing. Every change is a single operation on a list or a dictionary, so threads and signal handlers need
no lock. See docs/internals/network.md, "Direct connections".
"""

import os
import ssl
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from weakref import ref

from ringhold.core.text.addresses import Address, InvalidAddress, is_loopback, parse_address, split_ip
from ringhold.core.wire.backoff import longest_pause_s
from ringhold.core.wire.frames import AGE_S_MAX, IDLE_S_MAX, InvalidFrame

from ...connecting.dialer import Dialer, start_dialing
from .._core.config import ClientConfig
from .._core.routing import KnownNode, Routing
from .channels import now_s
from .direct_socket import DirectSocket, open_direct
from .tls import ClientTls

SWITCH = "RINGHOLD_DIRECT"

PAUSE_S_MIN = 0.25
PAUSE_S_MAX = 30.0
"""After a failure no connection to that node is opened for a time, which doubles with each failure in a row."""

SOCKETS_MAX = 32
"""The most connections to one node. Further threads use gRPC meanwhile."""

KEPT_IDLE_S_MAX = 0.8 * IDLE_S_MAX
KEPT_AGE_S_MAX = 0.8 * AGE_S_MAX
"""The client drops a connection before the node would, so that no request is sent as it closes."""


@dataclass(slots=True)
class NodeSockets:
    """The connections to one node. `opener` has an item while one is being opened."""

    idle: list[DirectSocket] = field(default_factory=list)
    opened: list[ref[DirectSocket]] = field(default_factory=list)
    opener: dict[None, Dialer] = field(default_factory=dict)
    failures: int = 0
    paused_until: float = -inf

    def open_sockets(self) -> list[DirectSocket]:
        return [each for reference in self.opened if (each := reference()) is not None and not each.is_closed]

    def record_failure(self) -> None:
        self.paused_until = now_s() + longest_pause_s(self.failures, PAUSE_S_MIN, PAUSE_S_MAX)
        self.failures += 1

    def close_idle(self) -> None:
        while (unused := self.take_idle()) is not None:
            unused.close()

    def take_idle(self) -> DirectSocket | None:
        try:
            return self.idle.pop()
        except IndexError:
            return None


class DirectPool:
    """The direct connections by the gRPC address of their node. One that was taken must be given back, or closed."""

    def __init__(self, *, config: ClientConfig, routing: Routing, tls: ClientTls | None) -> None:
        is_switched_off = os.environ.get(SWITCH, "").lower() in {"0", "false", "no", "off"}
        self.is_open = config.direct and not config.use_proxy and not is_switched_off
        self._config = config
        self._routing = routing
        self._tls = tls
        self._by_address: dict[str, NodeSockets] = {}
        self._pid = os.getpid()

    @property
    def is_local(self) -> bool:
        """Whether the node sleeps with this machine. A standstill then does not count against an attempt.

        A retry could not make up for an abandoned write, because its outcome is forgotten during a long sleep.
        """
        return self._routing.is_local

    def take(self, address: str, now: float) -> DirectSocket | None:
        """A connection on which nothing has arrived since its last call. If there is none, one may be opened."""
        if (sockets := self._by_address.get(address)) is None:
            if not self.is_open or address not in self._routing.nodes:
                return None
            self._forget_former_nodes()
            sockets = self._by_address.setdefault(address, NodeSockets())
        while (taken := sockets.take_idle()) is not None:
            is_young = now - taken.used_at < KEPT_IDLE_S_MAX and now - taken.opened_at < KEPT_AGE_S_MAX
            # A request to a node that has ended would be in doubt, though it was known not to arrive.
            if is_young and taken.is_idle():
                return taken
            taken.close()
        if now >= sockets.paused_until and not sockets.opener and len(sockets.open_sockets()) < SOCKETS_MAX:
            self._start_opening(address, sockets)
        return None

    def give_back(self, address: str, taken: DirectSocket) -> None:
        if (sockets := self._by_address.get(address)) is None:
            taken.close()
            return
        sockets.idle.append(taken)
        if not self.is_open:
            sockets.close_idle()

    def record_failure(self, address: str, failed: DirectSocket) -> None:
        """Records a lost or silent connection. The others probably are too, so the next attempt uses gRPC."""
        if (sockets := self._by_address.get(address)) is not None:
            if failed.has_answered:
                sockets.failures = 0
            sockets.record_failure()
            sockets.close_idle()

    def end(self) -> None:
        """Opens no more connections, and closes those that are not in use."""
        self.is_open = False
        for sockets in self._by_address.copy().values():
            if (dialer := sockets.opener.get(None)) is not None:
                dialer.interrupt()
            sockets.close_idle()

    def close(self) -> None:
        """Closes the pool, and also interrupts the calls of other threads."""
        self.end()
        for sockets in self._by_address.copy().values():
            for used in sockets.open_sockets():
                used.interrupt()

    def _forget_former_nodes(self) -> None:
        for address in self._by_address.copy().keys() - self._routing.nodes.keys():
            if (sockets := self._by_address.pop(address, None)) is not None:
                sockets.close_idle()

    def _start_opening(self, address: str, sockets: NodeSockets) -> None:
        node, dialer = self._routing.nodes.get(address), Dialer(self._config.connect_timeout_s)
        if node is None or not node.http_address or not self.is_open:
            return
        if sockets.opener.setdefault(None, dialer) is not dialer:  # an atomic test-and-set: another thread won
            return
        is_started = False
        try:
            opening = partial(self._open, dialer, address, node, sockets)
            is_started = start_dialing(opening, uses_tls=self._tls is not None)
        finally:
            if not is_started:
                sockets.record_failure()
                sockets.opener.clear()

    def _open(self, dialer: Dialer, address: str, node: KnownNode, sockets: NodeSockets) -> None:
        """Opens a connection, checking the same host name as gRPC does. After a failure it rereads the TLS files."""
        try:
            named, ip = split_ip(address)
            host, targets = parse_address(named)[0], direct_addresses(named, node.http_address)
            if ip:
                targets[0] = (ip, targets[0][1])
            if self._tls is not None and sockets.failures:
                self._tls = self._tls.renewed()
            tls = None if self._tls is None else (self._tls.context, host)
            opened = open_at_any(dialer, targets, node, tls, self._config.message_bytes_max)
        except OSError, InvalidFrame, InvalidAddress, UnicodeError:
            sockets.record_failure()
        else:
            if self._pid == os.getpid():  # else this is a greenlet that a fork has copied
                sockets.opened = [*map(ref, (*sockets.open_sockets(), opened))]
                self.give_back(address, opened)
        finally:
            sockets.opener.clear()


def open_at_any(
    dialer: Dialer, targets: list[Address], node: KnownNode, tls: tuple[ssl.SSLContext, str] | None, bytes_max: int
) -> DirectSocket:
    """Connects to the first address that works. Raises the error of the last one."""
    *first, last = targets
    for target in first:
        with suppress(OSError, InvalidFrame):
            return open_direct(dialer, target, node, tls, bytes_max)
    return open_direct(dialer, last, node, tls, bytes_max)


def direct_addresses(grpc_address: str, http_address: str) -> list[Address]:
    """Where to look for a node. Clients reach the host of its gRPC address; the other may be only for nodes.

    >>> direct_addresses("db-1.example:50051", "10.0.0.1:50052")
    [('db-1.example', 50052), ('10.0.0.1', 50052)]
    >>> direct_addresses("db-1.example:50051", "127.0.0.1:50052")
    [('db-1.example', 50052)]
    """
    (host, _), (http_host, port) = parse_address(grpc_address), parse_address(http_address)
    is_elsewhere = http_host != host and (is_loopback(host) or not is_loopback(http_host))
    return [(host, port), (http_host, port)] if is_elsewhere else [(host, port)]
