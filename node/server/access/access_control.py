"""Decides whether a request of a client is allowed, and writes the audit log. See docs/guide/access.md."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from google.protobuf.message import Message
from google.protobuf.text_format import MessageToString

from ....api.addresses import is_loopback
from ....api.errors import AccessDenied, Reason, RingholdError, Unavailable, error_for
from ....api.proto.ringhold.internal.v1.peer_pb2 import Author
from ....api.proto.ringhold.v1 import auth_pb2
from ....gossip.cluster_secrets import ClusterSecrets
from ....ring.access import AccessRules, Permissions
from ...peers.unauthenticated_callers import host_of
from ...runtime.clock import Clock
from ...runtime.events import EventLog
from ...runtime.log_limit import LogRateLimit
from ...tls.subject import Subject
from .authentication import Authentication, token_id
from .client_certificates import certificate_user, user_of_certificate
from .rate_limits import RateLimits
from .rights import AUDITED, CHECKS, Check, Run, anybody, restricted_methods, run_batch

FIRST_USER_METHOD: Final = "ringhold.v1.Auth/ChangeAccess"
"""While there are no users, anybody could become the administrator with this method. So it is allowed only from the
machine of the node."""

NO_USERS = (
    "this cluster has no users yet, so a node serves only its own machine. There, run: "
    "ringhold user create root --role admin"
)

RULES_OUTDATED = (
    "this node can't confirm that its access rules are current: it is cut off from the leader of the system group, "
    "or that group has no majority"
)

DIAGNOSTIC_METHODS: Final = frozenset({"ringhold.v1.Cluster/Status", "ringhold.v1.Cluster/Topology", "/metrics"})
"""Served by the last known rules, because operators need them most in an outage. They show no keys and no values."""

CHANGE_METHODS: Final = frozenset({"ringhold.v1.Cluster/Change", "ringhold.v1.Auth/ChangeAccess"})
"""Their handlers also take an `Author`, and run in `AccessControl.run_change`."""

BATCH_METHOD: Final = "ringhold.v1.KV/Batch"


class AccessControl:
    """Checks requests against the current access rules.

    `cluster` is the name of the cluster, for which the certificates of its users were issued. `audit` logs
    administrative requests, and refused ones at a limited rate. It never gets values or tokens.

    If `are_rules_current` returns False, a right may have been revoked in the meantime. Then only
    `DIAGNOSTIC_METHODS` are served.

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
        self.rate_limits = RateLimits(rules=rules, clock=clock)
        self._needs_users = needs_users
        self._cluster = cluster
        self._authentication = Authentication(rules=rules)
        self._audit = audit
        self._clock = clock
        self._refusals = LogRateLimit()
        self._audited_requests = 0

    def authorize(self, method: str, request: Message, context: Any) -> Permissions | None:
        """Return the user of a gRPC request; None if there are no users.

        Raises AccessDenied if the request is not allowed, Unavailable if another node may allow it, and RateLimited.
        """
        permissions = self._check_call(method, CHECKS[method], request, context)
        if permissions is not None and (permissions.requests_per_s_max or permissions.written_bytes_per_s_max):
            self.rate_limits.admit(permissions, method, request)
        if method in AUDITED and method not in CHANGE_METHODS:
            self._log_allowed(method, permissions, request, context)
        return permissions

    async def run_change(
        self,
        method: str,
        permissions: Permissions | None,
        request: Message,
        context: Any,
        run: Callable[[Author], Awaitable[Any]],
    ) -> Any:
        """Run a change that `authorize` has allowed. It is logged before it runs, so that a crash can't hide it."""
        author = Author()
        if permissions is not None:
            author = Author(user=permissions.user, token_id=token_id(context.invocation_metadata() or ()))
        number = self._log_allowed(method, permissions, request, context)
        outcome: dict[str, object] = {"outcome": "unknown"}
        try:
            answer = await run(author)
        except RingholdError as error:
            outcome = {"outcome": "unknown" if isinstance(error, Unavailable) else "refused", "reason": str(error)}
            raise
        else:
            outcome = {"outcome": "planned" if getattr(request, "dry_run", False) else "made", "epoch": answer.epoch}
            return answer
        finally:
            self._audit("change_ended", method=method, user=author.user, number=number, **outcome)

    def run_restricted(
        self, method: str, permissions: Permissions, request: Any, context: Any, run: Run
    ) -> Awaitable[Message]:
        """Run a request of one of the `restricted` methods that `authorize` has allowed."""
        if method != BATCH_METHOD:
            return self.restricted[method](permissions, request, run)

        def log_denied(first: RingholdError, count: int) -> None:
            self._log_refusal(method, permissions.user, context.peer(), first, operations=count)

        return run_batch(permissions, request, run, log_denied)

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
            # First, because a token that this node does not know may be a new one, which another node accepts.
            if not self._are_rules_current() and method not in DIAGNOSTIC_METHODS:
                raise error_for(Reason.RULES_OUTDATED, RULES_OUTDATED)
            permissions = self._authentication.user_of(metadata, certificate_user)
            if permissions is not None:
                user = permissions.user
                check(permissions, request)
            elif method == FIRST_USER_METHOD and not is_from_this_machine(peer()):
                raise error_for(Reason.NOT_LOCAL, "the first user must be created on the machine of a node")
            elif self._needs_users and not is_from_this_machine(peer()):
                raise error_for(Reason.NOT_LOCAL, NO_USERS)
        except (AccessDenied, Unavailable) as error:
            self._log_refusal(method, user, peer(), error)
            raise
        return permissions

    def _log_allowed(self, method: str, permissions: Permissions | None, request: Message, context: Any) -> int:
        """Return the number by which the end of the request is logged."""
        self._audited_requests += 1
        user = permissions.user if permissions is not None else ""
        figures = {"method": method, "user": user, "peer": context.peer(), "operation": audited_text(request)}
        self._audit("request_allowed", **figures, number=self._audited_requests)
        return self._audited_requests

    def _log_refusal(self, method: str, user: str, peer: str, error: RingholdError, **counts: int) -> None:
        figures = {"method": method, "user": user, "peer": peer, "reason": error.message, **counts}
        self._refusals.log(
            self._audit,
            "request_refused",
            f"{method} {user} {host_of(peer)} {error.reason}",
            self._clock.now(),
            **figures,
        )


def audited_text(request: Message) -> str:
    """All fields of an administrative request, without the hashes of tokens."""
    if isinstance(request, auth_pb2.ChangeAccessRequest):
        shown = auth_pb2.ChangeAccessRequest.FromString(request.SerializeToString())
        for operation in shown.operations:
            if operation.HasField("put_token"):
                operation.put_token.ClearField("sha256")
        request = shown
    return MessageToString(request, as_one_line=True)


def is_from_this_machine(peer: str) -> bool:
    """Whether gRPC's name of a client has a loopback address.

    >>> [is_from_this_machine(peer) for peer in ("ipv4:127.0.0.1:81", "ipv6:%5B::1%5D:81", "ipv4:10.0.0.1:81", "unix:")]
    [True, True, False, False]
    """
    host = host_of(peer).strip("[]")
    return is_loopback(host.removeprefix("::ffff:"))  # a socket for both IPv4 and IPv6 adds this to IPv4 addresses
