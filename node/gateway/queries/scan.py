"""Answers Scan: pages of records in the order of their keys.

A scan is a query whose pairs are keys. Nodes are queried, and their answers merged, as for an index query
(coverage.py). A scan of a segment asks only the partitions of that segment, and one of a hash tag only its partition.
"""

from collections.abc import Sequence
from typing import TypeAlias

from ....api._internal.wire import page_token
from ....api._internal.wire.hash_tags import tagged_key
from ....api._internal.wire.merge import Match
from ....api.errors import InvalidRequest, Reason
from ....api.limits import Limits, too_large
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.hashing import partition_of
from ....ring.topology import Topology, group_of_partition
from ...runtime.slices import ITEM_WORK, in_portions
from ...statemachine.encoding import decode_row
from ...statemachine.query_spec import (
    NO_INDEX,
    Output,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
)
from ...storage.keyspace import Bounds, bounds_after, bounds_from, keys_between, keys_with_prefix
from ..records import fill_record, incomplete_error
from .coverage import Coverage, PageRequest, reading_of
from .filters import filter_identity, filter_of
from .index_query import groups_of, page_limit
from .shares import fill_share, fill_stored

RangeRequest: TypeAlias = kv_pb2.ScanRequest | kv_pb2.DeleteRangeRequest


async def scan_page(
    coverage: Coverage, request: kv_pb2.ScanRequest, topology: Topology, deadline: float
) -> kv_pb2.ScanResponse:
    """Return one page of records. Raises InvalidRequest; Incomplete and DataLoss unless `allow_partial`."""
    limits = coverage.limits
    check_selection(request, limits)
    bounds = selected_keys(request)
    groups = selected_groups(request, topology)
    kind = (request.WhichOneof("match") or "") + segment_name(request)
    wanted = filter_of(request, topology)
    checksum = page_token.query_checksum(
        NO_INDEX, kind, bounds, *filter_identity(wanted), descending=request.descending
    )
    if request.page_token:
        last = page_token.decode_position(request.page_token, checksum)
        bounds = bounds_after(bounds, last, descending=request.descending)
    spec = QuerySpec(
        source=Source(
            index=NO_INDEX,
            bounds=bounds_from(bounds, request.start_at, descending=request.descending),
            descending=request.descending,
        ),
        limits=PageLimits(
            matches_max=page_limit(request.limit, limits),
            bytes_max=limits.page_bytes_max,
            examined_max=limits.page_examined_max,
        ),
        test=RecordTest(filter=wanted),
        result=Output(with_records=not request.keys_only),
    )
    if request.shares:
        return await fill_share(kv_pb2.ScanResponse(), coverage, topology, spec, request.shares, checksum, deadline)
    gathered = await coverage.gather(groups, spec, reading_of(request), deadline)
    page = gathered.merge(spec, groups)
    response = kv_pb2.ScanResponse(next_page_token=page_token.after_page(page, checksum))
    gathered.describe(response, topology)
    if request.filter:
        response.examined = gathered.examined
    if request.stored_format:
        fill_stored(response.stored, page.matches, with_records=spec.result.with_records)
        return response
    add = response.records.add

    def fill(matches: Sequence[Match]) -> None:
        for key, row in matches:
            if spec.result.with_records:
                fill_record(add(), key, decode_row(row))
            else:
                add(key=key)

    try:
        await in_portions(fill, page.matches, ITEM_WORK // 2)
    except ValueError as error:  # a row that another node has sent
        raise incomplete_error(groups) from error
    return response


def check_selection(request: RangeRequest, limits: Limits) -> None:
    """Raises InvalidRequest if the request selects no keys, or has a bound that no key can have."""
    if request.WhichOneof("match") not in ("prefix", "range"):  # `selected_keys` would take another for all keys
        raise InvalidRequest(Reason.QUERY_INVALID, "the request has no prefix or range")
    for bound in (request.prefix, request.range.start, request.range.end):
        if len(bound) > limits.key_bytes_max:
            raise too_large(Reason.KEY_TOO_LARGE, "a bound of the keys", len(bound), limits.key_bytes_max)
    if request.range.HasField("end") and request.range.start > request.range.end:
        raise InvalidRequest(Reason.QUERY_INVALID, "the range ends before it starts")


def selected_keys(request: RangeRequest) -> Bounds:
    """The bounds of the keys that a request selects."""
    if request.HasField("prefix"):
        return keys_with_prefix(request.prefix)
    return keys_between(request.range.start, request.range.end if request.range.HasField("end") else None)


def selected_groups(request: PageRequest, topology: Topology) -> Sequence[int]:
    """The group of the request's hash tag, those of its segment, or all. Raises InvalidRequest."""
    if (key := tagged_key(request)) is not None:
        return [group_of_partition(partition_of(key, topology.partitions))]
    if not isinstance(request, kv_pb2.ScanRequest) or not request.HasField("segment"):
        return groups_of(topology)
    number, total, partitions = request.segment.number, request.segment.total, topology.partitions
    if not number < total <= partitions or total.bit_count() != 1:
        message = (
            f"there is no segment {number} of {total}: segments are numbered from 0, "
            f"and their total is a power of two from 1 to {partitions}"
        )
        raise InvalidRequest(Reason.QUERY_INVALID, message, {"limit": str(partitions)})
    size = partitions // total
    return [group_of_partition(partition) for partition in range(number * size, (number + 1) * size)]


def segment_name(request: PageRequest) -> str:
    """The request's segment for the checksum of its page tokens; empty if it has none."""
    if not isinstance(request, kv_pb2.ScanRequest) or not request.HasField("segment"):
        return ""
    return f" {request.segment.number}/{request.segment.total}"
