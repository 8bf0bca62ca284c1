"""What a client remembers of a record from the moment when it hands out its object until that is written."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .doubts import Departure
from .object_snapshots import Snapshot, members_of, snapshot_of
from .written_parts import WrittenPart


class LoadedNumber(NamedTuple):
    """A `value` that was loaded for a stored `part`. Holding it keeps its `id` from being reused."""

    value: Any
    part: WrittenPart


@dataclass(slots=True)
class History:
    """What the earlier writes of a transaction have done to a record, so that the rule holds across all of them."""

    removed: dict[int, Callable[[Any], Any]] = field(default_factory=dict)
    """For the `id` of each object that was taken out, a function that matches it with what was stored for it."""
    departures: list[Departure] = field(default_factory=list)
    """The stored parts that have left the record with something that the model may not know."""
    arrivals: list[WrittenPart] = field(default_factory=list)
    """The new parts that have continued none."""
    numbers: dict[int, LoadedNumber] = field(default_factory=dict)
    """The numbers and times of all states of the record, by the `id` of their objects."""
    match_moved: Callable[..., None] | None = None
    """Sets the origins that lie in other records, if those have something to keep (moved_objects.py)."""
    moved_in: set[WrittenPart] = field(default_factory=set)
    """The parts of other records that this one has taken."""

    @property
    def may_return(self) -> bool:
        """Whether a write may bring a stored part that the record does not have now."""
        return bool(self.removed or self.departures or self.numbers or self.match_moved)


class GivenObject(NamedTuple):
    """An object that the application has for the record with the text `stored`.

    `loads` has the record's objects as they were handed out. It differs from `snapshot` after a transaction's `set`.
    Of the objects for one record, the first has the `history` that counts.
    """

    stored: bytes
    snapshot: Snapshot
    loads: Sequence[Snapshot]
    history: History

    def may_exceed(self, stored: bytes) -> bool:
        """Whether the application may hold objects with stored parts that the record no longer has, or never had."""
        return self.history.may_return or self.stored != stored


def remembered(stored: bytes, value: Any, earlier: Sequence[GivenObject] = ()) -> list[GivenObject]:
    """Takes the snapshot of an object that was just loaded, or that the application has made of the `earlier` ones."""
    is_flat = b"[" not in stored and stored.count(b"{") < 2  # it can only move as a whole, into a new object
    try:
        snapshot = Snapshot(value, members_of(value), {}) if is_flat else snapshot_of(value, set())
    except RecursionError:  # it can still be read, and a write reports the problem
        return []
    loads = [load for each in earlier for load in each.loads] or [snapshot]
    return [GivenObject(stored, snapshot, loads, earlier[0].history if earlier else History())]
