"""`python -m benchmarks batches`: batches of 100 and 1,000 Sets, next to etcd transactions."""

from pathlib import Path

from .cases import CountedCase
from .etcd import TRANSACTION_KEYS_MAX, transactions
from .figures import Figure, rate
from .plan import Plan, Progress
from .report import Report
from .rounds import Case, Comparison, measure
from .systems import ETCD, Systems, name_of, running_systems
from .workloads import BATCH_KEYS, BATCHES_IN_FLIGHT

OF_ETCD = {BATCH_KEYS: 0.6, 1_000: 0.8}
"""The target for each size of batches."""


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    with running_systems(plan, folder, progress) as systems:
        rows = measure([comparison(systems, keys) for keys in OF_ETCD], plan.pace, progress)
    report.rows += rows
    for row, (keys, target) in zip(rows, OF_ETCD.items(), strict=True):
        for engine in plan.engines if ETCD in row.runs else ():
            value = row.ratio(name_of(engine), ETCD, rate)
            title = f"Keys/s in batches of {keys:,}, {engine}"
            report.figures.append(Figure(f"{row.name}_{engine}", title, value, "of etcd", target, is_at_least=True))


def comparison(systems: Systems, keys: int) -> Comparison:
    cases: list[Case] = list(systems.against_echo(lambda each: each.batches(keys)))
    if systems.etcd:
        cases.append(CountedCase(ETCD, transactions(systems.etcd, min(keys, TRANSACTION_KEYS_MAX)), systems.etcd))
    return Comparison(f"batch_{keys}", f"Keys set by {keys:,} at a time, {BATCHES_IN_FLIGHT} requests in flight", cases)
