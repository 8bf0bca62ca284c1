"""`python -m benchmarks lookups`: queries with a few matches in Ringhold, etcd and MongoDB, by each of their routes."""

from contextlib import ExitStack
from pathlib import Path

from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison, measure_rounds
from ..systems import ETCD, MONGODB
from .comparison import figures_against, start_new_stores
from .contestants import ClientCase, Contestant
from .program import LOADERS, Task
from .records import FEW_MATCHES

TICKETS = 20_000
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
TARGETS = (
    ("unique_16", MONGODB, 1.0),
    ("shard_key_16", MONGODB, 1.0),
    ("equality_16", ETCD, 1.0),
    ("equality_16", MONGODB, 0.6),
)


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows(tuple(ROWS))
    stored = plan.stored or TICKETS
    with ExitStack() as stack:
        contestants = start_new_stores(plan, folder, stack, progress)
        for each in contestants:
            progress(f"loading {each.name}")
            with each.turn():
                load_tickets(each, stored)
                each.reopen()
        rows = [
            Comparison(name, title, [ClientCase(each.name, each, Task(kind, callers, stored)) for each in contestants])
            for name, (title, kind, callers) in ROWS.items()
            if plan.includes(name)
        ]
        report.rows += measure_rounds(rows, plan.pace, progress)
    report.figures += figures_against(report.rows, TARGETS)


def load_tickets(contestant: Contestant, stored: int) -> None:
    """Indexes them afterwards, which is quicker than writing under a unique index. Needs a turn."""
    contestant.run(Task("load_tickets", LOADERS, stored, end=stored))
    with contestant.driver() as driver:
        driver.index_tickets()
