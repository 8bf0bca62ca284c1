"""A model of one key under all operations of the data API, and a search for an order of them that is linearizable (P2).

`linearizability.py` is faster for plain Sets and Deletes, because it knows their order from their versions. Here values
repeat, increments and refusals report no version, and records expire. So the search is the general one (Wing and Gong,
1993), with a cache of visited states (Lowe, 2017).
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from math import inf
from typing import NamedTuple

from .search import STEPS_MAX, SearchAborted


class Cell(NamedTuple):
    """The state of the key. `value` is None without a record; `version` is then that of the last change.

    Unless `is_exact`, no client has seen the version yet, and it is a lower bound. The record may expire at any time
    from `expires_at` on, which is infinite if it has no TTL.
    """

    value: bytes | None = None
    version: int = 0
    is_exact: bool = True
    expires_at: float = inf

    def with_version(self, version: int) -> "Cell | None":
        """The state after a client has seen this version, 0 for no record. None if it can't have."""
        if self.value is None or not version:
            return self if self.value is None and not version else None
        fits = version == self.version or (version > self.version and not self.is_exact)
        return self._replace(version=version, is_exact=True) if fits else None

    def changed(self, value: bytes | None, version: int | None, expires_at: float) -> "Cell | None":
        """The state after a change, whose `version` may be unknown. None if the version is too low."""
        if version is None:
            return Cell(value, self.version + 1, False, expires_at)
        return Cell(value, version, True, expires_at) if version > self.version else None

    def expired(self) -> "Cell":
        """An expiry is a change with a version of its own."""
        return Cell(None, self.version + 1, False)


@dataclass(frozen=True, slots=True)
class Found:
    """A client has seen the record: by a Get, by `return_previous`, or in a refusal. Version 0: there was none.

    What the answer does not contain is None.
    """

    version: int
    value: bytes | None = None
    has_ttl: bool | None = None

    def apply(self, cell: Cell) -> Cell | None:
        fits = self.value in (None, cell.value) and self.has_ttl in (None, cell.expires_at < inf)
        return cell.with_version(self.version) if fits else None


class Question(Enum):
    """What a condition or a comparison asks."""

    EXISTS = "exists"
    HAS_VERSION = "has version"
    HAS_VALUE = "has value"
    IS_TEXT = "is not a number"


@dataclass(frozen=True, slots=True)
class Checked:
    """A condition or a comparison has given the result `holds`."""

    question: Question
    holds: bool
    argument: int | bytes | None = None

    def apply(self, cell: Cell) -> Cell | None:
        if self.question is Question.HAS_VERSION:
            assert isinstance(self.argument, int)
            matching = cell.with_version(self.argument)
            if self.holds:
                return matching
            return cell if matching is None or not cell.is_exact else None
        results = {
            Question.EXISTS: cell.value is not None,
            Question.HAS_VALUE: cell.value == self.argument,
            Question.IS_TEXT: is_text(cell.value),
        }
        return cell if results[self.question] == self.holds else None


@dataclass(frozen=True, slots=True)
class Stored:
    """A Set. It replaces the TTL, too, unless it `keeps_ttl` of a record. In all steps a result of None is unknown."""

    value: bytes
    expires_at: float = inf
    version: int | None = None
    keeps_ttl: bool = False

    def apply(self, cell: Cell) -> Cell | None:
        is_kept = self.keeps_ttl and cell.value is not None
        return cell.changed(self.value, self.version, cell.expires_at if is_kept else self.expires_at)


@dataclass(frozen=True, slots=True)
class Deleted:
    """A Delete, or a DeleteRange that includes the key. `version` is 0 if there was no record."""

    version: int | None = None

    def apply(self, cell: Cell) -> Cell | None:
        if cell.value is None:
            return None if self.version else cell
        return cell.changed(None, self.version, inf)


@dataclass(frozen=True, slots=True)
class Incremented:
    """An Increment with the result `number`. It keeps the TTL. A new record counts from 0 and `expires_at`."""

    by: int
    number: int | None = None
    expires_at: float = inf

    def apply(self, cell: Cell) -> Cell | None:
        if is_text(cell.value):
            return None
        number = int(cell.value or 0) + self.by
        expires_at = self.expires_at if cell.value is None else cell.expires_at
        return cell.changed(b"%d" % number, None, expires_at) if self.number in (None, number) else None


@dataclass(frozen=True, slots=True)
class Touched:
    """A Touch of an existing record. It replaces the TTL and keeps the version."""

    expires_at: float
    version: int | None = None

    def apply(self, cell: Cell) -> Cell | None:
        seen = cell if self.version is None else cell.with_version(self.version)
        return None if seen is None or cell.value is None else seen._replace(expires_at=self.expires_at)


Step = Found | Checked | Stored | Deleted | Incremented | Touched
"""`apply` returns the state after the step; None if the step is not possible in this state."""


def is_text(value: bytes | None) -> bool:
    return value is not None and not value.removeprefix(b"-").isdigit()


@dataclass(frozen=True, slots=True)
class KeyOperation:
    """What a call did to one key: all `steps`, atomically, at one moment from `invoked` to `returned`.

    If the outcome is unknown, it is not `certain`: it did that, or the steps of `otherwise` if it is a transaction, or
    nothing.
    """

    steps: tuple[Step, ...]
    invoked: float
    returned: float
    certain: bool = True
    otherwise: tuple[Step, ...] = ()

    def results(self, cell: Cell) -> Iterator[Cell]:
        """The possible states after it."""
        for steps in (self.steps, self.otherwise) if self.otherwise else (self.steps,):
            after: Cell | None = cell
            for step in steps:
                after = after and step.apply(after)
            if after is not None:
                yield after


class Position(NamedTuple):
    """A state of the search. Certain and uncertain operations are numbered by the time of their invocation."""

    base: int
    """All certain operations before this one are placed."""
    taken: int
    """A bit for each certain operation from `base` on that is placed."""
    spent: int
    """A bit for each uncertain operation that is placed, or can no longer be."""
    latest: float
    """No operation can take effect before this time."""
    cell: Cell


def check_operations(operations: Sequence[KeyOperation]) -> str | None:
    """Why the operations on one key are not linearizable; None if they are. Raises SearchAborted."""
    ordered = sorted(operations, key=lambda each: each.invoked)
    certain, uncertain = [each for each in ordered if each.certain], [each for each in ordered if not each.certain]
    furthest = Position(0, 0, 0, -inf, Cell())
    pending, met = [furthest], {furthest}
    while pending:
        position = pending.pop()
        if position.base == len(certain):
            return None
        if len(met) > STEPS_MAX:
            raise SearchAborted(f"{len(uncertain)} of {len(ordered)} outcomes are unknown: no result")
        furthest = max(furthest, position, key=lambda each: each.base)
        for following in successors(position, certain, uncertain):
            if following not in met:
                met.add(following)
                pending.append(following)
    return f"no order explains {certain[furthest.base]}, for example after {furthest.cell}"


def successors(
    position: Position, certain: Sequence[KeyOperation], uncertain: Sequence[KeyOperation]
) -> Iterator[Position]:
    """The positions after an uncertain operation, an expiry, or a certain operation. The most promising is last."""
    base, taken, spent, latest, cell = position
    window, horizon = next_operations(position, certain)
    spent |= sum(1 << number for number, each in enumerate(uncertain) if each.returned < latest)
    for number, each in enumerate(uncertain):
        if each.invoked <= horizon and not spent >> number & 1:
            for after in each.results(cell):
                yield Position(base, taken, spent | 1 << number, max(latest, each.invoked), after)
    if cell.expires_at <= horizon and cell.expires_at < inf:
        yield Position(base, taken, spent, max(latest, cell.expires_at), cell.expired())
    for number in sorted(window, key=lambda number: -certain[number].returned):
        placed = taken | 1 << (number - base)
        count = (~placed & (placed + 1)).bit_length() - 1  # the lowest bits that are all set
        for after in certain[number].results(cell):
            yield Position(base + count, placed >> count, spent, max(latest, certain[number].invoked), after)


def next_operations(position: Position, certain: Sequence[KeyOperation]) -> tuple[list[int], float]:
    """The certain operations that may come next, and the time by which one of them has taken effect."""
    horizon, window = inf, []
    for number in range(position.base, len(certain)):
        if certain[number].invoked > horizon:
            break
        if not position.taken >> (number - position.base) & 1:
            horizon = min(horizon, certain[number].returned)
            window.append(number)
    return window, horizon
