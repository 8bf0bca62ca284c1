"""Answers Query: one page of the records that meet some criteria, or their number, by the plan of planner.py.

A page token has the plan's choice, so a new index does not change the order of a query that has begun. It also has an
*edge*, which lies between two pairs. A page reads on from there, or back if the token is that of a previous page.
"""

from collections.abc import Sequence
from functools import partial
from typing import Annotated

import msgspec

from ....api._internal.access_rules import Permissions, Right
from ....api._internal.filters.parsing import parse_filter
from ....api._internal.indexes.index_definitions import FIELDS_MAX
from ....api._internal.wire import page_token
from ....api._internal.wire.claims import whole_values
from ....api._internal.wire.hash_tags import tag_of
from ....api._internal.wire.merge import Match, Page
from ....api._internal.wire.stored_rows import STORED_FORMAT
from ....api.limits import Limits
from ....api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ....ring.topology import Topology
from ...runtime.slices import in_portions
from ...statemachine.encoding import decode_row
from ...statemachine.projection import PATHS_MAX
from ...statemachine.queries import has_key_prefix
from ...statemachine.query_spec import (
    QuerySpec,
)
from ...storage.keyspace import END, Bounds, bounds_from
from ..leader.local_query import max_behind_ms
from ..records import fill_record, incomplete_error, is_stale
from .counts import Counts
from .coverage import Coverage, GatheredPage, Reading
from .criteria_plans import Preferences, QueryPlan, check_criteria
from .field_bounds import Scope
from .index_advice import advice_on
from .index_choice import Order, parse_order
from .index_query import explain_gathering, explain_plan, page_limit
from .key_walk import SORTED_KEYS_MAX, KeyWalk, WalkPosition, is_walk, position_in, token_of
from .planner import Planner
from .routes import RouteCounts
from .selections import check_paths, invalid
from .shares import fill_stored
from .unique_lookup import UniqueLookups
from .visible_matches import visible_page


class Cursor(msgspec.Struct, array_like=True, frozen=True):
    """The content of a page token. The pairs below the `edge` are on one side of it. That of a count is its own token.

    Without an edge the query is at its beginning.
    """

    choice: Annotated[int, msgspec.Meta(ge=0)] | None = None
    edge: bytes = b""
    is_backward: bool = False

    @classmethod
    def decode(cls, token: bytes, checksum: bytes) -> "Cursor":
        """Raises InvalidRequest."""
        return position_in(token, checksum, cls)

    def token(self, checksum: bytes) -> bytes:
        return token_of(self, checksum)


def check_query_lists(request: queries_pb2.QueryRequest, _limits: Limits) -> None:
    """Refuses a list that is too long, without looping over it."""
    if len(request.order_by) > FIELDS_MAX:
        raise invalid(f"an order has at most {FIELDS_MAX} fields, as an index has")
    if len(request.fields) > PATHS_MAX:
        raise invalid(f"a query chooses at most {PATHS_MAX} fields, this one has {len(request.fields)}")


def checksum_of(request: queries_pb2.QueryRequest, order: Order) -> bytes:
    criteria = request.criteria
    selection = [criteria.prefix, criteria.hash_tag, parse_filter(criteria.filter or "{}").text.encode()]
    fields = [str(each).encode() for each in order.fields]
    kind = "count of criteria" if request.count_only else "criteria"
    return page_token.query_checksum("", kind, selection, fields, descending=order.descending)


def from_edge(bounds: Bounds, edge: bytes, *, descending: bool) -> Bounds:
    """The part of the bounds that a page reads from an edge on."""
    if descending:
        return Bounds(bounds.start, min(bounds.end or edge, edge) if edge else bounds.end)
    return Bounds(max(bounds.start, edge), bounds.end)


class QueryCall(msgspec.Struct, frozen=True, kw_only=True):
    """One request, and what follows from it alone. `reading` has its consistency, as the parts below here take it."""

    request: queries_pb2.QueryRequest
    reading: Reading
    cursor: Cursor
    checksum: bytes
    topology: Topology
    deadline: float
    user: Permissions | None

    @property
    def sees_all(self) -> bool:
        return self.user is None or self.user.allows(Right.READ)


class QueryPages:
    """Serves `Queries/Query` at one gateway."""

    def __init__(
        self, *, coverage: Coverage, planner: Planner, lookups: UniqueLookups, counts: Counts, routes: RouteCounts
    ) -> None:
        self._coverage = coverage
        self._planner = planner
        self._lookups = lookups
        self._counts = counts
        self._routes = routes

    async def page(
        self, request: queries_pb2.QueryRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> queries_pb2.QueryResponse:
        """Raises as `Planner.run_criteria` and `Coverage.gather`."""
        limits = self._coverage.limits
        check_criteria(request.criteria, topology, limits)
        if is_walk(request, topology):
            walk = partial(self._walk, request, deadline)
            return await self._planner.run_criteria(request.criteria, topology, deadline, user, walk)
        check_query_lists(request, limits)
        check_paths(request.fields)
        page_limit(request.limit, limits)
        order = parse_order(request.order_by)
        if request.count_only and (order.fields or request.fields or request.start_at or request.reversed):
            raise invalid("a count has no order and no fields")
        checksum = checksum_of(request, order)
        call = QueryCall(
            request=request,
            reading=Reading(is_stale(request.consistency)),
            cursor=Cursor.decode(request.page_token, checksum) if request.page_token else Cursor(),
            checksum=checksum,
            topology=topology,
            deadline=deadline,
            user=user,
        )
        answer = partial(self._answer, call)
        preferences = Preferences(order, call.cursor.choice, call.reading)
        return await self._planner.run_criteria(
            request.criteria, topology, deadline, user, answer, preferences=preferences
        )

    async def _walk(
        self, request: queries_pb2.QueryRequest, deadline: float, planned: QueryPlan
    ) -> queries_pb2.QueryResponse:
        criteria = request.criteria
        limits = self._coverage.limits
        identity = [criteria.prefix, criteria.hash_tag, planned.filter.text.encode()]
        checksum = page_token.query_checksum("", "walk", identity, descending=False)
        start = position_in(request.page_token, checksum, WalkPosition) if request.page_token else None
        if start is not None and len(start.last_key) > limits.key_bytes_max:
            raise page_token.invalid_token("the page token is damaged")
        walk = KeyWalk(
            coverage=self._coverage,
            criteria=criteria,
            planned=planned,
            limit=min(SORTED_KEYS_MAX, limits.page_examined_max),
            bytes_max=limits.page_bytes_max,
            deadline=deadline,
        )
        keys, following = await walk.next_keys(start)
        self._routes.add_read(has_tag=tag_of(criteria) is not None)
        walked = kv_pb2.WalkedKeys(keys=keys)
        return queries_pb2.QueryResponse(walked=walked, next_page_token=token_of(following, checksum))

    async def _answer(self, call: QueryCall, planned: QueryPlan) -> queries_pb2.QueryResponse:
        request = call.request
        response = await self._by_claim(call, planned)
        if response is not None:
            self._routes.add_lookup()
        else:
            is_counted_by_leaders = request.count_only and not planned.hides_keys
            response = await (self._count if is_counted_by_leaders else self._read)(call, planned)
            self._routes.add_read(has_tag=tag_of(request.criteria) is not None)
        if request.stored_format:
            response.first_page_token = Cursor(planned.choice).token(call.checksum)
        if request.explain:
            explain_choice(response.explanation, request.criteria, planned)
        return response

    async def _by_claim(self, call: QueryCall, planned: QueryPlan) -> queries_pb2.QueryResponse | None:
        """The one page of a query for a whole value of a unique index. None if the partitions must be asked."""
        request = call.request
        plan = planned.plan
        values = planned.access.whole_value if planned.access else None
        if values is None or call.cursor.edge or request.start_at or tag_of(request.criteria) is not None:
            return None
        lookup = kv_pb2.GetByIndexRequest(
            index=plan.index_name,
            select={"fields": [{"any_of": {"values": [{"value": each}]}} for each in values]},
            consistency=request.consistency,
            with_records=True,
            explain=request.explain,
            stored_format=STORED_FORMAT,
        )
        has_claims = plan.declared[plan.index_name].claims_cluster_id == call.topology.cluster_id
        if not has_claims or whole_values(lookup, len(values)) is None:
            return None
        with_fields = plan._replace(spec=plan.spec.with_result(fields=tuple(request.fields)))
        found = await self._lookups.look_up(lookup, call.topology, call.deadline, call.user, with_fields)
        if found is None:
            return None
        matches = list(zip(found.stored.pairs, found.stored.rows, strict=True))
        matches = [each for each in matches if has_key_prefix(each[0], (request.criteria.prefix,))]
        response = queries_pb2.QueryResponse(examined=found.examined, topology_epoch=found.topology_epoch)
        if request.explain:
            response.explanation.CopyFrom(found.explanation)
        await fill_results(response, request, planned, matches)
        return response

    async def _count(self, call: QueryCall, planned: QueryPlan) -> queries_pb2.QueryResponse:
        consistency = call.request.consistency if call.reading.is_stale else None
        asked = kv_pb2.GetByIndexRequest(page_token=call.cursor.edge, consistency=consistency)
        counted = await self._counts.matches(asked, call.topology, call.deadline, planned.plan)
        response = queries_pb2.QueryResponse(
            count=counted.count, examined=counted.examined, topology_epoch=counted.topology_epoch, stale=counted.stale
        )
        if counted.HasField("behind_ms"):
            response.behind_ms = counted.behind_ms
        if counted.next_page_token:
            response.next_page_token = Cursor(planned.choice, counted.next_page_token).token(call.checksum)
        if call.request.explain:
            explain_plan(response.explanation, planned.plan, 0)
        return response

    async def _read(self, call: QueryCall, planned: QueryPlan) -> queries_pb2.QueryResponse:
        """A page of records. Where the index hides keys it also serves a count, whose pages would reveal them."""
        coverage = self._coverage
        request = call.request
        groups = planned.plan.groups
        spec = self._spec_of(call, planned)
        response = queries_pb2.QueryResponse()
        whole = GatheredPage(is_stale(request.consistency))
        clock = coverage.router.clock
        began_at = clock.now()

        async def read(part: QuerySpec) -> Page:
            gathered = await coverage.gather(groups, part, call.reading, call.deadline)
            whole.behind_ms = max_behind_ms((whole.behind_ms, gathered.behind_ms))
            response.examined = 0 if planned.hides_keys else gathered.examined
            if request.explain and call.sees_all:
                explain_gathering(response.explanation, gathered, call.topology, clock.now() - began_at)
            return gathered.merge(part, groups)

        page = await (visible_page(spec, read, clock, call.deadline) if planned.hides_keys else read(spec))
        onward = b""
        if page.more and page.resume is not None:
            edge = page.resume if spec.source.descending else page.resume + b"\x00"
            onward = Cursor(planned.choice, edge, call.cursor.is_backward).token(call.checksum)
        back = b""
        if call.cursor.edge and not request.count_only:
            back = Cursor(planned.choice, call.cursor.edge, not call.cursor.is_backward).token(call.checksum)
        response.next_page_token = back if call.cursor.is_backward else onward
        response.previous_page_token = onward if call.cursor.is_backward else back
        await fill_results(response, request, planned, page.matches[::-1] if call.cursor.is_backward else page.matches)
        response.topology_epoch = call.topology.epoch
        response.stale = whole.is_stale
        if whole.is_stale and whole.behind_ms is not None:
            response.behind_ms = whole.behind_ms
        if request.explain:
            explain_plan(response.explanation, planned.plan, clock.now() - began_at if call.sees_all else 0)
        return response

    def _spec_of(self, call: QueryCall, planned: QueryPlan) -> QuerySpec:
        """In either direction a record has the place of the same entry, which the plan has chosen by the order."""
        request = call.request
        limits = self._coverage.limits
        spec = planned.plan.spec
        descending = spec.source.descending ^ request.reversed ^ call.cursor.is_backward
        bounds = from_edge(spec.source.bounds, call.cursor.edge, descending=descending)
        if request.start_at:
            pair = request.start_at if spec.source.index else request.start_at.removeprefix(END)
            bounds = bounds_from(bounds, pair, descending=descending)
        return (
            spec.with_source(bounds=bounds, descending=descending)
            .with_limits(matches_max=limits.page_items_max if request.count_only else page_limit(request.limit, limits))
            .with_result(with_records=not request.count_only, fields=tuple(request.fields))
        )


async def fill_results(
    response: queries_pb2.QueryResponse, request: queries_pb2.QueryRequest, planned: QueryPlan, matches: list[Match]
) -> None:
    def fill(some: Sequence[Match]) -> None:
        for pair, row in some:
            fill_record(response.records.add(), pair.partition(END)[2], decode_row(row))

    if planned.access is None:  # so that a client needs not know the plan, a key counts as a pair without a value
        matches = [(END + key, row) for key, row in matches]
    if request.count_only:
        response.count = len(matches)
    elif request.stored_format:
        fill_stored(response.stored, matches, with_records=True)
    else:
        try:
            await in_portions(fill, matches)
        except ValueError as error:  # a row that another node has sent
            raise incomplete_error(planned.plan.groups) from error


def explain_choice(explanation: kv_pb2.QueryExplanation, criteria: queries_pb2.Criteria, planned: QueryPlan) -> None:
    if tag_of(criteria) is not None:
        explanation.route = explanation.ROUTE_ONE_PARTITION
    if planned.access is not None:
        explanation.index = planned.access.definition.name
        explanation.advice = advice_on(planned.access, Scope().within(planned.filter.root))
