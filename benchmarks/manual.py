"""`python -m benchmarks.manual`: measures the figures of the manual, and rewrites their tables.

It works in stages. Each writes its tables as soon as it has measured them, with the date and the versions.
"""

import argparse
import re
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from ringhold.api.limits import MIB

from . import backups, continuous_backups, memory, overload
from .__main__ import RESULTS, add_shared_options, run_and_publish, with_shared_options
from .errors import BenchmarkFailed
from .figures import Row, p50, p99, rate
from .machine import describe_machine
from .plan import Plan
from .report import Cell, Report, wide_console
from .rounds import Pace
from .systems import BASELINE_SUFFIX, ETCD, MONGODB, PEERS, POSTGRESQL, SHARDED, name_of
from .tables import rounded, table
from .versus import gateway, maintenance, scaling, transactions, unique, ycsb
from .versus.comparison import SECURED, total_cpu
from .versus.filters import FACTS as FILTER_FACTS
from .versus.lookups import TICKETS
from .versus.open_loop import PROCESSES
from .versus.plain_calls import REPEATED

PAGE = Path(__file__).parents[1] / "docs" / "operate" / "performance.md"
METHOD_PAGE = Path(__file__).parents[1] / "docs" / "internals" / "benchmarks.md"
README = Path(__file__).parents[1] / "README.md"
PLAN = Plan(pace=Pace(rounds=3, run_s=1.0), idle_s=10.0, starts=3, kills=6)
ENGINES = PLAN.engines
UNARY_ROWS = frozenset(("get_1", "set_1", "get_128", "set_128"))
OURS = name_of("rocksdb")
CALLER_NAMES = {"grpc": "plain gRPC", "async": "`AsyncClient`", "many": "32 `AsyncClient`s", "blocking": "`Client`"}
BUDGET_MIB = 512
SHOWN_FACTS = ("MB of the largest node", *FILTER_FACTS)
"""The beginnings of the titles of the facts that the page shows. The printed report has all."""
SHORTCUT_ROUNDS = 9
FOLLOW_ROUNDS = 16
SYSTEMS = (name_of("sqlite"), OURS, OURS + BASELINE_SUFFIX, *PEERS)
CURRENT_SYSTEMS = (name_of("sqlite"), OURS, *PEERS)
HEADLINE_SYSTEMS = (name_of("sqlite"), OURS, ETCD, SHARDED, POSTGRESQL)
HEADLINE_ROWS = ("get_64", "set_64", "unique_16", "filtered_page")
PROGRAMS = {ETCD: ("etcd", "aetcd"), MONGODB: ("mongod", "pymongo"), POSTGRESQL: ("postgres", "psycopg")}
"""The server and the client of each other system."""
FOR_PEERS = {"mongos", *chain(*PROGRAMS.values())}
YCSB_RUN_S_MIN = 3.0
"""Shorter runs have too few updates for a p99."""


def rates(reports: Mapping[str, Report]) -> str:
    """Single calls have only their latencies here, because the comparison has their rates."""
    systems = [name_of(each) for each in ENGINES]
    latencies = [[row.title, *(latency_cell(row, each) for each in systems)] for row in reports["unary"].rows]
    import_and_first_export = reports["bulk"].rows[:2]
    per_s = [
        [row.title, *(rounded(row.median(each, rate)) for each in systems)]
        for row in (*reports["batches"].rows, *import_and_first_export)
    ]
    return f"{table(['ms, p50 (p99)', *ENGINES], latencies)}\n\n{table(['records per s', *ENGINES], per_s)}"


def by_system(heading: str, rows: Sequence[Row], cell: Cell, systems: Sequence[str] = SYSTEMS) -> str:
    """A table with a column for each of the systems that was measured."""
    measured = [each for each in systems if any(each in row.runs for row in rows)]
    titles = [each.replace(BASELINE_SUFFIX, ", earlier version") for each in measured]
    lines = [[row.title, *(cell(row, each) if each in row.runs else "" for each in measured)] for row in rows]
    return table([heading, *titles], lines)


def comparison(rows: Sequence[Row], systems: Sequence[str] = SYSTEMS) -> str:
    """Only rates. With their ratios, the table would be wider than the site."""
    return by_system("Per second", rows, lambda row, system: rounded(row.median(system, rate)), systems)


def latency_cell(row: Row, system: str) -> str:
    return f"{rounded(row.median(system, p50))} ({rounded(row.median(system, p99))})"


def cpu_cell(row: Row, system: str) -> str:
    """Idle work is included, so fractions of a microsecond per record are noise."""
    cpu_us = row.median(system, maintenance.cpu_us)
    return rounded(cpu_us) if cpu_us >= 1 else "< 1"


def ycsb_section(rows: Sequence[Row], stored: int) -> str:
    return (
        "### Latency under web workloads (YCSB)\n\n"
        f"{PROCESSES} processes read and update {stored:,} JSON records at a fixed total rate (stage `ycsb`).\n"
        "Updates are 50 % of the calls in workload A, and 5 % in B. A latency counts from when the call was due,\n"
        "so it keeps growing if a system cannot sustain the rate.\n\n"
    ) + by_system("ms, p50 (p99)", rows, latency_cell, CURRENT_SYSTEMS)


def maintenance_section(rows: Sequence[Row], stored: int) -> str:
    return (
        "## CPU cost of loads, scrubs and index builds\n\n"
        f"One server of each system holds {stored:,} JSON records of 500 bytes with three indexes, and builds and\n"
        "drops a fourth (stage `maintenance`). In place of a scrub, MongoDB runs `validate` and PostgreSQL amcheck.\n\n"
    ) + by_system("Server CPU per record, µs", rows, cpu_cell, CURRENT_SYSTEMS)


def headline(rows: Sequence[Row]) -> str:
    """The table of the README. Empty unless all its rows and systems were measured."""
    shown = [row for row in rows if row.name in HEADLINE_ROWS]
    is_complete = len(shown) == len(HEADLINE_ROWS) and set(HEADLINE_SYSTEMS) <= shown[0].runs.keys()
    return comparison(shown, HEADLINE_SYSTEMS) if is_complete else ""


def secured(rows: Sequence[Row]) -> str:
    measured = [row for row in rows if {SECURED, OURS} <= row.runs.keys()]
    lines = [[row.title, f"{row.ratio(SECURED, OURS, total_cpu):.2f}"] for row in measured]
    return table(["CPU with TLS and a token ÷ without", "nodes and client"], lines) if lines else ""


def figures_and_facts(report: Report, heading: str) -> str:
    figures = [[each.title, f"{each.value:.2f} {each.unit}"] for each in report.figures]
    facts = [[title, text] for title, text in report.facts.items() if title.startswith(SHOWN_FACTS)]
    return table(["", heading], [*figures, *facts])


def unique_table(rows: Sequence[Row]) -> str:
    engines = [each.removeprefix("Ringhold, ") for each in unique.cpu_ratios(rows[0])]
    lines = [[row.title, *map(rounded, unique.cpu_ratios(row).values())] for row in rows]
    return table(["CPU of the nodes, unique ÷ plain index", *engines], lines)


def gateway_tables(rows: Sequence[Row]) -> str:
    """Rates with many calls in flight, and the latencies of one caller. Only the printed report has the baseline."""
    secured_name = gateway.secured_name_of("rocksdb")
    renamed = [replace(row, runs={OURS: row.runs[secured_name]}) if secured_name in row.runs else row for row in rows]
    concurrent = [row for row in renamed if gateway.ROWS[row.name].in_flight > 1]
    single = [row for row in renamed if gateway.ROWS[row.name].in_flight == 1]
    heading = f"Per second, {gateway.IN_FLIGHT} in flight (server CPU per call, µs)"
    rates_and_cpu = by_system(heading, concurrent, rate_and_cpu_cell, CURRENT_SYSTEMS)
    return f"{rates_and_cpu}\n\n{by_system('ms, p50 (p99)', single, latency_cell, CURRENT_SYSTEMS)}"


def rate_and_cpu_cell(row: Row, system: str) -> str:
    return f"{rounded(row.median(system, rate))} ({rounded(row.median(system, maintenance.cpu_us))})"


def repetitions(report: Report) -> str:
    """A paragraph about the runs that were repeated because calls failed, or nothing."""
    count = sum(title.startswith(REPEATED) and BASELINE_SUFFIX not in title for title in report.facts)
    return f"\n\nRuns that were repeated because calls failed: {count}." if count else ""


def figure_rows(report: Report, titles: Mapping[str, str]) -> Iterator[list[str]]:
    values = {figure.name: figure.value for figure in report.figures}
    for name, title in titles.items():
        yield [title, *(rounded(values[f"{name}_{each}"]) for each in ENGINES)]


def failover(reports: Mapping[str, Report]) -> str:
    titles = {
        "failover_median": f"seconds until writes resume, median of {PLAN.kills} kills",
        "failover_worst": "seconds until writes resume, worst case",
        "failover_failures": "failed writes of a `Client`",
    }
    starts = {
        "start": "seconds until a new cluster is ready",
        "local_start": "seconds until a new `LocalCluster` of one node has stored a record",
    }
    start = figure_rows(reports["lifecycle"], starts)
    return table(["", *ENGINES], [*figure_rows(reports["failover"], titles), *start])


def overload_table(runs: overload.Runs) -> str:
    rows = []
    for workload, caller in dict.fromkeys(key[:2] for key in runs):
        both = [runs[workload, caller, factor] for factor in overload.FACTORS]
        refusals = (rounded(1000 * overload.quantile(run.refusals_s, 0.99)) for run in both)
        shares = [*(run.goodput for run in both), *(run.worst_second for run in both)]
        rows.append([f"{workload}, {CALLER_NAMES[caller]}", *(f"{100 * each:.0f} %" for each in shares), *refusals])
    columns = ("goodput at {} times", "worst second at {} times", "p99 of refusals at {} times, ms")
    header = [column.format(factor) for column in columns for factor in overload.FACTORS]
    return f"{table(['', *header], rows)}\n\n{overload_remarks(runs)}"


def overload_remarks(runs: overload.Runs) -> str:
    """Each fault has the name of its load."""
    named = {f"{work}, {CALLER_NAMES[caller]}, {factor:g} times": run for (work, caller, factor), run in runs.items()}
    errors = [f"{count:,} `{reason}` ({name})" for name, run in named.items() for reason, count in run.errors.items()]
    last = max(named, key=lambda name: named[name].recovery_s)
    if (recovery_s := named[last].recovery_s) > overload.RECOVERY_GIVE_UP_S:
        recovery = f"still not normal {overload.RECOVERY_GIVE_UP_S:g}"
    else:
        recovery = f"normal at most {rounded(recovery_s)}"
    return (
        f"Leaderships lost: {sum(run.elections for run in runs.values())}. "
        f"The slowest call took {max(run.slowest_s for run in runs.values()):.1f} s. "
        f"Latency was {recovery} s after a load ({last}).\n"
        f"Errors other than `OVERLOADED`: {'; '.join(errors) or 'none'}."
    )


def memory_table(reports: Mapping[str, Report]) -> str:
    idle = figure_rows(reports["lifecycle"], {"idle_memory": "idle, MB"})  # `scaling` has its CPU time
    peaks = [f"{memory.highest_peak_bytes(each, BUDGET_MIB, seconds=3.0) // MIB}" for each in ENGINES]
    return table(["one node", *ENGINES], [*idle, [f"peak with a budget of {BUDGET_MIB} MiB, MiB", *peaks]])


def origin(machine: Mapping[str, str], reports: Iterable[Report] = (), tools: Iterable[str] = ()) -> str:
    """When and on what a table was measured, with the versions of the other systems that are in it."""
    versions = [machine["python"], f"grpcio {machine['grpcio']}"]
    systems = {system for report in reports for row in report.rows for system in row.runs}
    for name, (tool, client) in PROGRAMS.items():
        if any(name in system for system in systems):
            versions.append(f"{name} {version_in(machine[tool])} with {client} {machine[client]}")
    versions += [f"{tool} {version_in(machine[tool])}" for tool in tools]
    hardware = f"{machine['processor']}, {machine['memory']}; {machine['disk']}"
    return f"Measured on {time.strftime('%Y-%m-%d')}: {hardware}; {', '.join(versions)}."


def version_in(text: str) -> str:
    return re.search(r"\d+(\.\d+)+", text)[0]


def with_sections(page: str, sections: Mapping[str, str]) -> str:
    r"""The page with new text between the marks of each section. Raises BenchmarkFailed if it lacks one.

    >>> with_sections("a\n<!-- measured: x -->\nold\n<!-- end -->\nb", {"x": "new"})
    'a\n<!-- measured: x -->\n\nnew\n\n<!-- end -->\nb'
    """
    for name, text in sections.items():
        before, mark, rest = page.partition(f"<!-- measured: {name} -->\n")
        _, end, after = rest.partition("<!-- end -->")
        if not end:
            raise BenchmarkFailed(f"the page has no section {name}")
        page = f"{before}{mark}\n{text}\n\n{end}{after}"
    return page


def measure(name: str, plan: Plan, machine: Mapping[str, str]) -> Report:
    """Raises BenchmarkFailed."""
    report = Report(name, "python -m benchmarks.manual", machine)
    if not run_and_publish(name, plan, report, wide_console()):
        raise BenchmarkFailed(f"the table {name} could not be measured")
    return report


def write(page: Path, sections: Mapping[str, str], footer: str = "") -> None:
    """A section without text stays as it is. Raises BenchmarkFailed."""
    texts = {name: f"{text}\n\n{footer}".rstrip() for name, text in sections.items() if text}
    page.write_text(with_sections(page.read_text(), texts))
    print(f"written to {page}: {', '.join(texts)}")


def at_least(pace: Pace, lowest: Pace) -> Pace:
    return Pace(max(pace.rounds, lowest.rounds), max(pace.run_s, lowest.run_s))


def comparison_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    report = measure("comparison", plan, machine)
    write(PAGE, {"comparison": comparison(report.rows)}, origin(machine, [report]))
    write(PAGE, {"secured": secured(report.rows)}, origin(machine))
    lookups = measure("lookups", replace(plan, stored=plan.stored and min(plan.stored, TICKETS)), machine)
    write(PAGE, {"lookups": comparison(lookups.rows)}, origin(machine, [lookups]))
    write(README, {"headline": headline([*report.rows, *lookups.rows])})


def ycsb_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    pace = Pace(plan.pace.rounds, max(plan.pace.run_s, YCSB_RUN_S_MIN))
    report = measure("ycsb", replace(plan, pace=pace), machine)
    write(PAGE, {"ycsb": ycsb_section(report.rows, plan.stored or ycsb.RECORDS)}, origin(machine, [report]))


def maintenance_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    report = measure("maintenance", plan, machine)
    section = maintenance_section(report.rows, plan.stored or maintenance.RECORDS)
    write(PAGE, {"maintenance": section}, origin(machine, [report]))


def filters_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    """Only the default engine, unless the plan names others: each load takes minutes."""
    report = measure("filters", replace(plan, systems=plan.systems or ("sqlite", "mongodb")), machine)
    bystanders = replace(report, figures=[])
    sums = [row for row in report.rows if row.name != "filtered_page"]  # the table of lookups has its rate
    tables = f"{comparison(sums)}\n\n{figures_and_facts(bystanders, 'Result')}"
    write(PAGE, {"filters": tables}, origin(machine, [report]))


def scaling_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    report = measure("scaling", replace(plan, pace=at_least(plan.pace, scaling.PACE)), machine)
    idle = [each.value for each in report.figures if each.name == "idle"]
    remark = f"An idle node uses {rounded(min(idle))} to {rounded(max(idle))} % of a core."
    write(PAGE, {"scaling": f"{report.summary}\n\n{remark}{repetitions(report)}"}, origin(machine))


def partitions_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    report = measure("partitions", replace(plan, pace=at_least(plan.pace, scaling.PACE)), machine)
    write(PAGE, {"partitions": report.summary}, origin(machine))


def gateway_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    report = measure("gateway", replace(plan, pace=at_least(plan.pace, gateway.PACE)), machine)
    footer = origin(machine, tools=["etcd"])
    write(PAGE, {"gateway": gateway_tables(report.rows) + repetitions(report)}, footer)


def declared_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    write(PAGE, {"declared": figures_and_facts(measure("declared", plan, machine), "rocksdb")}, origin(machine))


def transactions_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    rows = frozenset(transactions.ROWS) - {"set_1"}  # the comparison has the rate of Sets
    report = measure("transactions", replace(plan, rows=rows), machine)
    write(PAGE, {"transactions": comparison(report.rows)}, origin(machine, [report]))


def unique_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    write(PAGE, {"unique": unique_table(measure("unique", plan, machine).rows)}, origin(machine))


def shortcuts_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    report = measure("shortcuts", replace(plan, pace=Pace(SHORTCUT_ROUNDS, plan.pace.run_s)), machine)
    gains = [[each.title, f"{each.value:.2f}"] for each in report.figures]
    write(METHOD_PAGE, {"shortcuts": table(["", "CPU without ÷ with"], gains)}, origin(machine))


def rates_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    alone = replace(plan, ringhold_only=True, baseline=None)
    plans = {"unary": replace(alone, rows=UNARY_ROWS), "batches": alone}
    plans["bulk"] = replace(alone, pace=Pace(rounds=1, run_s=1.0))
    reports = {name: measure(name, each, machine) for name, each in plans.items()}
    write(PAGE, {"rates": rates(reports)}, origin(machine))


def lifecycle_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    reports = {name: measure(name, plan, machine) for name in ("lifecycle", "failover")}
    write(PAGE, {"failover": failover(reports), "memory": memory_table(reports)}, origin(machine))


def overload_stage(_: Plan, machine: Mapping[str, str]) -> None:
    write(PAGE, {"overload": overload_table(overload.run(overload.parse_arguments([])))}, origin(machine))


def backup_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    rows = backups.cost_rows(plan.stored or backups.RECORDS)
    write(PAGE, {"backup": table(["", backups.ENGINE], rows)}, origin(machine))


def follow_stage(_plan: Plan, machine: Mapping[str, str]) -> None:
    write(PAGE, {"follow": table(["", backups.ENGINE], continuous_backups.follow_rows(FOLLOW_ROUNDS))}, origin(machine))


def move_stage(plan: Plan, machine: Mapping[str, str]) -> None:
    rows = continuous_backups.move_rows(plan.stored or backups.RECORDS)
    write(PAGE, {"move": table(["32 partitions on sqlite to 128 on rocksdb", ""], rows)}, origin(machine))


STAGES: Mapping[str, tuple[Callable[[Plan, Mapping[str, str]], None], set[str]]] = {
    "comparison": (comparison_stage, {"h2load", "rocksdict", *FOR_PEERS}),
    "ycsb": (ycsb_stage, {"rocksdict", *FOR_PEERS}),
    "maintenance": (maintenance_stage, {"rocksdict", *PROGRAMS[MONGODB], *PROGRAMS[POSTGRESQL]}),
    "filters": (filters_stage, {"mongod", "pymongo"}),
    "gateway": (gateway_stage, {"ghz", "etcd", "rocksdict"}),
    "scaling": (scaling_stage, {"ghz", "rocksdict"}),
    "partitions": (partitions_stage, {"rocksdict"}),
    "declared": (declared_stage, {"rocksdict"}),
    "transactions": (transactions_stage, {"rocksdict", *FOR_PEERS}),
    "unique": (unique_stage, {"rocksdict"}),
    "backup": (backup_stage, {"rocksdict"}),
    "follow": (follow_stage, {"rocksdict"}),
    "move": (move_stage, {"rocksdict"}),
    "shortcuts": (shortcuts_stage, {"h2load"}),
    "rates": (rates_stage, {"h2load", "rocksdict"}),
    "lifecycle": (lifecycle_stage, {"h2load", "rocksdict"}),
    "overload": (overload_stage, set()),
}
"""Each stage, with the programs and packages that it needs."""


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.manual", description=__doc__)
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=f"any of {', '.join(STAGES)} (default: all)")
    add_shared_options(parser)
    found = parser.parse_args(arguments)
    if unknown := set(found.stages) - STAGES.keys():
        parser.error(f"no such stage: {', '.join(sorted(unknown))}")
    RESULTS.mkdir(exist_ok=True)
    machine, stages = describe_machine(RESULTS), [STAGES[name] for name in found.stages or STAGES]
    try:
        if missing := {each for _, needs in stages for each in needs} - machine.keys():
            raise BenchmarkFailed(f"{', '.join(sorted(missing))} not installed: run make system-tools bench-tools")
        for stage, _ in stages:
            stage(with_shared_options(PLAN, found), machine)
    except BenchmarkFailed as error:
        print(f"manual: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
