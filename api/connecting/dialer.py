"""Opens the connections that don't use gRPC: probes, direct connections, and the command line's check of endpoints.

A client opens them in threads that the application knows nothing about, so they must not disturb it:

* A fork copies the locks of OpenSSL and of the resolver, but not the threads that hold them. So a fork waits while a
  thread is inside OpenSSL, and that thread waits for the network only outside of it.
* Nothing can interrupt a DNS lookup. So the process limits how many are pending, however many clients it creates.
* gevent may patch the process after the client has loaded its certificates, as with `gunicorn --preload`.

None of this takes a lock, which a fork or a signal handler could find taken.
"""

import _thread
import codecs
import os
import select
import socket
import ssl
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Any, NamedTuple, TypeVar

from ...core.host.forks import FORKS
from ...core.host.system import WAIT_S_MAX, now_s
from ...core.text.addresses import is_ip
from ..limits import KIB

Result = TypeVar("Result")

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"
"""What a client sends first: a fixed string, and an empty SETTINGS frame (RFC 9113, section 3.4)."""

READ_BYTES = 64 * KIB
"""The size of a read. It exceeds a TLS record, so that OpenSSL buffers nothing that a poll would miss."""

TIMEOUT_S_MAX = 3_600.0
"""A socket refuses an infinite timeout."""

LOOKUPS_MAX = 16
"""How many names a process looks up at once. Higher: more threads hang while DNS does not answer. Lower: fewer names
without an answer are enough to delay the others."""

LOOKUP_POLL_S = 0.005
"""How often a thread checks whether the lookup of another one has ended."""


class Target(NamedTuple):
    """One IP address of a host, in the form that `socket.connect` takes."""

    family: socket.AddressFamily
    address: Any


@dataclass(slots=True)
class Lookup:
    """A pending lookup. All threads that need its name meanwhile share its outcome."""

    outcome: Sequence[Target] | OSError | None = None


PENDING_LOOKUPS: dict[int, dict[str, Lookup]] = {}
"""The lookups by process ID and name. Those that a child inherits never end, because it lacks their threads."""


class Dialer:
    """Opens one connection at a time. One thread uses it; `interrupt` is for the others.

    The methods that wait raise OSError, which is a TimeoutError if a step takes longer than `timeout_s`.
    """

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = min(timeout_s, TIMEOUT_S_MAX)
        self._socket: socket.socket | None = None
        self._is_interrupted = False
        self._pid = os.getpid()

    @property
    def connection(self) -> socket.socket:
        assert self._socket is not None, "`connect` comes first"
        return self._socket

    def resolve(self, host: str, port: int) -> Sequence[Target]:
        """The IP addresses of a host. A lookup that this thread makes itself takes as long as the resolver does."""
        if is_ip(host):
            return [Target(socket.AF_INET6 if ":" in host else socket.AF_INET, (host, port))]
        return [Target(family, (ip, port, *scope)) for family, (ip, _, *scope) in self._look_up(host)]

    def _look_up(self, name: str) -> Sequence[Target]:
        pending, deadline = PENDING_LOOKUPS.setdefault(self._pid, {}), now_s() + self.timeout_s
        self._check(deadline)
        while name not in pending and len(pending) >= LOOKUPS_MAX:
            time.sleep(LOOKUP_POLL_S)
            self._check(deadline)

        own = Lookup()
        lookup = pending.setdefault(name, own)
        if lookup is own:
            try:
                own.outcome = ask_resolver(name)
            finally:
                del pending[name]
        while lookup.outcome is None:
            time.sleep(LOOKUP_POLL_S)
            self._check(deadline)
        if isinstance(lookup.outcome, OSError):
            raise socket.gaierror(*lookup.outcome.args)
        return lookup.outcome

    def connect(self, target: Target) -> None:
        """Replaces the connection by a new one. It is a blocking socket until the next step."""
        self.close()
        self._socket = socket.socket(target.family)
        self._socket.settimeout(self.timeout_s)
        self._check()
        self._socket.connect(target.address)

    def connect_to_host(self, host: str, port: int) -> None:
        """Connects to the first IP address of a host that accepts. Raises the error of the last one."""
        *first, last = self.resolve(host, port)
        for target in first:
            with suppress(OSError):
                return self.connect(target)
        return self.connect(last)

    def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        """Completes the TLS handshake. The server's certificate must be valid for `host`."""
        with FORKS.postponed():
            self._socket = encrypted = wrap(self.connection, context, host)
        self._complete(encrypted.do_handshake)

    def exchange_prefaces(self) -> bytes:
        """Sends the preface of HTTP/2, and returns the beginning of the answer; empty if the server closes instead."""
        self.send(HTTP2_PREFACE)
        return self.receive()

    def send(self, greeting: bytes) -> None:
        """Sends a few bytes, which the buffer of a new connection takes at once."""
        self._complete(lambda: self.connection.send(greeting))

    def receive(self) -> bytes:
        """Waits for the next bytes, and returns them; empty if the server has closed the connection."""
        return self._complete(lambda: self.connection.recv(READ_BYTES))

    def _complete(self, step: Callable[[], Result]) -> Result:
        """Repeats a step that does not block until the network lets it finish."""
        self.connection.setblocking(False)
        deadline = now_s() + self.timeout_s
        while True:
            try:
                with FORKS.postponed():
                    self._check()  # only here, because entering the block may have waited for a fork
                    return step()
            except BlockingIOError, ssl.SSLWantReadError:
                for_writing = False
            except ssl.SSLWantWriteError:
                for_writing = True
            self._check(deadline)
            wait_for_socket(self.connection.fileno(), deadline - now_s(), for_writing=for_writing)

    def _check(self, deadline: float = inf) -> None:
        if self._is_interrupted or self._pid != os.getpid():  # a fork copies greenlets, with their parent's sockets
            raise ConnectionAbortedError("the connection is no longer needed")
        if now_s() >= deadline:
            raise TimeoutError("no answer came in time")

    def interrupt(self) -> None:
        """Makes the present step and all later ones fail, so that a closed client leaves no threads behind."""
        self._is_interrupted = True
        if (connection := self._socket) is not None and self._pid == os.getpid():
            shut_down(connection)

    def detach(self) -> socket.socket:
        """Hands the connection over to the caller, who must close it."""
        connection, self._socket = self.connection, None
        return connection

    def close(self) -> None:
        if self._socket is not None:
            self.detach().close()


def start_dialing(dial: Callable[[], None], *, uses_tls: bool) -> bool:
    """Runs `dial` in a thread for which nothing waits. Returns False if no thread can be started."""

    def run() -> None:
        try:
            dial()
        finally:
            if uses_tls:  # OpenSSL takes a lock to clean up after a thread
                FORKS.postpone_briefly()

    if sys.is_finalizing():
        return False
    # `socket` imports this at its first use. After a fork during an import in the new thread, the child would wait
    # forever for the lock of that module, in each of its own connections.
    codecs.lookup("idna")
    try:
        # `threading` would wait for the start, takes locks, and fails in a greenlet that a fork has copied.
        _thread.start_new_thread(run, ())
    except RuntimeError:  # there are too many threads, or the interpreter is ending
        return False
    return True


def ask_resolver(name: str) -> Sequence[Target] | OSError:
    FORKS.postpone_briefly()  # the resolver takes locks to read its configuration, but waits for DNS without them
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError as error:
        return error
    except UnicodeError:  # for example, a part of the name is too long
        return socket.gaierror(socket.EAI_NONAME, "the name is not valid")
    return [Target(family, address) for family, _, _, _, address in found]


def wrap(plain: socket.socket, context: ssl.SSLContext, host: str) -> ssl.SSLSocket:
    """Adds TLS to a connection, without the handshake."""
    if type(context).sslsocket_class is ssl.SSLSocket:
        return context.wrap_socket(plain, server_hostname=host, do_handshake_on_connect=False)
    # gevent has replaced the classes since the context was created. A new context would need the files again, which
    # a worker that has dropped its privileges may be unable to read.
    context.sslsocket_class = ssl.SSLSocket
    return ssl.SSLContext.wrap_socket(context, plain, server_hostname=host, do_handshake_on_connect=False)


def shut_down(connection: socket.socket) -> None:
    """Ends a connection, and so the wait of the thread that uses it. That thread closes it."""
    # An SSLSocket would go on without TLS. gevent has classes of its own, which may have come after this socket.
    plain: Any = super(type(connection), connection) if hasattr(connection, "cipher") else connection
    with suppress(OSError):  # it has just ended
        plain.shutdown(socket.SHUT_RDWR)


def wait_for_socket(descriptor: int, seconds: float, *, for_writing: bool) -> None:
    """Waits at most `seconds` until a socket can be read or written. Raises OSError."""
    seconds = min(max(0.0, seconds), WAIT_S_MAX)
    if hasattr(select, "poll"):  # `select` fails for descriptors above 1,023
        poll = select.poll()
        poll.register(descriptor, select.POLLOUT if for_writing else select.POLLIN)
        poll.poll(seconds * 1000)
    elif for_writing:
        select.select([], [descriptor], [], seconds)
    else:
        select.select([descriptor], [], [], seconds)
