"""`python -m benchmarks TABLE`: measures three nodes of each system on this machine, prints tables and writes JSON."""

import argparse
import shlex
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TypeAlias

from rich.console import Console

from . import (
    batches,
    bulk,
    clients,
    expiry,
    failover,
    fairness,
    lifecycle,
    openloop,
    pages,
    rest,
    revocation,
    scans,
    unary,
    watchers,
)
from .errors import BenchmarkFailed, InvalidRun
from .load import require_h2load
from .machine import describe_machine
from .plan import Plan, Progress, quick
from .report import Report, progress_printer, wide_console

RESULTS = Path(__file__).with_name("results")

RunTable: TypeAlias = Callable[[Report, Plan, Path, Progress], None]
TABLES: Mapping[str, RunTable] = {
    "unary": unary.run_table,
    "rest": rest.run_table,
    "batches": batches.run_table,
    "bulk": bulk.run_table,
    "pages": pages.run_table,
    "scans": scans.run_table,
    "watchers": watchers.run_table,
    "expiry": expiry.run_table,
    "openloop": openloop.run_table,
    "clients": clients.run_table,
    "fairness": fairness.run_table,
    "revocation": revocation.run_table,
    "lifecycle": lifecycle.run_table,
    "failover": failover.run_table,
}


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument("tables", nargs="*", metavar="TABLE", help=f"one or more of {', '.join(TABLES)} (default: all)")
    parser.add_argument("--quick", action="store_true", help="take fewer and shorter rounds, with less data")
    parser.add_argument(
        "--engine", action="append", help="the nodes' storage engine; may be repeated (default: sqlite and rocksdb)"
    )
    parser.add_argument("--ringhold-only", action="store_true", help="do not measure etcd and Redis")
    parser.add_argument(
        "--baseline", type=Path, metavar="CLONE", help="also measure the nodes of another clone, in the same rounds"
    )
    parser.add_argument(
        "--row", action="append", default=[], help="measure only this row (unary, openloop, clients), e.g. get_32"
    )
    parser.add_argument("--rounds", type=int, help="number of rounds")
    found = parser.parse_args(arguments)
    if unknown := set(found.tables) - TABLES.keys():
        parser.error(f"no such table: {', '.join(sorted(unknown))}")
    return found


def plan_from(found: argparse.Namespace) -> Plan:
    plan = Plan(baseline=found.baseline, ringhold_only=found.ringhold_only, rows=frozenset(found.row))
    if found.quick:
        plan = quick(plan)
    if found.engine:
        plan = replace(plan, engines=tuple(found.engine))
    if found.rounds:
        plan = replace(plan, pace=replace(plan.pace, rounds=found.rounds))
    return plan


def run_and_publish(table: str, plan: Plan, report: Report, console: Console) -> bool:
    """Measure one table, prints it and writes its JSON. Returns False if it could not be measured."""
    try:
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as folder:
            TABLES[table](report, plan, Path(folder), progress_printer(console, table))
    except (BenchmarkFailed, InvalidRun) as error:
        print(f"benchmark {table}: {error}", file=sys.stderr)
        return False
    report.publish(console, RESULTS)
    return True


def main(arguments: Sequence[str]) -> int:
    """The exit code: 0 if everything was measured, even if a target was missed."""
    found = parse_arguments(arguments)
    console = wide_console()
    RESULTS.mkdir(exist_ok=True)
    try:
        require_h2load()
    except BenchmarkFailed as error:
        print(f"benchmark: {error}", file=sys.stderr)
        return 1
    machine = describe_machine(RESULTS)
    options = [argument for argument in arguments if argument not in TABLES]
    reports = {
        table: Report(table, shlex.join(["python", "-m", "benchmarks", table, *options]), machine)
        for table in found.tables or TABLES
    }
    outcomes = [run_and_publish(table, plan_from(found), report, console) for table, report in reports.items()]
    return int(not all(outcomes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
