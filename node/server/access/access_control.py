"""Decides whether a request of a client is allowed, and writes the audit log. See docs/operate/security.md."""

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from google.protobuf.message import Message
from google.protobuf.text_format import MessageToString

from ringhold.api.errors import AccessDenied, Reason, RingholdError, Unavailable, error_for
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2
from ringhold.core.language.indexes.index_definitions import PREFIX_BYTES_MAX
from ringhold.core.wire.status import to_operation_error
from ringhold.ring.access import AccessRules

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit
from ...cluster.peers.unauthenticated_callers import host_of
from .authentication import Authentication, token_id
from .caller import Caller
from .permission_checks import AccessPolicy, denial_of
from .rate_limits import RateLimits
from .reserved_names import ReservedNames
from .trust import Trust

AUDITED_WHOLE_BYTES_MAX = 4 * KIB
"""The audit log shows a request of up to this size whole. It exceeds the largest definition of an index."""

AUDITED_LENGTH_MAX = PREFIX_BYTES_MAX
AUDITED_ITEMS_MAX = 16
"""In a larger request, each string and each list is cut separately, so padding one field hides no other."""


Handler: TypeAlias = Callable[..., Awaitable[Message]]
"""Serves a method. It gets the request, the deadline, and whatever else its row in methods.py says."""

RULES_OUTDATED = (
    "this node can't confirm that its access rules are current: it is cut off from the leader of the system group, "
    "or that group has no majority"
)


class AccessControl:
    """Checks requests against the current access rules.

    `audit` logs administrative requests, and refused ones at a limited rate. It never gets values or tokens.

    If `are_rules_current` returns False, a permission may have been revoked. Then only diagnostic methods are
    served. Until there is a user, `trust` decides who is served.
    """

    def __init__(
        self,
        *,
        rules: Callable[[], AccessRules],
        are_rules_current: Callable[[], bool],
        authentication: Authentication,
        audit: EventLog,
        clock: Clock,
        trust: Trust,
    ) -> None:
        self._are_rules_current = are_rules_current
        self._rules = rules
        self.rate_limits = RateLimits(rules=rules, clock=clock)
        self._trust = trust
        self._authentication = authentication
        self._audit = audit
        self._clock = clock
        self._refusals = LogRateLimit()
        self._audited_requests = 0

    def identify(self, method: AccessPolicy, caller: Caller) -> None:
        """Bring `caller.permissions` up to date. Its credential is read again only if the rules have changed.

        Raises AccessDenied if it is no user, and Unavailable if another node may serve it.
        """
        try:
            # First, because a token that this node does not know may be a new one, which another node accepts.
            if not self._are_rules_current() and not method.is_diagnostic:
                raise error_for(Reason.RULES_OUTDATED, RULES_OUTDATED)
            rules = self._rules()
            if not rules.users:
                if rules is not caller.rules or method.can_create_users:
                    self._admit_without_users(method, caller)
                    caller.permissions, caller.rules = None, rules
            elif rules is not caller.rules or (caller.expires_at_ms and self._authentication.has_expired(caller)):
                self._authentication.identify(caller, rules)
        except (AccessDenied, Unavailable) as error:
            self._mark_if_outdated(error)
            self._log_refusal(method, "", caller, error)
            raise

    def _admit_without_users(self, method: AccessPolicy, caller: Caller) -> None:
        if self._authentication.owner_token_hash:
            self._authentication.check_owner(caller)
        elif method.can_create_users:
            self._trust.check_may_create_users(caller)
        else:
            self._trust.check_served(caller)

    def authorize(self, method: AccessPolicy, request: Message, caller: Caller) -> None:
        """Check permissions and rate limits, with no await since `identify`. Raises AccessDenied and RateLimited."""
        if (permissions := caller.permissions) is not None:
            try:
                method.check(permissions, request)
            except AccessDenied as error:
                self._mark_if_outdated(error)
                self._log_refusal(method, permissions.user, caller, error)
                raise
            if (permissions.requests_per_s_max or permissions.written_bytes_per_s_max) and method.is_rate_limited:
                self.rate_limits.admit(permissions, method, request)

    async def check_names(
        self, method: AccessPolicy, request: Message, caller: Caller, deadline: float, names: ReservedNames
    ) -> None:
        """Refuse an authorized write that may take an index name reserved for another user. Raises RingholdError."""
        permissions = caller.permissions
        assert permissions is not None
        for error in (await names.refusals(permissions, request, deadline)).values():
            self._log_refusal(method, permissions.user, caller, error)
            raise error

    async def run_change(
        self, method: AccessPolicy, request: Message, caller: Caller, deadline: float, handler: Handler
    ) -> Message:
        """Run a change that `authorize` has allowed. It is logged before it runs, so that a crash can't hide it."""
        author = Author()
        if caller.permissions is not None:
            author = Author(user=caller.permissions.user, token_id=token_id(caller))
        number = self.log_allowed(method, request, caller)
        outcome: dict[str, object] = {"outcome": "unknown"}
        try:
            response = await handler(request, deadline, author)
        except RingholdError as error:
            outcome = {"outcome": "unknown" if isinstance(error, Unavailable) else "refused", "reason": str(error)}
            raise
        else:
            outcome = {"outcome": "planned" if getattr(request, "dry_run", False) else "made"}
            if hasattr(response, "epoch"):  # changes of indexes are not in the topology
                outcome["epoch"] = response.epoch
            return response
        finally:
            self._audit("change_ended", method=method.name, user=author.user, number=number, **outcome)

    async def run_batch(
        self,
        method: AccessPolicy,
        request: kv_pb2.BatchRequest,
        caller: Caller,
        deadline: float,
        handler: Handler,
        names: ReservedNames,
    ) -> Message:
        """Run those operations of a user's batch that are allowed. Each other one gets the error PERMISSION_DENIED.

        Operations fail one by one because a client may send those of several callers in one batch.
        """
        permissions, checks = caller.permissions, method.operation_checks
        assert permissions is not None
        assert checks is not None
        operations = list(enumerate(request.operations))
        denied = {at: error for at, each in operations if (error := denial_of(each, permissions, checks))}
        reserved = await names.refusals(permissions, request, deadline) if permissions.reserved_names else {}
        if not (refused := reserved | denied):
            return await handler(request, deadline, permissions)
        self._log_refusal(method, permissions.user, caller, refused[min(refused)], operations=len(refused))
        results: list[kv_pb2.OperationResult] = []
        if len(refused) < len(operations):
            allowed = [stand_in(each) if at in refused else each for at, each in operations]
            allowed_batch = kv_pb2.BatchRequest(operations=allowed, request_id=request.request_id)
            response = await handler(allowed_batch, deadline, permissions)
            assert isinstance(response, kv_pb2.BatchResponse)
            results += response.results
        return kv_pb2.BatchResponse(
            results=[
                kv_pb2.OperationResult(error=to_operation_error(refused[at])) if at in refused else results[at]
                for at in range(len(operations))
            ]
        )

    def log_allowed(self, method: AccessPolicy, request: Message, caller: Caller) -> int:
        """Write a request to the audit log. Returns the number by which its end is logged."""
        self._audited_requests += 1
        user = caller.permissions.user if caller.permissions is not None else ""
        figures = {"method": method.name, "user": user, "peer": caller.address(), "operation": audited_text(request)}
        self._audit("request_allowed", **figures, number=self._audited_requests)
        return self._audited_requests

    def _mark_if_outdated(self, error: RingholdError) -> None:
        """Diagnostic methods use the last known rules, so `health --wait` must learn that a denial may not last."""
        if isinstance(error, AccessDenied) and not self._are_rules_current():
            error.details["rules_outdated"] = "true"

    def _log_refusal(
        self, method: AccessPolicy, user: str, caller: Caller, error: RingholdError, **counts: int
    ) -> None:
        peer = caller.address()
        figures = {"method": method.name, "user": user, "peer": peer, "reason": error.message, **counts}
        kind = f"{method.name} {user} {host_of(peer)} {error.reason}"
        self._refusals.log(self._audit, "request_refused", kind, self._clock.now(), **figures)


def stand_in(refused: kv_pb2.Operation) -> kv_pb2.Operation:
    """A placeholder for a refused operation. A batch rejects it, but counts a mutation when it forms its commands.

    The client counts it too, to derive the ids of the commands, and another attempt may be allowed the operation. If
    the following writes moved to other commands, they would be resolved under wrong ids, or be applied twice (P3).
    """
    kind = refused.WhichOneof("kind")
    if kind is None or kind == "get":
        return kv_pb2.Operation()
    asked = getattr(refused, kind)
    rejected = kv_pb2.SetRequest(key=asked.key, request_id=asked.request_id, anchor=asked.anchor, return_previous=True)
    return kv_pb2.Operation(set=rejected)


def audited_text(request: Message) -> str:
    """A request as the audit log shows it: without token hashes, and truncated if it is large (P8, P9).

    The log gets a request before its handler has checked the sizes. Changes of the cluster and of its rules are shown
    whole, because admission/request_limits.py has checked their size.
    """
    if isinstance(request, auth_pb2.ChangeAccessRequest):
        shown = auth_pb2.ChangeAccessRequest.FromString(request.SerializeToString())
        for operation in shown.operations:
            if operation.HasField("put_token"):
                operation.put_token.ClearField("sha256")
        return MessageToString(shown, as_one_line=True)
    if isinstance(request, cluster_pb2.ChangeRequest) or (size := request.ByteSize()) <= AUDITED_WHOLE_BYTES_MAX:
        return MessageToString(request, as_one_line=True)
    return f"{MessageToString(beginning_of(request), as_one_line=True)} (cut from {size} bytes)"


def beginning_of(value: Any) -> Any:
    """A copy of a message or of a field, with each string and each list truncated."""
    if isinstance(value, Message):
        return type(value)(**{field.name: beginning_of(each) for field, each in value.ListFields()})
    if isinstance(value, str | bytes):
        return value[:AUDITED_LENGTH_MAX]
    if isinstance(value, int | float):
        return value
    return [beginning_of(each) for each in value[:AUDITED_ITEMS_MAX]]
