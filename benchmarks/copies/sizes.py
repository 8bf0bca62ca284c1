"""`python -m benchmarks.copies.sizes RECORDS`: the disk space of the drill's records, and what a Set writes.

One node has the records. The bytes are those that its process writes to files, with the Raft log and with the
checkpoints and compactions that fall into the run.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from ringhold import AsyncClient
from ringhold.api.limits import MIB

from ..__main__ import positive
from ..harness.errors import BenchmarkFailed
from ..harness.steady_load import UNCOALESCED, SteadyLoad
from ..systems.servers import UNSCRUBBED, Server, disk_bytes_of
from .changes import name_of
from .folders import add_folder_option, cluster_in, copy_folder, loaded_folder
from .ledger import Ledger
from .records import Dataset
from .traffic import Traffic

SETS_PER_S = 300


async def measure_sets(node: Server, dataset: Dataset, seconds: float) -> None:
    async with AsyncClient([node.address], config=UNCOALESCED) as client:
        loads = {
            "100 bytes without indexes": SteadyLoad(client, dataset.records),
            "500 bytes with three indexes": Traffic(client, Ledger(dataset)),
        }
        for title, load in loads.items():
            load.sets_share = 1.0
            before = node.written_bytes()
            async with load.running(SETS_PER_S):
                await asyncio.sleep(seconds)
            if load.latencies.failures:
                raise BenchmarkFailed(load.latencies.failures[0])
            written = (node.written_bytes() - before) / len(load.latencies.seconds)
            print(f"written for a Set of {title}: {written / 1024:.2f} KiB")


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.copies.sizes", description=__doc__)
    parser.add_argument("records", type=positive(int))
    parser.add_argument("--engine", default="rocksdb", choices=("rocksdb", "sqlite"), help="default: %(default)s")
    parser.add_argument("--seconds", type=positive(float), default=40.0, help="of each load (default: %(default)s)")
    add_folder_option(parser)
    options = parser.parse_args(arguments)
    dataset = Dataset(options.engine, options.records, partitions=4)
    loaded = loaded_folder(options.folder, dataset, print)
    print(f"disk for a record: {disk_bytes_of(loaded / name_of(0) / 'engine') / dataset.records:.0f} bytes")
    with tempfile.TemporaryDirectory(dir=options.folder) as scratch:
        folder = Path(scratch, "cluster")
        copy_folder(loaded, folder)
        with cluster_in(folder, dataset, environment=UNSCRUBBED) as cluster:
            cluster.wait_until_ready()
            (node,) = cluster.servers
            asyncio.run(measure_sets(node, dataset, options.seconds))
            print(f"peak memory: {node.peak_resident_bytes() / MIB:.0f} MiB")


if __name__ == "__main__":
    main(sys.argv[1:])
