"""Asks Linux which Unix user has opened the other end of a TCP connection. See sock_diag(7).

The kernel knows both ends of a connection within one network namespace. A socket is found by its two addresses, and
belongs to the user who created it. The lookup needs no privileges, and takes about 25 µs. It misses
a socket that is bound to a device, and gVisor lacks it. The node then searches /proc/net/tcp, which takes milliseconds.
"""

import asyncio
import ipaddress
import re
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Any, NamedTuple

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
ESTABLISHED, FIN_WAIT1, FIN_WAIT2, CLOSE_WAIT, LISTEN = 1, 4, 5, 8, 10
ALL_BITS = 0xFFFF_FFFF
IPV4_IN_IPV6 = bytes(10) + b"\xff\xff"

HEADER = Struct("=IHHII")  # nlmsghdr: length, type, flags, sequence, port id
REQUEST = Struct("=BBxxI36sIII")  # inet_diag_req_v2: family, protocol, states, ENDS, interface, cookie
ENDS = Struct("!HH16s16s")  # the socket's own port, its peer's port, and their addresses
ANSWER = Struct("=xB62xII")  # inet_diag_msg: state, user, inode
TABLE_ROW = r": {} {} (\w+) \S+ \S+ \S+ +(\d+) +\S+ +(\d+)"  # of /proc/net/tcp: the two ends, state, user, inode

OVERFLOW_USER = 65_534
"""What Linux reports for every user who is outside of this process's user namespace."""


class UnknownUnixUser(Exception):
    """The node can't find out who is at the other end of a connection. The message says why."""


class ReportedSocket(NamedTuple):
    state: int
    user: int
    inode: int

    @property
    def holder(self) -> int | None:
        """The user, while a process holds the socket, even after a half-close. A closed one reports root."""
        is_held = self.inode and self.state in (ESTABLISHED, FIN_WAIT1, FIN_WAIT2)
        return self.user if is_held and (self.user != OVERFLOW_USER or are_all_users_mapped()) else None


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
        return user if own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] in (ESTABLISHED, CLOSE_WAIT) else None


def unix_user_of(client: Sequence[Any], server: Sequence[Any]) -> int | None:
    """The user of the socket that connects `client` to `server`, which are addresses as the module `socket` has them.

    None if the client is on another machine or in another container, or has closed. Raises UnknownUnixUser.
    """
    if sys.platform != "linux":
        raise UnknownUnixUser("only Linux tells the user of a connection")
    if found := looked_up(client, server):
        return found.holder
    try:
        users = {each.holder for each in listed(client, server)}
    except OSError as error:
        raise UnknownUnixUser(f"sock_diag lacks it, and /proc/net/tcp can't be read ({error.strerror})") from error
    return users.pop() if len(users) == 1 else None  # sockets on different devices can have the same addresses


def looked_up(client: Sequence[Any], server: Sequence[Any]) -> ReportedSocket | None:
    with suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(lookup_request(client, server))
        answer = kernel.recv(4096, socket.MSG_DONTWAIT)  # the kernel has answered during `send`
        if HEADER.unpack_from(answer)[1] == SOCK_DIAG_BY_FAMILY:
            found = ReportedSocket(*ANSWER.unpack_from(answer, HEADER.size))
            return None if found.state == LISTEN else found  # without a connection, the kernel finds a listener
    return None


def lookup_request(client: Sequence[Any], server: Sequence[Any]) -> bytes:
    source, target = (plain_ip(address[0]) for address in (client, server))
    family = socket.AF_INET if source.version == 4 else socket.AF_INET6
    interface = client[3] if len(client) == 4 else 0  # of a link-local address
    ends = ENDS.pack(client[1], server[1], source.packed, target.packed)
    body = REQUEST.pack(family, socket.IPPROTO_TCP, ALL_BITS, ends, interface, ALL_BITS, ALL_BITS)
    return HEADER.pack(HEADER.size + len(body), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0) + body


def listed(client: Sequence[Any], server: Sequence[Any]) -> Iterator[ReportedSocket]:
    """The sockets with these addresses in the kernel's tables. Raises OSError."""
    ends = [(plain_ip(address[0]).packed, address[1]) for address in (client, server)]
    tables = {"tcp": b"", "tcp6": IPV4_IN_IPV6} if len(ends[0][0]) == 4 else {"tcp6": b""}
    for name, prefix in tables.items():
        if (table := Path("/proc/net", name)).exists() or not prefix:  # a kernel may lack IPv6
            row = TABLE_ROW.format(*(table_text(prefix + ip, port) for ip, port in ends))
            for state, user, inode in re.findall(row, table.read_text()):
                yield ReportedSocket(int(state, 16), int(user), int(inode))


def table_text(ip: bytes, port: int) -> str:
    """An address as /proc/net/tcp prints it: in words of 32 bits, each read in the machine's byte order."""
    return "".join(f"{word:08X}" for word in memoryview(ip).cast("I")) + f":{port:04X}"


def are_all_users_mapped() -> bool:
    mapping = Path("/proc/self/uid_map")  # missing if the kernel has no user namespaces
    return not mapping.exists() or mapping.read_text().split() == ["0", "0", str(ALL_BITS)]


def plain_ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """An IP address, without the prefix that a dual-stack socket adds to those of IPv4."""
    address = ipaddress.ip_address(host)
    return getattr(address, "ipv4_mapped", None) or address
