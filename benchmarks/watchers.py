"""`python -m benchmarks watchers`: what a watcher of everything costs writers, and what idle watchers cost a node."""

import asyncio
from pathlib import Path

from ringhold import AsyncClient, ClientConfig
from ringhold.api.channels import open_channel
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc

from .cases import CountedCase
from .fairness import repeating
from .figures import Figure, rate
from .plan import Plan, Progress
from .report import Report
from .rounds import Comparison, measure
from .servers import Cluster
from .systems import running_ringhold
from .workloads import RPC_TIMEOUT_S

IN_FLIGHT = 128
IDLE_WATCHERS = 1_000
INTERVALS_S = (1, 30)
SETTLE_S = 3.0


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Compare two clusters, because one that was watched records its changes for an hour. Raises BenchmarkFailed."""
    engine = plan.engines[-1]
    with (
        running_ringhold(folder / "plain", engine, None) as plain,
        running_ringhold(folder / "watched", engine, None) as watched,
        open_channel(watched.cluster.addresses[0]) as channel,
    ):
        stub, request = kv_pb2_grpc.KVStub(channel), kv_pb2.GetChangesRequest(prefix=b"")

        def read_changes() -> None:
            request.token = stub.GetChanges(request, timeout=RPC_TIMEOUT_S).token

        clusters = {"no watcher": plain, "watched": watched}
        cases = [CountedCase(name, each.workloads.sets(IN_FLIGHT), each.cluster) for name, each in clusters.items()]
        with repeating(read_changes, 1):
            (row,) = measure(
                [Comparison("watched", f"Set, {IN_FLIGHT} in flight, {engine}", cases)], plan.pace, progress
            )
    report.rows.append(row)
    lost = 100 * (1 - row.ratio("watched", "no watcher", rate))
    report.figures.append(Figure("watched", "Sets lost to a watcher of everything", lost, "%", 15))
    for interval_s in INTERVALS_S:
        with running_ringhold(folder / f"idle-{interval_s}", engine, None) as idle:
            report.figures += asyncio.run(idle_figures(idle.cluster, interval_s, plan.idle_s))


async def idle_figures(cluster: Cluster, interval_s: float, seconds: float) -> list[Figure]:
    """What all nodes use in addition while each watcher waits for a key of its own."""

    async def usage() -> tuple[float, float]:
        await asyncio.sleep(SETTLE_S)
        before_s = cluster.cpu_s()
        await asyncio.sleep(seconds)
        return 100 * (cluster.cpu_s() - before_s) / seconds, cluster.resident_bytes() / 1e6

    async with AsyncClient(cluster.addresses, config=ClientConfig(watch_interval_s=interval_s)) as client:
        cpu_before, memory_before = await usage()
        watches = [await client.watch(f"idle/{number}") for number in range(IDLE_WATCHERS)]
        async with asyncio.TaskGroup() as readers:
            for watch in watches:
                readers.create_task(watch.poll(seconds + 2 * SETTLE_S))
            cpu, memory = await usage()
    title = f"{IDLE_WATCHERS:,} idle watchers, progress every {interval_s} s"
    return [
        Figure(f"idle_cpu_{interval_s}", f"{title}: CPU", cpu - cpu_before, "% of a core", 1),
        Figure(f"idle_memory_{interval_s}", f"{title}: memory", memory - memory_before, "MB", 3),
    ]
