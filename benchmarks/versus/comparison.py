"""`python -m benchmarks comparison`: Ringhold and other systems, each with three copies of the same records.

Each round of the load adds a part of the records. Then all stores are reopened, and the other rows are measured.
"""

import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from .. import etcd, mongodb, postgresql
from ..cases import CountedCase
from ..errors import BenchmarkFailed
from ..figures import Figure, Row, Run, rate
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison
from ..systems import BASELINE_SUFFIX, ETCD, MONGODB, POSTGRESQL, SHARDED, name_of
from ..unary import best_of_etcd
from ..workloads import Gateway, Workloads
from .contestants import (
    CaseInTurn,
    ClientCase,
    Contestant,
    measure_in_turns,
    start_etcd,
    start_mongodb,
    start_postgresql,
    start_ringhold,
    start_secured,
    start_sharded,
)
from .program import LOADERS, Task
from .records import PAGE, PER_CITY

RECORDS = 100_000
IN_FLIGHT = 128
OTHERS = ("etcd", "mongodb", "sharded", "postgresql")
SYSTEMS = ("rocksdb", "sqlite", "tls", *OTHERS)
SECURED = f"{name_of('rocksdb')}, TLS"
CLIENT_ROWS = {
    "get_1": ("Get, 1 caller", "get", 1),
    "get_64": ("Get, 64 callers", "get", 64),
    "set_1": ("Set, 1 caller", "set", 1),
    "set_64": ("Set, 64 callers", "set", 64),
    "page": (f"Page of {PAGE} records, all decoded", "page", 1),
    "count": (f"Count of {PER_CITY:,} matches", "count", 1),
}
H2LOAD_ROWS = {
    "h2load_get": (f"Get by h2load, {IN_FLIGHT} in flight", Workloads.gets, etcd.ranges),
    "h2load_set": (f"Set by h2load, {IN_FLIGHT} in flight", Workloads.sets, etcd.puts),
}
SECURED_ROWS = ("get_1", "get_64", "set_1", "set_64")
TARGETS = (
    ("get_1", ETCD, 3.0),
    ("get_64", ETCD, 4.0),
    ("set_1", ETCD, 0.5),
    ("set_64", ETCD, 1.0),
    ("load", ETCD, 1.5),
    ("load", MONGODB, 1.3),
    ("page", MONGODB, 0.45),
    ("count", MONGODB, 0.7),
    ("h2load_get", ETCD, 0.55),
    ("h2load_set", ETCD, 0.55),
)
"""(row, reference, the lowest ratio of the rates)."""
SECURED_CPU_MAX = 1.2


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    stored = plan.stored or RECORDS
    plan.check_rows(("load", *CLIENT_ROWS, *H2LOAD_ROWS))
    with ExitStack() as stack:
        contestants = []
        for name, start in starters(plan, progress).items():
            own = (plan.keep or folder).resolve() / f"{name.replace(', ', '-')}-{stored}"
            discard_partial_load(own)
            progress(f"starting {name}")
            contestants.append(start(name, own, stack))
            with contestants[-1].turn():
                pass
        empty = [each for each in contestants if not (each.servers.folder / "loaded").exists()]
        if empty:
            report.rows.append(load(empty, stored, plan.pace.rounds, progress))
        for each in empty:  # first, so that a system that fails to reopen does not cost the load of the others
            (each.servers.folder / "loaded").touch()
        for each in empty:
            progress(f"reopening {each.name}")
            with each.turn():
                each.reopen()
        rows = [*client_rows(contestants, plan, stored), *h2load_rows(contestants, plan, stack)]
        report.rows += measure_in_turns(contestants, [row for row in rows if row.cases], plan.pace, progress)
    report.figures += figures_of(report.rows)


def starters(
    plan: Plan, progress: Progress, environment: Mapping[str, str] | None = None
) -> dict[str, Callable[..., Contestant]]:
    """The systems of the plan by their names. Raises BenchmarkFailed if one that it names is not installed."""
    others = () if plan.ringhold_only else OTHERS
    chosen = plan.systems or (*plan.engines, "tls", *others)
    engines = [each for each in ("rocksdb", "sqlite") if each in chosen]
    found = {}
    for engine in engines:
        found[name_of(engine)] = partial(start_ringhold, engine=engine, environment=environment)
        if plan.baseline:
            found[name_of(engine) + BASELINE_SUFFIX] = partial(found[name_of(engine)], source=plan.baseline)
    if "tls" in chosen and (plan.systems or "rocksdb" in engines):
        found[SECURED] = partial(start_secured, engine="rocksdb")
    for option, name, start, is_installed in (
        ("etcd", ETCD, start_etcd, etcd.is_installed() and find_spec("aetcd")),
        ("mongodb", MONGODB, start_mongodb, mongodb.is_installed()),
        ("sharded", SHARDED, start_sharded, mongodb.is_installed("mongos")),
        ("postgresql", POSTGRESQL, start_postgresql, postgresql.is_installed()),
    ):
        missing = f"{name} is not on the PATH, or its Python client is missing (make bench installs both)"
        if option in chosen and is_installed:
            found[name] = start
        elif option in plan.systems:
            raise BenchmarkFailed(missing)
        elif option in chosen:
            progress(missing)
    return found


def start_new_stores(plan: Plan, folder: Path, stack: ExitStack, progress: Progress) -> list[Contestant]:
    """The systems of the plan, empty and suspended. Ringhold has TLS only if the plan names that system."""
    contestants = []
    for name, start in starters(plan, progress).items():
        if name != SECURED or plan.systems:
            progress(f"starting {name}")
            contestants.append(start(name, folder / name.replace(", ", "-"), stack))
            with contestants[-1].turn():
                pass
    return contestants


def start_loaded_stores(
    systems: Mapping[str, Callable[..., Contestant]],
    folder: Path,
    fill: Callable[[Contestant], None],
    stack: ExitStack,
    progress: Progress,
) -> list[Contestant]:
    """The systems, suspended. Each is filled and reopened, unless an earlier run has left its store in the folder."""
    contestants = []
    for name, start in systems.items():
        own = folder.resolve() / name.replace(", ", "-")
        discard_partial_load(own)
        progress(f"starting {name}")
        contestants.append(each := start(name, own, stack))
        with each.turn():
            if not (own / "loaded").exists():
                progress(f"loading {name}")
                fill(each)
                each.reopen()
                (own / "loaded").touch()
    return contestants


def discard_partial_load(store: Path) -> None:
    if (store / "ports.json").exists() and not (store / "loaded").exists():
        shutil.rmtree(store)


def load(contestants: Sequence[Contestant], stored: int, rounds: int, progress: Progress) -> Row:
    runs: dict[str, list[Run]] = {each.name: [] for each in contestants}
    for each in contestants:
        if each.kind == "ringhold":  # the other systems get their indexes when they start
            with each.turn(), each.driver() as driver:
                driver.create_indexes()
    for number in range(rounds):
        task = Task("load", LOADERS, stored, first=stored * number // rounds, end=stored * (number + 1) // rounds)
        progress(f"loading records {task.first:,} to {task.end:,}")
        for each in contestants if number % 2 == 0 else reversed(contestants):
            with each.turn():
                runs[each.name].append(run := each.run(task))
            progress(f"{each.name} has loaded {rate(run):,.0f} records per second")
    return Row("load", f"Load of {stored:,} records with two indexes", runs)


def client_rows(contestants: Sequence[Contestant], plan: Plan, stored: int) -> Iterator[Comparison]:
    for name, (title, workload, callers) in CLIENT_ROWS.items():
        if plan.includes(name):
            measured = [each for each in contestants if each.name != SECURED or name in SECURED_ROWS]
            task = Task(workload, callers, stored)
            yield Comparison(name, title, [ClientCase(each.name, each, task) for each in measured])


def h2load_rows(contestants: Sequence[Contestant], plan: Plan, stack: ExitStack) -> Iterator[Comparison]:
    rows = {name: row for name, row in H2LOAD_ROWS.items() if plan.includes(name)}
    cases: dict[str, list[CaseInTurn]] = {name: [] for name in rows}
    for each in contestants:
        if not rows or each.name in (SECURED, MONGODB, SHARDED, POSTGRESQL):
            continue
        with each.turn():
            if each.name != ETCD:
                gateway = Gateway(each.servers.addresses[0])
                stack.callback(gateway.close)
                workloads = Workloads(gateway)
            for name, (_, ours, theirs) in rows.items():
                if each.name == ETCD:
                    case = best_of_etcd(each.servers, theirs, IN_FLIGHT)
                else:
                    case = CountedCase(each.name, ours(workloads, IN_FLIGHT), each.servers)
                cases[name].append(CaseInTurn(each.name, each, case))
    return (Comparison(name, title, cases[name]) for name, (title, _, _) in rows.items())


def total_cpu(run: Run) -> float:
    """CPU seconds of the servers and the client for one operation."""
    return (run.server_cpu_s + (run.client_cpu_s or 0.0)) / run.operations


def figures_against(rows: Sequence[Row], targets: Sequence[tuple[str, str, float]]) -> Iterator[Figure]:
    """Yield the ratios of each engine to other systems. `targets` are as in TARGETS."""
    runs_of = {row.name: row for row in rows}
    for engine in ("rocksdb", "sqlite"):
        for name, reference, target in targets:
            if (row := runs_of.get(name)) and {name_of(engine), reference} <= row.runs.keys():
                title, value = f"{row.title}, {engine}", row.ratio(name_of(engine), reference, rate)
                unit = f"of {reference}"
                yield Figure(f"{name}_of_{reference}_{engine}", title, value, unit, target, is_at_least=True)


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    """Yield the figures that have targets, from the measured rows."""
    yield from figures_against(rows, TARGETS)
    for row in rows:
        if {SECURED, name_of("rocksdb")} <= row.runs.keys():
            value = row.ratio(SECURED, name_of("rocksdb"), total_cpu)
            yield Figure(f"{row.name}_secured", row.title, value, "of the CPU without TLS", SECURED_CPU_MAX)
