"""`python -m benchmarks scaling`: what more nodes gain, and what more partitions cost.

All nodes share this machine, so a cluster's rate says nothing. Its *capacity* is one divided by the CPU time that its
busiest node spends on an operation: the rate that it would have with a core for each node.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from ringhold.node.config import PARTITIONS_DEFAULT

from ..figures import Figure, Row, capacity
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison
from ..servers import Cluster
from . import lookups, transactions
from .comparison import load
from .contestants import ClientCase, Contestant, measure_in_turns
from .program import Task

ENGINE = "rocksdb"
RECORDS = 30_000
CLUSTERS = {
    "3 nodes": (3, PARTITIONS_DEFAULT),
    "6 nodes": (6, PARTITIONS_DEFAULT),
    "9 nodes": (9, PARTITIONS_DEFAULT),
    "3 nodes with 128 partitions": (3, 128),
}
"""The numbers of nodes and partitions."""
COMPARED = ("9 nodes", "3 nodes with 128 partitions")
SETTERS_PER_NODE = 64
TITLES = {
    "get": "Get, 64 callers",
    "set": f"Set, {SETTERS_PER_NODE} callers for each node",
    **{name: f"{title}, {lookups.CALLERS} callers" for name, title in lookups.QUERIES.items()},
    "equality_64": f"{lookups.QUERIES['equality']}, 64 callers",
    "transfer": f"Transfer, {transactions.CALLERS} callers",
}
GAINS_MIN = {"set": 2.2, "unique": 2.2, "shard_key": 2.2, "equality_64": 1.6}
"""Of nine nodes over three, in the rows that must scale."""
IDLE = "idle"
IDLE_PERCENT_MAX = 1.5


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    plan.check_rows(tuple(TITLES))
    stored = plan.stored or RECORDS
    with ExitStack() as stack:
        contestants = []
        for name in CLUSTERS:
            progress(f"starting {name}")
            contestants.append(each := start(name, folder / name.replace(" ", "-"), stack))
            with each.turn():
                percent = idle_percent(each, plan.idle_s)
            report.figures.append(Figure(IDLE, f"Idle, {name}", percent, "% of a core", IDLE_PERCENT_MAX))
        report.rows.append(load(contestants, stored, plan.pace.rounds, progress))
        for each in contestants:
            progress(f"preparing {each.name}")
            with each.turn():
                lookups.load_tickets(each, min(stored, lookups.TICKETS))
                transactions.open_accounts(each)
                each.reopen()
        rows = [
            Comparison(name, title, [ClientCase(each.name, each, tasks_of(each, stored)[name]) for each in contestants])
            for name, title in TITLES.items()
            if plan.includes(name)
        ]
        report.rows += measure_in_turns(contestants, rows, plan.pace, progress)
    report.figures += figures_of(report.rows)


def start(name: str, folder: Path, stack: ExitStack) -> Contestant:
    nodes, partitions = CLUSTERS[name]
    cluster = stack.enter_context(Cluster(folder, ENGINE, nodes=nodes, options=("--partitions", str(partitions))))
    return Contestant(name, "ringhold", cluster, stack)


def idle_percent(contestant: Contestant, seconds: float) -> float:
    """The share of a core that a node uses on average. Needs a turn."""
    time.sleep(seconds / 2)  # for the work that follows a start
    before_s = contestant.servers.cpu_s()
    time.sleep(seconds)
    return 100 * (contestant.servers.cpu_s() - before_s) / seconds / len(contestant.servers.servers)


def tasks_of(contestant: Contestant, stored: int) -> Mapping[str, Task]:
    return {
        "get": Task("get", 64, stored),
        "set": Task("set", SETTERS_PER_NODE * len(contestant.servers.servers), stored),
        **{name: Task(name, lookups.CALLERS, min(stored, lookups.TICKETS)) for name in lookups.QUERIES},
        "equality_64": Task("equality", 64, min(stored, lookups.TICKETS)),
        "transfer": Task("transfer", transactions.CALLERS, transactions.ACCOUNTS),
    }


def figures_of(rows: Sequence[Row]) -> Iterator[Figure]:
    for row in rows:
        if least := GAINS_MIN.get(row.name):
            gain = row.ratio("9 nodes", "3 nodes", capacity)
            yield Figure(row.name, f"{row.title}, 9 nodes", gain, "of the capacity of 3", least, is_at_least=True)
