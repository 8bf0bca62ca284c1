"""Answers Scan: pages of records in the order of their keys.

A scan is a query whose pairs are keys. Nodes are queried, and their answers merged, as for an index query
(index_query.py).
"""

from typing import TypeAlias

from ...api.errors import InvalidRequest
from ...api.limits import Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.topology import Topology
from ..runtime.event_loop import next_slice
from ..statemachine.encoding import decode_row
from ..statemachine.merge import Page
from ..statemachine.queries import QuerySpec
from ..storage.keyspace import Bounds, bounds_after, keys_between, keys_with_prefix
from . import page_token
from .index_query import (
    IndexQueries,
    describe_coverage,
    fill_record,
    groups_of,
    incomplete_error,
    merge_answers,
    next_token,
    page_limit,
)
from .local_query import MATCHES_PER_SLICE

NO_INDEX = ""

RangeRequest: TypeAlias = kv_pb2.ScanRequest | kv_pb2.DeleteRangeRequest


async def scan_page(
    request: kv_pb2.ScanRequest, queries: IndexQueries, limits: Limits, topology: Topology, deadline: float
) -> kv_pb2.ScanResponse:
    """Return one page of records. Raises InvalidRequest; Incomplete and DataLoss unless `allow_partial`."""
    check_selection(request, limits)
    bounds = selected_keys(request)
    checksum = page_token.query_checksum(
        NO_INDEX, request.WhichOneof("match") or "", bounds, descending=request.descending
    )
    if request.page_token:
        last = page_token.decode_position(request.page_token, checksum)
        bounds = bounds_after(bounds, last, descending=request.descending)
    spec = QuerySpec(
        index=NO_INDEX,
        bounds=bounds,
        descending=request.descending,
        limit=page_limit(request.limit, limits),
        bytes_max=limits.page_bytes_max,
        with_records=not request.keys_only,
    )
    groups = groups_of(topology)
    gathered = await queries.gather(groups, spec, request, deadline)
    page = merge_answers(gathered.answers, spec, groups)
    response = kv_pb2.ScanResponse(next_page_token=next_token(page, checksum))
    describe_coverage(response, gathered, topology)
    try:
        await fill_records(response, page, keys_only=request.keys_only)
    except ValueError as error:  # a row that another node has sent
        raise incomplete_error(groups) from error
    return response


def check_selection(request: RangeRequest, limits: Limits) -> None:
    """Raises InvalidRequest if the request selects no keys, or has a bound that no key can have."""
    kind = request.WhichOneof("match")
    if kind is None:
        raise InvalidRequest("QUERY_INVALID", "the request has no prefix or range")
    for bound in (request.prefix, request.range.start, request.range.end):
        if len(bound) > limits.key_bytes_max:
            raise too_large("KEY_TOO_LARGE", "a bound of the keys", len(bound), limits.key_bytes_max)
    if request.range.HasField("end") and request.range.start > request.range.end:
        raise InvalidRequest("QUERY_INVALID", "the range ends before it starts")


def selected_keys(request: RangeRequest) -> Bounds:
    """The bounds of the keys that a request selects."""
    if request.HasField("prefix"):
        return keys_with_prefix(request.prefix)
    return keys_between(request.range.start, request.range.end if request.range.HasField("end") else None)


async def fill_records(response: kv_pb2.ScanResponse, page: Page, *, keys_only: bool) -> None:
    """Add the records of the page to the response, in slices like `fill_matches`."""
    add = response.records.add
    for number, (key, row) in enumerate(page.matches):
        if number and number % MATCHES_PER_SLICE == 0:
            await next_slice()
        if keys_only:
            add(key=key)
        else:
            fill_record(add(), key, decode_row(row))
