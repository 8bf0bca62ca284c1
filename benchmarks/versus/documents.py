"""`python -m benchmarks documents`: the calls that the guides teach, through views and pydantic collections.

With `--baseline`, it shows what a change gains and loses. The background scrub is off, to make the ratios steadier.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from ..errors import BenchmarkFailed
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison
from ..servers import UNSCRUBBED
from .comparison import start_loaded_stores, starters
from .contestants import ClientCase, Contestant, measure_in_turns
from .document_calls import BATCH, ITERATED
from .document_drivers import DOCUMENT_DRIVERS
from .filters import load_sales
from .program import Task
from .records import PAGE
from .transactions import ACCOUNTS, TransferCase, open_accounts

SALES = 50_000
PEERS = ("mongodb", "postgresql")


class Call(NamedTuple):
    title: str
    workload: str
    callers: int = 1
    batch: int = 1
    warms_up: bool = True


CALLS = {
    "unique_1": Call("Unique lookup, 1 caller", "select_unique"),
    "equality_1": Call("Equality of a string, 1 caller", "select_string"),
    "equality_16": Call("Equality of a string, 16 callers", "select_string", 16),
    "integer_16": Call("Equality of an integer, 16 callers", "select_integer", 16),
    "uuid_16": Call("Equality of a UUID, 16 callers", "select_uuid", 16),
    "get_1": Call("Get, 1 caller", "read"),
    "get_64": Call("Get, 64 callers", "read", 64),
    "get_many": Call(f"`get_many` of {PAGE} keys", "read_many"),
    "page": Call(f"Page of {PAGE} records", "select_page"),
    "filtered_page": Call(f"Filtered page of {PAGE} records", "select_filtered"),
    "covered_count": Call("Count in an index", "covered_count"),
    "sums": Call("Sums by group", "grouped_sum", warms_up=False),
    "search": Call("Search without an index", "search", warms_up=False),
    "count": Call("Count without an index", "unindexed_count", warms_up=False),
    "iterate": Call(f"Iteration over {ITERATED:,} records", "iterate", warms_up=False),
    "set_1": Call("Set with two indexes, 1 caller", "insert"),
    "set_64": Call("Set with two indexes, 64 callers", "insert", 64),
    "load": Call(f"Load in batches of {BATCH}", "insert_many", batch=BATCH),
}
"""Writes come last, because they leave background work."""
ROWS = {f"{interface}_{name}": (interface, call) for name, call in CALLS.items() for interface in DOCUMENT_DRIVERS}


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows((*ROWS, "transfer"))
    if unknown := set(plan.systems) - {"sqlite", "rocksdb", *PEERS}:
        raise BenchmarkFailed(f"this table cannot measure {min(unknown)}")
    stored = plan.stored or SALES
    systems = starters(plan.with_default_peers(PEERS), progress, UNSCRUBBED)
    stores = (plan.keep or folder) / f"documents-{stored}"
    with ExitStack() as stack:
        contestants = start_loaded_stores(systems, stores, lambda each: load(each, stored), stack, progress)
        rows = [row for row in comparisons(contestants, stored) if row.cases and plan.includes(row.name)]
        report.rows += measure_in_turns(contestants, rows, plan.pace, progress)


def load(contestant: Contestant, stored: int) -> None:
    """The system's own client loads it, because a baseline may declare other indexes for a model. Needs a turn."""
    load_sales(contestant, stored)
    open_accounts(contestant)
    for interface, drivers in DOCUMENT_DRIVERS.items():
        if contestant.kind in drivers:
            for workload in ("create_tables", "load_bookings"):
                contestant.run(Task(workload, 1, stored, interface=interface))


def comparisons(contestants: Sequence[Contestant], stored: int) -> Iterator[Comparison]:
    for name, (interface, call) in ROWS.items():
        task = Task(call.workload, call.callers, stored, batch=call.batch, warms_up=call.warms_up, interface=interface)
        cases = [ClientCase(each.name, each, task) for each in contestants if each.kind in DOCUMENT_DRIVERS[interface]]
        yield Comparison(name, f"{call.title} ({interface})", cases)
    task = Task("transfer", 64, ACCOUNTS)
    yield Comparison("transfer", "Transfer, 64 callers", [TransferCase(each.name, each, task) for each in contestants])
