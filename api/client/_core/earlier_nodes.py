"""What nodes of earlier releases can't do, so that a call raises Unsupported and says what to upgrade.

Protobuf ignores unknown fields. Since release 8549a2d, a new field travels in a form that older nodes refuse. Nodes of
release 21e0793 would drop a condition or a TTL, so the client refuses for them. They form no cluster with later nodes.
"""

from copy import copy
from typing import Any

from google.protobuf.message import Message

from ....ring.access import Right
from ....ring.feature_levels import (
    EDITS_LEVEL,
    FILTERS_LEVEL,
    HEALING_LEVEL,
    LARGE_TRANSACTIONS_LEVEL,
    LATEST_RULES_LEVEL,
    PYTHON_PATTERNS_LEVEL,
    QUERY_ACTIONS_LEVEL,
    SELECTION_LEVEL,
    VALUES_LEVEL,
)
from ..._internal.indexes.index_definitions import FIRST_RULES, IndexDefinition
from ..._internal.indexes.selections import selects_whole_index
from ..._internal.values.paths import has_escaped_dot
from ..._internal.wire.access import RIGHT_NUMBERS
from ..._internal.wire.changes import HEALING_OPERATIONS
from ..._internal.wire.transactions import too_many_bytes
from ...errors import InvalidRequest, Reason, RingholdError, error_for
from ...limits import Limits
from ...proto.ringhold.v1 import auth_pb2, cluster_pb2, indexes_pb2, kv_pb2
from ...proto.ringhold.v1.queries_pb2 import DeleteByCriteriaRequest, PatchFirstRequest, PatchMatchesRequest

_WITH_PATHS = (kv_pb2.PatchRequest, kv_pb2.TransactRequest, kv_pb2.BatchRequest, PatchMatchesRequest)

LAST_FIELD_OF_FIRST_RELEASE: dict[type[Message], int] = {
    kv_pb2.GetRequest: 2,
    kv_pb2.SetRequest: 5,
    kv_pb2.DeleteRequest: 3,
    kv_pb2.GetByIndexRequest: 10,
    kv_pb2.ResolveRequest: 3,
    kv_pb2.BatchRequest: 2,
    kv_pb2.Operation: 3,
    cluster_pb2.TopologyRequest: 0,
    cluster_pb2.StatusRequest: 0,
    cluster_pb2.ExplainRequest: 1,
    cluster_pb2.ChangeRequest: 2,
    cluster_pb2.ClusterOperation: 7,
}
"""The highest field number that release 21e0793 knows, by message. It refuses other requests itself."""

HARMLESS_FIELDS = frozenset({"stored_format", "infer_types", "floats", "start_at"})
"""Without declared indexes, a node that ignores these gives the same matches, or further ones that the client drops."""

HOW_TO_UPGRADE = "upgrade all nodes, then run `ringhold cluster upgrade`"
LARGE_TRANSACTION_REFUSALS = ("a transaction has 1 to 96 comparisons", "a transaction has at most 96 writes")
EMPTY_PATCH_OF_LEVEL_2 = "a patch needs fields to merge or numbers to add"
"""What a node of version 0.2.0 says to `PatchRequest.edits`, which it does not see."""
RIGHTS_OF_LEVEL_2 = frozenset({RIGHT_NUMBERS[Right.INDEX], RIGHT_NUMBERS[Right.BACKUP]})


def is_of_first_release(topology: cluster_pb2.TopologyResponse) -> bool:
    """Release 21e0793 always names a leader, if need be by a guess. Later ones name it only together with its age."""
    return any(each.HasField("leader") and not each.HasField("leader_age_ms") for each in topology.partitions)


def refusal_for_first_release(request: Message) -> RingholdError | None:
    """Unsupported if a node of release 21e0793 would ignore a part of the request."""
    last_field = LAST_FIELD_OF_FIRST_RELEASE.get(type(request))
    if last_field is None:
        return None
    for field, value in request.ListFields():
        if field.number > last_field and field.name not in HARMLESS_FIELDS:
            release = "0.1.0 with storage format 1"
            message = f"the nodes run {release}, which does not know `{field.name}`: upgrade the cluster"
            return error_for(Reason.UNIMPLEMENTED, message)
        if field.message_type is None:
            continue
        for part in [value] if isinstance(value, Message) else value:
            if refusal := refusal_for_first_release(part):
                return refusal
    return None


def needs_later_rules(sent: indexes_pb2.IndexDefinition) -> bool:
    """Whether a valid definition is beyond a node of version 0.2.0, which would ignore its rules or misread a path."""
    try:
        IndexDefinition.parse(sent.name, sent.prefix, sent.fields, sent.unique, FIRST_RULES, sent.filter)
    except InvalidRequest:
        return True
    return sent.rules > FIRST_RULES


def require_later_rules(topology: cluster_pb2.TopologyResponse) -> None:
    """Raises Unsupported unless the cluster has a level that no node of version 0.2.0 can be part of."""
    if topology.feature_level >= LATEST_RULES_LEVEL:
        return
    details = {"needed_level": str(LATEST_RULES_LEVEL)}
    if topology.feature_level:
        details["feature_level"] = str(topology.feature_level)
    message = f"this index needs feature level {LATEST_RULES_LEVEL}: {HOW_TO_UPGRADE}"
    raise error_for(Reason.FEATURE_NOT_ENABLED, message, details)


def explained(error: RingholdError, request: Message) -> RingholdError:
    """Names the cause if an earlier release or the transport has refused the request. Returns other errors."""
    if error.reason == Reason.CROSS_PARTITION and "ringhold cluster upgrade" not in error.message:
        return error_for(error.reason, f"{error.message}; or {HOW_TO_UPGRADE}", error.details)
    if error.reason == Reason.UNIMPLEMENTED and isinstance(request, PatchFirstRequest | DeleteByCriteriaRequest):
        method = "patch_first" if isinstance(request, PatchFirstRequest) else "the delete of a query"
        return _needs_level(method, QUERY_ACTIONS_LEVEL)
    if any(each in error.message for each in LARGE_TRANSACTION_REFUSALS):
        advice = f"more need feature level {LARGE_TRANSACTIONS_LEVEL}: {HOW_TO_UPGRADE}"
        return error_for(error.reason, f"{error.message}; {advice}", error.details)
    if error.reason == Reason.MESSAGE_TOO_LARGE:
        return with_transaction_limit(error, request)
    is_unknown_method = error.reason == Reason.UNIMPLEMENTED and hasattr(request, "criteria")
    is_of_operand = error.reason == Reason.CONDITION_INVALID and "false, null or a number" in error.message
    if is_unknown_method or is_of_operand or has_refused_filter(error, request):
        part = "this operand of a comparison" if is_of_operand else "a filter"
        return _needs_level(part, FILTERS_LEVEL)
    if error.reason == Reason.QUERY_INVALID and "each field needs a selection" in error.message and ends_after(request):
        return error_for(Reason.UNIMPLEMENTED, "this node runs an earlier release, which knows no excluded start")
    if is_healing_refused(error, request):
        message = f"healing needs feature level {HEALING_LEVEL}, and a node runs an earlier release: {HOW_TO_UPGRADE}"
        return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(HEALING_LEVEL)})
    if error.reason == Reason.PATCH_INVALID and EMPTY_PATCH_OF_LEVEL_2 in error.message and edits_of(request):
        return _needs_level("this patch", EDITS_LEVEL)
    needing = refused_part(error, request) or refused_change(error, request)
    if needing is None:
        return error
    message = f"{needing} feature level {SELECTION_LEVEL}, and this node runs an earlier release: {HOW_TO_UPGRADE}"
    return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(SELECTION_LEVEL), "feature_level": "1"})


def with_transaction_limit(error: RingholdError, request: Message) -> RingholdError:
    """The transport refuses a very large transaction before a node can name the lower limit that applies to it."""
    has_writes = isinstance(request, kv_pb2.TransactRequest) or getattr(request, "own_writes", None)
    size, limit = request.ByteSize(), Limits().batch_bytes_max
    if not has_writes or size <= limit:  # then the response may have been too large, after a commit
        return error
    return too_many_bytes(Reason.MESSAGE_TOO_LARGE, size, limit, is_default=True)


def _needs_level(part: str, level: int) -> RingholdError:
    message = f"{part} needs feature level {level}, and this node runs an earlier release: {HOW_TO_UPGRADE}"
    return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(level)})


def ends_after(request: Message) -> bool:
    """Whether a selection of a query ends with a range that excludes its start."""
    query = request.query if isinstance(request, kv_pb2.DeleteMatchesRequest) else request
    if not isinstance(query, kv_pb2.GetByIndexRequest):
        return False
    selections = [query.select, *(each.select for each in query.where)]
    return any(field.HasField("range_after") for each in selections for field in each.fields[-1:])


def has_refused_filter(error: RingholdError, request: Message) -> bool:
    """An earlier release finds no match in a request with a filter (wire/filtered.py), and refuses it for that."""
    if error.reason != Reason.QUERY_INVALID:
        return False
    lacks_match = "has no value, prefix or range" in error.message or "has no prefix or range" in error.message
    if isinstance(request, kv_pb2.DeleteMatchesRequest):
        # It also does not see that all values are selected.
        is_whole = request.whole_index and selects_whole_index(request.query)
        return bool(request.query.filter) and (lacks_match or (is_whole and "or whole_index" in error.message))
    return lacks_match and bool(getattr(request, "filter", ""))


def refused_part(error: RingholdError, request: Message) -> str | None:
    """Some refusals have no reason of their own, but the messages of a release do not change."""
    match error.reason, request:
        # The client has made the checks of a newer node.
        case Reason.CONDITION_INVALID, kv_pb2.TransactRequest(when=when) if any(it.HasField("relation") for it in when):
            return "a comparison of a number or a field needs"
        case Reason.CONDITION_INVALID, _ if has_wrapped_condition(request):
            return "keep_ttl, update and the ttl of an increment need"
        case Reason.UNIMPLEMENTED | Reason.BATCH_OPERATION_EMPTY, kv_pb2.PatchRequest():
            return "a patch needs"
        case Reason.TRANSACTION_INVALID, kv_pb2.TransactRequest(then=then, otherwise=otherwise):
            has_patch = any(each.HasField("patch") for each in (*then, *otherwise))
            if has_patch and "operation of the transaction is empty" in error.message:
                return "a patch needs"
        case Reason.QUERY_INVALID, kv_pb2.GetByIndexRequest() as query:
            has_select = query.HasField("select") or any(each.HasField("select") for each in query.where)
            if has_select and "the query has no value, prefix or range" in error.message:
                return "this form of a query needs"
    return None


def is_healing_refused(error: RingholdError, request: Message) -> bool:
    if error.reason != Reason.CHANGE_INVALID or "this version does not know" not in error.message:
        return False
    operations = request.operations if isinstance(request, cluster_pb2.ChangeRequest) else ()
    return any(each.WhichOneof("kind") in HEALING_OPERATIONS for each in operations)


def refused_change(error: RingholdError, request: Message) -> str | None:
    if error.reason != Reason.CHANGE_INVALID or "this version does not know" not in error.message:
        return None
    if isinstance(request, cluster_pb2.ChangeRequest) and any(each.raise_feature_level for each in request.operations):
        return "all nodes must support"
    if isinstance(request, auth_pb2.ChangeAccessRequest) and any(map(needs_level_2, request.operations)):
        return "the limits of a role, and the permissions `index` and `backup`, need"
    return None


def patches_of(request: Message) -> list[kv_pb2.PatchRequest]:
    if isinstance(request, kv_pb2.TransactRequest):
        return [each.patch for each in (*request.then, *request.otherwise)]
    if isinstance(request, kv_pb2.BatchRequest):
        return [each.patch for each in request.operations if each.HasField("patch")]
    return [request] if isinstance(request, kv_pb2.PatchRequest) else []


def edits_of(request: Message) -> list[kv_pb2.Edits]:
    """Those of a patch, or of the patches in a transaction or a batch."""
    return [each.edits for each in patches_of(request) if each.HasField("edits")]


def warn_of_escapes(request: Message) -> None:
    """Below VALUES_LEVEL. A refusal would stop the applications whose names end in a backslash."""
    all_edits = [request.edits] if isinstance(request, PatchMatchesRequest) else edits_of(request)
    paths = [edit.path for each in all_edits for edit in each.fields]
    paths += [path for each in patches_of(request) for path in each.add]
    if isinstance(request, kv_pb2.TransactRequest):
        paths += [each.relation.field for each in request.when]
    if any(map(has_escaped_dot, paths)):
        from ..._internal.program_warnings import warn_program

        warn_program(f"below feature level {VALUES_LEVEL}, a node may end a name at an escaped dot: {HOW_TO_UPGRADE}")


def keep_edits_at(feature_level: int, request: Message) -> None:
    """Gateways do the same, but a retry must stay the same request if the level is raised meanwhile (P3)."""
    if type(request) not in _WITH_PATHS:
        return
    if feature_level:
        warn_of_escapes(request)
    for edits in edits_of(request):
        from ..._internal.documents.edits import fit_to_level  # an application without edits starts faster

        fit_to_level(edits, feature_level)


def has_wrapped_condition(request: Message) -> bool:
    if isinstance(request, kv_pb2.TransactRequest):
        operations = (*request.then, *request.otherwise)
        return any(has_wrapped_condition(each.set) or has_wrapped_condition(each.increment) for each in operations)
    return isinstance(request, kv_pb2.SetRequest | kv_pb2.IncrementRequest) and request.condition.HasField("wrapped")


def needs_level_2(operation: auth_pb2.AccessOperation) -> bool:
    has_new_right = any(each.right in RIGHTS_OF_LEVEL_2 for each in operation.put_role.grants)
    return has_new_right or operation.HasField("put_limited_role")


def _filter_holder(request: Message) -> Any:
    if isinstance(request, kv_pb2.DeleteMatchesRequest):
        request = request.query
    return getattr(request, "criteria", request)


def remove_dialects(request: Message) -> bool:
    """Makes the request what a client of version 0.4.0 sends. Returns whether that has changed it."""
    holder = _filter_holder(request)
    if "(?#" not in (text := getattr(holder, "filter", "")):
        return False
    from ..._internal.filters.python_patterns import without_dialects  # an application without filters starts faster

    holder.filter = without_dialects(text)
    return bool(holder.filter != text)


def fall_back_to_pcre(request: Message) -> None:
    """Warns and removes the dialect markers, so that a result does not depend on which node leads a partition."""
    may_have_filter = hasattr(request, "criteria") or hasattr(request, "filter") or hasattr(request, "query")
    if not may_have_filter or not remove_dialects(copy(request)):  # if the warning raises, a second call warns again
        return
    from ..._internal.filters.python_patterns import MISJUDGED_MARKER
    from ..._internal.program_warnings import warn_program

    if MISJUDGED_MARKER not in _filter_holder(request).filter:  # otherwise a collection corrects the difference
        warn_program(
            f"below feature level {PYTHON_PATTERNS_LEVEL}, this compiled pattern is read as PCRE and may select other "
            rf"records than `re` does (\w, \d, \s and \b are ASCII-only): {HOW_TO_UPGRADE}; "
            "or pass the pattern as a string in $regex to accept that"
        )
    remove_dialects(request)
