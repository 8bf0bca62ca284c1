"""Permission checks. The table in server/methods.py assigns one to each method. In code, a permission is a `Right`.

Permissions are checked where a request enters the cluster. Nodes trust the requests that other nodes forward, except
for changes of the cluster and of its rules (rebalance/authors.py). The lengths of a request's lists are checked first.
"""

from collections.abc import Callable, Mapping, MutableSequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, TypeAlias

from ringhold.api.errors import Reason, RingholdError, error_for, format_key
from ringhold.api.proto.ringhold.v1 import auth_pb2, indexes_pb2, kv_pb2, turns_pb2, usage_pb2
from ringhold.core.language.indexes.selections import requested_definition
from ringhold.core.wire.read_tokens import decode_read_token
from ringhold.ring.access import Permissions, Right

from ...requests.gateway.bulk.delete_matches import affected_prefixes
from ...requests.query.execution.scan_pages import RangeRequest, selected_keys
from ...requests.usage.service import readable_scopes
from ...state.statemachine.stored_names import public_name
from ...state.storage.keyspace import keys_with_prefix

Check: TypeAlias = Callable[[Permissions, Any], None]
"""A permission check. It raises AccessDenied (PERMISSION_DENIED) if the user may not make the request."""


@dataclass(frozen=True, slots=True, eq=False)
class AccessPolicy:
    """The access rules of a gRPC method or an HTTP path. `name` appears in the audit log and in metrics."""

    name: str
    _: KW_ONLY
    check: Check
    operation_checks: Mapping[str, Check] | None = None
    """The check of each kind of operation in a batch. See `AccessControl.run_batch`."""
    mutates: bool = False
    """A request may change records, and counts as written bytes. For a batch, its operations decide."""
    is_rate_limited: bool = True
    is_diagnostic: bool = False
    """Served by the last known rules, because operators need it most in an outage. It shows no keys and no values."""
    can_create_users: bool = False
    """While there are no users anybody could become the administrator, so only the node's machine is served."""


def require(permissions: Permissions, permission: Right, subject: bytes = b"") -> None:
    """Raises AccessDenied if the user does not have the permission for a key or the name of an index."""
    if not permissions.allows(permission, subject):
        what = f" {format_key(subject)}" if subject else ""
        raise error_for(
            Reason.PERMISSION_DENIED,
            f"user {permissions.user} does not have the permission {permission}{what}",
            {"right": permission},
        )


def anybody(_permissions: Permissions, _request: object) -> None:
    """The check that every user passes."""


def needs(permission: Right) -> Check:
    """The check of a method that concerns the whole cluster."""
    return lambda permissions, _: require(permissions, permission)


def needs_for_key(*needed: Right) -> Check:
    """The check of a method whose request has a key."""

    def check(permissions: Permissions, request: Any) -> None:
        for permission in needed:
            require(permissions, permission, request.key)

    return check


def needs_for_range(*needed: Right) -> Check:
    """The check of a method whose request selects keys. For each permission, one prefix must include them all."""

    def check(permissions: Permissions, request: RangeRequest) -> None:
        selected = selected_keys(request)
        for permission in needed:
            if not any(keys_with_prefix(prefix).includes(selected) for prefix in permissions.prefixes[permission]):
                message = f"user {permissions.user} does not have the permission {permission} for all selected keys"
                raise error_for(Reason.PERMISSION_DENIED, message, {"right": permission})

    return check


def needs_for_criteria(*needed: Right) -> Check:
    """The check of a method whose request has `criteria`. The planner uses only indexes that the user may query."""
    check = needs_for_range(*needed)
    return lambda permissions, request: check(permissions, kv_pb2.ScanRequest(prefix=request.criteria.prefix))


def check_write(permissions: Permissions, request: kv_pb2.SetRequest | kv_pb2.DeleteRequest) -> None:
    require(permissions, Right.WRITE, request.key)
    if request.return_previous:
        require(permissions, Right.READ, request.key)


def check_turn(permissions: Permissions, request: turns_pb2.TakeTurnRequest) -> None:
    """Check only the read keys of a turn. transactions/turns.py leaves out written keys that the user may not read."""
    for key in request.read_keys:
        require(permissions, Right.READ, key)


def check_query(permissions: Permissions, request: kv_pb2.GetByIndexRequest) -> None:
    """Check an index query. A count would not reveal hidden keys, so it needs all keys unless it replaces a `find`."""
    for name in (request.index, *(each.index for each in request.where)):
        require(permissions, Right.QUERY, name.encode())
    if (request.count_only or request.count_by_value) and not (request.walk or request.counted_prefix):
        needs_for_range(Right.READ)(permissions, kv_pb2.ScanRequest(prefix=b""))


def check_index_creation(permissions: Permissions, request: indexes_pb2.CreateIndexRequest) -> None:
    """Check a new index. Its build reveals something about all records under the prefix. See indexes/permissions.py."""
    definition = requested_definition(request)
    require(permissions, Right.INDEX, definition.name.encode())
    require(permissions, Right.READ, definition.prefix)


def check_index_rebuild(
    permissions: Permissions, request: indexes_pb2.RebuildIndexRequest | indexes_pb2.CancelRebuildRequest
) -> None:
    """Check the name only. The index service checks the prefixes, which it finds in the catalog."""
    require(permissions, Right.INDEX, request.name.encode())


def check_index_drop(permissions: Permissions, request: indexes_pb2.DropIndexRequest) -> None:
    """Require the index permission for at least one name. indexes/permissions.py checks the rest."""
    if not permissions.prefixes[Right.INDEX]:
        require(permissions, Right.INDEX, request.name.encode())


def check_delete_matches(permissions: Permissions, request: kv_pb2.DeleteMatchesRequest) -> None:
    """Require permission to write every record that the user's query can find."""
    check_query(permissions, request.query)
    for prefix in affected_prefixes(permissions, request.key_prefix) or (request.key_prefix,):
        require(permissions, Right.READ, prefix)
        require(permissions, Right.WRITE, prefix)


def check_usage(permissions: Permissions, request: usage_pb2.CountUsageRequest) -> None:
    """Require permission to read some of the keys. Only those are counted."""
    readable_scopes(request.prefix, permissions)


def check_quota(permissions: Permissions, request: usage_pb2.ChangeQuotaRequest) -> None:
    require(permissions, Right.QUOTA, request.prefix)


def check_rules_change(permissions: Permissions, request: auth_pb2.ChangeAccessRequest) -> None:
    """Require an administrator, except to sign out. admin/access_commands.py checks who owns the session."""
    if len(request.operations) != 1 or not request.operations[0].HasField("end_session"):
        require(permissions, Right.ADMIN)


def check_watch(permissions: Permissions, request: kv_pb2.WatchRequest) -> None:
    """Check the key, prefix or index of a watch. The changes of an index entry are filtered by key afterwards."""
    if request.HasField("index") and permissions.prefixes[Right.WATCH]:
        require(permissions, Right.QUERY, request.index.name.encode())
    else:
        require(permissions, Right.WATCH, request.key or request.prefix)


def needs_for_transaction(checks: Mapping[str, Check]) -> Check:
    """The check of the comparisons and of both branches. `checks` has one for each kind of operation."""

    def check(permissions: Permissions, request: kv_pb2.TransactRequest) -> None:
        for comparison in request.when:
            if comparison.HasField("read_token"):
                check_read_token(permissions, comparison.read_token)
            else:
                require(permissions, Right.READ, comparison.key)
        for operation in (*request.then, *request.otherwise):
            if error := denial_of(operation, permissions, checks):
                raise error

    return check


def check_read_token(permissions: Permissions, token: bytes) -> None:
    """Check the ranges of a read token: anybody can forge one, and its comparison reveals something about them."""
    read = decode_read_token(token)
    require(permissions, Right.READ, read.prefix)
    if read.index:
        require(permissions, Right.QUERY, public_name(read.index).encode())
        require(permissions, Right.READ, read.index_prefix)


def denial_of(
    operation: kv_pb2.Operation, permissions: Permissions, checks: Mapping[str, Check]
) -> RingholdError | None:
    """The error if the user may not run an operation of a batch or transaction. The gateway rejects an empty one."""
    try:
        if kind := operation.WhichOneof("kind"):
            checks[kind](permissions, getattr(operation, kind))
    except RingholdError as error:
        return error
    return None


def keep_allowed(permissions: Permissions, permission: Right, items: MutableSequence[Any]) -> None:
    """Remove the items of a response for whose keys the user does not have the permission."""
    allowed = [item for item in items if permissions.allows(permission, item.key)]
    if len(allowed) < len(items):
        del items[:]
        items.extend(allowed)
