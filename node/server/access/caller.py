"""Who sends a request, in terms that every front can fill in."""

from collections.abc import Callable, Iterable

import msgspec

from ....ring.access import AccessRules, Permissions
from ...tls.subject import Subject


class Caller(msgspec.Struct):
    """A front makes one for each request. What most requests don't need, and costs time to find out, is a function."""

    headers: Iterable[tuple[str, str | bytes]]
    """Their names are in lower case."""
    address: Callable[[], str]
    """In gRPC's notation, such as `ipv4:10.0.0.1:4711`, so that a client is the same caller at every front."""
    certificate: Callable[[], Subject | None]
    """The owner of the client's certificate. TLS has verified that the CA in `tls_ca_file` has signed it."""
    has_gone: Callable[[], bool]

    permissions: Permissions | None = None
    """Set by `AccessControl.identify`. None if the cluster has no users."""
    rules: AccessRules | None = None
    expires_at_ms: int = 0
    """`permissions` hold as long as these are the current rules, and until the token expires (0: never)."""

    @property
    def name(self) -> str:
        """Who shares limits: a user, or all clients at a host if there are no users."""
        return self.address().rpartition(":")[0] if self.permissions is None else self.permissions.user
