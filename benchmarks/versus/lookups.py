"""`python -m benchmarks lookups`: queries with a few matches by each of their routes, and filtered pages."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from ..harness.plan import Plan, Progress
from ..harness.report import Report
from ..harness.rounds import Comparison
from ..systems.names import ETCD, MONGODB
from .comparison import figures_against, start_loaded_stores, starters
from .contestants import ClientCase, Contestant, measure_in_turns
from .program import LOADERS, Task
from .records import FEW_MATCHES, PAGE

TICKETS = 20_000
SALES_PER_TICKET = 3
CALLERS = 16
QUERIES = {
    "unique": "Lookup in a unique index",
    "shard_key": f"Equality with a shard key, {FEW_MATCHES} matches",
    "equality": f"Equality over all partitions, {FEW_MATCHES} matches",
}
ROWS = {
    f"{workload}_{callers}": (f"{title}, {who}", workload, callers)
    for workload, title in QUERIES.items()
    for callers, who in ((1, "1 caller"), (CALLERS, f"{CALLERS} callers"))
}
FILTERED_PAGE = "filtered_page"
TARGETS = (
    ("unique_16", MONGODB, 1.0),
    ("shard_key_16", MONGODB, 1.0),
    ("equality_16", ETCD, 1.0),
    ("equality_16", MONGODB, 1.0),
)


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows((*ROWS, FILTERED_PAGE))
    stored = plan.stored or TICKETS
    systems = starters(plan, progress)
    stores = (plan.keep or folder) / f"lookups-{stored}"
    with ExitStack() as stack:
        contestants = start_loaded_stores(systems, stores, lambda each: load(each, stored), stack, progress)
        rows = [row for row in comparisons(contestants, stored) if row.cases and plan.includes(row.name)]
        report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_against(report.rows, TARGETS)


def comparisons(contestants: Sequence[Contestant], stored: int) -> Iterator[Comparison]:
    for name, (title, workload, callers) in ROWS.items():
        task = Task(workload, callers, stored)
        yield Comparison(name, title, [ClientCase(each.name, each, task) for each in contestants])
    task = Task(FILTERED_PAGE, 1, SALES_PER_TICKET * stored)
    cases = [ClientCase(each.name, each, task) for each in contestants if each.name != ETCD]  # etcd has no filters
    yield Comparison(FILTERED_PAGE, f"Filtered page of {PAGE} records", cases)


def load(contestant: Contestant, stored: int) -> None:
    """Needs a turn."""
    load_tickets(contestant, stored)
    if contestant.name != ETCD:
        sales = SALES_PER_TICKET * stored
        with contestant.driver() as driver:
            driver.index_sales()
        contestant.run(Task("load_sales", LOADERS, sales, end=sales))


def load_tickets(contestant: Contestant, stored: int) -> None:
    """Batches claim their values faster than a build would. Needs a turn."""
    with contestant.driver() as driver:
        driver.index_tickets()
    contestant.run(Task("load_tickets", LOADERS, stored, end=stored))
