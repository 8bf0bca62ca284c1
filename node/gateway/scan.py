"""Answers Scan: pages of records in the order of their keys, and counts of records.

A scan is a query whose pairs are keys. Nodes are queried, and their answers merged, as for an index query
(index_query.py). A count needs no order. It covers one partition after the other, so that nodes return numbers instead
of keys. Its page token has the next group (4 bytes), and the last key that was counted there, if there is one.
"""

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from ...api.errors import InvalidRequest
from ...api.limits import Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.topology import Topology
from ..runtime.event_loop import next_slice
from ..statemachine.encoding import decode_row
from ..statemachine.merge import Page
from ..statemachine.queries import GroupCount, QuerySpec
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
GROUP_BYTES = 4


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


async def count_page(
    request: kv_pb2.ScanRequest, queries: IndexQueries, limits: Limits, topology: Topology, deadline: float
) -> kv_pb2.ScanResponse:
    """Return the number of records in the next partitions, or in a part of the next one. Raises as `scan_page`."""
    check_selection(request, limits)
    bounds = selected_keys(request)
    checksum = page_token.query_checksum(NO_INDEX, "count", bounds, descending=False)
    groups, last = groups_of(topology), b""
    if request.page_token:
        groups, last = decode_count_position(page_token.decode_position(request.page_token, checksum), groups)
    if last:
        bounds = bounds_after(bounds, last, descending=False)
    asked = groups[:1] if last else groups
    spec = QuerySpec(
        index=NO_INDEX,
        bounds=bounds,
        descending=False,
        limit=limits.page_counted_max,
        bytes_max=limits.page_bytes_max,
        with_records=False,
        count_only=True,
    )
    gathered = await queries.gather(asked, spec, request, deadline)
    counted = sum_counts(asked, gathered.counts, gathered.missing)
    if not counted.groups and not counted.last:  # only an invalid answer of another node has no count for its groups
        raise incomplete_error(asked[:1])
    gathered.missing = [group for group in gathered.missing if group in asked[: counted.groups]]
    response = kv_pb2.ScanResponse(count=counted.records)
    describe_coverage(response, gathered, topology)
    if left := groups[counted.groups :]:
        position = left[0].to_bytes(GROUP_BYTES, "big") + counted.last
        response.next_page_token = page_token.encode(position, checksum)
    return response


class Counted(NamedTuple):
    """The sum of a page: `records` in the first `groups` groups, and in the next one up to `last`, if it is set."""

    records: int
    groups: int
    last: bytes = b""


def sum_counts(groups: Sequence[int], counts: Mapping[int, GroupCount], missing: Container[int]) -> Counted:
    """Add the counts up to the first group that was not counted completely. Missing groups count as empty.

    >>> sum_counts([1, 2, 3], {1: GroupCount(1, 10), 2: GroupCount(2, 5, b"k")}, [])
    Counted(records=15, groups=1, last=b'k')
    """
    records = 0
    for position, group in enumerate(groups):
        if group in missing:
            continue
        count = counts.get(group)
        if count is None:
            return Counted(records, position)
        records += count.pairs
        if count.last:
            return Counted(records, position, count.last)
    return Counted(records, len(groups))


def decode_count_position(position: bytes, groups: Sequence[int]) -> tuple[Sequence[int], bytes]:
    """Return the groups that are left, and the last key that was counted in the first one. Raises InvalidRequest."""
    group = int.from_bytes(position[:GROUP_BYTES], "big")
    if len(position) < GROUP_BYTES or group not in groups:
        raise page_token.invalid_token("the page token is damaged")
    return groups[groups.index(group) :], position[GROUP_BYTES:]


def check_selection(request: kv_pb2.ScanRequest, limits: Limits) -> None:
    """Raises InvalidRequest if the request selects no keys, or has a bound that no key can have."""
    kind = request.WhichOneof("match")
    if kind is None:
        raise InvalidRequest("QUERY_INVALID", "the scan has no prefix or range")
    for bound in (request.prefix, request.range.start, request.range.end):
        if len(bound) > limits.key_bytes_max:
            raise too_large("KEY_TOO_LARGE", "a bound of the scan", len(bound), limits.key_bytes_max)
    if request.range.HasField("end") and request.range.start > request.range.end:
        raise InvalidRequest("QUERY_INVALID", "the range ends before it starts")


def selected_keys(request: kv_pb2.ScanRequest) -> Bounds:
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
