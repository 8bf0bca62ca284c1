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
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import TypeAlias, TypeVar

from google.protobuf.message import Message

from ringhold.api.errors import TRANSIENT_ERRORS, RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryResponse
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

Request = TypeVar("Request", bound=LookupRequest)
Response = TypeVar("Response", bound=LookupResponse)

RunQuery: TypeAlias = Callable[[Request, float, Permissions | None, QueryWeight | None], Awaitable[Response]]
"""Runs a GetByIndex or a Query, given its request, deadline, user and weight, and returns the response."""

Ask: TypeAlias = Callable[[Request], Awaitable[Response]]
"""A `RunQuery` with the deadline and the user of one caller."""


class LookupCoalescer:
    """The coalescing state of one gateway. `coalesced` counts the requests that a coalesced query has answered."""

    def __init__(self, *, limits: Limits, clock: Clock) -> None:
        self.coalesced = 0
        self._limits = limits
        self._clock = clock
        self._state_by_shape: dict[Hashable, CoalescingState] = {}  # only shapes that may be coalesced

    async def page(
        self,
        run_query: RunQuery[Request, Response],
        request: Request,
        deadline: float,
        user: Permissions | None = None,
        weight: QueryWeight | None = None,
    ) -> Response:
        """Answer a GetByIndex or a Query through `run_query`, alone or coalesced with others. Raises as `run_query`."""

        def ask(asked: Request) -> Awaitable[Response]:
            # The query of a group has no weight: many small lookups together must not wait as a large query.
            return run_query(asked, deadline, user, weight if asked is request else None)

        # The user and the readable prefixes are part of the shape, so all lookups of a group may see the same records.
        lookup = lookup_of(request, scope=None if user is None else (user.user, user.prefixes[Right.READ]))
        state = None if lookup is None else self._state_by_shape.get(lookup.shape)

        if lookup is None:  # any other query, or a later page
            response = await run_query(request, deadline, user, weight)
        elif state is None or state.suspended_for:  # the shape is new, or its responses have lately been too large
            response = await self._ask_alone(lookup, ask)
        else:
            timeout_s = deadline - self._clock.now()
            has_joined_group = state.try_add(lookup, timeout_s)
            if has_joined_group:
                await _sleep_until_woken(lookup, state.patience_s(timeout_s))  # the sender wakes it when it is done
                response = await self._take_part(lookup, ask)
            else:
                response = await self._send_for_group(state, lookup, ask, timeout_s)

        # A `join_offer` tells a client that it may coalesce such lookups itself. That needs the same trust as asking
        # the leaders directly (`offers_shares`), which a user with a rate limit lacks: the gateway counts each request.
        if not response.offers_shares:
            response.ClearField("join_offer")
        return response

    async def _ask_alone(self, lookup: CoalescedLookup, ask: Ask[Request, Response]) -> Response:
        """Run a lookup's own request, and learn from its response whether to coalesce its shape.

        The first small response with a `join_offer` (coalescing_offers.py) creates the shape's state. A large response
        suspends the coalescing, and a series of small ones resumes it.
        """
        response = await ask(lookup.request)
        if response.join_offer or lookup.shape in self._state_by_shape:
            observe(self._state_by_shape, lookup, response, _items_in(lookup, response))
        return response

    async def _send_for_group(
        self, state: CoalescingState, lookup: CoalescedLookup, ask: Ask[Request, Response], timeout_s: float
    ) -> Response:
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
                return await self._ask_alone(lookup, ask)
            await self._ask_for_all(group, lookups, ask)
        finally:
            group.end()  # wakes the other callers, also if the sender fails or is cancelled
        return await self._take_part(lookup, ask)

    async def _ask_for_all(
        self, group: LookupGroup, lookups: Sequence[CoalescedLookup], ask: Ask[Request, Response]
    ) -> None:
        """Run the query of a group, and store each lookup's part as its `answer`.

        No lookup gets a part if the response can't be divided, as when it is incomplete, or if the query fails:

        * Overloaded becomes the `refusal` of every lookup, because asking alone would add to the overload.
        * Another transient error, such as a timeout, fails the sender. The others ask alone.
        * Any other error may be due to just one of the values, so all ask alone, including the sender.
        """
        try:
            response = await ask(coalesced_request(lookups, self._limits.page_items_max))
        except RingholdError as error:
            group.fail(error)
            if isinstance(error, TRANSIENT_ERRORS):
                raise
        else:
            group.accept(response, _items_in(lookups[0], response))

    async def _take_part(self, lookup: CoalescedLookup, ask: Ask[Request, Response]) -> Response:
        """Return a lookup's part of the response to its group. If it has none, or none yet, ask alone."""
        if lookup.refusal is not None:
            raise lookup.refusal
        if lookup.answer is None:
            try:
                return await self._ask_alone(lookup, ask)
            except TRANSIENT_ERRORS:
                if lookup.answer is None:  # else a slow sender has delivered the part meanwhile
                    raise
        self.coalesced += 1
        response: Response = lookup.answer[0]
        _add_own_items(lookup, response)
        return response


async def _sleep_until_woken(lookup: CoalescedLookup, seconds_max: float) -> None:
    """Wait until a group calls `lookup.wake`, or the time has passed."""
    woken = asyncio.Event()
    lookup.wake = woken.set
    timer = asyncio.get_running_loop().call_later(seconds_max, woken.set)
    try:
        await woken.wait()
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
