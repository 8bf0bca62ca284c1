"""Checks the request of a transaction and converts it to operations of the log. The model is etcd's Txn."""

from collections.abc import Sequence

from ...api.commands import MUTATIONS_PER_COMMAND_MAX
from ...api.errors import InvalidRequest, Reason, format_key
from ...api.limits import Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.hashing import partition_of
from ..statemachine.operations import CHECK, CHECK_VALUE, READ, encode_operation
from .mutations import MutationRequest, condition_of, operation_of, previous_not_allowed
from .queries.index_query import is_stale


def operations_of(request: kv_pb2.TransactRequest, limits: Limits) -> tuple[list[bytes], list[bytes], list[bytes]]:
    """The comparisons and the two branches, as the log stores them. Raises InvalidRequest."""
    check_transaction_size(request, limits)
    limits.check_request_id(request.request_id)
    return (
        [comparison_of(each, limits) for each in request.when],
        [step_of(each, limits) for each in request.then],
        [step_of(each, limits) for each in request.otherwise],
    )


def check_transaction_size(request: kv_pb2.TransactRequest, limits: Limits) -> None:
    """Raises InvalidRequest unless the transaction fits into one command."""
    count = len(request.when) + len(request.then) + len(request.otherwise)
    if not 0 < count <= MUTATIONS_PER_COMMAND_MAX:
        message = f"a transaction has 1 to {MUTATIONS_PER_COMMAND_MAX} comparisons and operations, this one has {count}"
        raise InvalidRequest(Reason.TRANSACTION_INVALID, message, {"limit": str(MUTATIONS_PER_COMMAND_MAX)})
    if (size := request.ByteSize()) > limits.batch_bytes_max:
        raise too_large(Reason.TRANSACTION_INVALID, "the transaction", size, limits.batch_bytes_max)


def comparison_of(comparison: kv_pb2.Comparison, limits: Limits) -> bytes:
    limits.check_key(comparison.key)
    if comparison.HasField("value"):
        limits.check_value(comparison.value)
        return encode_operation(CHECK_VALUE, comparison.key, comparison.value)
    return encode_operation(CHECK, comparison.key, condition=condition_of(comparison.condition))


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
    return operation_of(mutation, limits)


def only_partition(keys: Sequence[bytes], partitions: int) -> int:
    """The partition of all keys. Raises InvalidRequest, which names two of them, if there are several."""
    first = partition_of(keys[0], partitions)
    for key in keys:
        if (other := partition_of(key, partitions)) != first:
            raise InvalidRequest(
                Reason.CROSS_PARTITION,
                f"{format_key(keys[0])} is in partition {first}, but {format_key(key)} in {other}. Give all keys of a "
                "transaction the same hash tag, such as cart/{ann} and order/{ann}",
                {"partitions": f"{first},{other}"},
            )
    return first
