"""Sends operations in a closed or an open loop, and records their latencies.

In the open loop a latency counts from the time at which the operation was due, not from when it could be sent.
Otherwise a stall would hide the operations that it has held back: coordinated omission (Gil Tene, "How NOT to Measure
Latency", and his wrk2). The two loops are those of Schroeder et al., "Open Versus Closed", NSDI 2006.
"""

import asyncio
import itertools
import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from typing import Protocol

from ...errors import RingholdError

PERCENTILES = (50, 95, 99, 99.9)
SIGNIFICANT_BITS = 11
"""Latencies are rounded up to this many binary digits, which is less than 0.1 %, as in an HDR histogram."""

NOT_SENT = "NOT_SENT"
"""The error of an operation that has waited for one of the `concurrency` places until its time limit."""


class OperationSource(Protocol):
    def choose(self) -> str:
        """The name of the next operation."""

    async def execute(self, operation: str) -> None:
        """Execute one operation. Raises RingholdError if it fails."""


@dataclass(frozen=True, slots=True)
class BenchPace:
    """The pace of a run: at most `concurrency` operations at once, and in the open loop `rate` due each second.

    No operation is due after `duration_s`, nor after the first `operations`.
    """

    concurrency: int
    timeout_s: float
    rate: float | None = None
    duration_s: float = inf
    operations: int | None = None


@dataclass(frozen=True, slots=True)
class OperationFigures:
    """The results of one kind of operation. `count` and `latency_ms` include the failures, which `errors` counts."""

    count: int
    errors: Mapping[str, int]
    latency_ms: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class BenchResult:
    """The results of a run. `cpu_s` is this process's CPU time. `operations` has those executed at least once."""

    seconds: float
    cpu_s: float
    operations: Mapping[str, OperationFigures]

    @property
    def errors(self) -> int:
        return sum(sum(figures.errors.values()) for figures in self.operations.values())

    @property
    def successes_per_s(self) -> float:
        successes = sum(figures.count for figures in self.operations.values()) - self.errors
        return successes and successes / self.seconds


class LatencyRecorder:
    """The latencies and errors of one kind of operation, in bounded memory."""

    def __init__(self) -> None:
        self._count_by_us: Counter[int] = Counter()
        self._errors: Counter[str] = Counter()

    def record(self, latency_s: float, error: str | None) -> None:
        latency_us = max(1, round(latency_s * 1e6))
        dropped_bits = max(0, latency_us.bit_length() - SIGNIFICANT_BITS)
        self._count_by_us[latency_us | (1 << dropped_bits) - 1] += 1  # rounds up by setting those bits
        if error is not None:
            self._errors[error] += 1

    def figures(self) -> OperationFigures:
        """The counts and percentiles. A percentile is the lowest latency that this fraction does not exceed."""
        latencies_us, counts = zip(*sorted(self._count_by_us.items()), strict=True)
        ranks = list(itertools.accumulate(counts))
        wanted = {f"p{each}": round(ranks[-1] * each / 100, 6) for each in PERCENTILES} | {"max": ranks[-1]}
        latency_ms = {name: latencies_us[bisect_left(ranks, rank)] / 1000 for name, rank in wanted.items()}
        return OperationFigures(ranks[-1], dict(self._errors), latency_ms)


async def measure(source: OperationSource, pace: BenchPace, stopped: asyncio.Event) -> BenchResult:
    """Run operations until all that were due, or were started before `stopped` was set, have ended."""
    now = asyncio.get_running_loop().time
    recorders: defaultdict[str, LatencyRecorder] = defaultdict(LatencyRecorder)
    places = asyncio.Semaphore(pace.concurrency)

    async def execute(operation: str, due: float) -> None:
        error = None
        try:
            if now() - due > pace.timeout_s:
                error = NOT_SENT
            else:
                await source.execute(operation)
        except RingholdError as failure:
            error = failure.reason
        recorders[operation].record(now() - due, error)
        places.release()

    began, cpu_began_s = now(), time.process_time()
    async with asyncio.TaskGroup() as running:
        for number in itertools.islice(itertools.count(), pace.operations):
            await places.acquire()
            due = now() if pace.rate is None else began + number / pace.rate
            if due >= began + pace.duration_s or stopped.is_set():
                break
            if due > now():
                await asyncio.sleep(due - now())
            running.create_task(execute(source.choose(), due))
    seconds, cpu_s = now() - began, time.process_time() - cpu_began_s
    return BenchResult(seconds, cpu_s, {name: recorders[name].figures() for name in sorted(recorders)})
