"""`python -m benchmarks.queues`: how fast many workers drain a queue with `patch_first`, as a multiple of one worker.

Three nodes run on this machine. Each worker is a task with a client of its own, and does nothing with its jobs, so all
want the same one. The jobs stay in the index, behind the position of the open ones. See docs/internals/benchmarks.md.

With `--backlog`, it instead compares claims and empty polls on a small and a large queue, each on its own node.
With `--round-trip-ms`, the nodes are that far from each other and from the workers. That needs root.
"""

import argparse
import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter
from typing import Any, ClassVar

from ringhold import AsyncClient, Client, Collection, Index, Set
from ringhold.testing import LocalCluster

from .slow_hosts.cluster import slow_cluster

LONE_JOBS_MAX = 30
PREFIX = "job/"
OPEN = {"state": "open"}
POLLS = 50
PRIORITIES = 5
BY_PRIORITY = ("-priority", "due")
WAITING = (2_000, 200_000)
SCHEDULED = (0, 20_000)


@dataclass
class Job:
    __indexes__: ClassVar = (Index("jobs_by_state", "state", "number"),)

    number: int
    state: str = "open"


class Queue:
    def __init__(self, clients: Sequence[AsyncClient], jobs: int, *, skip_locked: bool) -> None:
        self._skip_locked = skip_locked
        self._clients = clients
        self._jobs = jobs
        self._numbers = count()

    async def rate(self, kind: str, workers: int) -> float:
        """Jobs per second. Each must be taken once, and no worker may stop while one is open."""
        jobs = self._jobs if workers > 1 else min(self._jobs, LONE_JOBS_MAX)
        added = {str(number): Job(number) for number, _ in zip(self._numbers, range(jobs), strict=False)}
        await self._clients[0].collection(Job, prefix=PREFIX).batch([Set(key, job) for key, job in added.items()])
        began = perf_counter()
        taken = await asyncio.gather(*(self._work(source_of(each, kind)) for each in self._clients[:workers]))
        took_s = perf_counter() - began
        if sorted(key.decode() for keys in taken for key in keys) != sorted(added):
            raise RuntimeError(f"{workers} workers have not taken each job once")
        return jobs / took_s

    async def _work(self, source: Any) -> list[bytes]:
        keys = []
        waiting = source.query(OPEN, order_by="number")
        while job := await waiting.patch_first({"state": "taken"}, skip_locked=self._skip_locked):
            keys.append(job.key)
        return keys

    async def poll_ms(self) -> float:
        """Of the empty queue, where each job so far has left a tombstone in the index."""
        times = []
        for _ in range(POLLS):
            began = perf_counter()
            await self._work(source_of(self._clients[0], "view"))
            times.append(perf_counter() - began)
        return 1000 * median(times)


def source_of(client: AsyncClient, kind: str) -> Any:
    return (
        client.collection(Job, prefix=PREFIX) if kind == "collection" else client.namespace(PREFIX).with_codec("json")
    )


async def measure(endpoints: Sequence[str], given: argparse.Namespace) -> None:
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(AsyncClient(endpoints)) for _ in range(given.workers)]
        await clients[0].collection(Job, prefix=PREFIX).ensure_indexes()
        queue = Queue(clients, given.jobs, skip_locked=given.skip_locked)
        print(f"a poll of the new queue: {await queue.poll_ms():.1f} ms")
        for kind in ("view", "collection"):
            await queue.rate(kind, given.workers)
            pairs = []
            for number in range(given.rounds):
                turns = (given.workers, 1) if number % 2 else (1, given.workers)
                pairs.append({workers: await queue.rate(kind, workers) for workers in turns})
            ratios = sorted(each[given.workers] / each[1] for each in pairs)
            one, several = (median(each[workers] for each in pairs) for workers in (1, given.workers))
            spread = f"{median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
            print(f"{kind}: {one:.0f} jobs/s with 1 worker, {several:.0f} with {given.workers}, ratio {spread}")
        print(f"a poll of the drained queue: {await queue.poll_ms():.1f} ms")


@dataclass
class Letter:
    __indexes__: ClassVar = (Index("by_due", "due"),)

    due: datetime
    priority: int
    state: str = "open"


class UrgentLetter(Letter):
    __indexes__: ClassVar = (Index("next", "state", *BY_PRIORITY),)


def filled(client: Client, model: type[Letter], prefix: str, jobs: int, first_due: datetime) -> Collection[Any, Any]:
    queue = client.collection(model, prefix=prefix, index_prefix=prefix)
    queue.ensure_indexes()
    for start in range(0, jobs, 1_000):
        numbers = range(start, min(jobs, start + 1_000))
        queue.batch([Set(str(it), model(first_due + timedelta(seconds=it), it % PRIORITIES)) for it in numbers])
    if client.count(prefix=prefix) != jobs:
        raise RuntimeError(f"not all {jobs} jobs were stored")
    return queue


def compare(
    title: str, queues: Sequence[Collection[Any, Any]], wanted: Mapping[str, Any], order: Sequence[str], *, finds: bool
) -> None:
    """Prints the median times of `patch_first` on the small and the large queue, which take turns."""
    times: list[list[float]] = [[], []]
    for _ in range(2 * POLLS):
        for queue, own in zip(queues, times, strict=True):
            began = perf_counter()
            ready = queue.query({**wanted, "due": {"$lte": datetime.now(UTC)}}, order_by=order)
            job = ready.patch_first({"state": "taken"})
            own.append(1000 * (perf_counter() - began))
            if (job and job.value.priority) != (PRIORITIES - 1 if finds else None):
                raise RuntimeError(f"{title} has returned {job}")
    small, large = map(median, times)
    print(f"{title}: {small:.1f} ms and {large:.1f} ms, ratio {large / small:.2f}", flush=True)


def measure_backlog(settings: Mapping[str, Any]) -> None:
    with ExitStack() as stack:
        clusters = [stack.enter_context(LocalCluster(settings=settings)) for _ in WAITING]
        clients = [stack.enter_context(each.client(timeout=60)) for each in clusters]

        def queues(model: type[Letter], prefix: str, sizes: Sequence[int], days: int) -> list[Collection[Any, Any]]:
            due = datetime.now(UTC) + timedelta(days=days)
            return [filled(client, model, prefix, size, due) for client, size in zip(clients, sizes, strict=True)]

        title = f"an empty poll of {SCHEDULED} scheduled jobs"
        compare(title, queues(Letter, "plain/", SCHEDULED, days=1), {}, ["due"], finds=False)
        scheduled = queues(UrgentLetter, "scheduled/", SCHEDULED, days=1)
        compare(f"{title} with priorities", scheduled, OPEN, BY_PRIORITY, finds=False)
        waiting = queues(UrgentLetter, "waiting/", WAITING, days=-10)
        compare(f"a claim among {WAITING} waiting jobs", waiting, OPEN, BY_PRIORITY, finds=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=150, help="in each run")
    parser.add_argument("--workers", type=int, default=8)
    parser.add_argument("--skip-locked", action="store_true")
    parser.add_argument("--round-trip-ms", type=float, default=0)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--partitions", type=int, default=32)
    parser.add_argument("--engine", choices=("sqlite", "rocksdb"), default="sqlite")
    parser.add_argument("--backlog", action="store_true", help="compare a small and a large queue")
    given = parser.parse_args()
    settings = {"partitions": given.partitions, "engine": given.engine}
    if given.backlog:
        measure_backlog(settings)
        return
    if given.round_trip_ms:
        options = ["--partitions", str(given.partitions)]
        with (
            TemporaryDirectory() as folder,
            slow_cluster(Path(folder), given.engine, round_trip_s=given.round_trip_ms / 1000, options=options) as slow,
        ):
            asyncio.run(measure(slow.addresses, given))
        return
    with LocalCluster(3, settings=settings) as cluster:
        asyncio.run(measure(cluster.endpoints, given))


if __name__ == "__main__":
    main()
