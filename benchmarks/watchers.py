"""`python -m benchmarks watchers`: what a watcher of everything costs writers, and what idle watchers cost a node."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, TypeAlias

from ringhold import AsyncClient
from ringhold.api._internal.wire.channels import open_async_channel, open_channel
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc

from .cases import CountedCase
from .fairness import repeating
from .figures import Figure, rate
from .plan import Plan, Progress
from .report import Report
from .rounds import Comparison, measure
from .servers import Cluster
from .systems import running_ringhold

IN_FLIGHT = 128
IDLE_WATCHERS = 1_000
CLIENTS = 4
STREAMS_PER_CONNECTION = 200
SETTLE_S = 3.0

Watching: TypeAlias = Callable[[Cluster, AsyncExitStack], Awaitable[list[Any]]]
"""Begins idle watches, and returns their iterators. The stack closes their connections."""


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Compare two clusters, because one that was watched records its changes for an hour. Raises BenchmarkFailed."""
    engine = plan.engines[-1]
    with (
        running_ringhold(folder / "plain", engine, None) as plain,
        running_ringhold(folder / "watched", engine, None) as watched,
        open_channel(watched.cluster.addresses[0]) as channel,
    ):
        stream = kv_pb2_grpc.KVStub(channel).Watch(iter([kv_pb2.WatchRequest(prefix=b"")]))
        clusters = {"no watcher": plain, "watched": watched}
        cases = [CountedCase(name, each.workloads.sets(IN_FLIGHT), each.cluster) for name, each in clusters.items()]
        with repeating(stream.next, 1):
            (row,) = measure(
                [Comparison("watched", f"Set, {IN_FLIGHT} in flight, {engine}", cases)], plan.pace, progress
            )
    report.rows.append(row)
    lost = 100 * (1 - row.ratio("watched", "no watcher", rate))
    report.figures.append(Figure("watched", "Sets lost to a watcher of everything", lost, "%", 15))
    for watching, title in IDLE_CASES.items():
        progress(title)
        with running_ringhold(folder / watching.__name__, engine, None) as idle:
            cpu, memory = asyncio.run(idle_usage(idle.cluster, watching, plan.idle_s))
        report.figures += [
            Figure(f"{watching.__name__}_cpu", f"{title}: CPU", cpu, "% of a core", 1),
            Figure(f"{watching.__name__}_memory", f"{title}: memory", memory, "MB", 3),
        ]


async def shared_streams(cluster: Cluster, stack: AsyncExitStack) -> list[Any]:
    clients = [await stack.enter_async_context(AsyncClient(cluster.addresses)) for _ in range(CLIENTS)]
    return [await clients[number % CLIENTS].watch(f"idle/{number}") for number in range(IDLE_WATCHERS)]


async def separate_streams(cluster: Cluster, stack: AsyncExitStack) -> list[Any]:
    streams: list[Any] = []
    for first in range(0, IDLE_WATCHERS, STREAMS_PER_CONNECTION):
        address = cluster.addresses[first // STREAMS_PER_CONNECTION % len(cluster.addresses)]
        channel = await stack.enter_async_context(open_async_channel(address, [("grpc.use_local_subchannel_pool", 1)]))
        for number in range(first, first + STREAMS_PER_CONNECTION):
            streams.append(kv_pb2_grpc.KVStub(channel).Watch(iter([kv_pb2.WatchRequest(key=b"idle/%d" % number)])))
            await streams[-1].initial_metadata()
    return streams


IDLE_CASES: dict[Watching, str] = {
    shared_streams: f"{IDLE_WATCHERS:,} idle watches of {CLIENTS} clients",
    separate_streams: f"{IDLE_WATCHERS:,} idle watches, each on its own stream",
}


async def idle_usage(cluster: Cluster, watching: Watching, seconds: float) -> tuple[float, float]:
    """The CPU (% of a core) and memory (MB) that all nodes use in addition while each watch waits for its own key."""

    async def usage() -> tuple[float, float]:
        await asyncio.sleep(SETTLE_S)
        before_s = cluster.cpu_s()
        await asyncio.sleep(seconds)
        return 100 * (cluster.cpu_s() - before_s) / seconds, cluster.resident_bytes() / 1e6

    async def read(watch: Any) -> None:
        async for _ in watch:
            pass

    cpu_before, memory_before = await usage()
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        readers = [tasks.create_task(read(each)) for each in await watching(cluster, stack)]
        cpu, memory = await usage()
        for reader in readers:
            reader.cancel()
    return cpu - cpu_before, memory - memory_before
