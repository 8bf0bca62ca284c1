"""The limits, keys and comparison operators of a transaction, which both clients and nodes need."""

from collections.abc import Iterable, Mapping
from typing import Literal, TypeAlias

from ...api.errors import InvalidRequest, Reason
from ...api.proto.ringhold.v1 import kv_pb2

TRANSACTION_READS_MAX = 1_000
TRANSACTION_WRITES_MAX = 250
"""Comparisons and Gets are reads. Replicas apply a transaction without a pause, so these bound the stall (P8)."""

TRANSACTION_OPERATIONS_MAX = TRANSACTION_READS_MAX + TRANSACTION_WRITES_MAX

SMALL_TRANSACTION_OPERATIONS_MAX = 96
"""A gateway checks and proposes a transaction of this many reads and writes without a pause."""

WRITE_LESS = "Split the work into several transactions, or use a batch if it need not be atomic"
READ_LESS = "Split the work into several transactions, or use a plain get_many for reads that need not be atomic"

Operator: TypeAlias = Literal["<", "<=", ">", ">=", "==", "!="]

OPERATOR_SIGNS: Mapping[str, kv_pb2.Operator] = {
    "<": kv_pb2.OPERATOR_LESS,
    "<=": kv_pb2.OPERATOR_LESS_OR_EQUAL,
    ">": kv_pb2.OPERATOR_GREATER,
    ">=": kv_pb2.OPERATOR_GREATER_OR_EQUAL,
    "==": kv_pb2.OPERATOR_EQUAL,
    "!=": kv_pb2.OPERATOR_NOT_EQUAL,
}


def check_operation_counts(*, reads: int, writes: int) -> None:
    if reads > TRANSACTION_READS_MAX:
        raise too_many("reads and comparisons", reads, TRANSACTION_READS_MAX, READ_LESS)
    if writes > TRANSACTION_WRITES_MAX:
        raise too_many("writes", writes, TRANSACTION_WRITES_MAX)


def too_many(what: str, count: int, limit: int, advice: str = WRITE_LESS) -> InvalidRequest:
    return InvalidRequest(
        Reason.TRANSACTION_INVALID,
        f"a transaction can have at most {limit:,} {what}, and this one has {count:,}; nothing was written. {advice}",
        {"count": str(count), "limit": str(limit)},
    )


def too_many_bytes(reason: Reason, size: int, limit: int, *, is_default: bool = False) -> InvalidRequest:
    allowed = f"the {'default limit' if is_default else 'limit'} is {limit:,}"
    message = f"the transaction has {size:,} bytes, and {allowed}; nothing was written. {WRITE_LESS}"
    return InvalidRequest(reason, message, {"size": str(size), "limit": str(limit)})


def written_and_read_keys(operations: Iterable[kv_pb2.Operation]) -> tuple[list[bytes], list[bytes]]:
    written: list[bytes] = []
    read: list[bytes] = []
    for operation in operations:
        if kind := operation.WhichOneof("kind"):
            (read if kind == "get" else written).append(getattr(operation, kind).key)
    return written, read


def keys_of_transaction(request: kv_pb2.TransactRequest) -> list[bytes]:
    """All keys, those of mutations first. The first one stands for the transaction, in its InDoubt and in Resolve.

    If all read tokens have one shard, it is in that shard, whose replicas compare them. Raises InvalidRequest.
    """
    changed, read = written_and_read_keys(request.then[:] + request.otherwise[:])
    comparisons = request.when[:]
    if any(each.HasField("read_token") for each in comparisons):
        from .read_tokens import with_home_first  # most applications start faster without it

        return with_home_first(changed + read, comparisons)
    return changed + read + [comparison.key for comparison in comparisons]
