"""`python -m benchmarks.manual`: measures the figures of the manual, and rewrites their tables.

Each stage writes its table as soon as it ends, with the release and the machine. If one fails, the others still run.
"""

import argparse
import re
import signal
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path
from statistics import median
from typing import NamedTuple, TypeAlias

from ringhold.api.limits import MIB

from .__main__ import RESULTS, run_and_publish
from .harness.errors import BenchmarkFailed
from .harness.figures import Measure, Row, Run, cpu, p50, p99, rate
from .harness.machine import describe_machine
from .harness.plan import Plan
from .harness.report import Report, wide_console
from .harness.rounds import Pace
from .harness.tables import rounded, table
from .jobs import backups
from .jobs.wide import stage as wide
from .queries import stage as queries
from .stress import memory, overload
from .systems.names import ENGINES, ETCD, MONGODB, PEERS, POSTGRESQL, name_of
from .versus import gateway, lookups, request_ids, scaling
from .versus.comparison import CLIENT_ROWS
from .versus.plain_calls import REPEATED

Machine: TypeAlias = Mapping[str, str]

PAGE = Path(__file__).parents[1] / "docs" / "operate" / "performance.md"
GAPS = Path(__file__).with_name("GAPS.md")
STAGES_IN_GAPS = ("wide", "queries")
README = Path(__file__).parents[1] / "README.md"
PLAN = Plan(pace=Pace(rounds=3, run_s=2.0), kills=6)
SYSTEMS = {name_of(engine): title for engine, title in ENGINES.items()} | {each: each for each in PEERS}
"""The column title of each system."""
PROGRAMS = {ETCD: ("etcd", "aetcd"), MONGODB: ("mongod", "pymongo"), POSTGRESQL: ("postgres", "psycopg")}
"""The server and the client of each other system."""

COMPARISON_ROWS = frozenset(("get_1", "get_64", "set_1", "set_64"))
LOOKUP_ROWS = frozenset(("unique_16", "equality_1", "equality_16", lookups.FILTERED_PAGE))
TRANSFER_ROWS = frozenset(("transfer_1", "transfer_64", "function_64"))
BUDGET_MIB = 512
OVERLOAD_ROWS = {
    "Writes, plain gRPC": overload.Trial("writes", "grpc", 3),
    "Writes, one `AsyncClient`": overload.Trial("writes", "async", 3),
    "Writes, 32 `AsyncClient`s": overload.Trial("writes", "many", 3),
    "Batches, one `AsyncClient`": overload.Trial("batches", "async", 3),
    "Batches, 32 `AsyncClient`s": overload.Trial("batches", "many", 3),
    "Queries, 32 `AsyncClient`s": overload.Trial("queries", "many", 3),
}
OVERLOAD_S = 8.0
"""In a shorter load, Ringhold's clients only queue the excess, which flatters the goodput."""


class Headline(NamedTuple):
    """The section and the row of the page that a row of the README repeats."""

    section: str
    row: str
    in_flight: int


def plain_headline(name: str) -> Headline:
    load = gateway.ROWS[name]
    return Headline("gateway", load.title, load.in_flight)


def client_headline(section: str, row: tuple[str, str, int]) -> Headline:
    title, _, callers = row
    return Headline(section, title, callers)


HEADLINE_SYSTEMS = (*ENGINES.values(), ETCD, POSTGRESQL)
HEADLINE_ROWS = {
    "Get, plain gRPC": plain_headline("get"),
    "Get, Python client": client_headline("comparison", CLIENT_ROWS["get_64"]),
    "Set with a request ID, plain gRPC": plain_headline("set"),
    "Set, Python client": client_headline("comparison", CLIENT_ROWS["set_64"]),
    "Index lookup of keys, plain gRPC": plain_headline("index"),
    "Query for whole records, Python client": client_headline("lookups", lookups.ROWS["equality_16"]),
}


def by_system(heading: str, rows: Sequence[Row], measures: Mapping[str, Measure]) -> str:
    """A table with a column for each measure of each measured system. The keys of `measures` end the titles."""
    measured = [each for each in SYSTEMS if any(each in row.runs for row in rows)]
    columns = [(SYSTEMS[each] + suffix, each, measure) for suffix, measure in measures.items() for each in measured]
    lines = [
        [row.title, *(rounded(row.median(each, measure)) if each in row.runs else "" for _, each, measure in columns)]
        for row in rows
    ]
    return table([heading, *(title for title, _, _ in columns)], lines)


def cpu_us(run: Run) -> float:
    return 1000 * cpu(run)


def gateway_tables(rows: Sequence[Row]) -> str:
    """Rates and CPU times with many calls in flight, and the latencies of one caller."""
    ours, secured = name_of("rocksdb"), gateway.secured_name_of("rocksdb")
    renamed = [replace(row, runs={ours: row.runs[secured]}) if secured in row.runs else row for row in rows]
    concurrent = [row for row in renamed if gateway.ROWS[row.name].in_flight > 1]
    single = [row for row in renamed if gateway.ROWS[row.name].in_flight == 1]
    rates = by_system(f"{gateway.IN_FLIGHT} in flight", concurrent, {", per s": rate, ", CPU µs": cpu_us})
    latencies = by_system("Latency, ms", single, {", p50": p50, ", p99": p99})
    return f"{rates}\n\n{latencies}"


def repetitions(report: Report) -> str:
    """A paragraph about the runs that were repeated because calls failed, or nothing."""
    count = sum(title.startswith(REPEATED) for title in report.facts)
    return f"\n\nRuns that were repeated because calls failed: {count}." if count else ""


def overload_table(runs: Mapping[str, Sequence[overload.OverloadRun]]) -> str:
    """`runs` has the rounds of each row."""
    lines = []
    for title, rounds in runs.items():
        goodputs = [100 * run.goodput for run in rounds]
        shares = [f"{pick(goodputs):.0f}" for pick in (median, min, max)]
        refusal_s = median(overload.quantile(run.refusals_s, 0.99) for run in rounds)
        recovery_s = max(run.recovery_s for run in rounds)
        recovery = f"{recovery_s:.1f}" if recovery_s <= overload.RECOVERY_GIVE_UP_S else "none"
        lines.append([title, *shares, rounded(1000 * refusal_s) if refusal_s else "", recovery])
    header = ["", "Goodput, %", "Lowest round", "Highest round", "p99 of refusals, ms", "Slowest recovery, s"]
    return table(header, lines) + overload_faults(list(chain(*runs.values())))


def overload_faults(runs: Sequence[overload.OverloadRun]) -> str:
    """A paragraph about anything worse than refused requests, or nothing."""
    errors = sum((run.errors for run in runs), Counter())
    calls = sum(run.calls for run in runs)
    faults = [f"{count:,} of {calls:,} calls failed with `{reason}`." for reason, count in errors.items()]
    if elections := sum(run.elections for run in runs):
        faults.append(f"Leader changes: {elections}.")
    if any(run.recovery_s > overload.RECOVERY_GIVE_UP_S for run in runs):
        faults.append(f"Latency was still high {overload.RECOVERY_GIVE_UP_S:g} s after a load.")
    return f"\n\n{' '.join(faults)}" if faults else ""


def stamp(machine: Machine, needs: Iterable[str]) -> str:
    """The release, the machine, and the versions of the other systems that a stage needs."""
    versions = [machine["python"]]
    versions += [f"{name} {version_in(machine[tool])}" for name, (tool, _) in PROGRAMS.items() if tool in needs]
    processor = re.sub(r"\((R|TM)\)| Processor", "", machine["processor"])
    return f"Measured with Ringhold {machine['ringhold']} on {processor}; {', '.join(versions)}."


def version_in(text: str) -> str:
    return re.search(r"\d+(\.\d+)+", text)[0]


def split_at(page: str, name: str) -> tuple[str, str, str]:
    """The text before a section's content, the content, and the rest. Raises BenchmarkFailed."""
    before, mark, rest = page.partition(f"<!-- measured: {name} -->\n")
    content, end, after = rest.partition("<!-- end -->")
    if not end:
        raise BenchmarkFailed(f"the page has no section {name}")
    return before + mark, content, end + after


def write(page: Path, name: str, text: str) -> None:
    """Replace the content of a section. Raises BenchmarkFailed."""
    before, _, after = split_at(page.read_text(), name)
    page.write_text(f"{before}\n{text}\n\n{after}")


def rates_in(section: str, title: str) -> dict[str, str]:
    r"""The rates of one row in a section's first table, by system.

    >>> rates_in("| | etcd, per s | etcd, CPU µs |\n|---|--:|--:|\n| Get | 10 | 5 |", "Get")
    {'etcd': '10'}
    """
    lines = [line.strip("|").split("|") for line in section.splitlines() if line.startswith("|")]
    header, *rows = ([cell.strip() for cell in line] for line in lines)
    cells = next(row for row in rows if row[0] == title)
    columns = [each.removesuffix(", per s") for each in header]
    return {column: cell for column, cell in zip(columns, cells, strict=True) if column in HEADLINE_SYSTEMS}


def headline(page: str) -> str:
    """The README's table. It is copied from the page, because its rows come from stages that may run separately."""
    lines, machines = [], []
    for title, source in HEADLINE_ROWS.items():
        _, section, _ = split_at(page, source.section)
        rates = rates_in(section, source.row)
        lines.append([title, str(source.in_flight), *(rates.get(each, "") for each in HEADLINE_SYSTEMS)])
        machines.append(re.search(r"Measured with Ringhold .+ on (.+?);", section)[1])
    titles = [f"Ringhold, {each}" if each in ENGINES.values() else each for each in HEADLINE_SYSTEMS]
    header = ["Per second", "Calls in flight", *titles]
    return f"{table(header, lines)}\n\nMeasured on {' and '.join(dict.fromkeys(machines))}."


def measure(name: str, plan: Plan, machine: Machine) -> Report:
    """Raises BenchmarkFailed."""
    report = Report(name, f"python -m benchmarks.manual {name}", machine)
    if not run_and_publish(name, plan, report, wide_console()):
        raise BenchmarkFailed(f"the table {name} could not be measured")
    return report


def gateway_stage(machine: Machine) -> str:
    report = measure("gateway", PLAN, machine)
    return gateway_tables(report.rows) + repetitions(report)


def ids_stage(machine: Machine) -> str:
    report = measure("ids", replace(PLAN, pace=request_ids.PACE), machine)
    return report.summary + repetitions(report)


def comparison_stage(machine: Machine) -> str:
    report = measure("comparison", replace(PLAN, rows=COMPARISON_ROWS), machine)
    return by_system("Per second", report.rows, {"": rate})


def lookups_stage(machine: Machine) -> str:
    report = measure("lookups", replace(PLAN, rows=LOOKUP_ROWS), machine)
    return by_system("Per second", report.rows, {"": rate})


def transactions_stage(machine: Machine) -> str:
    report = measure("transactions", replace(PLAN, rows=TRANSFER_ROWS), machine)
    return by_system("Per second", report.rows, {"": rate})


def scaling_stage(machine: Machine) -> str:
    report = measure("scaling", replace(PLAN, pace=scaling.PACE), machine)
    idle = [each.value for each in report.figures if each.name == "idle"]
    remark = f"An idle node uses {rounded(min(idle))} to {rounded(max(idle))} % of a core."
    return f"{report.summary}\n\n{remark}{repetitions(report)}"


def partitions_stage(machine: Machine) -> str:
    return measure("partitions", PLAN, machine).summary


def failover_stage(machine: Machine) -> str:
    values = {figure.name: figure.value for figure in measure("failover", PLAN, machine).figures}
    titles = {
        "median": f"Seconds until writes resume, median of {PLAN.kills} kills",
        "worst": "Seconds until writes resume, worst case",
        "failures": "Failed writes of a client",
    }
    lines = [
        [title, *(rounded(values[f"failover_{name}_{engine}"]) for engine in ENGINES)] for name, title in titles.items()
    ]
    return table(["", *ENGINES.values()], lines)


def memory_stage(_: Machine) -> str:
    idle = [str(memory.idle_bytes(each) // MIB) for each in ENGINES]
    peaks = [str(memory.highest_peak_bytes(each, BUDGET_MIB, PLAN.pace.run_s) // MIB) for each in ENGINES]
    lines = [["Idle", *idle], [f"Peak with a budget of {BUDGET_MIB} MiB", *peaks]]
    return table(["One node, MiB", *ENGINES.values()], lines)


def backup_stage(_: Machine) -> str:
    return backups.cost_table(backups.RECORDS)


def wide_stage(_: Machine) -> str:
    return wide.gap_table(wide.measure(wide.JOBS, wide.SYSTEMS, wide.SIZE, RESULTS), wide.SIZE)


def queries_stage(_: Machine) -> str:
    larger, _smaller, ratios = queries.tables(queries.Options(parts=("families", "ratios")), RESULTS)
    return f"{larger}\n\n{ratios}"


def words_stage(_: Machine) -> str:
    (table,) = queries.tables(queries.Options(parts=("words",), records=100_000), RESULTS)
    return table


def overload_stage(_: Machine) -> str:
    runs = overload.run([*OVERLOAD_ROWS.values()] * PLAN.pace.rounds, OVERLOAD_S)
    return overload_table({title: runs[at :: len(OVERLOAD_ROWS)] for at, title in enumerate(OVERLOAD_ROWS)})


class Stage(NamedTuple):
    """Measures the section of its name. `needs` are programs and packages."""

    run: Callable[[Machine], str]
    needs: Sequence[str] = ("rocksdict",)


WITH_PEERS = ("rocksdict", *chain(*PROGRAMS.values()))
STAGES = {
    "gateway": Stage(gateway_stage, ("rocksdict", "ghz", "etcd")),
    "ids": Stage(ids_stage, ("rocksdict", "ghz")),
    "comparison": Stage(comparison_stage, WITH_PEERS),
    "lookups": Stage(lookups_stage, WITH_PEERS),
    "transactions": Stage(transactions_stage, WITH_PEERS),
    "wide": Stage(wide_stage, WITH_PEERS),
    "queries": Stage(queries_stage, (*PROGRAMS[MONGODB], *PROGRAMS[POSTGRESQL])),
    "words": Stage(words_stage, (*PROGRAMS[MONGODB], *PROGRAMS[POSTGRESQL])),
    "scaling": Stage(scaling_stage, ("rocksdict", "ghz")),
    "partitions": Stage(partitions_stage),
    "failover": Stage(failover_stage),
    "memory": Stage(memory_stage),
    "backup": Stage(backup_stage),
    "overload": Stage(overload_stage, ()),
}


def run_stages(names: Sequence[str], machine: Machine) -> list[str]:
    """Measure and write each stage. Returns the names of those that failed."""
    failed = []
    for name in names:
        stage, began = STAGES[name], time.monotonic()
        try:
            text = f"{stage.run(machine)}\n\n{stamp(machine, stage.needs)}"
            print(f"{text}\n\n{name} took {time.monotonic() - began:.0f} s", flush=True)
            write(GAPS if name in STAGES_IN_GAPS else PAGE, name, text)
            write(README, "headline", headline(PAGE.read_text()))
        except Exception:  # the clients of four systems raise their own errors, and none may cost the later stages
            traceback.print_exc()
            failed.append(name)
    return failed


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.manual", description=__doc__)
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=f"any of {', '.join(STAGES)} (default: all)")
    names = parser.parse_args(arguments).stages or list(STAGES)
    if unknown := set(names) - STAGES.keys():
        parser.error(f"no such stage: {', '.join(sorted(unknown))}")
    RESULTS.mkdir(exist_ok=True)
    machine = describe_machine(RESULTS)
    if missing := {each for name in names for each in STAGES[name].needs} - machine.keys():
        print(f"manual: {', '.join(sorted(missing))} not installed: run make performance", file=sys.stderr)
        return 1
    if failed := run_stages(names, machine):
        print(f"manual: these stages failed: {' '.join(failed)}", file=sys.stderr)
    return int(bool(failed))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that servers and cgroups are removed
    sys.exit(main(sys.argv[1:]))
