"""Summarises many runs: virtual time, operations, faults and rare paths, and what never happened."""

from collections import Counter
from collections.abc import Iterable

from ..bugs.script_tables import PATH_SCRIPTS
from ..world.simulator import RunResult
from .probes import FAULTS, RARE_PATHS

SEEDS_TO_MEET_ALL = 80
"""This many seeds must meet every fault and rare path that has no script. tests/targets.mk reads this line."""


class Report:
    """The results of several runs."""

    def __init__(self) -> None:
        self.results: list[RunResult] = []
        self.counts: Counter[str] = Counter()

    def add(self, result: RunResult) -> None:
        self.results.append(result)
        self.counts += result.counts

    @property
    def failed(self) -> list[RunResult]:
        return [result for result in self.results if result.violations]

    def never_met(self) -> list[str]:
        """The rare paths and faults that occurred in none of the runs, and have no script."""
        expected = [*RARE_PATHS, *(f"fault: {kind}" for kind in FAULTS)]
        return [kind for kind in expected if not self.counts[kind] and kind not in PATH_SCRIPTS]

    def lines(self) -> Iterable[str]:
        hours = sum(result.seconds for result in self.results) / 3600
        operations = sum(result.operations for result in self.results)
        yield f"{len(self.results)} seeds, {hours:.2f} virtual hours, {operations:,} operations"
        for kind, number in sorted(self.counts.items()):
            first = next(result.seed for result in self.results if result.counts[kind])
            yield f"  {kind:40} {number:9,}  first in seed {first}"
        for result in self.failed:
            yield result.describe()
        yield f"{len(self.failed)} of {len(self.results)} seeds failed"
        for result in self.failed:
            yield result.headline()
            yield f"  cd tests && {result.replay_command}"
