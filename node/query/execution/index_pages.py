"""Serves GetByIndex, which names its index and selects values in it, and ListIndexes.

`index_page` gets a plan from the planner, reads one page through the pipeline (pipeline.py), and builds the response. A
*pair* is an index value with a key. A *claim* lists the keys that may hold one value of a unique index.
"""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from ....api._internal.indexes.index_values import split_fields, without_directions
from ....api._internal.keys import common_prefixes
from ....api._internal.wire import page_token
from ....api._internal.wire.claims import whole_values
from ....api._internal.wire.merge import Match
from ....api._internal.wire.positions import position_in, token_of
from ....api.limits import Limits
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.access import Permissions, Right
from ....ring.feature_levels import WALKS_LEVEL
from ....ring.topology import Topology
from ...reading.continued_counts import BY_SCANNING, BY_SORTING
from ...router.records import fill_record, incomplete_error
from ...statemachine.encoding import decode_row
from ...statemachine.levels import not_enabled
from ...statemachine.query_spec import (
    NO_INDEX,
    WHOLE_PAIR,
    WHOLE_VALUE,
    CountProgress,
    Output,
    PageLimits,
    QuerySpec,
    Source,
)
from ...storage.keyspace import NOTHING, Bounds, bounds_after, bounds_from, split_pair
from ..planning.plans import Plan, Reading, groups_of, reading_of
from ..planning.selection_ranges import bounds_of_keys, fields_of
from .coalesced_lookups import may_be_coalesced
from .counts import count_page
from .key_walk import WalkPosition, is_walk
from .pipeline import Pipeline
from .pipeline_types import QueryContext, QuerySelection, has_claims, page_limit, plan_checksum
from .responses import describe, fill_messages, fill_stored
from .scatter_gather import ScatterGather
from .visible_matches import skipping_until


async def index_page(
    pipeline: Pipeline,
    request: kv_pb2.GetByIndexRequest,
    topology: Topology,
    deadline: float,
    user: Permissions | None,
    plan: Plan,
) -> kv_pb2.GetByIndexResponse:
    """One page of the matches that the user may read, or of their count. Raises InvalidRequest, and as `Pipeline`."""
    response = kv_pb2.GetByIndexResponse()
    fields = len(plan.definition.fields) if plan.definition else 1
    claimed_by: Sequence[str] = ()
    claim_names: Sequence[str] = ()
    if has_claims(plan, topology):
        claim_names = [request.index, *(each.index for each in request.where)]
        if not plan.spec.source.ranges and whole_values(request, fields) is not None:
            claimed_by = claim_names
        if request.stored_format:
            response.claims.name = plan.spec.source.index
            response.claims.fields = fields
            response.claims.descending.extend(sorted(plan.definition.descending) if plan.definition else ())
    hides_keys = False
    if user is not None and not user.allows(Right.READ):
        plan = plan._replace(spec=plan.spec.with_test(key_prefixes=tuple(user.prefixes[Right.READ])))
        hides_keys = True
    selection = QuerySelection(plan, bool(request.hash_tag), hides_keys, claimed_by, claim_names=claim_names)
    is_count = request.count_only or request.count_by_value
    context = QueryContext(
        topology, deadline, user, reading_of(request), request.shares, request.explain and not is_count
    )
    if is_count:
        selection = _within(selection, request, topology, pipeline.scatter_gather.limits)
        response.is_within_prefix = bool(request.counted_prefix)
        await (_list_entries if is_walk(request, topology) else _count)(pipeline, request, selection, context, response)
        return response
    checksum = plan_checksum(plan, request.WhichOneof("match") or "", descending=request.descending)
    limit = page_limit(request.limit, pipeline.scatter_gather.limits)
    spec = page_spec(
        plan, limit, request.page_token, checksum, descending=request.descending, with_records=request.with_records
    )
    if request.start_at:
        spec = spec.with_source(bounds=bounds_from(spec.source.bounds, request.start_at, descending=request.descending))
    found = await pipeline.page(selection, spec, context)
    describe(response, found, plan, topology, checksum)
    response.is_compound = fields > 1
    if may_be_coalesced(selection, context):
        response.join_offer = b"\x01"  # any non-empty value lets clients coalesce such lookups
    if found.page.more:
        response.next_page_token = page_token.after_page(found.page, checksum)
    if request.stored_format:
        fill_stored(response.stored, found.page.matches, with_records=request.with_records)
    else:
        await fill_messages(partial(_add_matches, request, plan, response), found.page.matches, plan)
    return response


def page_spec(
    plan: Plan, limit: int, token: bytes, checksum: bytes, *, descending: bool = False, with_records: bool = False
) -> QuerySpec:
    """The query for the matches after a token. Raises InvalidRequest."""
    spec = plan.spec
    source = spec.source
    bounds = source.bounds
    if spec.test.key_prefixes and source.before_keys == bounds.start:
        bounds = bounds_of_keys(bounds, spec.test.key_prefixes)
    if spec.test.key_prefixes and source.ranges and not source.united:
        source = replace(source, ranges=[_readable_part(source, each, spec) for each in source.ranges])
    if token:
        bounds = bounds_after(bounds, page_token.decode(token, checksum), descending=descending)
    if descending or bounds is not source.bounds:
        source = replace(source, bounds=bounds, descending=descending)
    limits = PageLimits(limit, spec.limits.bytes_max, examined_max=spec.limits.matches_max)
    return QuerySpec(source, limits, spec.test, Output(with_records, spec.result.fields))


def _readable_part(source: Source, bounds: Bounds, spec: QuerySpec) -> Bounds:
    """Narrow the range of one index value to the user's prefixes, so that leaders skip fewer hidden entries.

    A leader that stops between two ranges reports the start of the second as read. A prefix can itself be a key, so the
    range starts just before it.
    """
    if replace(source, bounds=bounds).before_keys != bounds.start:
        return bounds
    first = min(spec.test.key_prefixes)
    before_first = first[:-1] + (bytes([first[-1] - 1, 0xFF]) if any(first[-1:]) else b"")  # lowers the last byte
    return Bounds(bounds.start + before_first, bounds_of_keys(bounds, spec.test.key_prefixes).end)


def _shown(value: bytes, plan: Plan) -> bytes:
    """An index value as callers see it, which does not depend on the directions of the index's fields."""
    return without_directions(value) if plan.definition and plan.definition.descending else value


def _add_matches(
    request: kv_pb2.GetByIndexRequest, plan: Plan, response: kv_pb2.GetByIndexResponse, matches: Sequence[Match]
) -> None:
    add, with_records = response.matches.add, request.with_records
    for pair, row in matches:
        value, key = split_pair(pair)
        # In place: protobuf copies a message that is added to another.
        match = add(key=key, index_value=_shown(value, plan))
        if with_records:
            fill_record(match.record, key, decode_row(row))


async def _count(
    pipeline: Pipeline,
    request: kv_pb2.GetByIndexRequest,
    selection: QuerySelection,
    context: QueryContext,
    response: kv_pb2.GetByIndexResponse,
) -> None:
    plan = selection.plan
    leading: list[int] = []
    counted = 0  # how many leading fields group the count; 0 for a plain total
    if request.count_by_value:
        leading = [len(each.any_of.values) for each in fields_of(request, plan.definition) if each.HasField("any_of")]
        fields = len(plan.definition.fields) if plan.definition else 1
        counted = min(fields, len(leading) + 1) if fields > 1 else WHOLE_VALUE
    checksum = plan_checksum(plan, "values" if counted else "count", *plan.spec.test.key_prefixes)
    found = await pipeline.count(selection, context, request.page_token, checksum, fields=counted)
    describe(response, found, plan, context.topology, checksum)
    response.next_page_token = found.count_token
    is_one_field = counted > 0 and all(size == 1 for size in leading[: counted - 1])

    def fill(values: Sequence[bytes]) -> None:
        for value in values:
            shown = _shown(value, plan)
            response.value_counts.add(
                value=split_fields(shown)[-1] if is_one_field else shown, count=found.values[value]
            )

    await fill_messages(fill, sorted(found.values, key=partial(_shown, plan=plan)), plan)


def _within(
    selection: QuerySelection, request: kv_pb2.GetByIndexRequest, topology: Topology, limits: Limits
) -> QuerySelection:
    """Restrict a count to the keys that have the counted prefix and that the user may read.

    Raises Unsupported while a node may count others too. A token shows that another gateway knows the level.
    """
    if request.counted_prefix:
        limits.check_key(request.counted_prefix)
    elif not selection.hides_keys:
        return selection
    if topology.feature_level < WALKS_LEVEL and not request.page_token:
        raise not_enabled(WALKS_LEVEL, topology.feature_level)
    spec = selection.plan.spec
    prefixes = common_prefixes(spec.test.key_prefixes if selection.hides_keys else [b""], request.counted_prefix)
    spec = spec.with_test(key_prefixes=prefixes)
    if not prefixes:  # to a leader, that means all keys
        spec = spec.with_source(bounds=NOTHING, ranges=())
        selection = replace(selection, claimed_by=())
    elif spec.source.before_keys == spec.source.bounds.start and len(prefixes) == 1 and not request.walk:
        # Other counts, and walks, may scan records, whose entries have no keys to compare with such bounds.
        spec = spec.with_source(bounds=bounds_of_keys(spec.source.bounds, prefixes))
    return replace(selection, plan=selection.plan._replace(spec=spec))


async def _list_entries(
    pipeline: Pipeline,
    request: kv_pb2.GetByIndexRequest,
    selection: QuerySelection,
    context: QueryContext,
    response: kv_pb2.GetByIndexResponse,
) -> None:
    checksum = plan_checksum(selection.plan, "entries")
    start = position_in(request.page_token, checksum, WalkPosition) if request.page_token else None
    pairs, following = await next_entries(pipeline.scatter_gather, selection, context, start)
    pipeline.routes.add_read(has_tag=selection.has_tag)
    response.next_page_token = token_of(following, checksum)
    response.walked.SetInParent()

    def fill(some: Sequence[bytes]) -> None:
        entries = list(map(split_pair, some))
        response.walked.values.extend([_shown(value, selection.plan) for value, _ in entries])
        response.walked.keys.extend([key for _, key in entries])

    await fill_messages(fill, pairs, selection.plan)


async def index_sizes(
    scatter_gather: ScatterGather, request: kv_pb2.ListIndexesRequest, topology: Topology, deadline: float
) -> kv_pb2.ListIndexesResponse:
    """One page of the count of all indexes. Raises as `count_page`."""
    source = Source(NO_INDEX, Bounds(b"", b""), all_indexes=True)
    limits = PageLimits(scatter_gather.limits.page_counted_max, scatter_gather.limits.page_bytes_max)
    plan = Plan(QuerySpec(source, limits, result=Output(count_only=True)), groups_of(topology), None, {})
    context, checksum = QueryContext(topology, deadline, None, Reading()), plan_checksum(plan, "indexes")
    found = await count_page(scatter_gather, QuerySelection(plan), plan.spec, context, request.page_token, checksum)
    response = kv_pb2.ListIndexesResponse(next_page_token=found.count_token, inexact=found.is_inexact)
    for name, entries, size in found.indexes:
        response.indexes.add(name=name, entries=entries, bytes=size)
    return response


async def next_entries(
    scatter_gather: ScatterGather, selection: QuerySelection, context: QueryContext, start: WalkPosition | None
) -> tuple[list[bytes], WalkPosition | None]:
    """List the next entries that a count would count, for a client that must test their records or keys itself.

    Positions are those of `KeyWalk.next_keys`. Each read asks as many partitions as fit in a page.
    """
    clock, groups = scatter_gather.router.clock, len(selection.plan.groups)
    stop_at = skipping_until(clock, context.deadline)
    position = start or WalkPosition(0, groups)
    while True:
        pairs, position = await _read_entries(scatter_gather, selection, context, position)
        if position.done >= groups:
            return pairs, None
        if pairs or clock.now() >= stop_at:
            return pairs, position


async def _read_entries(
    scatter_gather: ScatterGather, selection: QuerySelection, context: QueryContext, position: WalkPosition
) -> tuple[list[bytes], WalkPosition]:
    plan = selection.plan
    if not (groups := plan.groups[position.done : position.done + position.span]):
        raise page_token.damaged_token()
    if len(groups) == 1:
        return await _read_entries_by_key(scatter_gather, selection, context, groups, position)
    limit = scatter_gather.limits.page_examined_max
    spec = plan.spec.with_limits(matches_max=limit, examined_max=limit)
    page = (await scatter_gather.gather(groups, spec, context.reading, context.deadline)).merge(spec, groups)
    if page.more:
        return [], replace(position, span=len(groups) // 2)
    return [pair for pair, _ in page.matches], position.after_groups()


async def _read_entries_by_key(
    scatter_gather: ScatterGather,
    selection: QuerySelection,
    context: QueryContext,
    groups: Sequence[int],
    position: WalkPosition,
) -> tuple[list[bytes], WalkPosition]:
    progress = CountProgress(BY_SCANNING if position.must_scan else BY_SORTING, position.last_key, selection.key_prefix)
    spec = selection.plan.spec.with_result(count_only=True, counted_fields=WHOLE_PAIR, progress=progress)
    count = (await scatter_gather.gather(groups, spec, context.reading, context.deadline)).counts.get(groups[0])
    if count is None or not count.mark:  # an invalid answer of a node
        raise incomplete_error(groups)
    pairs = [pair for pair, _ in count.values]
    if not count.last:
        return pairs, position.after_groups()
    return pairs, replace(position, last_key=count.last, must_scan=count.mark == BY_SCANNING)
