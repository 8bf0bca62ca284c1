"""Asks Linux which Unix user has opened the other end of a TCP connection. See sock_diag(7).

The kernel knows both ends of a connection within one network namespace. A socket is found by its two addresses, and
belongs to the user who created it. The lookup needs no privileges, and takes about 25 µs.
"""

import asyncio
import errno
import ipaddress
import os
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from struct import Struct
from typing import Any

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
TCP_ESTABLISHED = 1
ALL_BITS = 0xFFFF_FFFF

HEADER = Struct("=IHHII")  # nlmsghdr: length, type, flags, sequence, port id
REQUEST = Struct("=BBxxI36sIII")  # inet_diag_req_v2: family, protocol, states, ENDS, interface, cookie
ENDS = Struct("!HH16s16s")  # the socket's own port, its peer's port, and their addresses
ANSWER = Struct("=xB62xII")  # inet_diag_msg: state, user, inode
ERROR = Struct("=i")  # nlmsgerr: the negative error number

OVERFLOW_USER = 65_534
"""What Linux reports for every user who is outside of this process's user namespace."""


class UnknownUnixUser(Exception):
    """The node can't find out who is at the other end of a connection. The message says why."""


class PeerSocket:
    """The client's end of an accepted connection."""

    def __init__(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._is_known = False
        self._user: int | None = None

    def unix_user(self) -> int | None:
        """Like `unix_user_of`, but asks only once."""
        if not self._is_known:
            self._user, self._is_known = self._look_up(), True
        return self._user

    def _look_up(self) -> int | None:
        own, client, server = map(self._transport.get_extra_info, ("socket", "peername", "sockname"))
        if own is None or client is None or self._transport.is_closing():
            return None
        user = unix_user_of(client, server)
        # After a reset, the same two addresses may belong to the new connection of somebody else.
        return user if own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == TCP_ESTABLISHED else None


def unix_user_of(client: Sequence[Any], server: Sequence[Any]) -> int | None:
    """The user of the socket that connects `client` to `server`, which are addresses as the module `socket` has them.

    None if the client is on another machine or in another container, or has closed. Raises UnknownUnixUser.
    """
    if sys.platform != "linux":
        raise UnknownUnixUser("only Linux tells the user of a connection")
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_SOCK_DIAG) as kernel:
            kernel.send(lookup_request(client, server))
            return user_in(kernel.recv(4096))  # the kernel has answered during `send`
    except OSError as error:
        raise UnknownUnixUser(f"the kernel refuses a netlink request for sock_diag ({error.strerror})") from error


def lookup_request(client: Sequence[Any], server: Sequence[Any]) -> bytes:
    source, target = (plain_ip(address[0]) for address in (client, server))
    family = socket.AF_INET if source.version == 4 else socket.AF_INET6
    interface = client[3] if len(client) == 4 else 0  # of a link-local address
    ends = ENDS.pack(client[1], server[1], source.packed, target.packed)
    body = REQUEST.pack(family, socket.IPPROTO_TCP, ALL_BITS, ends, interface, ALL_BITS, ALL_BITS)
    return HEADER.pack(HEADER.size + len(body), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0) + body


def user_in(answer: bytes) -> int | None:
    """Raises OSError if the kernel has answered with another error than that there is no such socket."""
    if HEADER.unpack_from(answer)[1] != SOCK_DIAG_BY_FAMILY:
        if (number := -ERROR.unpack_from(answer, HEADER.size)[0]) == errno.ENOENT:
            return None
        raise OSError(number, os.strerror(number))
    state, user, inode = ANSWER.unpack_from(answer, HEADER.size)
    # A closed socket reports user 0, which is root. And if no connection matches, the kernel falls back to a listener.
    if state != TCP_ESTABLISHED or not inode or (user == OVERFLOW_USER and not are_all_users_mapped()):
        return None
    return int(user)


def are_all_users_mapped() -> bool:
    mapping = Path("/proc/self/uid_map")  # missing if the kernel has no user namespaces
    return not mapping.exists() or mapping.read_text().split() == ["0", "0", str(ALL_BITS)]


def plain_ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """An IP address, without the prefix that a dual-stack socket adds to those of IPv4."""
    address = ipaddress.ip_address(host)
    return getattr(address, "ipv4_mapped", None) or address
