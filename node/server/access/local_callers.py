"""Decides whether a client runs on the node's machine, which a cluster without users trusts.

Only the peer address of the TCP connection counts, never a header. Another machine can't connect from one of this
machine's addresses, because the reply to its handshake would never leave this machine. gRPC does not reveal the local
address of a connection, so the kernel is asked whether the peer address is its own. See docs/operate/security.md.
"""

import ipaddress
import socket

from ....api._internal.wire.addresses import is_ip, is_loopback
from ...peers.unauthenticated_callers import host_of


def is_from_this_machine(peer: str) -> bool:
    """Whether gRPC's name of a client has a loopback address, or another address of this machine.

    >>> [is_from_this_machine(peer) for peer in ("ipv4:127.0.0.1:81", "ipv6:%5B::1%5D:81", "ipv4:0.0.0.0:0", "unix:")]
    [True, True, False, False]
    """
    host = host_of(peer).strip("[]").removeprefix("::ffff:")  # a dual-stack socket adds this to IPv4 addresses
    return is_loopback(host) or (is_ip(host) and is_own_address(ipaddress.ip_address(host)))


def is_own_address(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Sends no packet. An IPv6 link-local address never counts, because it may also exist on another link."""
    if address.is_unspecified or (address.version == 6 and address.is_link_local):
        return False
    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as bound, socket.socket(family, socket.SOCK_DGRAM) as probe:
            bound.bind((str(address), 0))
            # With ip_nonlocal_bind, any address can be bound. But only an own one is the source of the route to itself.
            probe.connect(bound.getsockname())
            return ipaddress.ip_address(probe.getsockname()[0]) == address
    except OSError:  # the address can't be bound, or has no route
        return False
