"""`python -m benchmarks TABLE`: measures each system on this machine, prints tables and writes JSON."""

import argparse
import shlex
import signal
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TypeAlias

from rich.console import Console

from .availability import failover
from .harness.errors import BenchmarkFailed, InvalidRun
from .harness.machine import describe_machine
from .harness.plan import FULL_PACE, Plan, Progress, clone, quick
from .harness.report import Report, progress_printer, wide_console
from .harness.rounds import Pace
from .versus import comparison, gateway, lookups, request_ids, scaling, transactions
from .versus.records import PER_CITY

RESULTS = Path(__file__).with_name("results")

RunTable: TypeAlias = Callable[[Report, Plan, Path, Progress], None]
TABLES: Mapping[str, RunTable] = {
    "comparison": comparison.run_table,
    "lookups": lookups.run_table,
    "gateway": gateway.run_table,
    "ids": request_ids.run_table,
    "scaling": scaling.run_table,
    "partitions": scaling.run_partitions_table,
    "transactions": transactions.run_table,
    "failover": failover.run_table,
}
PACES = {
    "gateway": gateway.PACE,
    "ids": request_ids.PACE,
    "scaling": scaling.PACE,
    "partitions": scaling.PARTITIONS_PACE,
}
"""The tables whose default is not FULL_PACE."""


def positive(kind: Callable[[str], float]) -> Callable[[str], float]:
    def positive_number(text: str) -> float:
        if not 0 < kind(text) < float("inf"):
            raise ValueError(text)
        return kind(text)

    return positive_number


def record_count(text: str) -> int:
    if not text.isdecimal() or not int(text) or int(text) % PER_CITY:
        raise argparse.ArgumentTypeError(f"must be a positive multiple of {PER_CITY}")
    return int(text)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    add = parser.add_argument
    add("tables", nargs="*", metavar="TABLE", help=f"one or more of {', '.join(TABLES)} (default: all)")
    add("--quick", action="store_true", help="take fewer and shorter rounds, with less data")
    add("--engine", action="append", help="the nodes' storage engine; may be repeated (default: sqlite and rocksdb)")
    add("--ringhold-only", action="store_true", help="do not measure the other systems")
    add("--row", action="append", default=[], help="measure only this row; may be repeated (not in failover)")
    add("--baseline", type=clone, metavar="CLONE", help="also measure another clone, in the same rounds")
    add("--system", action="append", choices=comparison.SYSTEMS, help="compare only this system; may be repeated")
    add("--records", type=record_count, help="records in the stores of the tables that load some")
    add("--keep", type=Path, metavar="FOLDER", help="keep or reuse the stores of comparison and lookups")
    add("--rounds", type=positive(int), help="number of rounds")
    add("--seconds", type=positive(float), help="duration of each run")
    found = parser.parse_args(arguments)
    if unknown := set(found.tables) - TABLES.keys():
        parser.error(f"no such table: {', '.join(sorted(unknown))}")
    return found


def plan_from(found: argparse.Namespace, pace: Pace = FULL_PACE) -> Plan:
    plan = Plan(ringhold_only=found.ringhold_only, rows=frozenset(found.row), pace=pace)
    if found.quick:
        plan = quick(plan)
    if found.engine:
        plan = replace(plan, engines=tuple(found.engine))
    pace = Pace(found.rounds or plan.pace.rounds, found.seconds or plan.pace.run_s)
    systems, stored = tuple(found.system or ()), found.records or plan.stored
    return replace(plan, baseline=found.baseline, systems=systems, stored=stored, keep=found.keep, pace=pace)


def run_and_publish(table: str, plan: Plan, report: Report, console: Console) -> bool:
    """Measure one table, prints it and writes its JSON. Returns False if it could not be measured."""
    try:
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as folder:
            Path(folder).chmod(0o711)  # PostgreSQL may run as another user
            TABLES[table](report, plan, Path(folder), progress_printer(console, table))
    except (BenchmarkFailed, InvalidRun) as error:
        if report.rows:  # a load can take an hour, and a run on its kept stores does not repeat it
            report.facts["Incomplete"] = "the run failed after these rows"
            report.publish(console, RESULTS)
        print(f"benchmark {table}: {error}", file=sys.stderr)
        return False
    report.publish(console, RESULTS)
    return True


def main(arguments: Sequence[str]) -> int:
    """The exit code: 0 if everything was measured, even if a target was missed."""
    found = parse_arguments(arguments)
    console = wide_console()
    RESULTS.mkdir(exist_ok=True)
    machine = describe_machine(RESULTS)
    options = [argument for argument in arguments if argument not in TABLES]
    reports = {
        table: Report(table, shlex.join(["python", "-m", "benchmarks", table, *options]), machine)
        for table in found.tables or TABLES
    }
    plans = {table: plan_from(found, PACES.get(table, FULL_PACE)) for table in reports}
    outcomes = [run_and_publish(table, plans[table], report, console) for table, report in reports.items()]
    return int(not all(outcomes))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that servers and cgroups are removed
    sys.exit(main(sys.argv[1:]))
