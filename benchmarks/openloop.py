"""`python -m benchmarks openloop`: the latency of requests at a steady rate, half of the saturation rate."""

from collections.abc import Iterator
from pathlib import Path

from .cases import CountedCase, OpenLoopCase
from .etcd import puts, ranges
from .figures import Figure, p99
from .plan import Plan, Progress
from .report import Report
from .rounds import Comparison, measure
from .systems import ETCD, Systems, name_of, running_systems

SATURATING = 128
P99_MS_MAX = {"get_half": 10.0, "set_half": 25.0}


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    with running_systems(plan, folder, progress, with_redis=False) as systems:
        rows = measure([each for each in comparisons(systems) if plan.includes(each.name)], plan.pace, progress)
    report.rows += rows
    for row in rows:
        for engine in plan.engines:
            value = row.median(name_of(engine), p99)
            title = f"p99, {row.title}, {engine}"
            report.figures.append(Figure(f"{row.name}_{engine}", title, value, "ms", P99_MS_MAX[row.name]))


def comparisons(systems: Systems) -> Iterator[Comparison]:
    gets = list(systems.against_echo(lambda each: each.gets(SATURATING)))
    sets = list(systems.against_echo(lambda each: each.sets(SATURATING)))
    if systems.etcd:
        gets.append(CountedCase(ETCD, ranges(systems.etcd, SATURATING), systems.etcd))
        sets.append(CountedCase(ETCD, puts(systems.etcd, SATURATING), systems.etcd))
    yield Comparison("get_half", "Get at half of saturation", list(map(OpenLoopCase, gets)))
    yield Comparison("set_half", "Set at half of saturation", list(map(OpenLoopCase, sets)))
