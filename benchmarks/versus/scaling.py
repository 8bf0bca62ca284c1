"""`python -m benchmarks scaling` measures what more nodes gain, and `partitions` what more partitions cost.

All nodes share this machine, so more nodes would only divide its cores. `scaling` therefore gives each node a CPU
quota, small enough that nine nodes and their clients fit on two cores, and measures the rate of each cluster.

The callers grow with the nodes, as they would in production. But more callers also make batches larger, which flatters
the larger clusters. So a *control* gives the smallest cluster the callers of the largest.

`partitions` has no quotas. It projects a *capacity*, one divided by the CPU time that the busiest node spends on an
operation. See benchmarks/README.md.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from ringhold.node.config import PARTITIONS_DEFAULT

from ..harness.figures import Figure, Row, Run, capacity, rate
from ..harness.ghz import require_ghz
from ..harness.plan import Plan, Progress
from ..harness.quotas import Cgroup, new_cgroups
from ..harness.report import Report
from ..harness.rounds import Case, Comparison, Pace
from ..harness.tables import ratio_with_spread, rounded, table
from ..systems.names import variant_of
from ..systems.servers import UNSCRUBBED, Cluster
from . import comparison, lookups, plain_calls, transactions
from .contestants import ClientCase, Contestant, measure_in_turns
from .plain_calls import ENGINE_CALLS, PlainCase
from .program import LOADERS, Task
from .records import FEW_MATCHES

ENGINE = "rocksdb"
RECORDS = 4_000
RECORDS_OF_LOAD = 60_000
"""Enough for the load to be a row of its own."""
PACE = Pace(rounds=3, run_s=2.5)
PARTITIONS_PACE = Pace(rounds=5, run_s=3.0)
QUOTA = 0.13
"""Of one core, for each node. Nine nodes leave 0.8 of two cores to their clients."""
SIZES = {"3 nodes": 3, "6 nodes": 6, "9 nodes": 9}
SMALLEST, *_, LARGEST = SIZES
CONTROL = variant_of(SMALLEST, f"callers of {LARGEST}")
PARTITIONS = {f"{count} partitions": count for count in (PARTITIONS_DEFAULT, 128)}


class Load(NamedTuple):
    """`workload` is one of ENGINE_CALLS if the load is plain gRPC, and otherwise one of the Python client.

    Every plain call has a request ID, as it does from the interceptors of the guide.
    """

    title: str
    workload: str
    callers_per_node: int
    is_plain: bool = False


ROWS = {
    "plain_get": Load("Get, plain gRPC", "get", 64, is_plain=True),
    "plain_index": Load(f"GetByIndex, {FEW_MATCHES} matches, plain gRPC", "index", 16, is_plain=True),
    "get": Load("Get, Python", "get", 64),
    **{name: Load(f"{title}, Python", name, 16) for name, title in lookups.QUERIES.items()},
    "plain_set": Load("Set, plain gRPC", "set", 24, is_plain=True),
    "set": Load("Set, Python", "set", 64),
    "transfer": Load("Transfer, Python", "transfer", 16),
}
"""Writes come last, because they leave background work."""
SCALING_ROWS = ("plain_get", "plain_index", "plain_set", "get", "equality", "set")
PARTITIONS_ROWS = ("get", "equality", "set")
"""The rows of each table, unless the plan names others."""
GAINS_MIN = {"plain_get": 2.0, "plain_set": 2.0, "plain_index": 1.5}
"""Of nine nodes over the control. The busiest node leads 4 partitions instead of 11, so the limit is 2.75."""
IDLE_S = 2.0
IDLE_PERCENT_MAX = 1.5


@dataclass(frozen=True, slots=True)
class LimitedCase:
    """A case whose nodes have their quotas while it runs. Loading them and electing leaders is quicker without."""

    case: Case
    cgroups: Sequence[Cgroup]

    @property
    def system(self) -> str:
        return self.case.system

    def run(self, number: int, seconds: float) -> Run:
        for each in self.cgroups:
            each.set_quota(QUOTA)
        try:
            return self.case.run(number, seconds)
        finally:
            for each in self.cgroups:
                each.set_quota(None)


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, also if this machine has no CPU quotas, and InvalidRun."""
    loads = chosen_loads(plan, SCALING_ROWS)
    stored = plan.stored or RECORDS
    with ExitStack() as stack:
        unused = iter(stack.enter_context(new_cgroups(sum(SIZES.values()))))  # first, so that they outlast the nodes
        clusters: dict[Contestant, list[Cgroup]] = {}
        for name, nodes in SIZES.items():
            progress(f"starting {name}")
            each = start(name, folder, stack, nodes=nodes)
            clusters[each] = list(islice(unused, nodes))
            for cgroup, server in zip(clusters[each], each.servers.servers, strict=True):
                cgroup.add(server.process.pid)
            with each.turn():
                percent = idle_percent(each, IDLE_S)
                each.run(Task("load", LOADERS, stored, end=stored))
                prepare(each, loads, stored)
            report.figures.append(Figure("idle", f"Idle, {name}", percent, "% of a core", IDLE_PERCENT_MAX))
        rows = [
            Comparison(name, load.title, list(limited_cases(load, clusters, stored, report)))
            for name, load in loads.items()
        ]
        report.rows += measure_in_turns(list(clusters), rows, plan.pace, progress)
    report.figures += figures_of(report.rows)
    report.summary = gains(report.rows)


def run_partitions_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    loads = chosen_loads(plan, PARTITIONS_ROWS)
    stored = plan.stored or RECORDS_OF_LOAD
    with ExitStack() as stack:
        contestants = []
        for name, partitions in PARTITIONS.items():
            progress(f"starting {name}")
            contestants.append(each := start(name, folder, stack, partitions=partitions))
            with each.turn():
                pass
        report.rows.append(comparison.load(contestants, stored, plan.pace.rounds, progress))
        for each in contestants:
            with each.turn():
                prepare(each, loads, stored)
        report.rows += measure_in_turns(contestants, rows_of(loads, contestants, stored, report), plan.pace, progress)
    report.summary = capacities(report.rows)


def chosen_loads(plan: Plan, defaults: Sequence[str]) -> dict[str, Load]:
    """Raises BenchmarkFailed."""
    plan.check_rows(tuple(ROWS))
    loads = {name: load for name, load in ROWS.items() if name in (plan.rows or defaults)}
    if any(load.is_plain for load in loads.values()):
        require_ghz()
    return loads


def start(
    name: str, parent: Path, stack: ExitStack, *, nodes: int = 3, partitions: int = PARTITIONS_DEFAULT
) -> Contestant:
    folder, options = parent / name.replace(" ", "-"), ("--partitions", str(partitions))
    cluster = stack.enter_context(Cluster(folder, ENGINE, nodes=nodes, options=options, environment=UNSCRUBBED))
    return Contestant(name, "ringhold", cluster, stack)


def idle_percent(contestant: Contestant, seconds: float) -> float:
    """The share of a core that a node uses on average. Needs a turn."""
    time.sleep(seconds)  # for the work that follows a start
    before_s = contestant.servers.cpu_s()
    time.sleep(seconds)
    return 100 * (contestant.servers.cpu_s() - before_s) / seconds / len(contestant.servers.servers)


def prepare(contestant: Contestant, loads: Mapping[str, Load], stored: int) -> None:
    """Write what the loads need besides the records of the Python client's Gets. Needs a turn."""
    if any(load.is_plain for load in loads.values()):
        plain_calls.load(contestant, stored)
    if loads.keys() & lookups.QUERIES.keys():
        lookups.load_tickets(contestant, min(stored, lookups.TICKETS))
    if "transfer" in loads:
        transactions.open_accounts(contestant)


def rows_of(
    loads: Mapping[str, Load], contestants: Sequence[Contestant], stored: int, report: Report
) -> list[Comparison]:
    return [
        Comparison(name, load.title, [case_of(each.name, load, each, stored, report) for each in contestants])
        for name, load in loads.items()
    ]


def limited_cases(
    load: Load, clusters: Mapping[Contestant, Sequence[Cgroup]], stored: int, report: Report
) -> Iterator[LimitedCase]:
    """A case for each cluster, and the control."""
    for each, cgroups in clusters.items():
        yield LimitedCase(case_of(each.name, load, each, stored, report), cgroups)
        if each.name == SMALLEST:
            crowded = load._replace(callers_per_node=load.callers_per_node * SIZES[LARGEST] // SIZES[SMALLEST])
            yield LimitedCase(case_of(CONTROL, crowded, each, stored, report), cgroups)


def case_of(system: str, load: Load, contestant: Contestant, stored: int, report: Report) -> Case:
    nodes = len(contestant.servers.servers)
    if load.is_plain:
        call = ENGINE_CALLS[load.workload]
        return PlainCase(
            contestant,
            call,
            report,
            stored=stored,
            in_flight=load.callers_per_node,
            gateways=nodes,
            sends_ids=True,
            system=system,
        )
    if load.workload in lookups.QUERIES:
        stored = min(stored, lookups.TICKETS)
    elif load.workload == "transfer":
        stored = transactions.ACCOUNTS
    return ClientCase(system, contestant, Task(load.workload, load.callers_per_node * nodes, stored))


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    for row in rows:
        if least := GAINS_MIN.get(row.name):
            gain = row.ratio(LARGEST, CONTROL, rate)
            yield Figure(row.name, f"{row.title}, {LARGEST}", gain, "of the control", least, is_at_least=True)


def gains(rows: Sequence[Row]) -> str:
    """The rate of the smallest cluster, the ratios of the others to it, and the ratio of the largest to the control."""
    columns = {f"{name} ÷ {SMALLEST}": (name, SMALLEST) for name in SIZES if name != SMALLEST}
    columns[f"{LARGEST} ÷ {SMALLEST}, equal callers"] = (LARGEST, CONTROL)
    lines = []
    for row in rows:
        ratios = [ratio_with_spread(row.ratios(system, reference, rate)) for system, reference in columns.values()]
        lines.append([row.title, rounded(row.median(SMALLEST, rate)), *ratios, f"{quota_used_percent(row):.0f}"])
    return table([f"{100 * QUOTA:.0f} % of a core per node", f"{SMALLEST}, per s", *columns, "Quota used, %"], lines)


def quota_used_percent(row: Row) -> float:
    """How much of its quota the busiest node used, in the case where that is least.

    Far below 100, something other than the quotas has limited that case, such as its client.
    """

    def percent(run: Run) -> float:
        return 100 * run.busiest_cpu_s / run.seconds / QUOTA

    return min(row.median(system, percent) for system in row.runs)


def capacities(rows: Sequence[Row]) -> str:
    """The capacity of the first cluster, the ratios of the others to it, and the spread of the last ratio."""
    first, *others = rows[0].runs
    lines = []
    for row in rows:
        spread = row.ratios(others[-1], first, capacity)
        ratios = [*(row.ratio(other, first, capacity) for other in others), min(spread), max(spread)]
        lines.append([row.title, rounded(row.median(first, capacity)), *(f"{each:.2f}" for each in ratios)])
    titles = [f"{other} ÷ {first}" for other in others]
    return table(["Projected capacity", f"{first}, per s", *titles, "Lowest round", "Highest round"], lines)
