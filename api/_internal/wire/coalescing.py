"""Decides which concurrent equalities are joined, in a client or in a gateway. No I/O.

See docs/internals/query-execution.md.

The first member of a *party* sends its request, so there is no task or thread of its own. A party is closed before
that request is sent, so its answer is of a moment within the call of each member (P4).

Threads use this without a lock, as they do client/_core/window.py. A race can only make a member ask alone.
"""

from collections.abc import Hashable, Sequence
from typing import Any

from ...errors import Overloaded, RingholdError
from .coalesced_pages import CoalescedLookup, divide, is_small

COLLECTING_S_MAX = 0.02
"""While a request of a shape is in flight, the next collects members for at most this long."""

IN_FLIGHT_ENOUGH = 2
CROWDED_COLLECTING_S_MAX = 0.25
"""With so many in flight, it collects until one of them ends, for at most this long. Else slow answers would keep the
callers in many small parties, which cost each leader as much as large ones, and so make the answers slower still."""

BACKLOG_MAX = 4
"""Each further request in flight adds that time again, up to this factor."""

HURRIED_SHARE = 0.2
"""A member ends the collecting if that could take more than this share of its time. The first allows half as much."""

PATIENCE_SHARE = 0.6
PATIENCE_S_MAX = 10.0
"""After this share of its time a member asks alone: the first one may hang, or have a later deadline."""

ANSWERS_AFTER_LARGE = 16
ANSWERS_AFTER_WASTE = 256
"""The small answers that a shape needs after a large one, and after a joined request that was in vain."""

SHAPES_MAX = 512
"""With more, all are forgotten. That costs each of them one request that is not joined."""


class CoalescingState:
    """What is known about the members with one shape. They are joined unless it `owes` small answers."""

    def __init__(self) -> None:
        self.owes = 0
        self.collecting: LookupGroup | None = None
        self.sent: set[LookupGroup] = set()
        self.was_coalesced = False

    @property
    def is_busy(self) -> bool:
        """Whether other members are likely to come. If not, a request is sent without any delay."""
        return self.was_coalesced or bool(self.sent) or self.collecting is not None

    def patience_s(self, timeout_s: float) -> float:
        return min(PATIENCE_S_MAX, PATIENCE_SHARE * timeout_s)

    def new_party(self, first: CoalescedLookup, timeout_s: float) -> "LookupGroup":
        self.collecting = party = LookupGroup(shape=self, first=first, timeout_s=timeout_s)
        return party

    def try_join(self, member: CoalescedLookup, timeout_s: float) -> bool:
        """If this returns True, the member is woken when its party has ended."""
        if (party := self.collecting) is None:
            return False
        party.members.append(member)
        is_hurried = party.collecting_s() > max(COLLECTING_S_MAX, HURRIED_SHARE * timeout_s)
        if is_hurried or len(party.members) >= party.members_max:
            self.collecting = None
            party.wake_first()
        return not party.is_closed


class LookupGroup:
    """Members that share a request. The first must `end` it, whatever happens."""

    is_closed = False

    def __init__(self, *, shape: CoalescingState, first: CoalescedLookup, timeout_s: float) -> None:
        self.members = [first]
        self.members_max = first.members_max
        self._timeout_s = timeout_s
        self._shape = shape
        self._asking: Sequence[CoalescedLookup] = ()

    @property
    def should_collect(self) -> bool:
        """If so, the first member waits until it is woken, or for `collecting_s`."""
        return bool(self._shape.sent) and self._shape.collecting is self

    def collecting_s(self) -> float:
        """Grows with the backlog. At a fixed rate, parties would pile up in the window until it refuses them."""
        backlog = min(len(self._shape.sent) - IN_FLIGHT_ENOUGH + 1, BACKLOG_MAX)
        seconds = max(COLLECTING_S_MAX, backlog * CROWDED_COLLECTING_S_MAX)
        return min(seconds, self._timeout_s / 10)

    def wake_first(self) -> None:
        if (wake := self.members[0].wake) is not None:
            wake()

    def close(self) -> Sequence[CoalescedLookup]:
        """Returns those for which the request is to be sent."""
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
        """Each member gets its own error by asking alone, unless that would add to an overload."""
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
    """Learns from the answer to a member that has asked alone."""
    if (shape := shapes.get(member.shape)) is not None:
        shape.owes = max(0, shape.owes - 1) if is_small(response, items) else max(shape.owes, ANSWERS_AFTER_LARGE)
    elif is_small(response, items) and member.has_only_coalesced_fields():
        if len(shapes) >= SHAPES_MAX:
            shapes.clear()
        shapes[member.shape] = CoalescingState()
