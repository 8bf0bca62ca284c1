"""Decides whether a request of a client is allowed, and writes the audit log. See docs/guide/access.md."""

from collections.abc import Callable, Iterable
from typing import Any, Final

from google.protobuf.message import Message
from google.protobuf.text_format import MessageToString

from ...api.addresses import is_loopback
from ...api.errors import AccessDenied, RingholdError, Unavailable, error_for
from ...api.proto.ringhold.v1 import auth_pb2, kv_pb2
from ...gossip.cluster_secrets import ClusterSecrets
from ...ring.access import AccessRules, Permissions
from ..peers.refused_callers import host_of
from ..runtime.clock import Clock
from ..runtime.events import EventLog
from ..runtime.log_limit import LogRateLimit
from ..tls.subject import Subject
from .authentication import Authentication
from .client_certificates import certificate_user, user_of_certificate
from .rights import AUDITED, CHECKS, Check, anybody, restricted_methods

FIRST_USER_METHOD: Final = "ringhold.v1.Auth/ChangeAccess"
"""While there are no users, anybody could become the administrator with this method. So it is allowed only from the
machine of the node."""

NO_USERS = (
    "this cluster has no users yet, so a node serves only its own machine. There, run: "
    "ringhold user create root --role admin"
)

AUDITED_CHARACTERS_MAX = 1_000


class AccessControl:
    """Checks requests against the current access rules.

    `cluster` is the name of the cluster, for which the certificates of its users were issued. `audit` logs
    administrative requests, and refused ones at a limited rate. It never gets values or tokens.

    If `are_rules_current` returns False, a right may have been revoked in the meantime. Then users get no stale reads,
    which are the only requests for data that a node can answer while it is cut off from the others.

    With `needs_users`, only clients on this machine are served until there is a user.
    """

    def __init__(
        self,
        *,
        rules: Callable[[], AccessRules],
        are_rules_current: Callable[[], bool],
        cluster: str,
        secrets: ClusterSecrets,
        audit: EventLog,
        clock: Clock,
        needs_users: bool = False,
    ) -> None:
        self._are_rules_current = are_rules_current
        self.restricted = restricted_methods(secrets)
        self._needs_users = needs_users
        self._cluster = cluster
        self._authentication = Authentication(rules=rules)
        self._audit = audit
        self._clock = clock
        self._refusals = LogRateLimit()

    def authorize(self, method: str, request: Message, context: Any) -> Permissions | None:
        """Return the user of a gRPC request; None if there are no users.

        Raises AccessDenied if the request is not allowed, and Unavailable (NOT_LOCAL) if another node may allow it.
        """
        permissions = self._check_call(method, CHECKS[method], request, context)
        if method in AUDITED:
            user = permissions.user if permissions is not None else ""
            figures = {"method": method, "user": user, "peer": context.peer(), "operation": audited_text(request)}
            self._audit("request_allowed", **figures)
        return permissions

    def authenticate(self, method: str, context: Any) -> Permissions | None:
        """Return the user of a request that has not been read yet, whatever its rights are. Raises as `authorize`."""
        return self._check_call(method, anybody, None, context)

    def authorize_http(self, path: str, headers: Iterable[tuple[str, str]], peer: str, owner: Subject | None) -> None:
        """Raises AccessDenied, or Unavailable (NOT_LOCAL), if an HTTP request is not allowed.

        `headers` have names in lower case. `owner` is that of the client's certificate.
        """
        self._check(path, CHECKS[path], None, headers, lambda: peer, lambda: user_of_certificate(owner, self._cluster))

    def _check_call(self, method: str, check: Check, request: Message | None, context: Any) -> Permissions | None:
        metadata = context.invocation_metadata() or ()
        return self._check(
            method, check, request, metadata, context.peer, lambda: certificate_user(context, self._cluster)
        )

    def _check(
        self,
        method: str,
        check: Check,
        request: Message | None,
        metadata: Iterable[tuple[str, str | bytes]],
        peer: Callable[[], str],
        certificate_user: Callable[[], str | None],
    ) -> Permissions | None:
        user = ""
        try:
            permissions = self._authentication.user_of(metadata, certificate_user)
            if permissions is not None:
                user = permissions.user
                check(permissions, request)
                if not self._are_rules_current():
                    refuse_stale_reads(request)
            elif method == FIRST_USER_METHOD and not is_from_this_machine(peer()):
                raise error_for("NOT_LOCAL", "the first user must be created on the machine of a node")
            elif self._needs_users and not is_from_this_machine(peer()):
                raise error_for("NOT_LOCAL", NO_USERS)
        except (AccessDenied, Unavailable) as error:
            self._log_refusal(method, user, peer(), error)
            raise
        return permissions

    def _log_refusal(self, method: str, user: str, peer: str, error: RingholdError) -> None:
        figures = {"method": method, "user": user, "peer": peer, "reason": error.message}
        self._refusals.log(
            self._audit, "request_refused", f"{method} {user} {host_of(peer)}", self._clock.now(), **figures
        )


def refuse_stale_reads(request: Message | None) -> None:
    """Raises Unavailable (RULES_OUTDATED) if the request, or an operation of a batch, is a stale read."""
    operations = request.operations if isinstance(request, kv_pb2.BatchRequest) else ()
    reads = [request, *(operation.get for operation in operations)]
    if any(getattr(read, "consistency", None) == kv_pb2.CONSISTENCY_STALE for read in reads):
        text = "this node has been cut off from the others, and does not know whether the user still has the right"
        raise error_for("RULES_OUTDATED", text)


def audited_text(request: Message) -> str:
    """The fields of an administrative request, without the hashes of tokens."""
    if isinstance(request, auth_pb2.ChangeAccessRequest):
        shown = auth_pb2.ChangeAccessRequest.FromString(request.SerializeToString())
        for operation in shown.operations:
            if operation.HasField("put_token"):
                operation.put_token.ClearField("sha256")
        request = shown
    return MessageToString(request, as_one_line=True)[:AUDITED_CHARACTERS_MAX]


def is_from_this_machine(peer: str) -> bool:
    """Whether gRPC's name of a client has a loopback address.

    >>> [is_from_this_machine(peer) for peer in ("ipv4:127.0.0.1:81", "ipv6:%5B::1%5D:81", "ipv4:10.0.0.1:81", "unix:")]
    [True, True, False, False]
    """
    host = host_of(peer).strip("[]")
    return is_loopback(host.removeprefix("::ffff:"))  # a socket for both IPv4 and IPv6 adds this to IPv4 addresses
