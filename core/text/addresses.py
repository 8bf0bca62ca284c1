"""Addresses of servers: `host:port` or `[v6]:port`. See docs/reference/configuration.md."""

import ipaddress
import re
from typing import TypeAlias

Address: TypeAlias = tuple[str, int]

HOST_LENGTH_MAX = 253  # of a DNS name
HOST = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]*[A-Za-z0-9_.])?")
NUMBERS = re.compile(r"[0-9.]+")


class InvalidAddress(ValueError):
    """A string is not an address. The message says why."""


def parse_address(text: str) -> Address:
    """The host and port of an address. Raises InvalidAddress.

    >>> parse_address("[::1]:50051")
    ('::1', 50051)
    """
    host, colon, port = text.rpartition(":")
    in_brackets = host.startswith("[") and host.endswith("]")
    host = host[1:-1] if in_brackets else host
    if not colon or not is_host(host, in_brackets=in_brackets):
        raise InvalidAddress(f"{text!r} is not an address: write host:port or [v6]:port")
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and 1 <= int(port) <= 65_535):
        raise InvalidAddress(f"the port of {text!r} is not a number from 1 to 65535")
    return host, int(port)


def join_address(host: str, port: int | str) -> str:
    """
    >>> join_address("10.0.0.1", 80), join_address("fd00::1", 80)
    ('10.0.0.1:80', '[fd00::1]:80')
    """
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def with_ip(address: str, ip: str) -> str:
    """Adds a resolved IP to an address, so that its name needs no lookup. Only clients use this form."""
    return f"{address}@{ip}"


def split_ip(address: str) -> tuple[str, str]:
    """The address that `with_ip` was given, and the IP address, which is empty for any other address.

    >>> split_ip(with_ip("db-1:50051", "fd00::1")), split_ip("db-1:50051")
    (('db-1:50051', 'fd00::1'), ('db-1:50051', ''))
    """
    named, _, ip = address.partition("@")
    return named, ip


def is_ip(host: str) -> bool:
    """Whether the host is an IP address that means the same on other machines: one without a zone, as in `%eth0`."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return "%" not in host


def is_dns_name(host: str) -> bool:
    """Whether the host is a name whose address can change.

    >>> [is_dns_name(host) for host in ("db-1.example", "localhost", "10.0.0.1", "[::1]", "")]
    [True, False, False, False, False]
    """
    return is_host(host, in_brackets=False) and not NUMBERS.fullmatch(host) and not is_loopback(host)


def is_host(host: str, *, in_brackets: bool) -> bool:
    if in_brackets or NUMBERS.fullmatch(host):
        try:
            return ipaddress.ip_address(host).version == (6 if in_brackets else 4)
        except ValueError:
            return False
    return len(host) <= HOST_LENGTH_MAX and HOST.fullmatch(host) is not None


def is_wildcard(host: str) -> bool:
    """Whether the host means all interfaces. A node can listen on it, but others can't connect to it."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def is_loopback(host: str) -> bool:
    return host in {"localhost", "::1"} or (host.startswith("127.") and NUMBERS.fullmatch(host) is not None)
