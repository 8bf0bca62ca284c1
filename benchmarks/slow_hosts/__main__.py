"""`python -m benchmarks.slow_hosts`: do calls fail during maintenance if the nodes have a CPU limit?

The benchmark measures the capacity of three limited nodes at rest, and offers 60 % of it during each operation. Then it
overloads them. The exit code is 1 if a call failed before the overload, or an answer was wrong. Needs Linux and root.
"""

import argparse
import asyncio
import signal
import sys
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from ringhold import AsyncClient

from ..__main__ import positive
from ..copies.background import JOBS, job_command
from ..copies.changes import Changes
from ..copies.folders import add_folder_option, delete_data, load, new_run_folder, node_options
from ..copies.ledger import Ledger
from ..copies.records import Dataset
from ..copies.traffic import Traffic
from ..errors import BenchmarkFailed
from ..plan import Progress
from ..report import progress_printer, wide_console
from ..steady_load import Latencies, frequent_failures
from .cluster import SlowCluster, slow_cluster

STEPS = ("rest", "join", "decommission", "restart", "build", "scrub", "backup", "overload")
PARTITIONS = 32
LOAD_SHARE = 0.6
OVERLOAD_FACTOR = 8.0
"""Larger batches let the nodes complete two to three times the writes of the measured capacity."""
WRITES_SHARE = 0.4
QUERIES_SHARE_OF_READS = 1 / 6
WARM_UP_S = 3.0
STEADY_S = 10.0
STEP_S_MAX = 900.0


async def run_job(cluster: SlowCluster, job: str) -> None:
    command = job_command(job, cluster.addresses[0])
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
    process = await asyncio.create_subprocess_exec(*command, cwd=cluster.folder, **pipes)
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise BenchmarkFailed(f"{job} failed: {output.decode()}")


async def run_step(step: str, cluster: SlowCluster, changes: Changes) -> None:
    if step in JOBS:
        await run_job(cluster, step)
    elif step == "join":
        await changes.join()
    elif step == "decommission":
        await changes.decommission_newest()
    elif step == "restart":
        await changes.restart_each()
    else:
        await asyncio.sleep(STEADY_S)


def summary(latencies: Latencies) -> str:
    failed = Counter(message.partition(":")[0] for message in latencies.failures)
    return (
        f"{len(latencies.seconds):,} calls, failed {dict(failed) or 0}; median {latencies.percentiles.p50_ms:.0f} ms, "
        f"p99 {latencies.percentiles.p99_ms:.0f} ms, slowest {latencies.longest_s:.1f} s"
    )


async def run(options: argparse.Namespace, dataset: Dataset, cluster: SlowCluster, progress: Progress) -> int:
    """Returns the number of calls that failed without overload."""
    await load(cluster, dataset, progress)
    async with AsyncClient(cluster.addresses) as client, AsyncClient(cluster.addresses) as operator:
        changes = Changes(cluster, operator, poll_s=2.0)
        await changes.settle()
        cluster.limit_cpu(options.cores)
        traffic = Traffic(client, Ledger(dataset), QUERIES_SHARE_OF_READS)
        traffic.sets_share = WRITES_SHARE
        await traffic.saturation_rate_per_s(WARM_UP_S)
        capacity = await traffic.saturation_rate_per_s(STEADY_S)
        progress(f"capacity: {capacity:.0f} calls/s")
        failed = 0
        for step in options.steps:
            latencies = traffic.latencies = Latencies()
            per_s = capacity * (OVERLOAD_FACTOR if step == "overload" else LOAD_SHARE)
            began = time.monotonic()
            async with asyncio.timeout(STEP_S_MAX), traffic.running(per_s):
                await run_step(step, cluster, changes)
            progress(f"{step}: {time.monotonic() - began:.0f} s; {summary(latencies)}")
            if step == "overload":
                if latencies.failures:
                    progress(f"  the median call that failed took {median(latencies.failure_seconds):.2f} s")
                continue
            failed += len(latencies.failures)
            for message, count in frequent_failures(latencies.failures).items():
                progress(f"  {count} times: {message}")
        await traffic.ledger.check_records(operator.scan(timeout=60.0))
        return failed


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.slow_hosts", description=__doc__)
    add = parser.add_argument
    add("--runs", type=positive(int), default=3, help="each with a new cluster (default: %(default)s)")
    add("--records", type=positive(int), default=12_000, help="of 500 bytes, with three indexes (default: %(default)s)")
    add("--cores", type=positive(float), default=0.25, help="the CPU limit of each node (default: %(default)s)")
    add("--round-trip-ms", type=positive(float), default=2.0, help="default: %(default)s")
    add("--engine", default="rocksdb", choices=("rocksdb", "sqlite"), help="default: %(default)s")
    add("--steps", nargs="+", choices=STEPS, default=STEPS, help="default: all")
    add("--source", type=Path, help="a clone whose code the nodes run")
    add_folder_option(parser)
    options = parser.parse_args(arguments)
    progress = progress_printer(wide_console())
    dataset = Dataset(options.engine, options.records, PARTITIONS)
    round_trip_s = options.round_trip_ms / 1000
    settings = node_options(dataset)
    failed = 0
    for _ in range(options.runs):
        folder = new_run_folder(options.folder, "slow-hosts")
        progress(f"logs are in {folder}")
        with slow_cluster(folder, dataset.engine, options.source, round_trip_s=round_trip_s, options=settings) as nodes:
            failed += asyncio.run(run(options, dataset, nodes, progress))
        delete_data(folder)
    progress(f"{failed} calls failed without overload")
    return 1 if failed else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the nodes are stopped too
    sys.exit(main(sys.argv[1:]))
