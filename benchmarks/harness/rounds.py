"""Runs the systems in turn, round after round, so that disturbances on the machine affect all of them alike."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

from .errors import InvalidRun
from .figures import Run

WARM_UP_S = 0.3
INVALID_RUNS_MAX = 3
"""Consecutive attempts of one case. An invalid run is repeated."""


@dataclass(frozen=True, slots=True)
class Pace:
    """Duration of the measurement. Raising either value reduces the variance, and costs their product for each case."""

    rounds: int
    run_s: float


class Case(Protocol):
    """One system's part of a row."""

    @property
    def system(self) -> str:
        """The system's name in the table."""

    def run(self, number: int, seconds: float) -> Run:
        """Load the system for about `seconds`. `number` is the round. Raises InvalidRun."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """A row before it is measured."""

    name: str
    title: str
    cases: Sequence[Case]


def in_turns[System](systems: Sequence[System], rounds: int) -> Iterator[tuple[int, System]]:
    """The round and the system of each turn.

    >>> list(in_turns("ab", 2))
    [(0, 'a'), (0, 'b'), (1, 'b'), (1, 'a')]
    """
    for number in range(rounds):
        for system in systems if number % 2 == 0 else reversed(systems):
            yield number, system


def run_case(case: Case, number: int, seconds: float, progress: Callable[[str], None]) -> Run:
    """Raises InvalidRun after INVALID_RUNS_MAX invalid runs."""
    for _ in range(INVALID_RUNS_MAX - 1):
        try:
            return case.run(number, seconds)
        except InvalidRun as error:
            progress(f"{case.system}: {error}; once more")
    return case.run(number, seconds)
