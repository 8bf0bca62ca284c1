"""Keeps the web pages of others away from a node that their visitor can reach. See SECURITY.md.

A node without users trusts its owner's connections, and the owner's browser makes connections for any page.
"""

import ipaddress
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from ringhold.api.errors import Reason, error_for

from . import parameters

PROTECTIVE_HEADERS: Final = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),  # a value is never rendered as HTML, or run as a script
    ("Cross-Origin-Resource-Policy", "same-origin"),  # nor embedded as an image
)
EXPOSED_HEADERS: Final = ", ".join(
    (
        *("ETag", "Retry-After", parameters.ANCHOR, parameters.BEHIND, parameters.CLUSTER_ID),
        *(parameters.CREATE_VERSION, parameters.INDEX, parameters.TTL, parameters.TYPED_INDEX),
    )
)
PRIVATE_SUFFIXES: Final = (".localhost", ".local", ".internal", ".svc")
"""Nobody can register a name with such an end in the public DNS."""

SHOWN_MAX = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class BrowserPolicy:
    """`origins` may use the API from a browser. `host_names` are public DNS names of this node.

    `is_open` returns whether the node has neither TLS nor users. Either of them defeats DNS rebinding.
    """

    origins: Collection[str]
    host_names: Collection[str]
    is_open: Callable[[], bool]

    def check_origin(self, origin: str) -> list[tuple[str, str]]:
        """The headers that let a page read the answer. Raises AccessDenied unless its origin is allowed.

        CORS alone would only hide the answer: a form of any site could still POST a batch.
        """
        if origin not in self.origins:
            message = f"pages of {origin[:SHOWN_MAX]!r} may not use this node; the setting cors_origins allows it"
            raise error_for(Reason.PERMISSION_DENIED, message)
        exposed = ("Access-Control-Expose-Headers", EXPOSED_HEADERS)
        return [("Access-Control-Allow-Origin", origin), exposed, ("Vary", "Origin")]

    def check_host(self, header: str) -> None:
        """Raises AccessDenied if the Host may be a name that an attacker has pointed at this node (DNS rebinding)."""
        name = public_name(header)
        if name and name not in self.host_names and self.is_open():
            message = (
                f"a node without users and TLS does not answer to the name {name[:SHOWN_MAX]!r}: use its IP address, "
                "or add the name to the setting http_host_names"
            )
            raise error_for(Reason.PERMISSION_DENIED, message)


@lru_cache(maxsize=16)
def public_name(header: str) -> str:
    """The name in a Host header. Empty if it is an IP address, or a name that can't be in the public DNS.

    >>> [public_name(host) for host in ("127.0.0.1:80", "[::1]:80", "localhost", "db.svc", "127.0.0.1.Evil.com:80")]
    ['', '', '', '', '127.0.0.1.evil.com']
    """
    name = header.partition(":")[0].lower()
    if "." not in name or name.endswith(PRIVATE_SUFFIXES):
        return ""
    try:
        ipaddress.IPv4Address(name)
    except ValueError:
        return name
    return ""
