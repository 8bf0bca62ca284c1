"""`python -m benchmarks.manual`: measures what docs/operate/performance.md shows, and rewrites its tables.

The page is written only when everything was measured, so that all its figures are from one run.
"""

import re
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from ringhold.api.limits import MIB
from ringhold.node.config import PARTITIONS_DEFAULT

from . import instructions, memory, overload
from .__main__ import RESULTS, run_and_publish
from .clients import COALESCED, name_with
from .counted_program import OPERATIONS
from .errors import BenchmarkFailed
from .figures import Row, p50, p99, rate
from .in_process import ClusterSize
from .machine import describe_machine
from .plan import Plan
from .report import Report, wide_console
from .rounds import Pace
from .systems import ETCD, REDIS, name_of

PAGE = Path(__file__).parents[1] / "docs" / "operate" / "performance.md"
PLAN = Plan(pace=Pace(rounds=3, run_s=1.0), idle_s=10.0, starts=3, kills=6)
ENGINES = PLAN.engines
PLANS = {
    "unary": replace(PLAN, rows=frozenset(("get_1", "set_1", "get_128", "set_128", "get_other_128", "set_other_128"))),
    "batches": PLAN,
    "pages": PLAN,
    "clients": replace(PLAN, rows=frozenset(("get_1", "set_1", "get_256", "set_256"))),
    "bulk": replace(PLAN, pace=Pace(rounds=1, run_s=1.0)),
    "lifecycle": PLAN,
    "failover": PLAN,
}
COUNTED = ("get", "set_1", "set_32", "batch", "page")
CALLER_NAMES = {"grpc": "plain gRPC", "async": "`AsyncClient`", "blocking": "`Client`"}
BUDGET_MIB = 512


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table in Markdown. All columns but the first are numbers.

    >>> print(table(["", "ms"], [["Get", "0.5"]]))
    |  | ms |
    |---|--:|
    | Get | 0.5 |
    """
    first, *others = (f"| {' | '.join(cells)} |" for cells in (header, *rows))
    return "\n".join((first, "|---|" + "--:|" * (len(header) - 1), *others))


def rounded(number: float) -> str:
    """Two significant digits, because a second run would not confirm more.

    >>> rounded(5_173), rounded(0.484), rounded(21.2), rounded(4)
    ('5,200', '0.48', '21', '4')
    """
    return f"{float(f'{number:.2g}'):,.10g}"


def rates(reports: Mapping[str, Report]) -> str:
    pages = [row for row in reports["pages"].rows if row.name.startswith("page")]
    rows = [
        [row.title, *(rounded(row.median(name_of(each), measure)) for each in ENGINES for measure in (rate, p50, p99))]
        for row in (*reports["unary"].rows, *reports["batches"].rows, *pages)
    ]
    for row in reports["bulk"].rows:  # one command, which has no percentiles
        per_s = [rounded(row.median(name_of(each), rate)) for each in ENGINES]
        rows.append([row.title, *(cell for each in per_s for cell in (each, "", ""))])
    return table(["", *(cell for each in ENGINES for cell in (f"{each}, per s", "p50 ms", "p99 ms"))], rows)


def comparison(reports: Mapping[str, Report]) -> str:
    def cells(title: str, row: Row, ours: Sequence[str], others: Sequence[str]) -> list[str]:
        return [title, *(rounded(row.ratio(each, other, rate)) for other in others for each in ours)]

    names = [name_of(each) for each in ENGINES]
    loads = (row for name in ("unary", "batches", "bulk") for row in reports[name].rows if ETCD in row.runs)
    rows = [cells(row.title, row, names, (ETCD, REDIS)) for row in loads]
    in_python = [name_with(COALESCED, name) for name in names]
    rows += [cells(f"Python: {row.title}", row, in_python, ("aetcd", "redis-py")) for row in reports["clients"].rows]
    return table(["", *(f"{each} ÷ {other}" for other in ("etcd", "Redis") for each in ENGINES)], rows)


def figure_rows(report: Report, titles: Mapping[str, str]) -> Iterator[list[str]]:
    values = {figure.name: figure.value for figure in report.figures}
    for name, title in titles.items():
        yield [title, *(rounded(values[f"{name}_{each}"]) for each in ENGINES)]


def failover(reports: Mapping[str, Report]) -> str:
    titles = {
        "failover_median": f"seconds until writes resume, median of {PLAN.kills} kills",
        "failover_worst": "the worst of them",
        "failover_failures": "failed writes of a `Client`",
    }
    start = figure_rows(reports["lifecycle"], {"start": "seconds until a new cluster is ready"})
    return table(["", *ENGINES], [*figure_rows(reports["failover"], titles), *start])


def overload_table(runs: Mapping[tuple[str, str, float], overload.OverloadRun]) -> str:
    rows = []
    for workload, caller in dict.fromkeys(key[:2] for key in runs):
        both = [runs[workload, caller, factor] for factor in overload.FACTORS]
        refusals = (rounded(1000 * overload.quantile(run.refusals_s, 0.99)) for run in both)
        rows.append([f"{workload}, {CALLER_NAMES[caller]}", *(f"{100 * run.goodput:.0f} %" for run in both), *refusals])
    columns = ("goodput at {} times", "p99 of rejections at {} times, ms")
    header = [column.format(factor) for column in columns for factor in overload.FACTORS]
    errors = sum(run.errors.total() for run in runs.values())
    return (
        f"{table(['', *header], rows)}\n\n"
        f"Leaderships lost: {sum(run.elections for run in runs.values())}. Other errors than `OVERLOADED`: {errors:,}. "
        f"Latency was normal at most {rounded(max(run.recovery_s for run in runs.values()))} s after a load."
    )


def memory_table(reports: Mapping[str, Report]) -> str:
    idle = figure_rows(reports["lifecycle"], {"idle_memory": "idle, MB", "idle_cpu": "idle, % of a core"})
    peaks = [f"{memory.highest_peak_bytes(each, BUDGET_MIB, seconds=3.0) // MIB}" for each in ENGINES]
    return table(["one node", *ENGINES], [*idle, [f"peak with a budget of {BUDGET_MIB} MiB, MiB", *peaks]])


def instructions_table() -> str:
    counts = instructions.counts_on(ENGINES[0], ENGINES[0], COUNTED, instructions.QUICK_SHARE)
    costs = instructions.count_instructions(ENGINES[0], ClusterSize(partitions=PARTITIONS_DEFAULT), counts, runs=1)
    rows = [[OPERATIONS[each.name].title, f"{each.instructions / 1000:,.0f}"] for each in costs]
    return table(["", f"thousand instructions, {ENGINES[0]}"], rows)


def machine_text(machine: Mapping[str, str]) -> str:
    others = {
        name: re.search(r"\d+(\.\d+)+", machine[tool])[0] for name, tool in (("etcd", ETCD), ("Redis", "redis-server"))
    }
    return (
        f"Measured on {time.strftime('%Y-%m-%d')} with Ringhold {machine['ringhold']}: {machine['processor']}, "
        f"{machine['memory']}; {machine['disk']}; {machine['python']}, grpcio {machine['grpcio']}, "
        f"etcd {others['etcd']}, Redis {others['Redis']}."
    )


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


def measure() -> dict[str, str]:
    """The text of each section. Raises BenchmarkFailed."""
    machine, console = describe_machine(RESULTS), wide_console()
    if missing := {"h2load", "etcd", "redis-server", "valgrind", "aetcd", "redis", "rocksdict"} - machine.keys():
        raise BenchmarkFailed(
            f"{', '.join(sorted(missing))} not installed: run make system-tools, then make performance"
        )
    reports = {name: Report(name, "python -m benchmarks.manual", machine) for name in PLANS}
    for name, report in reports.items():
        if not run_and_publish(name, PLANS[name], report, console):
            raise BenchmarkFailed(f"the table {name} could not be measured")
    return {
        "machine": machine_text(machine),
        "rates": rates(reports),
        "comparison": comparison(reports),
        "failover": failover(reports),
        "overload": overload_table(overload.run(overload.parse_arguments([]))),
        "memory": memory_table(reports),
        "instructions": instructions_table(),
    }


def main() -> int:
    RESULTS.mkdir(exist_ok=True)
    try:
        sections = measure()
        PAGE.write_text(with_sections(PAGE.read_text(), sections))
    except BenchmarkFailed as error:
        print(f"manual: {error}", file=sys.stderr)
        return 1
    print(f"written to {PAGE}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
