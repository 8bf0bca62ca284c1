"""`python -m benchmarks transactions`: transfers between accounts in Ringhold and other systems.

The accounts of a transfer are in different partitions of Ringhold. Their total is checked after each run.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from ..errors import BenchmarkFailed
from ..figures import Figure, Measure, Row, Run, p50, rate, ratio_within_rounds
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison
from ..systems import ETCD, name_of
from .comparison import figures_against, start_new_stores, total_cpu
from .contestants import ClientCase, Contestant, measure_in_turns
from .program import Task
from .records import OPENING_BALANCE, account_of

ACCOUNTS = 4_000
FEW = 10
CALLERS = 64
OURS = name_of("rocksdb")
FUNCTION = "by `client.transaction`"
ROWS = {
    "set_1": ("Set, 1 caller", Task("set", 1, ACCOUNTS)),
    "transfer_1": ("Transfer, 1 caller", Task("transfer", 1, ACCOUNTS)),
    "transfer_64": (f"Transfer, {CALLERS} callers on {ACCOUNTS:,} accounts", Task("transfer", CALLERS, ACCOUNTS)),
    "transfer_hot": (f"Transfer, {CALLERS} callers on {FEW} accounts", Task("transfer", CALLERS, FEW)),
    "function_1": (f"Transfer {FUNCTION}, 1 caller", Task("function", 1, ACCOUNTS)),
    "function_64": (
        f"Transfer {FUNCTION}, {CALLERS} callers on {ACCOUNTS:,} accounts",
        Task("function", CALLERS, ACCOUNTS),
    ),
    "function_hot": (f"Transfer {FUNCTION}, {CALLERS} callers on {FEW} accounts", Task("function", CALLERS, FEW)),
    "clients_hot": (
        f"Transfer {FUNCTION}, {CALLERS} clients on {FEW} accounts",
        Task("function", CALLERS, FEW, has_own_clients=True),
    ),
    "clients_pair_hot": (
        f"Transfer {FUNCTION}, 12 clients on 2 accounts",
        Task("function", 12, 2, has_own_clients=True),
    ),
}
TARGETS = (("transfer_64", ETCD, 0.45),)


@dataclass(frozen=True, slots=True)
class TransferCase:
    """A workload of a contestant's client, after which the accounts must have their total."""

    system: str
    contestant: Contestant
    task: Task

    def run(self, number: int, seconds: float) -> Run:
        """Raises BenchmarkFailed."""
        with self.contestant.turn():
            run = self.contestant.run(replace(self.task, seconds=seconds))
            with self.contestant.driver() as driver:
                check_total(self.system, driver.balances())
        return run


def open_accounts(contestant: Contestant) -> None:
    """Needs a turn."""
    with contestant.driver() as driver:
        driver.open_accounts([account_of(number) for number in range(ACCOUNTS)], OPENING_BALANCE)


def check_total(system: str, balances: Sequence[int]) -> None:
    """Raises BenchmarkFailed."""
    if (len(balances), sum(balances)) != (ACCOUNTS, ACCOUNTS * OPENING_BALANCE):
        excess = sum(balances) - ACCOUNTS * OPENING_BALANCE
        raise BenchmarkFailed(f"{system} has {len(balances):,} accounts, and their total is wrong by {excess:,}")


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows(tuple(ROWS))
    with ExitStack() as stack:
        contestants = start_new_stores(plan, folder, stack, progress)
        for each in contestants:
            with each.turn():
                open_accounts(each)
        if rows := [row for row in transfer_rows(contestants, plan) if row.cases]:
            report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_of(report.rows)
    report.facts |= facts_of(report.rows)


def transfer_rows(contestants: Sequence[Contestant], plan: Plan) -> Iterator[Comparison]:
    for name, (title, task) in ROWS.items():
        if plan.includes(name):
            case = ClientCase if task.workload == "set" else TransferCase
            measured = [each for each in contestants if task.workload != "function" or each.kind == "ringhold"]
            yield Comparison(name, title, [case(each.name, each, task) for each in measured])


def ratio_of_rows(rows: Sequence[Row], system: str, name: str, reference: str, measure: Measure) -> float | None:
    """One row of a system divided by another. None unless both were measured."""
    runs = {row.name: row.runs[system] for row in rows if system in row.runs}
    return ratio_within_rounds(runs[name], runs[reference], measure) if {name, reference} <= runs.keys() else None


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    """Yield the figures that have targets, from the measured rows."""
    yield from figures_against(rows, TARGETS)
    for name, reference, measure, unit, target in (
        ("transfer_1", "set_1", p50, "of the latency of a Set", 4.0),
        ("transfer_1", "set_1", total_cpu, "of the CPU of a Set", 5.0),
        ("transfer_hot", "transfer_64", rate, f"of the rate on {ACCOUNTS:,}", 0.25),
    ):
        if (value := ratio_of_rows(rows, OURS, name, reference, measure)) is not None:
            yield Figure(f"{name}_{measure.__name__}", ROWS[name][0], value, unit, target, is_at_least=measure is rate)


def facts_of(rows: Sequence[Row]) -> dict[str, str]:
    """The slowest calls under contention."""
    facts = {}
    for row in rows:
        if row.name.endswith("_hot"):
            for system, runs in row.runs.items():
                text = f"all callers finish; the slowest call takes {max(run.slowest_s for run in runs):.2f} s"
                share = ratio_of_rows(rows, system, row.name, row.name.replace("_hot", "_64"), rate)
                of_rate = "" if share is None else f"{share:.2f} of the rate on {ACCOUNTS:,}; "
                facts[f"{row.title}: {system}"] = of_rate + text
    return facts
