"""`python -m benchmarks ycsb`: latencies of YCSB's workloads A and B at fixed rates, from many processes.

All systems get the same calls at the same times. A round has too few calls for a p99, so the rounds are pooled.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import cache
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import NamedTuple

from ..figures import Row, Run, percentiles
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import in_turns
from ..systems import ETCD
from .comparison import start_new_stores
from .contestants import Contestant
from .open_loop import PROCESSES, Application, Call, Sample
from .order_drivers import load_orders
from .records import scrambled

RECORDS = 20_000
OTHERS = ("etcd", "mongodb", "postgresql")
INDEXED_FIELDS = ("customer", "total")
"""An update changes only the total."""
ZIPF_EXPONENT = 0.99
UPDATE_SHARES = {"A": 0.5, "B": 0.05}
WARM_UP_READS = 64
WARM_UP_UPDATES = 6
"""Of each process. psycopg prepares a statement after its fifth use."""
REVISIONS = 10**9


class Load(NamedTuple):
    workload: str
    per_s: int


LOADS = {"b_300": Load("B", 300), "a_100": Load("A", 100), "b_1000": Load("B", 1_000), "a_300": Load("A", 300)}
"""The lightest first, so that it does not inherit background work."""


class Round(NamedTuple):
    """`seconds` exceeds the planned duration if the system fell behind."""

    samples: Sequence[Sample]
    seconds: float
    server_cpu_s: float


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed."""
    plan.check_rows(tuple(LOADS))
    stored = plan.stored or RECORDS
    rounds: dict[Load, dict[str, list[Round]]] = {
        load: defaultdict(list) for name, load in LOADS.items() if plan.includes(name)
    }
    with ExitStack() as stack:
        application = Application(stack)
        contestants = start_new_stores(plan.with_default_peers(OTHERS), folder, stack, progress)
        for each in contestants:
            progress(f"loading {each.name}")
            fill(each, stored)
        for number, each in in_turns(contestants, plan.pace.rounds):
            progress(f"round {number + 1} of {plan.pace.rounds}, {each.name}")
            rng = Random(number)
            with each.turn(), application.connected(each.kind, each.access):
                application.run(warm_up_calls(stored, rng))
                each.wait_until_idle()
                for load, by_system in rounds.items():
                    calls = list(schedule(load, stored, plan.pace.run_s, rng))
                    before_s = each.servers.cpu_s()
                    samples = application.run(calls)
                    cpu_s = each.servers.cpu_s() - before_s
                    seconds = max([plan.pace.run_s, *(call.due_s + latency_s for call, latency_s in samples)])
                    by_system[each.name].append(Round(samples, seconds, cpu_s))
    report.rows += [row for load in sorted(rounds) for row in rows_of(load, rounds[load])]


def fill(contestant: Contestant, stored: int) -> None:
    with contestant.turn():
        with contestant.orders() as driver:
            for field in () if contestant.name == ETCD else INDEXED_FIELDS:
                driver.create_index(field)
            load_orders(driver, range(stored))
        contestant.reopen()


@cache
def popularity(stored: int) -> tuple[list[int], list[float]]:
    """The orders by rank, and their cumulative weights. As in YCSB, the popular keys are not adjacent."""
    weights = (rank**-ZIPF_EXPONENT for rank in range(1, stored + 1))
    return sorted(range(stored), key=scrambled), list(accumulate(weights))


def schedule(load: Load, stored: int, seconds: float, rng: Random) -> Iterator[Call]:
    """Poisson arrivals. Each update has a new value, because MongoDB skips a write that changes nothing."""
    numbers, weights = popularity(stored)
    due_s = rng.expovariate(load.per_s)
    while due_s < seconds:
        (number,) = rng.choices(numbers, cum_weights=weights)
        is_update = rng.random() < UPDATE_SHARES[load.workload]
        yield Call(due_s, number, rng.randrange(REVISIONS) if is_update else None)
        due_s += rng.expovariate(load.per_s)


def warm_up_calls(stored: int, rng: Random) -> list[Call]:
    reads = [Call(0.0, rng.randrange(stored)) for _ in range(WARM_UP_READS * PROCESSES)]
    updates = [Call(0.0, rng.randrange(stored), rng.randrange(REVISIONS)) for _ in range(WARM_UP_UPDATES * PROCESSES)]
    return reads + updates


def rows_of(load: Load, rounds_by_system: Mapping[str, Sequence[Round]]) -> Iterator[Row]:
    """A row with the latencies of reads, and one for updates. Both have the rate and the CPU time of all calls."""
    runs: dict[str, dict[str, list[Run]]] = defaultdict(dict)
    for system, rounds in rounds_by_system.items():
        samples = [sample for each in rounds for sample in each.samples]
        seconds = sum(each.seconds for each in rounds)
        cpu_s = sum(each.server_cpu_s for each in rounds)
        latencies_us = defaultdict(list)
        for call, latency_s in samples:
            latencies_us["reads" if call.revision is None else "updates"].append(1e6 * latency_s)
        for operation, measured in latencies_us.items():
            runs[operation][system] = [Run(len(samples), seconds, cpu_s, percentiles(measured))]
    for operation in sorted(runs):
        name = f"{load.workload.lower()}_{load.per_s}_{operation}"
        yield Row(name, f"{load.workload} at {load.per_s:,} per second, {operation}", runs[operation])
