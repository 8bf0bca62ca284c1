"""Which IP addresses belong to the machine of a node, or to the host of its container."""

import ctypes
import ipaddress
import socket
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

from ringhold.core.host.system import control_device
from ringhold.core.text.addresses import is_ip, is_loopback

from ...cluster.peers.unauthenticated_callers import host_of

SIOCETHTOOL = 0x8946
ETHTOOL_GDRVINFO = 3
DRIVER_INFO_BYTES = 196  # ethtool_drvinfo, which has the driver's name after the number of the command


def ip_of(peer: str) -> str:
    """The IP address in a `Caller.address`."""
    return host_of(peer).strip("[]").removeprefix("::ffff:")  # a dual-stack socket adds this to IPv4 addresses


def is_from_this_machine(peer: str) -> bool:
    """Whether a peer address is one of this machine.

    Only the TCP connection counts, never a header. Another machine can't connect from one of this machine's addresses,
    because the reply to its handshake would never leave this machine.

    >>> [is_from_this_machine(peer) for peer in ("ipv4:127.0.0.1:81", "ipv6:%5B::1%5D:81", "ipv4:0.0.0.0:0", "unix:")]
    [True, True, False, False]
    """
    host = ip_of(peer)
    return is_loopback(host) or (is_ip(host) and is_own_address(ipaddress.ip_address(host)))


def is_own_address(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Ask the kernel whether an address is its own, because gRPC does not reveal a connection's local address.

    No packet is sent. An IPv6 link-local address never counts, because it may also exist on another link.
    """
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


def container_gateways() -> frozenset[str]:
    """The addresses from which this container's host relays clients to a published port. Empty outside of one.

    They are the default gateways behind a virtual Ethernet pair. The gateway of a real interface is a router, which may
    forward anybody's connections from its own address.
    """
    return frozenset(gateway for interface, gateway in default_routes() if driver_of(interface) == "veth")


def default_routes() -> Iterator[tuple[str, str]]:
    """The interface and the gateway of each default route that has one. None on other systems than Linux."""
    for interface, _, gateway, _, _, _, _, mask, *_ in rows_of(Path("/proc/net/route"))[1:]:
        if not int(mask, 16) and int(gateway, 16):
            yield interface, socket.inet_ntoa(int(gateway, 16).to_bytes(4, sys.byteorder))
    for _, prefix_bits, _, _, gateway, *_, interface in rows_of(Path("/proc/net/ipv6_route")):
        if not int(prefix_bits, 16) and int(gateway, 16):
            yield interface, str(ipaddress.IPv6Address(int(gateway, 16)))


def rows_of(table: Path) -> list[list[str]]:
    """Empty if the system lacks the table, or a sandbox forbids reading it: every node asks at its start."""
    try:
        return [line.split() for line in table.read_text().splitlines()]
    except OSError:
        return []


def driver_of(interface: str) -> str:
    """The name of a network interface's driver, as `ethtool --driver` shows it; empty if it reports none."""
    answer = ctypes.create_string_buffer(struct.pack("I", ETHTOOL_GDRVINFO), DRIVER_INFO_BYTES)
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
            control_device(
                any_socket.fileno(), SIOCETHTOOL, struct.pack("16sP16x", interface.encode(), ctypes.addressof(answer))
            )
    except OSError:
        return ""
    return answer.raw[4:].partition(b"\0")[0].decode()
