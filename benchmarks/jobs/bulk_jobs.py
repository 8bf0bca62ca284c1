"""Times bulk jobs on three nodes, side by side with another release: `python -m benchmarks.jobs.bulk_jobs --help`.

Each engine and release gets a new cluster, which runs the rows of `JOBS` in their order. The client is always this one.
"""

import argparse
import asyncio
import random
import statistics
import subprocess
import sys
import tarfile
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from io import BytesIO
from itertools import product
from pathlib import Path
from typing import NamedTuple

from ringhold import AsyncClient, Set

from ..harness.bodies import VALUE, key_of
from ..harness.errors import BenchmarkFailed
from ..harness.steady_load import UNCOALESCED, Latencies, SteadyLoad, write_all
from ..systems.servers import POLL_S, UNSCRUBBED, Cluster, samples_of

REPOSITORY = Path(__file__).resolve().parents[2]
ENGINES = ("sqlite", "rocksdb")
PREFIX = "item/"
BATCH_RECORDS = 2_000
LOAD_RECORDS = 1_000
"""The steady load has its own records, which no index covers."""
CITIES = 10
REST_S = 2.0
"""The pause before each job, in which the engines end the work of the last one."""
BASELINE_S = 6.0
"""How long a steady load runs before a job, so that the nodes know its usual latency."""
TIMEOUT_S = 60.0
MIB = 2**20


@dataclass(frozen=True, slots=True)
class Subject:
    """What a job works on."""

    cluster: Cluster
    client: AsyncClient
    records: int


Action = Callable[[Subject], Awaitable[None]]


async def nothing(_: Subject) -> None:
    pass


class Job(NamedTuple):
    """Only `run` is timed. `prepare` makes what it needs, and `check` also restores the records that it has deleted."""

    run: Action
    prepare: Action = nothing
    check: Action = nothing


def record_of(number: int) -> Set:
    """Keys and serial numbers are distinct, and in two unrelated random orders."""
    rng = random.Random(number)
    fields = f'"serial": "{rng.getrandbits(40):010x}{number}", "city": "c{number % CITIES}", "visits": 0'
    return Set(f"{PREFIX}{rng.getrandbits(24):06x}{number}", f'{{{fields}, "note": "{rng.randbytes(50).hex()}"}}')


async def load(subject: Subject) -> None:
    for start in range(0, subject.records, BATCH_RECORDS):
        numbers = range(start, min(start + BATCH_RECORDS, subject.records))
        await write_all(subject.client, [*map(record_of, numbers)])
    await write_all(subject.client, [Set(key_of(number), VALUE) for number in range(LOAD_RECORDS)])


async def build(subject: Subject) -> None:
    await subject.client.create_index("by_city", prefix=PREFIX, fields=["city"])


async def build_unique(subject: Subject) -> None:
    await subject.client.create_index("by_serial", prefix=PREFIX, fields=["serial"], unique=True)


async def rebuild(subject: Subject) -> None:
    """The job ends when the old entries are gone too."""
    await subject.client.rebuild_index("by_city")
    await wait_for_builders(subject)


async def drop(subject: Subject) -> None:
    await subject.client.drop_index("by_city")
    await wait_for_builders(subject)


async def wait_for_builders(subject: Subject) -> None:
    def is_busy() -> bool:
        return any(each.value for each in samples_of(subject.cluster.http, "ringhold_index_build_partitions"))

    while await asyncio.to_thread(is_busy):  # noqa: ASYNC110 - the nodes are other processes
        await asyncio.sleep(POLL_S)


def has_all_records(field: str) -> Action:
    async def check(subject: Subject) -> None:
        if (count := await subject.client.query({field: {"$gte": ""}}, prefix=PREFIX).count()) != subject.records:
            raise BenchmarkFailed(f"the index on {field} has {count} of {subject.records} records")

    return check


def expect(count: int, expected: int) -> None:
    if count != expected:
        raise BenchmarkFailed(f"a job has changed {count} records instead of {expected}")


def in_city(subject: Subject, city: int) -> range:
    return range(city, subject.records, CITIES)


async def update(subject: Subject) -> None:
    query = subject.client.query({"city": "c1"}, prefix=PREFIX)
    expect(await query.patch(add={"visits": 1}), len(in_city(subject, 1)))


async def delete(subject: Subject) -> None:
    expect(await subject.client.query({"city": "c0"}, prefix=PREFIX).delete(), len(in_city(subject, 0)))


async def delete_below(subject: Subject) -> None:
    """The same records as `delete`, but a range of values is not in the order of keys."""
    expect(await subject.client.query({"city": {"$lt": "c1"}}, prefix=PREFIX).delete(), len(in_city(subject, 0)))


async def restore_city(subject: Subject) -> None:
    await subject.client.set_many({each.key: each.value for each in map(record_of, in_city(subject, 0))})


async def delete_all(subject: Subject) -> None:
    expect(await subject.client.delete_range(prefix=PREFIX), subject.records)


JOBS: Mapping[str, Job] = {
    "build": Job(build, check=has_all_records("city")),
    "rebuild": Job(rebuild, prepare=build, check=has_all_records("city")),
    "update": Job(update, prepare=build),
    "delete": Job(delete, prepare=build, check=restore_city),
    "delete_below": Job(delete_below, prepare=build, check=restore_city),
    "delete_range": Job(delete_all, prepare=build, check=load),
    "drop": Job(drop, prepare=build),
    "unique": Job(build_unique, check=has_all_records("serial")),
}
"""The unique index comes last, because nodes would collect its claims during later jobs."""


class Figures(NamedTuple):
    """`peak_bytes` is the most that any node has used during the job. `p99_ms` is 0 without a steady load."""

    seconds: float
    cpu_s: float
    peak_bytes: float
    elections: float
    p99_ms: float
    failures: float


def elections_in(cluster: Cluster) -> float:
    return sum(each.value for each in samples_of(cluster.http, "ringhold_leader_changes"))


async def measure(job: Job, subject: Subject, steady: SteadyLoad, per_s: float) -> Figures:
    cluster = subject.cluster
    await job.prepare(subject)
    await asyncio.sleep(REST_S)
    elections, during = elections_in(cluster), Latencies()
    async with AsyncExitStack() as stack:
        if per_s:
            await stack.enter_async_context(steady.running(per_s))
            await asyncio.sleep(BASELINE_S)
        for server in cluster.servers:
            server.reset_peak_resident_bytes()
        steady.latencies = during
        began, cpu_before_s = time.perf_counter(), cluster.cpu_s()
        await job.run(subject)
        seconds, cpu_s = time.perf_counter() - began, cluster.cpu_s() - cpu_before_s
        steady.latencies = Latencies()
    peak_bytes = max(server.peak_resident_bytes() for server in cluster.servers)
    p99_ms = during.percentiles.p99_ms if during.seconds else 0.0
    figures = Figures(seconds, cpu_s, peak_bytes, elections_in(cluster) - elections, p99_ms, len(during.failures))
    await job.check(subject)
    return figures


async def run_jobs(cluster: Cluster, arguments: argparse.Namespace) -> dict[str, Figures]:
    async with (
        AsyncClient(cluster.addresses, timeout=TIMEOUT_S) as client,
        AsyncClient(cluster.addresses, config=UNCOALESCED) as steady_client,
    ):
        subject = Subject(cluster, client, arguments.records)
        steady = SteadyLoad(steady_client, LOAD_RECORDS, sets_share=arguments.sets_share)
        await load(subject)
        names = [name for name in JOBS if name in arguments.jobs]
        return {name: await measure(JOBS[name], subject, steady, arguments.load) for name in names}


def source_of(baseline: str, folder: Path) -> Path:
    """The folder of the package `ringhold` that `--baseline` names."""
    if Path(baseline).is_dir():
        return Path(baseline)
    archive = subprocess.check_output(["git", "-C", str(REPOSITORY), "archive", baseline])
    with tarfile.open(fileobj=BytesIO(archive)) as files:
        files.extractall(folder / "baseline")
    return folder / "baseline"


def summary(rounds: Sequence[Figures]) -> Figures:
    """Medians, but the sums of what must not happen."""
    medians = Figures(*map(statistics.median, zip(*rounds, strict=True)))
    return medians._replace(elections=sum(it.elections for it in rounds), failures=sum(it.failures for it in rounds))


def cell(values: Sequence[float], digits: int) -> str:
    """This release, and the baseline if there is one.

    >>> cell([1.0, 4.0], 1)
    '1.0 / 4.0 = 0.25'
    """
    ratio = f" = {values[0] / values[1]:.2f}" if digits and len(values) > 1 and values[1] else ""
    return " / ".join(f"{each:.{digits}f}" for each in values) + ratio


def row_of(job: str, engine: str, releases: Sequence[Figures]) -> str:
    seconds, cpu_s, peak_bytes, elections, p99_ms, failures = zip(*releases, strict=True)
    cells = [cell(seconds, 2), cell(cpu_s, 1), cell([each / MIB for each in peak_bytes], 0), cell(elections, 0)]
    cells += [cell(p99_ms, 1), cell(failures, 0)] if any(p99_ms) else ["", ""]
    return f"| {' | '.join([job, engine, *cells])} |"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benchmarks.jobs.bulk_jobs", description=__doc__)
    parser.add_argument("--jobs", nargs="+", choices=list(JOBS), default=list(JOBS))
    parser.add_argument("--engines", nargs="+", choices=ENGINES, default=ENGINES)
    parser.add_argument("--records", type=int, default=50_000, help="default: %(default)s")
    parser.add_argument("--baseline", help="a commit, a clone, or the folder of an installed package `ringhold`")
    parser.add_argument("--load", type=float, default=0, metavar="PER_S", help="Gets and Sets beside each job")
    parser.add_argument("--sets-share", type=float, default=0.5, help="of that load (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=1, help="the releases take turns (default: %(default)s)")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    print("| Job | Engine | Seconds | Node CPU, s | Peak of a node, MiB | Elections | p99, ms | Failed calls |")
    print("|---|---|--:|--:|--:|--:|--:|--:|", flush=True)
    with tempfile.TemporaryDirectory(prefix="ringhold-jobs-") as scratch:
        sources = [None, *([source_of(arguments.baseline, Path(scratch))] if arguments.baseline else [])]
        for engine in arguments.engines:
            found: defaultdict[str, defaultdict[Path | None, list[Figures]]] = defaultdict(lambda: defaultdict(list))
            for _, source in product(range(arguments.rounds), sources):
                with (
                    tempfile.TemporaryDirectory(dir=scratch) as folder,
                    Cluster(Path(folder), engine, source, environment=UNSCRUBBED) as cluster,
                ):
                    cluster.wait_until_ready()
                    for job, figures in asyncio.run(run_jobs(cluster, arguments)).items():
                        found[job][source].append(figures)
            for job, by_source in found.items():
                print(row_of(job, engine, [summary(by_source[source]) for source in sources]), flush=True)


if __name__ == "__main__":
    try:
        main()
    except BenchmarkFailed as error:
        sys.exit(str(error))
