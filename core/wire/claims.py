"""Lookups in unique indexes through *claims*, for clients and gateways. See docs/internals/query-execution.md.

A claim lists the keys that may hold one value of a unique index, so a lookup need not ask every leader.
"""

from collections.abc import Sequence

from ...api.proto.ringhold.v1 import kv_pb2
from ..language.indexes.index_values import COMPOUND, split_fields


def key_of_claim(entry: bytes) -> bytes:
    """A key of the partition that stores the claim of an entry, so this must never change."""
    return entry.hex().encode()  # as hexadecimal text, a value has no hash tag


def whole_values(request: kv_pb2.GetByIndexRequest, fields: int) -> Sequence[bytes | None] | None:
    """The one value that a query has for each of the `fields` of its index. None if no claim can answer the query.

    >>> whole_values(kv_pb2.GetByIndexRequest(equals=b"a"), 1), whole_values(kv_pb2.GetByIndexRequest(equals=b"a"), 2)
    ([b'a'], None)
    """
    selection = request.filtered if request.HasField("filtered") else request.select
    has_several = any(len(each.any_of.values) > 1 for each in selection.fields)
    return None if has_several else first_whole_values(request, fields)


def first_whole_values(request: kv_pb2.GetByIndexRequest, fields: int) -> Sequence[bytes | None] | None:
    """`whole_values`, but taking the first where a field has several. Only a gateway can answer such a query."""
    if request.hash_tag or request.page_token or request.count_by_value or request.allow_partial:
        return None
    if request.consistency not in (kv_pb2.CONSISTENCY_UNSPECIFIED, kv_pb2.CONSISTENCY_LINEARIZABLE):
        return None
    values: Sequence[bytes | None]
    if request.HasField("equals"):
        values = [request.equals]
    else:
        selection = request.filtered if request.HasField("filtered") else request.select
        choices = [each.any_of.values for each in selection.fields]
        if not all(choices):
            return None
        values = [each[0].value if each[0].HasField("value") else None for each in choices]
    if len(values) == 1 and values[0] and values[0].startswith(COMPOUND):
        try:
            values = split_fields(values[0])
        except ValueError:
            return None
    return values if len(values) == fields else None
