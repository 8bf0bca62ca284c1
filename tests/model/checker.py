"""Decides whether the model explains what a run has seen.

A step with one call on one key has one explanation at most. The calls of a step may overlap, though, a batch has no
order between keys, a cancelled call may take effect or not, and a record expires at some time within an interval. So
the checker searches for an order of all parts in which the model gives each result (Wing and Gong, 1993).
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, NamedTuple

from .calls import CANCELLED, Call, Failure, Part
from .reference import Model, Refused, Version, Within
from .worlds import World

ROUNDING_S = 0.002
"""Partitions count time in milliseconds."""


class Observed(NamedTuple):
    call: Call
    time: Within
    result: Any


class Strand(NamedTuple):
    """Parts of a call that happen in their order."""

    observed: Observed
    parts: list[Part]


@dataclass
class Disagreement:
    """The first part that the model can't explain in the order that has come furthest."""

    step: int = -1
    explained: int = -1
    call: Call | None = None
    expected: Any = None
    result: Any = None


class Checker:
    def __init__(self, world: World, steps: Sequence[Sequence[Observed]]) -> None:
        self._world = world
        self._steps = steps
        self._visited: set[Any] = set()
        self._furthest = Disagreement()

    def disagreement(self) -> Disagreement | None:
        """A step can have several explanations that only a later one tells apart, so the search may go back."""
        stack = [iter([Model(self._world.value_bytes_max)])]
        while stack:
            if (model := next(stack[-1], None)) is None:
                stack.pop()
            elif (step := len(stack) - 1) == len(self._steps):
                return None
            else:
                strands = [
                    Strand(each, parts)
                    for each in self._steps[step]
                    for parts in each.call.parts(each.result, self._world)
                ]
                stack.append(self._explanations(step, strands, (0,) * len(strands), model))
        return self._furthest

    def _explanations(self, step: int, strands: list[Strand], done: tuple[int, ...], model: Model) -> Iterator[Model]:
        """Each state in which the model can be after the rest of a step. `done` counts the parts of each strand."""
        if (state := (step, done, model.frozen())) in self._visited:
            return
        self._visited.add(state)
        waiting = [number for number, strand in enumerate(strands) if done[number] < len(strand.parts)]
        if not waiting:
            yield model
            return
        first_end = min(strands[number].observed.time.high for number in waiting)
        for number in waiting:
            observed, parts = strands[number]
            if observed.time.low > first_end:
                continue
            part, further = parts[done[number]], (*done[:number], done[number] + 1, *done[number + 1 :])
            if part.result == CANCELLED:
                yield from self._explanations(step, strands, further, model)
            for changed in after_expiries(model, observed.time):
                expected = part.expect(changed)
                if part.result == CANCELLED or agrees(expected, part.result, changed):
                    yield from self._explanations(step, strands, further, changed)
                elif (step, sum(done)) > (self._furthest.step, self._furthest.explained):
                    self._furthest = Disagreement(step, sum(done), observed.call, expected, part.result)


def after_expiries(model: Model, time: Within) -> Iterator[Model]:
    """Copies of the model, one for each set of records that may have expired when a call takes effect."""
    expiries = {key: record.expiry for key, record in model.records.items() if record.expiry}
    certain = [key for key, expiry in expiries.items() if expiry.high < time.low]
    possible = [key for key, expiry in expiries.items() if expiry.low - ROUNDING_S <= time.high and key not in certain]
    for count in range(len(possible) + 1):
        for keys in combinations(possible, count):
            changed = model.copy()
            changed.now = time
            for key in (*certain, *keys):
                changed.remove(key, "expire")
            yield changed


def agrees(expected: Any, result: Any, model: Model) -> bool:
    """Whether a result fits the model's answer. The model learns the numbers of versions from it."""
    match expected:
        case Refused():
            if not isinstance(result, Failure) or result.reason not in expected.args:
                return False
            if result.reason != "CONDITION_NOT_MET" or expected.current_version is None:
                return True
            return agrees(expected.current_version, result.current_version, model)
        case Version():
            return type(result) is int and learn(expected, result, model)
        case Within():
            return isinstance(result, float) and expected.low - ROUNDING_S <= result <= expected.high + ROUNDING_S
        case tuple():
            if type(result) is not tuple or len(result) != len(expected):
                return False
            return all(agrees(one, other, model) for one, other in zip(expected, result, strict=True))
    return bool(expected == result)


def learn(version: Version, number: int, model: Model) -> bool:
    """A version has one number, which is higher than those before it."""
    numbers = list(model.versions[version.key])
    if numbers[version.write] is not None:
        return numbers[version.write] == number
    numbers[version.write] = number
    model.versions[version.key] = tuple(numbers)
    known = [each for each in numbers if each is not None]
    return number > 0 and known == sorted(set(known))
