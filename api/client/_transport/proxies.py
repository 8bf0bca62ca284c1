"""Takes a probe through the HTTP proxy that gRPC uses for the client's calls, if it has `use_proxy`.

gRPC does not tell which proxy it has chosen, and its rules differ from those of `urllib`. So they are repeated here,
and a test compares both. A difference could only make a probe wrong: calls always go through gRPC.
"""

import os
import re
import socket
from base64 import b64encode
from ipaddress import ip_address, ip_network
from typing import NamedTuple
from urllib.parse import unquote_to_bytes, urlsplit

from ringhold.core.text.addresses import join_address

PROXY_VARIABLES = ("grpc_proxy", "https_proxy", "http_proxy")
EXCLUSION_VARIABLES = ("no_grpc_proxy", "no_proxy")
"""Of each group, the first that is set counts, even if it is empty. gRPC ignores the names in capitals."""

PROXY_URL = re.compile(r"http://(?:(?P<credentials>[^/?#]*)@)?(?P<address>[^/?#]+)")
"""`urlsplit` would refuse a password with a bracket, which gRPC accepts."""

DEFAULT_PORT = 443
"""gRPC's default for any address, also that of a proxy."""

RESPONSE_BYTES_MAX = 8192


class Tunnel(NamedTuple):
    """The address of a proxy, and the request that makes it connect to a node."""

    host: str
    port: int
    request: bytes

    def open(self, connection: socket.socket) -> bool:
        """Sends the request to the proxy, and returns whether it has agreed. Raises OSError."""
        connection.sendall(self.request)
        response = b""
        while not response.endswith((b"\r\n\r\n", b"\n\n")):
            byte = connection.recv(1)  # what follows the response is the node's
            if not byte or len(response) == RESPONSE_BYTES_MAX:
                return False
            response += byte
        status = response.partition(b" ")[2]
        return status.startswith(b"2")


def tunnel_to(host: str, port: int) -> Tunnel | None:
    """The way to a node, or None if gRPC connects to it directly. Raises ValueError if the proxy's URL is malformed."""
    url = PROXY_URL.match(_first_variable(PROXY_VARIABLES))
    if url is None or _is_excluded(host):
        return None
    target = join_address(host, port)
    lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
    if credentials := url["credentials"]:
        lines.append(f"Proxy-Authorization: Basic {b64encode(unquote_to_bytes(credentials)).decode()}")
    request = "\r\n".join([*lines, "", ""])
    proxy = urlsplit(f"//{url['address']}")
    return Tunnel(proxy.hostname or "", proxy.port or DEFAULT_PORT, request.encode())


def _first_variable(names: tuple[str, ...]) -> str:
    return next((os.environ[name] for name in names if name in os.environ), "")


def _is_excluded(host: str) -> bool:
    entries = [each.strip() for each in _first_variable(EXCLUSION_VARIABLES).split(",")]
    return any(_is_in_domain(host, each) or _is_in_subnet(host, each) for each in entries if each)


def _is_in_domain(host: str, domain: str) -> bool:
    """Compares whole labels, as gRPC 1.86 does. Version 1.75 also takes `db` for a domain of `ringhold-db`."""
    return f".{host}".lower().endswith(f".{domain.removeprefix('.')}".lower())


def _is_in_subnet(host: str, subnet: str) -> bool:
    try:
        return "/" in subnet and ip_address(host) in ip_network(subnet, strict=False)
    except ValueError:  # one of them is a name
        return False
