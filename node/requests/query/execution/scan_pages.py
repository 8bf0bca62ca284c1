"""Serves Scan, as a query through the pipeline (pipeline.py) that reads the keys of records instead of an index.

A scan of a segment asks only the partitions of that segment, and one of a hash tag only its partition.
"""

from collections.abc import Sequence
from typing import TypeAlias

from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import Limits, too_large
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import page_token
from ringhold.core.wire.hash_tags import tagged_key
from ringhold.core.wire.merge import Match
from ringhold.node.base.runtime.slices import ITEM_WORK
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.statemachine.query_spec import NO_INDEX, Output, PageLimits, QuerySpec, RecordTest, Source
from ringhold.node.state.storage.keyspace import Bounds, bounds_after, bounds_from, keys_between, keys_with_prefix
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...router.records import fill_record
from ..large_queries import QueryWeight
from ..planning.plans import Plan, groups_of, reading_of
from ..planning.request_filters import filter_of
from .pipeline import Pipeline
from .pipeline_types import QueryContext, QuerySelection, page_limit, plan_checksum
from .responses import describe, fill_messages, fill_stored

RangeRequest: TypeAlias = kv_pb2.ScanRequest | kv_pb2.DeleteRangeRequest


async def scan_page(
    pipeline: Pipeline,
    request: kv_pb2.ScanRequest,
    topology: Topology,
    deadline: float,
    weight: QueryWeight | None = None,
) -> kv_pb2.ScanResponse:
    """One page of records, or of their count. Raises InvalidRequest, and as `Pipeline`."""
    selection = scanned(request, topology, pipeline.scatter_gather.limits)
    context = QueryContext(topology, deadline, None, reading_of(request, weight), request.shares)
    response = await (_count if request.count_only else _records)(pipeline, request, selection, context)
    if not request.filter:
        response.examined = 0
    return response


def scanned(request: kv_pb2.ScanRequest, topology: Topology, limits: Limits) -> QuerySelection:
    """The records that a scan selects. Raises InvalidRequest."""
    check_selection(request, limits)
    spec = QuerySpec(
        source=Source(NO_INDEX, selected_keys(request)),
        limits=PageLimits(limits.page_counted_max, limits.page_bytes_max, limits.page_examined_max),
        test=RecordTest(filter=filter_of(request, topology)),
    )
    return QuerySelection(
        Plan(spec, selected_groups(request, topology), None, {}), has_tag=tagged_key(request) is not None
    )


async def _count(
    pipeline: Pipeline, request: kv_pb2.ScanRequest, selection: QuerySelection, context: QueryContext
) -> kv_pb2.ScanResponse:
    plan, token = selection.plan, request.page_token
    checksum = plan_checksum(plan, "count" + segment_name(request))
    found = await pipeline.count(selection, context, token, checksum)
    response = kv_pb2.ScanResponse(next_page_token=found.count_token)
    describe(response, found, plan, context.topology, checksum)
    return response


async def _records(
    pipeline: Pipeline, request: kv_pb2.ScanRequest, selection: QuerySelection, context: QueryContext
) -> kv_pb2.ScanResponse:
    plan, descending, with_records = selection.plan, request.descending, not request.keys_only
    checksum = plan_checksum(plan, (request.WhichOneof("match") or "") + segment_name(request), descending=descending)
    bounds = bounds_from(plan.spec.source.bounds, request.start_at, descending=descending)
    if request.page_token:
        bounds = bounds_after(bounds, page_token.decode_position(request.page_token, checksum), descending=descending)
    limits = replace(plan.spec.limits, matches_max=page_limit(request.limit, pipeline.scatter_gather.limits))
    spec = QuerySpec(Source(NO_INDEX, bounds, descending), limits, plan.spec.test, Output(with_records))
    found = await pipeline.page(selection, spec, context)
    response = kv_pb2.ScanResponse(next_page_token=page_token.after_page(found.page, checksum))
    describe(response, found, plan, context.topology, checksum)
    if request.stored_format:
        fill_stored(response.stored, found.page.matches, with_records=with_records)
        return response
    add = response.records.add

    def fill(matches: Sequence[Match]) -> None:
        for key, row in matches:
            if with_records:
                fill_record(add(), key, decode_row(row))
            else:
                add(key=key)

    await fill_messages(fill, found.page.matches, plan, ITEM_WORK // 2)
    return response


def check_selection(request: RangeRequest, limits: Limits) -> None:
    """Check that a request has a prefix or a range, with bounds that keys can have. Raises InvalidRequest."""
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


def selected_groups(request: kv_pb2.ScanRequest, topology: Topology) -> Sequence[int]:
    """The group of the request's hash tag, those of its segment, or all. Raises InvalidRequest."""
    if (key := tagged_key(request)) is not None:
        return [group_of_partition(partition_of(key, topology.partitions))]
    if not request.HasField("segment"):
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


def segment_name(request: kv_pb2.ScanRequest) -> str:
    """The request's segment for the checksum of its page tokens; empty if it has none."""
    if not request.HasField("segment"):
        return ""
    return f" {request.segment.number}/{request.segment.total}"
