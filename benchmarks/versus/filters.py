"""`python -m benchmarks filters`: a filtered page and a grouped sum among many records, and what others notice.

After the rounds, each workload runs once more beside a *bystander*: a caller that reads single records.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import NamedTuple

from ..errors import BenchmarkFailed
from ..figures import Figure, Run, percentiles, rate
from ..plan import Plan, Progress
from ..report import MEGABYTE, Report
from ..rounds import Comparison, measure_rounds
from ..systems import MONGODB
from . import sales
from .comparison import figures_against, start_new_stores
from .contestants import ClientCase, Contestant
from .program import LOADERS, Task
from .records import PAGE

SALES = 1_000_000
SYSTEMS = ("sqlite", "rocksdb", "mongodb", "sharded", "postgresql")
ROWS = {
    "filtered_page": f"Filtered page of {PAGE} records",
    "grouped_sum": f"Sum of all records in {sales.COUNTRIES} groups",
}
TARGETS = tuple((name, MONGODB, 0.5) for name in ROWS)
BYSTANDER_RATIO_MAX = 2.0
BYSTANDER_PAUSE_S = 0.002
BYSTANDER_RUNS = 4
"""The bystander is measured for at least as long as this many runs."""
MEMORY_INTERVAL_S = 0.25
AT_REST = "at_rest"
FACTS = ("p99 of a bystander's Gets", "Peak memory of one server")


class Bystanding(NamedTuple):
    p99_ms: float
    resident_bytes: int
    """The most that one server has had."""


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows(tuple(ROWS))
    stored = plan.stored or SALES
    chosen = plan.systems or (*plan.engines, *(() if plan.ringhold_only else ("mongodb",)))
    if unknown := set(chosen) - set(SYSTEMS):
        raise BenchmarkFailed(f"this table has only the systems {', '.join(SYSTEMS)}, not {min(unknown)}")
    tasks = {name: Task(name, 1, stored, warms_up=name != "grouped_sum") for name in ROWS if plan.includes(name)}
    with ExitStack() as stack:
        contestants = start_new_stores(replace(plan, systems=chosen), folder, stack, progress)
        for each in contestants:
            progress(f"loading {each.name}")
            with each.turn():
                progress(f"{each.name} has loaded {rate(load_sales(each, stored)):,.0f} records per second")
                each.reopen()
        rows = [
            Comparison(name, ROWS[name], [ClientCase(each.name, each, task) for each in contestants])
            for name, task in tasks.items()
        ]
        report.rows += measure_rounds(rows, plan.pace, progress)
        report.figures += figures_against(report.rows, TARGETS)
        for each in contestants:
            progress(f"a bystander of {each.name}")
            with each.turn():
                seen = observe(each, tasks, stored, BYSTANDER_RUNS * plan.pace.run_s)
            report.facts |= facts_of(each.name, seen)
            report.figures += bystander_figures(each.name, seen) if each.kind == "ringhold" else ()


def load_sales(contestant: Contestant, stored: int) -> Run:
    """Needs a turn."""
    with contestant.driver() as driver:
        driver.index_sales()
    return contestant.run(Task("load_sales", LOADERS, stored, end=stored))


def observe(contestant: Contestant, tasks: Mapping[str, Task], stored: int, seconds: float) -> dict[str, Bystanding]:
    """At rest, and during each task. Needs a turn."""
    with contestant.driver() as driver, ThreadPoolExecutor(1) as thread:
        driver.sale(0)  # connects
        end = time.monotonic() + seconds
        seen = {AT_REST: stand_by(contestant, driver.sale, stored, lambda: time.monotonic() > end)}
        for name, task in tasks.items():
            running = thread.submit(contestant.run, replace(task, seconds=seconds))
            seen[name] = stand_by(contestant, driver.sale, stored, running.done)
            running.result()
    return seen


def stand_by(contestant: Contestant, get: Callable[[int], int], stored: int, is_over: Callable[[], bool]) -> Bystanding:
    """Raises BenchmarkFailed."""
    rng = Random(0)
    latencies_us: list[float] = []
    resident_bytes = 0
    sample_at = 0.0
    while not latencies_us or not is_over():
        number = rng.randrange(stored)
        began = time.perf_counter()
        if get(number) != number:
            raise BenchmarkFailed(f"{contestant.name} has returned another record than number {number}")
        latencies_us.append(1e6 * (time.perf_counter() - began))
        if began >= sample_at:
            resident_bytes = max(resident_bytes, *(each.resident_bytes() for each in contestant.servers.servers))
            sample_at = began + MEMORY_INTERVAL_S
        time.sleep(BYSTANDER_PAUSE_S)
    return Bystanding(percentiles(latencies_us).p99_ms, resident_bytes)


def facts_of(system: str, seen: Mapping[str, Bystanding]) -> dict[str, str]:
    during = "; ".join(name.replace("_", " ") for name in seen)
    latency, memory = FACTS
    return {
        f"{latency}, {system}, ms: {during}": "; ".join(f"{each.p99_ms:.2f}" for each in seen.values()),
        f"{memory}, {system}, MB: {during}": "; ".join(f"{each.resident_bytes // MEGABYTE}" for each in seen.values()),
    }


def bystander_figures(system: str, seen: Mapping[str, Bystanding]) -> Iterator[Figure]:
    for name, each in seen.items():
        if name != AT_REST:
            title = f"p99 of a bystander during the {name.replace('_', ' ')}, {system}"
            ratio = each.p99_ms / seen[AT_REST].p99_ms
            yield Figure(f"{name}_bystander_{system}", title, ratio, "times the p99 at rest", BYSTANDER_RATIO_MAX)
