"""What one run of the benchmarks measures: which systems and rows, for how long, and with how much data."""

import argparse
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeAlias

from .errors import BenchmarkFailed
from .rounds import Pace

Progress: TypeAlias = Callable[[str], None]


FULL_PACE = Pace(rounds=5, run_s=2.0)


@dataclass(frozen=True, slots=True)
class Plan:
    """The settings that all tables share."""

    engines: Sequence[str] = ("sqlite", "rocksdb")
    """The storage engines. Ringhold runs on each, in a separate cluster."""

    baseline: Path | None = None
    """A clone of another version of Ringhold, measured in the same rounds."""

    ringhold_only: bool = False
    """Leaves out the other systems."""

    systems: Sequence[str] = ()
    """The systems of the comparison. If empty, the fields above decide."""

    stored: int | None = None
    """Records in the stores of the tables that load some. If None, each has its default."""

    keep: Path | None = None
    """A folder in which the loaded stores of the comparison stay for later runs."""

    rows: frozenset[str] = frozenset()
    """The rows to measure. If empty, all rows are measured."""

    pace: Pace = FULL_PACE

    kills: int = 50

    def includes(self, row: str) -> bool:
        return not self.rows or row in self.rows

    def check_rows(self, known: Sequence[str]) -> None:
        """Raises BenchmarkFailed if the plan names a row that the table lacks."""
        if unknown := self.rows - {*known}:
            raise BenchmarkFailed(f"no such row: {', '.join(sorted(unknown))}; the rows are {', '.join(known)}")


def quick(plan: Plan) -> Plan:
    """The plan with fewer, shorter rounds and less data. The figures are not reliable."""
    pace = Pace(rounds=2, run_s=0.7)
    return replace(plan, pace=pace, stored=20_000, kills=3)


def clone(text: str) -> Path:
    if not Path(text, "node").is_dir():
        raise argparse.ArgumentTypeError(f"{text} is not a clone of Ringhold")
    return Path(text)
