"""Answers GetByIndex: checks the query, gathers the matches of all partitions (coverage.py), and builds a page."""

from collections.abc import Sequence

from ....api._internal.access_rules import Permissions, Right
from ....api._internal.indexes.time_zones import abbreviated
from ....api._internal.wire import page_token
from ....api._internal.wire.merge import Match, Page
from ....api.errors import InvalidRequest, Reason
from ....api.limits import Limits
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.topology import Topology, group_of_partition
from ...runtime.slices import in_portions
from ...statemachine.encoding import decode_row
from ...statemachine.query_spec import (
    Edges,
    QuerySpec,
)
from ...storage import keyspace
from ..leader.local_query import max_behind_ms
from ..records import fill_record, incomplete_error, is_stale
from .coverage import Coverage, GatheredPage, reading_of
from .plans import Plan
from .shares import fill_share, fill_stored
from .visible_matches import bounds_of_keys, visible_page

PAGE_ITEMS_DEFAULT = 100


async def index_page(
    coverage: Coverage,
    request: kv_pb2.GetByIndexRequest,
    topology: Topology,
    deadline: float,
    user: Permissions | None,
    plan: Plan,
    *,
    identity: Sequence[Edges] = (),
) -> kv_pb2.GetByIndexResponse:
    """Return one page of the matches that the user may read. Raises InvalidRequest, and as `Coverage.gather`.

    Its tokens are bound to `identity`, or else to that of the plan.
    """
    limits, bounds, groups = coverage.limits, plan.spec.source.bounds, plan.groups
    checksum = page_token.query_checksum(
        request.index, request.WhichOneof("match") or "", *(identity or plan.identity()), descending=request.descending
    )
    prefixes = None if user is None or user.allows(Right.READ) else user.prefixes[Right.READ]
    if prefixes and request.HasField("equals") and plan.definition is None:
        bounds = bounds_of_keys(bounds, prefixes)
    if request.page_token:
        last = page_token.decode(request.page_token, checksum)
        bounds = keyspace.bounds_after(bounds, last, descending=request.descending)
    if request.start_at:
        bounds = keyspace.bounds_from(bounds, request.start_at, descending=request.descending)
    spec = (
        plan.spec.with_source(bounds=bounds, descending=request.descending)
        .with_limits(matches_max=page_limit(request.limit, limits), examined_max=plan.spec.limits.matches_max)
        .with_test(key_prefixes=prefixes or ())
        .with_result(with_records=request.with_records)
    )
    response = kv_pb2.GetByIndexResponse(is_compound=plan.definition is not None and len(plan.definition.fields) > 1)
    if request.shares:
        checksum = page_token.share_checksum(checksum, plan.rebuilds)
        return await fill_share(response, coverage, topology, spec, request.shares, checksum, deadline)
    whole = GatheredPage(is_stale(request.consistency))
    now = coverage.router.clock.now
    began_at = now()

    async def read(part: QuerySpec) -> Page:
        gathered = await coverage.gather(groups, part, reading_of(request), deadline)
        whole.missing = sorted({*whole.missing, *gathered.missing})
        whole.behind_ms = max_behind_ms((whole.behind_ms, gathered.behind_ms))
        response.examined = gathered.examined if prefixes is None else 0  # it would count the entries of hidden keys
        if request.explain and prefixes is None:
            explain_gathering(response.explanation, gathered, topology, now() - began_at)
        return gathered.merge(part, groups)

    if prefixes is None:
        page = await read(spec)
    else:
        page = await visible_page(spec, read, coverage.router.clock, deadline) if prefixes else Page([], False, None)
    if request.stored_format:
        fill_stored(response.stored, page.matches, with_records=spec.result.with_records)
    else:
        await fill_matches(response, page, groups, with_records=spec.result.with_records)
    response.next_page_token = page_token.after_page(page, checksum)
    whole.describe(response, topology)
    if request.explain:
        explain_plan(response.explanation, plan, now() - began_at if prefixes is None else 0)
    return response


async def fill_matches(
    response: kv_pb2.GetByIndexResponse, page: Page, groups: Sequence[int], *, with_records: bool
) -> None:
    add = response.matches.add

    def fill(matches: Sequence[Match]) -> None:
        for pair, row in matches:
            value, key = keyspace.split_pair(pair)
            match = add(key=key, index_value=value)  # in place: protobuf copies a message that is added to another
            if with_records:
                fill_record(match.record, key, decode_row(row))

    try:
        await in_portions(fill, page.matches)
    except ValueError as error:  # a pair or a row that another node has sent
        raise incomplete_error(groups) from error


def explain_gathering(
    explanation: kv_pb2.QueryExplanation, gathered: GatheredPage, topology: Topology, elapsed_s: float
) -> None:
    explanation.gather_ms = 1000 * elapsed_s
    for answer, (node_id, groups, seconds) in zip(gathered.answers, gathered.sources, strict=True):
        node = topology.node(node_id)
        work = explanation.nodes.add(node=node.name if node else node_id, partitions=groups, elapsed_ms=1000 * seconds)
        work.examined, work.matches = answer.examined, len(answer.matches)


def explain_plan(explanation: kv_pb2.QueryExplanation, plan: Plan, elapsed_s: float) -> None:
    explanation.fields.extend([abbreviated(str(each)) for each in plan.definition.fields] if plan.definition else ())
    explanation.ranges, explanation.partitions = len(plan.spec.source.ranges) or 1, len(plan.groups)
    explanation.route = explanation.ROUTE_ONE_PARTITION if plan.spec.test.hash_tag else explanation.ROUTE_ALL_PARTITIONS
    explanation.merge_ms = max(0, 1000 * elapsed_s - explanation.gather_ms)


def groups_of(topology: Topology) -> Sequence[int]:
    """The groups of all partitions, in order."""
    return [group_of_partition(partition) for partition in range(topology.partitions)]


def page_limit(asked: int, limits: Limits) -> int:
    """The number of items in a page, if `asked` were requested; 0 means the default. Raises InvalidRequest."""
    items_max = limits.page_items_max
    if asked > items_max:
        message = f"a page has at most {items_max} items, {asked} were requested"
        raise InvalidRequest(Reason.PAGE_LIMIT_TOO_LARGE, message, {"limit": str(items_max), "asked": str(asked)})
    return asked or min(PAGE_ITEMS_DEFAULT, items_max)
