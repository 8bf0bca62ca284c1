"""Load with Ringhold's client, either at saturation or at a steady rate.

At a steady rate an operation starts when it is due, even if earlier ones have not returned, and its latency counts from
then. Queueing delay is therefore measured (no coordinated omission).
"""

import asyncio
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from ringhold import AsyncClient, ClientConfig, RingholdError, Set

from .bodies import VALUE, key_of
from .errors import BenchmarkFailed, CallFailed
from .figures import Percentiles, percentiles

SETS_SHARE = 0.5
"""Share of Sets; the other operations are Gets."""

START_INTERVAL_S = 0.002
"""Interval at which the operations that are due are started."""

CALLERS = 64
"""Concurrent callers at saturation."""

FAILURES_KEPT = 10
"""Messages that a report has for each type of error."""

UNCOALESCED = ClientConfig(coalesce=False)
"""Without coalescing each call is a request, so the latency is that of the nodes."""


async def write_all(client: AsyncClient, batch: Sequence[Set]) -> None:
    """Write the batch, with retries until every record is written.

    Retries are safe if the outcome is unknown, because they write the same values. Raises BenchmarkFailed.
    """
    remaining = list(batch)
    for _ in range(50):
        try:
            outcomes = await client.batch(remaining, raise_on_error=False)
        except RingholdError:
            await asyncio.sleep(0.2)
            continue
        remaining = [
            each for each, outcome in zip(remaining, outcomes, strict=True) if isinstance(outcome, RingholdError)
        ]
        if not remaining:
            return
        await asyncio.sleep(0.1)
    raise BenchmarkFailed("a batch was rejected after 50 attempts")


@dataclass(slots=True)
class Latencies:
    """The latencies of the operations that were due in one phase of a run, and the failures."""

    seconds: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    failure_seconds: list[float] = field(default_factory=list)

    @property
    def percentiles(self) -> Percentiles:
        return percentiles([1e6 * each for each in self.seconds])

    @property
    def longest_s(self) -> float:
        return max(self.seconds)


def frequent_failures(failures: Sequence[str]) -> dict[str, int]:
    """Counts of the most frequent messages of each error type, so that timeouts cannot hide a rare error."""
    by_type: dict[str, Counter[str]] = {}
    for message in failures:
        error_type = message.partition(":")[0]
        by_type.setdefault(error_type, Counter())[message] += 1
    return {message: count for each in by_type.values() for message, count in each.most_common(FAILURES_KEPT)}


@dataclass(slots=True)
class SteadyLoad:
    """Sets and Gets of random keys among `records`. A new phase begins by replacing `latencies`."""

    client: AsyncClient
    records: int
    rng: random.Random = field(default_factory=lambda: random.Random(1))
    latencies: Latencies = field(default_factory=Latencies)
    clock: Callable[[], float] = time.perf_counter
    sets_share: float = SETS_SHARE
    _tasks: set[asyncio.Task[None]] = field(default_factory=set)

    async def saturation_rate_per_s(self, seconds: float, latencies: Latencies | None = None) -> float:
        """Operations per second of CALLERS callers without pauses."""
        until = self.clock() + seconds
        counts = await asyncio.gather(*(self._call_until(until, latencies or Latencies()) for _ in range(CALLERS)))
        return sum(counts) / seconds

    async def _call_until(self, until: float, latencies: Latencies) -> int:
        count = 0
        while self.clock() < until:
            await self._operation(self.clock(), latencies)
            count += 1
        return count

    @asynccontextmanager
    async def running(self, per_s: float) -> AsyncIterator[None]:
        """Run the load at this rate during the block, then wait for the operations in progress.

        A wrong answer or an unexpected exception is raised at the end, even if the block has raised too.
        """
        beginning = asyncio.create_task(self._start_operations(per_s))
        try:
            yield
        finally:
            beginning.cancel()
            await asyncio.gather(beginning, *self._tasks, return_exceptions=True)
            for task in self._tasks:
                task.result()

    def _discard_unless_raised(self, task: asyncio.Task[None]) -> None:
        if task.cancelled() or task.exception() is None:
            self._tasks.discard(task)

    async def _start_operations(self, per_s: float) -> None:
        due = self.clock()
        while True:
            while due <= self.clock():
                task = asyncio.create_task(self._operation(due, self.latencies))
                self._tasks.add(task)
                task.add_done_callback(self._discard_unless_raised)
                due += 1 / per_s
            await asyncio.sleep(START_INTERVAL_S)

    async def _operation(self, due: float, latencies: Latencies) -> None:
        try:
            await self.call(self.rng.randrange(self.records))
        except (RingholdError, CallFailed) as error:
            latencies.failures.append(f"{type(error).__name__}: {error}")
            latencies.failure_seconds.append(self.clock() - due)
        latencies.seconds.append(self.clock() - due)

    async def call(self, number: int) -> None:
        """One operation on the record with this number. An override raises BenchmarkFailed for a wrong answer."""
        if self.rng.random() < self.sets_share:
            await self.client.set(key_of(number), VALUE)
        else:
            await self.client.get(key_of(number))
