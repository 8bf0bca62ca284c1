"""`python -m benchmarks.instructions`: counts instructions per operation, which other load does not affect.

The nodes run in one process (benchmarks/in_process.py), without gRPC, sockets and the kernel. The figures contain
Ringhold's own code and the libraries that it calls. Repeated counts differ by a few thousandths.
"""

import argparse
import json
import shlex
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from statistics import mean
from typing import Any

from rich.box import SIMPLE_HEAD
from rich.table import Table

from ringhold.node.storage.opening import ENGINES

from .callgrind import PARTS, REST, ValgrindMissing, by_part, counted_sections, difference, require_valgrind
from .counted_program import OPERATIONS, Traffic
from .errors import BenchmarkFailed
from .in_process import MEMORY, ClusterSize
from .machine import describe_machine
from .plan import clone
from .report import wide_console

RESULTS = Path(__file__).with_name("results")
"""The nodes' folders and callgrind's files are here during a run."""

RUNS = 2
QUICK_SHARE = 4
SECTIONS_PER_OPERATION = 3
"""Everything before the first mark, `count` runs, and twice as many runs."""


@dataclass(frozen=True, slots=True)
class OperationCost:
    """Instructions of one operation on one engine: for each run of the program, by shared object."""

    name: str
    engine: str
    count: int
    runs: Sequence[Mapping[str, float]]
    traffic: Traffic

    @property
    def totals(self) -> list[float]:
        return [sum(run.values()) for run in self.runs]

    @property
    def instructions(self) -> float:
        """Mean of the runs."""
        return mean(self.totals)

    @property
    def spread(self) -> float:
        """The largest difference between runs, as a share of the mean."""
        return (max(self.totals) - min(self.totals)) / self.instructions

    @property
    def shares(self) -> dict[str, float]:
        """Each component's share of all instructions, as the mean of the runs."""
        parts = [by_part(run) for run in self.runs]
        return {part: mean(of_run[part] for of_run in parts) / self.instructions for part in (*PARTS, REST)}

    def in_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "title": OPERATIONS[self.name].title,
            "engine": self.engine,
            "count": self.count,
            "instructions": self.instructions,
            "spread": self.spread,
            "shares": self.shares,
            "frames": self.traffic.frames,
            "writes": self.traffic.writes,
            "runs": [dict(run) for run in self.runs],
        }


def count_instructions(
    engine: str, size: ClusterSize, counts: Mapping[str, int], runs: int, source: Path | None = None
) -> list[OperationCost]:
    """Count each operation in `runs` consecutive processes, of this clone or of `source`. Raises BenchmarkFailed."""
    found: dict[str, list[dict[str, float]]] = {name: [] for name in counts}
    traffic: dict[str, Traffic] = {}
    for _ in range(runs):
        for name, instructions, carried in one_run(engine, size, counts, source):
            found[name].append(instructions)
            traffic[name] = carried
    return [OperationCost(name, engine, count, found[name], traffic[name]) for name, count in counts.items()]


def one_run(
    engine: str, size: ClusterSize, counts: Mapping[str, int], source: Path | None
) -> Iterator[tuple[str, dict[str, float], Traffic]]:
    """For each operation its name, its instructions by shared object, and the frames and engine writes."""
    with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as folder:
        sizes = map(json.dumps, (asdict(size), counts))
        command = [sys.executable, "-m", "benchmarks.counted_program", engine, folder, *sizes]
        marks = SECTIONS_PER_OPERATION * len(counts)
        sections, output = counted_sections(command, Path(folder), marks, skips_start=True, source=source)
    traffic_of = {line.pop("name"): Traffic(**line) for line in map(json.loads, output.splitlines())}
    for (name, count), (once, twice) in zip(counts.items(), runs_of(sections), strict=True):
        yield name, difference(once, twice, count * OPERATIONS[name].per_run), traffic_of[name]


def runs_of(sections: Sequence[Counter[str]]) -> Iterator[tuple[Counter[str], Counter[str]]]:
    """For each operation the counts of its single and its double run."""
    starts = range(0, len(sections), SECTIONS_PER_OPERATION)
    return ((sections[start + 1], sections[start + 2]) for start in starts)


def cost_table(costs: Sequence[OperationCost]) -> Table:
    """A table of the costs. The shares of the components are in percent."""
    table = Table(box=SIMPLE_HEAD, collapse_padding=True, pad_edge=False)
    table.add_column("", no_wrap=True)
    table.add_column("engine", no_wrap=True)
    for column in ("instructions", "spread", *PARTS, REST, "frames", "writes"):
        table.add_column(column, justify="right", no_wrap=True)
    for found in costs:
        table.add_row(
            OPERATIONS[found.name].title,
            found.engine,
            f"{found.instructions:,.0f}",
            f"{100 * found.spread:.2f} %",
            *(f"{round(100 * share)}" for share in found.shares.values()),
            f"{found.traffic.frames:.2f}",
            f"{found.traffic.writes:.2f}",
        )
    return table


def ratio_table(costs: Sequence[OperationCost], baseline: Sequence[OperationCost]) -> Table:
    table = Table("", "engine", box=SIMPLE_HEAD, collapse_padding=True, pad_edge=False)
    for column in ("instructions", "baseline", "÷ baseline"):
        table.add_column(column, justify="right", no_wrap=True)
    for found, other in zip(costs, baseline, strict=True):
        both = (f"{each.instructions:,.0f}" for each in (found, other))
        ratio = found.instructions / other.instructions
        table.add_row(OPERATIONS[found.name].title, found.engine, *both, f"{ratio:.4f}")
    return table


def counts_on(engine: str, first: str, names: Sequence[str], share: int) -> dict[str, int]:
    """The number of runs of each operation, divided by `share`.

    An operation that does not depend on the engine is counted on the first engine only.
    """
    return {
        name: max(1, OPERATIONS[name].count // share)
        for name in names
        if engine == first or OPERATIONS[name].on_each_engine
    }


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.instructions", description=__doc__)
    parser.add_argument(
        "--engine", action="append", choices=[MEMORY, *ENGINES], help="may be repeated (default: all of them)"
    )
    parser.add_argument("--operation", action="append", choices=OPERATIONS, help="may be repeated (default: all)")
    parser.add_argument("--nodes", type=int, default=ClusterSize().nodes, help="(default: %(default)s)")
    parser.add_argument("--partitions", type=int, default=ClusterSize().partitions, help="(default: %(default)s)")
    parser.add_argument("--runs", type=int, default=RUNS, help="runs of the whole program (default: %(default)s)")
    parser.add_argument("--baseline", type=clone, metavar="CLONE", help="also count another clone, at the same time")
    parser.add_argument("--quick", action="store_true", help="count a quarter of the operations, in one run")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str]) -> int:
    """The exit code: 0 if everything was counted, 2 if valgrind is not installed."""
    found = parse_arguments(arguments)
    size = ClusterSize(found.nodes, found.partitions)
    engines = found.engine or [MEMORY, *ENGINES]
    names = found.operation or list(OPERATIONS)
    runs, share = (1, QUICK_SHARE) if found.quick else (found.runs, 1)
    console = wide_console()
    costs: list[OperationCost] = []
    baseline: list[OperationCost] = []
    RESULTS.mkdir(exist_ok=True)
    try:
        require_valgrind()
        for engine in engines:
            console.print(f"{time.strftime('%H:%M:%S')} instructions: {engine}", style="dim", highlight=False)
            count = partial(count_instructions, engine, size, counts_on(engine, engines[0], names, share), runs)
            with ThreadPoolExecutor(1) as thread:
                other = thread.submit(count, found.baseline) if found.baseline else None
                costs += count()
                baseline += other.result() if other else ()
    except BenchmarkFailed as error:
        print(f"instructions: {error}", file=sys.stderr)
        return 2 if isinstance(error, ValgrindMissing) else 1
    command = shlex.join(["python", "-m", "benchmarks.instructions", *arguments])
    machine = describe_machine(RESULTS)
    console.print(f"\n$ {command}", highlight=False)
    console.print(cost_table(costs))
    if baseline:
        console.print(ratio_table(costs, baseline))
    path = RESULTS / f"{time.strftime('%Y%m%d-%H%M%S')}-instructions.json"
    report = {"command": command, "machine": machine, "operations": [each.in_json() for each in costs]}
    report["baseline"] = [each.in_json() for each in baseline]
    path.write_text(json.dumps(report, indent=2) + "\n")
    console.print(f"written to {path}", highlight=False)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
