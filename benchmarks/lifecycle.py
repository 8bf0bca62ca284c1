"""`python -m benchmarks lifecycle`: the start time of a cluster, and the CPU time and memory of idle nodes."""

import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from ringhold.testing import LocalCluster

from .errors import BenchmarkFailed
from .figures import Figure
from .plan import Plan, Progress
from .report import MEGABYTE, Report
from .servers import Cluster

ROWS = ("start", "local_start", "idle")
SETTLE_S = 3.0


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed."""
    if unknown := plan.rows - {*ROWS}:
        raise BenchmarkFailed(f"no such row: {', '.join(sorted(unknown))}; the rows are {', '.join(ROWS)}")
    for engine in plan.engines:
        if plan.includes("start"):
            progress(f"start to ready, {engine}")
            report.figures.append(start_to_ready(folder, engine, plan.starts))
        if plan.includes("local_start"):
            progress(f"start of a LocalCluster, {engine}")
            report.figures.append(local_cluster_start(folder, engine, plan.starts))
        if plan.includes("idle"):
            progress(f"idle for {plan.idle_s:.0f} s, {engine}")
            with Cluster(folder / f"idle-{engine}", engine) as cluster:
                cluster.wait_until_ready()
                report.figures += idle(cluster, engine, plan.idle_s)


def start_to_ready(folder: Path, engine: str, times: int) -> Figure:
    """Median time from the start of the three processes until all report ready, each time with a new cluster."""
    measured = []
    for number in range(times):
        with Cluster(folder / f"start-{engine}-{number}", engine) as cluster:
            began = time.perf_counter()
            cluster.wait_until_ready()
            measured.append(time.perf_counter() - began)
    title = f"Start to ready, three nodes, median of {times}, {engine}"
    return Figure(f"start_{engine}", title, median(measured), "s", 3.0)


def local_cluster_start(folder: Path, engine: str, times: int) -> Figure:
    """Median time from the start of a `LocalCluster` with one node until it has acknowledged a write."""
    measured = []
    for _ in range(times):
        began = time.perf_counter()
        with LocalCluster(settings={"engine": engine}, parent_dir=folder) as cluster, cluster.client() as client:
            client.set("key", "value")
            measured.append(time.perf_counter() - began)
    title = f"Start to first write, LocalCluster of one node, median of {times}, {engine}"
    return Figure(f"local_start_{engine}", title, median(measured), "s", 1.5)


def idle(cluster: Cluster, engine: str, seconds: float) -> Iterator[Figure]:
    """CPU share and memory of the node that uses most of it. Blocks for slightly more than `seconds`."""
    time.sleep(SETTLE_S)
    before_s = [server.cpu_s() for server in cluster.servers]
    began = time.perf_counter()
    time.sleep(seconds)
    spent_s = time.perf_counter() - began
    shares = [(server.cpu_s() - cpu_s) / spent_s for server, cpu_s in zip(cluster.servers, before_s, strict=True)]
    resident = max(server.resident_bytes() for server in cluster.servers)
    title = f"CPU of an idle node over {seconds:.0f} s, {engine}"
    yield Figure(f"idle_cpu_{engine}", title, 100 * max(shares), "% of a core", 2.0)
    yield Figure(f"idle_memory_{engine}", f"Memory of an idle node (RSS), {engine}", resident / MEGABYTE, "MB", 85.0)
