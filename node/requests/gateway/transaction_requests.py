"""Checks a transaction, converts it to operations of the log, and builds its response, like etcd's Txn."""

from xxhash import xxh3_64_digest

from ringhold.api.errors import InvalidRequest, Reason, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.edits import (
    ZoneBudget,
    with_resolved_zones,
    work_to_check,
    zoned_operands,
)
from ringhold.core.language.documents.relations import check_relation
from ringhold.core.wire.read_tokens import check_reads_together, decode_read_token, key_of_read, reads_in
from ringhold.core.wire.status import to_operation_error
from ringhold.core.wire.transactions import (
    TRANSACTION_OPERATIONS_MAX,
    check_operation_counts,
    keys_of_transaction,
    too_many,
    too_many_bytes,
    written_and_read_keys,
)
from ringhold.ring.access import Permissions

from ...state.statemachine.encoding import GUARD_FAILED, Outcome
from ...state.statemachine.operations import (
    CHECK,
    CHECK_RANGES,
    CHECK_VALUE,
    COMPARE_FIELD,
    COMPARE_NUMBER,
    GUARD,
    READ,
    Condition,
    ConditionKind,
    encode_operation,
    encode_transaction,
)
from ...state.statemachine.patches import encode_relation
from ..router.records import get_response, is_stale, not_found, unreadable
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

NEVER_MET = Condition(ConditionKind.VERSION, 2**64 - 1)


def operations_of(request: kv_pb2.TransactRequest, limits: Limits) -> tuple[list[bytes], list[bytes], list[bytes]]:
    """The comparisons and the two branches, as the log stores them. Raises InvalidRequest."""
    check_transaction_size(request, limits)
    limits.check_request_id(request.request_id)
    check_reads_together(reads_in(request.when[:]))
    when, has_judgments = [], False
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
        elif each.HasField("judgment"):
            when.append(relation_operation(each.key, each.judgment.relation))
            has_judgments = True
        else:
            when.append(encode_operation(CHECK, each.key, condition=condition_of(each.condition)))
    then = [step_of(each, limits) for each in request.then[:]]
    otherwise = [step_of(each, limits) for each in request.otherwise[:]]
    if has_judgments:
        plain = encode_transaction(keys_of_transaction(request)[0], when, then, otherwise)
        when = with_guards(request.when[:], when, xxh3_64_digest(plain))
    return when, then, otherwise


def with_guards(comparisons: list[kv_pb2.Comparison], encoded: list[bytes], fingerprint: bytes) -> list[bytes]:
    """Replace the relation of each judgment by its guarded basis and its result. Raises InvalidRequest."""
    guarded, others = [], []
    for each, operation in zip(comparisons, encoded, strict=True):
        if not each.HasField("judgment"):
            others.append(operation)
            continue
        key, judgment = each.key, each.judgment
        guarded.append(encode_operation(GUARD, key, fingerprint))
        if judgment.HasField("if_relation"):
            guarded.append(relation_operation(key, judgment.if_relation))
        else:
            guarded.append(encode_operation(CHECK, key, condition=condition_of(judgment.if_condition)))
        if not judgment.holds:
            guarded.append(encode_operation(CHECK, key, condition=NEVER_MET))
    return guarded + others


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


def check_transaction_size(request: kv_pb2.TransactRequest, limits: Limits) -> None:
    """Raises InvalidRequest unless the transaction fits into one command."""
    count = len(request.when) + len(request.then) + len(request.otherwise)
    if not count:
        raise InvalidRequest(Reason.TRANSACTION_INVALID, "the transaction has no comparison and no operation")
    if count > TRANSACTION_OPERATIONS_MAX:  # before any loop over the request (P12)
        raise too_many("reads and writes together", count, TRANSACTION_OPERATIONS_MAX)
    operations = request.then[:] + request.otherwise[:]
    reads = len(request.when) + sum([each.HasField("get") for each in operations])
    judgments = [each.judgment for each in request.when if each.HasField("judgment")]
    check_operation_counts(reads=reads + 2 * len(judgments), writes=count - reads)  # see `with_guards`
    if (size := request.ByteSize()) > limits.batch_bytes_max:
        raise too_many_bytes(Reason.TRANSACTION_INVALID, size, limits.batch_bytes_max)
    patches = [(each.patch.edits, each.patch.condition.matches) for each in operations if each.HasField("patch")]
    if sum(work_to_check(edits.fields, len(edits.forms), matches) for edits, matches in patches) > EDITS_WORK_MAX:
        message = "the patches of the transaction have too many edits, or too large filters, together"
        raise InvalidRequest(Reason.PATCHES_TOO_LARGE, message)
    operands = [each.relation.operand.encode() for each in request.when if each.relation.field]
    operands += [it.operand.encode() for each in judgments for it in (each.relation, each.if_relation)]
    for edits, matches in patches:
        operands += [*zoned_operands(edits), matches.encode()]
    ZoneBudget().spend(operands)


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


def transact_response(
    request: kv_pb2.TransactRequest, outcome: Outcome, header: kv_pb2.Header, user: Permissions | None
) -> kv_pb2.TransactResponse:
    """Build the response for the branch that was executed. Raises the error of a rejected operation, if any."""
    results = outcome.results
    branch, executed = ("then", request.then) if outcome.succeeded else ("otherwise", request.otherwise)
    if results and results[-1].refusal == GUARD_FAILED:
        raise refusal_of(results[-1], header.log_time_ms, user)
    if results and results[-1].refusal:
        position = len(results) - 1
        written, _ = written_and_read_keys(executed[position : position + 1])
        error = refusal_of(results[-1], header.log_time_ms, user, *written)
        message = f"the transaction has changed nothing, because of {branch}[{position}]: {error.message}"
        raise error_for(error.reason, message, {**error.details, "branch": branch, "operation": str(position)})
    if outcome.succeeded is None or len(results) != len(executed):
        raise unreadable("the outcome of the transaction", ValueError("it has the results of other operations"))
    response = kv_pb2.TransactResponse(succeeded=outcome.succeeded, header=header)
    for operation, result in zip(executed[:], results, strict=True):
        if (kind := operation.WhichOneof("kind") or "") != "get":
            fill_result(response.results.add(), MUTATIONS[type(getattr(operation, kind))], result, header)
        elif result.row is None:
            response.results.add(error=to_operation_error(not_found(header)))
        else:
            response.results.add(get=get_response(result.row, header))
    return response
