"""Which right each method needs. A method that is not in `CHECKS` can't be served.

Rights are checked where a request enters the cluster. Nodes trust the requests that other nodes forward, except for
changes of the cluster and of its rules (rebalance/authors.py).
The lists of a request have passed server/request_limits.py.
"""

from collections.abc import Awaitable, Callable, Mapping, MutableSequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeAlias

from google.protobuf.message import Message

from ....api.access import grant_messages
from ....api.errors import Reason, RingholdError, error_for, format_key
from ....api.proto.ringhold.v1 import auth_pb2, kv_pb2
from ....api.status import to_operation_error
from ....api.transactions import keys_of_transaction
from ....gossip.cluster_secrets import ClusterSecrets
from ....ring.access import Grant, Permissions, Right
from ...gateway.queries.scan import RangeRequest, selected_keys
from ...storage.keyspace import keys_with_prefix
from .token_cipher import decrypt_token, encrypt_token

Check: TypeAlias = Callable[[Permissions, Any], None]
"""Raises AccessDenied (PERMISSION_DENIED) if the user may not make the request."""

Run: TypeAlias = Callable[..., Awaitable[Any]]
"""Runs a request that is allowed. The methods that have outcomes or matches take the user as a second argument."""


def require(permissions: Permissions, right: Right, subject: bytes = b"") -> None:
    """Raises AccessDenied if the user does not have the right for a key or the name of an index."""
    if not permissions.allows(right, subject):
        what = f" {format_key(subject)}" if subject else ""
        raise error_for(
            Reason.PERMISSION_DENIED, f"user {permissions.user} does not have the right {right}{what}", {"right": right}
        )


def anybody(_permissions: Permissions, _request: object) -> None:
    """Every user has the right."""


def needs(right: Right) -> Check:
    """The check of a method that concerns the whole cluster."""
    return lambda permissions, _: require(permissions, right)


def needs_for_key(*rights: Right) -> Check:
    """The check of a method whose request has a key."""

    def check(permissions: Permissions, request: Any) -> None:
        for right in rights:
            require(permissions, right, request.key)

    return check


def needs_for_range(*rights: Right) -> Check:
    """The check of a method whose request selects keys. For each right, one prefix must include all of them."""

    def check(permissions: Permissions, request: RangeRequest) -> None:
        selected = selected_keys(request)
        for right in rights:
            if not any(keys_with_prefix(prefix).includes(selected) for prefix in permissions.prefixes[right]):
                message = f"user {permissions.user} does not have the right {right} for all selected keys"
                raise error_for(Reason.PERMISSION_DENIED, message, {"right": right})

    return check


def check_write(permissions: Permissions, request: kv_pb2.SetRequest | kv_pb2.DeleteRequest) -> None:
    require(permissions, Right.WRITE, request.key)
    if request.return_previous:
        require(permissions, Right.READ, request.key)


def check_query(permissions: Permissions, request: kv_pb2.GetByIndexRequest) -> None:
    """A count has no keys to filter by, so it needs the right to read all of them."""
    for name in (request.index, *(each.index for each in request.where)):
        require(permissions, Right.QUERY, name.encode())
    if request.count_only:
        needs_for_range(Right.READ)(permissions, kv_pb2.ScanRequest(prefix=b""))


def check_watch(permissions: Permissions, request: kv_pb2.WatchRequest) -> None:
    """The changes of an index entry are filtered by key afterwards."""
    if request.HasField("index") and permissions.prefixes[Right.WATCH]:
        require(permissions, Right.QUERY, request.index.name.encode())
    else:
        require(permissions, Right.WATCH, request.key or request.prefix)


RIGHTS_IN_BATCH: Final[Mapping[str, Check]] = {
    "get": needs_for_key(Right.READ),
    "set": check_write,
    "delete": check_write,
    "touch": needs_for_key(Right.WRITE),
    "increment": needs_for_key(Right.READ, Right.WRITE),
}
"""The check of each operation of a batch, which is that of its method."""


def check_transaction(permissions: Permissions, request: kv_pb2.TransactRequest) -> None:
    """Raises AccessDenied unless the comparisons and both branches are allowed.

    A transaction that only reads is logged and stored like any other, so it needs the right to write its first key.
    """
    for comparison in request.when:
        require(permissions, Right.READ, comparison.key)
    for position, operation in enumerate((*request.then, *request.otherwise)):
        if denied := find_denied(permissions, position, operation):
            raise denied.error
    for key in keys_of_transaction(request)[:1]:
        require(permissions, Right.WRITE, key)


CHECKS: Final[Mapping[str, Check]] = {
    **{f"ringhold.v1.KV/{kind.capitalize()}": check for kind, check in RIGHTS_IN_BATCH.items()},
    "ringhold.v1.KV/GetByIndex": check_query,
    "ringhold.v1.KV/Transact": check_transaction,
    "ringhold.v1.KV/Scan": needs_for_range(Right.READ),
    "ringhold.v1.KV/DeleteRange": needs_for_range(Right.READ, Right.WRITE),  # its tokens contain keys
    "ringhold.v1.KV/ListIndexes": needs(Right.CLUSTER_VIEW),
    "ringhold.v1.KV/Watch": check_watch,
    "ringhold.v1.KV/Batch": anybody,  # see `run_batch`
    "ringhold.v1.KV/Resolve": needs_for_key(Right.WRITE),
    "ringhold.v1.Cluster/Topology": anybody,  # clients need it to find the leader of a key
    "ringhold.v1.Cluster/Status": needs(Right.CLUSTER_VIEW),
    "ringhold.v1.Cluster/Explain": needs_for_key(Right.READ),
    "ringhold.v1.Cluster/Change": needs(Right.CLUSTER_CHANGE),
    "ringhold.v1.Cluster/Scrub": needs(Right.CLUSTER_CHANGE),
    "ringhold.v1.Auth/WhoAmI": anybody,
    "ringhold.v1.Auth/ListAccess": needs(Right.ADMIN),
    "ringhold.v1.Auth/ChangeAccess": needs(Right.ADMIN),
    "api.DistributedStorageEngine/Get": needs_for_key(Right.READ),
    "api.DistributedStorageEngine/Set": needs_for_key(Right.WRITE),
    "api.DistributedStorageEngine/Delete": needs_for_key(Right.WRITE),
    "api.DistributedStorageEngine/GetByIndex": lambda permissions, request: require(
        permissions, Right.QUERY, request.index.encode()
    ),
    "/metrics": needs(Right.METRICS),
}
"""The check of each gRPC method and HTTP path for clients."""

OWNED_METHODS: Final = (
    *(f"ringhold.v1.KV/{name}" for name in ("Set", "Delete", "Increment", "Touch", "Transact", "DeleteRange")),
    "ringhold.v1.KV/Resolve",
    "api.DistributedStorageEngine/Set",
    "api.DistributedStorageEngine/Delete",
)
"""Methods besides Batch whose outcomes are stored, each for its user."""

AUDITED: Final = frozenset({"ringhold.v1.Cluster/Change", "ringhold.v1.Cluster/Scrub", "ringhold.v1.Auth/ChangeAccess"})
"""Methods whose requests are written to the audit log."""


@dataclass(frozen=True, slots=True)
class DeniedOperation:
    """An operation of a batch that the user may not execute, by its position."""

    position: int
    error: RingholdError


def run_as_user(permissions: Permissions, request: Message, run: Run) -> Awaitable[Message]:
    """Run a request whose request_id belongs to the user, or whose matches the user must be able to read."""
    return run(request, permissions)


async def run_batch(
    permissions: Permissions,
    request: kv_pb2.BatchRequest,
    run: Run,
    report_denied: Callable[[RingholdError, int], None] | None = None,
) -> Message:
    """Run those operations of a batch that are allowed. Each other one gets the error PERMISSION_DENIED.

    Operations fail one by one because a client may send those of several callers in one batch. `report_denied`
    gets the first error and the number of denied operations.
    """
    denied = [
        each for at, operation in enumerate(request.operations) if (each := find_denied(permissions, at, operation))
    ]
    if not denied:
        answer: Message = await run(request, permissions)
        return answer
    if report_denied is not None:
        report_denied(denied[0].error, len(denied))
    positions = {each.position for each in denied}
    allowed = [each for at, each in enumerate(request.operations) if at not in positions]
    results: list[kv_pb2.OperationResult] = []
    if allowed:
        rest = kv_pb2.BatchRequest(operations=allowed, request_id=request.request_id)
        results += (await run(rest, permissions)).results
    for each in denied:  # in ascending order, so that each insertion gets its final position
        results.insert(each.position, kv_pb2.OperationResult(error=to_operation_error(each.error)))
    return kv_pb2.BatchResponse(results=results)


def find_denied(permissions: Permissions, position: int, operation: kv_pb2.Operation) -> DeniedOperation | None:
    """None if the user may execute the operation. The gateway rejects an empty one."""
    kind = operation.WhichOneof("kind")
    if kind is None:
        return None
    try:
        RIGHTS_IN_BATCH[kind](permissions, getattr(operation, kind))
    except RingholdError as error:
        return DeniedOperation(position, error)
    return None


async def run_query(
    permissions: Permissions, request: kv_pb2.GetByIndexRequest, run: Run, *, secrets: ClusterSecrets
) -> Any:
    """Run an index query for the matches whose keys the user may read."""
    return await run_with_encrypted_tokens(permissions, request, lambda each: run(each, permissions), secrets=secrets)


async def run_with_encrypted_tokens(
    _permissions: Permissions, request: Any, run: Run, *, secrets: ClusterSecrets
) -> Any:
    """Run a request whose page tokens may contain a key that the user may not read."""
    if request.page_token:
        request.page_token = decrypt_token(request.page_token, secrets)
    answer = await run(request)
    if answer.next_page_token:
        answer.next_page_token = encrypt_token(answer.next_page_token, secrets)
    return answer


def keep_allowed(permissions: Permissions, right: Right, items: MutableSequence[Any]) -> None:
    """Remove the items of a response for whose keys the user does not have the right."""
    allowed = [item for item in items if permissions.allows(right, item.key)]
    if len(allowed) < len(items):
        del items[:]
        items.extend(allowed)


async def describe_user(permissions: Permissions, _request: Message, _run: Run) -> Message:
    """The answer to WhoAmI if there are users."""
    grants = [Grant(right, prefix) for right, prefixes in permissions.prefixes.items() for prefix in prefixes]
    return auth_pb2.WhoAmIResponse(
        user=permissions.user,
        grants=grant_messages(grants),
        requests_per_s_max=permissions.requests_per_s_max,
        written_bytes_per_s_max=permissions.written_bytes_per_s_max,
    )


def restricted_methods(secrets: ClusterSecrets) -> Mapping[str, Callable[[Permissions, Any, Run], Awaitable[Message]]]:
    """The methods whose answers depend on the user."""
    return {
        **dict.fromkeys(OWNED_METHODS, run_as_user),
        "ringhold.v1.KV/Batch": run_batch,
        "ringhold.v1.KV/GetByIndex": partial(run_query, secrets=secrets),
        "ringhold.v1.KV/ListIndexes": partial(run_with_encrypted_tokens, secrets=secrets),
        "api.DistributedStorageEngine/GetByIndex": run_as_user,
        "ringhold.v1.Auth/WhoAmI": describe_user,
    }
