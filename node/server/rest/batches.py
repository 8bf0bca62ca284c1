"""The routes for several operations in one request, and the one that finds out what became of a request."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, TypeAlias

from msgspec import UNSET, Meta, Raw, UnsetType, field

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.json_forms import json_bytes, parse_bytes, parse_token
from ringhold.core.wire.commands import request_id_of
from ringhold.core.wire.status import from_operation_error
from ringhold.core.wire.transactions import OPERATOR_SIGNS, TRANSACTION_OPERATIONS_MAX, Operator

from ...base.runtime.event_loop import next_slice
from .call import RestCall, Route
from .models import INT64_MAX, AnswerModel, Bytes, RequestModel, Written, in_slices, keyed_record_json
from .parameters import ANCHOR, REQUEST_ID, Parameters
from .problems import malformed, problem_json
from .records import (
    AnyOperation,
    BatchParameters,
    Key,
    MutationModel,
    RequestId,
    ResultJson,
    TransactionParameters,
    Version,
    anchor_missing,
    mutation_json,
)
from .values import Model, decode_json, only_one, raw_bytes

SMALL_BODY_BYTES_MAX = 16 * KIB
FIT_INTO_COMMAND = Meta(max_length=TRANSACTION_OPERATIONS_MAX)

Outcome: TypeAlias = Literal["applied", "aborted", "unknown"]
OUTCOMES: Mapping[int, Outcome] = {
    kv_pb2.REQUEST_OUTCOME_APPLIED: "applied",
    kv_pb2.REQUEST_OUTCOME_ABORTED: "aborted",
    kv_pb2.REQUEST_OUTCOME_UNKNOWN: "unknown",
}


async def json_body(call: RestCall, model: type[Model]) -> Model:
    """Decode the body. Decoding can't be sliced, so a large body first waits for its turn (P8)."""
    if len(call.body) > SMALL_BODY_BYTES_MAX:
        await next_slice()
    return decode_json(call.body, model, "the body")


async def operations_of(call: RestCall, written: list[AnyOperation]) -> list[kv_pb2.Operation]:
    return await in_slices(lambda operation: operation.as_operation(call.limits), written)


def result_json(executed: tuple[kv_pb2.Operation, kv_pb2.OperationResult]) -> ResultJson:
    """The result of an operation of a batch or a transaction."""
    operation, result = executed
    key = getattr(operation, operation.WhichOneof("kind") or "").key
    response: Any = getattr(result, result.WhichOneof("kind") or "")
    if isinstance(response, kv_pb2.OperationError):
        return ResultJson(key=json_bytes(key), error=problem_json(from_operation_error(response)))
    if isinstance(response, kv_pb2.GetResponse):
        answer = ResultJson(key=json_bytes(key), record=keyed_record_json(key, response))
    else:
        answer = mutation_json(key, response)
    if response.header.log_time_ms:
        answer.anchor = response.header.log_time_ms
    return answer


class BatchJson(RequestModel, kw_only=True):
    """Operations that succeed or fail independently."""

    operations: list[AnyOperation]


class ResultsJson(AnswerModel, kw_only=True):
    """One result for each operation, in their order."""

    results: list[ResultJson]


async def batch(call: RestCall, given: BatchParameters) -> ResultsJson:
    """Execute operations that succeed or fail independently.

    The status is 200 even if operations fail; their results then have an `error`. A write can have one of `if_absent`,
    `if_present` and `if_version`. With a request ID, each write needs the `anchor` of an earlier result.
    """
    body = await json_body(call, BatchJson)
    call.limits.check_batch_length(len(body.operations))
    if given.request_id and any(isinstance(each, MutationModel) and not each.anchor for each in body.operations):
        raise anchor_missing("the field anchor of each mutation")
    operations = await operations_of(call, body.operations)
    response = await call.run(kv_pb2.BatchRequest(operations=operations, request_id=request_id_of(given.request_id)))
    executed = zip(operations, response.results, strict=True)
    return ResultsJson(results=await in_slices(result_json, executed))


class ComparisonJson(RequestModel, kw_only=True):
    """A condition of a transaction: a `key` with exactly one of `exists`, `version`, `value` and `operator`.

    Alternatively, it has only the `read_token` of a query, and holds if the query's result is unchanged.

    `operator` compares the value, as a number, with `operand`. With `field`, a dotted path, it compares that field of a
    JSON record. The operand can then also be a string, true, false, null, or a filter operand such as
    `{"$numberDecimal": "9.50"}`.
    """

    key: Bytes | None = None
    read_token: str | None = None
    exists: bool | None = None
    version: Version | None = None
    value: Bytes | None = None
    operator: Operator | None = None
    # Raw, so that no number passes a float.
    operand: Annotated[Raw, Meta(extra_json_schema={"type": ["number", "string", "boolean", "null", "object"]})] = (
        field(default_factory=Raw)
    )
    path: Annotated[str, Meta(min_length=1)] | None = field(default=None, name="field")


class TransactionJson(RequestModel, kw_only=True):
    """If all of `when` hold, `then` is executed, else `otherwise`."""

    when: Annotated[list[ComparisonJson], FIT_INTO_COMMAND] = field(default_factory=list)
    then: Annotated[list[AnyOperation], FIT_INTO_COMMAND] = field(default_factory=list)
    otherwise: Annotated[list[AnyOperation], FIT_INTO_COMMAND] = field(default_factory=list)


class TransactionResultsJson(AnswerModel, kw_only=True):
    """Whether the comparisons held, and one result for each operation that was executed."""

    succeeded: bool
    results: list[ResultJson]


async def transact(call: RestCall, given: TransactionParameters) -> TransactionResultsJson:
    """Compare records and change them, in one atomic step.

    If a comparison does not hold, the status is still 200, and `succeeded` is false.
    """
    body = await json_body(call, TransactionJson)
    request = kv_pb2.TransactRequest(
        when=map(comparison_of, body.when),
        then=await operations_of(call, body.then),
        otherwise=await operations_of(call, body.otherwise),
        **given.identity_fields(),
    )
    response = await call.run(request)
    call.headers.append((ANCHOR, str(response.header.log_time_ms)))
    executed = zip(request.then if response.succeeded else request.otherwise, response.results, strict=True)
    results = await in_slices(result_json, executed)
    return TransactionResultsJson(succeeded=response.succeeded, results=results)


def comparison_of(comparison: ComparisonJson) -> kv_pb2.Comparison:
    if comparison.read_token is not None:
        if comparison != ComparisonJson(read_token=comparison.read_token):
            raise InvalidRequest(Reason.CONDITION_INVALID, "a comparison with a read_token has no other field")
        return kv_pb2.Comparison(read_token=parse_token(comparison.read_token, Reason.CONDITION_INVALID))
    if comparison.key is None:
        raise InvalidRequest(Reason.CONDITION_INVALID, "a comparison needs a key or a read_token")
    key, exists = parse_bytes(comparison.key), comparison.exists
    choices = {
        "absent": exists is False or None,
        "present": exists or None,
        "version": comparison.version and int(comparison.version),
        "value": comparison.value,
        "operator": comparison.operator,
    }
    condition = only_one(choices, Reason.CONDITION_INVALID, "exists, version, value and operator")
    if not condition:
        raise InvalidRequest(Reason.CONDITION_INVALID, "a comparison needs one of exists, version, value and operator")
    if comparison.operator is not None and comparison.operand:
        try:
            operand = bytes(comparison.operand).decode()
        except UnicodeDecodeError as error:
            raise malformed("an operand has bytes that are not UTF-8") from error
        relation = kv_pb2.Relation(field=comparison.path, operator=OPERATOR_SIGNS[comparison.operator], operand=operand)
        return kv_pb2.Comparison(key=key, relation=relation)
    if comparison.operator or comparison.operand or comparison.path:
        raise InvalidRequest(Reason.CONDITION_INVALID, "a number or a field is compared with both operator and operand")
    if comparison.value is not None:
        return kv_pb2.Comparison(key=key, value=parse_bytes(comparison.value))
    return kv_pb2.Comparison(key=key, condition=condition)


class ResolveParameters(Parameters, kw_only=True):
    key: Key
    request_id: RequestId = field(name=REQUEST_ID)
    anchor: Annotated[int, Meta(ge=1, le=INT64_MAX, description="The anchor of the mutation.")] = field(name=ANCHOR)


class ResolutionJson(AnswerModel, kw_only=True):
    """The final outcome of a request. If it was applied, `changes` are its results, without keys.

    For a transaction, `succeeded` tells whether the changes of `then` were made.
    """

    key: Written
    outcome: Outcome
    changes: list[ResultJson]
    succeeded: bool | UnsetType = UNSET


async def resolve(call: RestCall, given: ResolveParameters) -> ResolutionJson:
    """Find out whether a request with an unknown outcome was applied.

    If it was not, it never will be.
    """
    key, request_id = raw_bytes(given.key), request_id_of(given.request_id)
    response = await call.run(kv_pb2.ResolveRequest(key=key, request_id=request_id, anchor=given.anchor))
    changes = [
        ResultJson(error=problem_json(from_operation_error(result.error)))
        if result.HasField("error")
        else ResultJson(version=result.version, existed=result.existed, number=result.number)
        for result in response.results
    ]
    outcome, succeeded = OUTCOMES[response.outcome], response.succeeded if response.HasField("succeeded") else UNSET
    return ResolutionJson(key=json_bytes(key), outcome=outcome, changes=changes, succeeded=succeeded)


ROUTES: Final = (
    Route("POST", "/v1/resolve/{key}", "Resolve", resolve),
    Route("POST", "/v1/batch", "Batch", batch, body=BatchJson),
    Route("POST", "/v1/txn", "Transact", transact, body=TransactionJson, headers=(ANCHOR,)),
)
