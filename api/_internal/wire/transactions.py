"""The keys of a transaction and the signs of its comparisons, which both clients and nodes need."""

from collections.abc import Mapping
from typing import Literal, TypeAlias

from ...proto.ringhold.v1 import kv_pb2

Operator: TypeAlias = Literal["<", "<=", ">", ">=", "==", "!="]

OPERATOR_SIGNS: Mapping[str, kv_pb2.Operator] = {
    "<": kv_pb2.OPERATOR_LESS,
    "<=": kv_pb2.OPERATOR_LESS_OR_EQUAL,
    ">": kv_pb2.OPERATOR_GREATER,
    ">=": kv_pb2.OPERATOR_GREATER_OR_EQUAL,
    "==": kv_pb2.OPERATOR_EQUAL,
    "!=": kv_pb2.OPERATOR_NOT_EQUAL,
}


def keys_of_transaction(request: kv_pb2.TransactRequest) -> list[bytes]:
    """All keys, those of mutations first. The first one stands for the transaction, in its InDoubt and in Resolve.

    With read tokens it is of their shard, because only the home can compare ranges. Raises InvalidRequest.
    """
    changed: list[bytes] = []
    read: list[bytes] = []
    for operation in (*request.then[:], *request.otherwise[:]):
        if kind := operation.WhichOneof("kind"):
            (read if kind == "get" else changed).append(getattr(operation, kind).key)
    comparisons = request.when[:]
    if any(each.HasField("read_token") for each in comparisons):
        from .read_tokens import with_shard_first  # most programs start faster without it

        return with_shard_first(changed + read, comparisons)
    return changed + read + [comparison.key for comparison in comparisons]
