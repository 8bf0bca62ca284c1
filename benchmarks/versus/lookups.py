"""`python -m benchmarks lookups`: queries with a few matches by each of their routes, and filtered pages."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from ..figures import Figure, Row, rate, ratio_within_rounds
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison
from ..systems import ETCD, MONGODB, SHARDED
from .comparison import SECURED, figures_against, start_loaded_stores, starters
from .contestants import ClientCase, Contestant, measure_in_turns
from .filters import load_sales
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
} | {"find_16": (f"The same by `find`, {CALLERS} callers", "find", CALLERS)}
PAGE_ROWS = {
    "filtered_page": f"Filtered page of {PAGE} records",
    "page_by_entries": "Filtered page, with the field in the index",
}
BY_QUERY = "of the rate by `find`"
BY_QUERY_MIN = 0.8
TARGETS = (
    ("unique_16", MONGODB, 1.0),
    ("shard_key_16", MONGODB, 1.0),
    ("equality_16", ETCD, 1.0),
    ("equality_16", MONGODB, 1.0),
    ("filtered_page", SHARDED, 0.45),
    ("page_by_entries", SHARDED, 0.7),
)


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows((*ROWS, *PAGE_ROWS))
    stored = plan.stored or TICKETS
    systems = starters(plan, progress)
    if not plan.systems:
        systems.pop(SECURED, None)
    stores = (plan.keep or folder) / f"lookups-{stored}"
    with ExitStack() as stack:
        contestants = start_loaded_stores(systems, stores, lambda each: load(each, stored), stack, progress)
        rows = [row for row in comparisons(contestants, stored) if row.cases and plan.includes(row.name)]
        report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_of(report.rows)


def comparisons(contestants: Sequence[Contestant], stored: int) -> Iterator[Comparison]:
    """Only Ringhold has two calls for an equality, and etcd has no filters."""
    for name, (title, workload, callers) in ROWS.items():
        task = Task(workload, callers, stored)
        measured = [each for each in contestants if workload != "find" or each.kind == "ringhold"]
        yield Comparison(name, title, [ClientCase(each.name, each, task) for each in measured])
    for name, title in PAGE_ROWS.items():
        task = Task(name, 1, SALES_PER_TICKET * stored)
        yield Comparison(name, title, [ClientCase(each.name, each, task) for each in contestants if each.name != ETCD])


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    yield from figures_against(rows, TARGETS)
    runs = {row.name: row.runs for row in rows}
    if {"find_16", "equality_16"} <= runs.keys():
        for system, by_find in runs["find_16"].items():
            ratio = ratio_within_rounds(runs["equality_16"][system], by_find, rate)
            title = f"Equality by `query`, {system}"
            yield Figure(f"query_{system}", title, ratio, BY_QUERY, BY_QUERY_MIN, is_at_least=True)


def load(contestant: Contestant, stored: int) -> None:
    """Needs a turn."""
    load_tickets(contestant, stored)
    if contestant.name != ETCD:
        sales = SALES_PER_TICKET * stored
        load_sales(contestant, sales)
        contestant.run(Task("load_resales", LOADERS, sales, end=sales))


def load_tickets(contestant: Contestant, stored: int) -> None:
    """Batches claim their values faster than a build would. Needs a turn."""
    with contestant.driver() as driver:
        driver.index_tickets()
    contestant.run(Task("load_tickets", LOADERS, stored, end=stored))
