"""Moves the *match* of a request with a filter, which is its keys or values, into the field `filtered` and back.

The Python client sends that form, because the checksums in its page tokens cover it. A gateway accepts both, and moves
the match back before it does anything else.
"""

from copy import copy
from typing import Any, TypeAlias, TypeVar

from ...api.errors import InvalidRequest, Reason
from ...api.proto.ringhold.v1 import kv_pb2
from ..language.indexes.selections import require_select

Filterable: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest | kv_pb2.DeleteRangeRequest
Request = TypeVar("Request", kv_pb2.GetByIndexRequest, kv_pb2.ScanRequest, kv_pb2.DeleteRangeRequest)


def selection_in(request: Any) -> Any:
    """The message that has the filter: the request, its `criteria`, or the `query` of DeleteMatches."""
    return request.query if isinstance(request, kv_pb2.DeleteMatchesRequest) else getattr(request, "criteria", request)


def set_filter(request: Filterable, text: str) -> None:
    """Adds a filter to a request that has its match."""
    assert text, "the node would take it for a request without a filter"
    request.filter = text
    if isinstance(request, kv_pb2.GetByIndexRequest):
        require_select(request)
        request.filtered.CopyFrom(copy(request.select))
    elif request.HasField("prefix"):
        request.filtered.prefix = request.prefix
    else:
        request.filtered.range.CopyFrom(copy(request.range))


def with_plain_match(request: Request) -> Request:
    """The request with its match where it would be without a filter. Raises InvalidRequest.

    >>> set_filter(request := kv_pb2.ScanRequest(prefix=b"a"), '{"n":1}')
    >>> request.prefix, with_plain_match(request).prefix
    (b'', b'a')
    """
    if not request.HasField("filtered"):
        return request
    if not request.filter:
        raise InvalidRequest(Reason.QUERY_INVALID, "only a request with a `filter` has its match in `filtered`")
    plain = copy(request)  # REST sends its request again for the next page
    plain.ClearField("filtered")
    if isinstance(plain, kv_pb2.GetByIndexRequest):
        plain.select.CopyFrom(request.filtered)
    elif request.filtered.HasField("prefix"):
        plain.prefix = request.filtered.prefix
    elif request.filtered.HasField("range"):
        plain.range.CopyFrom(request.filtered.range)
    return plain


def with_plain_query(request: kv_pb2.DeleteMatchesRequest) -> kv_pb2.DeleteMatchesRequest:
    """Applies `with_plain_match` to the query of a deletion."""
    if not request.query.HasField("filtered"):
        return request
    plain = copy(request)
    plain.query.CopyFrom(with_plain_match(request.query))
    return plain
