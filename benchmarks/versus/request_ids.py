"""`python -m benchmarks ids`: what a request ID costs a plain gRPC client, which sends it in a header.

The Sets are those of `gateway`. Each cluster takes them with and without IDs in the same turn, in alternating order.
The batches follow in turns of their own, because their unique index would change the path of the Sets.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

from ..harness.figures import Figure, Measure, Row, cpu, p50
from ..harness.ghz import require_ghz
from ..harness.plan import Plan, Progress
from ..harness.report import Report
from ..harness.rounds import Comparison, Pace
from ..harness.tables import ratio_with_spread, table
from ..systems.names import ENGINES, name_of, variant_of
from ..systems.servers import UNSCRUBBED
from . import plain_calls
from .batch_loads import BATCH_RECORDS, UNIQUE_PREFIX, BatchCase, declare_unique_index
from .contestants import Contestant, measure_in_turns, start_ringhold
from .gateway import IN_FLIGHT
from .plain_calls import ENGINE_CALLS, PlainCase

PACE = Pace(rounds=5, run_s=2.0)
WITH_IDS = "with IDs"


class Cost(NamedTuple):
    """`ratios_max` has the target of each engine."""

    title: str
    in_flight: int
    measure: Measure
    ratios_max: dict[str, float]


SET_ROWS = {
    "set_1": Cost("Set: latency of 1 caller, p50", 1, p50, {"sqlite": 1.2, "rocksdb": 1.2}),
    "set": Cost(f"Set: node CPU, {IN_FLIGHT} in flight", IN_FLIGHT, cpu, {"sqlite": 1.5, "rocksdb": 1.2}),
}
"""The single caller comes first, because many callers leave background work."""

BATCH_TARGETS = {"sqlite": 1.5, "rocksdb": 1.5}
BATCH_ROWS = {
    "batch": Cost(f"Batch of {BATCH_RECORDS:,} Sets: node CPU", 1, cpu, BATCH_TARGETS),
    "unique": Cost("The same with a unique index", 1, cpu, BATCH_TARGETS),
    "unique_tagged": Cost("The same with a unique index and one hash tag", 1, cpu, BATCH_TARGETS),
}
BATCH_PREFIXES = {"batch": "plain/", "unique": UNIQUE_PREFIX, "unique_tagged": UNIQUE_PREFIX + "{tag}"}

ROWS = SET_ROWS | BATCH_ROWS


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows(tuple(ROWS))
    if any(map(plan.includes, SET_ROWS)):
        require_ghz()
    stored = plan.stored or plain_calls.RECORDS
    with ExitStack() as stack:
        contestants = []
        for engine in plan.engines:
            progress(f"loading {name_of(engine)}")
            each = start_ringhold(name_of(engine), folder / engine, stack, engine, environment=UNSCRUBBED)
            with each.turn():
                plain_calls.load(each, stored)
            contestants.append(each)
        rows = [
            Comparison(name, cost.title, list(cases_of(cost, contestants, stored, report)))
            for name, cost in SET_ROWS.items()
            if plan.includes(name)
        ]
        if rows:
            report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
        rows = [
            Comparison(name, cost.title, list(batch_cases_of(BATCH_PREFIXES[name], contestants)))
            for name, cost in BATCH_ROWS.items()
            if plan.includes(name)
        ]
        if rows:
            for each in contestants:
                with each.turn():
                    declare_unique_index(each)
            report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_of(report.rows, plan.engines)
    report.summary = summary(report.rows, plan.engines)


def cases_of(cost: Cost, contestants: Sequence[Contestant], stored: int, report: Report) -> Iterator[PlainCase]:
    call, in_flight = ENGINE_CALLS["set"], cost.in_flight
    for each in contestants:
        yield PlainCase(each, call, report, stored=stored, in_flight=in_flight)
        system = variant_of(each.name, WITH_IDS)
        yield PlainCase(each, call, report, stored=stored, in_flight=in_flight, sends_ids=True, system=system)


def batch_cases_of(prefix: str, contestants: Sequence[Contestant]) -> Iterator[BatchCase]:
    for each in contestants:
        yield BatchCase(each, each.name, f"{prefix}a", sends_ids=False)
        yield BatchCase(each, variant_of(each.name, WITH_IDS), f"{prefix}b", sends_ids=True)


def ratios(row: Row, engine: str) -> list[float]:
    """The cost with IDs divided by the cost without, in each round."""
    return row.ratios(variant_of(name_of(engine), WITH_IDS), name_of(engine), ROWS[row.name].measure)


def figures_of(rows: Sequence[Row], engines: Sequence[str]) -> Iterator[Figure]:
    for row in rows:
        for engine in engines:
            title, target = f"{row.title}, {engine}", ROWS[row.name].ratios_max[engine]
            yield Figure(
                f"{row.name}_{engine}", title, median(ratios(row, engine)), "of the same without an ID", target
            )


def summary(rows: Sequence[Row], engines: Sequence[str]) -> str:
    lines = [[row.title, *(ratio_with_spread(ratios(row, engine)) for engine in engines)] for row in rows]
    return table(["With an ID ÷ without", *(ENGINES[engine] for engine in engines)], lines)
