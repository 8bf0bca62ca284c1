"""Binds the sockets of the servers before the data directory is opened, so that an address in use is reported first."""

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

from ...core.text.addresses import is_wildcard, parse_address

NOT_LOCAL_ERRNOS = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
"""Errors for addresses that this machine does not have: `localhost` may resolve to ::1 on a machine without IPv6."""


class AddressUnavailable(Exception):
    """A server can't listen on its address."""


def bind(address: str, server: str) -> list[socket.socket]:
    """Bind a socket on each local address that `address` stands for, like gRPC does.

    Raises AddressUnavailable if one of them is in use, or if there is none. `server` names the server in the message.
    """
    has_any_port = address.endswith(":0")  # as in gRPC, the system then chooses one
    host, port = (address.removesuffix(":0"), 0) if has_any_port else parse_address(address)
    listeners: list[socket.socket] = []
    with ExitStack() as bound:
        try:
            listeners.extend(bound.enter_context(listener) for listener in bind_all(host, port))
        except OSError as error:
            reason = "the port is in use" if error.errno == errno.EADDRINUSE else error.strerror
            raise AddressUnavailable(f"{server} can't listen on {address}: {reason}") from error
        bound.pop_all()
    if not listeners:
        raise AddressUnavailable(f"{server} can't listen on {address}: {os.strerror(errno.EADDRNOTAVAIL)}")
    return listeners


def bind_all(host: str, port: int) -> Iterator[socket.socket]:
    """Bind the sockets one after the other. Raises OSError."""
    if is_wildcard(host):  # gRPC binds IPv4 and IPv6 for both 0.0.0.0 and ::
        listener = bind_local(socket.AF_INET6, ("::", port)) or bind_local(socket.AF_INET, ("0.0.0.0", port))  # noqa: S104
        if listener:
            yield listener
        return
    for family, _, _, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
        if listener := bind_local(family, address):
            yield listener


def bind_local(family: int, address: tuple[Any, ...]) -> socket.socket | None:
    """Bind a socket; returns None if this machine does not have the address. Raises OSError."""
    with ExitStack() as opened:
        try:
            # Only for a socket that names its protocol does asyncio turn off Nagle's algorithm. With that algorithm, a
            # response can wait 40 ms for the client to acknowledge the one before.
            listener = opened.enter_context(socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP))
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            listener.bind(address)
        except OSError as error:
            if error.errno in NOT_LOCAL_ERRNOS:
                return None
            raise
        opened.pop_all()
    return listener
