"""`python -m benchmarks gateway`: a plain gRPC client that sends all calls to one of three nodes, and to etcd's leader.

Writes have request IDs, as the guide recommends. With `--baseline`, it also shows what a change gains. The
background scrub is off, to make the ratios steadier.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from ..harness.figures import Figure, Measure, Row, cpu, p50, rate
from ..harness.ghz import require_ghz
from ..harness.plan import Plan, Progress
from ..harness.report import Report
from ..harness.rounds import Comparison, Pace
from ..harness.tables import ratio_with_spread, rounded, table
from ..systems import etcd
from ..systems.names import BASELINE_SUFFIX, ETCD, name_of
from ..systems.servers import UNSCRUBBED
from . import plain_calls
from .contestants import Contestant, measure_in_turns, start_etcd, start_ringhold, start_secured
from .plain_calls import ENGINE_CALLS, ETCD_CALLS, KV_CALLS, Call, PlainCase
from .records import FEW_MATCHES

IN_FLIGHT = 128
PACE = Pace(rounds=3, run_s=2.0)


class Load(NamedTuple):
    title: str
    call: Call
    etcd_call: Call | None = None
    in_flight: int = IN_FLIGHT
    is_secured: bool = False
    sends_ids: bool = False


ROWS = {
    "get": Load("Get", ENGINE_CALLS["get"], ETCD_CALLS["get"]),
    "index": Load(f"GetByIndex, {FEW_MATCHES} matches", ENGINE_CALLS["index"], ETCD_CALLS["index"]),
    "kv_get": Load("`KV.Get`", KV_CALLS["get"]),
    "kv_index": Load("`KV.GetByIndex`", KV_CALLS["index"]),
    "secured_index": Load("GetByIndex, declared index, user and TLS", ENGINE_CALLS["index"], is_secured=True),
    "secured_kv_index": Load("`KV.GetByIndex`, declared index, user and TLS", KV_CALLS["index"], is_secured=True),
    "get_1": Load("Get, 1 caller", ENGINE_CALLS["get"], ETCD_CALLS["get"], in_flight=1),
    "index_1": Load("GetByIndex, 1 caller", ENGINE_CALLS["index"], ETCD_CALLS["index"], in_flight=1),
    "set_1": Load("Set, 1 caller", ENGINE_CALLS["set"], ETCD_CALLS["set"], in_flight=1, sends_ids=True),
    "set": Load("Set", ENGINE_CALLS["set"], ETCD_CALLS["set"], sends_ids=True),
    "kv_set": Load("`KV.Set`", KV_CALLS["set"], sends_ids=True),
}
"""Writes come last, because they leave background work."""
RATES_MIN = {
    "sqlite": {"get": 0.8, "index": 0.45, "set": 0.25},
    "rocksdb": {"get": 0.8, "index": 0.45, "set": 0.35},
}
"""The lowest ratios to the rates of etcd."""


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    require_ghz()
    plan.check_rows(tuple(ROWS))
    loads = {name: load for name, load in ROWS.items() if plan.includes(name)}
    stored = plan.stored or plain_calls.RECORDS
    with ExitStack() as stack:
        contestants = []
        for each in start_systems(plan, list(loads.values()), folder, stack, progress):
            progress(f"loading {each.name}")
            with each.turn():
                fill = plain_calls.load_declared if each.access.token else plain_calls.load
                fill(each, stored)
            contestants.append(each)
        rows = [
            Comparison(name, load.title, list(cases_of(load, contestants, stored, report)))
            for name, load in loads.items()
        ]
        report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_of(report.rows)
    report.summary = summary(report.rows)


def start_systems(
    plan: Plan, loads: Sequence[Load], folder: Path, stack: ExitStack, progress: Progress
) -> Iterator[Contestant]:
    """Start the systems that the loads need, one after the other. Only the plan's last engine runs with TLS."""
    sources = {"": None, BASELINE_SUFFIX: plan.baseline} if plan.baseline else {"": None}
    starters = []
    if not all(load.is_secured for load in loads):
        starters += [(name_of(engine), engine, start_ringhold) for engine in plan.engines]
    if any(load.is_secured for load in loads):
        starters += [(secured_name_of(plan.engines[-1]), plan.engines[-1], start_secured)]
    for name, engine, start in starters:
        for suffix, source in sources.items():
            own = folder / (name + suffix).replace(", ", "-")
            yield start(name + suffix, own, stack, engine, source, environment=UNSCRUBBED)
    needs_etcd = not plan.ringhold_only and any(load.etcd_call for load in loads)
    if needs_etcd and etcd.is_installed():
        yield start_etcd(ETCD, folder / "etcd", stack)
    elif needs_etcd:
        progress("without etcd: not on the PATH (make bench-tools installs it)")


def secured_name_of(engine: str) -> str:
    return f"{name_of(engine)}, TLS"


def cases_of(load: Load, contestants: Sequence[Contestant], stored: int, report: Report) -> Iterator[PlainCase]:
    for each in contestants:
        call = load.etcd_call if each.name == ETCD else load.call
        if call and load.is_secured == bool(each.access.token):
            sends_ids = load.sends_ids and each.name != ETCD
            yield PlainCase(each, call, report, stored=stored, in_flight=load.in_flight, sends_ids=sends_ids)


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    for engine, targets in RATES_MIN.items():
        for row in rows:
            if row.name in targets and {name_of(engine), ETCD} <= row.runs.keys():
                title, value = f"{row.title}, {engine}", row.ratio(name_of(engine), ETCD, rate)
                yield Figure(f"{row.name}_{engine}", title, value, f"of {ETCD}", targets[row.name], is_at_least=True)


def summary(rows: Sequence[Row]) -> str:
    """A line for each row and engine, with the ratios to etcd and the baseline and their spread."""
    header = ["", "per s", "÷ etcd", "node CPU, µs", "÷ baseline", "p50, ms", "÷ baseline"]
    lines = [
        [
            f"{row.title}; {system.removeprefix(name_of(''))}",
            rounded(row.median(system, rate)),
            ratio_cell(row, system, ETCD, rate),
            rounded(1000 * row.median(system, cpu)),
            ratio_cell(row, system, system + BASELINE_SUFFIX, cpu),
            rounded(row.median(system, p50)),
            ratio_cell(row, system, system + BASELINE_SUFFIX, p50),
        ]
        for row in rows
        for system in row.runs
        if system != ETCD and not system.endswith(BASELINE_SUFFIX)
    ]
    return table(header, lines)


def ratio_cell(row: Row, system: str, reference: str, measure: Measure) -> str:
    return ratio_with_spread(row.ratios(system, reference, measure)) if reference in row.runs else ""
