"""`python -m benchmarks.copies.drill RECORDS`: a cluster grows, heals and shrinks under steady writes and queries.

One node is loaded, once for all runs. The cluster grows to three nodes and to four. One is stopped and comes back, one
is lost and healed, and another joins and is decommissioned. Then all records and index entries are verified. The exit
code is 1 if a request has failed, an answer was wrong, or a step did not end.
"""

import argparse
import asyncio
import json
import shlex
import signal
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path

from ringhold import AsyncClient, RingholdError
from ringhold.api.limits import MIB

from ..__main__ import positive
from ..harness.errors import BenchmarkFailed
from ..harness.machine import describe_machine
from ..harness.plan import Progress
from ..harness.report import progress_printer, wide_console
from ..harness.steady_load import Latencies, frequent_failures
from ..systems.servers import Cluster, disk_bytes_of
from .background import JOBS, costs_of
from .changes import Changes, name_of
from .folders import PROGRESS_S, add_folder_option, cluster_in, copy_folder, delete_data, loaded_folder, new_run_folder
from .ledger import Ledger
from .logs import Copies, copies_of
from .records import Dataset
from .replicas import LocalReplicas
from .traffic import Traffic

SAMPLE_S = 0.5
READS_PER_WRITE = 0.2
PAGES = {"page_size": 1_000, "timeout": 60.0}


@dataclass(slots=True)
class Step:
    """The figures of a step. The peak memory of a node counts from the start of its process."""

    name: str
    began_at: float = field(default_factory=time.time)
    is_finished: bool = False
    seconds: float = 0.0
    copies: Copies = field(default_factory=Copies)
    calls: int = 0
    failed: int = 0
    failures: dict[str, int] = field(default_factory=dict)
    p99_ms: float = 0.0
    slowest_s: float = 0.0
    peak_memory_bytes: dict[str, int] = field(default_factory=dict)
    disk_bytes: dict[str, int] = field(default_factory=dict)

    def __str__(self) -> str:
        memory = max(self.peak_memory_bytes.values(), default=0)
        if not self.calls:
            return f"{self.name}: {self.seconds:.1f} s; peak memory {memory / MIB:.0f} MiB"
        return (
            f"{self.name}: {self.seconds:.1f} s; {self.copies}; {self.calls:,} calls, {self.failed} failed, "
            f"slowest {self.slowest_s:.2f} s; peak memory {memory / MIB:.0f} MiB; "
            f"disks {sum(self.disk_bytes.values()) / 1e6:,.0f} MB"
        )


@dataclass(slots=True)
class Outcome:
    """What is saved as JSON, also while the drill runs. Disk space is that of one replica, with its logs."""

    path: Path
    command: str
    machine: dict[str, str]
    verdict: str = "unfinished"
    disk_bytes_per_record: dict[str, int] = field(default_factory=dict)
    caught_up_from_log: dict[str, bool] = field(default_factory=dict)
    steps: list[Step] = field(default_factory=list)
    jobs: list[dict[str, object]] = field(default_factory=list)

    def save(self) -> None:
        unfinished = self.path.with_suffix(".new")  # a full disk must not cost the earlier figures
        unfinished.write_text(json.dumps(asdict(self), indent=2, default=str) + "\n")
        unfinished.replace(self.path)


@dataclass(slots=True)
class Drill:
    options: argparse.Namespace
    cluster: Cluster
    changes: Changes
    traffic: Traffic
    outcome: Outcome
    progress: Progress

    async def run(self) -> None:
        """Raises BenchmarkFailed or RingholdError."""
        options, changes, dataset = self.options, self.changes, self.traffic.ledger.dataset
        await changes.start_second_node()  # without load, because the only node restarts and nobody answers meanwhile
        await self._under_load("grow to 3", changes.grow_to_three, options.writes)
        if not dataset.is_large:
            await self._under_load("grow to 4", changes.join, options.writes)
            await self._stop_and_bring_back("stop", options.stop_s, options.writes)
        if options.absence_s:
            await self._stop_and_bring_back("absence", options.absence_s, options.absence_writes)
        if not dataset.is_large:
            await self._under_load("lose and heal", changes.lose_and_heal, options.writes)
            await self._under_load("join another", changes.join, options.writes)
            await self._under_load("decommission", changes.decommission_newest, options.writes)
        await self._verify()
        disks = self.outcome.steps[-1].disk_bytes.values()
        self.outcome.disk_bytes_per_record["at the end"] = sum(disks) // len(disks) // dataset.records
        if failed := sum(step.failed for step in self.outcome.steps):
            raise BenchmarkFailed(f"{failed} calls failed; the records are right at the end")

    async def _stop_and_bring_back(self, name: str, seconds: float, writes_per_s: float) -> None:
        await self._under_load(name, lambda: self.changes.stop_for(seconds), writes_per_s)
        await self._under_load(f"return after the {name}", self.changes.bring_back, writes_per_s)
        is_from_log = self.outcome.steps[-1].copies.begun == 0
        self.outcome.caught_up_from_log[name] = is_from_log
        self.progress("the node has caught up from the log" if is_from_log else "the node has needed copies")

    async def _under_load(self, name: str, change: Callable[[], Awaitable[None]], writes_per_s: float) -> None:
        self.traffic.sets_share = 1 / (1 + READS_PER_WRITE)
        async with self._step(name), self.traffic.running(writes_per_s * (1 + READS_PER_WRITE)):
            await change()

    async def _verify(self) -> None:
        readers: dict[str, AsyncClient | LocalReplicas] = {"the leaders": self.traffic.client}
        if not self.options.leaders_only:
            # Three nodes are left, so each has all partitions.
            for name, server in self.changes.running.items():
                readers[name] = LocalReplicas(server.address, time.monotonic())
        ledger = self.traffic.ledger
        for where, reader in readers.items():
            async with self._step(f"verify the records at {where}"):
                await ledger.check_records(reader.scan(**PAGES))
            for name in ledger.dataset.indexes:
                async with self._step(f"verify the index {name} at {where}"):
                    await ledger.check_index(name, reader.find(name, with_records=False, missing_ok=True, **PAGES))

    @asynccontextmanager
    async def _step(self, name: str) -> AsyncIterator[None]:
        step = Step(name)
        self.outcome.steps.append(step)
        latencies = self.traffic.latencies = Latencies()
        has_ended = asyncio.Event()
        watching = asyncio.create_task(self._watch(step, has_ended))
        try:
            async with asyncio.timeout(self.options.step_s_max):
                yield
            step.is_finished = True
        except TimeoutError as error:
            raise BenchmarkFailed(f"{name} did not end: {self.changes.waiting_for or error!r}") from error
        finally:
            has_ended.set()
            await watching
            if latencies.seconds:
                step.p99_ms = latencies.percentiles.p99_ms
            await self._record(step)
            self.progress(str(step) if step.is_finished else f"not finished: {step}")
            for text, count in (step.failures | step.copies.abort_reasons).items():
                self.progress(f"  {count} times: {text}")

    async def _watch(self, step: Step, has_ended: asyncio.Event) -> None:
        while not has_ended.is_set():
            self._sample_memory(step)
            if time.time() - step.began_at > step.seconds + PROGRESS_S:
                await self._record(step)
                self.progress(f"  ... {step}; {self.changes.waiting_for}")
            with suppress(TimeoutError):
                await asyncio.wait_for(has_ended.wait(), SAMPLE_S)
        self._sample_memory(step)

    def _sample_memory(self, step: Step) -> None:
        for number, server in enumerate(self.cluster.servers):
            if peak := server.peak_resident_bytes():
                step.peak_memory_bytes[name_of(number)] = peak

    async def _record(self, step: Step) -> None:
        """Files are used in threads, or a busy disk would add to the latency of the calls."""
        latencies = self.traffic.latencies
        step.seconds = time.time() - step.began_at
        step.calls = len(latencies.seconds)
        step.failed = len(latencies.failures)
        step.failures = frequent_failures(latencies.failures)
        step.slowest_s = max(latencies.seconds, default=0.0)
        since = 0.0 if step is self.outcome.steps[0] else step.began_at  # the second node starts before the first step
        step.copies = await asyncio.to_thread(copies_of, self.cluster.servers, since)
        step.disk_bytes = {
            name: await asyncio.to_thread(disk_bytes_of, self.cluster.folder / name / "engine")
            for name in self.changes.running
        }
        await asyncio.to_thread(self.outcome.save)


async def run(
    options: argparse.Namespace, dataset: Dataset, cluster: Cluster, outcome: Outcome, progress: Progress
) -> None:
    async with AsyncClient(cluster.addresses) as client:
        traffic = Traffic(client, Ledger(dataset), queries_share=0.5 if dataset.indexes else 0.0)
        await Drill(options, cluster, Changes(cluster, client), traffic, outcome, progress).run()


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.copies.drill", description=__doc__)
    add = parser.add_argument
    add("records", type=positive(int), help="of 500 bytes of JSON, with three indexes")
    add("--large", action="store_true", help="values of 100 kB without indexes; the cluster only grows to three nodes")
    add("--engine", default="rocksdb", choices=("rocksdb", "sqlite"), help="default: %(default)s")
    add("--partitions", type=positive(int), help="default: 4, or 1 with --large")
    add("--writes", type=positive(float), help="per second, with a read for every five (default: 300; 20 with --large)")
    add("--stop-s", type=positive(float), default=60.0, help="how long a node is stopped (default: %(default)s)")
    add("--absence-s", type=positive(float), help="stop the node once more, for so long")
    add("--absence-writes", type=positive(float), default=500.0, help="per second meanwhile (default: %(default)s)")
    add("--step-s-max", type=positive(float), default=7_200.0, help="a longer step fails (default: %(default)s)")
    add("--leaders-only", action="store_true", help="do not verify each replica too, which takes three times as long")
    add("--jobs", nargs="+", choices=JOBS, default=[], help="time these at the end, on one idle node with all records")
    add_folder_option(parser)
    options = parser.parse_args(arguments)
    options.partitions = options.partitions or (1 if options.large else 4)
    options.writes = options.writes or (20.0 if options.large else 300.0)
    return options


def main(arguments: Sequence[str]) -> int:
    options = parse_arguments(arguments)
    progress = progress_printer(wide_console())
    dataset = Dataset(options.engine, options.records, options.partitions, options.large)
    folder = new_run_folder(options.folder, f"drill-{dataset.name}")
    command = shlex.join(["python", "-m", "benchmarks.copies.drill", *arguments])
    outcome = Outcome(folder / "drill.json", command, describe_machine(folder))
    progress(f"figures and logs are in {folder}")
    try:
        loaded = loaded_folder(options.folder, dataset, progress)
        outcome.disk_bytes_per_record["loaded"] = disk_bytes_of(loaded / name_of(0) / "engine") // dataset.records
        copy_folder(loaded, folder / "cluster")
        with cluster_in(folder / "cluster", dataset) as cluster:
            cluster.wait_until_ready()
            asyncio.run(run(options, dataset, cluster, outcome, progress))
        delete_data(cluster.folder)
        for cost in costs_of(dataset, options, progress) if options.jobs else ():
            outcome.jobs.append(cost._asdict())
            outcome.save()
            progress(str(cost))
    except (BenchmarkFailed, RingholdError) as error:
        outcome.verdict = f"failed: {error}"
        progress(f"the data of the nodes stays below {options.folder}")
        return 1
    else:
        outcome.verdict = "passed"
        return 0
    finally:
        progress(f"bytes on disk for a record: {outcome.disk_bytes_per_record}")
        progress(outcome.verdict)
        outcome.save()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the nodes are stopped too
    sys.exit(main(sys.argv[1:]))
