"""`python -m benchmarks transactions`: transfers between accounts in Ringhold and other systems.

The accounts of a transfer are in different partitions of Ringhold. Their total is checked after each run.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from ..harness.errors import BenchmarkFailed
from ..harness.figures import Run
from ..harness.plan import Plan, Progress
from ..harness.report import Report
from ..harness.rounds import Comparison
from ..systems.names import ETCD
from .comparison import figures_against, start_new_stores
from .contestants import Contestant, measure_in_turns
from .program import Task
from .records import OPENING_BALANCE, account_of

ACCOUNTS = 4_000
FEW = 10
CALLERS = 64
ROWS = {
    "transfer_1": ("Transfer, 1 caller", Task("transfer", 1, ACCOUNTS)),
    "transfer_64": (f"Transfer, {CALLERS} callers on {ACCOUNTS:,} accounts", Task("transfer", CALLERS, ACCOUNTS)),
    "transfer_hot": (f"Transfer, {CALLERS} callers on {FEW} accounts", Task("transfer", CALLERS, FEW)),
    "function_64": (
        f"`client.transaction`, {CALLERS} callers on {ACCOUNTS:,} accounts",
        Task("function", CALLERS, ACCOUNTS),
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
    report.figures += figures_against(report.rows, TARGETS)


def transfer_rows(contestants: Sequence[Contestant], plan: Plan) -> Iterator[Comparison]:
    for name, (title, task) in ROWS.items():
        if plan.includes(name):
            measured = [each for each in contestants if task.workload != "function" or each.kind == "ringhold"]
            yield Comparison(name, title, [TransferCase(each.name, each, task) for each in measured])
