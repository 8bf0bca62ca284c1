"""Loads a dataset once, and gives each run a copy of the loaded folder."""

import argparse
import asyncio
import os
import shutil
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from ringhold import AsyncClient
from ringhold.api.client.operations import Set
from ringhold.api.limits import MIB

from ..__main__ import RESULTS
from ..harness.plan import Progress
from ..harness.steady_load import write_all
from ..systems.servers import Cluster
from .records import PREFIX, Dataset, key_of

MEMORY_BYTES = 512 * MIB
BATCH_BYTES = MIB // 4
LOADERS = 4
PROGRESS_S = 30.0
QUIET_S = 40.0
"""Longer than the time after which an idle RocksDB engine begins to compact."""
IMMUTABLE_SUFFIXES = (".sst", ".blob")
"""RocksDB never changes these files, so copies of a folder can share them."""


def add_folder_option(parser: argparse.ArgumentParser) -> None:
    text = "keeps the loaded records for later runs, and the results and logs of each run (default: %(default)s)"
    parser.add_argument("--folder", type=lambda name: Path(name).resolve(), default=RESULTS / "copies", help=text)


def new_run_folder(parent: Path, name: str) -> Path:
    folder = parent / f"{time.strftime('%Y%m%d-%H%M%S')}-{name}"
    folder.mkdir(parents=True)
    return folder


def node_options(dataset: Dataset, memory_bytes: int = MEMORY_BYTES) -> list[str]:
    """Except for their memory, partitions and logs, the nodes have the default settings."""
    options = ["--memory-bytes", str(memory_bytes), "--partitions", str(dataset.partitions)]
    return [*options, "--log-level", "info", "--log-format", "json"]


def cluster_in(
    folder: Path,
    dataset: Dataset,
    environment: Mapping[str, str] | None = None,
    memory_bytes: int = MEMORY_BYTES,
) -> Cluster:
    options = node_options(dataset, memory_bytes)
    return Cluster(folder, dataset.engine, nodes=dataset.nodes, options=options, environment=environment)


def loaded_folder(parent: Path, dataset: Dataset, progress: Progress) -> Path:
    """The folder of a stopped cluster with the dataset, which is loaded if it is missing. Raises BenchmarkFailed."""

    def fill(folder: Path) -> None:
        with cluster_in(folder, dataset) as cluster:
            cluster.wait_until_ready()
            asyncio.run(load(cluster, dataset, progress))
            if dataset.engine == "rocksdb":
                wait_for_compactions(cluster, progress)

    return made_once(parent / dataset.name, fill)


def made_once(folder: Path, fill: Callable[[Path], object]) -> Path:
    """The folder gets its name only when it is complete, so that no run uses the rest of an interrupted load."""
    if folder.exists():
        return folder
    unfinished = folder.with_suffix(".loading")
    if unfinished.exists():
        shutil.rmtree(unfinished)
    unfinished.mkdir(parents=True)
    fill(unfinished)
    return unfinished.rename(folder)


async def load(cluster: Cluster, dataset: Dataset, progress: Progress) -> None:
    per_batch = BATCH_BYTES // dataset.value_bytes
    firsts = iter(range(0, dataset.records, per_batch))
    began = reported = time.monotonic()

    async def write(client: AsyncClient) -> None:
        nonlocal reported
        for first in firsts:
            numbers = range(first, min(first + per_batch, dataset.records))
            await write_all(client, [Set(key_of(number), dataset.value_of(number, 0)) for number in numbers])
            if time.monotonic() - reported > PROGRESS_S:
                reported = time.monotonic()
                progress(f"loading {dataset.name}: {first:,} records")

    async with AsyncClient(cluster.addresses, timeout=60.0) as client:
        for name in dataset.indexes:
            await client.create_index(name, prefix=PREFIX, fields=[name])
        await asyncio.gather(*(write(client) for _ in range(LOADERS)))
    progress(f"loaded {dataset.name} in {time.monotonic() - began:.0f} s")


def wait_for_compactions(cluster: Cluster, progress: Progress) -> None:
    """After a load the engine compacts its tables. Otherwise each run would pay for that again."""
    while True:
        progress("waiting for compactions")
        before = sum(server.written_bytes() for server in cluster.servers)
        time.sleep(QUIET_S)
        if sum(server.written_bytes() for server in cluster.servers) - before < MIB:
            return


def copy_folder(loaded: Path, target: Path) -> None:
    """Copy the data of a stopped cluster within one file system, without the output of its processes."""

    def copy_file(source: str, destination: str) -> None:
        if source.endswith(IMMUTABLE_SUFFIXES):
            os.link(source, destination)
        else:
            shutil.copy2(source, destination)
            with Path(destination).open("rb") as file:
                os.fsync(file.fileno())  # or the first sync of the server would have to write it all

    shutil.copytree(loaded, target, symlinks=True, copy_function=copy_file)
    for log in target.glob("*.log"):
        log.unlink()


def delete_data(folder: Path) -> None:
    """Delete the folders of stopped servers, and keep their output."""
    for path in folder.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
