"""Lets the client work with nodes of earlier releases, or say what to upgrade where it can't.

Protobuf ignores unknown fields, so an earlier node could silently drop a part of a request. Three things prevent that:

* A new field travels in a form that earlier nodes refuse. `explained` recognizes these refusals, often by their
  messages, which never change in a release. It replaces them by an error that names the feature level needed.
* Below some feature levels, the client adapts a request before sending it (`fit_edits_to_level`, `fall_back_to_pcre`).
* The *first release* (0.1.0 with storage format 1) would drop a condition or a TTL without refusing,
  so the client refuses in its place. Its nodes never form a cluster with later ones.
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

HOW_TO_UPGRADE = "upgrade all nodes, then run `ringhold cluster upgrade`"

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
"""The highest field number that the first release knows, by message. It refuses other requests itself."""

_IGNORABLE_FIELDS = frozenset({"stored_format", "infer_types", "floats", "start_at"})
"""Without declared indexes, a node that ignores these gives the same matches, or further ones that the client drops."""

_REQUESTS_WITH_PATHS = (kv_pb2.PatchRequest, kv_pb2.TransactRequest, kv_pb2.BatchRequest, PatchMatchesRequest)
_LARGE_TRANSACTION_REFUSALS = ("a transaction has 1 to 96 comparisons", "a transaction has at most 96 writes")
_EMPTY_PATCH_REFUSAL = "a patch needs fields to merge or numbers to add"
_PERMISSIONS_OF_LEVEL_2 = frozenset({RIGHT_NUMBERS[Right.INDEX], RIGHT_NUMBERS[Right.BACKUP]})


# Explaining a node's refusal


def explained(error: RingholdError, request: Message) -> RingholdError:
    """Returns a clearer error if an earlier release or the transport has refused the request, and otherwise `error`."""
    reason = error.reason
    if reason == Reason.CROSS_PARTITION and "ringhold cluster upgrade" not in error.message:
        return error_for(reason, f"{error.message}; or {HOW_TO_UPGRADE}", error.details)
    if reason == Reason.UNIMPLEMENTED and isinstance(request, PatchFirstRequest | DeleteByCriteriaRequest):
        method = "patch_first" if isinstance(request, PatchFirstRequest) else "the delete of a query"
        return _needs_level(method, QUERY_ACTIONS_LEVEL)
    if any(each in error.message for each in _LARGE_TRANSACTION_REFUSALS):
        advice = f"more need feature level {LARGE_TRANSACTIONS_LEVEL}: {HOW_TO_UPGRADE}"
        return error_for(reason, f"{error.message}; {advice}", error.details)
    if reason == Reason.MESSAGE_TOO_LARGE:
        return _with_transaction_limit(error, request)
    if reason == Reason.CONDITION_INVALID and "false, null or a number" in error.message:
        return _needs_level("this operand of a comparison", FILTERS_LEVEL)
    if _is_filter_refused(error, request):
        return _needs_level("a filter", FILTERS_LEVEL)
    if _is_excluded_start_refused(error, request):
        return error_for(Reason.UNIMPLEMENTED, "this node runs an earlier release, which knows no excluded start")
    if _is_healing_refused(error, request):
        message = f"healing needs feature level {HEALING_LEVEL}, and a node runs an earlier release: {HOW_TO_UPGRADE}"
        return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(HEALING_LEVEL)})
    # Version 0.2.0 does not see `PatchRequest.edits`, and so takes such a patch for empty.
    if reason == Reason.PATCH_INVALID and _EMPTY_PATCH_REFUSAL in error.message and edits_of(request):
        return _needs_level("this patch", EDITS_LEVEL)
    return _explained_for_level_1(error, request)


def _explained_for_level_1(error: RingholdError, request: Message) -> RingholdError:
    """Like `explained`, for a node of feature level 1 that has refused a feature of level 2."""
    start = _refused_data_feature(error, request) or _refused_cluster_change(error, request)
    if start is None:
        return error
    message = f"{start} feature level {SELECTION_LEVEL}, and this node runs an earlier release: {HOW_TO_UPGRADE}"
    return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(SELECTION_LEVEL), "feature_level": "1"})


def _needs_level(feature: str, level: int) -> RingholdError:
    message = f"{feature} needs feature level {level}, and this node runs an earlier release: {HOW_TO_UPGRADE}"
    return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(level)})


def below_level(feature: str, level: int) -> RingholdError:
    """The client's own refusal of a request that the cluster would misread."""
    message = f"{feature} needs feature level {level}: {HOW_TO_UPGRADE}"
    return error_for(Reason.FEATURE_NOT_ENABLED, message, {"needed_level": str(level)})


def _with_transaction_limit(error: RingholdError, request: Message) -> RingholdError:
    """Names the size limit of transactions, because the transport refuses a very large one before a node can."""
    has_writes = isinstance(request, kv_pb2.TransactRequest) or getattr(request, "own_writes", None)
    size, limit = request.ByteSize(), Limits().batch_bytes_max
    if not has_writes or size <= limit:  # then the response may have been too large, after a commit
        return error
    return too_many_bytes(Reason.MESSAGE_TOO_LARGE, size, limit, is_default=True)


def _is_filter_refused(error: RingholdError, request: Message) -> bool:
    """Whether the node lacks the methods with filters, or misses the selection that a filter hides (filtered.py)."""
    if error.reason == Reason.UNIMPLEMENTED:
        return hasattr(request, "criteria")
    if error.reason != Reason.QUERY_INVALID:
        return False
    misses_selection = "has no value, prefix or range" in error.message or "has no prefix or range" in error.message
    if not isinstance(request, kv_pb2.DeleteMatchesRequest):
        return misses_selection and bool(getattr(request, "filter", ""))
    is_whole_index = request.whole_index and selects_whole_index(request.query)
    misses_whole_index = is_whole_index and "or whole_index" in error.message
    return bool(request.query.filter) and (misses_selection or misses_whole_index)


def _is_excluded_start_refused(error: RingholdError, request: Message) -> bool:
    """Whether the node does not know a range that excludes its start, in the last field of a selection."""
    if error.reason != Reason.QUERY_INVALID or "each field needs a selection" not in error.message:
        return False
    query = request.query if isinstance(request, kv_pb2.DeleteMatchesRequest) else request
    if not isinstance(query, kv_pb2.GetByIndexRequest):
        return False
    selections = [query.select, *(each.select for each in query.where)]
    return any(field.HasField("range_after") for each in selections for field in each.fields[-1:])


def _is_healing_refused(error: RingholdError, request: Message) -> bool:
    if not _is_unknown_change(error) or not isinstance(request, cluster_pb2.ChangeRequest):
        return False
    return any(each.WhichOneof("kind") in HEALING_OPERATIONS for each in request.operations)


def _is_unknown_change(error: RingholdError) -> bool:
    return error.reason == Reason.CHANGE_INVALID and "this version does not know" in error.message


def _refused_data_feature(error: RingholdError, request: Message) -> str | None:
    """The start of the message that names a refused level-2 feature of a read or write. None for other errors."""
    match error.reason, request:
        # The client has already validated the conditions, so only an earlier node finds them invalid.
        case Reason.CONDITION_INVALID, kv_pb2.TransactRequest(when=when) if any(it.HasField("relation") for it in when):
            return "a comparison of a number or a field needs"
        case Reason.CONDITION_INVALID, _ if _has_wrapped_condition(request):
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


def _refused_cluster_change(error: RingholdError, request: Message) -> str | None:
    """The start of the message that names a refused level-2 change of the cluster. None for other errors."""
    if not _is_unknown_change(error):
        return None
    if isinstance(request, cluster_pb2.ChangeRequest) and any(each.raise_feature_level for each in request.operations):
        return "all nodes must support"
    if isinstance(request, auth_pb2.ChangeAccessRequest) and any(map(_is_role_of_level_2, request.operations)):
        return "the limits of a role, and the permissions `index` and `backup`, need"
    return None


def _has_wrapped_condition(request: Message) -> bool:
    """Whether a write has its condition in `wrapped`, the form by which it makes nodes of level 1 refuse it."""
    if isinstance(request, kv_pb2.TransactRequest):
        operations = (*request.then, *request.otherwise)
        return any(_has_wrapped_condition(each.set) or _has_wrapped_condition(each.increment) for each in operations)
    return isinstance(request, kv_pb2.SetRequest | kv_pb2.IncrementRequest) and request.condition.HasField("wrapped")


def _is_role_of_level_2(operation: auth_pb2.AccessOperation) -> bool:
    has_new_permission = any(each.right in _PERMISSIONS_OF_LEVEL_2 for each in operation.put_role.grants)
    return has_new_permission or operation.HasField("put_limited_role")


# Adapting edits below VALUES_LEVEL


def fit_edits_to_level(feature_level: int, request: Message) -> None:
    """Rewrites the edits of a request, in place, to the form of the cluster's feature level.

    Gateways do the same, but a retry must stay the same request if the level is raised meanwhile (P3).
    """
    if type(request) not in _REQUESTS_WITH_PATHS:
        return
    if feature_level:
        _refuse_escaped_dots(request)
    for edits in edits_of(request):
        from ..._internal.documents.edits import fit_to_level  # an application without edits starts faster

        fit_to_level(edits, feature_level)


def _refuse_escaped_dots(request: Message) -> None:
    """Earlier nodes would split a path at an escaped dot, and change another field."""
    all_edits = [request.edits] if isinstance(request, PatchMatchesRequest) else edits_of(request)
    paths = [edit.path for each in all_edits for edit in each.fields]
    paths += [path for each in _patches_of(request) for path in each.add]
    if isinstance(request, kv_pb2.TransactRequest):
        paths += [each.relation.field for each in request.when]
    if any(map(has_escaped_dot, paths)):
        raise below_level("a path with an escaped dot", VALUES_LEVEL)


def edits_of(request: Message) -> list[kv_pb2.Edits]:
    """The edits of a patch, or of all patches in a transaction or a batch."""
    return [each.edits for each in _patches_of(request) if each.HasField("edits")]


def _patches_of(request: Message) -> list[kv_pb2.PatchRequest]:
    if isinstance(request, kv_pb2.TransactRequest):
        return [each.patch for each in (*request.then, *request.otherwise)]
    if isinstance(request, kv_pb2.BatchRequest):
        return [each.patch for each in request.operations if each.HasField("patch")]
    return [request] if isinstance(request, kv_pb2.PatchRequest) else []


# Adapting compiled patterns below PYTHON_PATTERNS_LEVEL, where nodes of version 0.4.0 read every pattern as PCRE


def fall_back_to_pcre(request: Message) -> None:
    """Refuses a compiled pattern that PCRE may read differently, unless a collection corrects the difference."""
    may_have_filter = hasattr(request, "criteria") or hasattr(request, "filter") or hasattr(request, "query")
    if not may_have_filter or not remove_dialects(copy(request)):  # a second call must be refused, too
        return
    from ..._internal.filters.python_patterns import MISJUDGED_MARKER

    if MISJUDGED_MARKER not in _filter_holder(request).filter:
        raise below_level("a compiled pattern, unlike a string in $regex,", PYTHON_PATTERNS_LEVEL)
    remove_dialects(request)


def remove_dialects(request: Message) -> bool:
    """Removes the markers of Python patterns from a request's filter, in place. Returns whether there were any."""
    holder = _filter_holder(request)
    if "(?#" not in (text := getattr(holder, "filter", "")):
        return False
    from ..._internal.filters.python_patterns import without_dialects  # an application without filters starts faster

    holder.filter = without_dialects(text)
    return bool(holder.filter != text)


def _filter_holder(request: Message) -> Any:
    if isinstance(request, kv_pb2.DeleteMatchesRequest):
        request = request.query
    return getattr(request, "criteria", request)


# Refusing what a node would silently ignore


def is_of_first_release(topology: cluster_pb2.TopologyResponse) -> bool:
    """Whether a topology comes from the first release, the only one that names a leader without its age."""
    return any(each.HasField("leader") and not each.HasField("leader_age_ms") for each in topology.partitions)


def refusal_for_first_release(request: Message) -> RingholdError | None:
    """Returns an Unsupported error if the first release would ignore a part of the request, and otherwise None."""
    last_field = LAST_FIELD_OF_FIRST_RELEASE.get(type(request))
    if last_field is None:
        return None
    for field, value in request.ListFields():
        if field.number > last_field and field.name not in _IGNORABLE_FIELDS:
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
    """Whether version 0.2.0 would ignore the rules of a valid index definition, or misread one of its paths."""
    try:
        IndexDefinition.parse(sent.name, sent.prefix, sent.fields, sent.unique, FIRST_RULES, sent.filter)
    except InvalidRequest:
        return True
    return sent.rules > FIRST_RULES


def require_later_rules(topology: cluster_pb2.TopologyResponse) -> None:
    """Raises Unsupported unless the cluster's feature level rules out nodes of version 0.2.0."""
    if topology.feature_level >= LATEST_RULES_LEVEL:
        return
    details = {"needed_level": str(LATEST_RULES_LEVEL)}
    if topology.feature_level:
        details["feature_level"] = str(topology.feature_level)
    message = f"this index needs feature level {LATEST_RULES_LEVEL}: {HOW_TO_UPGRADE}"
    raise error_for(Reason.FEATURE_NOT_ENABLED, message, details)
