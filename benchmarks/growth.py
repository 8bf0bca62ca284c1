"""`python -m benchmarks.growth DIMENSION`: how the cost of an operation grows with one dimension.

Writes a plot and a JSON file with its data and its command. The plot has the CPU time of all nodes per operation, which
other load on the machine hardly affects, and the median latency. Values that one cluster can serve are measured in
turn, round after round. Otherwise each value has its own cluster.
"""

import argparse
import json
import shlex
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeAlias

from rich.box import SIMPLE_HEAD
from rich.table import Table

from .bodies import batch_request, get_request, indexed_batch, set_request
from .cases import CountedCase
from .errors import BenchmarkFailed, InvalidRun
from .figures import Row, cpu, p50, p99, rate
from .load import require_h2load
from .machine import describe_machine
from .plan import FULL_PACE, Progress
from .plots import Curve, can_plot, plot
from .random_keys import RandomKeyCase
from .report import progress_printer, row_in_json, wide_console
from .rounds import Case, Comparison, Pace, measure
from .servers import NODES, Cluster
from .workloads import KEYS_PER_NODE, Gateway, Workload, Workloads

DOCS = Path(__file__).parents[1] / "docs" / "benchmarks"
RESULTS = Path(__file__).with_name("results")
"""The nodes' folders are here during a run."""

QUICK_PACE = Pace(rounds=1, run_s=0.7)
NAME = "Ringhold"
IN_FLIGHT = 32
IN_FLIGHT_OF_VALUES = 8
"""Fewer than IN_FLIGHT, because the largest values have 1 MiB."""

SELECTED_FROM = 100_000
KEYS_APART = 1_000
"""Distance between the first keys of two value sizes, so that each size has its own keys."""

KIB = 1024


@dataclass(frozen=True, slots=True)
class Point:
    """The cost of one operation at one value of a dimension."""

    value: int
    operation: str
    row: Row


@dataclass(frozen=True, slots=True)
class Setup:
    """What the measurements of all dimensions need."""

    engine: str
    folder: Path
    pace: Pace
    progress: Progress

    @contextmanager
    def cluster(
        self, name: str, *, nodes: int = NODES, options: Sequence[str] = ()
    ) -> Iterator[tuple[Cluster, Gateway]]:
        """Run a new, settled cluster during the block. Raises BenchmarkFailed."""
        with Cluster(self.folder / name, self.engine, nodes=nodes, options=options) as cluster:
            cluster.wait_until_ready()
            cluster.restart_all()  # most nodes run on a store that they have reopened
            gateway = Gateway(cluster.addresses[0])
            try:
                gateway.wait_until_settled()
                yield cluster, gateway
            finally:
                gateway.close()

    def points(self, cases: Mapping[tuple[int, str], Case]) -> Iterator[Point]:
        """Raises InvalidRun."""
        comparisons = [
            Comparison(f"{operation}_{x}", f"{operation} at {x:,}", [case]) for (x, operation), case in cases.items()
        ]
        rows = measure(comparisons, self.pace, self.progress)
        return (Point(x, operation, row) for (x, operation), row in zip(cases, rows, strict=True))


def measure_by_requests_in_flight(setup: Setup, values: Sequence[int]) -> Iterator[Point]:
    with setup.cluster("flight") as (cluster, gateway):
        workloads = Workloads(gateway)
        cases = {(x, "Get"): counted_case(cluster, workloads.gets(x)) for x in values}
        cases |= {(x, "Set"): counted_case(cluster, workloads.sets(x)) for x in values}
        yield from setup.points(cases)


def measure_by_value_bytes(setup: Setup, values: Sequence[int]) -> Iterator[Point]:
    with setup.cluster("values") as (cluster, gateway):
        cases: dict[tuple[int, str], Case] = {}
        for number, x in enumerate(values):
            workloads = Workloads(gateway, value=bytes(x), first=number * KEYS_APART)
            cases[x, "Get"] = counted_case(cluster, workloads.gets(IN_FLIGHT_OF_VALUES))
            cases[x, "Set"] = counted_case(cluster, workloads.sets(IN_FLIGHT_OF_VALUES))
        yield from setup.points(cases)


def measure_by_matches(setup: Setup, values: Sequence[int]) -> Iterator[Point]:
    """`x` of SELECTED_FROM records match the query; a page has at most 100 records."""
    with setup.cluster("matches") as (cluster, gateway):
        first = 0
        for x in (*values, max(0, SELECTED_FROM - sum(values))):
            gateway.import_records(x, partial(indexed_batch, value=b"%d" % x), first)
            first += x
        workloads = Workloads(gateway)
        yield from setup.points(
            {(x, "first page"): counted_case(cluster, workloads.pages(1, b"%d" % x)) for x in values}
        )


def measure_by_partitions(setup: Setup, values: Sequence[int]) -> Iterator[Point]:
    for x in values:
        with setup.cluster(f"partitions-{x}", options=["--partitions", str(x)]) as (cluster, gateway):
            yield from setup.points(
                cases_of_all_operations(cluster, Workloads(gateway, min(KEYS_PER_NODE, x // NODES - 1)), x)
            )


def measure_by_nodes(setup: Setup, values: Sequence[int]) -> Iterator[Point]:
    """Each partition has three replicas, or one on a single node."""
    for x in values:
        with setup.cluster(f"nodes-{x}", nodes=x) as (cluster, gateway):
            yield from setup.points(cases_of_all_operations(cluster, Workloads(gateway), x))


def measure_by_records(setup: Setup, values: Sequence[int]) -> Iterator[Point]:
    """The keys of Gets and Sets are drawn from all records, so that reads also hit the disk."""
    with setup.cluster("records") as (cluster, gateway):
        imported = 0
        for x in values:
            setup.progress(f"import up to {x:,} records")
            gateway.import_records(x - imported, batch_request, imported)
            imported = x
            cases = {
                (x, method): RandomKeyCase(NAME, cluster, gateway, method, request_of, records=x, in_flight=IN_FLIGHT)
                for method, request_of in (("Get", get_request), ("Set", set_request))
            }
            yield from setup.points(cases)


def cases_of_all_operations(cluster: Cluster, workloads: Workloads, x: int) -> dict[tuple[int, str], Case]:
    return {
        (x, "Get"): counted_case(cluster, workloads.gets(IN_FLIGHT)),
        (x, "Set"): counted_case(cluster, workloads.sets(IN_FLIGHT)),
        (x, "first page"): counted_case(cluster, workloads.pages(1)),
    }


def counted_case(cluster: Cluster, workload: Workload) -> Case:
    return CountedCase(NAME, workload, cluster)


MeasurePoints: TypeAlias = Callable[[Setup, Sequence[int]], Iterator[Point]]


@dataclass(frozen=True, slots=True)
class Dimension:
    """A quantity that grows. `values` are those of a full run, `quick` those of `--quick`."""

    title: str
    measure: MeasurePoints
    values: Sequence[int]
    quick: Sequence[int]


DIMENSIONS: Mapping[str, Dimension] = {
    "records": Dimension("records", measure_by_records, [10**4, 10**5, 10**6, 10**7], [2_000, 10_000]),
    "partitions": Dimension("partitions", measure_by_partitions, [16, 64, 256, 1024], [16, 64]),
    "value": Dimension(
        "bytes of a value", measure_by_value_bytes, [16, 128, KIB, 8 * KIB, 64 * KIB, 1024 * KIB], [16, 16 * KIB]
    ),
    "flight": Dimension(
        "requests in flight", measure_by_requests_in_flight, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024], [1, 16, 256]
    ),
    "matches": Dimension(
        f"matches of {SELECTED_FROM:,} records", measure_by_matches, [1, 10, 100, 1_000, 10_000, 80_000], [10, 1_000]
    ),
    "nodes": Dimension("nodes", measure_by_nodes, [1, 3, 5], [1, 3]),
}


def points_table(dimension: Dimension, points: Sequence[Point]) -> Table:
    table = Table(dimension.title, "operation", box=SIMPLE_HEAD)
    for column in ("CPU ms of all nodes", "p50 ms", "p99 ms", "op/s"):
        table.add_column(column, justify="right")
    for point in points:
        of_row = [f"{point.row.median(NAME, each):.3f}" for each in (cpu, p50, p99)]
        table.add_row(f"{point.value:,}", point.operation, *of_row, f"{point.row.median(NAME, rate):,.0f}")
    return table


def curves_of(points: Sequence[Point]) -> list[Curve]:
    """One curve for each operation. CPU seconds per 1,000 operations equal milliseconds per operation."""
    operations = dict.fromkeys(point.operation for point in points)
    return [
        Curve(
            operation,
            [point.value for point in points if point.operation == operation],
            [point.row.median(NAME, cpu) for point in points if point.operation == operation],
            [point.row.median(NAME, p50) for point in points if point.operation == operation],
        )
        for operation in operations
    ]


def write(path: Path, command: str, machine: Mapping[str, str], dimension: Dimension, points: Sequence[Point]) -> None:
    found = {
        "command": command,
        "machine": dict(machine),
        "dimension": dimension.title,
        "points": [{"x": point.value, "operation": point.operation, **row_in_json(point.row)} for point in points],
    }
    path.write_text(json.dumps(found, indent=2) + "\n")


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.growth", description=__doc__)
    parser.add_argument("dimension", choices=DIMENSIONS)
    parser.add_argument("--engine", default="rocksdb", help="the nodes' engine (default: %(default)s)")
    parser.add_argument("--quick", action="store_true", help="measure fewer values in one short round")
    parser.add_argument("--value", type=int, action="append", help="measure this value instead; may be repeated")
    parser.add_argument("--rounds", type=int, default=FULL_PACE.rounds, help="(default: %(default)s)")
    parser.add_argument("--to", type=Path, default=DOCS, metavar="FOLDER", help="(default: docs/benchmarks)")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str]) -> int:
    found = parse_arguments(arguments)
    dimension = DIMENSIONS[found.dimension]
    values = found.value or (dimension.quick if found.quick else dimension.values)
    pace = QUICK_PACE if found.quick else Pace(found.rounds, FULL_PACE.run_s)
    console = wide_console()
    progress = progress_printer(console, found.dimension)
    for folder in (found.to, RESULTS):
        folder.mkdir(parents=True, exist_ok=True)
    machine = describe_machine(RESULTS)
    try:
        require_h2load()
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run:
            setup = Setup(found.engine, Path(run), pace, progress)
            points = list(dimension.measure(setup, values))
    except (BenchmarkFailed, InvalidRun) as error:
        print(f"growth: {error}", file=sys.stderr)
        return 1
    console.print(points_table(dimension, points))
    path = found.to / f"growth-{found.dimension}-{found.engine}.json"
    write(path, shlex.join(["python", "-m", "benchmarks.growth", *arguments]), machine, dimension, points)
    console.print(f"written to {path}", highlight=False)
    if can_plot():
        plot(path, dimension.title, curves_of(points))
    else:
        progress("no plot: matplotlib is not installed (dependency group `bench`)")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
