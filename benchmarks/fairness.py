"""`python -m benchmarks fairness`: the latency of one caller's Gets while another caller repeats expensive requests."""

import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeAlias

from ringhold.api._internal.wire.channels import open_channel
from ringhold.api.limits import Limits

from .bodies import batch_request, indexed_batch, key_of, page_request
from .figures import Figure, Run, p99, percentiles
from .load import send_at_rate
from .plan import Plan, Progress
from .report import Report
from .rounds import Comparison, measure
from .servers import WITHOUT_PROXIES
from .systems import RingholdCluster, running_ringhold
from .workloads import RPC_TIMEOUT_S

AT_REST = "at rest"
GETS_PER_S = 400
GET_STREAMS = 6
RECORDS = 20_000
IN_FLIGHT = (1, 16)
OF_REST_MAX = 5.0

Work: TypeAlias = Callable[[], object]
"""Makes one expensive request."""


class DisturbedGets:
    """Gets to all nodes at a steady, low rate, while `in_flight` threads repeat the work."""

    def __init__(self, system: str, ringhold: RingholdCluster, work: Work, in_flight: int) -> None:
        self.system = system
        self._cluster = ringhold.cluster
        self._gets = ringhold.workloads.gets(GET_STREAMS)
        self._work = work
        self._in_flight = in_flight

    def run(self, number: int, seconds: float) -> Run:
        """Raises InvalidRun."""
        streams, cpu_before_s = self._gets.streams(number), self._cluster.cpu_s()
        with repeating(self._work, self._in_flight):
            sent = send_at_rate(streams, GETS_PER_S, seconds)
        return Run(sent.requests, sent.seconds, self._cluster.cpu_s() - cpu_before_s, percentiles(sent.latencies_us))


@contextmanager
def repeating(work: Work, threads: int) -> Iterator[None]:
    """Repeat the work in each thread during the block. Raises its errors."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.is_set():
            work()

    with ThreadPoolExecutor(max(1, threads)) as pool:
        running = [pool.submit(repeat) for _ in range(threads)]
        try:
            yield
        finally:
            ended.set()
    for each in running:
        each.result()


def expensive_work(channel: Any, http: str) -> Mapping[str, Work]:
    """Requests at their limits, all to one node. Answers are not parsed, which would take CPU time from the nodes."""
    limits = Limits()
    query = page_request(limits.page_items_max)
    query.with_records = True
    page = query.SerializeToString()
    batch = batch_request([key_of(2 * RECORDS + at) for at in range(limits.batch_operations_max)]).SerializeToString()

    def read_metrics() -> None:
        with WITHOUT_PROXIES.open(f"http://{http}/metrics", timeout=RPC_TIMEOUT_S) as answer:
            answer.read()

    return {
        "pages": lambda: channel.unary_unary("/ringhold.v1.KV/GetByIndex")(page, timeout=RPC_TIMEOUT_S),
        "batches": lambda: channel.unary_unary("/ringhold.v1.KV/Batch")(batch, timeout=RPC_TIMEOUT_S),
        "metrics": read_metrics,
        "scrubs": lambda: list(channel.unary_stream("/ringhold.v1.Cluster/Scrub")(b"", timeout=RPC_TIMEOUT_S)),
    }


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Measure the last engine of the plan. Raises BenchmarkFailed, InvalidRun."""
    engine = plan.engines[-1]
    with running_ringhold(folder, engine, None) as ringhold, open_channel(ringhold.cluster.addresses[0]) as channel:
        ringhold.gateway.import_records(RECORDS, indexed_batch, first=RECORDS)
        disturbed = [
            DisturbedGets(f"{name}, {in_flight} in flight", ringhold, work, in_flight)
            for name, work in expensive_work(channel, ringhold.cluster.http[0]).items()
            for in_flight in ((1,) if name == "scrubs" else IN_FLIGHT)  # a node runs one scrub at a time
        ]
        cases = [DisturbedGets(AT_REST, ringhold, lambda: None, 0), *disturbed]
        title = f"{GETS_PER_S} Gets per second next to another caller, {engine}"
        (row,) = measure([Comparison("fairness", title, cases)], plan.pace, progress)
    report.rows.append(row)
    for case in disturbed:
        value = row.ratio(case.system, AT_REST, p99)
        title = f"p99 of Gets next to {case.system}, {engine}"
        report.figures.append(Figure(case.system, title, value, "times that at rest", OF_REST_MAX))
