"""`python -m benchmarks comparison`: Ringhold and other systems, each with three copies of the same records.

Each round of the load adds a part of the records. Then all stores are reopened, and the other rows are measured.
"""

import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from ..harness.errors import BenchmarkFailed
from ..harness.figures import Figure, Row, Run, rate
from ..harness.plan import Plan, Progress
from ..harness.report import Report
from ..harness.rounds import Comparison
from ..systems import etcd, mongodb, postgresql
from ..systems.names import BASELINE_SUFFIX, ETCD, MONGODB, POSTGRESQL, name_of
from .contestants import (
    ClientCase,
    Contestant,
    measure_in_turns,
    start_etcd,
    start_mongodb,
    start_postgresql,
    start_ringhold,
)
from .program import LOADERS, Task
from .records import PAGE, PER_CITY

RECORDS = 210_000
"""A third of them takes the fastest system two seconds to load."""
OTHERS = ("etcd", "mongodb", "postgresql")
SYSTEMS = ("rocksdb", "sqlite", *OTHERS)
CLIENT_ROWS = {
    "get_1": ("Get, 1 caller", "get", 1),
    "get_64": ("Get, 64 callers", "get", 64),
    "set_1": ("Set, 1 caller", "set", 1),
    "set_64": ("Set, 64 callers", "set", 64),
    "page": (f"Page of {PAGE} records, all decoded", "page", 1),
    "count": (f"Count of {PER_CITY:,} matches", "count", 1),
}
TARGETS = (
    ("get_1", ETCD, 3.0),
    ("get_64", ETCD, 4.0),
    ("set_1", ETCD, 0.5),
    ("set_64", ETCD, 1.0),
    ("load", ETCD, 1.5),
    ("load", MONGODB, 1.3),
    ("page", MONGODB, 0.45),
    ("count", MONGODB, 0.7),
)
"""(row, reference, the lowest ratio of the rates)."""


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    stored = plan.stored or RECORDS
    plan.check_rows(("load", *CLIENT_ROWS))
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
        rows = list(client_rows(contestants, plan, stored))
        report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_against(report.rows, TARGETS)


def starters(plan: Plan, progress: Progress) -> dict[str, Callable[..., Contestant]]:
    """The systems of the plan by their names. Raises BenchmarkFailed if one that it names is not installed."""
    others = () if plan.ringhold_only else OTHERS
    chosen = plan.systems or (*plan.engines, *others)
    engines = [each for each in ("rocksdb", "sqlite") if each in chosen]
    found = {}
    for engine in engines:
        found[name_of(engine)] = partial(start_ringhold, engine=engine)
        if plan.baseline:
            found[name_of(engine) + BASELINE_SUFFIX] = partial(found[name_of(engine)], source=plan.baseline)
    for option, name, start, is_installed in (
        ("etcd", ETCD, start_etcd, etcd.is_installed() and find_spec("aetcd")),
        ("mongodb", MONGODB, start_mongodb, mongodb.is_installed()),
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
    """The systems of the plan, empty and suspended."""
    contestants = []
    for name, start in starters(plan, progress).items():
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
            task = Task(workload, callers, stored)
            yield Comparison(name, title, [ClientCase(each.name, each, task) for each in contestants])


def figures_against(rows: Sequence[Row], targets: Sequence[tuple[str, str, float]]) -> Iterator[Figure]:
    """Yield the ratios of each engine to other systems. `targets` are as in TARGETS."""
    runs_of = {row.name: row for row in rows}
    for engine in ("rocksdb", "sqlite"):
        for name, reference, target in targets:
            if (row := runs_of.get(name)) and {name_of(engine), reference} <= row.runs.keys():
                title, value = f"{row.title}, {engine}", row.ratio(name_of(engine), reference, rate)
                unit = f"of {reference}"
                yield Figure(f"{name}_of_{reference}_{engine}", title, value, unit, target, is_at_least=True)
