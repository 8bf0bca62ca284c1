"""Fetches a page of a query, a scan or a count: from one leader, from all leaders at once, or through a gateway.

A query for one hash tag or one unique value goes straight to its leader, as a Get does. Any node can answer any query,
so a wrong choice costs a hop and never gives a wrong result.

Otherwise each leader sends a partial result (a `share` in the protocol): the first matches of the partitions that it
leads, and their numbers. The client merges these only if they cover each partition exactly once (P4, P5). It asks a
busy leader again. After any other surprise it asks a gateway, which knows how to wait for a leader. See
docs/internals/query-execution.md.
"""

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any, TypeAlias

from google.protobuf.message import Message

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

MergedPage: TypeAlias = tuple[PageResponse, Sequence[Match]]
"""A response as a gateway would have sent it, and beside it the matches."""


def page_call(
    context: CallContext, request: AnyPageRequest, timeout_s: float, accept: Callable[..., Result]
) -> Call[Result]:
    """The call that fetches a page from as few nodes as it needs."""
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
        header = kv_pb2.Header()  # faster than with keywords
        header.partition = self._partition() or 0
        header.topology_epoch = response.topology_epoch
        if response.stale or missing_partitions_of(response):  # then the leader may still be failing
            header.stale = True
        self._context.routing.observe_header(header, self._address, now)
        observe_claims(self._context, self._query, response)
        return Finish(self._parse(response))


class PageCall(ReadCall[Result]):
    """Fetches a page from all leaders or a gateway. `accept` converts the response, and the matches if merged here.

    Calls ask the leaders only if a gateway's last response has *offered* that, and no leader has failed recently.
    """

    lane = "queries"
    _is_small = False  # whether recent lookups of this shape had small responses

    def __init__(
        self, *, context: CallContext, request: AnyPageRequest, timeout_s: float, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, None, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
        self._query = request
        self.result_of = self._accept = accept
        self._leaders: Sequence[str] = ()
        """The leaders whose partial results are missing. Empty if a gateway is to be asked."""
        self._shares: list[Any] = []
        self._share_timeout_s = context.config.attempt_timeout_s
        self.may_be_coalesced = context.config.coalesce

    @property
    def window_key(self) -> str:
        """Selects the window, so that cheap pages don't wait behind expensive ones. Counts wait with aggregates."""
        if self._is_small:
            return "small equalities"
        return "" if self._query.count_only else "pages"

    def as_coalesced_lookup(self, shapes: dict[Hashable, CoalescingState]) -> CoalescedLookup | None:
        """The query as a lookup to coalesce, or None if it is no equality. If sent alone, it updates `shapes`."""
        if (lookup := lookup_of(self._query, self._timeout_s)) is not None:
            self._accept = self._parse = partial(_observe_and_accept, partial(observe, shapes, lookup), self._accept)
            self._is_small = (shape := shapes.get(lookup.shape)) is not None and not shape.suspended_for
        return lookup

    def for_group(self, group: LookupGroup, lookups: Sequence[CoalescedLookup]) -> Call[None]:
        """Creates the call that looks up all members at once. Like any page, it asks the leaders or a gateway."""
        request = coalesced_request(lookups, NODE_LIMITS.page_items_max)
        accept = partial(_observe_and_accept, group.accept, lambda *_: None)
        call = PageCall(context=self._context, request=request, timeout_s=self._timeout_s, accept=accept)
        call._is_small = True
        return call if self._proximity is None else call.at_nearest_replica()

    def start(self, now: float) -> Effect[Result]:
        context, offer = self._context, self._context.partial_results_offer
        is_made = offer.is_made_for_criteria if type(self._query) is QueryRequest else offer.is_made
        needs_gateway = self._query.count_only and _may_scan_values(self._query)
        is_wanted = is_made and now >= offer.paused_until and not needs_gateway
        leaders = context.routing.settled_leaders(now) if is_wanted and has_shares(self._query) else ()
        if 1 < len(leaders) <= LEADERS_MAX:
            self._leaders = leaders
        return super().start(now)  # on either route, it adapts the request to earlier nodes before `_attempt`

    def _ask_leaders(self, now: float) -> Effect[Result]:
        request: Any = copy_message(self._query)
        request.shares = len(self._leaders) + len(self._shares)
        self._kind = type(request)
        left_s = self._deadline - now
        timeout_s = min(self._share_timeout_s, left_s / 3)  # the rest is for a gateway
        return SendAll([self._request_to(leader, request, timeout_s, left_s) for leader in self._leaders])

    def _attempt(self, now: float) -> Effect[Result]:
        return self._ask_leaders(now) if self._leaders else super()._attempt(now)

    def handle(self, event: Event, now: float) -> Effect[Result]:
        if not isinstance(event, AllEnded):
            return super().handle(event, now)
        routing, shares = self._context.routing, self._shares
        errors: dict[str, RingholdError] = {}
        for leader, ended in zip(self._leaders, event.events, strict=True):
            if isinstance(ended, ResponseReceived):
                routing.mark_reachable(leader)
                shares.append(ended.response)
            else:
                assert isinstance(ended, AttemptFailed), "a request ends with a response or an error"
                errors[leader] = ended.error
                self._record_failed_share(leader, ended.error, now)
        self._leaders = ()
        if errors:
            return self._after_failed_shares(errors, now)
        self._context.retry_budget.answers += 1
        if not has_each_partition_once(shares, routing.partition_count):
            if any(each.share.partitions for each in shares):  # otherwise the query is a lookup through a claim
                routing.observe_moved_leader()
        elif (merged := merge_shares(self._query, shares)) is not None:
            routing.observe_epoch(merged[0].topology_epoch)
            observe_claims(self._context, self._query, shares[0])
            return Finish(self._accept(*merged))
        return self._next_step(now)

    def _after_failed_shares(self, errors: dict[str, RingholdError], now: float) -> Effect[Result]:
        """Retries only the busy leaders, or else asks a gateway. Earlier results of this call stay valid."""
        reasons = {each.reason for each in errors.values()}
        if reasons == {Reason.OVERLOADED}:
            self._leaders = list(errors)
            self._share_timeout_s *= 2
            if self._history.refusals + 1 == REFUSALS_MAX:
                self._leaders = ()
                self._tried.update(errors)
            return self._handle_error(errors[self._address], now)
        for leader, error in errors.items():
            self._log_retry(leader, error, now)
        budget = self._context.retry_budget
        budget.failures += 1
        self._history.was_refused, self._history.needs_budget = False, not reasons.isdisjoint(UNANSWERED)
        return (
            self._pause(0, now) if self._history.needs_budget and not budget.take_retry(now) else self._next_step(now)
        )

    def _record_failed_share(self, leader: str, error: RingholdError, now: float) -> None:
        if isinstance(error, ClusterMismatch):
            self._context.routing.mark_foreign(leader, error.with_endpoint(leader), now)
            return
        self._address = leader
        self._record_failure(error, now)
        if isinstance(error, (*TRANSIENT_ERRORS, InDoubt)) and error.reason not in (
            Reason.OVERLOADED,
            Reason.TIMED_OUT,
        ):
            self._context.partial_results_offer.paused_until = now + PAUSE_S

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        offer, is_made = (
            self._context.partial_results_offer,
            response.offers_shares and self._context.config.ask_leaders,
        )
        if type(self._query) is QueryRequest:
            offer.is_made_for_criteria = is_made
        else:
            offer.is_made = is_made
        observe_claims(self._context, self._query, response)
        return super()._handle_response(response, now)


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
    if matches is None and response.HasField("stored"):
        matches = matches_in(response.stored)
    observer(response, matches or ())
    return accept(response, matches)


def has_each_partition_once(shares: Sequence[PageResponse], partitions: int) -> bool:
    named: list[int] = []
    for each in shares:
        named += each.share.partitions[:]  # a slice is twice as fast as the iterator of protobuf
    named.sort()
    return named == list(range(partitions))


def merge_shares(query: AnyPageRequest, shares: Sequence[Any]) -> MergedPage | None:
    """Merges partial results into a page. None if one is invalid, or the leaders understood the query differently."""
    first = shares[0]
    checksum = first.share.query_checksum  # it covers the ids of declared indexes
    is_of_index = isinstance(first, kv_pb2.GetByIndexResponse)
    answers: list[NodeMatches] = []
    page_sizes: list[int] = []
    epoch = examined = 0
    for each in shares:
        share, stored = each.share, each.stored  # each access to a message makes an object
        if share.query_checksum != checksum or stored.format != STORED_FORMAT:
            return None
        answers.append(NodeMatches(matches_in(stored), share.has_more, 0, share.read_until))
        page_sizes.append(share.page_bytes_max)
        epoch = max(epoch, each.topology_epoch)
        examined += each.examined
    response = type(first)()
    response.topology_epoch = epoch
    response.examined = examined
    if not isinstance(first, kv_pb2.ScanResponse):  # all have read the same index, but 0.3.0 makes no offer
        response.join_offer = max([each.join_offer for each in shares])
    if is_of_index:
        response.is_compound = first.is_compound
    if isinstance(query, QueryRequest):
        return _merge_query_results(query, shares, answers, min(page_sizes), response)
    if query.count_only:
        response.count, position = sum_counts([each.share for each in shares])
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
    query: QueryRequest, shares: Sequence[Any], answers: Sequence[NodeMatches], bytes_max: int, response: Any
) -> MergedPage | None:
    """Merges the partial results of a `query`. None if the leaders chose different indexes, as during a build."""
    first = shares[0].share
    choice, *others = {choice_in(each.share) for each in shares}
    if others:
        return None
    response.first_page_token = shares[0].first_page_token
    matches: Sequence[Match] = ()
    if query.count_only:
        response.count, position = sum_counts([each.share for each in shares])
        edge = position and page_token.encode(position, first.count_checksum)
    else:
        descending = is_descending(query)
        try:
            page = merge_page(answers, limit=query.limit, bytes_max=bytes_max, descending=descending)
        except InvalidAnswer:
            return None
        matches, edge = page.matches, edge_after(page, descending=descending)
        if not choice:  # the edge of a scan is a key
            edge = edge.removeprefix(VALUE_END)
    if edge:
        response.next_page_token = token_of(QueryCursor(choice, edge), first.query_checksum)
    return response, matches


def sum_counts(shares: Sequence[kv_pb2.PageShare]) -> tuple[int, bytes]:
    """The sum up to the first partition that was not counted completely, and the position in it, if there is one."""
    counts: dict[int, tuple[int, bytes]] = {}  # by partition: the count, and where it stopped if it is incomplete
    for each in shares:
        for place, (partition, count) in enumerate(zip(each.partitions, each.counts, strict=False), 1):
            counts[partition] = count, each.read_until if place == len(each.counts) else b""
    total = 0
    for partition in range(sum([len(each.partitions) for each in shares])):
        count, last = counts.get(partition, (0, b""))
        total += count
        if last or partition not in counts:
            return total, page_token.count_position(group_of_partition(partition), last)
    return total, b""


def directing_key(context: CallContext, request: AnyPageRequest) -> bytes | None:
    """A key of the partition whose leader can answer alone: that of the hash tag, or of a unique value's claim.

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
    if not isinstance(request, kv_pb2.GetByIndexRequest):
        if isinstance(request, queries_pb2.QueryRequest):
            _observe_claimed_paths(context, request.criteria, response)
        return
    known = context.claimed_indexes
    if response.HasField("claims"):
        if len(known) >= CLAIMED_INDEXES_MAX:
            known.clear()
        known[request.index] = _detached(response.claims)
    elif known:
        known.pop(request.index, None)


def escaped(part: bytes) -> bytes:
    """The name or the value of an index entry as nodes store it (node/storage/keyspace.py)."""
    return part.replace(b"\x00", b"\x00\xff") + VALUE_END
