"""The sender of a request, described in the same way for every interface (gRPC, direct, REST, console)."""

from collections.abc import Callable, Iterable

import msgspec

from ringhold.api.errors import CLIENT_RELEASE_KEY, number_in
from ringhold.core.wire.backoff import REFUSALS_KEY
from ringhold.ring.access import AccessRules, Permissions

from ...base.tls.subject import Subject

PROXY_HEADERS = frozenset({"forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "via"})
"""Headers that a proxy adds to a request. The connection then says nothing about who has sent it."""

RELEASES_UP_TO_0_12 = frozenset(f"0.{minor}.0" for minor in range(4, 13))


class Caller(msgspec.Struct):
    """The client of one request or connection. Fields that are costly and rarely needed are functions."""

    headers: Iterable[tuple[str, str | bytes]]
    """Request headers, with names in lower case."""
    address: Callable[[], str]
    """The address in gRPC's notation, such as `ipv4:10.0.0.1:4711`, so that it is the same at every interface."""
    certificate: Callable[[], Subject | None]
    """The owner of the client's certificate. TLS has verified that the CA in `tls_ca_file` has signed it."""
    has_gone: Callable[[], bool]
    session_id: bytes = b""
    """The console session, if the token came from its cookie."""
    is_grpc: bool = False
    unix_user: Callable[[], int | None] = lambda: None
    """See `PeerSocket.unix_user`."""

    permissions: Permissions | None = None
    """Set by `AccessControl.identify`. None if the cluster has no users."""
    rules: AccessRules | None = None
    expires_at_ms: int = 0
    """`permissions` hold as long as these are the current rules, and until the token expires (0: never)."""

    @property
    def name(self) -> str:
        """The name under which limits are counted: the user, or the client's host if there are no users."""
        return self.address().rpartition(":")[0] if self.permissions is None else self.permissions.user

    @property
    def is_forwarded(self) -> bool:
        return any(name in PROXY_HEADERS for name, _ in self.headers)

    @property
    def release(self) -> str:
        """The release that the client reports, or an empty string."""
        return str(dict(self.headers).get(CLIENT_RELEASE_KEY, ""))

    @property
    def refusals(self) -> int:
        """How often the client says that this call was refused as OVERLOADED."""
        return number_in({name: str(value) for name, value in self.headers if name == REFUSALS_KEY}, REFUSALS_KEY) or 0

    @property
    def is_stock_client(self) -> bool:
        """Whether this is a gRPC client other than Ringhold's own, which may not try another node after a refusal."""
        return self.is_grpc and not self.release

    def is_python_of(self, releases: frozenset[str]) -> bool:
        """Whether this is Ringhold's own client of such a release. Other languages name the release of their files."""
        headers = dict(self.headers)
        is_python = str(headers.get("user-agent", "grpc-python")).startswith("grpc-python")
        return is_python and headers.get(CLIENT_RELEASE_KEY) in releases


def peer_address(host: str, port: int) -> str:
    """The other end of a socket, in gRPC's notation.

    >>> peer_address("::ffff:10.0.0.1", 81), peer_address("::1", 81)
    ('ipv4:10.0.0.1:81', 'ipv6:%5B::1%5D:81')
    """
    host = host.removeprefix("::ffff:")
    return f"ipv6:%5B{host}%5D:{port}" if ":" in host else f"ipv4:{host}:{port}"
