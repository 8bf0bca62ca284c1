"""Answers Aggregate: asks all leaders to add up their next records, and returns their parts. The caller merges those.

Carrying the groups in the token would spare clients the merge, but admission would treat it as a large request and make
other queries wait.
"""

import msgspec

from ringhold.api.errors import Reason
from ringhold.api.limits import KIB, Limits, too_large
from ringhold.api.proto.ringhold.v1 import queries_pb2
from ringhold.core.language.aggregates.aggregations import Aggregation, check_sizes, decode_aggregation
from ringhold.core.language.aggregates.extreme_times import SeenTimes
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire import page_token
from ringhold.core.wire.positions import token_of
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.state.statemachine.levels import check_filter_enabled
from ringhold.node.state.statemachine.query_spec import AggregateSpec
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import Topology

from ..large_queries import QueryWeight
from ..leader.covered_reads import measured_field
from ..planning.criteria_planning import QueryPlan, check_criteria
from ..planning.index_choice import hides_times
from ..planning.planner import Planner
from ..planning.plans import Reading
from .pipeline import Pipeline
from .subtotals import Progress, Subtotals, next_subtotals

AGGREGATION_BYTES_MAX = 32 * KIB
"""More than an aggregation with the most fields needs. It bounds what the cache of aggregations keeps."""


def check_aggregation_lists(request: queries_pb2.AggregateRequest, _limits: Limits) -> None:
    """Refuses a list that is too long, without looping over it."""
    check_sizes(len(request.aggregation.group_by), len(request.aggregation.measures))


class AggregateProgress(Progress):
    """A token that may also have the times of its earlier pages. A gateway of 0.12.0 ignores them."""

    seen: SeenTimes = msgspec.field(default_factory=SeenTimes)


def _checked_as_text(
    request: queries_pb2.AggregateRequest, aggregation: Aggregation, earlier: SeenTimes, found: Subtotals
) -> Sliced[AggregateProgress | None]:
    """The progress after a page, for a caller that compares times as text. Raises RECORD_NOT_AGGREGATABLE."""
    seen = SeenTimes([*earlier.times], earlier.are_samples)
    yield from seen.add(found.parts, aggregation)
    if found.progress is not None:
        return AggregateProgress(found.progress.done, found.progress.after, (yield from seen.for_token(aggregation)))
    # The gateway has set `as_written` for a Python client up to 0.12.0, which also merges the groups into totals.
    yield from seen.check(aggregation, with_totals=request.criteria.as_written)
    return None


class Aggregates:
    def __init__(self, *, pipeline: Pipeline, planner: Planner) -> None:
        self._scatter_gather = pipeline.scatter_gather
        self._planner = planner
        self._routes = pipeline.routes

    async def page(
        self,
        request: queries_pb2.AggregateRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        weight: QueryWeight | None = None,
    ) -> queries_pb2.AggregateResponse:
        """Return the next subtotals. Raises RECORD_NOT_AGGREGATABLE, and as the planner and `ScatterGather.gather`."""
        limits = self._scatter_gather.limits
        criteria = request.criteria
        check_criteria(criteria, limits)
        check_aggregation_lists(request, limits)
        if (size := request.aggregation.ByteSize()) > AGGREGATION_BYTES_MAX:
            raise too_large(Reason.QUERY_INVALID, "the aggregation", size, AGGREGATION_BYTES_MAX)
        encoded = request.aggregation.SerializeToString()
        aggregation = decode_aggregation(encoded)
        check_filter_enabled(aggregation.refuse_if, topology)
        wanted = parse_filter(criteria.filter or "{}")
        identity = [criteria.prefix, criteria.hash_tag, wanted.identity.encode(), encoded]
        checksum = page_token.query_checksum("", "aggregate", identity, descending=False)
        progress = AggregateProgress()
        if request.page_token:
            progress = AggregateProgress.decode(request.page_token, checksum, limits)
        if not progress.seen.fits(aggregation):
            raise page_token.damaged_token()
        asked = AggregateSpec(aggregation, criteria.prefix, criteria.hash_tag, progress.after)
        reading = Reading(weight=weight)

        async def answer(planned: QueryPlan) -> queries_pb2.AggregateResponse:
            aggregate = asked._replace(indexes=self._measuring_indexes(asked, user, planned))
            found = await next_subtotals(self._scatter_gather, planned.plan, aggregate, progress, reading, deadline)
            self._routes.add_read(has_tag=len(planned.plan.groups) == 1)
            reached = found.progress
            if not request.merges_rivals and any(each.reads_times for each in aggregation.measures):
                reached = await with_pauses(_checked_as_text(request, aggregation, progress.seen, found))
            return queries_pb2.AggregateResponse(
                parts=found.parts,
                next_page_token=token_of(reached, checksum),
                examined=0 if planned.hides_keys else found.gathered.examined,
            )

        return await self._planner.run_criteria(criteria, topology, deadline, user, answer)

    def _measuring_indexes(self, aggregate: AggregateSpec, user: Permissions | None, planned: QueryPlan) -> list[int]:
        """The ids of the indexes whose ends may give the aggregate. `examined` must not reveal hidden keys in them."""
        if (field := measured_field(aggregate.aggregation)) is None:
            return []
        covering = self._planner.catalog.by_prefix.on_key(aggregate.prefix)
        indexes = [each for each in covering if field in each.definition.fields]
        indexes = [each for each in indexes if not hides_times(each.definition, planned.filter.root)]
        indexes.sort(key=lambda each: (-len(each.definition.prefix), len(each.definition.fields)))
        if user is not None:
            indexes = [each for each in indexes if user.allows(Right.QUERY, each.definition.name.encode())]
            indexes = [it for it in indexes if planned.hides_keys or user.allows(Right.READ, it.definition.prefix)]
        return [each.id for each in indexes]
