"""`python -m benchmarks unary`: single Gets and Sets with 1, 32 and 128 in flight; memory, disk space and idle CPU."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from .cases import ECHO, BestCase, CountedCase
from .etcd import CONNECTIONS, CONNECTIONS_FEW, EtcdServers, puts, ranges
from .figures import Figure, Row, rate
from .footprint import footprints
from .plan import Plan, Progress
from .report import Report
from .rounds import Case, Comparison, measure
from .systems import ETCD, Systems, name_of, running_systems
from .workloads import Workload

IN_FLIGHT = (1, 32, 128)
TARGETS = (
    ("get_32", ECHO, 2.5),
    ("get_128", ECHO, 2.5),
    ("get_32", ETCD, 1.0),
    ("get_128", ETCD, 1.0),
    ("set_32", ECHO, 0.75),
    ("set_128", ECHO, 1.1),
    ("set_128", ETCD, 0.45),
)
"""(row, reference, the lowest ratio of the rates)."""


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    with running_systems(plan, folder, progress) as systems:
        if not plan.rows:
            report.footprints += footprints(systems, plan, progress)
        rows = measure([each for each in comparisons(systems) if plan.includes(each.name)], plan.pace, progress)
    report.rows += rows
    report.figures += [figure for engine in plan.engines for figure in figures_of(rows, engine)]


def comparisons(systems: Systems) -> Iterator[Comparison]:
    for in_flight in IN_FLIGHT:
        yield Comparison(f"get_{in_flight}", f"Get, {in_flight} in flight", list(gets(systems, in_flight)))
        yield Comparison(f"set_{in_flight}", f"Set, {in_flight} in flight", list(sets(systems, in_flight)))


def gets(systems: Systems, in_flight: int) -> Iterator[Case]:
    """Gets at the keys' leaders."""
    yield from systems.against_echo(lambda each: each.gets(in_flight))
    if systems.etcd:
        yield best_of_etcd(systems.etcd, ranges, in_flight)


def sets(systems: Systems, in_flight: int) -> Iterator[Case]:
    """Sets at the keys' leaders."""
    yield from systems.against_echo(lambda each: each.sets(in_flight))
    if systems.etcd:
        yield best_of_etcd(systems.etcd, puts, in_flight)


def best_of_etcd(servers: EtcdServers, workload: Callable[[EtcdServers, int, int], Workload], in_flight: int) -> Case:
    counts = sorted({min(count, in_flight) for count in (CONNECTIONS_FEW, CONNECTIONS)})
    return BestCase([CountedCase(ETCD, workload(servers, in_flight, count), servers) for count in counts])


def figures_of(rows: Sequence[Row], engine: str) -> Iterator[Figure]:
    """Yield the figures that have targets, from the measured rows."""
    by_name = {row.name: row for row in rows}
    for name, reference, target in TARGETS:
        row = by_name.get(name)
        if row and reference in row.runs:
            value, title = row.ratio(name_of(engine), reference, rate), f"{row.title}, {engine}"
            yield Figure(f"{name}_of_{reference}_{engine}", title, value, f"of {reference}", target, is_at_least=True)
