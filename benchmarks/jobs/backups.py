"""What `ringhold backup` costs: the stage `backup` of `python -m benchmarks.manual`."""

import asyncio
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from ringhold import AsyncClient, Client, Delete, Set
from ringhold.api.limits import KIB, MIB

from ..__main__ import RESULTS
from ..harness.bodies import VALUE, key_of
from ..harness.errors import BenchmarkFailed
from ..harness.steady_load import Latencies, SteadyLoad
from ..harness.tables import rounded, table
from ..systems.servers import Cluster

ENGINE = "rocksdb"
RECORDS = 200_000
CITIES = 1_000
LOAD_KEYS = 100
LOAD_PER_S = 300
WARM_UP_S = 3.0
REST_S = 10.0
SAMPLE_INTERVAL_S = 0.1
BATCH = 1_000


@dataclass(slots=True)
class CommandRun:
    """The duration of a command, and samples of its resident bytes and of those of the largest node."""

    seconds: float = 0.0
    command_bytes: list[int] = field(default_factory=list)
    node_bytes: list[int] = field(default_factory=list)


def resident_bytes(pid: int) -> int:
    """0 if the process has ended. Unlike smaps, this file costs the process nothing."""
    try:
        found = re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    except FileNotFoundError:
        return 0
    return int(found[1]) * KIB if found else 0


def running_cluster(stack: ExitStack, folder: Path) -> Cluster:
    cluster = stack.enter_context(Cluster(folder, ENGINE))
    cluster.wait_until_ready()
    return cluster


def key_text(number: int) -> str:
    return f"user-{number:011}"


def run_sampled(cluster: Cluster, *arguments: str) -> CommandRun:
    """Raises BenchmarkFailed."""
    options = ("--endpoints", ",".join(cluster.addresses), "--timeout", "60", "--output", "plain")
    command = [sys.executable, "-P", "-m", "ringhold", *arguments, *options]
    run, began = CommandRun(), time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            run.command_bytes.append(resident_bytes(process.pid))
            run.node_bytes.append(max(resident_bytes(each.process.pid) for each in cluster.servers))
            time.sleep(SAMPLE_INTERVAL_S)
    run.seconds = time.perf_counter() - began
    if process.returncode:
        raise BenchmarkFailed(f"`ringhold {' '.join(arguments)}` has failed")
    print(f"{' '.join(arguments[:2])}: {run.seconds:.1f} s", flush=True)
    return run


def rows_of(numbers: Iterable[int], rng: random.Random) -> Iterator[str]:
    """Their names are random, so that they compress no better than real ones."""
    for number in numbers:
        name, city = rng.randbytes(20).hex(), number % CITIES
        yield f'{{"id": "{key_text(number)}", "city": "city-{city}", "age": {number % 90}, "name": "{name}"}}\n'


async def backup_under_load(cluster: Cluster, place: Path) -> tuple[CommandRun, Latencies, Latencies]:
    """Returns the run, and the latencies at rest and during it. Raises BenchmarkFailed."""
    async with AsyncClient(cluster.addresses) as client:
        await client.batch([Set(key_of(number), VALUE) for number in range(LOAD_KEYS)])
        load = SteadyLoad(client, LOAD_KEYS)
        async with load.running(LOAD_PER_S):
            await asyncio.sleep(WARM_UP_S)
            rest = load.latencies = Latencies()
            await asyncio.sleep(REST_S)
            during = load.latencies = Latencies()
            run = await asyncio.to_thread(run_sampled, cluster, "backup", "create", str(place))
    if failures := rest.failures + during.failures:
        raise BenchmarkFailed(f"{len(failures)} operations have failed, the first with {failures[0]}")
    return run, rest, during


def change_one_percent(cluster: Cluster, records: int, rng: random.Random) -> int:
    """A fifth of the changes are deletions, and a fifth new keys. Returns the records of the cluster."""
    numbers = rng.sample(range(records), records // 100)
    operations = [
        Delete(key_text(number))
        if at % 5 == 0
        else Set(key_text(number + records * (at % 5 == 1)), row, indexes={"city": "moved", "age": number % 90})
        for at, (number, row) in enumerate(zip(numbers, rows_of(numbers, rng), strict=True))
    ]
    with Client(cluster.addresses, timeout=60) as client:
        for first in range(0, len(operations), BATCH):
            client.batch(operations[first : first + BATCH])
        return client.count()


def check_count(cluster: Cluster, records: int) -> None:
    with Client(cluster.addresses, timeout=60) as client:
        if (found := client.count()) != records:
            raise BenchmarkFailed(f"the restored cluster has {found} records instead of {records}")


def size_of(place: Path) -> int:
    return sum(path.stat().st_size for path in place.rglob("*") if path.is_file())


def cost_table(records: int) -> str:
    """Raises BenchmarkFailed."""
    rng = random.Random(1)
    with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as name:
        folder = Path(name)
        place, file = folder / "backups", folder / "rows.jsonl"
        with file.open("w") as rows:
            rows.writelines(rows_of(range(records), rng))
        with ExitStack() as stack:
            cluster = running_cluster(stack, folder / "source")
            load = run_sampled(cluster, "import", str(file), "--key", "id", "--index", "city", "--index", "age:number")
            full, rest, during = asyncio.run(backup_under_load(cluster, place))
            full_size, changed_records = size_of(place), change_one_percent(cluster, records, rng)
            increment = run_sampled(cluster, "backup", "create", str(place), "--incremental")
        increment_size = size_of(place) - full_size
        with ExitStack() as stack:
            cluster = running_cluster(stack, folder / "target")
            restore = run_sampled(cluster, "backup", "restore", str(place))
            check_count(cluster, changed_records)
    header = [f"{records:,} records, RocksDB", "Seconds", "Size, MiB", "Command's memory, MiB", "Node's memory, MiB"]
    lines = [
        line_of("Import", load),
        line_of("Full backup", full, rounded(full_size / MIB)),
        line_of("Incremental backup", increment, rounded(increment_size / MIB)),
        line_of("Restore of both", restore),
    ]
    rest_ms, during_ms = rounded(rest.percentiles.p99_ms), rounded(during.percentiles.p99_ms)
    remark = f"The client's p99 is {rest_ms} ms at rest, and {during_ms} ms during the full backup."
    return f"{table(header, lines)}\n\n{remark}"


def line_of(title: str, run: CommandRun, size: str = "") -> list[str]:
    peaks = [rounded(max(samples) / MIB) for samples in (run.command_bytes, run.node_bytes)]
    return [title, rounded(run.seconds), size, *peaks]
