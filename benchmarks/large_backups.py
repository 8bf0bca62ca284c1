"""`python -m benchmarks.large_backups MIB`: an archiver, a standby and `restore --at` with one large partition.

Each cluster is one node. The values are random, so that nothing compresses. Both copies are compared with the source.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from ringhold import Client, Set
from ringhold.api.backup.continuous.moments import time_text
from ringhold.api.limits import KIB, MIB

from .__main__ import positive
from .backups import ENGINE, resident_bytes, run_sampled
from .bodies import key_of
from .bulk import command_of, running_cluster
from .continuous_backups import PATIENCE_S, POLL_S
from .errors import BenchmarkFailed
from .servers import Cluster

VALUE_BYTES = 16 * KIB
CHANGED_EVERY = 10


def write(client: Client, numbers: range) -> None:
    size = MIB // VALUE_BYTES
    for first in range(0, len(numbers), size):
        for result in client.batch([Set(key_of(each), os.urandom(VALUE_BYTES)) for each in numbers[first:][:size]]):
            if isinstance(result, Exception):
                raise BenchmarkFailed(f"a write has failed: {result}")


def checksums_of(client: Client) -> dict[bytes, int]:
    return {each.key: zlib.crc32(each.value) for each in client.scan()}


def report(step: str, seconds: float, command_bytes: int) -> None:
    print(f"| {step} | {seconds:.1f} | {command_bytes / MIB:.0f} |", flush=True)


def wait_for(step: str, process: subprocess.Popen[bytes], is_done: Callable[[], object]) -> None:
    began = time.monotonic()
    peak_bytes = resident_bytes(process.pid)
    while not is_done():
        if process.poll() is not None or time.monotonic() > began + PATIENCE_S:
            raise BenchmarkFailed(f"{step} has failed")
        peak_bytes = max(peak_bytes, resident_bytes(process.pid))
        time.sleep(POLL_S)
    report(step, time.monotonic() - began, peak_bytes)


def measure(stack: ExitStack, folder: Path, records: int) -> None:
    place = str(folder / "backups")

    def cluster_named(name: str) -> tuple[Cluster, Client]:
        cluster = running_cluster(stack, folder / name, ENGINE, 1, ["--partitions", "1", "--replication-factor", "1"])
        return cluster, stack.enter_context(Client(cluster.addresses, timeout=60))

    def start(cluster: Cluster, *arguments: str) -> subprocess.Popen[bytes]:
        process = stack.enter_context(subprocess.Popen(command_of(cluster, "backup", *arguments)))
        stack.callback(process.terminate)
        return process

    def last_point_ms() -> int:
        followed = source.admin.status().continuous_backup
        return followed.last_point_ms if followed else 0

    source_cluster, source = cluster_named("source")
    write(source, range(records))
    print("| | s | memory of the command, MiB |\n|---|--:|--:|", flush=True)
    archiver = start(source_cluster, "follow", place, "--every", "2s")
    wait_for("`follow`, up to its first point", archiver, last_point_ms)
    standby_cluster, standby = cluster_named("standby")
    keeper = start(standby_cluster, "restore", place, "--follow")
    wait_for("filling a standby", keeper, lambda: standby.admin.backups.mode().point_ms)
    write(source, range(0, records, CHANGED_EVERY))
    wanted = checksums_of(source)
    # A point gets its time after its instant, so only the second one from now surely has all changes.
    for step in ("the point after a tenth has changed", "the next point"):
        at_ms = max(last_point_ms(), time.time_ns() // 1_000_000)
        wait_for(step, archiver, lambda at_ms=at_ms: last_point_ms() > at_ms)
    at_ms = last_point_ms()
    wait_for("the standby has it", keeper, lambda: standby.admin.backups.mode().point_ms >= at_ms)
    if checksums_of(standby) != wanted:
        raise BenchmarkFailed("the standby differs from its source")
    source.delete(key_of(0))
    restored_cluster, restored = cluster_named("restored")
    run = run_sampled(restored_cluster, "backup", "restore", place, "--at", time_text(at_ms))
    report("`restore --at`", run.seconds, max(run.command_bytes))
    if checksums_of(restored) != wanted:
        raise BenchmarkFailed("the restored cluster differs from its source")


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.large_backups", description=__doc__)
    parser.add_argument("mib", type=positive(int), help="the size of the partition; TMPDIR needs six times as much")
    options = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        measure(stack, Path(folder), options.mib * MIB // VALUE_BYTES)


if __name__ == "__main__":
    main(sys.argv[1:])
