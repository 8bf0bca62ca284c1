"""Serves clients that merge pages themselves: this node answers for the partitions that it leads, and names them.

The protocol calls such a partial result a *share*. This node asks no other node and retries nothing. If a partition is
in no partial result, the client asks a gateway for the page. See docs/internals/query-execution.md.

A client asks for partial results once a gateway has offered them. There are none for stale or partial pages, in-memory
sorts, offsets, other routes, segments, explanations, counts by value, or counts that scan with a filter. For other
counts, the client adds up the partitions until the first incomplete one, and a gateway continues from there.

The client gives its first attempt at most a third of the call's time, to leave time for a gateway. After a missing or
duplicated partition it uses gateways until it has a new topology, and after an unreachable leader until that node
answers another call.
"""

from functools import lru_cache

from ringhold.api.errors import InvalidRequest, Reason, error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.indexes.selections import allows_partial_results
from ringhold.core.wire.merge import Page
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import partition_of_group

from ...router.records import is_stale
from ..large_queries import NoTurn, ReadStopped
from ..leader.readable_groups import without
from ..planning.plans import PageRequest, groups_of
from .counts import can_move
from .pipeline_types import QueryContext, QueryResult
from .scatter_gather import SHORT_PAGES_MAX, ScatterGather, node_spec, with_budget

NO_PARTIAL_RESULT = kv_pb2.PageShare()
"""A partial result without partitions, which makes the client ask a gateway."""

TURN_WAIT_SHARE = 0.1
"""A large partial result is declined after waiting for a turn for this share of its timeout. Each leader would give its
few turns to other callers, and no page would get all of its parts. A gateway's turn holds for all leaders."""

SHORT_MERGES_MAX = 0.01
"""SHORT_PAGES_MAX for partial results. A client fetches what a short page lacks, so nodes read a sixth less."""

SHORT_FILTERED_MERGES_MAX = 0.1
"""The same with a filter, where each match beyond the page may cost a node many records."""

HEADERS_CACHED_MAX = 8
"""A small cache suffices, because the partitions that a node leads seldom change."""


def offers_partial_results(request: PageRequest | queries_pb2.QueryRequest, user: Permissions | None) -> bool:
    """Whether the caller may ask for partial results. Raises InvalidRequest if it asks for one that it can't have.

    Where a partial result ends would reveal keys that a restricted user may not read. A limit of requests would count a
    page once on each node.
    """
    is_free = user is None or (user.allows(Right.READ) and not user.requests_per_s_max)
    is_offered = is_free and request.stored_format > 0
    if request.shares and (is_stale(request.consistency) or not is_offered or not allows_partial_results(request)):
        raise InvalidRequest(Reason.QUERY_INVALID, "there are no shares of this page: ask without `shares`")
    return is_offered


async def read_partial_result(scatter_gather: ScatterGather, spec: QuerySpec, context: QueryContext) -> QueryResult:
    """Answer as one of the nodes that the caller asks. Raises Overloaded, TimedOut, CatalogDiffers."""
    weight = context.reading.weight
    if weight is None:
        return await _read_partial_result(scatter_gather, spec, context)
    wait_s_max = TURN_WAIT_SHARE * (context.deadline - scatter_gather.router.clock.now())
    try:
        await weight.begin_read(spec, groups_of(context.topology), wait_s_max)
        try:
            found = await _read_partial_result(scatter_gather, spec, context)
        except ReadStopped:
            await weight.wait_to_repeat(wait_s_max)
            found = await _read_partial_result(scatter_gather, spec, context)
    except NoTurn:
        return QueryResult(partial_header=NO_PARTIAL_RESULT)
    weight.end_read()
    return found


async def _read_partial_result(scatter_gather: ScatterGather, spec: QuerySpec, context: QueryContext) -> QueryResult:
    partitions, weight = context.topology.partitions, context.reading.weight
    groups = scatter_gather.local_queries.led(partitions)
    own = spec
    if groups:
        short_max = SHORT_MERGES_MAX if spec.test.filter is None else SHORT_FILTERED_MERGES_MAX
        if spec.result.count_only:
            short_max = SHORT_PAGES_MAX
        own = node_spec(spec, len(groups), partitions, min(context.leaders_asked, partitions), short_max)
        own = with_budget(own, context.reading, len(groups), partitions)
    timeout_s = context.deadline - scatter_gather.router.clock.now()
    try:
        found, refused, _, _, counts, slices = await scatter_gather.local_queries.query(groups, own, timeout_s)
    except TimeoutError as error:
        raise error_for(Reason.TIMED_OUT, "the share of the page was not read in time") from error
    if slices and weight is not None:
        weight.record(slices, len(groups), partitions)
    if counts and counts[-1].last and can_move(spec):
        counts = counts[:-1]  # the client's token could not say which state of the partition was counted
    if counts or refused:
        # A node counts the groups with a lease before those that it has had to confirm.
        counted = [count.group for count in counts]
        groups = counted + without([*counted, *refused], groups)
    header = common = common_header(tuple(groups), spec.limits.bytes_max)
    if counts or found.has_more or found.read_until:
        header = kv_pb2.PageShare(has_more=found.has_more, read_until=counts[-1].last if counts else found.read_until)
        header.counts.extend([count.pairs for count in counts])
        header.MergeFrom(common)
    return QueryResult(Page(list(found.matches), False, None), found.examined, partial_header=header)


@lru_cache(maxsize=HEADERS_CACHED_MAX)
def common_header(groups: tuple[int, ...], page_bytes_max: int) -> kv_pb2.PageShare:
    """What the partial results of all queries have in common. Copying it is faster than adding each partition."""
    return kv_pb2.PageShare(partitions=map(partition_of_group, groups), page_bytes_max=page_bytes_max)
