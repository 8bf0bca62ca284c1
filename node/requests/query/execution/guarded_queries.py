"""Serves a Query within a transaction. Its *read token* lets the commit check that the result still holds (P16).

The gateway reads all records in the ranges of the plan, and tests and sorts them itself. So the result is
a function of just the keys and versions that it has read, whatever the plan is and whenever each was read. The token
holds the ranges and a digest of these. See docs/internals/transactions.md.

Index entries of other shards or prefixes are skipped, but count toward the limit. If there are more than a few, the
gateway also tries the range of the query's keys, and uses the smaller source. If the planned index has many
entries, it likewise tries the index that has the fewest for the filter. Any index in which each match has an entry
protects against phantoms, so the token simply holds the ranges that were read.
"""

from bisect import bisect_right
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.text_times import first_in_time, may_have_time
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.merge import Match, NodeMatches, response_bytes
from ringhold.core.wire.positions import QueryCursor
from ringhold.core.wire.read_tokens import (
    EXAMINED_BYTES_MAX,
    EXAMINED_MAX,
    TOKEN_BYTES_MAX,
    encode_read_token,
    examines_too_much,
    is_in_scope,
    stripe_of,
    tag_of_shard,
)
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX, TRANSACTION_WRITES_MAX
from ringhold.node.base.runtime.event_loop import next_idle_slice
from ringhold.node.base.runtime.slices import ITEM_WORK, with_pauses
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.reading.queries import RANGES_MAX, projected
from ringhold.node.state.statemachine.encoding import (
    NO_INDEXES,
    ROW,
    ROW_HEAD_BYTES,
    decode_row,
    split_valid_indexes,
    value_in_row,
)
from ringhold.node.state.statemachine.query_spec import (
    NO_INDEX,
    Output,
    PageLimits,
    QuerySpec,
    RecordTest,
    Sorting,
    Source,
    selected_entries,
)
from ringhold.node.state.statemachine.range_checks import PartitionDigests
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_after, keys_with_prefix
from ringhold.ring.access import Permissions
from ringhold.ring.topology import Topology

from ...router.records import fill_record, is_stale
from ...router.response_memory import ResponseMemory, ResponseReservation
from ...transactions.turns import TransactionTurns
from ..leader.sorting import AbsentFields, sorted_query
from ..planning.criteria_planning import Preferences, QueryPlan
from ..planning.index_choice import NO_ORDER, Order, is_sorted_by, parse_order
from ..planning.plan_cache import ranked
from ..planning.planner import Planner
from ..planning.plans import Reading
from ..planning.request_filters import filter_in_time
from ..planning.selection_ranges import check_paths, invalid
from ..planning.sort_planning import PlannedSort
from .query_pages import check_query_lists, sort_options
from .responses import fill_messages
from .scatter_gather import ScatterGather
from .sort_fields import SortFieldCheck, check_times

FIRST_PAGE_MATCHES = 16
PAGE_MATCHES_MAX = 1_000
"""A query with a limit begins with a small page, because it may end there."""

SKIPPED_FEW = 32
"""With more entries of other shards in the ranges of an index, the keys of the shard may be the smaller source."""

PLANNED_SHARE = 1 / 10
"""Once a plan has used this much of a transaction's limit, the gateway counts the entries of its rivals. That takes a
further round trip, which a smaller query would notice."""

EDGES_BYTES_MAX = TOKEN_BYTES_MAX // 2
"""The most bytes for a token's ranges. The rest is for its prefixes, and the pair at which the query ended."""

EXAMINED_KEYS_BYTES_MAX = 64 * KIB
"""Limits `QueryResponse.examined_keys`."""

UNWRITTEN_ROW = ROW.ljust(ROW_HEAD_BYTES, b"\x00") + NO_INDEXES
"""What precedes the value of a write that the transaction has not committed."""

REFUSED_FIELDS = frozenset({"page_token", "offset", "stored_format", "start_at", "reversed", "walk", "shares"})


class GuardedCall(Struct, frozen=True):
    """A checked request, and the values derived from it. `own_writes` has None for a deleted key."""

    request: queries_pb2.QueryRequest
    tag: bytes
    order: Order
    own_writes: dict[bytes, bytes | None]
    deadline: float
    topology: Topology


class SourceReader:
    """Reads a `source` until it has `limit` matches, and tracks what it has seen. `matches` are (key, row)."""

    def __init__(self, *, asked: GuardedCall, wanted: Filter, source: Source, limit: int) -> None:
        self.source = source
        self._rest: Source | None = source
        self._count = min(max(FIRST_PAGE_MATCHES, limit) if limit else PAGE_MATCHES_MAX, PAGE_MATCHES_MAX)
        self.matches: list[Match] = []
        self.examined = len(source.ranges) or 1
        self.examined_bytes = 0
        self.skipped = 0
        self._asked = asked
        self._filter = wanted
        self._limit = limit
        self._seen: list[tuple[bytes, bytes, bytes]] = []
        """Each key with its pair and the head of its row."""
        self._tested: set[bytes] = set(asked.own_writes)
        self._ended_at: bytes | None = None

    @property
    def share(self) -> float:
        """The fraction that it has used of what all queries of a transaction may examine."""
        return max(self.examined / EXAMINED_MAX, self.examined_bytes / EXAMINED_BYTES_MAX)

    async def run(
        self, scatter_gather: ScatterGather, groups: Sequence[int], reservation: ResponseReservation, share_max: float
    ) -> bool:
        """Read on. Returns False if the source takes more than `share_max`. Raises as `ScatterGather.gather`."""
        asked = self._asked
        # Across shards, leaders read ahead in every partition, so their count would not tell what they have skipped.
        leader_skips = bool(self.source.index and asked.tag)
        test = RecordTest((asked.request.criteria.prefix,), asked.tag) if leader_skips else RecordTest()
        while (source := self._rest) is not None and self.share <= share_max:
            left = max(1, int(share_max * EXAMINED_MAX) + 1 - self.examined)
            limits = PageLimits(min(self._count, left), scatter_gather.limits.page_bytes_max, examined_max=left)
            spec = QuerySpec(source, limits, test, Output(with_records=True))
            gathered = await scatter_gather.gather(groups, spec, Reading(), asked.deadline)
            page = gathered.merge(spec, groups)
            reservation.add(response_bytes(page.matches))
            if leader_skips:  # the entries of other shards, and the few that were read beyond the page
                self.skipped += (skipped := max(0, gathered.examined - len(page.matches)))
                self.examined += skipped
            timeout_s = asked.deadline - scatter_gather.router.clock.now()
            await filter_in_time(self._examine(page.matches), timeout_s, next_idle_slice)
            self._rest = None
            if self._ended_at is None and page.more and page.resume is not None:
                bounds = bounds_after(source.bounds, page.resume, descending=source.descending)
                self._rest = replace(source, bounds=bounds)
            self._count = min(4 * self._count, PAGE_MATCHES_MAX)
        return self.share <= share_max

    def _examine(self, page: Sequence[Match]) -> Sliced[None]:
        prefix, tag = self._asked.request.criteria.prefix, self._asked.tag
        for pair, row in page:
            yield ITEM_WORK
            self.examined += 1
            self.examined_bytes += len(pair) + len(row)
            key = pair.partition(END)[2] if self.source.index else pair
            if not is_in_scope(key, prefix, tag):
                self.skipped += 1
                continue
            self._seen.append((key, pair, row[:ROW_HEAD_BYTES]))
            if key in self._tested:  # a record has the place of its first entry
                continue
            self._tested.add(key)
            if self._filter.is_empty or (yield from self._filter.matches_sliced(value_in_row(row), key)):
                self.matches.append((key, row))
                if len(self.matches) == self._limit:
                    self._ended_at = pair
                    return

    def first_keys(self) -> list[bytes]:
        keys = [key for key, _, _ in self._seen[:TRANSACTION_READS_MAX]]
        return keys[: EXAMINED_KEYS_BYTES_MAX // max(map(len, keys), default=1)]

    def read_ranges(self, planned: QueryPlan) -> Sliced[kv_pb2.ReadRanges]:
        source = self.source
        read = kv_pb2.ReadRanges(
            prefix=self._asked.request.criteria.prefix,
            hash_tag=self._asked.tag,
            examined=self.examined,
            examined_bytes=self.examined_bytes,
        )
        if source.index:
            read.index, read.index_prefix = source.index, definition_of(source, planned).prefix
            read.index_id = source.declared[source.index]
        bounds = source.bounds
        if (last := self._ended_at) is not None:
            bounds = Bounds(last, bounds.end) if source.descending else Bounds(bounds.start, last + b"\x00")
        ranges = replace(source, bounds=bounds, descending=False).ranges_in_order() if source.ranges else [bounds]
        read.edges.extend(edge for each in ranges for edge in each)
        digest = PartitionDigests(self._asked.topology.partitions)
        for key, pair, head in self._seen[::-1] if source.descending else self._seen:
            yield ITEM_WORK
            digest.add(key, pair, head)
        read.digest = digest.value()
        return read


class GuardedQueries:
    """Serves the requests of `Queries/Query` that have `with_read_token`, at one gateway."""

    def __init__(
        self, *, scatter_gather: ScatterGather, planner: Planner, turns: TransactionTurns, sort_fields: SortFieldCheck
    ) -> None:
        self._sort_fields = sort_fields
        self._scatter_gather = scatter_gather
        self._planner = planner
        self._turns = turns
        self._memory = ResponseMemory(scatter_gather.limits.gathered_bytes_max // 4)
        """The memory budget for the matches, which are kept from page to page."""

    async def answer(
        self,
        request: queries_pb2.QueryRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        turn_key: bytes,
    ) -> queries_pb2.QueryResponse:
        """Run the query. Raises ANSWER_TOO_LARGE, RECORD_NOT_SORTABLE, and as the planner and the gather.

        `turn_key` is the `key_of_query` of the request as the client has sent it.
        """
        tag = tag_of_shard(request.criteria)
        check_guarded(request, self._scatter_gather.limits)
        criteria, order = queries_pb2.Criteria(allow_scan=bool(tag)), parse_order(request.order_by)
        criteria.MergeFrom(request.criteria)
        own_writes = {each.key: each.value if each.HasField("value") else None for each in request.own_writes}
        asked = GuardedCall(request, tag, order, own_writes, deadline, topology)
        self._scatter_gather.limits.check_key(turn_key)
        preferences = Preferences(order, sort=sort_options(request, QueryCursor()))
        async with self._memory.enter() as reservation:
            answer = partial(self._answer, asked, reservation)
            response = await self._planner.run_criteria(
                criteria, topology, deadline, user, answer, preferences=preferences
            )
        response.last_ticket = self._turns.last_ticket(turn_key)
        if not tag:  # another transaction may have the turn for the whole prefix
            response.last_ticket = max(response.last_ticket, self._turns.last_writer(stripe_of(turn_key)))
        return response

    async def _answer(
        self, asked: GuardedCall, reservation: ResponseReservation, planned: QueryPlan
    ) -> queries_pb2.QueryResponse:
        request = asked.request
        examination, is_in_order = await self._examined(asked, reservation, planned)
        read = await with_pauses(examination.read_ranges(planned))
        response = queries_pb2.QueryResponse(
            read_token=encode_read_token(read), examined=examination.examined, topology_epoch=asked.topology.epoch
        )
        response.examined_keys.extend(examination.first_keys())
        if request.sort_fields:
            response.order_readings[:] = planned.readings_of(asked.order)
        if request.explain:
            response.explanation.SetInParent()
            response.explanation.index = definition_of(examination.source, planned).name if read.index else ""
        stored = examination.matches
        if read.index not in (NO_INDEX, planned.plan.spec.source.index) and is_in_order:
            stored = await with_pauses(in_planned_order(stored, planned))
            stored = stored if request.count_only else stored[: request.limit or None]
        steps = results_of(asked, planned, stored, is_in_order=is_in_order)
        matches = await filter_in_time(steps, asked.deadline - self._scatter_gather.router.clock.now(), next_idle_slice)
        if request.count_only:
            response.count = len(matches)
            return response
        if response_bytes(matches) > (bytes_max := self._scatter_gather.limits.message_bytes_max * 3 // 4):
            message = f"a query of a transaction returns at most {bytes_max:,} bytes: give a limit, or count"
            raise InvalidRequest(Reason.ANSWER_TOO_LARGE, message, {"limit": str(bytes_max)})
        if planned.sort is not None and not request.sort_fields:
            seen = await with_pauses(with_absent_fields(planned.sort, [*matches, *examination.matches]))
            await self._sort_fields.check(request, planned.sort, [seen], asked.topology, asked.deadline)
        await fill_messages(partial(add_records, response), matches, planned.plan)
        return response

    async def _examined(
        self, asked: GuardedCall, reservation: ResponseReservation, planned: QueryPlan
    ) -> tuple[SourceReader, bool]:
        """Examine a source that is small enough. Also returns whether its matches are in the query's order.

        Those of a rival need `in_planned_order` for that.
        All queries of a transaction share one limit, which the entries of other shards must not use up.
        """
        smallest: tuple[SourceReader, bool] | None = None
        limit = 0 if asked.request.count_only else asked.request.limit
        for source, is_in_order in sources_of(asked, planned):
            examination = SourceReader(
                asked=asked, wanted=planned.filter, source=source, limit=limit if is_in_order else 0
            )
            if source.index and (rival := await self._narrower(asked, reservation, planned, examination)):
                examination = rival
            share_max = 1.0 if smallest is None else smallest[0].share
            if await examination.run(self._scatter_gather, planned.plan.groups, reservation, share_max):
                smallest = examination, is_in_order
                if examination.skipped <= SKIPPED_FEW:
                    break
        if smallest is None:
            raise examines_too_much(Reason.ANSWER_TOO_LARGE)
        return smallest

    async def _narrower(
        self, asked: GuardedCall, reservation: ResponseReservation, planned: QueryPlan, of_plan: SourceReader
    ) -> SourceReader | None:
        """Begin to examine the plan. If a rival turns out to have fewer entries, examine all of that and return it."""
        scatter_gather, groups = self._scatter_gather, planned.plan.groups
        if not planned.rivals or await of_plan.run(scatter_gather, groups, reservation, PLANNED_SHARE):
            return None
        best, fewest = None, EXAMINED_MAX
        for source in await with_pauses(rival_sources(planned)):
            spec = QuerySpec(source, PageLimits(matches_max=fewest, bytes_max=1), result=Output(count_only=True))
            with suppress(CatalogDiffers):  # the rival is not ready
                counts = (await scatter_gather.gather(groups, spec, Reading(), asked.deadline)).counts.values()
                entries = sum([each.pairs for each in counts])
                if len(counts) == len(groups) and not any(each.last for each in counts) and entries < fewest:
                    best, fewest = source, max(1, entries)
        if best is None or await of_plan.run(scatter_gather, groups, reservation, fewest / EXAMINED_MAX):
            return None
        of_rival = SourceReader(asked=asked, wanted=planned.filter, source=best, limit=0)
        with suppress(CatalogDiffers):
            if await of_rival.run(scatter_gather, groups, reservation, 1.0):  # its few records may be large
                return None if await of_plan.run(scatter_gather, groups, reservation, of_rival.share) else of_rival
        return None


def check_guarded(request: queries_pb2.QueryRequest, limits: Limits) -> None:
    """Raise InvalidRequest for options that a query with a read token can't have."""
    if not request.with_read_token:
        raise invalid("only a query with a read token takes own_writes")
    if refused := [field.name for field, _ in request.ListFields() if field.name in REFUSED_FIELDS]:
        raise invalid(f"a query with a read token has one page, and takes no {refused[0]}")
    if is_stale(request.consistency):
        raise invalid("a query with a read token is never stale")
    if request.count_only and (request.order_by or request.fields):
        raise invalid("a count has no order and no fields")
    if len(request.own_writes) > TRANSACTION_WRITES_MAX:
        raise invalid(f"a transaction has at most {TRANSACTION_WRITES_MAX} writes")
    for each in request.own_writes:
        limits.check_key(each.key)
        limits.check_value(each.value)
    check_query_lists(request, limits)
    check_paths(request.fields)


def sources_of(asked: GuardedCall, planned: QueryPlan) -> list[tuple[Source, bool]]:
    """The sources that contain all matches, each with whether it gives the query's order.

    The range of keys serves for any plan, also for one that unites several indexes. The size of an index's ranges
    shows in the outcome, so only a user who may read all its keys gets them. Raises InvalidRequest.
    """
    planned_source, is_unordered = planned.plan.spec.source, not asked.order.fields
    bounds = keys_with_prefix(asked.request.criteria.prefix)
    keys = Source(NO_INDEX, bounds, outdated_from=planned_source.outdated_from)
    ranges = planned_source.ranges or [planned_source.bounds]
    is_small = fit_into_token(ranges)
    if (planned_source.united or not is_small) and not (asked.tag or asked.request.criteria.allow_scan):
        problem = f"uses at most {RANGES_MAX} ranges of an index: make one query for each part of a long list"
        if planned_source.united:
            problem = "reads only one index: make one query for each branch of the $or"
        message = f"a query of a transaction {problem}, or pass allow_scan to examine all records under the prefix"
        raise InvalidRequest(Reason.INDEX_NEEDED, message)
    if planned.access is None or planned.hides_keys or not is_small:
        return [(keys, is_unordered)]
    entries = replace(planned_source, bounds=Bounds(ranges[0].start, ranges[-1].end), merged_fields=0)
    gives_order = planned.sort is None and not planned_source.merged_fields
    return [(entries, is_unordered or gives_order), (keys, is_unordered)]


def fit_into_token(ranges: Sequence[Bounds]) -> bool:
    return len(ranges) <= RANGES_MAX and sum(len(start) + len(end) for start, end in ranges) <= EDGES_BYTES_MAX


def rival_sources(planned: QueryPlan) -> Sliced[list[Source]]:
    """The ranges of the other indexes in which each match has an entry."""
    rivals = [each for each in planned.rivals if each.definition != planned.plan.definition]
    sources = []
    for position, access in (yield from ranked([each.definition for each in rivals], planned.filter, NO_ORDER)):
        ranges = yield from access.ranges_in_slices()
        if access.is_bounded and ranges and fit_into_token(ranges):
            name, bounds = access.definition.stored_name, Bounds(ranges[0].start, ranges[-1].end)
            sources.append(Source(name, bounds, ranges=ranges, declared={name: rivals[position].id}))
    return sources


def definition_of(source: Source, planned: QueryPlan) -> IndexDefinition:
    known = [*planned.plan.declared.values(), *planned.rivals]
    return next(each.definition for each in known if each.definition.stored_name == source.index)


def in_planned_order(matches: Sequence[Match], planned: QueryPlan) -> Sliced[list[Match]]:
    """Sort the matches of a rival as the plan would have met them: each at its first entry in the planned ranges."""
    edges, placed = selected_entries(planned.plan.spec), []
    descending = planned.plan.spec.source.descending
    for key, row in matches:
        entries = split_valid_indexes(row[ROW_HEAD_BYTES:])
        selected = [each for each in entries if bisect_right(edges, each) % 2]  # odd: inside a range
        first = (max if descending else min)(selected, default=b"")
        placed.append((first + key, key, row))
        yield ITEM_WORK * len(entries)
    return [(key, row) for _, key, row in sorted(placed, reverse=descending)]


def results_of(
    asked: GuardedCall, planned: QueryPlan, stored: list[Match], *, is_in_order: bool
) -> Sliced[Sequence[Match]]:
    """The stored matches and those among the writes of the transaction, as the request wants them."""
    request = asked.request
    matches = list(stored)
    for key, value in asked.own_writes.items():
        if value is None or not is_in_scope(key, request.criteria.prefix, asked.tag):
            continue
        if planned.filter.is_empty or (yield from planned.filter.matches_sliced(value, key)):
            matches.append((key, UNWRITTEN_ROW + value))
    if request.count_only:
        return matches
    if asked.order.fields and (len(matches) > len(stored) or not is_in_order):
        ordered = yield from in_order(matches, asked.order, planned)
        matches = [(pair.partition(END)[2], row) for pair, row in ordered]
    elif not asked.order.fields and not planned.plan.spec.source.index:
        matches.sort()
    if asked.order.fields and not request.sort_fields and len(matches) > 1 and (yield from have_times(matches)):
        ordered = yield from in_order(matches, asked.order, planned)
        page = ordered[: request.limit or None]
        following = first_in_time([pair for pair, _ in ordered[len(page) :]], descending=asked.order.descending)
        check_times(request, page, following)
    matches = matches[: request.limit or None]
    return (yield from projected(matches, request.fields)) if request.fields else matches


def in_order(matches: list[Match], order: Order, planned: QueryPlan) -> Sliced[list[Match]]:
    """Sorts as a leader does, and reads the fields as the indexes of the plan do, so the order is the same (P19).

    The results have their pairs in place of their keys.
    """
    if planned.sort is not None:
        sorting = planned.sort.sorting
    elif planned.access is not None:
        sorting = Sorting(planned.access.fields_of(order), order.inverted, order.descending, EXAMINED_MAX)
    else:
        indexed = [field for each in planned.plan.declared.values() for field in each.definition.fields]
        fields = [next(filter(partial(is_sorted_by, each), indexed), each) for each in order.fields]
        sorting = Sorting(tuple(fields), order.inverted, order.descending, EXAMINED_MAX)

    def read(_groups: Sequence[int], _spec: QuerySpec) -> Sliced[NodeMatches]:
        yield ITEM_WORK
        return NodeMatches(matches, has_more=False)

    spec = QuerySpec(
        Source(NO_INDEX, Bounds(b"", b""), descending=order.descending),
        PageLimits(matches_max=len(matches), bytes_max=2**62),
        RecordTest(filter=planned.filter),
        Output(with_records=True, sorting=sorting),
    )
    found = yield from sorted_query(read, planned.plan.groups[:1], spec)
    ordered = found.matches
    if planned.sort is None and planned.plan.spec.source.descending != order.descending:
        ordered = yield from with_reversed_ties(ordered)
    return list(ordered)


def have_times(matches: Sequence[Match]) -> Sliced[bool]:
    for _, row in matches:
        if may_have_time(row):
            return True
        yield len(row)
    return False


def with_reversed_ties(matches: Sequence[Match]) -> Sliced[list[Match]]:
    """Reverse each run of equal values: in a descending index field, their keys run against the field's order."""
    ordered: list[Match] = []
    for _, group in groupby(matches, key=lambda match: match[0].partition(END)[0]):
        ties = list(group)
        ordered += reversed(ties)
        yield ITEM_WORK * len(ties)
    return ordered


def with_absent_fields(sort: PlannedSort, matches: Sequence[Match]) -> Sliced[NodeMatches]:
    absent = AbsentFields(sort.sorting.fields)
    for _, row in matches:
        if not absent.bits:
            break
        yield len(row)
        yield from absent.look_in(value_in_row(row))
    return NodeMatches(matches, has_more=False, absent_sort_fields=absent.bits)


def add_records(response: queries_pb2.QueryResponse, matches: Sequence[Match]) -> None:
    for key, row in matches:
        fill_record(response.records.add(), key, decode_row(row))
