"""`python -m benchmarks maintenance`: the servers' CPU time per record and replica, for jobs that touch all records.

Each round of the load adds a part of the records. The stores are then reopened, and each further round scrubs them,
builds a fourth index and drops it. A job lasts until the servers are idle, so its flushes and compactions count.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from ..copies.records import FIELDS
from ..errors import BenchmarkFailed
from ..figures import Row, Run, cpu, percentiles
from ..plan import Plan, Progress
from ..report import Report, baseline_of
from ..rounds import in_turns
from ..servers import UNSCRUBBED
from ..systems import PEERS
from .comparison import starters
from .contestants import Contestant
from .order_drivers import load_orders

RECORDS = 60_000
PARTITIONS = 4
"""With few partitions, their fixed costs do not hide the cost per record in a small store."""
OTHERS = ("mongodb", "postgresql")
BUILT_FIELDS = ("status", "total")
JOBS = {"load": "Load with three indexes", "scrub": "Scrub", "build": "Index build", "drop": "Index drop"}


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed."""
    plan.check_rows(tuple(JOBS))
    stored, rounds = plan.stored or RECORDS, plan.pace.rounds
    runs: dict[str, dict[str, list[Run]]] = {job: defaultdict(list) for job in JOBS}

    def record(job: str, system: str, run: Run) -> None:
        runs[job][system].append(run)
        progress(f"{job}, {system}: {cpu_us(run):.1f} µs of CPU per record, {run.seconds:.1f} s")

    with ExitStack() as stack:
        contestants = list(start_indexed_stores(plan, folder, stack, progress))
        for number, each in in_turns(contestants, rounds):
            part = range(stored * number // rounds, stored * (number + 1) // rounds)
            with each.turn(), each.orders() as driver:
                record("load", each.name, measure_job(each, partial(load_orders, driver, part), len(part)))
        if plan.rows != {"load"}:
            for each in contestants:
                with each.turn():
                    each.reopen()
            for _, each in in_turns(contestants, rounds):
                with each.turn():
                    for job, run in jobs_after_load(each, plan, stored):
                        record(job, each.name, run)
    report.rows += [Row(job, title, dict(runs[job])) for job, title in JOBS.items() if plan.includes(job)]
    report.facts |= gains_of(report.rows)


def start_indexed_stores(plan: Plan, folder: Path, stack: ExitStack, progress: Progress) -> Iterator[Contestant]:
    """Raises BenchmarkFailed."""
    if unsupported := set(plan.systems) - {"sqlite", "rocksdb", *OTHERS}:
        raise BenchmarkFailed(f"the table maintenance does not measure {', '.join(sorted(unsupported))}")
    environment = UNSCRUBBED | {"RINGHOLD_PARTITIONS": str(PARTITIONS)}
    for name, start in starters(plan.with_default_peers(OTHERS), progress).items():
        progress(f"starting {name}")
        options = {} if name in PEERS else {"environment": environment}
        contestant = start(name, folder / name.replace(", ", "-"), stack, nodes=plan.replicas, **options)
        with contestant.turn(), contestant.orders() as driver:
            for field in FIELDS:
                driver.create_index(field)
        yield contestant


def jobs_after_load(contestant: Contestant, plan: Plan, stored: int) -> Iterator[tuple[str, Run]]:
    """Needs a turn."""
    with contestant.orders() as driver:
        if plan.includes("scrub"):
            run = measure_job(contestant, partial(driver.scrub, stored), stored)
            yield "scrub", replace(run, server_cpu_s=run.busiest_cpu_s)  # only one server scrubs
        if plan.includes("build") or plan.includes("drop"):
            yield "build", measure_job(contestant, partial(driver.create_index, *BUILT_FIELDS), stored)
            yield "drop", measure_job(contestant, partial(driver.drop_index, *BUILT_FIELDS), stored)


def measure_job(contestant: Contestant, job: Callable[[], None], records: int) -> Run:
    """The run has the mean CPU time of the servers. Needs a turn."""
    servers = contestant.servers.servers
    contestant.wait_until_idle()  # timers have become due during the suspension
    before_s = [server.cpu_s() for server in servers]
    began = time.perf_counter()
    job()
    seconds = time.perf_counter() - began
    contestant.wait_until_idle()
    used_s = [server.cpu_s() - before for server, before in zip(servers, before_s, strict=True)]
    return Run(records, seconds, sum(used_s) / len(servers), percentiles([1e6 * seconds]), busiest_cpu_s=max(used_s))


def cpu_us(run: Run) -> float:
    return 1e6 * run.server_cpu_s / run.operations


def gains_of(rows: Sequence[Row]) -> Iterator[tuple[str, str]]:
    for row in rows:
        for system in row.runs:
            if baseline_of(system) in row.runs:
                gain = row.ratio(baseline_of(system), system, cpu)
                yield f"{row.title}, {system}", f"the baseline needs {gain:.2f} times the CPU"
