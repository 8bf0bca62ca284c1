"""Decides which concurrent lookups share one request, in a client or a gateway. No I/O.

Lookups have the same *shape* if they differ only in their value (coalesced_pages.py). While a request of a shape is in
flight, further lookups collect in a *group*. See docs/internals/query-execution.md.

The caller of a group's first lookup sends the request, so a group needs no task or thread. The group is closed before
that, so the response reflects a moment within each lookup's call (P4).

Threads use this without a lock, as they do client/_core/window.py. A race can only make a lookup go alone.
"""

from collections.abc import Hashable, Sequence
from typing import Any

from ...errors import Overloaded, RingholdError
from .coalesced_pages import CoalescedLookup, divide, is_small

COLLECTING_S_MAX = 0.02
"""While a request of its shape is in flight, a group collects lookups for at most this long."""

IN_FLIGHT_ENOUGH = 2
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

ANSWERS_AFTER_LARGE = 16
ANSWERS_AFTER_WASTE = 256
"""The small responses that resume coalescing after a large one, and after a coalesced request that was wasted."""

SHAPES_MAX = 512
"""With more shapes, all are forgotten. That costs each of them one request that is not coalesced."""


class CoalescingState:
    """Coalescing state for one request shape. Coalescing is suspended until `owes` more small responses arrive."""

    def __init__(self) -> None:
        self.owes = 0
        self.collecting: LookupGroup | None = None
        self.sent: set[LookupGroup] = set()
        self.was_coalesced = False

    @property
    def is_busy(self) -> bool:
        """Whether more lookups are likely to come. If not, a request is sent without any delay."""
        return self.was_coalesced or bool(self.sent) or self.collecting is not None

    def patience_s(self, timeout_s: float) -> float:
        return min(PATIENCE_S_MAX, PATIENCE_SHARE * timeout_s)

    def new_party(self, first: CoalescedLookup, timeout_s: float) -> "LookupGroup":
        self.collecting = party = LookupGroup(shape=self, first=first, timeout_s=timeout_s)
        return party

    def try_join(self, member: CoalescedLookup, timeout_s: float) -> bool:
        """Adds a lookup to the collecting group, if any. If this returns True, it is woken when that group ends."""
        if (party := self.collecting) is None:
            return False
        party.members.append(member)
        is_hurried = party.collecting_s() > max(COLLECTING_S_MAX, HURRIED_SHARE * timeout_s)
        if is_hurried or len(party.members) >= party.members_max:
            self.collecting = None
            party.wake_first()
        return not party.is_closed


class LookupGroup:
    """Lookups that share one request. The caller of the first must `end` the group, whatever happens."""

    is_closed = False

    def __init__(self, *, shape: CoalescingState, first: CoalescedLookup, timeout_s: float) -> None:
        self.members = [first]
        self.members_max = first.members_max
        self._timeout_s = timeout_s
        self._shape = shape
        self._asking: Sequence[CoalescedLookup] = ()

    @property
    def should_collect(self) -> bool:
        """Whether the first lookup should wait for others, until it is woken or `collecting_s` has passed."""
        return bool(self._shape.sent) and self._shape.collecting is self

    def collecting_s(self) -> float:
        """How long to collect. It grows with the backlog, or groups would pile up until the window refuses them."""
        backlog = min(len(self._shape.sent) - IN_FLIGHT_ENOUGH + 1, BACKLOG_MAX)
        seconds = max(COLLECTING_S_MAX, backlog * CROWDED_COLLECTING_S_MAX)
        return min(seconds, self._timeout_s / 10)

    def wake_first(self) -> None:
        if (wake := self.members[0].wake) is not None:
            wake()

    def close(self) -> Sequence[CoalescedLookup]:
        """Stops collecting, and returns the lookups for which to send the request."""
        shape = self._shape
        self.is_closed = True
        if shape.collecting is self:
            shape.collecting = None
        self._asking = self.members[: self.members_max]
        shape.was_coalesced = len(self._asking) > 1
        shape.sent.add(self)
        return self._asking

    def accept(self, response: Any, items: Sequence[Any]) -> None:
        if not divide(self._asking, response, items):
            self._shape.owes = ANSWERS_AFTER_WASTE

    def fail(self, error: RingholdError) -> None:
        """Handles a failed request. Each lookup is then sent alone, unless that would add to an overload."""
        if type(error) is Overloaded:
            for member in self._asking:
                member.refusal = Overloaded(error.reason, error.message, error.details)
        else:
            self._shape.owes = ANSWERS_AFTER_WASTE

    def end(self) -> None:
        if not self.is_closed:
            self.close()
        self._shape.sent.discard(self)
        for member in self.members[1:]:
            assert member.wake is not None, "a member that joins waits"
            member.wake()
        if (following := self._shape.collecting) is not None:
            following.wake_first()


def observe(
    shapes: dict[Hashable, CoalescingState], member: CoalescedLookup, response: Any, items: Sequence[Any]
) -> None:
    """Suspends, resumes or starts coalescing for a shape, given the response to a lookup that was sent alone."""
    if (shape := shapes.get(member.shape)) is not None:
        shape.owes = max(0, shape.owes - 1) if is_small(response, items) else max(shape.owes, ANSWERS_AFTER_LARGE)
    elif is_small(response, items) and member.has_only_coalesced_fields():
        if len(shapes) >= SHAPES_MAX:
            shapes.clear()
        shapes[member.shape] = CoalescingState()
