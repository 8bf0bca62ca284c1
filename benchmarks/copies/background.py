"""`python -m benchmarks.copies.background RECORDS`: does work on all data grow faster than the data?

One node has the drill's records, and another run has a tenth of them. Each job is the command that an operator would
type, with its default time limits. The node starts anew before each, so that the peak memory is that of the job.
"""

import argparse
import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ringhold import AsyncClient
from ringhold.api.limits import MIB

from ..__main__ import positive
from ..harness.errors import BenchmarkFailed
from ..harness.plan import Progress
from ..harness.report import progress_printer, wide_console
from ..systems.servers import UNSCRUBBED, Cluster
from .folders import PROGRESS_S, add_folder_option, cluster_in, copy_folder, delete_data, loaded_folder, new_run_folder
from .ledger import Ledger
from .records import PREFIX, Dataset
from .traffic import Traffic

SETS_PER_S = 500
WRITING_S = 5.0
START = "start"
JOBS = {
    "du": "du",
    "scrub": "scrub",
    "backup": "backup create backups",
    "build": f"index create by_both --prefix {PREFIX.decode()} --field status --field total --wait",
    "drop": "index drop by_both --yes --wait",
    "delete": f"delete --prefix {PREFIX.decode()} --yes",
}


class Cost(NamedTuple):
    """The CPU time and the memory are those of the node."""

    job: str
    seconds: float
    cpu_s: float
    peak_memory_bytes: int

    def __str__(self) -> str:
        return f"{self.job}: {self.seconds:.1f} s, CPU {self.cpu_s:.1f} s, {self.peak_memory_bytes / MIB:.0f} MiB"


async def write_some(cluster: Cluster, dataset: Dataset) -> None:
    """So that the start after a kill has something to recover."""
    async with AsyncClient(cluster.addresses) as client:
        traffic = Traffic(client, Ledger(dataset))
        traffic.sets_share = 1.0
        async with traffic.running(SETS_PER_S):
            await asyncio.sleep(WRITING_S)
    if traffic.latencies.failures:
        raise BenchmarkFailed(traffic.latencies.failures[0])


def kill_and_start(cluster: Cluster) -> Cost:
    cluster.kill(0)
    began = time.monotonic()
    cluster.restart(0)
    cluster.wait_until_ready()
    return Cost(START, time.monotonic() - began, cluster.cpu_s(), cluster.servers[0].peak_resident_bytes())


def job_command(job: str, endpoint: str) -> list[str]:
    return [sys.executable, "-P", "-m", "ringhold", "--endpoints", endpoint, *JOBS[job].split()]


def run_job(cluster: Cluster, job: str, progress: Progress) -> Cost:
    """Raises BenchmarkFailed."""
    (node,) = cluster.servers
    command = job_command(job, node.address)
    output = cluster.folder / f"{job}.out"
    began, cpu_before_s = time.monotonic(), node.cpu_s()
    with output.open("w") as file, subprocess.Popen(command, cwd=cluster.folder, stdout=file, stderr=file) as process:
        try:
            while process.returncode is None:
                try:
                    process.wait(PROGRESS_S)
                except subprocess.TimeoutExpired:
                    progress(f"  ... {job}: {time.monotonic() - began:.0f} s, CPU {node.cpu_s() - cpu_before_s:.0f} s")
        finally:
            process.kill()
    if process.returncode:
        raise BenchmarkFailed(f"{job} has failed; see {output}")
    return Cost(job, time.monotonic() - began, node.cpu_s() - cpu_before_s, node.peak_resident_bytes())


def costs_of(dataset: Dataset, options: argparse.Namespace, progress: Progress) -> Iterator[Cost]:
    folder = new_run_folder(options.folder, f"background-{dataset.name}") / "cluster"
    copy_folder(loaded_folder(options.folder, dataset, progress), folder)
    with cluster_in(folder, dataset, environment=UNSCRUBBED) as cluster:
        cluster.wait_until_ready()
        for job in options.jobs:
            if job == START:
                asyncio.run(write_some(cluster, dataset))
                yield kill_and_start(cluster)
            else:
                yield run_job(cluster, job, progress)
                kill_and_start(cluster)
    delete_data(folder)


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.copies.background", description=__doc__)
    parser.add_argument("records", type=positive(int))
    parser.add_argument("--engine", default="rocksdb", choices=("rocksdb", "sqlite"), help="default: %(default)s")
    parser.add_argument("--jobs", nargs="+", choices=[START, *JOBS], default=[START, *JOBS], help="default: all")
    add_folder_option(parser)
    options = parser.parse_args(arguments)
    progress = progress_printer(wide_console())
    tenth: dict[str, Cost] = {}
    for cost in costs_of(Dataset(options.engine, max(1, options.records // 10), partitions=4), options, progress):
        tenth[cost.job] = cost
        progress(f"a tenth, {cost}")
    for cost in costs_of(Dataset(options.engine, options.records, partitions=4), options, progress):
        progress(f"all, {cost}; {cost.seconds / tenth[cost.job].seconds:.1f} times as long")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the node is stopped too
    main(sys.argv[1:])
