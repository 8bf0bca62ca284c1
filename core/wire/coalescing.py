"""Decides which concurrent lookups share one request, in a client or a gateway. No I/O.

Lookups have the same *shape* if they differ only in their value (coalesced_pages.py). While a request of a shape is in
flight, further lookups collect in a *group*. See docs/internals/query-execution.md.

The caller of a group's first lookup sends the request, so a group needs no task or thread. The group is closed before
that, so the response reflects a moment within each lookup's call (P4).

Threads use this without a lock, as they do client/_core/window.py. A race can only make a lookup go alone.
"""

from collections.abc import Hashable, Sequence
from typing import Any

from ...api.errors import Overloaded, RingholdError
from .coalesced_pages import CoalescedLookup, LookupResponse, divide, is_small

COLLECTING_S_MAX = 0.02
"""While a request of its shape is in flight, a group collects lookups for at most this long."""

CROWDED_REQUESTS_MIN = 2
CROWDED_COLLECTING_S_MAX = 0.25
"""With this many requests in flight, a group collects until one ends, for at most this long. Otherwise slow responses
would leave the callers in many small groups, which cost each leader as much as large ones, and slow it further."""

BACKLOG_MAX = 4
"""Each further request in flight adds that time again, up to this factor."""

HURRIED_SHARE = 0.2
"""A lookup ends the collecting if that could exceed this share of its timeout. The first allows half as much."""

PATIENCE_SHARE = 0.6
PATIENCE_S_MAX = 10.0
"""After this share of its timeout a lookup is sent alone: the first caller may hang, or have a later deadline."""

SUSPENSION_AFTER_LARGE = 16
SUSPENSION_AFTER_WASTE = 256
"""The small responses that resume coalescing after a large one, and after a coalesced request that was wasted."""

SHAPES_MAX = 512
"""With more shapes, all are forgotten. That costs each of them one request that is not coalesced."""


class CoalescingState:
    """Coalescing state for one request shape. `suspended_for` counts the small responses until it resumes."""

    def __init__(self) -> None:
        self.suspended_for = 0
        self.collecting: LookupGroup | None = None
        self.in_flight: set[LookupGroup] = set()
        self.was_coalesced = False

    @property
    def is_busy(self) -> bool:
        """Whether more lookups are likely to come. If not, a request is sent without any delay."""
        return self.was_coalesced or bool(self.in_flight) or self.collecting is not None

    def patience_s(self, timeout_s: float) -> float:
        return min(PATIENCE_S_MAX, PATIENCE_SHARE * timeout_s)

    def new_group(self, first: CoalescedLookup, timeout_s: float) -> "LookupGroup":
        self.collecting = group = LookupGroup(state=self, first=first, timeout_s=timeout_s)
        return group

    def try_add(self, lookup: CoalescedLookup, timeout_s: float) -> bool:
        """Adds a lookup to the collecting group, if any. If this returns True, it is woken when that group ends."""
        if (group := self.collecting) is None:
            return False
        group.lookups.append(lookup)
        is_hurried = group.collecting_s() > max(COLLECTING_S_MAX, HURRIED_SHARE * timeout_s)
        if is_hurried or len(group.lookups) >= group.lookups_max:
            self.collecting = None
            group.wake_first()
        return not group.is_closed  # another thread may have closed it meanwhile


class LookupGroup:
    """Lookups that share one request. The caller of the first must `end` the group, whatever happens."""

    is_closed = False

    def __init__(self, *, state: CoalescingState, first: CoalescedLookup, timeout_s: float) -> None:
        self.lookups = [first]
        self.lookups_max = first.lookups_max
        self._timeout_s = timeout_s
        self._state = state
        self._included: Sequence[CoalescedLookup] = ()

    @property
    def should_collect(self) -> bool:
        """Whether the first lookup should wait for others, until it is woken or `collecting_s` has passed."""
        return bool(self._state.in_flight) and self._state.collecting is self

    def collecting_s(self) -> float:
        """How long to collect. It grows with the backlog, or groups would pile up until the window refuses them."""
        backlog = min(len(self._state.in_flight) - CROWDED_REQUESTS_MIN + 1, BACKLOG_MAX)
        seconds = max(COLLECTING_S_MAX, backlog * CROWDED_COLLECTING_S_MAX)
        return min(seconds, self._timeout_s / 10)  # half of HURRIED_SHARE

    def wake_first(self) -> None:
        if (wake := self.lookups[0].wake) is not None:
            wake()

    def close(self) -> Sequence[CoalescedLookup]:
        """Stops collecting, and returns the lookups for which to send the request."""
        state = self._state
        self.is_closed = True
        if state.collecting is self:
            state.collecting = None
        self._included = self.lookups[: self.lookups_max]
        state.was_coalesced = len(self._included) > 1
        state.in_flight.add(self)
        return self._included

    def accept(self, response: LookupResponse, items: Sequence[Any]) -> None:
        """Divides the response among the lookups. If any is left without an answer, coalescing is suspended."""
        if not divide(self._included, response, items):
            self._state.suspended_for = SUSPENSION_AFTER_WASTE

    def fail(self, error: RingholdError) -> None:
        """Handles a failed request. Each lookup is then sent alone, unless that would add to an overload."""
        if type(error) is Overloaded:
            for lookup in self._included:
                lookup.refusal = Overloaded(error.reason, error.message, error.details)
        else:
            self._state.suspended_for = SUSPENSION_AFTER_WASTE

    def end(self) -> None:
        """Wakes the other lookups, and the next group of this shape."""
        if not self.is_closed:
            self.close()
        self._state.in_flight.discard(self)
        for lookup in self.lookups[1:]:
            assert lookup.wake is not None, "every lookup but the first waits"
            lookup.wake()
        if (next_group := self._state.collecting) is not None:
            next_group.wake_first()


def observe(
    shapes: dict[Hashable, CoalescingState], lookup: CoalescedLookup, response: LookupResponse, items: Sequence[Any]
) -> None:
    """Suspends, resumes or starts coalescing for a shape, given the response to a lookup that was sent alone."""
    if (state := shapes.get(lookup.shape)) is not None:
        if is_small(response, items):
            state.suspended_for = max(0, state.suspended_for - 1)
        else:
            state.suspended_for = max(state.suspended_for, SUSPENSION_AFTER_LARGE)
    elif is_small(response, items) and lookup.has_only_coalesced_fields():
        if len(shapes) >= SHAPES_MAX:
            shapes.clear()
        shapes[lookup.shape] = CoalescingState()
