"""Fetches one page of a query, a scan or a count. These are calls in the sense of calls.py, so they do no I/O.

Matches can be in any partition. A gateway therefore asks every leader for a *partial result*, the first matches of the
partitions that it leads, and merges these into a page. The protocol calls a partial result a `share`. `PageCall` sends
a client's first query to a gateway. If the response *offers* it, later calls save that hop: they ask all leaders at
once and merge by themselves. They do so only if the partial results cover each partition exactly once (P4, P5). A busy
leader is asked again. After any other surprise the call falls back to a gateway, which knows how to wait for a leader.

Some queries need only one leader, and `DirectedPageCall` sends them straight to it, like a Get. One kind is limited to
a hash tag, whose keys are all in one partition. The other looks up a value in a unique index. Each such value has a
*claim*, a row that names its record, and the client can compute the claim's partition from the value. Any node can
answer any query, so a wrong guess costs a hop and never gives a wrong result. See docs/internals/query-execution.md.
"""

from collections.abc import Callable, Hashable, Sequence
from enum import Enum, auto
from functools import partial
from typing import Any, TypeAlias

from google.protobuf.message import Message
from msgspec import Struct

from ....ring.topology import group_of_partition
from ..._internal.filters.conditions import And, Compare, OneOf, Or
from ..._internal.filters.parsing import parse_filter
from ..._internal.indexes.index_values import encode_index_value, join_fields, with_directions
from ..._internal.indexes.selections import has_shares
from ..._internal.values.comparisons import Operand, Operator
from ..._internal.values.paths import Path, names_of
from ..._internal.wire import page_token
from ..._internal.wire.claims import first_whole_values, key_of_claim
from ..._internal.wire.coalesced_pages import CoalescedLookup, coalesced_request, lookup_of
from ..._internal.wire.coalescing import CoalescingState, LookupGroup, observe
from ..._internal.wire.hash_tags import tag_of, tagged_key
from ..._internal.wire.merge import VALUE_END, InvalidAnswer, Match, NodeMatches, matches_in, merge_page
from ..._internal.wire.positions import QueryCursor, choice_in, edge_after, is_descending, token_of
from ..._internal.wire.stored_rows import STORED_FORMAT
from ...errors import TRANSIENT_ERRORS, ClusterMismatch, InDoubt, InvalidRequest, Reason, RingholdError
from ...proto.ringhold.v1 import kv_pb2, queries_pb2
from ...proto.ringhold.v1.queries_pb2 import QueryRequest
from .calls import (
    UNANSWERED,
    AllEnded,
    AttemptFailed,
    Call,
    CallContext,
    Effect,
    Event,
    Finish,
    ReadCall,
    ResponseReceived,
    Result,
    SegmentCall,
    SendAll,
)
from .split_batch import NODE_LIMITS
from .wire import PageRequest, PageResponse, copy_message, missing_partitions_of

AnyPageRequest: TypeAlias = PageRequest | queries_pb2.QueryRequest

CLAIMED_INDEXES_MAX = 1_024
"""The size at which a cache of indexes with claims is cleared. That costs each of them one slower lookup."""

LEADERS_MAX = 16
"""With more leaders the client asks a gateway, which has connections to all of them anyway."""

PAUSE_S = 5.0
"""How long the client leaves its pages to gateways after a leader has failed."""

REFUSALS_MAX = 3
"""The refusals by leaders after which a gateway is asked: a node that refuses clients may still serve its peers."""

SORT_ID_BYTES = 16
"""The size of the random ID that marks all attempts for one sorted page as the same sort."""

MergedPage: TypeAlias = tuple[PageResponse, Sequence[Match]]
"""A response as a gateway would have sent it, and beside it the matches."""


class Route(Enum):
    """Whom the next attempt of a PageCall asks."""

    GATEWAY = auto()
    """One node, which asks the leaders and returns the whole page."""
    LEADERS = auto()
    """Each leader whose partial result is still missing."""


def page_call(
    context: CallContext, request: AnyPageRequest, timeout_s: float, accept: Callable[..., Result]
) -> Call[Result]:
    """Creates the call that fetches a page from as few nodes as it needs.

    `accept` converts the response to the call's result. If the client has merged the page, it also gets the matches.
    """
    request.stored_format = STORED_FORMAT
    if isinstance(request, QueryRequest) and request.order_by:
        request.sort_id = context.rng.randbytes(SORT_ID_BYTES)
    call: Call[Result]
    if isinstance(request, kv_pb2.ScanRequest) and request.HasField("segment"):
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        call = SegmentCall(context, None, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
    elif (key := directing_key(context, request)) is not None:
        call = DirectedPageCall(context=context, key=key, timeout_s=timeout_s, request=request, accept=accept)
    else:
        call = PageCall(context=context, request=request, timeout_s=timeout_s, accept=accept)
    return call.at_nearest_replica() if request.consistency == kv_pb2.CONSISTENCY_STALE else call


class PageCall(ReadCall[Result]):
    """Fetches a page whose matches can be in any partition, from all leaders or through a gateway.

    `start` chooses the route. Through a gateway, this is an ordinary ReadCall. Otherwise `_ask_leaders` sends the
    requests, and `handle` collects and merges the partial results. A call may change from the leaders to a gateway, but
    never back.
    """

    lane = "queries"
    _is_small = False  # whether recent lookups like this one had small responses (`as_coalesced_lookup`)

    def __init__(
        self, *, context: CallContext, request: AnyPageRequest, timeout_s: float, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, None, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
        self._query = request
        # `accept` converts a merged page as `_accept`, a coalesced one as `result_of`, and a gateway's as `_parse`.
        self.result_of = self._accept = accept
        self._route = Route.GATEWAY
        self._leaders_to_ask: Sequence[str] = ()
        self._partial_results: list[Any] = []
        self._leader_timeout_s = context.config.attempt_timeout_s
        self.may_be_coalesced = context.config.coalesce

    def start(self, now: float) -> Effect[Result]:
        """Chooses the leaders if that was offered and the request's options allow partial results (`has_shares`)."""
        routing, offer = self._context.routing, self._context.partial_results_offer
        is_offered = offer.is_made_for_criteria if type(self._query) is QueryRequest else offer.is_made
        is_paused = now < offer.paused_until
        needs_gateway = self._query.count_only and _may_scan_values(self._query)
        if is_offered and not is_paused and not needs_gateway and has_shares(self._query):
            leaders = routing.settled_leaders(now)  # empty unless all are known and healthy
            if 1 < len(leaders) <= LEADERS_MAX:
                self._route, self._leaders_to_ask = Route.LEADERS, leaders
        return super().start(now)  # on either route, it adapts the request to earlier nodes and calls `_attempt`

    def _attempt(self, now: float) -> Effect[Result]:
        if self._route is Route.LEADERS:
            return self._ask_leaders(now)
        return super()._attempt(now)

    def _ask_leaders(self, now: float) -> Effect[Result]:
        request: Any = copy_message(self._query)
        request.shares = len(self._leaders_to_ask) + len(self._partial_results)  # the number of all leaders
        self._kind = type(request)
        left_s = self._deadline - now
        timeout_s = min(self._leader_timeout_s, left_s / 3)  # the rest is for a gateway
        return SendAll([self._request_to(leader, request, timeout_s, left_s) for leader in self._leaders_to_ask])

    def handle(self, event: Event, now: float) -> Effect[Result]:
        """Collects and merges the answers of the leaders. Any other event is handled as in every call."""
        if not isinstance(event, AllEnded):
            return super().handle(event, now)
        errors = self._collect(event, now)
        if errors:
            are_only_busy = all(each.reason == Reason.OVERLOADED for each in errors.values())
            return self._retry_busy_leaders(errors, now) if are_only_busy else self._fall_back_to_gateway(errors, now)
        self._context.retry_budget.answers += 1
        page = self._merge()
        if page is None:
            self._route = Route.GATEWAY
            return self._next_step(now)
        return Finish(self._accept(*page))

    def _collect(self, answers: AllEnded, now: float) -> dict[str, RingholdError]:
        """Keeps the partial results that have arrived, and returns the errors of the other leaders, by address."""
        routing = self._context.routing
        errors: dict[str, RingholdError] = {}
        for leader, answer in zip(self._leaders_to_ask, answers.events, strict=True):
            if isinstance(answer, ResponseReceived):
                routing.mark_reachable(leader)
                self._partial_results.append(answer.response)
            else:
                assert isinstance(answer, AttemptFailed), "a request ends with a response or an error"
                errors[leader] = answer.error
                self._record_failed_leader(leader, answer.error, now)
        return errors

    def _merge(self) -> MergedPage | None:
        """Merges the partial results of all leaders. Returns None if they do not add up to a complete page."""
        routing, results = self._context.routing, self._partial_results
        if not has_each_partition_once(results, routing.partition_count):
            # Leaders name no partitions if only a gateway can answer, as for a unique value or a sort in memory.
            all_declined = not any(each.share.partitions for each in results)
            if not all_declined:
                routing.observe_moved_leader()
            return None
        page = merge_partial_results(self._query, results)
        if page is not None:
            response, _matches = page
            routing.observe_epoch(response.topology_epoch)
            observe_claims(self._context, self._query, results[0])
        return page

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        """Finishes with the page of a gateway, and notes whether later calls may ask the leaders."""
        offer = self._context.partial_results_offer
        is_offered = response.offers_shares and self._context.config.ask_leaders
        if type(self._query) is QueryRequest:
            offer.is_made_for_criteria = is_offered
        else:
            offer.is_made = is_offered
        observe_claims(self._context, self._query, response)
        return super()._handle_response(response, now)

    # When a leader fails.

    def _record_failed_leader(self, leader: str, error: RingholdError, now: float) -> None:
        """Tells the routing about the failure. If the leader may be lost, all pages go to gateways for a while."""
        if isinstance(error, ClusterMismatch):
            self._context.routing.mark_foreign(leader, error.with_endpoint(leader), now)
            return
        self._address = leader
        self._record_failure(error, now)
        is_only_slow = error.reason in (Reason.OVERLOADED, Reason.TIMED_OUT)
        if isinstance(error, (*TRANSIENT_ERRORS, InDoubt)) and not is_only_slow:
            self._context.partial_results_offer.paused_until = now + PAUSE_S

    def _retry_busy_leaders(self, errors: dict[str, RingholdError], now: float) -> Effect[Result]:
        """Pauses, and then asks only the overloaded leaders again. The partial results of the others stay valid.

        After `REFUSALS_MAX` refusals it asks a gateway instead, if possible one that has not refused.
        """
        self._leaders_to_ask = list(errors)
        self._leader_timeout_s *= 2
        is_last_refusal = self._history.refusals + 1 == REFUSALS_MAX  # `_handle_error` has yet to count this one
        if is_last_refusal:
            self._route = Route.GATEWAY
            self._tried.update(errors)
        return self._handle_error(errors[self._address], now)  # `_address` is the last leader that failed

    def _fall_back_to_gateway(self, errors: dict[str, RingholdError], now: float) -> Effect[Result]:
        """Asks a gateway for the whole page. If a leader ran out of time, that needs a token of the retry budget."""
        self._route = Route.GATEWAY
        for leader, error in errors.items():
            self._log_retry(leader, error, now)
        budget, history = self._context.retry_budget, self._history
        budget.failures += 1
        history.was_refused = False
        history.needs_budget = any(each.reason in UNANSWERED for each in errors.values())
        if history.needs_budget and not budget.take_retry(now):
            return self._pause(0, now)
        return self._next_step(now)

    # Before it starts, a call waits for its window, and may be coalesced with concurrent lookups (coalescing.py).

    @property
    def window_key(self) -> str:
        """Selects the window, so that cheap pages don't wait behind expensive ones. Counts wait with aggregates."""
        if self._is_small:
            return "small equalities"
        return "" if self._query.count_only else "pages"

    def as_coalesced_lookup(self, shapes: dict[Hashable, CoalescingState]) -> CoalescedLookup | None:
        """Returns the query as a lookup that can be coalesced with others, or None if it is not an equality.

        Lookups that differ only in their value have one *shape*. `shapes` suspends the coalescing of a shape after a
        large response, until `suspended_for` small ones have come. If this call is sent alone, its response counts too.
        """
        if (lookup := lookup_of(self._query, self._timeout_s)) is not None:
            observe_response = partial(observe, shapes, lookup)
            self._accept = self._parse = partial(_observe_and_accept, observe_response, self._accept)
            state = shapes.get(lookup.shape)
            self._is_small = state is not None and not state.suspended_for
        return lookup

    def for_group(self, group: LookupGroup, lookups: Sequence[CoalescedLookup]) -> Call[None]:
        """Creates the call that answers a group of coalesced lookups with one query, on either route."""
        request = coalesced_request(lookups, NODE_LIMITS.page_items_max)
        accept = partial(_observe_and_accept, group.accept, lambda *_: None)
        call = PageCall(context=self._context, request=request, timeout_s=self._timeout_s, accept=accept)
        call._is_small = True
        return call if self._proximity is None else call.at_nearest_replica()


class DirectedPageCall(ReadCall[Result]):
    """Fetches a page from the leader of the partition of `key`."""

    lane = "lookups"
    _fits_in_batch = False

    def __init__(
        self, *, context: CallContext, key: bytes, timeout_s: float, request: Message, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, key, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
        self._query = request

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        """A page has no header as a Get's response does, so this builds one to tell the routing who has answered."""
        header = kv_pb2.Header()  # faster than with keywords
        header.partition = self._partition() or 0
        header.topology_epoch = response.topology_epoch
        if response.stale or missing_partitions_of(response):  # then the leader may still be failing
            header.stale = True
        self._context.routing.observe_header(header, self._address, now)
        observe_claims(self._context, self._query, response)
        return Finish(self._parse(response))


def _may_scan_values(request: AnyPageRequest) -> bool:
    """Whether the request may scan with a filter. Only a gateway counts that way, so the leaders are not asked."""
    if isinstance(request, QueryRequest):
        return request.criteria.allow_scan and request.criteria.filter not in ("", "{}")
    return isinstance(request, kv_pb2.ScanRequest) and bool(request.filter)


def _observe_and_accept(
    observer: Callable[[Any, Sequence[Match]], None],
    accept: Callable[..., Result],
    response: Any,
    matches: Sequence[Match] | None = None,
) -> Result:
    """Shows a page to `observer`, and then converts it with `accept`. A gateway's page comes without `matches`."""
    if matches is None and response.HasField("stored"):
        matches = matches_in(response.stored)
    observer(response, matches or ())
    return accept(response, matches)


# Merging partial results. Each is a response whose `share` field says which partitions it covers.


def has_each_partition_once(results: Sequence[PageResponse], partitions: int) -> bool:
    """Whether the partial results cover the whole ring. A change of leader can leave out a partition or repeat it."""
    named: list[int] = []
    for each in results:
        named += each.share.partitions[:]  # a slice is twice as fast as the iterator of protobuf
    named.sort()
    return named == list(range(partitions))


def merge_partial_results(query: AnyPageRequest, results: Sequence[Any]) -> MergedPage | None:
    """Merges partial results into a gateway's page. None if one is invalid, or the leaders disagree on the query."""
    first = results[0]
    checksum = first.share.query_checksum  # identifies the query and its indexes, and ties a page token to them
    is_of_index = isinstance(first, kv_pb2.GetByIndexResponse)
    answers: list[NodeMatches] = []
    page_sizes: list[int] = []
    epoch = examined = 0
    for each in results:
        share, stored = each.share, each.stored  # each access to a message makes an object
        if share.query_checksum != checksum or stored.format != STORED_FORMAT:
            return None
        answers.append(NodeMatches(matches_in(stored), share.has_more, 0, share.read_until))  # 0: `examined`, unused
        page_sizes.append(share.page_bytes_max)
        epoch = max(epoch, each.topology_epoch)
        examined += each.examined
    response = type(first)()
    response.topology_epoch = epoch
    response.examined = examined
    # `join_offer` permits coalescing such lookups. Nodes of 0.3.0 leave it empty, and `max` picks one that is set.
    if not isinstance(first, kv_pb2.ScanResponse):
        response.join_offer = max([each.join_offer for each in results])
    if is_of_index:
        response.is_compound = first.is_compound

    if isinstance(query, QueryRequest):
        return _merge_query_results(query, results, answers, min(page_sizes), response)
    if query.count_only:
        response.count, position = sum_counts([each.share for each in results])
        response.next_page_token = page_token.encode(position, checksum) if position else b""
        return response, ()
    try:
        page = merge_page(answers, limit=query.limit, bytes_max=min(page_sizes), descending=query.descending)
    except InvalidAnswer:
        return None
    if page.more:
        response.next_page_token = page_token.after_page(page, checksum)
    return response, page.matches


def _merge_query_results(
    query: QueryRequest, results: Sequence[Any], answers: Sequence[NodeMatches], bytes_max: int, response: Any
) -> MergedPage | None:
    """Completes `response` for a Query, whose page token holds the chosen index and the *edge* where the page ended.

    Returns None if a partial result is invalid, or if the leaders chose different indexes, as they may during a build.
    """
    first = results[0].share
    choice, *other_choices = {choice_in(each.share) for each in results}  # the index that was read; empty for a scan
    if other_choices:
        return None
    response.first_page_token = results[0].first_page_token
    matches: Sequence[Match] = ()
    if query.count_only:
        response.count, position = sum_counts([each.share for each in results])
        edge = position and page_token.encode(position, first.count_checksum)  # a count's token, inside the Query's
    else:
        descending = is_descending(query)
        try:
            page = merge_page(answers, limit=query.limit, bytes_max=bytes_max, descending=descending)
        except InvalidAnswer:
            return None
        matches, edge = page.matches, edge_after(page, descending=descending)
        if not choice:  # leaders send a scanned key as an empty index value, VALUE_END and the key; keep only the key
            edge = edge.removeprefix(VALUE_END)
    if edge:
        response.next_page_token = token_of(QueryCursor(choice, edge), first.query_checksum)
    return response, matches


class PartitionCount(Struct):
    matches: int
    stopped_at: bytes
    """Where the leader stopped counting. It is empty if the leader reached the end of the partition."""


def sum_counts(results: Sequence[kv_pb2.PageShare]) -> tuple[int, bytes]:
    """Adds up the leaders' counts in the order of the partitions. Returns the sum and where the next page continues.

    A leader may stop within a partition, and then does not count its later ones. The sum ends at the first
    partition that was not counted completely. The position is empty if the count is complete.
    """
    counts: dict[int, PartitionCount] = {}
    for each in results:
        for place, (partition, matches) in enumerate(zip(each.partitions, each.counts, strict=False), 1):
            is_last_counted = place == len(each.counts)
            counts[partition] = PartitionCount(matches, each.read_until if is_last_counted else b"")
    total = 0
    for partition in range(sum([len(each.partitions) for each in results])):
        count = counts.get(partition)
        if count is None:
            return total, page_token.count_position(group_of_partition(partition), b"")
        total += count.matches
        if count.stopped_at:
            return total, page_token.count_position(group_of_partition(partition), count.stopped_at)
    return total, b""


# Finding the one leader that can answer a query. Responses tell the client which indexes have claims.


def directing_key(context: CallContext, request: AnyPageRequest) -> bytes | None:
    """Returns a key in the partition whose leader can answer the request alone, or None if there is no such leader.

    That is the partition of the request's hash tag, or of the claim on the unique value that it looks up.
    A lookup of several unique values has no partial results, so the leader of the first serves as its gateway.
    """
    if isinstance(request, queries_pb2.QueryRequest):
        return tag_of(request.criteria) or _claim_of(context, request)
    if isinstance(request, kv_pb2.GetByIndexRequest) and (claims := context.claimed_indexes.get(request.index)):
        values = first_whole_values(request, claims.fields)
        if values is not None:
            return _claim_key(claims, values)
    return tagged_key(request)


def _claim_key(claims: kv_pb2.IndexClaims, values: Sequence[bytes | None]) -> bytes:
    """The key that determines the partition of a claim, given the encoded value of each field of the index."""
    if claims.descending:
        values = with_directions(values, claims.descending)
    value = join_fields(values) if len(values) > 1 else values[0] or b""
    return key_of_claim(escaped(claims.name.encode()) + escaped(value))


def _detached(claims: kv_pb2.IndexClaims) -> kv_pb2.IndexClaims:
    """Copies the claims, because a part of a message keeps the whole response in memory."""
    return copy_message(claims)


def _claim_of(context: CallContext, request: queries_pb2.QueryRequest) -> bytes | None:
    """Guesses the key of the query's claim from the unique indexes that have served queries of this prefix."""
    known = context.claimed_paths.get(request.criteria.prefix)
    if not known or request.consistency == kv_pb2.CONSISTENCY_STALE:
        return None
    given = equalities_in(request.criteria.filter)
    for paths, claims in list(known.items()):
        if all(path in given for path in paths):
            try:
                values = [None if given[path] is None else encode_index_value(given[path]) for path in paths]
            except InvalidRequest:  # no index has such a value
                return None
            return _claim_key(claims, values)
    return None


def equalities_in(text: str) -> dict[Path, Any]:
    """The first value with which a filter compares each path. A model's filter has that within an `$or`.

    >>> equalities_in('{"a": 1, "b": {"$gt": 2}, "$or": [{"c": 3}, {"c": 4}, {"d": {"$in": [5]}}]}')
    {('a',): 1, ('c',): 3, ('d',): 5}
    """
    parsed = parse_filter(text or "{}")
    if parsed.equality is not None:
        return {(parsed.equality.field,): parsed.equality.value}
    found: dict[Path, list[Operand]] = {}
    conditions = [parsed.root]
    for each in conditions:
        if isinstance(each, And | Or):
            conditions += each.parts
        elif isinstance(each, OneOf):
            found.setdefault(each.path, []).extend(each.operands)
        elif isinstance(each, Compare) and each.operator is Operator.EQUAL:
            found.setdefault(each.path, []).append(each.operand)
    return {path: operands[0].value for path, operands in found.items() if operands and not operands[0].is_composite}


def _observe_claimed_paths(context: CallContext, criteria: queries_pb2.Criteria, response: Any) -> None:
    """Remembers the unique index that has served a Query. If none has, forgets those that `_claim_of` would guess."""
    known = context.claimed_paths
    if response.HasField("claims"):
        if response.claims in list(known.get(criteria.prefix, {}).values()):
            return
        if len(known) >= CLAIMED_INDEXES_MAX:
            known.clear()
        paths = tuple(map(names_of, response.claims.paths))
        known.setdefault(criteria.prefix, {})[paths] = _detached(response.claims)
    elif indexes := known.get(criteria.prefix):
        given = equalities_in(criteria.filter).keys()
        known[criteria.prefix] = {paths: each for paths, each in list(indexes.items()) if not given >= set(paths)}


def observe_claims(context: CallContext, request: Message, response: Any) -> None:
    """Records whether the index of a query has claims for lookups. Each response and partial result says so."""
    if isinstance(request, kv_pb2.GetByIndexRequest):
        known = context.claimed_indexes
        if response.HasField("claims"):
            if len(known) >= CLAIMED_INDEXES_MAX:
                known.clear()
            known[request.index] = _detached(response.claims)
        elif known:
            known.pop(request.index, None)
    elif isinstance(request, queries_pb2.QueryRequest):
        _observe_claimed_paths(context, request.criteria, response)


def escaped(part: bytes) -> bytes:
    """The name or the value of an index entry as nodes store it (node/storage/keyspace.py)."""
    return part.replace(b"\x00", b"\x00\xff") + VALUE_END
