"""Runs each family of queries in one system after another, and ranks Ringhold's gaps to the fastest other system."""

import math
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from statistics import fmean
from typing import Any, NamedTuple

from ringhold import RingholdError

from ..harness.errors import BenchmarkFailed
from ..harness.tables import rounded, table
from .model import Case, Model
from .stores import RingholdStore, Store, seconds_of
from .workload import Query, generate_queries, generate_tickets

RINGHOLD = "Ringhold"
GROWTH = 10
"""The ratio of the two sizes."""


class Outcome(NamedTuple):
    """`failure` is the reason of a query that failed. Only Ringhold's reads have `examined`."""

    needed: int
    seconds: float = math.inf
    examined: int | None = None
    failure: str = ""

    @property
    def is_too_dear(self) -> bool:
        """The constant allows for the records that each partition reads ahead."""
        return bool(self.failure) or (self.examined or 0) > 5 * self.needed + 300


type Outcomes = dict[tuple[str, str, int], list[Outcome]]
"""By family, system and size."""


def outcome_of(store: Store, case: Case) -> Outcome:
    """Raises BenchmarkFailed for a wrong result."""
    try:
        seconds = seconds_of(store, case)
    except RingholdError as error:
        return Outcome(case.needed, failure=str(error.reason))
    return Outcome(case.needed, seconds, store.examined(case.query) if isinstance(store, RingholdStore) else None)


def measure(systems: Mapping[str, Callable[[ExitStack], Any]], size: int, names: Sequence[str] = ()) -> Outcomes:
    """Each system runs alone, in a new store for each size. `names` selects the families that contain one of them."""
    outcomes: Outcomes = {}
    for records in (size // GROWTH, size):
        tickets = generate_tickets(records)
        model = Model(tickets)
        families = {
            family: list(map(model.case, queries))
            for family, queries in generate_queries(tickets).items()
            if not names or any(each.lower() in family.lower() for each in names)
        }
        if not families:
            raise BenchmarkFailed(f"no family's title contains {' or '.join(names)}")
        for system, start in systems.items():
            print(f"{system}, {records:,} records", file=sys.stderr, flush=True)
            with ExitStack() as stack:
                store = start(stack)
                store.load(tickets, {cases[0].query.table for cases in families.values()})
                for family, cases in families.items():
                    if not cases[0].query.writes:
                        outcome_of(store, cases[0])  # warms up
                    outcomes[family, system, records] = [outcome_of(store, each) for each in cases]
                if any(cases[0].query.writes for cases in families.values()):
                    seconds_of(store, model.case(Query({})))  # checks what the writes have left
    return outcomes


def gap_table(outcomes: Outcomes, size: int) -> str:
    """The means of each family at one size. Failures come first, and then the largest gap."""
    systems = list(dict.fromkeys(system for _, system, _ in outcomes))
    others = [each for each in systems if each != RINGHOLD]
    has_growth = any(records == size // GROWTH for _, _, records in outcomes)

    def mean_s(family: str, system: str, records: int = size) -> float:
        return fmean(each.seconds for each in outcomes[family, system, records])

    def time_cell(family: str, system: str) -> str:
        failures = [each.failure for each in outcomes[family, system, size] if each.failure]
        return f"{len(failures)} fail: `{failures[0]}`" if failures else rounded(1000 * mean_s(family, system))

    def ratio_cell(dividend: float, divisor: float) -> str:
        return rounded(dividend / divisor) if math.isfinite(dividend + divisor) else ""

    def ranked_row(family: str) -> tuple[tuple[float, float], list[str]]:
        ours, ours_s = outcomes[family, RINGHOLD, size], mean_s(family, RINGHOLD)
        fastest_s = min((mean_s(family, each) for each in others), default=math.inf)
        examined = [each.examined for each in ours if each.examined is not None]
        cells = [family, str(len(ours)), *(time_cell(family, each) for each in systems), ratio_cell(ours_s, fastest_s)]
        cells += [rounded(fmean(examined)) if examined else "", rounded(fmean(each.needed for each in ours))]
        cells.append(str(sum(each.is_too_dear for each in ours) or ""))
        if has_growth:
            growths = (ratio_cell(mean_s(family, each), mean_s(family, each, size // GROWTH)) for each in systems)
            cells.append(" / ".join(each or "-" for each in growths))
        return (ours_s / fastest_s if others else 0, ours_s), cells

    header = [f"{size:,} records", "Queries", *(f"{each}, ms" for each in systems), "Gap", "Examined", "Needed"]
    rows = sorted(map(ranked_row, {family for family, _, _ in outcomes}), reverse=True)
    return table([*header, "Too dear", *["Growth"] * has_growth], (cells for _, cells in rows))
