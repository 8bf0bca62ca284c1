"""Fetches a page of a query, a scan or a count: from all leaders at once if possible, otherwise through a gateway.

Each leader sends its *share*: the first matches of the partitions that it leads, and which those are. The client merges
shares only if they have each partition exactly once (P4, P5). It neither repeats nor repairs anything. Whatever is
unusual, it drops the shares and asks a gateway, which knows how to wait for a leader. See docs/internals/pages.md.
"""

from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from ....ring.topology import group_of_partition
from ..._internal.indexes.selections import has_shares
from ..._internal.wire import page_token
from ..._internal.wire.merge import InvalidAnswer, Match, NodeMatches, merge_page
from ..._internal.wire.stored_rows import STORED_FORMAT
from ...errors import TRANSIENT_ERRORS, InDoubt, RingholdError
from ...proto.ringhold.v1 import kv_pb2
from .calls import (
    AllEnded,
    CallContext,
    Effect,
    Event,
    Fail,
    Finish,
    ReadCall,
    Result,
    RunAll,
    SendRequest,
)
from .stored_pages import matches_in
from .wire import PageRequest, PageResponse

LEADERS_MAX = 16
"""With more leaders the client asks a gateway, which has connections to all of them anyway."""

PAUSE_S = 5.0
"""How long the client leaves its pages to gateways after a leader has failed or was overloaded."""

MergedPage: TypeAlias = tuple[PageResponse, Sequence[Match]]
"""A response as a gateway would have sent it, and beside it the matches."""


class ShareCall(ReadCall[PageResponse]):
    """One attempt to get the share of one node."""

    def __init__(self, *, context: CallContext, address: str, request: PageRequest, timeout_s: float) -> None:
        super().__init__(context, None, timeout_s, request, lambda response: response)
        self._address = address

    def start(self, _now: float) -> Effect[PageResponse]:
        return SendRequest(self._address, self._request, self._timeout_s, self._context.routing.metadata)

    def _handle_error(self, error: RingholdError, _now: float) -> Effect[PageResponse]:
        return Fail(error)


class PageCall(ReadCall[Result]):
    """`accept` makes the result of a response, and of its matches if they are not in it."""

    def __init__(
        self, *, context: CallContext, request: PageRequest, timeout_s: float, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, None, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
        self._query = request
        self._accept = accept

    def start(self, now: float) -> Effect[Result]:
        context, offer = self._context, self._context.share_offer
        is_wanted = offer.is_made and now >= offer.paused_until and not context.retry_budget.held_until
        leaders = context.routing.settled_leaders(now) if is_wanted and has_shares(self._query) else ()
        if not 1 < len(leaders) <= LEADERS_MAX:
            return super().start(now)
        self._deadline = now + self._timeout_s
        request: Any = type(self._query)()
        request.CopyFrom(self._query)
        request.shares = len(leaders)
        timeout_s = min(context.config.attempt_timeout_s, self._timeout_s / 3)  # the rest is for a gateway
        return RunAll([ShareCall(context=context, address=at, request=request, timeout_s=timeout_s) for at in leaders])

    def handle(self, event: Event, now: float) -> Effect[Result]:
        if not isinstance(event, AllEnded):
            return super().handle(event, now)
        routing, shares = self._context.routing, event.outcomes
        if errors := [each for each in shares if isinstance(each, RingholdError)]:
            if any(isinstance(each, (*TRANSIENT_ERRORS, InDoubt)) for each in errors):
                self._context.share_offer.paused_until = now + PAUSE_S
        elif not has_each_partition_once(shares, routing.partition_count):
            routing.observe_moved_leader()
        elif (merged := merge_shares(self._query, shares)) is not None:
            routing.observe_epoch(merged[0].topology_epoch)
            return Finish(self._accept(*merged))
        return self._next_step(now)

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        self._context.share_offer.is_made = response.offers_shares and self._context.config.ask_leaders
        return super()._handle_response(response, now)


def has_each_partition_once(shares: Sequence[PageResponse], partitions: int) -> bool:
    return sorted([partition for each in shares for partition in each.share.partitions]) == list(range(partitions))


def merge_shares(query: PageRequest, shares: Sequence[PageResponse]) -> MergedPage | None:
    """None if the nodes have understood the query differently, or if a share is invalid."""
    checksum = shares[0].share.query_checksum  # it covers the ids of declared indexes
    if any(each.share.query_checksum != checksum or each.stored.format != STORED_FORMAT for each in shares):
        return None
    response = type(shares[0])(topology_epoch=max([each.topology_epoch for each in shares]))
    if isinstance(response, kv_pb2.GetByIndexResponse):
        response.examined = sum([getattr(each, "examined", 0) for each in shares])
        response.is_compound = getattr(shares[0], "is_compound", False)
    if query.count_only:
        response.count, position = sum_counts([each.share for each in shares])
        response.next_page_token = page_token.encode(position, checksum) if position else b""
        return response, ()
    answers = [NodeMatches(matches_in(each.stored), each.share.has_more, 0, each.share.read_until) for each in shares]
    bytes_max = min([each.share.page_bytes_max for each in shares])
    try:
        page = merge_page(answers, limit=query.limit, bytes_max=bytes_max, descending=query.descending)
    except InvalidAnswer:
        return None
    response.next_page_token = page_token.after_page(page, checksum)
    return response, page.matches


def sum_counts(shares: Sequence[kv_pb2.PageShare]) -> tuple[int, bytes]:
    """The sum up to the first partition that was not counted completely, and the position in it, if there is one."""
    counts: dict[int, tuple[int, bytes]] = {}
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
