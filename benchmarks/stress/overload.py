"""`python -m benchmarks.stress.overload`: what three nodes on one core do with 3 and 10 times their capacity (P13).

The load is an open loop: requests start on a schedule, whatever became of earlier ones. The cluster has a user, so that
a lapse of the lease on access rules would show as an error. docs/operate/performance.md has the figures.
"""

import argparse
import asyncio
import gc
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import count, product
from math import inf
from pathlib import Path
from typing import NamedTuple

from ringhold.api.client import AsyncClient, Client, Set

from ..harness.bodies import DOCUMENT, DOCUMENT_FILTER, DOCUMENT_PREFIX, key_of
from ..systems.servers import Cluster
from .overload_callers import (
    BATCH_SETS,
    CALLERS,
    INDEXED_FIELD,
    KEYS,
    MANY_CLIENTS,
    NOT_OFFERED,
    OK,
    OVERLOADED,
    WORKLOADS,
    WRITTEN_PREFIX,
    Send,
    batch_of,
)

CAPACITY_CALLERS = 48
CAPACITY_S = 3.0
SETTLE_S = 3.0
"""The beginning of the load, which nodes and clients treat as a burst. It counts only for errors, leaderships and
the worst second."""

PROBE_INTERVAL_S = 0.05
NORMAL_FACTOR, NORMAL_S_MIN = 3, 0.05
"""A request has normal latency if it takes at most this multiple of the median at rest, or at most this time."""
NORMAL_IN_A_ROW = 10
RECOVERY_GIVE_UP_S = 30.0

REST_INTERVAL_S, REST_WAIT_S_MAX = 0.5, 5.0
REST_SHARE_MAX = 0.25
"""Of their core, which the nodes use at rest."""

FACTORS = (3, 10)
GOODPUT_MIN = 0.8
WORST_SECOND_MIN = 0.5
REFUSAL_S_MAX = 0.1
RECOVERY_S_MAX = 2.0


class Sample(NamedTuple):
    started_at: float
    ended_at: float
    reason: str

    @property
    def seconds(self) -> float:
        return self.ended_at - self.started_at


class Shares(NamedTuple):
    """How much of a core the nodes and this process have used."""

    nodes: float
    load: float

    def __str__(self) -> str:
        return f"CPU of nodes {self.nodes:.0%}, of the load {self.load:.0%}"


@dataclass(frozen=True, slots=True)
class Baseline:
    """A workload without overload: successful requests per second in a closed loop, and the highest normal latency."""

    workload: str
    capacity: float
    normal_s: float
    shares: Shares


@dataclass(frozen=True, slots=True)
class OverloadRun:
    """`offered` and `goodput` are multiples of the capacity. `errors` are all but OVERLOADED.

    `goodput_by_cpu` compares the successes for each second of the nodes' CPU time instead. It is close to `goodput`
    unless the nodes were idle, or other programs have used their core. `worst_second` is the lowest goodput in any
    second of the load, from its very beginning.
    """

    offered: float
    goodput: float
    worst_second: float
    goodput_by_cpu: float
    shares: Shares
    refusals_s: Sequence[float]
    slowest_s: float
    errors: Counter[str]
    recovery_s: float
    elections: int
    calls: int

    @property
    def is_on_target(self) -> bool:
        is_quick = quantile(self.refusals_s, 0.99) <= REFUSAL_S_MAX and self.recovery_s <= RECOVERY_S_MAX
        keeps_serving = self.goodput >= GOODPUT_MIN and self.worst_second >= WORST_SECOND_MIN
        return is_quick and keeps_serving and not self.errors and not self.elections

    def __str__(self) -> str:
        p50, p99 = (1000 * quantile(self.refusals_s, share) for share in (0.5, 0.99))
        return (
            f"{self.offered:4.1f} x offered: goodput {self.goodput:4.0%} ({self.goodput_by_cpu:.0%} by CPU time), "
            f"worst second {self.worst_second:.0%}, "
            f"{self.shares}, refused in {p50:3.0f} ms (p99 {p99:4.0f}), slowest call {self.slowest_s:.1f} s, "
            f"{self.elections} leaderships lost, normal after {self.recovery_s:.1f} s, "
            f"other errors: {dict(self.errors) or 0}{'' if self.is_on_target else '  MISSED'}"
        )


class Trial(NamedTuple):
    """One load: a workload, sent by a caller at a multiple of the capacity."""

    workload: str
    caller: str
    factor: float


def quantile(values: Sequence[float], share: float) -> float:
    return sorted(values)[int(share * (len(values) - 1))] if values else 0.0


class Load:
    """Sends the requests of one workload through one caller."""

    def __init__(self, send: Send, workload: str, numbers: Iterator[int], nodes_cpu_s: Callable[[], float]) -> None:
        self._nodes_cpu_s = nodes_cpu_s
        self._send = send
        self._workload = workload
        self._numbers = numbers

    async def one(self) -> Sample:
        started_at = time.monotonic()
        reason = await self._send(self._workload, next(self._numbers))
        return Sample(started_at, time.monotonic(), reason)

    async def shares(self, begin: float, end: float) -> Shares:
        await asyncio.sleep(begin - time.monotonic())
        began_at, nodes_s, load_s = time.monotonic(), self._nodes_cpu_s(), time.process_time()
        await asyncio.sleep(end - began_at)
        seconds = time.monotonic() - began_at
        return Shares((self._nodes_cpu_s() - nodes_s) / seconds, (time.process_time() - load_s) / seconds)

    async def wait_for_rest(self) -> None:
        """The nodes go on working after a load of writes, which would count against the next measurement."""
        until = time.monotonic() + REST_WAIT_S_MAX
        while (now := time.monotonic()) < until:
            if (await self.shares(now, now + REST_INTERVAL_S)).nodes <= REST_SHARE_MAX:
                return

    async def baseline(self) -> Baseline:
        await self.wait_for_rest()
        at_rest = [(await self.one()).seconds for _ in range(NORMAL_IN_A_ROW)]
        samples, begin = [], time.monotonic() + CAPACITY_S / 3

        async def repeat() -> None:
            while time.monotonic() < begin + CAPACITY_S:
                samples.append(await self.one())

        shares = asyncio.create_task(self.shares(begin, begin + CAPACITY_S))
        await asyncio.gather(*(repeat() for _ in range(CAPACITY_CALLERS)))
        normal_s = max(NORMAL_S_MIN, NORMAL_FACTOR * quantile(at_rest, 0.5))
        return Baseline(self._workload, successes_per_s(samples, begin, begin + CAPACITY_S), normal_s, await shares)

    async def start_at_rate(self, rate: float, begin: float, end: float) -> list[asyncio.Task[Sample]]:
        """If this process can't keep up, it offers less: a backlog in it would count as latency of the nodes."""
        started, due_at = [], begin
        while (now := time.monotonic()) < end:
            due_at = max(due_at, now - 0.05)
            while due_at <= now:
                started.append(asyncio.create_task(self.one()))
                due_at += 1 / rate
            await asyncio.sleep(due_at - now)
        return started

    async def recovery_s(self, normal_s: float) -> float:
        """The time from now until the first of `NORMAL_IN_A_ROW` requests that succeed with normal latency."""
        begin, normal = time.monotonic(), []
        while len(normal) < NORMAL_IN_A_ROW:
            sample = await self.one()
            normal = [*normal, sample] if sample.reason == OK and sample.seconds <= normal_s else []
            if sample.ended_at - begin > RECOVERY_GIVE_UP_S:
                return inf
            await asyncio.sleep(PROBE_INTERVAL_S)
        return normal[0].started_at - begin


def successes_per_s(samples: Sequence[Sample], begin: float, end: float) -> float:
    return sum(each.reason == OK and begin <= each.ended_at < end for each in samples) / (end - begin)


async def sum_of_terms(admin: AsyncClient) -> int:
    """Each election raises it."""
    return sum(partition.term for partition in (await admin.admin.topology()).partitions)


async def overload(load: Load, baseline: Baseline, factor: float, seconds: float, admin: AsyncClient) -> OverloadRun:
    terms, begin = await sum_of_terms(admin), time.monotonic()
    settled, end = begin + SETTLE_S, begin + SETTLE_S + seconds
    measuring = asyncio.create_task(load.shares(settled, end))
    started = await load.start_at_rate(factor * baseline.capacity, begin, end)
    recovery_s = await load.recovery_s(baseline.normal_s)
    samples = [each for each in await asyncio.gather(*started) if each.reason != NOT_OFFERED]
    steady = [each for each in samples if each.started_at >= settled]
    goodput = successes_per_s(samples, settled, end) / baseline.capacity
    by_second = [successes_per_s(samples, begin + at, begin + at + 1) for at in range(int(SETTLE_S + seconds))]
    shares = await measuring
    return OverloadRun(
        offered=len(steady) / seconds / baseline.capacity,
        goodput=goodput,
        worst_second=min(by_second) / baseline.capacity,
        goodput_by_cpu=goodput * baseline.shares.nodes / shares.nodes,
        shares=shares,
        refusals_s=[each.seconds for each in steady if each.reason == OVERLOADED],
        slowest_s=max(each.seconds for each in samples),
        errors=Counter(each.reason for each in samples if each.reason not in (OK, OVERLOADED)),
        recovery_s=recovery_s,
        elections=await sum_of_terms(admin) - terms,
        calls=len(samples),
    )


@asynccontextmanager
async def connected_load(cluster: Cluster, token: str, trial: Trial, numbers: Iterator[int]) -> AsyncIterator[Load]:
    async with CALLERS[trial.caller](cluster.addresses, token) as send:
        load = Load(send, trial.workload, numbers, cluster.cpu_s)
        for _ in range(3 * MANY_CLIENTS if trial.caller == "many" else 3):
            await load.one()
        yield load


async def measure(cluster: Cluster, token: str, trials: Sequence[Trial], seconds: float) -> list[OverloadRun]:
    """Run the trials in order, and print the result of each."""
    runs = []
    numbers = count(KEYS)  # lower numbers would rewrite the loaded values, which takes half the time
    async with AsyncClient(cluster.addresses, token=token, timeout=60) as admin:
        for trial in trials:
            # The capacity depends on the caller, and it drifts. New clients then send the load, without any history.
            async with connected_load(cluster, token, trial, numbers) as load:
                baseline = await load.baseline()
            print(f"{trial.workload} by {trial.caller}: capacity {baseline.capacity:.0f}/s, {baseline.shares}")
            async with connected_load(cluster, token, trial, numbers) as load:
                await load.wait_for_rest()
                runs.append(await overload(load, baseline, trial.factor, seconds, admin))
            print(f"  {runs[-1]}", flush=True)
            gc.collect()
    return runs


@contextmanager
def busy_core() -> Iterator[None]:
    """Use up the idle time of this process's core.

    Two cores may be threads of one physical core. Then a load that keeps one busy would slow down the nodes on the
    other, which the light load that measures their capacity does not.
    """
    with subprocess.Popen([sys.executable, "-c", f"import os\nwhile os.getppid() == {os.getpid()}: pass"]) as process:
        try:
            os.sched_setscheduler(process.pid, os.SCHED_IDLE, os.sched_param(0))
            yield
        finally:
            process.kill()


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.stress.overload", description=__doc__)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=WORKLOADS)
    parser.add_argument("--callers", nargs="+", choices=CALLERS, default=list(CALLERS))
    parser.add_argument("--factors", nargs="+", type=float, default=FACTORS, help="multiples of the capacity")
    parser.add_argument("--seconds", type=float, default=8.0, help="the measured part of each load")
    parser.add_argument("--engine", choices=("sqlite", "rocksdb"), default="sqlite")
    parser.add_argument("--source", type=Path, help="a clone whose code the nodes run")
    return parser.parse_args(arguments)


def run(
    trials: Sequence[Trial], seconds: float, engine: str = "sqlite", source: Path | None = None
) -> list[OverloadRun]:
    """The nodes get the first core, this process the last."""
    cores = os.sched_getaffinity(0)
    with ExitStack() as stack:
        stack.callback(os.sched_setaffinity, 0, cores)
        os.sched_setaffinity(0, [min(cores)])
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(Cluster(folder, engine, source))
        os.sched_setaffinity(0, [max(cores)])
        cluster.wait_until_ready()
        with Client(cluster.addresses, timeout=60) as client:
            client.create_index("tags", prefix=WRITTEN_PREFIX, fields=[INDEXED_FIELD])
            for number in range(KEYS // BATCH_SETS):
                client.batch(batch_of(number))
            client.create_index("documents", prefix=DOCUMENT_PREFIX, fields=list(DOCUMENT_FILTER))
            client.batch(Set(DOCUMENT_PREFIX + key_of(number), DOCUMENT) for number in range(KEYS))
            token = client.admin.create_user("root", roles=["admin"])
        gc.disable()  # a collection would count as latency
        stack.callback(gc.enable)
        with busy_core():
            return asyncio.run(measure(cluster, token, trials, seconds))


def main(arguments: Sequence[str]) -> int:
    options = parse_arguments(arguments)
    trials = [Trial(*each) for each in product(options.workloads, options.callers, options.factors)]
    runs = run(trials, options.seconds, options.engine, options.source)
    return int(not all(each.is_on_target for each in runs))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
