"""Builds the explanation of a query for a caller that has set `explain`."""

from ....api._internal.indexes.time_zones import abbreviated
from ....api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ....ring.topology import Topology
from ...runtime.slices import with_pauses
from ..planning.criteria_planning import QueryPlan
from ..planning.field_bounds import Scope
from ..planning.index_advice import advice_on
from ..planning.sort_planning import PlannedSort
from .pipeline_types import QuerySelection
from .scatter_gather import GatheredPage


def explained(selection: QuerySelection) -> kv_pb2.QueryExplanation:
    """The part of an explanation that follows from the plan alone."""
    plan = selection.plan
    explanation = kv_pb2.QueryExplanation(ranges=len(plan.spec.source.ranges) or 1, partitions=len(plan.groups))
    explanation.fields.extend(map(abbreviated, plan.definition.field_texts) if plan.definition else ())
    explanation.route = explanation.ROUTE_ONE_PARTITION if selection.has_tag else explanation.ROUTE_ALL_PARTITIONS
    return explanation


async def explain_choice(explanation: kv_pb2.QueryExplanation, planned: QueryPlan, *, is_narrowed: bool) -> None:
    """Add the indexes that the planner has chosen, and advice on how the query could read less."""
    explanation.indexes.extend(planned.plan.declared)
    explanation.index = next(iter(planned.plan.declared), "")
    advice = [await with_pauses(planned.why_no_index())] if planned.why_no_index else []
    if planned.access is not None and not is_narrowed:
        advice.append(advice_on(planned.access, Scope().within(planned.filter.root)))
    explanation.advice = abbreviated(". ".join(filter(None, advice)))


def explain_sort(response: queries_pb2.QueryResponse, sort: PlannedSort | None) -> None:
    """Add the offset and the sort. Advice on an index for the order replaces any other, because it also filters."""
    explanation = response.explanation
    explanation.skipped = response.skipped
    if sort is None:
        return
    sorting = sort.sorting
    if sorting.is_given_by_index:
        return
    for place, field in enumerate(sorting.fields):
        sign = "-" if sorting.descending != (place in sorting.inverted) else ""
        explanation.sorted_by.append(sign + abbreviated(str(field)))
    if sort.refusal is not None:
        explanation.advice = f"a sort examines at most {sorting.examined_max:,} records: {sort.refusal.message}"


def explain_gathering(
    explanation: kv_pb2.QueryExplanation, gathered: GatheredPage, topology: Topology, elapsed_s: float
) -> None:
    explanation.gather_ms = 1000 * elapsed_s
    for answer, (node_id, groups, seconds) in zip(gathered.answers, gathered.sources, strict=True):
        node = topology.node(node_id)
        work = explanation.nodes.add(node=node.name if node else node_id, partitions=groups, elapsed_ms=1000 * seconds)
        work.examined, work.matches = answer.examined, len(answer.matches)
