"""Serves the Query call, which gives a filter and an order, and leaves the choice of an index to the planner.

`QueryService.page_as_written` checks the request and decodes its page token. It passes a plan to `_answer`, which
reads one page through the pipeline (pipeline.py) and builds the response.

A *pair* is an index value with a key, and gives a match its position. A page token holds a `QueryCursor`: the chosen
index, so that a new index does not reorder a running query, and an *edge*, which is a position between two pairs. A
page reads forward from the edge, or backward if the token is that of a previous page.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from hashlib import sha256
from itertools import count

import msgspec
from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason, RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_MAX, FIELDS_MAX
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.values.paths import path_text
from ringhold.core.wire import page_token
from ringhold.core.wire.merge import Match
from ringhold.core.wire.positions import (
    SORTED_PAGE_ITEMS_MAX,
    Choice,
    QueryCursor,
    criteria_checksum,
    edge_after,
    is_descending,
    position_in,
    set_choice,
    token_of,
)
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.reading.projection import PATHS_MAX
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.statemachine.query_spec import Output, QuerySpec, Sorting
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_from
from ringhold.ring.access import Permissions
from ringhold.ring.topology import Topology

from ...router.records import fill_record, is_stale
from ..borrowed_readings import Lenders
from ..large_queries import QueryWeight
from ..leader.refinements import INDEX_HAS_GAPS
from ..planning.covered_filters import is_covered
from ..planning.criteria_planning import SCAN, Preferences, QueryPlan
from ..planning.index_choice import NO_ORDER, Order, parse_order
from ..planning.planner import Planner
from ..planning.plans import Plan, Reading
from ..planning.selection_ranges import check_paths, invalid
from ..planning.sort_planning import PlannedSort, SortOptions
from .coalescing_offers import may_be_coalesced
from .counts import can_move
from .mirrored_pairs import GROWTH_MAX, mirrored_edge, mirrored_pair, stored_edge, stored_pair
from .offsets import Skipped, check_offset, page_after
from .partial_results import NO_PARTIAL_RESULT, offers_partial_results
from .pipeline import Pipeline
from .pipeline_types import (
    QueryContext,
    QueryResult,
    QuerySelection,
    by_criteria,
    has_claims,
    page_limit,
    plan_checksum,
)
from .responses import describe, explain_choice, explain_sort, fill_messages, fill_stored, mark_as_stale
from .sort_fields import SortFieldCheck, check_sorted_times, check_times
from .sort_warnings import SCANS_FOR_GAPS, warnings_of
from .visible_matches import skipping_until


def check_order_length(order_by: Sequence[str]) -> None:
    if len(order_by) > FIELDS_MAX:
        raise invalid(f"an order has at most {FIELDS_MAX} fields, as an index has")


def check_query_lists(request: queries_pb2.QueryRequest, _limits: Limits) -> None:
    """Refuses a list that is too long, without looping over it."""
    check_order_length(request.order_by)
    check_order_length(request.sort_fields)
    if len(request.fields) > PATHS_MAX:
        raise invalid(f"a query chooses at most {PATHS_MAX} fields, this one has {len(request.fields)}")


def sort_options(request: queries_pb2.QueryRequest, cursor: QueryCursor) -> SortOptions | None:
    """The options of an in-memory sort; None if there must be none, as after a page in index order."""
    if not request.order_by or request.never_sort or (cursor.choice is not None and not cursor.read_by):
        return None
    if request.sort_fields and len(request.sort_fields) != len(request.order_by):
        raise invalid("`sort_fields` has one item for each of `order_by`")
    fields = [parse_order([f"+{each}"]).fields[0] for each in request.sort_fields]
    return SortOptions(cursor.read_by, fields, may_use_index=not request.with_read_token)


class QueryCall(msgspec.Struct, frozen=True):
    """A checked request, with the cursor at which its page begins and the checksum that its page tokens carry."""

    request: queries_pb2.QueryRequest
    context: QueryContext
    cursor: QueryCursor
    checksum: bytes

    def is_mirrored(self, plan: Plan) -> bool:
        """Whether the plan reads its pairs in the reverse order of what the client expects (mirrored_pairs.py)."""
        if plan.definition is None or not plan.definition.descending:
            return False
        return (plan.spec.source.descending ^ self.request.reversed) != is_descending(self.request)


class QueryService:
    def __init__(
        self,
        *,
        pipeline: Pipeline,
        planner: Planner,
        lenders: Lenders,
        topology: Callable[[], Topology],
        sort_fields: SortFieldCheck,
    ) -> None:
        self._lenders = lenders
        self._topology = topology
        self._pipeline = pipeline
        self._sort_fields = sort_fields
        self._planner = planner
        self._sort_numbers = count()

    async def page(
        self, request: queries_pb2.QueryRequest, deadline: float, user: Permissions | None, weight: QueryWeight | None
    ) -> queries_pb2.QueryResponse:
        """Answer a caller's request, with the readings that it borrows from indexes. Raises as `page_as_written`."""
        is_offered = offers_partial_results(request, user)
        response = await self._lenders.run(
            request, lambda it: self.page_as_written(it, self._topology(), deadline, user, weight), deadline
        )
        response.offers_shares = is_offered
        if request.consistency == kv_pb2.CONSISTENCY_STALE:
            mark_as_stale(response)
        return response

    async def page_as_written(
        self,
        request: queries_pb2.QueryRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        weight: QueryWeight | None = None,
    ) -> queries_pb2.QueryResponse:
        """Return one page of records, of their count, or of a key walk. Raises as the planner and `Pipeline`."""
        reading = Reading(is_stale(request.consistency), weight=weight)
        context = QueryContext(topology, deadline, user, reading, request.shares, request.explain)
        if request.walk:
            walk = partial(self._walk, request, context)
            preferences = Preferences(reading=reading, accepts_gap_refusal=True)
            return await self._planner.run_criteria(
                request.criteria, topology, deadline, user, walk, preferences=preferences
            )
        order, cursor, checksum = _parse_request(request, self._pipeline.scatter_gather.limits)
        sort = sort_options(request, cursor)
        preferences = Preferences(
            order=order,
            choice=cursor.choice,
            reading=reading,
            sort=sort,
            counted_order=request.counted_order if request.count_only else "",
            accepts_gap_refusal=True,
        )
        call = QueryCall(request, context, cursor, checksum)
        try:
            return await self._plan_and_answer(call, preferences)
        except InvalidRequest as error:
            # Only the caller can restart a count. A client that asks for partial results falls back to a gateway.
            if not _is_gap_refusal(error) or request.count_only or request.shares:
                raise
        # The leaders have refused the index, which may lack matches of `$ne: null`.
        response = await self._plan_and_answer(call, preferences._replace(choice=SCAN))
        response.warnings.append(SCANS_FOR_GAPS)
        return response

    async def _plan_and_answer(self, call: QueryCall, preferences: Preferences) -> queries_pb2.QueryResponse:
        criteria, context = call.request.criteria, call.context
        plans = self._planner.for_criteria(criteria, context.topology, context.deadline, context.user, preferences)
        while True:
            try:
                planned = await plans.next()
                response = await self._answer(call, planned)
                if call.request.sort_fields and not call.request.page_token:
                    response.order_readings[:] = planned.readings_of(preferences.order)
                return response
            except (CatalogDiffers, RingholdError) as error:  # the gateway's catalog of indexes may be outdated
                await plans.revise(error)

    async def _walk(
        self, request: queries_pb2.QueryRequest, context: QueryContext, planned: QueryPlan
    ) -> queries_pb2.QueryResponse:
        criteria = request.criteria
        identity = [criteria.prefix, criteria.hash_tag, planned.filter.identity.encode()]
        checksum = page_token.query_checksum("", "walk", identity, descending=False)
        keys, token = await self._pipeline.walk(by_criteria(criteria, planned), context, request.page_token, checksum)
        return queries_pb2.QueryResponse(walked=kv_pb2.WalkedKeys(keys=keys), next_page_token=token)

    async def _answer(self, call: QueryCall, planned: QueryPlan) -> queries_pb2.QueryResponse:
        """Read one page by a plan. Raises CatalogDiffers if the plan was made from an outdated catalog."""
        request, plan, access, sort = call.request, planned.plan, planned.access, planned.sort
        response = queries_pb2.QueryResponse()
        selection = by_criteria(request.criteria, planned)
        first_page = QueryCursor(planned.choice, read_by=sort.read_by if sort else ())
        if sort is not None and access is not None and access.definition.unique and access.whole_value is not None:
            sort = None  # one record needs no sort, and only its claim finds a unique value that moves (P19)
        if access is not None and has_claims(plan, call.context.topology) and access.has_whole_values:
            # The query selects values of a unique index, whose claims say which records hold them.
            selection = replace(selection, claim_names=[plan.index_name])
            is_first_page = not (call.cursor.edge or request.start_at)
            if access.whole_value and is_first_page and not (selection.has_tag or call.context.reading.is_stale):
                selection = replace(selection, claimed_by=selection.claim_names)  # one claim answers alone
            if request.stored_format:
                definition = access.definition
                response.claims.MergeFrom(_claims_of(plan.spec.source.index, definition.fields, definition.descending))
        selection = await self._marked_if_covered(selection, planned, is_count=request.count_only)
        if request.count_only:
            found = await self._count_page(call, selection, planned.choice, response)
        else:
            found = await self._records_page(call, selection, first_page, sort, response)
        if request.shares:
            set_choice(response.share, planned.choice)
        if request.stored_format:
            response.first_page_token = token_of(first_page, call.checksum)
        if planned.choice != SCAN and may_be_coalesced(selection, call.context):
            response.join_offer = msgspec.msgpack.encode(QueryCursor(planned.choice))
        if request.explain:
            await explain_choice(response.explanation, planned, found)
            await explain_sort(response, sort)
        return response

    async def _marked_if_covered(
        self, selection: QuerySelection, planned: QueryPlan, *, is_count: bool
    ) -> QuerySelection:
        """If the index entries alone prove the filter, leaders test no record, and count entries in larger pages."""
        needs_filter = not is_count and (planned.sort is not None or planned.rivals)  # to choose a way to read
        if planned.access is None or selection.claim_names or needs_filter:
            return selection
        spec, entries_max = selection.plan.spec, self._pipeline.scatter_gather.limits.page_counted_max
        if planned.is_known_as_covered or await with_pauses(is_covered(planned.filter, planned.access)):
            spec = spec.with_test(is_covered=True)
            if is_count:
                spec = spec.with_limits(matches_max=entries_max)
        elif is_count:  # a leader knows more about the records
            spec = spec.with_limits(entries_max=entries_max)
        return replace(selection, plan=selection.plan._replace(spec=spec))

    async def _count_page(
        self, call: QueryCall, selection: QuerySelection, choice: Choice, response: queries_pb2.QueryResponse
    ) -> QueryResult:
        """Fill the response with one page of a count. In a count's cursor, `edge` holds the token of counts.py."""
        position, context = call.cursor.edge, call.context
        checksum = plan_checksum(selection.plan, "count")
        if selection.hides_keys and not can_move(selection.plan.spec):
            found = await self._pipeline.page(selection, self._page_spec(call, selection.plan), context)
            found.count = len(found.page.matches)
            next_position = edge_after(found.page, descending=False)
        else:
            found = await self._pipeline.count(selection, context, position, checksum)
            next_position = found.count_token
        describe(response, found, selection.plan, context.topology, call.checksum)
        if context.leaders_asked:
            response.share.count_checksum = checksum
        if next_position:
            response.next_page_token = token_of(QueryCursor(choice, next_position), call.checksum)
        return found

    async def _records_page(
        self,
        call: QueryCall,
        selection: QuerySelection,
        first_page: QueryCursor,
        sort: PlannedSort | None,
        response: queries_pb2.QueryResponse,
    ) -> QueryResult:
        """Fill the response with one page of records, and with the tokens of the pages before and after it."""
        cursor, plan = call.cursor, selection.plan
        spec = self._page_spec(call, plan, sort and sort.sorting)
        try:
            found, start_edge, left_to_skip = await self._read_after_offset(call, selection, spec)
        except InvalidRequest as error:
            if sort is None or error.reason != Reason.INDEX_NEEDED or _is_gap_refusal(error):
                raise
            raise await with_pauses(sort.with_remedy(error)) from None
        # Set even if the page took only one read, because the number of reads would reveal hidden keys.
        found.is_inexact = selection.hides_keys and can_move(plan.spec)
        describe(response, found, plan, call.context.topology, call.checksum)
        await self._check_order(call, sort, found, response)
        if cursor.skip:
            response.skipped = cursor.skip - left_to_skip
        end_edge = edge_after(found.page, descending=spec.source.descending)
        is_mirrored = call.is_mirrored(plan)
        if is_mirrored:
            start_edge, end_edge = mirrored_edge(start_edge), mirrored_edge(end_edge)
        start_edge = start_edge or cursor.edge
        if start_edge or found.page.more:  # otherwise this page is the only one
            onward = replace(first_page, edge=end_edge, is_backward=cursor.is_backward, skip=left_to_skip)
            back = replace(first_page, edge=start_edge, is_backward=not cursor.is_backward)
            next_page, previous_page = (back, onward) if cursor.is_backward else (onward, back)
            response.next_page_token = token_of(next_page, call.checksum) if next_page.edge else b""
            response.previous_page_token = token_of(previous_page, call.checksum) if previous_page.edge else b""
        matches = found.page.matches[::-1] if cursor.is_backward else found.page.matches
        if not (spec.source.index or sort):
            # So that a client need not know the plan, a key counts as a pair without a value.
            matches = _convert_pairs(END.__add__, matches, response.share)
        elif is_mirrored and call.request.stored_format:
            matches = _convert_pairs(mirrored_pair, matches, response.share)
        if call.request.stored_format:
            fill_stored(response.stored, matches, with_records=True)
        else:
            await fill_messages(partial(_add_records, response), matches, plan)
        return found

    async def _check_order(
        self, call: QueryCall, sort: PlannedSort | None, found: QueryResult, response: queries_pb2.QueryResponse
    ) -> None:
        """Refuse an order that can't be meant, and warn of a slow one."""
        request, context = call.request, call.context
        # The Python client also merges pages itself, so it checks them all.
        if sort is None and not request.stored_format:
            check_times(request, found.page.matches)
        if sort is not None:
            response.warnings.extend(await with_pauses(warnings_of(sort, found.sorted_parts)))
            if not request.page_token:
                await self._sort_fields.check(request, sort, found.sorted_parts, context.topology, context.deadline)

    async def _read_after_offset(self, call: QueryCall, selection: QuerySelection, spec: QuerySpec) -> Skipped:
        context, scatter_gather = call.context, self._pipeline.scatter_gather
        if not call.cursor.skip:
            return Skipped(await self._read(call, selection, spec), b"", 0)
        if context.leaders_asked:
            return Skipped(QueryResult(partial_header=NO_PARTIAL_RESULT), b"", call.cursor.skip)
        clock = scatter_gather.router.clock
        stop_at = skipping_until(clock, context.deadline)
        read = partial(self._read, call, selection)
        return await page_after(call.cursor.skip, spec, read, lambda: clock.now() >= stop_at, scatter_gather.limits)

    async def _read(self, call: QueryCall, selection: QuerySelection, spec: QuerySpec) -> QueryResult:
        found = await self._pipeline.page(selection, spec, call.context)
        if found.sorted_parts:
            check_sorted_times(call.request, spec, found.page.matches, found.sorted_parts)
        return found

    def _sort_id(self, call: QueryCall) -> bytes:
        """The id by which a retry finds its running sort. Unless the client sends one, only this gateway knows it."""
        request, context = call.request, call.context
        if not request.sort_id:
            node_id = self._pipeline.scatter_gather.router.node_id
            return f"{node_id} {context.deadline} {next(self._sort_numbers)}".encode()
        user = "" if context.user is None else context.user.user
        return sha256(msgspec.msgpack.encode([user, request.SerializeToString(deterministic=True)])).digest()

    def _page_spec(self, call: QueryCall, plan: Plan, sorting: Sorting | None = None) -> QuerySpec:
        """Narrow the plan's query to one page: its direction, its bounds from the cursor on, and its limits.

        A record with several entries is placed by the same one in either direction. The plan has chosen which.
        """
        request, source = call.request, plan.spec.source
        limits = self._pipeline.scatter_gather.limits
        descending = source.descending ^ request.reversed ^ call.cursor.is_backward  # each flips the direction
        edge, start_at, bytes_max = call.cursor.edge, request.start_at, plan.spec.limits.bytes_max
        if call.is_mirrored(plan):
            edge = stored_edge(edge)
            start_at = start_at and stored_pair(start_at)
            if request.stored_format:
                bytes_max = max(1, bytes_max // GROWTH_MAX)
        bounds = _bounds_from_edge((sorting or source).bounds, edge, descending=descending)
        if start_at:
            pair = start_at if source.index or sorting else start_at.removeprefix(END)
            bounds = bounds_from(bounds, pair, descending=descending)
        limit = limits.page_items_max if request.count_only else page_limit(request.limit, limits)
        if sorting is not None:  # a sort reads its whole source, so the page's bounds apply to the sorted pairs
            sorting = replace(sorting, bounds=bounds, id=self._sort_id(call))
            bounds = source.bounds
            if not sorting.is_given_by_index and not call.cursor.skip:
                limit = max(limit, min(request.sorted_limit, SORTED_PAGE_ITEMS_MAX))
        test = plan.spec.test
        if test.needs_gapless_index and request.page_token and sorting is None and not request.count_only:
            # The first page found no gap in the index. A later gap is only a record that moved out of the unread part.
            test = replace(test, needs_gapless_index=False)
        return QuerySpec(
            source=replace(source, bounds=bounds, descending=descending),
            limits=replace(plan.spec.limits, matches_max=limit, bytes_max=bytes_max),
            test=test,
            result=Output(with_records=not request.count_only, fields=tuple(request.fields[:]), sorting=sorting),
        )


def _parse_request(request: queries_pb2.QueryRequest, limits: Limits) -> tuple[Order, QueryCursor, bytes]:
    """Return the order, the cursor at which the page begins, and the tokens' checksum. Raises for a bad request."""
    if request.fields:
        check_query_lists(request, limits)
        check_paths(request.fields)
    page_limit(request.limit, limits)  # only to raise early
    order = parse_order(request.order_by) if request.order_by else NO_ORDER
    if request.count_only and (order.fields or request.fields or request.start_at or request.reversed):
        raise invalid("a count has no order and no fields")
    if request.count_only and request.offset:
        raise invalid("a count has no offset")
    checksum = _token_checksum(request, order)
    cursor = position_in(request.page_token, checksum, QueryCursor) if request.page_token else QueryCursor()
    if request.offset or cursor.skip:
        check_offset(max(request.offset, cursor.skip))
        skip = cursor.skip if request.page_token else request.offset
        cursor = replace(cursor, skip=0 if request.start_at else skip)  # `start_at` lies after the skipped matches
    if request.shares and cursor.is_backward:
        raise invalid("there are no shares of a previous page: ask without `shares`")
    return order, cursor, checksum


def _token_checksum(request: queries_pb2.QueryRequest, order: Order) -> bytes:
    text = parse_filter(request.criteria.filter or "{}").identity
    fields = [str(each).encode() for each in order.fields]
    fields = [b"-" + each if place in order.inverted else each for place, each in enumerate(fields)]
    return criteria_checksum(request, text, fields, descending=order.descending)


def _is_gap_refusal(error: InvalidRequest) -> bool:
    return error.reason == Reason.INDEX_NEEDED and error.message.startswith(INDEX_HAS_GAPS)


def _bounds_from_edge(bounds: Bounds, edge: bytes, *, descending: bool) -> Bounds:
    """The part of the bounds that a page reads from an edge on."""
    if descending:
        return Bounds(bounds.start, min(bounds.end or edge, edge) if edge else bounds.end)
    return Bounds(max(bounds.start, edge), bounds.end)


@lru_cache(maxsize=DEFINITIONS_MAX)
def _claims_of(stored_name: str, fields: tuple[IndexField, ...], descending: frozenset[int]) -> kv_pb2.IndexClaims:
    """Returns what a client needs to route lookups in a unique index. Responses share it, so do not modify it."""
    paths = [path_text(own_path(each)) for each in fields]
    return kv_pb2.IndexClaims(name=stored_name, fields=len(paths), paths=paths, descending=sorted(descending))


def _convert_pairs(
    convert: Callable[[bytes], bytes], matches: Sequence[Match], header: kv_pb2.PageShare
) -> list[Match]:
    """Return the matches with converted pairs. Also converts, in place, the pair at which a partial result ends."""
    if header.read_until:
        header.read_until = convert(header.read_until)
    return [(convert(pair), row) for pair, row in matches]


def _add_records(response: queries_pb2.QueryResponse, matches: Sequence[Match]) -> None:
    for pair, row in matches:
        fill_record(response.records.add(), pair.partition(END)[2], decode_row(row))
