"""Fills the fields that the responses of Scan, GetByIndex and Query have in common, and their explanations."""

from collections.abc import Callable, Sequence
from typing import TypeAlias

from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.indexes.time_zones import abbreviated
from ringhold.core.wire.merge import Match
from ringhold.core.wire.page_token import partial_result_checksum
from ringhold.core.wire.stored_rows import STORED_FORMAT
from ringhold.node.base.runtime.slices import ITEM_WORK, in_portions, with_pauses
from ringhold.node.state.statemachine.encoding import without_derived
from ringhold.ring.topology import Topology, partition_of_group

from ...router.records import incomplete_error
from ..planning.criteria_planning import QueryPlan
from ..planning.field_bounds import Scope
from ..planning.index_advice import advice_on
from ..planning.plans import Plan
from ..planning.sort_planning import PlannedSort, with_advice
from .pipeline_types import QueryResult, QuerySelection
from .scatter_gather import GatheredPage

PageResponse: TypeAlias = kv_pb2.GetByIndexResponse | kv_pb2.ScanResponse | queries_pb2.QueryResponse


def describe(response: PageResponse, found: QueryResult, plan: Plan, topology: Topology, checksum: bytes) -> None:
    """Set the fields other than matches and tokens. `checksum` is that of the tokens, for a partial result."""
    response.topology_epoch = topology.epoch
    response.examined = found.examined
    if found.count:
        response.count = found.count
    if found.is_inexact:
        assert not isinstance(response, kv_pb2.ScanResponse), "a key can't move"
        response.inexact = True
    if found.partial_header is not None:
        header = response.share
        header.MergeFrom(found.partial_header)
        header.query_checksum = partial_result_checksum(checksum, plan.rebuilds)
        response.stored.format = STORED_FORMAT
    if found.explanation is not None:
        assert not isinstance(response, kv_pb2.ScanResponse), "a scan can't ask for one"
        response.explanation.CopyFrom(found.explanation)
    if (gathered := found.gathered) is None:
        return
    if gathered.missing:
        assert not isinstance(response, queries_pb2.QueryResponse), "a Query is never partial"
        response.missing_partitions.extend(map(partition_of_group, gathered.missing))
    if gathered.is_stale:
        response.stale = True
        if gathered.behind_ms is not None:
            response.behind_ms = gathered.behind_ms


def mark_as_stale(response: PageResponse) -> None:
    """Every response to a stale request says so. If leaders have answered instead of any replica, it has no lag."""
    if not response.stale:
        response.stale = True
        response.behind_ms = 0


async def fill_messages[Item](
    fill: Callable[[Sequence[Item]], None], items: Sequence[Item], plan: Plan, work: int = ITEM_WORK
) -> None:
    """Let `fill` decode the items, with pauses (P8). Raises Incomplete."""
    try:
        await in_portions(fill, items, work)
    except ValueError as error:  # a pair or a row that another node has sent
        raise incomplete_error(plan.groups) from error


def fill_stored(stored: kv_pb2.StoredMatches, matches: Sequence[Match], *, with_records: bool) -> None:
    """Pass matches on as they are stored, except for derived index entries."""
    stored.format = STORED_FORMAT
    if not matches:
        return
    stored.pairs.extend([pair for pair, _ in matches])
    if with_records:
        stored.rows.extend(without_derived([row for _, row in matches]))


def explained(selection: QuerySelection) -> kv_pb2.QueryExplanation:
    """The part of an explanation that follows from the plan alone."""
    plan = selection.plan
    explanation = kv_pb2.QueryExplanation(ranges=len(plan.spec.source.ranges) or 1, partitions=len(plan.groups))
    explanation.fields.extend(map(abbreviated, plan.definition.field_texts) if plan.definition else ())
    explanation.route = explanation.ROUTE_ONE_PARTITION if selection.has_tag else explanation.ROUTE_ALL_PARTITIONS
    return explanation


async def explain_choice(explanation: kv_pb2.QueryExplanation, planned: QueryPlan, found: QueryResult) -> None:
    """Add the indexes that were read, and advice on how the query could read less.

    Which index a leader has found to be the smallest would tell of keys that the user may not read.
    """
    shortcuts = [] if planned.hides_keys else [each.shortcuts for each in found.answers]
    ranges = {name: count for each in shortcuts for name, count in each.items()}
    read = {it.definition.name: it.definition for it in planned.rivals if it.definition.stored_name in ranges}
    if read:
        explanation.ranges = sum(ranges.values())
        explanation.fields[:] = list(map(abbreviated, next(iter(read.values())).field_texts))
    reads_plan = not read or not all(shortcuts)
    explanation.indexes.extend([*read, *[name for name in planned.plan.declared if reads_plan and name not in read]])
    explanation.index = next(iter(explanation.indexes), "")
    advice = [await with_pauses(planned.why_no_index())] if planned.why_no_index else []
    if planned.access is not None and not read and not found.is_narrowed:
        advice.append(advice_on(planned.access, Scope().within(planned.filter.root)))
    explanation.advice = abbreviated(". ".join(filter(None, advice)))


async def explain_sort(response: queries_pb2.QueryResponse, sort: PlannedSort | None) -> None:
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
        refusal = await with_pauses(with_advice(sort.refusal))
        explanation.advice = f"a sort examines at most {sorting.examined_max:,} records: {refusal.message}"


def explain_gathering(
    explanation: kv_pb2.QueryExplanation, gathered: GatheredPage, topology: Topology, elapsed_s: float
) -> None:
    explanation.gather_ms = 1000 * elapsed_s
    for answer, (node_id, groups, seconds) in zip(gathered.answers, gathered.sources, strict=True):
        node = topology.node(node_id)
        work = explanation.nodes.add(node=node.name if node else node_id, partitions=groups, elapsed_ms=1000 * seconds)
        work.examined, work.matches = answer.examined, len(answer.matches)
