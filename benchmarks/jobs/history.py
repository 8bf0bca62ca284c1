"""How fast a consumer catches up on a large change history while clients write, and what that history costs a Set.

Three nodes record `--changes` changes while the consumer is away. Sets are measured without any history, with a
growing one, with a full one, which evicts a change for each new one, and while a lowered size is being reached.
The consumer is a process of its own, so that its memory is known. See README.md.
"""

import argparse
import asyncio
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import NamedTuple

from ringhold import AsyncClient, ChangeHistory, Client, Set
from ringhold.api.limits import KIB, MIB

from ..harness.bodies import VALUE, key_of
from ..harness.errors import BenchmarkFailed
from ..harness.steady_load import UNCOALESCED, Latencies, SteadyLoad, write_all
from ..systems.servers import UNSCRUBBED, Cluster

RESULTS = Path(__file__).parents[1] / "results"
RECORDS = 10_000
BATCH = 1_000
PARTITIONS = 16
SILENCE_S_MAX = 60.0


class CatchUp(NamedTuple):
    seconds: float
    bytes_before: int
    bytes_peak: int


def own_peak_bytes() -> int:
    """Unlike `getrusage`, this does not include the peak of the parent process."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) * KIB


def catch_up(addresses: Sequence[str], token: bytes, count: int) -> CatchUp:
    """Read `count` changes after the token. Raises BenchmarkFailed if one is repeated or skipped."""
    with Client(addresses) as client:
        client.get(key_of(0))
        bytes_before, began = own_peak_bytes(), time.perf_counter()
        versions: dict[int, int] = {}
        with client.watch(prefix="", token=token, timeout=SILENCE_S_MAX) as watch:
            for change in watch.with_checkpoints():
                if change is None:
                    continue
                if versions.get(change.partition, change.version - 1) != change.version - 1:
                    raise BenchmarkFailed(f"{change} follows version {versions[change.partition]}")
                versions[change.partition] = change.version
                if not (count := count - 1):
                    break
        return CatchUp(time.perf_counter() - began, bytes_before, own_peak_bytes())


async def write_changes(client: AsyncClient, count: int) -> None:
    for start in range(0, count, BATCH):
        numbers = range(start, min(count, start + BATCH))
        await write_all(client, [Set(key_of(number % RECORDS), VALUE) for number in numbers])


async def history_of(client: AsyncClient) -> ChangeHistory:
    history = (await client.admin.status()).history
    assert history is not None, "the nodes have this release"
    return history


async def measure_sets(title: str, cluster: Cluster, client: AsyncClient, seconds: float) -> None:
    """Print the rate of Sets at saturation, and the nodes' CPU time for each, which other programs affect less."""
    latencies, cpu_s = Latencies(), cluster.cpu_s()
    per_s = await SteadyLoad(client, RECORDS, sets_share=1.0).saturation_rate_per_s(seconds, latencies)
    cpu_us = 1e6 * (cluster.cpu_s() - cpu_s) / len(latencies.seconds)
    print(f"Set, {title}: {per_s:,.0f}/s, {cpu_us:.0f} µs of the nodes' CPU, {latency_text(latencies)}", flush=True)


def latency_text(latencies: Latencies) -> str:
    return f"p99 {latencies.percentiles.p99_ms:.0f} ms, {len(latencies.failures)} failed"


def nodes_peak_mib(cluster: Cluster) -> int:
    return max(server.peak_resident_bytes() for server in cluster.servers) // MIB


async def measure_catch_up(cluster: Cluster, client: AsyncClient, token: bytes, count: int, writes_per_s: int) -> None:
    load, before_mib = SteadyLoad(client, RECORDS, sets_share=1.0), nodes_peak_mib(cluster)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as consumer:
        async with load.running(writes_per_s):
            result = await asyncio.wrap_future(consumer.submit(catch_up, cluster.addresses, token, count))
    print(f"catching up: {count:,} changes in {result.seconds:.1f} s, {count / result.seconds:,.0f}/s")
    print(f"  meanwhile {writes_per_s} Sets/s, {latency_text(load.latencies)}")
    print(f"  peak memory of a node: {before_mib} MiB before, {nodes_peak_mib(cluster)} MiB after")
    print(
        f"  of the consumer: {result.bytes_before // MIB} MiB before, {result.bytes_peak // MIB} MiB after", flush=True
    )


async def measure(cluster: Cluster, changes: int, seconds: float, writes_per_s: int) -> None:
    async with AsyncClient(cluster.addresses, config=UNCOALESCED, timeout=SILENCE_S_MAX) as client:
        await write_changes(client, RECORDS)
        await measure_sets("no history", cluster, client, seconds)

        await client.admin.set_history(duration=86_400, bytes_max=1024 * 1024 * MIB)
        async with await client.watch(prefix="") as watch:
            token = watch.token
        await write_changes(client, changes)
        history = await history_of(client)
        files_mib = cluster.disk_bytes() // len(cluster.servers) // MIB
        print(f"history: counts as {history.bytes // MIB:,} MiB; a node has {files_mib:,} MiB of files")
        await measure_sets("growing history", cluster, client, seconds)
        await measure_catch_up(cluster, client, token, changes, writes_per_s)

        history = await history_of(client)
        await client.admin.set_history(bytes_max=max(MIB, history.largest_bytes))
        while (history := await history_of(client)).bytes < 0.99 * PARTITIONS * history.bytes_max:
            await write_changes(client, RECORDS)
        await measure_sets("full history", cluster, client, seconds)

        await client.admin.set_history(bytes_max=MIB)
        await measure_sets("shrinking history", cluster, client, seconds)
        freed_mib = (history.bytes - (await history_of(client)).bytes) / MIB
        print(f"  meanwhile {freed_mib:,.0f} of {history.bytes // MIB - PARTITIONS:,} MiB were freed")


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.jobs.history", description=__doc__)
    parser.add_argument("--changes", type=int, default=1_000_000, help="what the consumer misses (default: a million)")
    parser.add_argument("--engine", default="sqlite", help="the nodes' storage engine (default: sqlite)")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of each load of Sets (default: 10)")
    parser.add_argument("--writes-per-s", type=int, default=500, help="while the consumer catches up (default: 500)")
    found = parser.parse_args(arguments)
    if min(found.changes, found.seconds, found.writes_per_s) <= 0:
        parser.error("all numbers must be positive")
    RESULTS.mkdir(exist_ok=True)
    try:
        with (
            tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run,
            Cluster(
                Path(run), found.engine, options=["--partitions", str(PARTITIONS)], environment=UNSCRUBBED
            ) as nodes,
        ):
            nodes.wait_until_ready()
            asyncio.run(measure(nodes, found.changes, found.seconds, found.writes_per_s))
    except BenchmarkFailed as error:
        print(f"history: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
