"""Converts the arguments of client methods to protobuf requests, and responses to results."""

from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import Any, TypeAlias, TypeVar

from google.protobuf.message import Message

from ....ring.hashing import PARTITIONS_MAX
from ...arguments import (
    Duration,
    Text,
    check_anchor,
    check_bool,
    check_index_name,
    check_int,
    check_request_id,
    check_str,
    to_bytes,
    to_ttl_ms,
    wrong_type,
)
from ...changes import check_added_nodes, check_change, check_node_name, check_replication_factor
from ...errors import InDoubt, InvalidRequest, Reason, RingholdError, Unsupported, error_for
from ...index_values import INDEX_VALUE, INDEX_VALUE_TYPES, IndexValue, encode_index_range, encode_index_value
from ...proto.ringhold.v1 import cluster_pb2, kv_pb2
from ...status import from_operation_error
from ..operations import (
    Between,
    Compare,
    Conditional,
    Consistency,
    Delete,
    Get,
    Increment,
    Indexes,
    IndexSelection,
    Operation,
    Set,
    StartsWith,
    Touch,
    Where,
    condition_of,
)
from ..results import (
    Change,
    ChangeKind,
    ClusterTopology,
    Explanation,
    HealthProblem,
    Match,
    Move,
    MutationResult,
    Node,
    NodeLoad,
    NodeStatus,
    OutcomeTables,
    Partition,
    PlannedMove,
    Record,
    RequestOutcome,
    Resolution,
    TransactionResult,
    UnhealthyReplica,
    UnreachableNode,
    WithPrevious,
)
from .cluster_operations import AddNodes, ClusterOperation, NodeOperation, RaiseFeatureLevel, SetReplicationFactor

Result = TypeVar("Result")

MutationRequest: TypeAlias = kv_pb2.SetRequest | kv_pb2.DeleteRequest | kv_pb2.IncrementRequest | kv_pb2.TouchRequest
MutationResponse: TypeAlias = (
    kv_pb2.SetResponse | kv_pb2.DeleteResponse | kv_pb2.IncrementResponse | kv_pb2.TouchResponse
)
OperationRequest: TypeAlias = kv_pb2.GetRequest | MutationRequest

PageRequest: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest
PageResponse: TypeAlias = kv_pb2.GetByIndexResponse | kv_pb2.ScanResponse

OPERATION_KINDS: Mapping[type[Message], str] = {
    kv_pb2.GetRequest: "get",
    kv_pb2.SetRequest: "set",
    kv_pb2.DeleteRequest: "delete",
    kv_pb2.IncrementRequest: "increment",
    kv_pb2.TouchRequest: "touch",
}
"""The field names of the requests in `Operation`, and of their responses in `OperationResult`."""

NUMBER_MIN, NUMBER_MAX = -(2**63), 2**63 - 1
"""The numbers that a record can count."""

VERSION_MAX = 2**64 - 1

CONSISTENCIES: Mapping[str, kv_pb2.Consistency] = {
    "linearizable": kv_pb2.CONSISTENCY_UNSPECIFIED,
    "stale": kv_pb2.CONSISTENCY_STALE,
}
CHANGE_KINDS: Mapping[int, ChangeKind] = {
    kv_pb2.ChangeKind.Value(f"CHANGE_KIND_{each.name}"): each for each in ChangeKind
}
OUTCOMES: Mapping[int, RequestOutcome] = {
    kv_pb2.REQUEST_OUTCOME_APPLIED: RequestOutcome.APPLIED,
    kv_pb2.REQUEST_OUTCOME_ABORTED: RequestOutcome.ABORTED,
    kv_pb2.REQUEST_OUTCOME_UNKNOWN: RequestOutcome.UNKNOWN,
}


def fill_set(
    request: kv_pb2.SetRequest, key: Text, value: Text, indexes: Indexes | None, ttl: Duration | None, keep_ttl: bool
) -> None:
    """Sets the fields of an empty request in place, which costs less than creating nested messages."""
    request.key = to_bytes("key", key)
    request.value = to_bytes("value", value)
    if ttl is not None:
        request.ttl_ms = to_ttl_ms(ttl)
    if keep_ttl is not False:
        request.keep_ttl = check_bool("keep_ttl", keep_ttl)
        request.condition.wrapped.SetInParent()
    if indexes is None:
        return
    if type(indexes) is not dict and not isinstance(indexes, Mapping):  # the second test is slow
        raise wrong_type("indexes", 'a mapping like {"city": "Paris"}', indexes)
    for name, values in indexes.items():
        for each in values if type(values) is list else index_values(name, values):
            entry = request.indexes.add()
            entry.name = check_index_name(name)
            if isinstance(each, bytes):  # the most frequent types first
                entry.value = each
            elif isinstance(each, str):
                entry.value = to_bytes(f"indexes[{name!r}]", each)
            else:
                entry.value = encode_index_value(each, f"indexes[{name!r}]")


def index_values(name: str, values: IndexValue | Iterable[IndexValue]) -> Iterable[IndexValue]:
    """Returns the values of an index, given one value or several."""
    if isinstance(values, INDEX_VALUE):
        return (values,)
    if isinstance(values, Mapping | bytearray | memoryview) or not isinstance(values, Iterable):
        raise wrong_type(f"indexes[{name!r}]", f"{INDEX_VALUE_TYPES}, or a list of them", values)
    return values


def set_request(
    key: Text, value: Text, indexes: Indexes | None, ttl: Duration | None = None, keep_ttl: bool = False
) -> kv_pb2.SetRequest:
    request = kv_pb2.SetRequest()
    fill_set(request, key, value, indexes, ttl, keep_ttl)
    return request


def fill_increment(request: kv_pb2.IncrementRequest, key: Text, by: int, ttl: Duration | None) -> None:
    """As `fill_set`. Raises InvalidRequest if `by` is not a number of 64 bits."""
    request.key = to_bytes("key", key)
    if not NUMBER_MIN <= check_int("by", by) <= NUMBER_MAX:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"by is {by}, it must fit into 64 bits")
    request.delta = by
    if ttl is not None:
        request.ttl_ms = to_ttl_ms(ttl)
        request.condition.wrapped.SetInParent()


def increment_request(key: Text, by: int, ttl: Duration | None = None) -> kv_pb2.IncrementRequest:
    request = kv_pb2.IncrementRequest()
    fill_increment(request, key, by, ttl)
    return request


def touch_request(key: Text, ttl: Duration | None) -> kv_pb2.TouchRequest:
    return kv_pb2.TouchRequest(key=to_bytes("key", key), ttl_ms=0 if ttl is None else to_ttl_ms(ttl))


def comparison_of(compare: Compare) -> kv_pb2.Comparison:
    """Raises InvalidRequest unless it expects exactly one thing."""
    if not isinstance(compare, Compare):
        raise wrong_type("a comparison", "a Compare", compare)
    exists = None if compare.exists is None else check_bool("exists", compare.exists)
    if (exists, compare.version, compare.value).count(None) != 2:
        raise InvalidRequest(Reason.CONDITION_INVALID, "Compare takes exactly one of exists, version and value")
    comparison = kv_pb2.Comparison(key=to_bytes("key", compare.key))
    if compare.value is not None:
        comparison.value = to_bytes("value", compare.value)
    else:
        add_condition(comparison, condition_of(exists is False, exists is True, compare.version))
    return comparison


def branch_of(operations: Iterable[Operation]) -> Iterable[kv_pb2.Operation]:
    """The operations of one branch of a transaction."""
    batch = kv_pb2.BatchRequest()
    for operation in operations:
        add_operation(batch, operation)
    return batch.operations


def transaction_result_of(request: kv_pb2.TransactRequest, answer: kv_pb2.TransactResponse) -> TransactionResult:
    results: list[Record | int | None] = []
    for operation, result in zip(request.then if answer.succeeded else request.otherwise, answer.results, strict=True):
        if operation.HasField("get"):
            results.append(record_of(operation.get.key, result.get) if result.HasField("get") else None)
        else:
            results.append(version_or_number(getattr(result, str(operation.WhichOneof("kind")))))
    return TransactionResult(answer.succeeded, tuple(results))


def add_condition(request: MutationRequest | kv_pb2.Comparison, condition: Conditional) -> None:
    """Raises InvalidRequest unless exactly one condition is given, or if its version is not one."""
    version = condition.if_version
    is_absent = check_bool("if_absent", condition.if_absent)
    is_present = check_bool("if_present", condition.if_present)
    if is_absent + is_present + (version is not None) > 1:
        raise InvalidRequest(
            Reason.CONDITION_INVALID, "a mutation takes only one of if_absent, if_present and if_version"
        )
    target = request.condition.wrapped if request.condition.HasField("wrapped") else request.condition
    if is_absent:
        target.absent = True
    elif is_present:
        target.present = True
    elif version is not None and 0 < check_int("if_version", version) <= VERSION_MAX:
        target.version = version
    else:
        raise InvalidRequest(Reason.CONDITION_INVALID, f"if_version is {version}, which no record has (see if_absent)")


def explained(error: RingholdError, request: OperationRequest | kv_pb2.TransactRequest) -> RingholdError:
    """Names the cause if a node of an earlier release has refused `Condition.wrapped`. Returns other errors."""
    if error.reason != Reason.CONDITION_INVALID or not has_wrapped_condition(request):
        return error
    message = "keep_ttl, update and the ttl of an increment need feature level 2, and this node runs an earlier release"
    advice = "upgrade all nodes, then run `ringhold cluster upgrade`"
    return error_for(Reason.FEATURE_NOT_ENABLED, f"{message}: {advice}", {"needed_level": "2", "feature_level": "1"})


def has_wrapped_condition(request: OperationRequest | kv_pb2.TransactRequest) -> bool:
    if isinstance(request, kv_pb2.TransactRequest):
        operations = (*request.then, *request.otherwise)
        return any(has_wrapped_condition(each.set) or has_wrapped_condition(each.increment) for each in operations)
    return not isinstance(request, kv_pb2.GetRequest) and request.condition.HasField("wrapped")


def version_or_number(response: MutationResponse) -> int:
    """What a mutation returns: the new number of an Increment, the version of all others."""
    return response.number if isinstance(response, kv_pb2.IncrementResponse) else response.version


def with_previous(response: kv_pb2.SetResponse | kv_pb2.DeleteResponse | kv_pb2.IncrementResponse) -> WithPrevious:
    return WithPrevious(version_or_number(response), optional_record(response.previous))


def get_request(key: Text, consistency: Consistency) -> kv_pb2.GetRequest:
    return kv_pb2.GetRequest(key=to_bytes("key", key), consistency=consistency_of(consistency))


def consistency_of(consistency: Consistency) -> kv_pb2.Consistency:
    """Raises InvalidRequest if the consistency is unknown."""
    if not isinstance(consistency, str | None):
        raise wrong_type("consistency", '"linearizable" or "stale"', consistency)
    if consistency not in CONSISTENCIES:
        raise InvalidRequest(
            Reason.CONSISTENCY_INVALID, f'consistency is "linearizable" or "stale", not {consistency!r}'
        )
    return CONSISTENCIES[consistency]


def delete_request(key: Text) -> kv_pb2.DeleteRequest:
    return kv_pb2.DeleteRequest(key=to_bytes("key", key))


def resolve_request(
    error: InDoubt | None, request_id: bytes | None, anchor: int | None, key: Text | None
) -> kv_pb2.ResolveRequest:
    """Arguments override the fields of the error. Raises InvalidRequest if one of the three is missing."""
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
    """Raises InvalidRequest if an operation is invalid, or if two operations contradict each other."""
    request = cluster_pb2.ChangeRequest(
        operations=map(operation_of, operations), dry_run=check_bool("dry_run", dry_run)
    )
    check_change(request)
    return request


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
        case _:
            raise TypeError(f"a change takes operations such as CordonNode, not {type(operation).__name__}")


def add_operation(batch: kv_pb2.BatchRequest, operation: Operation) -> OperationRequest:
    """Adds an operation to a batch and returns its request, which is a part of the batch. The anchor is set later."""
    added = batch.operations.add()
    request: MutationRequest
    match operation:
        case Get():
            added.get.key = to_bytes("key", operation.key)
            added.get.consistency = consistency_of(operation.consistency)
            return added.get
        case Set():
            request = added.set
            fill_set(added.set, operation.key, operation.value, operation.indexes, operation.ttl, operation.keep_ttl)
        case Delete():
            request = added.delete
            request.key = to_bytes("key", operation.key)
        case Increment():
            request = added.increment
            fill_increment(added.increment, operation.key, operation.by, operation.ttl)
        case Touch():
            request = added.touch
            added.touch.CopyFrom(touch_request(operation.key, operation.ttl))
        case _:
            raise TypeError(f"an operation is a Get, Set, Delete, Increment or Touch, not {type(operation).__name__}")
    if operation.if_version is not None or operation.if_absent is not False or operation.if_present is not False:
        add_condition(request, operation)
    if operation.request_id is not None:
        request.request_id = check_request_id(operation.request_id)
    check_anchor(operation.anchor)
    return request


def error_in(result: kv_pb2.OperationResult) -> RingholdError:
    """The error of an operation whose result does not have the kind of the operation."""
    if result.HasField("error"):
        return from_operation_error(result.error)
    return error_for(Reason.UNKNOWN, "a batch response has the result of another operation")


def query_request(
    name: str,
    value: IndexSelection | None,
    prefix: Text | None,
    start: IndexValue | None,
    end: IndexValue | None,
    where: Where | None = None,
) -> kv_pb2.GetByIndexRequest:
    """Creates a query for one value, a prefix, or start <= value < end. Without these, for the whole index."""
    if sum((value is not None, prefix is not None, start is not None or end is not None)) > 1:
        raise InvalidRequest(Reason.QUERY_INVALID, "a query takes only one of: a value; prefix=; start= and end=")
    query = kv_pb2.GetByIndexRequest(index=check_index_name(name))
    if value is not None:
        select_values(query, value, "value")
    else:
        select(query, prefix, *encode_index_range(start, end))
    if not isinstance(where, Mapping | None):
        raise wrong_type("where", 'a mapping like {"city": "Paris"}', where)
    for other, wanted in (where or {}).items():
        select_values(query.where.add(index=check_index_name(other)), wanted, f"where[{other!r}]")
    return query


def select_values(query: kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter, wanted: IndexSelection, name: str) -> None:
    """Sets the match of a query or of a further condition. Errors call it `name`."""
    match wanted:
        case Between():
            start, end = encode_index_range(wanted.start, wanted.end)
            if check_bool("include_end", wanted.include_end) and wanted.end is not None and end is not None:
                end += b"\x00"  # the next sequence of bytes
            select(query, None, start, end)
        case StartsWith():
            query.prefix = to_bytes("prefix", wanted.prefix)
        case _:
            query.equals = encode_index_value(wanted, name)


def delete_range_request(
    prefix: Text | None, start: Text | None, end: Text | None, dry_run: bool
) -> kv_pb2.DeleteRangeRequest:
    """Raises InvalidRequest without a selection, so that no forgotten argument deletes everything."""
    request = kv_pb2.DeleteRangeRequest(dry_run=check_bool("dry_run", dry_run))
    if (prefix is None) == (start is None and end is None):
        raise InvalidRequest(
            Reason.QUERY_INVALID, 'delete_range takes either prefix=, or start= and end=; prefix="" is all'
        )
    select(request, prefix, start, end)
    return request


def watch_request(
    key: Text | None, prefix: Text | None, index: tuple[str, IndexValue] | None, with_previous: bool
) -> kv_pb2.WatchRequest:
    """Without a key, a prefix and an index entry, it selects all records."""
    if (key, prefix, index).count(None) < 2:
        raise InvalidRequest(Reason.QUERY_INVALID, "a watch takes only one of: a key; prefix=; index=")
    request = kv_pb2.WatchRequest(with_previous=check_bool("with_previous", with_previous))
    if key is not None:
        request.key = to_bytes("key", key)
    elif index is None:
        request.prefix = b"" if prefix is None else to_bytes("prefix", prefix)
    elif isinstance(index, tuple) and len(index) == 2:
        request.index.name, request.index.value = check_index_name(index[0]), encode_index_value(index[1], "index")
    else:
        raise wrong_type("index", 'a pair like ("city", "Paris")', index)
    return request


def change_of(change: kv_pb2.Change) -> Change:
    """Raises Unsupported if this version does not know the kind."""
    if change.kind not in CHANGE_KINDS:
        raise Unsupported(Reason.UNIMPLEMENTED, f"this client does not know changes of kind {change.kind}")
    record, previous = optional_record(change.record), optional_record(change.previous)
    return Change(CHANGE_KINDS[change.kind], change.key, change.partition, change.version, record, previous)


def optional_record(field: kv_pb2.Record) -> Record | None:
    return found_record(field, False, 0) if field.version else None


def scan_request(prefix: Text | None, start: Text | None, end: Text | None) -> kv_pb2.ScanRequest:
    """Creates a scan of the keys with a prefix, or with start <= key < end. Without these, of all keys."""
    if prefix is not None and (start is not None or end is not None):
        raise InvalidRequest(Reason.QUERY_INVALID, "a scan takes only one of: prefix=; start= and end=")
    scan = kv_pb2.ScanRequest()
    select(scan, prefix, start, end)
    return scan


def segment_of(segment: tuple[int, int]) -> kv_pb2.Segment:
    """Raises InvalidRequest if no cluster has this segment."""
    if not isinstance(segment, tuple) or len(segment) != 2:
        raise wrong_type("segment", "a pair of a number and a total, like (0, 4)", segment)
    number, total = check_int("the number of a segment", segment[0]), check_int("the total of segments", segment[1])
    if not 0 <= number < total <= PARTITIONS_MAX:
        raise InvalidRequest(Reason.QUERY_INVALID, f"there is no segment {number} of {total}: they are numbered from 0")
    return kv_pb2.Segment(number=number, total=total)


def select(
    query: PageRequest | kv_pb2.IndexFilter | kv_pb2.DeleteRangeRequest,
    prefix: Text | None,
    start: Text | None,
    end: Text | None,
) -> None:
    """Sets the prefix or the range of a query."""
    if prefix is not None:
        query.prefix = to_bytes("prefix", prefix)
        return
    query.range.SetInParent()
    if start is not None:
        query.range.start = to_bytes("start", start)
    if end is not None:
        query.range.end = to_bytes("end", end)


def indexes_of(
    entries: Iterable[kv_pb2.IndexEntry] | Iterable[cluster_pb2.ExplainedEntry],
) -> dict[str, list[bytes]]:
    found: dict[str, list[bytes]] = {}
    for entry in entries:
        found.setdefault(entry.name, []).append(entry.value)
    return found


def record_of(key: bytes, answer: kv_pb2.GetResponse) -> Record:
    stale, behind_ms = answer.header.stale, behind_ms_of(answer.header)
    indexes, ttl_s = indexes_of(answer.indexes), answer.ttl_ms / 1000 or None
    return Record(key, answer.value, answer.version, answer.create_version, indexes, stale, behind_ms, ttl_s)


def resolution_of(answer: kv_pb2.ResolveResponse) -> Resolution:
    """Raises Unsupported if this version does not know the outcome."""
    if answer.outcome not in OUTCOMES:
        raise Unsupported(Reason.UNIMPLEMENTED, f"this client does not know the outcome {answer.outcome}")
    succeeded = answer.succeeded if answer.HasField("succeeded") else None
    return Resolution(OUTCOMES[answer.outcome], tuple(map(mutation_result_of, answer.results)), succeeded)


def mutation_result_of(result: kv_pb2.MutationResult) -> MutationResult:
    error = from_operation_error(result.error) if result.HasField("error") else None
    return MutationResult(result.version, result.existed, result.number, error)


def matches_of(page: kv_pb2.GetByIndexResponse, *, with_records: bool) -> list[Match[Any]]:
    """Raises Unsupported if a record was requested and the node left it out."""
    behind_ms = behind_ms_of(page)
    if with_records:
        return [match_of(match, page.stale, behind_ms) for match in page.matches]
    return [Match(match.key, match.index_value, None, page.stale, behind_ms) for match in page.matches]


def match_of(match: kv_pb2.Match, stale: bool, behind_ms: int | None) -> Match[Record]:
    if not match.HasField("record"):
        raise Unsupported(Reason.UNIMPLEMENTED, "the node returned a match without the requested record")
    return Match(match.key, match.index_value, found_record(match.record, stale, behind_ms), stale, behind_ms)


def found_record(found: kv_pb2.Record, stale: bool, behind_ms: int | None) -> Record:
    """A record in a page."""
    indexes, ttl_s = indexes_of(found.indexes), found.ttl_ms / 1000 or None
    return Record(found.key, found.value, found.version, found.create_version, indexes, stale, behind_ms, ttl_s)


def keys_of(page: kv_pb2.ScanResponse) -> list[bytes]:
    return [record.key for record in page.records]


def records_of(page: kv_pb2.ScanResponse) -> list[Record]:
    behind_ms = behind_ms_of(page)
    return [found_record(record, page.stale, behind_ms) for record in page.records]


def behind_ms_of(answer: kv_pb2.Header | PageResponse) -> int | None:
    """Returns 0 if the answer is not stale, and None if the staleness is unknown."""
    if not answer.stale:
        return 0
    return answer.behind_ms if answer.HasField("behind_ms") else None


def result_of(kind: type[Result], message: Message, **given: Any) -> Result:
    """Converts a message to the dataclass that has fields of the same names; `given` has those that differ.

    Repeated fields become tuples, enumerations the names of their values. An optional field that is not set is None.
    """
    names = {field.name for field in fields(kind)} - given.keys()  # type: ignore[arg-type]
    copied = {field.name: _value_of(message, field) for field in message.DESCRIPTOR.fields if field.name in names}
    return kind(**copied, **given)


def _value_of(message: Message, field: Any) -> object:
    value = getattr(message, field.name)
    if field.has_presence and not message.HasField(field.name):
        return None
    if field.enum_type:
        known = field.enum_type.values_by_number  # a newer node may send others
        return known.get(value, known[0]).name.removeprefix(known[0].name.removesuffix("UNSPECIFIED"))
    if field.message_type:
        kind = NESTED[field.message_type.name]
        return tuple(result_of(kind, each) for each in value) if field.is_repeated else result_of(kind, value)
    return tuple(value) if field.is_repeated else value


NESTED: Mapping[str, type[Any]] = {
    kind.__name__: kind
    for kind in (
        HealthProblem,
        Move,
        Node,
        NodeLoad,
        NodeStatus,
        OutcomeTables,
        PlannedMove,
        UnhealthyReplica,
        UnreachableNode,
    )
}
"""The dataclasses of messages that others contain. They have the same names."""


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
