"""Serves GetByIndex, which names its index and selects values in it, and ListIndexes.

`IndexPages.page` has the planner turn the request into a *plan*: the partitions to ask, and the ranges of the index to
read in them. `index_page` then takes three steps. It *selects*, which adds the user's permissions to the plan. It
*reads* one page through the pipeline (pipeline.py). And it *responds* with the matches and a page token.

An index is ordered by *pairs*, each an index value with a record's key. A page token has the pair after which the next
page begins, and a checksum of the plan, so that it can't continue another query. A request may instead ask for the
number of matches, in total or by value, which also comes in pages. See docs/internals/query-execution.md.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from ringhold.api.errors import RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.index_values import split_fields, without_directions
from ringhold.core.language.keys import common_prefixes
from ringhold.core.wire import page_token
from ringhold.core.wire.claims import whole_values
from ringhold.core.wire.merge import Match
from ringhold.core.wire.positions import position_in, token_of
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.statemachine.query_spec import NO_INDEX, WHOLE_VALUE, Output, PageLimits, QuerySpec, Source
from ringhold.node.state.storage.keyspace import NOTHING, Bounds, bounds_after, bounds_from, split_pair
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import Topology

from ...router.records import fill_record
from ..borrowed_readings import Lenders
from ..large_queries import QueryWeight
from ..planning.planner import Planner
from ..planning.plans import Plan, Reading, groups_of, reading_of
from ..planning.selection_ranges import bounds_of_keys, fields_of
from .coalescing_offers import may_be_coalesced
from .counts import count_page
from .entry_walk import next_entries
from .key_walk import WalkPosition
from .partial_results import offers_partial_results
from .pipeline import Pipeline
from .pipeline_types import QueryContext, QuerySelection, has_claims, page_limit, plan_checksum
from .responses import describe, fill_messages, fill_stored, mark_as_stale
from .scatter_gather import ScatterGather


class Grouping(NamedTuple):
    """How a count is divided by index value."""

    fields: int
    """The number of leading fields that form a counted value, or WHOLE_VALUE, or 0 for a plain total."""
    shows_last_field: bool
    """The request fixes all of those fields but the last, so the response shows only that one."""


TOTAL = Grouping(0, shows_last_field=False)


class IndexPages:
    """Answers the GetByIndex requests of one gateway. `topology` returns the newest topology."""

    def __init__(
        self, *, pipeline: Pipeline, planner: Planner, lenders: Lenders, topology: Callable[[], Topology]
    ) -> None:
        self._lenders = lenders
        self._pipeline = pipeline
        self._planner = planner
        self._topology = topology

    def page(
        self, request: kv_pb2.GetByIndexRequest, deadline: float, user: Permissions | None, weight: QueryWeight | None
    ) -> Awaitable[kv_pb2.GetByIndexResponse]:
        """Answer a request. One with a filter first borrows the readings of indexes. Raises as `_page`."""
        if not request.filter:
            return self._page(request, deadline, user, weight)
        return self._lenders.run(request, lambda it: self._page(it, deadline, user, weight), deadline)

    async def _page(
        self, request: kv_pb2.GetByIndexRequest, deadline: float, user: Permissions | None, weight: QueryWeight | None
    ) -> kv_pb2.GetByIndexResponse:
        """Plan the query, and read a page by that plan. Raises as `Plans` and `index_page`."""
        topology = self._topology()
        is_offered = offers_partial_results(request, user)
        allows_stale = request.consistency == kv_pb2.CONSISTENCY_STALE  # the planner may clear the field
        plans = self._planner.for_page(request, topology, deadline, user)
        while True:
            try:
                plan = await plans.next()
                response = await index_page(self._pipeline, request, topology, deadline, user, plan, weight)
                break
            except (CatalogDiffers, RingholdError) as error:  # the gateway's catalog of indexes may be outdated
                await plans.revise(error)
        response.offers_shares = is_offered  # the Python client may then ask the leaders, and merge their answers
        if allows_stale:
            mark_as_stale(response)
        return response


async def index_page(
    pipeline: Pipeline,
    request: kv_pb2.GetByIndexRequest,
    topology: Topology,
    deadline: float,
    user: Permissions | None,
    plan: Plan,
    weight: QueryWeight | None = None,
) -> kv_pb2.GetByIndexResponse:
    """Return one page of the matches that the user may read, or of their count.

    Raises InvalidRequest, and as `Pipeline`.
    """
    # Select.
    response = kv_pb2.GetByIndexResponse()
    if plan.definition is not None:
        response.is_declared, response.index_prefix = True, plan.definition.prefix
    selection = _selection_of(request, plan, topology, user)
    plan = selection.plan
    if selection.claim_names and request.stored_format:
        _describe_claims(response, plan)
    is_count = request.count_only or request.count_by_value
    explains = request.explain and not is_count
    context = QueryContext(topology, deadline, user, reading_of(request, weight), request.shares, explains)
    if is_count:
        await _count_or_walk(pipeline, request, selection, context, response)
        return response

    # Read.
    checksum = plan_checksum(plan, request.WhichOneof("match") or "", descending=request.descending)
    limit = page_limit(request.limit, pipeline.scatter_gather.limits)
    spec = page_spec(
        plan, limit, request.page_token, checksum, descending=request.descending, with_records=request.with_records
    )
    if request.start_at:
        spec = spec.with_source(bounds=bounds_from(spec.source.bounds, request.start_at, descending=request.descending))
    found = await pipeline.page(selection, spec, context)

    # Respond.
    describe(response, found, plan, topology, checksum)
    response.is_compound = _field_count(plan) > 1
    if may_be_coalesced(selection, context):
        response.join_offer = b"\x01"  # any non-empty value lets clients coalesce such lookups
    if found.page.more:
        response.next_page_token = page_token.after_page(found.page, checksum)
    if request.stored_format:  # the client decodes the stored rows itself
        fill_stored(response.stored, found.page.matches, with_records=request.with_records)
    else:
        await fill_messages(partial(_add_matches, request, plan, response), found.page.matches, plan)
    return response


def _selection_of(
    request: kv_pb2.GetByIndexRequest, plan: Plan, topology: Topology, user: Permissions | None
) -> QuerySelection:
    """Restrict a plan to the keys that the user may read, and note whether claims can answer it.

    Usually the index is not unique and the user may read all keys, so neither branch is taken.

    Each value of a unique index has a *claim*, which lists the keys that may hold it. `claim_names` is set whenever
    the index has claims, and names it and the indexes of the `where` conditions. The pipeline may then use claims to
    correct a page of several values. `claimed_by` is the same list, but set only if the request is for exactly one
    value. The pipeline then reads that value's claim instead of asking all partitions.
    """
    claim_names: Sequence[str] = ()
    claimed_by: Sequence[str] = ()
    if has_claims(plan, topology):
        claim_names = [request.index, *(each.index for each in request.where)]
        is_one_value = not plan.spec.source.ranges and whole_values(request, _field_count(plan)) is not None
        if is_one_value:
            claimed_by = claim_names
    hides_keys = False
    if user is not None and not user.allows(Right.READ):  # the user may read only some prefixes
        plan = plan._replace(spec=plan.spec.with_test(key_prefixes=tuple(user.prefixes[Right.READ])))
        hides_keys = True
    return QuerySelection(plan, bool(request.hash_tag), hides_keys, claimed_by, claim_names=claim_names)


def _field_count(plan: Plan) -> int:
    """The number of fields in the plan's index. An index of explicit entries has no definition, and one field."""
    return len(plan.definition.fields) if plan.definition else 1


def _describe_claims(response: kv_pb2.GetByIndexResponse, plan: Plan) -> None:
    """Tell the client what it needs to send later lookups in this unique index straight to the leader of a claim."""
    response.claims.name = plan.spec.source.index
    response.claims.fields = _field_count(plan)
    response.claims.descending.extend(sorted(plan.definition.descending) if plan.definition else ())


def page_spec(
    plan: Plan, limit: int, token: bytes, checksum: bytes, *, descending: bool = False, with_records: bool = False
) -> QuerySpec:
    """Narrow a plan's query to one page: at most `limit` matches after the token. Raises InvalidRequest."""
    spec = plan.spec
    source = spec.source
    bounds = source.bounds

    # Rare: the user may read only some key prefixes. Leaders test every key anyway, so this branch only saves work.
    if spec.test.key_prefixes:
        # The pairs of one index value are in the order of their keys, so its range can begin and end at the prefixes.
        # `before_keys` is the encoded value that precedes the key in all pairs, or None if the bounds span several.
        is_one_value = source.before_keys == bounds.start
        if is_one_value:
            bounds = bounds_of_keys(bounds, spec.test.key_prefixes)
        # A list of values has a range for each. Those of a `united` source, which reads several indexes for an `$or`,
        # are left as they are.
        if source.ranges and not source.united:
            source = replace(source, ranges=[_readable_part(source, each, spec) for each in source.ranges])

    # The usual path: continue after the previous page, if there was one.
    if token:
        bounds = bounds_after(bounds, page_token.decode(token, checksum), descending=descending)
    if descending or bounds is not source.bounds:
        source = replace(source, bounds=bounds, descending=descending)

    # A plan's limits are those of a count, for which `matches_max` is the number of pairs that a leader may read. A
    # page returns only `limit` matches, but may examine that same number of pairs to find them.
    limits = PageLimits(limit, spec.limits.bytes_max, examined_max=spec.limits.matches_max)
    return QuerySpec(source, limits, spec.test, Output(with_records, spec.result.fields))


def _readable_part(source: Source, bounds: Bounds, spec: QuerySpec) -> Bounds:
    """Narrow the range of one index value to the user's prefixes, so that leaders skip fewer hidden entries.

    The range must start *below* the first prefix, not at it. A leader that ends a page between two ranges reports the
    start of the second as the last pair read, and the next page begins after that pair. If the range started at the
    prefix "b", a record whose key is exactly "b" would be skipped. So it starts at "a" followed by 0xFF, which sorts
    just below "b" and is no key that the user may read.
    """
    is_one_value = replace(source, bounds=bounds).before_keys == bounds.start
    if not is_one_value:
        return bounds
    first = min(spec.test.key_prefixes)
    # Lower the last byte and append 0xFF. A last byte of zero can't be lowered, and is dropped instead.
    before_first = first[:-1] + (bytes([first[-1] - 1, 0xFF]) if any(first[-1:]) else b"")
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


async def _count_or_walk(
    pipeline: Pipeline,
    request: kv_pb2.GetByIndexRequest,
    selection: QuerySelection,
    context: QueryContext,
    response: kv_pb2.GetByIndexResponse,
) -> None:
    """Fill the response with one page of a count. With `walk`, list the entries instead, for the client to count."""
    restricted = _within_counted_prefix(selection, request, pipeline.scatter_gather.limits)
    response.is_within_prefix = bool(request.counted_prefix)
    if request.walk:
        await _list_entries(pipeline, request, restricted, context, response)
        return
    plan = restricted.plan
    grouping = _grouping_of(request, plan) if request.count_by_value else TOTAL
    checksum = plan_checksum(plan, "values" if grouping.fields else "count", *plan.spec.test.key_prefixes)
    # If the whole index lies under the counted prefix, as that of a collection does, leaders need not test each key.
    tests_keys = selection.hides_keys or not selection.key_prefix.startswith(request.counted_prefix)
    counted = restricted if tests_keys else selection
    found = await pipeline.count(counted, context, request.page_token, checksum, fields=grouping.fields)
    describe(response, found, plan, context.topology, checksum)
    response.next_page_token = found.count_token

    def fill(values: Sequence[bytes]) -> None:
        for value in values:
            shown = _shown(value, plan)
            response.value_counts.add(
                value=split_fields(shown)[-1] if grouping.shows_last_field else shown, count=found.values[value]
            )

    await fill_messages(fill, sorted(found.values, key=partial(_shown, plan=plan)), plan)


def _grouping_of(request: kv_pb2.GetByIndexRequest, plan: Plan) -> Grouping:
    """A count by value groups by the fields for which the request lists values, and by the next field."""
    list_sizes = [len(each.any_of.values) for each in fields_of(request, plan.definition) if each.HasField("any_of")]
    index_fields = _field_count(plan)
    if index_fields <= 1:
        return Grouping(WHOLE_VALUE, shows_last_field=False)
    fields = min(index_fields, len(list_sizes) + 1)
    return Grouping(fields, shows_last_field=all(size == 1 for size in list_sizes[: fields - 1]))


def _within_counted_prefix(
    selection: QuerySelection, request: kv_pb2.GetByIndexRequest, limits: Limits
) -> QuerySelection:
    """Restrict a count to the keys that have the counted prefix and that the user may read."""
    if request.counted_prefix:
        limits.check_key(request.counted_prefix)
    elif not selection.hides_keys:
        return selection
    spec = selection.plan.spec
    prefixes = common_prefixes(spec.test.key_prefixes if selection.hides_keys else [b""], request.counted_prefix)
    spec = spec.with_test(key_prefixes=prefixes)
    if not prefixes:  # no key qualifies, but a leader would take an empty list for all keys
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
    """Fill the response with the next entries of a walk (entry_walk.py)."""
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
    """Serve ListIndexes: one page of the entries and bytes of every index. Raises as `count_page`."""
    source = Source(NO_INDEX, Bounds(b"", b""), all_indexes=True)
    limits = PageLimits(scatter_gather.limits.page_counted_max, scatter_gather.limits.page_bytes_max)
    plan = Plan(QuerySpec(source, limits, result=Output(count_only=True)), groups_of(topology), None, {})
    context, checksum = QueryContext(topology, deadline, None, Reading()), plan_checksum(plan, "indexes")
    found = await count_page(scatter_gather, QuerySelection(plan), plan.spec, context, request.page_token, checksum)
    response = kv_pb2.ListIndexesResponse(next_page_token=found.count_token, inexact=found.is_inexact)
    for name, entries, size in found.indexes:
        response.indexes.add(name=name, entries=entries, bytes=size)
    return response
