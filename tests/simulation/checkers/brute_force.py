"""Reference checkers that try every order of the operations on one key.

That of the register shares no code with the real one. That of `record_model.py` shares only the steps.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import NamedTuple

from . import record_model
from .history import Completion, Mutation, Read


class Step(NamedTuple):
    """An operation. If `writes` is false, it read `value`. `version` is None if it is unknown."""

    writes: bool
    value: bytes | None
    version: int | None
    needed: bool
    invoked: float
    returned: float


class Cell(NamedTuple):
    """The register's state. If not `exact`, `version` is a lower bound."""

    value: bytes | None = None
    version: int = 0
    exact: bool = True


def any_order_explains(mutations: Iterable[Mutation], reads: Iterable[Read]) -> bool:
    """Whether some order of these operations, with or without those of unknown outcome, is linearizable."""
    steps = [Step(False, read.value, read.version, True, read.invoked, read.returned) for read in reads]
    for one in mutations:
        if one.completion is Completion.OK and one.version == 0:
            steps.append(Step(False, None, 0, True, one.invoked, one.returned))
        elif one.completion is not Completion.FAIL:
            steps.append(Step(True, one.value, one.version, one.completion is Completion.OK, one.invoked, one.returned))
    return explains(steps, Cell(), -inf)


def explains(left: Sequence[Step], cell: Cell, latest: float) -> bool:
    if not any(step.needed for step in left):
        return True
    for at, step in enumerate(left):
        others = [*left[:at], *left[at + 1 :]]
        if step.returned < latest or any(other.needed and other.returned < step.invoked for other in others):
            continue
        after = apply_step(cell, step)
        if after is not None and explains(others, after, max(latest, step.invoked)):
            return True
    return False


def apply_step(cell: Cell, step: Step) -> Cell | None:
    """The state after a step; None if the step is not possible in this state."""
    if step.writes:
        if step.value is None and cell.value is None:
            return None
        if step.version is None:
            return Cell(step.value, cell.version + 1, False)
        return Cell(step.value, step.version) if step.version > cell.version else None
    if step.value != cell.value:
        return None
    if step.value is None:
        return cell
    assert step.version is not None
    fits = step.version == cell.version or (not cell.exact and step.version > cell.version)
    return Cell(cell.value, step.version) if fits else None


def any_order_of_steps_explains(
    left: Sequence[record_model.KeyOperation], cell: record_model.Cell | None = None, now: float = -inf
) -> bool:
    """The same for all operations of the data API. Each one, and each expiry, happens as early as it can."""
    cell = cell or record_model.Cell()
    if not any(each.certain for each in left):
        return True
    if cell.expires_at < inf and any_order_of_steps_explains(left, cell.expired(), max(now, cell.expires_at)):
        return True
    return any(
        any_order_of_steps_explains([*left[:at], *left[at + 1 :]], after, max(now, each.invoked))
        for at, each in enumerate(left)
        if now <= each.returned
        for after in each.results(cell)
    )
