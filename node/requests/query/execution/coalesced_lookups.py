"""Answers concurrent lookups at a gateway with one query, such as `city = "Oslo"` and `city = "Rome"` with an `$in`.

Every index query costs a request to every leader, whether it asks for one value or for thirty. Ringhold's own clients
coalesce their lookups themselves, and this module does the same for the callers of all other clients.

A *lookup* asks for the first page of the records with one value. Lookups have the same *shape* if they differ only in
that value. A request takes one of four ways through `LookupCoalescer.page`:

* It is no lookup, and just runs.
* It runs *alone*, because its shape is new, or its responses have lately been too large to gain from coalescing.
* It opens a *group* (of lookups, not of Raft), and is its *sender*. While an earlier request of the shape is in flight,
  it waits for others. Then it closes the group, runs one query for all values, and divides the response among them.
* It finds an open group, adds itself, and waits for its *part* of the response.

The query begins after all of its lookups have arrived, so it is as fresh as a query of their own would be (P4). Each of
them has already passed admission, permissions and rate limits. A lookup that gets no part runs alone after all.

This module only waits and sends. core/wire/coalescing.py decides how long, and coalesced_pages.py beside it combines
and divides the messages. See docs/internals/query-execution.md.
"""

import asyncio
from collections.abc import Awaitable, Hashable, Sequence
from typing import overload

from google.protobuf.message import Message
from msgspec import Struct
from msgspec.structs import replace

from ringhold.api.errors import TRANSIENT_ERRORS, RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetByIndexRequest, GetByIndexResponse
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest, QueryResponse
from ringhold.core.wire.coalesced_pages import (
    CoalescedLookup,
    LookupRequest,
    LookupResponse,
    coalesced_request,
    lookup_of,
)
from ringhold.core.wire.coalescing import CoalescingState, LookupGroup, observe
from ringhold.core.wire.merge import Match, matches_in
from ringhold.core.wire.stored_rows import STORED_FORMAT
from ringhold.node.base.runtime.clock import Clock
from ringhold.node.base.runtime.event_loop import next_iteration
from ringhold.ring.access import Permissions, Right

from ..large_queries import QueryWeight
from .index_pages import IndexPages
from .query_pages import QueryService


class PageCall(Struct, frozen=True):
    """What one caller brings along with its request."""

    deadline: float
    user: Permissions | None
    weight: QueryWeight | None


class LookupCoalescer:
    """The coalescing state of one gateway. `coalesced` counts the requests that a coalesced query has answered."""

    def __init__(self, *, index_pages: IndexPages, query_pages: QueryService, limits: Limits, clock: Clock) -> None:
        self.coalesced = 0
        self._index_pages = index_pages
        self._query_pages = query_pages
        self._limits = limits
        self._clock = clock
        self._state_by_shape: dict[Hashable, CoalescingState] = {}  # only shapes that may be coalesced

    @overload
    async def page(self, request: GetByIndexRequest, call: PageCall) -> GetByIndexResponse: ...
    @overload
    async def page(self, request: QueryRequest, call: PageCall) -> QueryResponse: ...
    async def page(self, request: LookupRequest, call: PageCall) -> LookupResponse:
        """Answer a GetByIndex or a Query, alone or coalesced with others. Raises as `IndexPages` and `QueryService`."""
        user = call.user
        # The user and the readable prefixes are part of the shape, so all lookups of a group may see the same records.
        lookup = lookup_of(request, scope=None if user is None else (user.user, user.prefixes[Right.READ]))
        state = None if lookup is None else self._state_by_shape.get(lookup.shape)

        if lookup is None:  # any other query, or a later page
            response = await self._run(request, call)
        elif state is None or state.suspended_for:  # the shape is new, or its responses have lately been too large
            response = await self._ask_alone(lookup, call)
        else:
            timeout_s = call.deadline - self._clock.now()
            has_joined_group = state.try_add(lookup, timeout_s)
            if has_joined_group:
                await _sleep_until_woken(lookup, state.patience_s(timeout_s))  # the sender wakes it when it is done
                response = await self._take_part(lookup, call)
            else:
                response = await self._send_for_group(state, lookup, call, timeout_s)

        # A `join_offer` tells a client that it may coalesce such lookups itself. That needs the same trust as asking
        # the leaders directly (`offers_shares`), which a user with a rate limit lacks: the gateway counts each request.
        if not response.offers_shares:
            response.ClearField("join_offer")
        return response

    def _run(self, request: LookupRequest, call: PageCall) -> Awaitable[LookupResponse]:
        if isinstance(request, GetByIndexRequest):
            return self._index_pages.page(request, call.deadline, call.user, call.weight)
        return self._query_pages.page(request, call.deadline, call.user, call.weight)

    async def _ask_alone(self, lookup: CoalescedLookup, call: PageCall) -> LookupResponse:
        """Run a lookup's own request, and learn from its response whether to coalesce its shape.

        The first small response with a `join_offer` (coalescing_offers.py) creates the shape's state. A large response
        suspends the coalescing, and a series of small ones resumes it.
        """
        response = await self._run(lookup.request, call)
        if response.join_offer or lookup.shape in self._state_by_shape:
            observe(self._state_by_shape, lookup, response, _items_in(lookup, response))
        return response

    async def _send_for_group(
        self, state: CoalescingState, lookup: CoalescedLookup, call: PageCall, timeout_s: float
    ) -> LookupResponse:
        """Open a group, let other lookups join it, and run one query for all. Returns the sender's own response."""
        expects_others = state.is_busy  # read first, because the new group makes the shape busy
        group = state.new_group(lookup, timeout_s)
        try:
            # 1. Collect. On an idle gateway, the sender does not wait at all.
            if expects_others:
                await next_iteration()  # the lookups that have arrived with this one join now
            if group.should_collect:  # an earlier request of this shape is still in flight
                await _sleep_until_woken(lookup, group.collecting_s())  # until that ends, or the group is full
            lookups = group.close()

            # 2. Ask.
            if len(lookups) == 1:
                return await self._ask_alone(lookup, call)
            await self._ask_for_all(group, lookups, call)
        finally:
            group.end()  # wakes the other callers, also if the sender fails or is cancelled
        return await self._take_part(lookup, call)

    async def _ask_for_all(self, group: LookupGroup, lookups: Sequence[CoalescedLookup], call: PageCall) -> None:
        """Run the query of a group, and store each lookup's part as its `answer`.

        No lookup gets a part if the response can't be divided, as when it is incomplete, or if the query fails:

        * Overloaded becomes the `refusal` of every lookup, because asking alone would add to the overload.
        * Another transient error, such as a timeout, fails the sender. The others ask alone.
        * Any other error may be due to just one of the values, so all ask alone, including the sender.
        """
        request = coalesced_request(lookups, self._limits.page_items_max)
        try:
            # Without a weight: many small lookups together must not wait as a large query.
            response = await self._run(request, replace(call, weight=None))
        except RingholdError as error:
            group.fail(error)
            if isinstance(error, TRANSIENT_ERRORS):
                raise
        else:
            group.accept(response, _items_in(lookups[0], response))

    async def _take_part(self, lookup: CoalescedLookup, call: PageCall) -> LookupResponse:
        """Return a lookup's part of the response to its group. If it has none, or none yet, ask alone."""
        if lookup.refusal is not None:
            raise lookup.refusal
        if lookup.answer is None:
            try:
                return await self._ask_alone(lookup, call)
            except TRANSIENT_ERRORS:
                if lookup.answer is None:  # else a slow sender has delivered the part meanwhile
                    raise
        self.coalesced += 1
        response: LookupResponse = lookup.answer[0]
        _add_own_items(lookup, response)
        return response


async def _sleep_until_woken(lookup: CoalescedLookup, seconds_max: float) -> None:
    """Wait until a group calls `lookup.wake`, or the time has passed."""
    loop = asyncio.get_running_loop()
    woken = loop.create_future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    lookup.wake = wake
    timer = loop.call_later(seconds_max, wake)
    try:
        await woken
    finally:
        timer.cancel()


def _items_in(lookup: CoalescedLookup, response: LookupResponse) -> Sequence[Match] | Sequence[Message]:
    """The matches in a response, in the form that its request asked for.

    Ringhold's clients ask for `stored_format`: each match is a pair (an index value with a key) and a row, as nodes
    store them. Other clients get messages: `records` for a Query, and `matches` for a GetByIndex.
    """
    if lookup.request.stored_format:
        return matches_in(response.stored)
    return response.records if isinstance(response, QueryResponse) else response.matches


def _add_own_items(lookup: CoalescedLookup, response: LookupResponse) -> None:
    """Put the items of a lookup's part into a response that has none, where `_items_in` would find them."""
    assert lookup.answer is not None
    _, items = lookup.answer
    if not lookup.request.stored_format:
        (response.records if isinstance(response, QueryResponse) else response.matches).extend(items)
        return
    stored = response.stored
    stored.format = STORED_FORMAT
    stored.pairs.extend([pair for pair, _ in items])
    stored.rows.extend([row for _, row in items if row])
