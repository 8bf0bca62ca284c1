"""Searches for the first seed that detects each planted bug: `python -m simulation bugs`."""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from typing import NamedTuple

from ..world.simulator import RunResult
from ..world.workers import WorkerPool

BUG_SEEDS_MAX = 2_000
"""The number of seeds to try for each bug."""

VIOLATION_CHARS_MAX = 110

PROGRAMMING_ERROR = re.compile(r"\b(AttributeError|KeyError|NameError|TypeError):")


class Detection(NamedTuple):
    """The first run that detected a planted bug; None if no run did."""

    bug: str
    result: RunResult | None

    def line(self) -> str:
        """A row of the table."""
        if self.result is None:
            return f"{self.bug:40} {'-':>5}  not found"
        said = self.result.violations[0].replace("\n", " ")
        return f"{self.bug:40} {self.result.seed:>5}  {said[:VIOLATION_CHARS_MAX]}"


def search_bugs(pool: WorkerPool, faults: Sequence[str], seeds: range) -> Iterator[Detection]:
    """The first detection of each bug, in order."""
    for bug in faults:
        yield Detection(bug, first_detection(pool, bug, seeds))


def first_detection(pool: WorkerPool, bug: str, seeds: Iterable[int]) -> RunResult | None:
    """The first run that reports a violation."""
    with closing(pool.run_seeds(seeds, bug=bug)) as results:
        return next((result for result in results if result.violations), None)


def is_broken_patch(result: RunResult) -> bool:
    """Whether the violation only shows that a patch uses a name or a signature that the product has changed."""
    return PROGRAMMING_ERROR.search(result.violations[0]) is not None
