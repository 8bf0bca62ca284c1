"""The keys of a transaction and the signs of its comparisons, which both clients and nodes need."""

from collections.abc import Mapping
from typing import Literal, TypeAlias

from ...proto.ringhold.v1 import kv_pb2
from .hash_tags import has_hash_tag
from .read_tokens import decode_read_token, key_of_shard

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
    keys, tag = changed + read, b""
    for comparison in request.when[:]:
        if comparison.HasField("read_token"):
            ranges = decode_read_token(comparison.read_token)
            keys.append(key_of_shard(ranges.prefix, tag := ranges.hash_tag))
        else:
            keys.append(comparison.key)
    return sorted(keys, key=lambda key: not has_hash_tag(key, tag)) if tag else keys


def reads_of_transaction(request: kv_pb2.TransactRequest) -> list[kv_pb2.ReadRanges]:
    """The contents of its read tokens. Raises InvalidRequest."""
    return [decode_read_token(each.read_token) for each in request.when[:] if each.HasField("read_token")]
