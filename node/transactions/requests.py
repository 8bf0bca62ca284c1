"""Checks a transaction, converts it to operations of the log, and builds its response, like etcd's Txn."""

from ...api._internal.documents.edits import (
    ZoneBudget,
    fit_to_level,
    with_resolved_zones,
    work_to_check,
    zoned_operands,
)
from ...api._internal.documents.relations import check_relation, is_converting
from ...api._internal.wire.read_tokens import check_reads_together, decode_read_token, key_of_read, reads_in
from ...api._internal.wire.status import to_operation_error
from ...api._internal.wire.transactions import (
    TRANSACTION_OPERATIONS_MAX,
    check_operation_counts,
    is_size_enabled,
    size_not_enabled,
    too_many,
    too_many_bytes,
)
from ...api.errors import InvalidRequest, Reason, error_for, format_key
from ...api.limits import Limits
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.access import Permissions
from ...ring.feature_levels import FILTERS_LEVEL, VALUES_LEVEL
from ...ring.hashing import partition_of
from ..router.records import get_response, is_stale, not_found, unreadable
from ..statemachine.encoding import Outcome
from ..statemachine.levels import not_enabled
from ..statemachine.operations import (
    CHECK,
    CHECK_RANGES,
    CHECK_VALUE,
    COMPARE_FIELD,
    COMPARE_NUMBER,
    READ,
    Condition,
    encode_operation,
)
from ..statemachine.patches import encode_relation
from .mutations import (
    MUTATIONS,
    MutationRequest,
    condition_of,
    fill_result,
    operation_of,
    previous_not_allowed,
    record_not_allowed,
    refusal_of,
)

EDITS_WORK_MAX = 2 * 1024 * 1024
"""A transaction is checked without a pause (P8). This allows 1,024 edits, or 8 KiB of filters."""


def operations_of(request: kv_pb2.TransactRequest, limits: Limits) -> tuple[list[bytes], list[bytes], list[bytes]]:
    """The comparisons and the two branches, as the log stores them. Raises InvalidRequest."""
    check_transaction_size(request, limits)
    limits.check_request_id(request.request_id)
    check_reads_together(reads_in(request.when[:]))
    when = []
    for each in request.when[:]:
        if each.HasField("read_token"):
            when.append(ranges_operation(each, limits))
            continue
        limits.check_key(each.key)
        if each.HasField("value"):
            limits.check_value(each.value)
            when.append(encode_operation(CHECK_VALUE, each.key, each.value))
        elif each.HasField("relation"):
            when.append(relation_operation(each.key, each.relation))
        else:
            when.append(encode_operation(CHECK, each.key, condition=condition_of(each.condition)))
    then = [step_of(each, limits) for each in request.then[:]]
    otherwise = [step_of(each, limits) for each in request.otherwise[:]]
    return when, then, otherwise


def ranges_operation(comparison: kv_pb2.Comparison, limits: Limits) -> bytes:
    """The CHECK_RANGES operation for a comparison with a read token. Raises InvalidRequest."""
    if comparison.key:
        raise InvalidRequest(Reason.CONDITION_INVALID, "a comparison with a read token has no key")
    read = decode_read_token(comparison.read_token)
    limits.check_key(key := key_of_read(read))
    return encode_operation(CHECK_RANGES, key, comparison.read_token)


def unlocked_conditions(request: kv_pb2.TransactRequest) -> list[tuple[bytes, Condition]] | None:
    """The conditions of a transaction that only compares read tokens, versions and existence. Otherwise None."""
    compared = [each for each in request.when[:] if not each.HasField("read_token")]
    if request.then or request.otherwise or not all(each.HasField("condition") for each in compared):
        return None
    return [(each.key, condition_of(each.condition)) for each in compared]


def relation_operation(key: bytes, relation: kv_pb2.Relation) -> bytes:
    """The operation that compares a field, or a value as a number. Raises InvalidRequest."""
    operand = with_resolved_zones(relation.operand.encode().strip(b" \t\r\n"))
    check_relation(relation.field, relation.operator, operand)
    if relation.field:
        return encode_operation(COMPARE_FIELD, key, encode_relation(relation.field, relation.operator, operand))
    return encode_operation(COMPARE_NUMBER, key, bytes([relation.operator]) + operand)


def fit_edits_to_level(request: kv_pb2.TransactRequest, limits: Limits, feature_level: int) -> None:
    """Adapt the edits of all patches to the feature level (`fit_to_level`). Raises InvalidRequest."""
    if feature_level < VALUES_LEVEL:
        check_transaction_size(request, limits)  # this loop can't pause
        for operation in (*request.then, *request.otherwise):
            fit_to_level(operation.patch.edits, feature_level)


def check_operands_enabled(request: kv_pb2.TransactRequest, feature_level: int) -> None:
    """Raises Unsupported for an operand that only some of the leaders would compare."""
    if feature_level < FILTERS_LEVEL and any(
        is_converting(it.relation.operand.encode().strip()) for it in request.when
    ):
        raise not_enabled(FILTERS_LEVEL, feature_level)


def check_size_enabled(operation_count: int, feature_level: int) -> None:
    """Raises InvalidRequest while some node may refuse the steps of a transaction for their size."""
    if not is_size_enabled(operation_count, feature_level):
        raise size_not_enabled(operation_count)


def check_transaction_size(request: kv_pb2.TransactRequest, limits: Limits) -> None:
    """Raises InvalidRequest unless the transaction fits into one command."""
    count = len(request.when) + len(request.then) + len(request.otherwise)
    if not count:
        raise InvalidRequest(Reason.TRANSACTION_INVALID, "the transaction has no comparison and no operation")
    if count > TRANSACTION_OPERATIONS_MAX:  # before any loop over the request (P12)
        raise too_many("reads and writes together", count, TRANSACTION_OPERATIONS_MAX)
    operations = request.then[:] + request.otherwise[:]
    reads = len(request.when) + sum([each.HasField("get") for each in operations])
    check_operation_counts(reads=reads, writes=count - reads)
    if (size := request.ByteSize()) > limits.batch_bytes_max:
        raise too_many_bytes(Reason.TRANSACTION_INVALID, size, limits.batch_bytes_max)
    edits = [each.patch.edits for each in operations if each.HasField("patch")]
    if sum(work_to_check(each.fields, len(each.forms)) for each in edits) > EDITS_WORK_MAX:
        message = "the patches of the transaction have too many edits, or too large filters, together"
        raise InvalidRequest(Reason.PATCHES_TOO_LARGE, message)
    operands = [each.relation.operand.encode() for each in request.when if each.relation.field]
    if operands or edits:
        ZoneBudget().spend([*operands, *(operand for each in edits for operand in zoned_operands(each))])


def step_of(operation: kv_pb2.Operation, limits: Limits) -> bytes:
    kind = operation.WhichOneof("kind")
    if kind is None:
        raise InvalidRequest(Reason.TRANSACTION_INVALID, "an operation of the transaction is empty")
    if kind == "get":
        if is_stale(operation.get.consistency):
            raise InvalidRequest(Reason.TRANSACTION_INVALID, "a transaction has no stale reads")
        limits.check_key(operation.get.key)
        return encode_operation(READ, operation.get.key)
    mutation: MutationRequest = getattr(operation, kind)
    if mutation.request_id or mutation.anchor:
        raise InvalidRequest(Reason.TRANSACTION_INVALID, "only the whole transaction has a request_id and an anchor")
    if getattr(mutation, "return_previous", False):
        raise previous_not_allowed()
    if kind == "patch" and operation.patch.return_record:
        raise record_not_allowed()
    return operation_of(mutation, limits)


def cross_partition(key: bytes, other_key: bytes, partitions: int) -> InvalidRequest:
    """The error for keys of two partitions at feature level 1."""
    first, other = partition_of(key, partitions), partition_of(other_key, partitions)
    return InvalidRequest(
        Reason.CROSS_PARTITION,
        f"{format_key(key)} is in partition {first}, but {format_key(other_key)} in {other}. That needs feature level "
        "2: run `ringhold cluster upgrade`, or give all keys the same hash tag, such as cart/{ann} and order/{ann}",
        {"partitions": f"{first},{other}"},
    )


def transact_response(
    request: kv_pb2.TransactRequest, outcome: Outcome, header: kv_pb2.Header, user: Permissions | None
) -> kv_pb2.TransactResponse:
    """Build the response for the branch that was executed. Raises the error of a rejected operation, if any."""
    results = outcome.results
    branch, executed = ("then", request.then) if outcome.succeeded else ("otherwise", request.otherwise)
    if results and results[-1].refusal:
        error, position = refusal_of(results[-1], header.log_time_ms, user), len(results) - 1
        message = f"the transaction has changed nothing, because of {branch}[{position}]: {error.message}"
        raise error_for(error.reason, message, {**error.details, "branch": branch, "operation": str(position)})
    if outcome.succeeded is None or len(results) != len(executed):
        raise unreadable("the outcome of the transaction", ValueError("it has the results of other operations"))
    response = kv_pb2.TransactResponse(succeeded=outcome.succeeded, header=header)
    for operation, result in zip(executed[:], results, strict=True):
        if (kind := operation.WhichOneof("kind") or "") != "get":
            fill_result(response.results.add(), MUTATIONS[type(getattr(operation, kind))], result, header, user)
        elif result.row is None:
            response.results.add(error=to_operation_error(not_found(header)))
        else:
            response.results.add(get=get_response(result.row, header))
    return response
