"""`python -m benchmarks.cold`: three nodes whose data is ten times their page cache, beside release 0.3.0.

A read that misses the cache takes 1 ms (slow_disk.c). Both clusters run at once with copies of the same files, and take
turns under 64 callers. Each Set changes two of its record's three index entries. A page has the ten records of one
index value. Meanwhile a second client gets one key again and again.
"""

import argparse
import asyncio
import random
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from ringhold import AsyncClient

from ..__main__ import positive
from ..copies.changes import Changes
from ..copies.folders import add_folder_option, copy_folder, delete_data, loaded_folder, made_once, new_run_folder
from ..copies.records import PER_CUSTOMER, PREFIX, Dataset, customer_of, key_of, order_of
from ..errors import BenchmarkFailed
from ..figures import Figure
from ..machine import describe_machine
from ..plan import Progress
from ..report import Report, progress_printer, wide_console
from ..servers import NODES, READY_TIMEOUT_S, UNSCRUBBED, Cluster, samples_of
from ..steady_load import Latencies, SteadyLoad
from .disk import SlowDisk
from .queues import drained_per_fresh

ENGINES = ("rocksdb", "sqlite")
RELEASE = "0.3.0"
RELEASE_COMMIT = "28b76f57"
TARGETS = {"warm_gets": 0.95, "gets": 5.0, "pages": 1.0, "sets": 3.0}
"""By the workload: its rate divided by that of the release."""

CACHED_P99_MS_TARGET = 20.0
POLL_TARGET = 2.0
DATA_PER_CACHE = 10
PARTITIONS = 32
MEMORY_BYTES = 256 * 1024 * 1024
"""The smallest budget, because the node's own caches come on top of the page cache."""
BYSTANDER_PER_S = 100.0
WARM_UP_S = 3.0


class Gets(SteadyLoad):
    async def call(self, number: int) -> None:
        await self.client.get(key_of(number))


class Sets(SteadyLoad):
    async def call(self, number: int) -> None:
        await self.client.set(key_of(number), order_of(number, self.rng.randrange(1, 1_000)))


class Pages(SteadyLoad):
    async def call(self, number: int) -> None:
        matches = self.client.query({"customer": customer_of(number, 0)}, prefix=PREFIX)
        if not 0 < len([each async for each in matches]) <= PER_CUSTOMER:
            raise BenchmarkFailed(f"the customer of record {number} has other records")


LOADS = {"gets": Gets, "warm_gets": Gets, "pages": Pages, "sets": Sets}
"""Warm Gets follow the cold ones, so that they also show whether warming ends."""
WORKLOADS = (*LOADS, "queue")


@dataclass(frozen=True, slots=True)
class Turn:
    """One workload on one cluster. Reads and processor time are those of all nodes, for each call."""

    per_s: float
    cached_p99_ms: float
    leader_changes: float
    failed: int
    reads: float
    reads_on_loops: float
    cpu_us: float

    def __str__(self) -> str:
        return (
            f"{self.per_s:.0f}/s, cached p99 {self.cached_p99_ms:.1f} ms, {self.leader_changes:.0f} changes of leader, "
            f"{self.failed} failed; a call: {self.reads:.2f} reads, {self.reads_on_loops:.2f} on loops, "
            f"{self.cpu_us:.0f} µs"
        )


@dataclass(frozen=True, slots=True)
class System:
    cluster: Cluster
    client: AsyncClient
    bystander: AsyncClient

    def leader_changes(self) -> float:
        return sum(sample.value for sample in samples_of(self.cluster.http, "ringhold_leader_changes"))

    async def take_turn(self, load: SteadyLoad, disk: SlowDisk, seconds: float) -> Turn:
        cached, calls = Gets(self.bystander, 1), Latencies()
        changes_before, cpu_before_s, reads_before = self.leader_changes(), self.cluster.cpu_s(), disk.reads()
        async with cached.running(BYSTANDER_PER_S):
            began = time.monotonic()
            await load.saturation_rate_per_s(seconds, calls)
            took_s = time.monotonic() - began
        count = len(calls.seconds)
        reads, on_loops = (after - before for after, before in zip(disk.reads(), reads_before, strict=True))
        return Turn(
            per_s=(count - len(calls.failures)) / took_s,
            cached_p99_ms=cached.latencies.percentiles.p99_ms,
            cpu_us=1e6 * (self.cluster.cpu_s() - cpu_before_s) / count,
            leader_changes=self.leader_changes() - changes_before,
            failed=len(calls.failures + cached.latencies.failures),
            reads=reads / count,
            reads_on_loops=on_loops / count,
        )


@asynccontextmanager
async def started(folder: Path, engine: str, source: Path | None, disk: SlowDisk) -> AsyncIterator[System]:
    options = ["--memory-bytes", str(MEMORY_BYTES), "--partitions", str(PARTITIONS)]
    try:
        with Cluster(folder, engine, source, options=options, environment=UNSCRUBBED | disk.environment) as cluster:
            cluster.wait_until_ready()
            async with AsyncClient(cluster.addresses, timeout=30.0) as client, AsyncClient(cluster.addresses) as other:
                await asyncio.wait_for(Changes(cluster, client).settle(), READY_TIMEOUT_S)
                yield System(cluster, client, other)
    finally:
        delete_data(folder)


def table_bytes_in(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.suffix in (".sst", ".sqlite"))


def cache_tables(folder: Path) -> None:
    """Copies share RocksDB's tables with the loaded folder, so copying has not brought them into the page cache."""
    for file in folder.rglob("*.sst"):
        file.read_bytes()


def figures_of(name: str, workload: str, turns: Mapping[str, Sequence[Turn]]) -> Iterator[Figure]:
    own, key = turns["own"], f"{name}_{workload}"
    ratio = median(new.per_s / old.per_s for new, old in zip(own, turns[RELEASE], strict=True))
    yield Figure(key, f"{name}, {workload}: rate ÷ that of {RELEASE}", ratio, "", TARGETS[workload], is_at_least=True)
    p99_ms = median(turn.cached_p99_ms for turn in own)
    yield Figure(f"{key}_p99", f"{name}, {workload}: p99 of a cached Get", p99_ms, "ms", CACHED_P99_MS_TARGET)
    changes = sum(turn.leader_changes for turn in own)
    yield Figure(f"{key}_leaders", f"{name}, {workload}: changes of leader", changes, "", 0)


async def measure(
    engine: str, loaded: Path, folder: Path, options: argparse.Namespace, report: Report, progress: Progress
) -> None:
    disk, rng = SlowDisk(folder), random.Random(1)
    data_bytes = table_bytes_in(loaded) // NODES
    report.facts[f"{engine}, data of a node"] = f"{data_bytes / 1e6:.0f} MB"
    async with AsyncExitStack() as stack:
        systems = {}
        for name, source in {"own": None, RELEASE: options.folder / RELEASE_COMMIT}.items():
            copy_folder(loaded, folder / f"{engine}-{name}")
            systems[name] = await stack.enter_async_context(started(folder / f"{engine}-{name}", engine, source, disk))
        await asyncio.to_thread(cache_tables, loaded)
        for workload in filter(LOADS.__contains__, options.workloads):
            disk.set_cache(0 if workload == "warm_gets" else data_bytes // DATA_PER_CACHE)
            loads = {name: LOADS[workload](system.client, options.records, rng) for name, system in systems.items()}
            await asyncio.gather(*(load.saturation_rate_per_s(WARM_UP_S) for load in loads.values()))
            turns: dict[str, list[Turn]] = {name: [] for name in systems}
            for number in range(1, options.rounds + 1):
                for name in systems if number % 2 else reversed(systems):
                    turn = await systems[name].take_turn(loads[name], disk, options.seconds)
                    turns[name].append(turn)
                    report.facts[title := f"{engine}-{name}, {workload} {number}"] = str(turn)
                    progress(f"{title}: {turn}")
            report.figures += figures_of(engine, workload, turns)
        disk.set_cache(0)
        if "queue" in options.workloads:
            own, released = [await drained_per_fresh(system.client) for system in systems.values()]
            title = "poll of a drained queue ÷ a fresh one"
            report.figures.append(Figure(f"{engine}_queue", f"{engine}, {title}", own, "", POLL_TARGET))
            report.facts[f"{engine}-{RELEASE}, {title}"] = f"{released:.1f}"


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.cold", description=__doc__)
    add = parser.add_argument
    add("--engines", nargs="+", choices=ENGINES, default=ENGINES, help="default: all")
    add("--workloads", nargs="+", choices=WORKLOADS, default=WORKLOADS, help="default: all")
    add("--records", type=positive(int), default=200_000, help="default: %(default)s")
    add("--rounds", type=positive(int), default=3, help="default: %(default)s")
    add("--seconds", type=positive(float), default=2.0, help="of each turn (default: %(default)s)")
    add_folder_option(parser)
    return parser.parse_args(arguments)


def unpack_release(folder: Path) -> None:
    archive = subprocess.check_output(["git", "-C", Path(__file__).parents[2], "archive", RELEASE_COMMIT])
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)


def main(arguments: Sequence[str]) -> int:
    """The exit code: 0 if everything was measured, even if a target was missed."""
    options = parse_arguments(arguments)
    console = wide_console()
    progress = progress_printer(console)
    folder = new_run_folder(options.folder, "cold")
    report = Report("cold", shlex.join(["python", "-m", "benchmarks.cold", *arguments]), describe_machine(folder))
    try:
        release = made_once(options.folder / RELEASE_COMMIT, unpack_release)
        for engine in options.engines:
            dataset = Dataset(engine, options.records, PARTITIONS, nodes=NODES)
            loaded = loaded_folder(options.folder, dataset, progress, release)
            asyncio.run(measure(engine, loaded, folder, options, report, progress))
    except BenchmarkFailed as error:
        print(f"benchmark cold: {error}", file=sys.stderr)
        return 1
    finally:
        report.publish(console, folder)
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped too
    sys.exit(main(sys.argv[1:]))
