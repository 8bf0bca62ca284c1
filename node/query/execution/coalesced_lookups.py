"""Coalesces concurrent equality lookups at a gateway into one query, so that callers with any client benefit.

Each lookup has already passed admission, permissions and rate limits. See docs/internals/query-execution.md.

Only linearizable first pages are coalesced, and only without `where`, `fields`, `order_by`, a hash tag or a filter on a
`find`. A `find` must have one value for the first field, and a `query` must compare one top-level field with a string,
an integer or a UUID. The index must not be unique or partial, and may convert its first field only for a `query` for
numbers or UUIDs. Only calls of one user with the same readable prefixes are coalesced, and a `query` only if the user
may read all keys. Clients leave the coalescing to the gateway if the user has a rate limit or may not read all keys.

Each caller repeats its request alone if the response is incomplete, the field holds an array, the first caller is
cancelled, or the request fails with anything but OVERLOADED. api/_internal/wire/coalescing.py has the timing.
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


def may_be_coalesced(selection: QuerySelection, context: QueryContext) -> bool:
    """Whether lookups like this one may be coalesced.

    Not if one leader can answer, or if the index serves only some values. A unique value needs its claim (P19).
    """
    plan, definition = selection.plan, selection.plan.definition
    if definition is not None and (definition.unique or definition.filter is not None):
        return False
    if definition is not None and definition.fields[0].conversion is not None and _may_share_entries(selection):
        return False
    if definition is not None and 0 in definition.descending:  # clients compare the stored values with their own
        return False
    is_enabled = context.topology.feature_level >= SELECTION_LEVEL
    is_allowed = context.sees_all or selection.criteria_prefix is None
    return is_enabled and is_allowed and bool(plan.spec.source.index) and not selection.has_tag


def _may_share_entries(selection: QuerySelection) -> bool:
    """Whether the index may convert different operands into one value, as with "a" and "A", or "5" and "5.0"."""
    wanted = selection.plan.spec.test.filter
    is_find = selection.criteria_prefix is None
    if is_find or wanted is None or not isinstance(wanted.root, Compare | OneOf):
        return True
    operands = wanted.root.operands if isinstance(wanted.root, OneOf) else (wanted.root.operand,)
    return any(isinstance(each.value, str) for each in operands)


class LookupCoalescer:
    """The coalescing state of one gateway. `joined` counts the requests that a coalesced query has answered."""

    def __init__(self, *, limits: Limits, clock: Clock) -> None:
        self.joined = 0
        self._limits = limits
        self._clock = clock
        self._shapes: dict[Hashable, CoalescingState] = {}

    async def page(self, answer: Answer, request: Any, deadline: float, user: Permissions | None = None) -> Any:
        """Answer a GetByIndex or a Query through `answer`, alone or coalesced with others. Raises as `answer`."""
        lookup = lookup_of(request, None if user is None else (user.user, user.prefixes[Right.READ]))
        if lookup is None:
            response = await answer(request, deadline, user)
        else:
            response = await self._page_of(lookup, lambda asked: answer(asked, deadline, user), deadline)
        if not response.offers_shares:  # such as a user with a rate limit, for which each request must count
            response.ClearField("join_offer")
        return response

    async def _page_of(self, lookup: CoalescedLookup, ask: Callable[[Any], Awaitable[Any]], deadline: float) -> Any:
        """Join an open group of lookups, or open one and ask for all its members. Without its answer, ask alone."""
        shape = self._shapes.get(lookup.shape)
        if shape is None or shape.suspended_for:
            return await self._alone(lookup, ask)
        woken = asyncio.Event()
        lookup.wake = woken.set
        timeout_s = deadline - self._clock.now()
        if shape.try_add(lookup, timeout_s):
            await _wait(woken, shape.patience_s(timeout_s))
        else:
            is_busy, lookup_group = shape.is_busy, shape.new_group(lookup, timeout_s)
            try:
                if is_busy:
                    await next_iteration()
                if lookup_group.should_collect:
                    woken.clear()
                    await _wait(woken, lookup_group.collecting_s())
                if len(lookups := lookup_group.close()) == 1:
                    return await self._alone(lookup, ask)
                await self._ask_for(lookup_group, lookups, ask)
            finally:
                lookup_group.end()
        if lookup.refusal is not None:
            raise lookup.refusal
        if lookup.answer is None:
            try:
                return await self._alone(lookup, ask)
            except TRANSIENT_ERRORS:
                if lookup.answer is None:  # else the coalesced answer arrived while the request of its own failed
                    raise
        self.joined += 1
        return _filled(lookup, *lookup.answer)

    async def _alone(self, lookup: CoalescedLookup, ask: Callable[[Any], Awaitable[Any]]) -> Any:
        response = await ask(lookup.request)
        if response.join_offer or lookup.shape in self._shapes:  # a unique lookup is never coalesced
            observe(self._shapes, lookup, response, _items_in(lookup, response))
        return response

    async def _ask_for(
        self, lookup_group: LookupGroup, lookups: Sequence[CoalescedLookup], ask: Callable[[Any], Awaitable[Any]]
    ) -> None:
        try:
            response = await ask(coalesced_request(lookups, self._limits.page_items_max))
        except RingholdError as error:
            lookup_group.fail(error)
            if isinstance(error, TRANSIENT_ERRORS):  # any other may be due to the value of another member
                raise
        else:
            lookup_group.accept(response, _items_in(lookups[0], response))


async def _wait(woken: asyncio.Event, seconds: float) -> None:
    timer = asyncio.get_running_loop().call_later(seconds, woken.set)
    try:
        await woken.wait()
    finally:
        timer.cancel()


def _items_in(lookup: CoalescedLookup, response: Any) -> Sequence[Any]:
    if lookup.request.stored_format:
        return matches_in(response.stored)
    messages: Sequence[Any] = response.records if lookup.field else response.matches
    return messages


def _filled(lookup: CoalescedLookup, response: Any, items: Sequence[Any]) -> Any:
    if not lookup.request.stored_format:
        (response.records if lookup.field else response.matches).extend(items)
        return response
    stored = response.stored
    stored.format = STORED_FORMAT
    stored.pairs.extend([pair for pair, _ in items])
    stored.rows.extend([row for _, row in items if row])
    return response
