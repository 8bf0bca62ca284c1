"""`python -m benchmarks unique`: what a new value costs in a unique index, compared with a plain one.

Both indexes are in one cluster, so that its store and its leaders are the same.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from ..figures import Figure, Row, cpu
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison, measure_rounds
from .comparison import start_new_stores
from .contestants import ClientCase, Contestant
from .program import LOADERS, Task

BATCHES = (100, 500, 1_000)
ROWS = {
    "set_1": ("Set, 1 caller", Task("set", 1, 0)),
    "set_64": ("Set, 64 callers", Task("set", 64, 0)),
    **{
        f"batch_{size}": (f"Batch of {size:,}, {LOADERS} callers", Task("batch", LOADERS, 0, batch=size))
        for size in BATCHES
    },
}
PLAIN_SUFFIX = ", plain index"
BATCH_CPU_MAX = 4.0


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows(tuple(ROWS))
    engines = [each for each in plan.engines if each in plan.systems] or plan.engines
    with ExitStack() as stack:
        contestants = start_new_stores(replace(plan, systems=engines), folder, stack, progress)
        for each in contestants:
            with each.turn(), each.client() as client:
                client.create_index("UNIQUE", prefix="unique/", fields=["email"], unique=True)
                client.create_index("COMMON", prefix="common/", fields=["email"])
        rows = [
            Comparison(name, title, [case for each in contestants for case in cases_of(each, task)])
            for name, (title, task) in ROWS.items()
            if plan.includes(name)
        ]
        report.rows += measure_rounds(rows, plan.pace, progress)
    report.figures += figures_of(report.rows)


def cases_of(contestant: Contestant, task: Task) -> Iterator[ClientCase]:
    for suffix, index in (("", "unique"), (PLAIN_SUFFIX, "common")):
        yield ClientCase(contestant.name + suffix, contestant, replace(task, workload=f"{task.workload}_{index}"))


def cpu_ratios(row: Row) -> dict[str, float]:
    """Of the nodes, by system."""
    return {each: row.ratio(each, each + PLAIN_SUFFIX, cpu) for each in row.runs if not each.endswith(PLAIN_SUFFIX)}


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    for row in (each for each in rows if each.name.startswith("batch")):
        for system, ratio in cpu_ratios(row).items():
            unit = "of the CPU with a plain index"
            yield Figure(f"{row.name}_{system}", f"{row.title}, {system}", ratio, unit, BATCH_CPU_MAX)
