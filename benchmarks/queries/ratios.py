"""Compares Ringhold's queries with cheaper ways to the same records, and with the nodes of an earlier release."""

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from ringhold import RingholdError

from ..harness.rounds import in_turns
from ..harness.tables import ratio_with_spread, rounded, table
from .families import outcome_of
from .model import Case, Model
from .stores import RingholdStore, check, index_name, seconds_of
from .workload import PAGE, Query, generate_queries, generate_tickets

ROUNDS = 5
NARROW_RECORDS_MAX = 400
"""A query is narrow if one of its indexes has at most this many entries for it."""
NARROW_QUERIES = 30
EQUALITY_FAMILIES = ("Two equalities", "Three equalities", "Newest 20 of equalities")
CLOSED = {"state": "closed"}

type Side = Callable[[], float]
"""Runs one side of a comparison, and returns its seconds per query."""


def compared(ours: Side, other: Side, rounds: int) -> list[str]:
    """The cells with the ratio and the median of each side. The sides alternate, and a first round warms them up."""
    seconds: dict[Side, list[float]] = {ours: [], other: []}
    try:
        for _, side in in_turns([ours, other], 1 + rounds):
            seconds[side].append(side())
    except RingholdError as error:
        return [f"fails: `{error.reason}`", "", ""]
    first, second = (each[1:] for each in seconds.values())
    ratios = [a / b for a, b in zip(first, second, strict=True)]
    return [ratio_with_spread(ratios), rounded(1000 * median(first)), rounded(1000 * median(second))]


def mean_s(store: RingholdStore, cases: Sequence[Case]) -> float:
    return sum(seconds_of(store, each) for each in cases) / len(cases)


def node_cpu_s(store: RingholdStore, cases: Sequence[Case]) -> float:
    before_s = store.cluster.cpu_s()
    mean_s(store, cases)
    return (store.cluster.cpu_s() - before_s) / len(cases)


def named_index_s(store: RingholdStore, lookups: Sequence[tuple[str, Case]]) -> float:
    """The mean time of a `find` in the index of each field."""
    seconds = 0.0
    for field, case in lookups:
        wanted, began = case.query.filter, time.perf_counter()
        found = [each.record.value for each in store.tickets.find(index_name([field]), wanted[field], filter=wanted)]
        seconds += time.perf_counter() - began
        check(case, found)
    return seconds / len(lookups)


def narrow_sides(store: RingholdStore, model: Model, cases: Sequence[Case]) -> tuple[Side, Side]:
    queries, lookups = [], []
    for case in cases:
        wanted = case.query.filter
        entries, field = min((len(model.matching({field: wanted[field]})), field) for field in wanted)
        if entries <= NARROW_RECORDS_MAX:
            queries.append(case)
            lookups.append((field, model.case(Query(wanted))))
    step = max(1, len(queries) // NARROW_QUERIES)
    return partial(mean_s, store, queries[::step]), partial(named_index_s, store, lookups[::step])


def ratio_table(start: Callable[..., RingholdStore], size: int, baseline: Path, rounds: int = ROUNDS) -> str:
    """`start` makes a store from an ExitStack and the `source` of its nodes. Raises BenchmarkFailed."""
    tickets = generate_tickets(size)
    model, families = Model(tickets), generate_queries(tickets)
    equalities = [model.case(each) for family in EQUALITY_FAMILIES for each in families[family]]
    # As many tickets have at least this total as are closed.
    total = sorted(each["total"] for each in tickets)[-len(model.matching(CLOSED))]
    pairs = {
        "Top 20 under a wide filter / newest 20": (
            Query(CLOSED, "find", "total", PAGE),
            Query(CLOSED, "find", "created", PAGE),
        ),
        "`$max` of all / their count": (Query({}, "max", "total"), Query({}, "count")),
        "`$min` after an equality / its count": (Query(CLOSED, "min", "created"), Query(CLOSED, "count")),
        "Count of a range / of as many equal values": (
            Query({"total": {"$gte": total}}, "count"),
            Query(CLOSED, "count"),
        ),
    }
    with ExitStack() as stack:
        store = start(stack)
        store.load(tickets, ["tickets"])
        too_dear = sum(outcome_of(store, each).is_too_dear for each in equalities)
        rows = [["Queries with equalities that are too dear", f"{too_dear} of {len(equalities)}", "", ""]]
        narrow = compared(*narrow_sides(store, model, equalities), rounds)
        rows.append(["Narrow queries / `find` in the best index", *narrow])
        for title, queries in pairs.items():
            repeats = 10 if queries[0].limit else 1  # a single page is too short to time
            sides = (partial(mean_s, store, [model.case(each)] * repeats) for each in queries)
            rows.append([title, *compared(*sides, rounds)])

        earlier = start(stack, source=baseline)
        earlier.load(tickets, ["tickets"])
        cases = map(model.case, families["Narrowest index first by name"])
        planned_well = [each for each in cases if not outcome_of(earlier, each).is_too_dear]
        cpu = compared(*(partial(node_cpu_s, each, planned_well * 2) for each in (store, earlier)), 2 * rounds)
        rows.append(["Node CPU where the first plan is the best / baseline", *cpu])
    return table([f"{size:,} records", "Ratio", "First, ms", "Second, ms"], rows)
