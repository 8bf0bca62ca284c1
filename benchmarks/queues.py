"""`python -m benchmarks.queues`: how fast eight workers drain a queue with `patch_first`, as a multiple of one worker.

Three nodes run on this machine. Each worker is a task with a client of its own, and does nothing with its jobs, so all
want the same one. The jobs stay in the index, behind the position of the open ones. See docs/internals/benchmarks.md.
"""

import argparse
import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import count
from statistics import median
from time import perf_counter
from typing import Any, ClassVar

from ringhold import AsyncClient, Index, Set
from ringhold.testing import LocalCluster

WORKERS = 8
PREFIX = "job/"
OPEN = {"state": "open"}
POLLS = 50


@dataclass
class Job:
    __indexes__: ClassVar = (Index("jobs_by_state", "state", "number"),)

    number: int
    state: str = "open"


class Queue:
    def __init__(self, clients: Sequence[AsyncClient], jobs: int) -> None:
        self._clients = clients
        self._jobs = jobs
        self._numbers = count()

    async def rate(self, kind: str, workers: int) -> float:
        """Jobs per second. Each must be taken once, and no worker may stop while one is open."""
        added = {str(number): Job(number) for number, _ in zip(self._numbers, range(self._jobs), strict=False)}
        await self._clients[0].collection(Job, prefix=PREFIX).batch([Set(key, job) for key, job in added.items()])
        began = perf_counter()
        taken = await asyncio.gather(*(self._work(source_of(each, kind)) for each in self._clients[:workers]))
        took_s = perf_counter() - began
        if sorted(key.decode() for keys in taken for key in keys) != sorted(added):
            raise RuntimeError(f"{workers} workers have not taken each job once")
        return self._jobs / took_s

    async def _work(self, source: Any) -> list[bytes]:
        keys = []
        while job := await source.query(OPEN, order_by="number").patch_first({"state": "taken"}):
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


async def measure(cluster: LocalCluster, jobs: int, rounds: int) -> None:
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(cluster.async_client(timeout=60)) for _ in range(WORKERS)]
        await clients[0].collection(Job, prefix=PREFIX).ensure_indexes()
        queue = Queue(clients, jobs)
        print(f"a poll of the new queue: {await queue.poll_ms():.1f} ms")
        for kind in ("view", "collection"):
            await queue.rate(kind, WORKERS)
            pairs = []
            for number in range(rounds):
                turns = (WORKERS, 1) if number % 2 else (1, WORKERS)
                pairs.append({workers: await queue.rate(kind, workers) for workers in turns})
            ratios = sorted(each[WORKERS] / each[1] for each in pairs)
            one, several = (median(each[workers] for each in pairs) for workers in (1, WORKERS))
            spread = f"{median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
            print(f"{kind}: {one:.0f} jobs/s with 1 worker, {several:.0f} with {WORKERS}, ratio {spread}")
        print(f"a poll of the drained queue: {await queue.poll_ms():.1f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=150, help="in each run")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--partitions", type=int, default=32)
    given = parser.parse_args()
    with LocalCluster(3, settings={"partitions": given.partitions}) as cluster:
        asyncio.run(measure(cluster, given.jobs, given.rounds))


if __name__ == "__main__":
    main()
