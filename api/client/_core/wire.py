"""Converts the arguments of queries, watches and changes to protobuf requests, and all responses to results."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from google.protobuf.message import Message

from ringhold.core.language.arguments import (
    Text,
    check_anchor,
    check_bool,
    check_index_name,
    check_int,
    check_request_id,
    check_seconds,
    check_str,
    selector,
    to_bytes,
    wrong_type,
)
from ringhold.core.language.indexes.index_values import (
    CompoundValue,
    IndexValue,
    UntypedText,
    encode_index_value,
    large_floats,
)
from ringhold.core.language.indexes.selections import require_select
from ringhold.core.language.keys import key_after
from ringhold.core.language.values.paths import why_excluding
from ringhold.core.wire.changes import (
    check_added_nodes,
    check_change,
    check_heal_after,
    check_history_bytes,
    check_history_s,
    check_host,
    check_node_name,
    check_replication_factor,
)
from ringhold.core.wire.status import from_operation_error
from ringhold.core.wire.transactions import too_many_bytes
from ringhold.core.wire.whole_cluster import selects_all_keys, whole_cluster_refusal
from ringhold.ring.hashing import PARTITIONS_MAX

from ...errors import InDoubt, InvalidRequest, Reason, RingholdError, Unsupported, error_for
from ...limits import Limits
from ...proto.ringhold.v1 import cluster_pb2, kv_pb2
from ..operations import (
    Filter,
    MatchOptions,
    index_request,
    select,
)
from ..results import (
    Change,
    ChangeKind,
    ClusterTopology,
    Explanation,
    Match,
    MutationResult,
    Partition,
    Record,
    RequestOutcome,
    Resolution,
    TransactionResult,
    WithPrevious,
    result_of,
)
from .cluster_operations import (
    AddNodes,
    ClusterOperation,
    NodeOperation,
    RaiseFeatureLevel,
    SetHealAfter,
    SetHistory,
    SetMaintenance,
    SetReplicationFactor,
)

PageRequest: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest
PageResponse: TypeAlias = kv_pb2.GetByIndexResponse | kv_pb2.ScanResponse

CHANGE_KINDS: Mapping[int, ChangeKind] = {
    kv_pb2.ChangeKind.Value(f"CHANGE_KIND_{each.name}"): each for each in ChangeKind
}
OUTCOMES: Mapping[int, RequestOutcome] = {
    kv_pb2.REQUEST_OUTCOME_APPLIED: RequestOutcome.APPLIED,
    kv_pb2.REQUEST_OUTCOME_ABORTED: RequestOutcome.ABORTED,
    kv_pb2.REQUEST_OUTCOME_UNKNOWN: RequestOutcome.UNKNOWN,
}


def transaction_result_of(request: kv_pb2.TransactRequest, answer: kv_pb2.TransactResponse) -> TransactionResult:
    results: list[Record | int | None] = []
    for operation, result in zip(request.then if answer.succeeded else request.otherwise, answer.results, strict=True):
        if operation.HasField("get"):
            results.append(record_of(operation.get.key, result.get) if result.HasField("get") else None)
        else:
            results.append(version_or_number(getattr(result, str(operation.WhichOneof("kind")))))
    return TransactionResult(answer.succeeded, tuple(results))


def version_or_number(response: Any) -> int:
    """What a mutation returns: the new number of an Increment, the version of all others."""
    result: int = response.number if isinstance(response, kv_pb2.IncrementResponse) else response.version
    return result


def with_previous(response: kv_pb2.SetResponse | kv_pb2.DeleteResponse | kv_pb2.IncrementResponse) -> WithPrevious:
    return WithPrevious(version_or_number(response), optional_record(response.previous))


def patched_record(response: kv_pb2.PatchResponse) -> Record:
    return found_record(response.record, False, 0)


def first_record(response: Any) -> tuple[Record | None, list[str]]:
    record = found_record(response.record, False, 0) if response.HasField("record") else None
    return record, response.warnings[:]


def resolve_request(
    error: InDoubt | None, request_id: bytes | None, anchor: int | None, key: Text | None
) -> kv_pb2.ResolveRequest:
    """Builds a Resolve request from an InDoubt, whose fields the arguments override. Raises InvalidRequest."""
    if not isinstance(error, InDoubt | None):
        raise wrong_type("error", "an InDoubt", error)
    request = kv_pb2.ResolveRequest(
        request_id=check_request_id(request_id) or (error.request_id if error else b""),
        anchor=check_anchor(anchor) or (error.anchor if error else 0),
        key=(b"" if key is None else to_bytes("key", key)) or (error.key if error else b""),
    )
    for part, reason in (
        (request.request_id, Reason.REQUEST_ID_EMPTY),
        (request.anchor, Reason.ANCHOR_INVALID),
        (request.key, Reason.KEY_EMPTY),
    ):
        if not part:
            raise InvalidRequest(reason, "the request_id, the anchor or the key of the mutation is missing")
    return request


def change_request(operations: Iterable[ClusterOperation], dry_run: bool) -> cluster_pb2.ChangeRequest:
    """Builds the request of `Admin.change`. Raises InvalidRequest for invalid or contradictory operations."""
    request = cluster_pb2.ChangeRequest(
        operations=[message for each in operations for message in operations_of(each)],
        dry_run=check_bool("dry_run", dry_run),
    )
    check_change(request)
    return request


def operations_of(operation: ClusterOperation) -> list[cluster_pb2.ClusterOperation]:
    if not isinstance(operation, SetHistory):
        return [operation_of(operation)]
    messages = []
    if operation.duration is not None:
        check_history_s(seconds := check_seconds("duration", operation.duration))
        messages.append(cluster_pb2.ClusterOperation(history_s=int(seconds)))
    if operation.bytes_max is not None:
        check_history_bytes(check_int("bytes_max", operation.bytes_max))
        messages.append(cluster_pb2.ClusterOperation(history_bytes=operation.bytes_max))
    if not messages:
        raise InvalidRequest(Reason.CHANGE_INVALID, "give the duration of the history, its bytes_max, or both")
    return messages


def operation_of(operation: ClusterOperation) -> cluster_pb2.ClusterOperation:
    match operation:
        case NodeOperation(name):
            check_node_name(check_str("the name of a node", name))
            message = cluster_pb2.ClusterOperation()
            setattr(message, operation.kind, name)
            return message
        case SetReplicationFactor(number):
            check_replication_factor(check_int("replication_factor", number))
            return cluster_pb2.ClusterOperation(replication_factor=number)
        case AddNodes(number):
            check_added_nodes(check_int("the number of nodes to add", number))
            return cluster_pb2.ClusterOperation(add_nodes=number)
        case RaiseFeatureLevel():
            return cluster_pb2.ClusterOperation(raise_feature_level=True)
        case SetHealAfter(None):
            return cluster_pb2.ClusterOperation(heal_after_s=0)
        case SetHealAfter(duration) if duration is not None:
            seconds = check_seconds("duration", duration)
            check_heal_after(seconds)
            return cluster_pb2.ClusterOperation(heal_after_s=int(seconds))
        case SetMaintenance():
            return cluster_pb2.ClusterOperation(maintenance=maintenance_of(operation))
        case _:
            raise TypeError(f"a change takes operations such as CordonNode, not {type(operation).__name__}")


def maintenance_of(operation: SetMaintenance) -> cluster_pb2.Maintenance:
    is_on = check_bool("on", operation.on)
    if operation.node is not None:
        check_node_name(check_str("the name of a node", operation.node))
    if operation.host is not None:
        check_host(check_str("host", operation.host))
    if (operation.node is None) == (operation.host is None):
        raise InvalidRequest(Reason.CHANGE_INVALID, "maintenance mode needs either the name of a node or a host")
    return cluster_pb2.Maintenance(node=operation.node, host=operation.host, on=is_on)


def error_in(result: kv_pb2.OperationResult | kv_pb2.MutationResult) -> RingholdError:
    """The error of an operation whose result does not have the kind of the operation."""
    if result.HasField("error"):
        return from_operation_error(result.error)
    return error_for(Reason.UNKNOWN, "a batch response has the result of another operation")


def with_fields(query: kv_pb2.GetByIndexRequest, paths: Iterable[str] | None) -> kv_pb2.GetByIndexRequest:
    if paths is not None:
        if isinstance(paths, str | bytes) or not isinstance(paths, Iterable):
            raise wrong_type("fields", 'a list like ["name", "address.city"]', paths)
        if isinstance(paths, Mapping):
            paths = included_fields(paths)
        query.fields.extend([check_str("a path in fields", path) for path in paths])
        for path in query.fields:
            if problem := why_excluding(path):
                raise InvalidRequest(Reason.QUERY_INVALID, problem)
        if not query.fields:
            raise InvalidRequest(Reason.QUERY_INVALID, "fields is empty: with_records=False returns only the keys")
        require_select(query)
    return query


def included_fields(projection: Mapping[str, object]) -> list[str]:
    """Reads MongoDB's {"name": 1, "_id": 0}. It can leave out only `_id`, which is never returned unasked."""
    for path, choice in projection.items():
        if choice != 1 and not (choice == 0 and path == "_id" and len(projection) > 1):
            problem = "cannot exclude a field" if choice == 0 else f"cannot compute a field from {choice!r:.40}"
            message = f'fields {problem}, as for {path!r:.100}: list the ones you need, as in ["name", "address.city"]'
            raise InvalidRequest(Reason.QUERY_INVALID, message)
    return [path for path, choice in projection.items() if choice]


class CheckedFilter(str):
    """The text of a filter whose names and types a model has checked. The nodes take it `as_written`."""

    __slots__ = ()


class CheckedTuple(tuple[Any, ...]):
    """Index fields or index values that a model has checked, so that an empty result is no reason to doubt them."""

    __slots__ = ()


def with_filter[Filtered: (kv_pb2.GetByIndexRequest, kv_pb2.ScanRequest, kv_pb2.DeleteRangeRequest)](
    request: Filtered, given: Filter | None
) -> Filtered:
    """Adds a filter to a request whose match is complete. Raises InvalidRequest, as the node would."""
    if given is not None:
        from ringhold.core.language.filters.parsing import (  # imported late, for a faster start
            filter_text,
            parse_filter,
        )
        from ringhold.core.wire.filtered import set_filter

        if not (parsed := parse_filter(filter_text(given))).is_empty:
            set_filter(request, parsed.text)
            request.as_written = isinstance(given, CheckedFilter)
    return request


def options_request(name: str, value: object, options: MatchOptions) -> kv_pb2.GetByIndexRequest:
    """The query of a method that takes `MatchOptions`."""
    if unknown := options.keys() - MatchOptions.__optional_keys__:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    bounds = options.get("prefix"), options.get("start"), options.get("end")
    query = index_request(
        name, selector("value", value, *bounds), *bounds, options.get("where"), options.get("hash_tag")
    )
    require_select(query)
    return with_filter(query, options.get("filter"))


def start_of(start: Text | None, after: Text | None) -> Text | None:
    """The first key of a range that begins at `start`, or `after` a key."""
    if after is None:
        return start
    if start is not None:
        raise InvalidRequest(Reason.QUERY_INVALID, "a scan takes only one of: start=; after=")
    return key_after(to_bytes("after", after))


def delete_range_request(
    prefix: Text | None, start: Text | None, end: Text | None, dry_run: bool
) -> kv_pb2.DeleteRangeRequest:
    """Builds the request of `delete_range`. It needs a selection, so that no forgotten argument deletes everything."""
    request = kv_pb2.DeleteRangeRequest(dry_run=check_bool("dry_run", dry_run))
    if (prefix is None) == (start is None and end is None):
        raise InvalidRequest(Reason.QUERY_INVALID, "delete_range takes either prefix=, or start= and end=")
    select(request, prefix, start, end)
    return request


def cluster_delete_request(
    prefix: Text | None, start: Text | None, end: Text | None, *, whole_cluster: bool, dry_run: bool
) -> kv_pb2.DeleteRangeRequest:
    """Like `delete_range_request` for whole keys, where an empty prefix is often a variable that was not set."""
    if check_bool("whole_cluster", whole_cluster) and (prefix, start, end) == (None, None, None):
        prefix = b""
    request = delete_range_request(prefix, start, end, dry_run)
    if selects_all_keys(request) and not whole_cluster:
        raise whole_cluster_refusal("call the client's delete_range(whole_cluster=True)")
    if whole_cluster and not selects_all_keys(request):
        raise InvalidRequest(Reason.QUERY_INVALID, "delete_range takes either whole_cluster=True, or a prefix or range")
    request.whole_cluster = whole_cluster
    return request


def watch_request(
    key: Text | None, prefix: Text | None, index: tuple[str, IndexValue | CompoundValue] | None, with_previous: bool
) -> kv_pb2.WatchRequest:
    """Builds the request of a watch. Without a key, a prefix or an index entry, it selects all records."""
    if (key, prefix, index).count(None) < 2:
        raise InvalidRequest(Reason.QUERY_INVALID, "a watch takes only one of: a key; prefix=; index=")
    request = kv_pb2.WatchRequest(with_previous=check_bool("with_previous", with_previous))
    if key is not None:
        request.key = to_bytes("key", key)
    elif index is None:
        request.prefix = b"" if prefix is None else to_bytes("prefix", prefix)
    elif isinstance(index, tuple) and len(index) == 2:
        request.index.name, request.index.value = check_index_name(index[0]), encode_index_value(index[1], "index")
        fields = index[1] if isinstance(index[1], tuple) else (index[1],)
        request.infer_types = any(isinstance(each, UntypedText) for each in fields)
        request.floats.extend(large_floats(fields))
    else:
        raise wrong_type("index", 'a pair like ("city", "Paris")', index)
    return request


def change_of(change: kv_pb2.Change) -> Change:
    """Converts a change of a watch. Raises Unsupported if this version does not know its kind."""
    if change.kind not in CHANGE_KINDS:
        raise Unsupported(Reason.UNIMPLEMENTED, f"this client does not know changes of kind {change.kind}")
    record, previous = optional_record(change.record), optional_record(change.previous)
    kind = CHANGE_KINDS[change.kind]
    return Change(kind, change.key, change.partition, change.version, record, previous, change.age_ms / 1000)


def optional_record(field: kv_pb2.Record) -> Record | None:
    return found_record(field, False, 0) if field.version else None  # an unset record has version 0


def scan_request(
    prefix: Text | None, start: Text | None, end: Text | None, segment: tuple[int, int] | None = None
) -> kv_pb2.ScanRequest:
    """Creates a scan of the keys with a prefix, or with start <= key < end. Without these, of all keys."""
    if prefix is not None and (start is not None or end is not None):
        raise InvalidRequest(Reason.QUERY_INVALID, "a scan takes only one of: prefix=; start= and end=")
    scan = kv_pb2.ScanRequest()
    select(scan, prefix, start, end)
    if segment is None:
        return scan
    if not isinstance(segment, tuple) or len(segment) != 2:
        raise wrong_type("segment", "a pair of a number and a total, like (0, 4)", segment)
    number, total = check_int("the number of a segment", segment[0]), check_int("the total of segments", segment[1])
    if not 0 <= number < total <= PARTITIONS_MAX:
        raise InvalidRequest(Reason.QUERY_INVALID, f"there is no segment {number} of {total}: they are numbered from 0")
    scan.segment.number, scan.segment.total = number, total
    return scan


def indexes_of(
    entries: Iterable[kv_pb2.IndexEntry] | Iterable[cluster_pb2.ExplainedEntry],
) -> dict[str, list[bytes]]:
    found: dict[str, list[bytes]] = {}
    for entry in entries:
        found.setdefault(entry.name, []).append(entry.value)
    return found


def record_of(key: bytes, answer: kv_pb2.GetResponse) -> Record:
    header, entries = answer.header, answer.indexes
    stale, behind_ms = (True, behind_ms_of(header)) if header.stale else (False, 0)
    indexes, ttl_s = indexes_of(entries) if entries else {}, answer.ttl_ms / 1000 or None
    return Record(key, answer.value, answer.version, answer.create_version, indexes, stale, behind_ms, ttl_s)


def resolution_of(answer: kv_pb2.ResolveResponse) -> Resolution:
    """Converts the response to Resolve. Raises Unsupported if this version does not know the outcome."""
    if answer.outcome not in OUTCOMES:
        raise Unsupported(Reason.UNIMPLEMENTED, f"this client does not know the outcome {answer.outcome}")
    results = tuple(
        MutationResult(each.version, each.existed, each.number, error_in(each) if each.HasField("error") else None)
        for each in answer.results
    )
    # A node of 0.12.0 sets `succeeded` also for a transaction that one of its operations has undone.
    succeeded = answer.succeeded and not any(each.error for each in results) if answer.HasField("succeeded") else None
    return Resolution(OUTCOMES[answer.outcome], results, succeeded)


def items_of(query: PageRequest, page: Any) -> list[Any]:
    """The keys, records or matches of a page. Raises Unsupported if the node has left out a requested record."""
    stale, behind_ms = page.stale, behind_ms_of(page)
    if isinstance(query, kv_pb2.ScanRequest):
        if query.keys_only:
            return [record.key for record in page.records]
        return [found_record(record, stale, behind_ms) for record in page.records]
    if not query.with_records:
        return [Match(match.key, match.index_value, None, stale, behind_ms) for match in page.matches]
    matches = []
    for match in page.matches:
        if not match.HasField("record"):
            raise Unsupported(Reason.UNIMPLEMENTED, "the node returned a match without the requested record")
        record = found_record(match.record, stale, behind_ms)
        matches.append(Match(match.key, match.index_value, record, stale, behind_ms))
    return matches


def found_record(found: kv_pb2.Record, stale: bool, behind_ms: int | None) -> Record:
    indexes, ttl_s = indexes_of(found.indexes), found.ttl_ms / 1000 or None
    return Record(found.key, found.value, found.version, found.create_version, indexes, stale, behind_ms, ttl_s)


def behind_ms_of(answer: kv_pb2.Header | PageResponse) -> int | None:
    """Returns 0 if the answer is not stale, and None if the staleness is unknown."""
    if not answer.stale:
        return 0
    return answer.behind_ms if answer.HasField("behind_ms") else None


def topology_of(answer: cluster_pb2.TopologyResponse) -> ClusterTopology:
    nodes = [node.name for node in answer.nodes]
    partitions = tuple(
        Partition(
            number=number,
            replicas=tuple(nodes[at] for at in partition.replicas),
            leader=nodes[partition.leader] if partition.HasField("leader") else None,
            log_time_ms=partition.log_time_ms,
            term=partition.term,
            leader_age_ms=partition.leader_age_ms if partition.HasField("leader_age_ms") else None,
        )
        for number, partition in enumerate(answer.partitions)
    )
    return result_of(ClusterTopology, answer, partitions=partitions)


def explanation_of(key: bytes, answer: cluster_pb2.ExplainResponse) -> Explanation:
    return result_of(Explanation, answer, key=key, leader=answer.leader or None, indexes=indexes_of(answer.indexes))


def missing_partitions_of(page: Message) -> Sequence[int]:
    """The partitions that a partial page lacks. `getattr` with a default would be slow, because protobuf raises."""
    return page.missing_partitions if isinstance(page, (kv_pb2.GetByIndexResponse, kv_pb2.ScanResponse)) else ()


def copy_message[AnyMessage: Message](message: AnyMessage) -> AnyMessage:
    """Copies a message faster than `copy.copy`, which serializes and parses it."""
    copied = type(message)()
    copied.CopyFrom(message)
    return copied


def with_transaction_limit(error: RingholdError, request: Message) -> RingholdError:
    """Names the size limit of transactions, because the transport refuses a very large one before a node can."""
    if error.reason != Reason.MESSAGE_TOO_LARGE:
        return error
    has_writes = isinstance(request, kv_pb2.TransactRequest) or getattr(request, "own_writes", None)
    size, limit = request.ByteSize(), Limits().batch_bytes_max
    if not has_writes or size <= limit:  # then the response may have been too large, after a commit
        return error
    return too_many_bytes(Reason.MESSAGE_TOO_LARGE, size, limit, is_default=True)
