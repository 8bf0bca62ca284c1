"""Shows how the cost of bulk jobs grows with the records, on one node: `python -m benchmarks.jobs.growth --help`.

The records are loaded once for each engine and size, and each job gets a copy of that data directory.
"""

import argparse
import asyncio
import json
import shutil
import sys
import tempfile
from collections.abc import Mapping
from itertools import product
from pathlib import Path

from ringhold import AsyncClient, Set

from ..harness.errors import BenchmarkFailed
from ..harness.steady_load import write_all
from ..systems.servers import POLL_S, UNSCRUBBED, Cluster, samples_of
from . import bulk_jobs
from .bulk_jobs import BATCH_RECORDS, ENGINES, MIB, PREFIX, TIMEOUT_S, Job, Subject, expect, in_city, record_of

SIZES = (6_000, 60_000, 600_000)


async def load(subject: Subject) -> None:
    """The entries of one index are in the order of the keys within each value, and those of the other are not."""
    await bulk_jobs.build(subject)
    await subject.client.create_index("by_serial", prefix=PREFIX, fields=["serial"])
    await bulk_jobs.load(subject)


async def build(subject: Subject) -> None:
    await subject.client.create_index("by_note", prefix=PREFIX, fields=["note"])


async def drop(subject: Subject) -> None:
    await subject.client.drop_index("by_serial")
    await bulk_jobs.wait_for_builders(subject)


async def delete_filtered(subject: Subject) -> None:
    expect(await subject.client.delete_range(prefix=PREFIX, filter={"city": "c0"}), len(in_city(subject, 0)))


async def expire(subject: Subject) -> None:
    """Includes the writes that give a tenth of the records a TTL."""

    def stored() -> float:
        return sum(each.value for each in samples_of(subject.cluster.http, "ringhold_keys"))

    records = [*map(record_of, in_city(subject, 0))]
    left = await asyncio.to_thread(stored) - len(records)
    for start in range(0, len(records), BATCH_RECORDS):
        await write_all(subject.client, [Set(it.key, it.value, ttl=1) for it in records[start : start + BATCH_RECORDS]])
    while await asyncio.to_thread(stored) > left:  # noqa: ASYNC110 - the node is another process
        await asyncio.sleep(POLL_S)


async def import_more(subject: Subject) -> None:
    """Adds a tenth to the records."""
    path = subject.cluster.folder / "more.jsonl"
    records = map(record_of, range(subject.records, subject.records + subject.records // 10))
    path.write_text("".join(f"{json.dumps({'id': it.key, **json.loads(it.value)})}\n" for it in records))
    command = ["-P", "-m", "ringhold", "--endpoints", subject.cluster.addresses[0], "import", str(path), "--key", "id"]
    process = await asyncio.create_subprocess_exec(sys.executable, *command, stdout=asyncio.subprocess.DEVNULL)
    if await process.wait():
        raise BenchmarkFailed(f"the import ended with {process.returncode}")


JOBS: Mapping[str, Job] = {
    "delete_range": Job(bulk_jobs.delete_all),
    "delete_filtered": Job(delete_filtered),
    "delete": Job(bulk_jobs.delete),
    "update": Job(bulk_jobs.update),
    "build": Job(build, check=bulk_jobs.has_all_records("note")),
    "drop": Job(drop),
    "expire": Job(expire),
    "import": Job(import_more),
}


async def measure(job: Job, cluster: Cluster, records: int) -> tuple[float, int]:
    """The node's CPU seconds and written bytes."""
    (node,) = cluster.servers
    async with AsyncClient(cluster.addresses, timeout=TIMEOUT_S) as client:
        subject = Subject(cluster, client, records)
        cpu_before_s, written_before = node.cpu_s(), node.written_bytes()
        await job.run(subject)
        figures = node.cpu_s() - cpu_before_s, node.written_bytes() - written_before
        await job.check(subject)
    return figures


def run(job: Job, folder: Path, engine: str, source: Path | None, records: int) -> tuple[float, int]:
    with Cluster(folder, engine, source, nodes=1, environment=UNSCRUBBED) as cluster:
        cluster.wait_until_ready()
        return asyncio.run(measure(job, cluster, records))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benchmarks.jobs.growth", description=__doc__)
    parser.add_argument("--jobs", nargs="+", choices=list(JOBS), default=list(JOBS))
    parser.add_argument("--engines", nargs="+", choices=ENGINES, default=ENGINES)
    parser.add_argument("--records", nargs="+", type=int, default=SIZES, help="default: %(default)s")
    parser.add_argument("--source", type=Path, metavar="CLONE", help="the nodes run the code of this clone")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep or reuse the loaded data directories")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    print("| Job | Engine | Records | Node CPU, s | Written, MiB |")
    print("|---|---|--:|--:|--:|", flush=True)
    with tempfile.TemporaryDirectory(prefix="ringhold-growth-") as scratch:
        trial = Path(scratch, "trial")
        for engine, records in product(arguments.engines, arguments.records):
            loaded = Path(arguments.keep or scratch, f"{engine}-{records}")
            if not loaded.exists():
                run(Job(load), trial, engine, arguments.source, records)
                loaded.parent.mkdir(parents=True, exist_ok=True)
                shutil.move(trial, loaded)
            for name in arguments.jobs:
                shutil.copytree(loaded, trial, symlinks=True)
                cpu_s, written = run(JOBS[name], trial, engine, arguments.source, records)
                shutil.rmtree(trial)
                print(f"| {name} | {engine} | {records:,} | {cpu_s:.2f} | {written / MIB:.1f} |", flush=True)


if __name__ == "__main__":
    try:
        main()
    except BenchmarkFailed as error:
        sys.exit(str(error))
