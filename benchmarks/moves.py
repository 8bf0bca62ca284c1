"""`python -m benchmarks.moves`: how long a join takes, and how membership changes affect clients.

Each of the three measurements starts new clusters of three nodes. In `join` a fourth node joins without load, and
snapshots are not throttled. In `load` a node joins under a steady load, with the default limits. In `restart` all nodes
are restarted in turn under that load.
"""

import argparse
import asyncio
import os
import shlex
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from ringhold import AsyncClient, RingholdError
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client.operations import Set

from .bodies import VALUE, key_of
from .errors import BenchmarkFailed
from .figures import Figure
from .large_load import metrics_of, write_all
from .machine import describe_machine
from .plan import Progress
from .report import Report, progress_printer, wide_console
from .servers import NODES, Cluster
from .steady_load import Latencies, SteadyLoad
from .workloads import Gateway

RESULTS = Path(__file__).with_name("results")
UNTHROTTLED = {"RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX": "0"}
UNSCRUBBED = {"RINGHOLD_SCRUB_BYTES_PER_S": "0"}
"""A scrub starts a minute after a node, and throttles snapshots. It would disturb some runs and not others."""
BATCH = 500
LOADERS = 4
POLL_S = 0.25
JOIN_S_MAX = 900.0
PAUSE_S = 6.0
"""Pause after a load, in which the nodes complete their deferred work."""

LOAD_SHARE = 0.3
"""Share of the saturation rate."""

UNCOALESCED = ClientConfig(coalesce=False)
"""Without coalescing each call is a request, so the latency is that of the nodes."""

JOIN_S_TARGET = 90.0
BYTES_TARGET = 1.2
SLOWDOWN_TARGET = 3.0
RESTART_S_TARGET = 1.0


@dataclass(frozen=True, slots=True)
class Measurement:
    """What all measurements need. `baseline_s` is how long the load runs before a change."""

    engine: str
    records: int
    baseline_s: float
    folder: Path
    progress: Progress
    numbers: Iterator[int] = field(default_factory=count)

    @contextmanager
    def cluster(self, environment: Mapping[str, str]) -> Iterator[Cluster]:
        folder = self.folder / f"cluster-{next(self.numbers)}"
        with Cluster(folder, self.engine, environment=environment) as cluster:
            cluster.wait_until_ready()
            yield cluster

    async def load(self, client: AsyncClient) -> None:
        """Write the records. Raises BenchmarkFailed."""
        began = time.monotonic()
        firsts = iter(range(0, self.records, BATCH))

        async def write() -> None:
            for first in firsts:
                numbers = range(first, min(first + BATCH, self.records))
                await write_all(client, [Set(key_of(number), VALUE) for number in numbers])

        async with asyncio.TaskGroup() as loaders:
            for _ in range(LOADERS):
                loaders.create_task(write())
        self.progress(f"{self.records:,} records in {time.monotonic() - began:.0f} s")
        await asyncio.sleep(PAUSE_S)


@dataclass(frozen=True, slots=True)
class JoinResult:
    """The cost of a join, from the start of the new node's process until no more replicas have to move."""

    seconds: float
    bytes_received: int
    """Snapshot bytes that all nodes received."""

    record_bytes: int
    """Keys, values and index entries, each counted once."""

    copies: int
    fair_copies: float
    """The new node's fair share of all replicas."""

    @property
    def bytes_of_fair(self) -> float:
        return self.bytes_received / (self.record_bytes * NODES / (NODES + 1))

    @property
    def copies_of_fair(self) -> float:
        return self.copies / self.fair_copies


async def join(cluster: Cluster, client: AsyncClient, progress: Progress) -> JoinResult:
    """Start one more node, and wait until all replicas are where they should be. Raises BenchmarkFailed."""
    began = time.monotonic()
    cluster.join()
    new_node = f"node-{len(cluster.servers)}"
    while not await has_joined(client, new_node):
        if time.monotonic() - began > JOIN_S_MAX:
            raise BenchmarkFailed(f"after {JOIN_S_MAX:.0f} s {new_node} does not have its share")
        cluster.servers[-1].check_running()
        await asyncio.sleep(POLL_S)
    seconds = time.monotonic() - began
    metrics = [await asyncio.to_thread(metrics_of, cluster, number) for number in range(len(cluster.servers))]
    joined = JoinResult(
        seconds,
        int(sum(each["ringhold_snapshot_received_bytes_total"] for each in metrics)),
        int(sum(each["ringhold_record_bytes"] for each in metrics)),
        int(sum(each["ringhold_snapshots_installed_total"] for each in metrics)),
        NODES * sum(each["ringhold_partitions_led"] for each in metrics) / (NODES + 1),
    )
    given_up = sum(each["ringhold_snapshots_aborted_total"] for each in metrics)
    progress(
        f"{new_node} has its share after {seconds:.1f} s: {joined.copies} copies, {given_up:.0f} given up, "
        f"{joined.bytes_received / 1e6:.1f} MB"
    )
    return joined


async def has_joined(client: AsyncClient, new_node: str) -> bool:
    try:
        status = await client.admin.status(timeout=2.0)
    except RingholdError:  # the caller retries
        return False
    return status.is_settled and any(each.node.name == new_node for each in status.nodes)


async def measure_join(measurement: Measurement) -> list[Figure]:
    """A join without load and without throttling."""
    with measurement.cluster(UNTHROTTLED) as cluster:
        async with AsyncClient(cluster.addresses, timeout=30.0, config=UNCOALESCED) as client:
            await measurement.load(client)
            joined = await join(cluster, client, measurement.progress)
    return [
        Figure("join", "Start of a fourth node until all replicas are placed", joined.seconds, "s", JOIN_S_TARGET),
        Figure(
            "join_bytes",
            "Snapshot bytes ÷ the new node's share of the record bytes",
            joined.bytes_of_fair,
            "",
            BYTES_TARGET,
        ),
        Figure(
            "join_copies", "Snapshots ÷ the new node's share of the replicas", joined.copies_of_fair, "", BYTES_TARGET
        ),
    ]


async def measure_load_during_join(measurement: Measurement) -> list[Figure]:
    """A join under a steady load, with the default limits."""
    with measurement.cluster(UNSCRUBBED) as cluster:
        async with AsyncClient(cluster.addresses, timeout=30.0, config=UNCOALESCED) as client:
            await measurement.load(client)
            steady = SteadyLoad(client, measurement.records)
            moving = Latencies()

            def on_first_move() -> None:
                steady.latencies = moving

            async def change() -> None:
                await join_under_load(cluster, client, measurement.progress, on_first_move)

            starting, baseline = await measure_under_load(measurement, steady, change)
    whole = Latencies([*starting.seconds, *moving.seconds], [*starting.failures, *moving.failures])
    for name, latencies in {"at rest": baseline, "starting": starting, "moving": moving}.items():
        measurement.progress(describe(name, latencies))
    return [
        slowdown("slowdown", "while replicas move", moving, baseline),
        slowdown("slowdown_whole", "from the start of the new node's process", whole, baseline),
        Figure("slowdown_failures", "Failed operations during the join", len(whole.failures), "operations", 0),
    ]


def slowdown(name: str, when: str, latencies: Latencies, baseline: Latencies) -> Figure:
    ratio = latencies.percentiles.p99_ms / baseline.percentiles.p99_ms
    return Figure(name, f"p99 of a steady load {when} ÷ before the join", ratio, "", SLOWDOWN_TARGET)


async def join_under_load(
    cluster: Cluster, client: AsyncClient, progress: Progress, on_first_move: Callable[[], object]
) -> None:
    """Let a node join, and call `on_first_move` when the first replica is about to move.

    Until then the new process only starts, which uses a whole core for a second or two.
    """
    joining = asyncio.ensure_future(join(cluster, client, progress))
    while not joining.done() and not await is_moving(client):  # noqa: ASYNC110 - the state of another process
        await asyncio.sleep(POLL_S / 5)
    on_first_move()
    await joining


async def is_moving(client: AsyncClient) -> bool:
    try:
        return bool((await client.admin.status(timeout=2.0)).moves)
    except RingholdError:  # the caller retries
        return False


async def measure_rolling_restart(measurement: Measurement) -> list[Figure]:
    """Restart one node after the other under a steady load, each after the previous one leads again."""
    with measurement.cluster({}) as cluster:
        async with AsyncClient(cluster.addresses, timeout=30.0, config=UNCOALESCED) as client:
            await measurement.load(client)
            steady = SteadyLoad(client, measurement.records)
            latencies, _ = await measure_under_load(
                measurement, steady, lambda: restart_all(cluster, measurement.progress)
            )
    measurement.progress(describe("restarting", latencies))
    return [
        Figure("restart", "Longest operation during a rolling restart", latencies.longest_s, "s", RESTART_S_TARGET),
        Figure(
            "restart_failures", "Failed operations during a rolling restart", len(latencies.failures), "operations", 0
        ),
    ]


async def measure_under_load(
    measurement: Measurement, steady: SteadyLoad, change: Callable[[], Awaitable[object]]
) -> tuple[Latencies, Latencies]:
    """Run `change` under a steady load. Returns the latencies during and before the change.

    The first result ends early if `change` replaces `steady.latencies`.
    """
    saturated = await steady.saturation_rate_per_s(measurement.baseline_s / 2)
    measurement.progress(f"saturated at {saturated:.0f} operations/s; the load is {LOAD_SHARE:.0%} of that")
    await asyncio.sleep(PAUSE_S)
    async with steady.running(LOAD_SHARE * saturated):
        await asyncio.sleep(PAUSE_S)
        baseline = steady.latencies = Latencies()
        await asyncio.sleep(measurement.baseline_s)
        changing = steady.latencies = Latencies()
        await change()
    return changing, baseline


async def restart_all(cluster: Cluster, progress: Progress) -> None:
    gateway = Gateway(cluster.addresses[0])
    try:
        for number in range(len(cluster.servers)):
            began = time.monotonic()
            await asyncio.to_thread(cluster.stop, number)
            stopped_s = time.monotonic() - began
            cluster.restart(number)
            await asyncio.to_thread(cluster.wait_until_ready)
            await asyncio.to_thread(gateway.wait_until_settled)
            progress(
                f"node {number + 1} stopped in {stopped_s:.1f} s and led again after {time.monotonic() - began:.1f} s"
            )
    finally:
        gateway.close()


def describe(name: str, latencies: Latencies) -> str:
    latency = latencies.percentiles
    failed = f"{len(latencies.failures)} failed {sorted(set(latencies.failures))[:3] or ''}"
    return (
        f"{name}: {len(latencies.seconds)} operations, {failed}: median {latency.p50_ms:.1f}, "
        f"p99 {latency.p99_ms:.1f}, longest {1000 * latencies.longest_s:.0f} ms"
    )


MEASUREMENTS: Mapping[str, Callable[[Measurement], Awaitable[list[Figure]]]] = {
    "join": measure_join,
    "load": measure_load_during_join,
    "restart": measure_rolling_restart,
}


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.moves", description=__doc__)
    names = ", ".join(MEASUREMENTS)
    parser.add_argument("measurements", nargs="*", metavar="MEASUREMENT", help=f"one or more of {names} (default: all)")
    parser.add_argument("--records", type=int, help="of 100 bytes, written first (default: 1,000,000)")
    parser.add_argument("--quick", action="store_true", help="50,000 records, one run, and a shorter baseline")
    parser.add_argument("--runs", type=int, help="runs of each measurement (default: 2)")
    parser.add_argument("--engine", default="rocksdb", help="the nodes' engine (default: %(default)s)")
    found = parser.parse_args(arguments)
    if unknown := set(found.measurements) - MEASUREMENTS.keys():
        parser.error(f"no such measurement: {', '.join(sorted(unknown))}")
    found.records = found.records or (50_000 if found.quick else 1_000_000)
    found.runs = found.runs or (1 if found.quick else 2)
    return found


def main(arguments: Sequence[str]) -> int:
    """The exit code: 0 if everything was measured, even if a target was missed."""
    found = parse_arguments(arguments)
    console = wide_console()
    progress = progress_printer(console)
    RESULTS.mkdir(exist_ok=True)
    load = "{:.1f} over one minute, {:.1f} over five, {:.1f} over fifteen".format(*os.getloadavg())
    machine = {**describe_machine(RESULTS), "load average": load}
    report = Report("moves", shlex.join(["python", "-m", "benchmarks.moves", *arguments]), machine)
    with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as folder:
        measurement = Measurement(found.engine, found.records, 6.0 if found.quick else 20.0, Path(folder), progress)
        for name in found.measurements or MEASUREMENTS:
            for run in range(1, found.runs + 1):
                progress(f"{name}, run {run} of {found.runs}; load average {os.getloadavg()[0]:.1f}")
                try:
                    figures = asyncio.run(wait_for(MEASUREMENTS[name](measurement)))
                except BenchmarkFailed as error:
                    print(f"benchmark {name}: {error}", file=sys.stderr)
                    return 1
                report.figures += [of_run(figure, run) for figure in figures]
    report.publish(console, RESULTS)
    return 0


async def wait_for(figures: Awaitable[list[Figure]]) -> list[Figure]:
    return await figures


def of_run(figure: Figure, run: int) -> Figure:
    """The figure with the run's number. Runs are reported separately: a median of two would hide their difference."""
    return Figure(f"{figure.name}_{run}", f"{figure.title}, run {run}", figure.value, figure.unit, figure.target)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
