"""`python -m benchmarks shortcuts`: what the two optional fast paths gain over the plain paths beside them.

Each is a second implementation that must be maintained, so it has to save CPU time. The servers are not suspended
between runs, because only the CPU time of the measured processes counts.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from pathlib import Path

from ..cases import CountedCase
from ..figures import Figure, Run
from ..plan import Plan, Progress
from ..report import Report
from ..rounds import Comparison, measure
from ..servers import Cluster
from ..workloads import Gateway, Workloads
from .comparison import CLIENT_ROWS, H2LOAD_ROWS, IN_FLIGHT, total_cpu
from .contestants import Contestant, start_ringhold
from .program import LOADERS, Task

ENGINE = "sqlite"
RECORDS = 20_000
WITH = "with"
WITHOUT = "without"
GAIN_MIN = 1.3
MERGED_ROWS = {
    "page": CLIENT_ROWS["page"],
    "count": CLIENT_ROWS["count"],
    "count_16": ("The same count, 16 callers", "count", 16),
}


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    with ExitStack() as stack:
        report.rows += measure(list(page_rows(folder, plan.stored or RECORDS, stack)), plan.pace, progress)
    with ExitStack() as stack:
        report.rows += measure(list(server_rows(folder, stack)), plan.pace, progress)
    for row in report.rows:
        gain = row.ratio(WITHOUT, WITH, total_cpu)
        report.figures.append(Figure(row.name, row.title, gain, "times the CPU without it", GAIN_MIN, is_at_least=True))


@dataclass(frozen=True, slots=True)
class PageCase:
    """A workload of a client that merges pages itself, or leaves that to a gateway."""

    system: str
    contestant: Contestant
    task: Task

    def run(self, number: int, seconds: float) -> Run:
        self.contestant.access = replace(self.contestant.access, ask_leaders=self.system == WITH)
        return self.contestant.run(replace(self.task, seconds=seconds))


def page_rows(folder: Path, stored: int, stack: ExitStack) -> Iterator[Comparison]:
    """Both clients ask the same cluster."""
    contestant = start_ringhold("pages", folder / "pages", stack, ENGINE)
    stack.enter_context(contestant.turn())
    with contestant.driver() as driver:
        driver.create_indexes()
    contestant.run(Task("load", LOADERS, stored, end=stored))
    contestant.reopen()
    for name, (title, workload, callers) in MERGED_ROWS.items():
        cases = [PageCase(system, contestant, Task(workload, callers, stored)) for system in (WITH, WITHOUT)]
        yield Comparison(name, f"Merging in the client: {title}", cases)


def server_rows(folder: Path, stack: ExitStack) -> Iterator[Comparison]:
    """One cluster for each gRPC server."""
    cases: dict[str, list[CountedCase]] = {name: [] for name in H2LOAD_ROWS}
    for system, server in ((WITH, "nghttp2"), (WITHOUT, "aio")):
        cluster = stack.enter_context(Cluster(folder / server, ENGINE, options=("--grpc-server", server)))
        cluster.wait_until_ready()
        gateway = stack.enter_context(closing(Gateway(cluster.addresses[0])))
        gateway.wait_until_settled()
        workloads = Workloads(gateway, keys_per_node=1)  # each key needs an h2load, whose start would dilute the run
        for name, (_, workload_of, _) in H2LOAD_ROWS.items():
            cases[name].append(CountedCase(system, workload_of(workloads, IN_FLIGHT), cluster))
    for name, (title, _, _) in H2LOAD_ROWS.items():
        yield Comparison(name, f"nghttp2 server: {title}", cases[name])
