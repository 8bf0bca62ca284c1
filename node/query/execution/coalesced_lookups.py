"""Coalesces concurrent equality lookups at a gateway into one query, so that callers with any client benefit.

A *lookup* asks for the first page of the records with one value. It costs a request to every leader, and so does a
query for many values. Lookups that differ only in their value have the same *shape*. While a request of a shape is in
flight, further lookups collect in a *lookup group* (no Raft group). The caller that opened the group is its *sender*:
it closes the group, runs one query for all values, and divides the response. The other callers wait for their parts.
The query begins after each of them has arrived, so it is as fresh as a query of their own would be (P4).

A caller that gets no part runs its own request *alone*: if the response is incomplete, the field holds an array, the
sender is slow or cancelled, or the query fails (`_ask_for_all` has the two exceptions). The first lookup of a shape
also runs alone, and its response has a `join_offer` if the shape may be coalesced. Lookups have passed admission,
permissions and rate limits. For the timing, see wire/coalescing.py and docs/internals/query-execution.md.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Any, TypeAlias

from ....api._internal.filters.conditions import Compare, OneOf
from ....api._internal.wire.coalesced_pages import CoalescedLookup, coalesced_request, lookup_of
from ....api._internal.wire.coalescing import CoalescingState, LookupGroup, observe
from ....api._internal.wire.merge import matches_in
from ....api._internal.wire.stored_rows import STORED_FORMAT
from ....api.errors import TRANSIENT_ERRORS, RingholdError
from ....api.limits import Limits
from ....ring.access import Permissions, Right
from ....ring.feature_levels import SELECTION_LEVEL
from ...runtime.clock import Clock
from ...runtime.event_loop import next_iteration
from .pipeline_types import QueryContext, QuerySelection

Answer: TypeAlias = Callable[[Any, float, Permissions | None], Awaitable[Any]]
"""Runs a request, given its deadline and its user, and returns the response."""

Ask: TypeAlias = Callable[[Any], Awaitable[Any]]
"""An `Answer` with the deadline and the user of one caller."""


class LookupCoalescer:
    """The coalescing state of one gateway. `joined` counts the requests that a coalesced query has answered."""

    def __init__(self, *, limits: Limits, clock: Clock) -> None:
        self.joined = 0
        self._limits = limits
        self._clock = clock
        self._shapes: dict[Hashable, CoalescingState] = {}

    async def page(self, answer: Answer, request: Any, deadline: float, user: Permissions | None = None) -> Any:
        """Answer a GetByIndex or a Query through `answer`, alone or coalesced with others. Raises as `answer`.

        Only calls of one user with the same readable prefixes are coalesced.
        """

        def ask(asked: Any) -> Awaitable[Any]:
            return answer(asked, deadline, user)

        lookup = lookup_of(request, None if user is None else (user.user, user.prefixes[Right.READ]))
        if lookup is None:  # any other query, or a later page
            response = await answer(request, deadline, user)
        elif (shape := self._shapes.get(lookup.shape)) is None or shape.suspended_for:
            response = await self._ask_alone(lookup, ask)  # the shape is new, or coalescing it has lately not paid
        else:
            woken = asyncio.Event()
            lookup.wake = woken.set
            timeout_s = deadline - self._clock.now()
            if shape.try_add(lookup, timeout_s):  # usual under load: a group is collecting
                await _wait(woken, shape.patience_s(timeout_s))  # for the sender of the group that it has joined
                response = await self._own_part(lookup, ask)
            else:  # usual otherwise: this caller becomes a sender, often of a group of one
                response = await self._send(shape, lookup, ask, woken, timeout_s)
        # A `join_offer` also invites the client to coalesce. That needs the same trust as asking leaders directly
        # (`offers_shares`), which a user with a rate limit, for example, lacks: the gateway must count each request.
        if not response.offers_shares:
            response.ClearField("join_offer")
        return response

    async def _send(
        self, shape: CoalescingState, lookup: CoalescedLookup, ask: Ask, woken: asyncio.Event, timeout_s: float
    ) -> Any:
        """Open a group, let other lookups join it, and run one query for all. Returns the sender's own response."""
        expects_others = shape.is_busy  # read first, because the new group makes the shape busy
        lookup_group = shape.new_group(lookup, timeout_s)
        try:
            if expects_others:
                await next_iteration()  # the lookups that have arrived with this one join now
            if lookup_group.should_collect:
                woken.clear()
                await _wait(woken, lookup_group.collecting_s())
            lookups = lookup_group.close()
            if len(lookups) == 1:
                return await self._ask_alone(lookup, ask)
            await self._ask_for_all(lookup_group, lookups, ask)
        finally:
            lookup_group.end()  # wakes the callers that wait
        return await self._own_part(lookup, ask)

    async def _ask_for_all(self, lookup_group: LookupGroup, lookups: Sequence[CoalescedLookup], ask: Ask) -> None:
        """Run the query of a group, and give each lookup its `answer`. If the query fails, they run alone instead.

        But plain Overloaded fails them all (`refusal`), and the other TRANSIENT_ERRORS fail only the sender.
        """
        try:
            response = await ask(coalesced_request(lookups, self._limits.page_items_max))
        except RingholdError as error:
            lookup_group.fail(error)
            if isinstance(error, TRANSIENT_ERRORS):  # any other may be due to another member's value
                raise
        else:
            lookup_group.accept(response, _items_in(lookups[0], response))

    async def _own_part(self, lookup: CoalescedLookup, ask: Ask) -> Any:
        """Return a lookup's part of the response to its group. If it has none, ask alone."""
        if lookup.refusal is not None:
            raise lookup.refusal
        if lookup.answer is None:
            try:
                return await self._ask_alone(lookup, ask)
            except TRANSIENT_ERRORS:
                if lookup.answer is None:  # else the coalesced answer arrived while the request of its own failed
                    raise
        self.joined += 1
        return _filled(lookup, *lookup.answer)

    async def _ask_alone(self, lookup: CoalescedLookup, ask: Ask) -> Any:
        """Run a lookup's own request. Its response starts, suspends or resumes the coalescing of its shape."""
        response = await ask(lookup.request)
        if response.join_offer or lookup.shape in self._shapes:  # `join_offer` is set if `may_be_coalesced`
            observe(self._shapes, lookup, response, _items_in(lookup, response))
        return response


async def _wait(woken: asyncio.Event, seconds: float) -> None:
    """Wait until the event is set, but for at most `seconds`."""
    timer = asyncio.get_running_loop().call_later(seconds, woken.set)
    try:
        await woken.wait()
    finally:
        timer.cancel()


def _items_in(lookup: CoalescedLookup, response: Any) -> Sequence[Any]:
    """The matches in a response: stored rows, the records of a Query (which has a `field`), or index matches."""
    if lookup.request.stored_format:
        return matches_in(response.stored)
    messages: Sequence[Any] = response.records if lookup.field else response.matches
    return messages


def _filled(lookup: CoalescedLookup, response: Any, items: Sequence[Any]) -> Any:
    """Put items into a response that has none, where `_items_in` would find them."""
    if not lookup.request.stored_format:
        (response.records if lookup.field else response.matches).extend(items)
        return response
    stored = response.stored
    stored.format = STORED_FORMAT
    stored.pairs.extend([pair for pair, _ in items])
    stored.rows.extend([row for _, row in items if row])
    return response


def may_be_coalesced(selection: QuerySelection, context: QueryContext) -> bool:
    """Whether lookups like this one may be coalesced, judging by the plan that has served it.

    Usually yes, if it reads an index in all partitions. A Query also needs a user who may read all keys.
    """
    plan, definition = selection.plan, selection.plan.definition
    if definition is not None:  # four kinds of declared index are excluded
        if definition.unique:  # a unique value is looked up in its claim (P19)
            return False
        if definition.filter is not None:  # a partial index serves only some values
            return False
        if definition.fields[0].conversion is not None and _may_share_entries(selection):
            return False
        if 0 in definition.descending:  # clients compare the stored values of the first field with their own
            return False
    is_enabled = context.topology.feature_level >= SELECTION_LEVEL
    is_get_by_index = selection.criteria_prefix is None  # only a Query has criteria, and so their key prefix
    is_allowed = context.sees_all or is_get_by_index
    return is_enabled and is_allowed and bool(plan.spec.source.index) and not selection.has_tag


def _may_share_entries(selection: QuerySelection) -> bool:
    """Whether an index's *conversion* of strings may map two lookups to one value: "a" and "A", or "5" and "5.0"."""
    wanted = selection.plan.spec.test.filter
    is_get_by_index = selection.criteria_prefix is None
    if is_get_by_index or wanted is None or not isinstance(wanted.root, Compare | OneOf):
        return True
    operands = wanted.root.operands if isinstance(wanted.root, OneOf) else (wanted.root.operand,)
    return any(isinstance(each.value, str) for each in operands)
