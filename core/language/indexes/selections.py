"""Inspects and rewrites index requests, for clients and gateways. A query's *match* says which values it selects."""

from copy import copy

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2

from .index_values import TYPED_START


def requested_definition(request: indexes_pb2.CreateIndexRequest) -> indexes_pb2.IndexDefinition:
    return request.partial_definition if request.HasField("partial_definition") else request.definition


def require_select(query: kv_pb2.GetByIndexRequest) -> None:
    """Moves the match into `select`. Page tokens cover the form of a match, so a query must keep its form."""
    match query.WhichOneof("match"):
        case "equals":
            value = query.equals
            query.select.fields.add().any_of.values.add().value = value  # in place, which takes half the time
        case "prefix":
            field = kv_pb2.FieldSelection(prefix=query.prefix)
            query.select.fields.append(field)
        case "range":
            field = kv_pb2.FieldSelection(range=query.range)
            query.select.fields.append(field)


def exclude_start(query: kv_pb2.GetByIndexRequest) -> None:
    """Leaves out the start of the range with which the match ends."""
    require_select(query)
    last = query.select.fields[-1]
    last.range_after.CopyFrom(copy(last.range))


def selects_whole_index(query: kv_pb2.GetByIndexRequest) -> bool:
    """Whether the match has all values or all strings, as it does when its bounds are missing or empty."""
    fields = (query.filtered if query.HasField("filtered") else query.select).fields
    if query.WhichOneof("match") in ("select", "filtered") and not fields:
        return True
    first = fields[0] if fields else query
    if isinstance(first, kv_pb2.FieldSelection) and first.HasField("range_after"):
        first = kv_pb2.FieldSelection(range=first.range_after)  # an empty start is often a variable that was not set
    if first.HasField("range"):
        return not first.range.start and (not first.range.HasField("end") or first.range.end == TYPED_START)
    return first.HasField("prefix") and not first.prefix


def check_whole_index(query: kv_pb2.GetByIndexRequest, whole_index: bool) -> None:
    """Raises InvalidRequest unless a delete says whether it means all. An empty match is often an unset variable."""
    if selects_whole_index(query) != whole_index:
        message = "give either a value, a prefix or a range that is not empty, or whole_index"
        raise InvalidRequest(Reason.QUERY_INVALID, message)


def allows_partial_results(request: kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest | queries_pb2.QueryRequest) -> bool:
    """Whether a client can merge the page from all leaders' partial results. For a count, only the first page."""
    if request.consistency == kv_pb2.CONSISTENCY_STALE:
        return False
    if request.count_only and request.page_token:
        return False
    if isinstance(request, kv_pb2.GetByIndexRequest):
        return not (request.allow_partial or request.hash_tag or request.count_by_value or request.explain)
    if isinstance(request, kv_pb2.ScanRequest):
        return not (request.allow_partial or request.HasField("segment"))
    return not (request.criteria.hash_tag or request.explain or request.walk or request.offset)
