"""`python -m benchmarks.large_values`: what large values cost small keys, and how their space returns.

Two single nodes run side by side, one with 150 values of 1 MB, and get the same requests in turns. Then the large
values are deleted. `--steps` measures the background work of the sqlite engine instead, without a node.
"""

import argparse
import asyncio
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from statistics import mean, median, quantiles

from ringhold import Client, KeyNotFound
from ringhold.node.storage.engine import WriteBatch
from ringhold.node.storage.sqlite import SqliteEngine

from .errors import BenchmarkFailed
from .servers import Cluster

RESULTS = Path(__file__).with_name("results")
MB = 1_000_000
LARGE_VALUES = 150
ROUNDS, CALLS = 5, 200
IDLE_S_MAX, STEADY_S = 600, 20


def get_absent(client: Client, key: str) -> None:
    with suppress(KeyNotFound):
        client.get(f"{key}/absent")


REQUESTS: Mapping[str, Callable[[Client, str], object]] = {
    "Set of one byte": lambda client, key: client.set(key, "x"),
    "Get": lambda client, key: client.get(key),
    "Get of an absent key": get_absent,
    "scan of one key": lambda client, key: list(client.scan(prefix=key)),
}


def measure_nodes(folder: Path, engine: str, source: Path | None) -> None:
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(
                Cluster(folder / name, engine, source, nodes=1, environment={"RINGHOLD_SCRUB_BYTES_PER_S": "0"})
            )
            for name in ("empty", "large")
        ]
        for node in nodes:
            node.wait_until_ready()
        clients = [stack.enter_context(Client(node.addresses, timeout=60)) for node in nodes]
        rng = Random(1)
        for number in range(LARGE_VALUES):
            clients[1].set(f"large/{number}", rng.randbytes(MB))
        for name, request in REQUESTS.items():
            costs: list[list[float]] = [[], []]
            for round_ in range(ROUNDS):
                for node, client, cost in zip(nodes, clients, costs, strict=True):
                    before = node.cpu_s()
                    for number in range(CALLS):
                        request(client, f"small/{round_}/{number:03}")
                    cost.append((node.cpu_s() - before) / CALLS * 1e6)
            empty, large = map(mean, costs)  # the system counts CPU time in steps of 10 ms
            print(f"{name}: {empty:,.0f} µs of CPU time, {large:,.0f} µs with large values: {large / empty:.2f} times")
        full = nodes[1].disk_bytes()
        clients[1].delete_range(prefix="large/")
        deleted_at = shrunk_at = time.monotonic()
        smallest = full
        while time.monotonic() < (deleted_at + IDLE_S_MAX if smallest > full // 2 else shrunk_at + STEADY_S):
            if (size := nodes[1].disk_bytes()) < smallest - MB:
                smallest, shrunk_at = size, time.monotonic()
            time.sleep(1)
        print(
            f"data directory: {full / MB:.0f} MB, and {smallest / MB:.0f} MB {shrunk_at - deleted_at:.0f} s after the "
            f"deletion; the other node has {nodes[0].disk_bytes() / MB:.0f} MB"
        )


async def measure_steps(folder: Path, value_bytes: int, count: int) -> None:
    """Each kind of work on the same rows. A step's CPU time includes its checkpoint, for which no write waits."""

    async def report(work: str, engine: SqliteEngine) -> None:
        costs, has_more = [], True
        while has_more:
            before = time.process_time()
            has_more = await engine.maintain()
            costs.append((time.process_time() - before) * 1000)
        print(
            f"{count:,} values of {value_bytes:,} B, {work}: {len(costs):,} steps, {sum(costs) / 1000:.1f} s of CPU "
            f"time; a step takes {median(costs):.1f} ms, the 99th percentile {quantiles(costs, n=100)[-1]:.1f} ms; "
            f"{engine.stats().disk_bytes / MB:.0f} MB afterwards"
        )

    keys, per_batch = [b"%09d" % number for number in range(count)], max(1, MB // value_bytes)
    for work in ("rewrite", "conversion"):
        with tempfile.TemporaryDirectory(dir=folder) as name:
            if work == "rewrite":
                with closing(sqlite3.connect(Path(name, "rows.sqlite"))) as database:
                    database.executescript("PRAGMA auto_vacuum=0; PRAGMA journal_mode=WAL")  # as in format 2
            with closing(SqliteEngine(Path(name))) as engine:
                for at in range(0, count, per_batch):
                    engine.write(WriteBatch(dict.fromkeys(keys[at : at + per_batch], bytes(value_bytes))))
                    await engine.sync()
                engine.allow_format(3)
                await report(work, engine)
                if work == "conversion":
                    engine.write(WriteBatch(range_deletes=[(keys[0], keys[count // 2])]))
                    await report("return of the first half", engine)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.large_values", description=__doc__)
    parser.add_argument("--engine", default="sqlite", help="the nodes' storage engine (default: sqlite)")
    parser.add_argument("--source", type=Path, help="another clone, whose code the nodes run")
    parser.add_argument("--steps", action="store_true", help="measure the steps of the maintenance of sqlite")
    found = parser.parse_args(arguments)
    RESULTS.mkdir(exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run:
            if found.steps:
                for value_bytes, count in ((MB, LARGE_VALUES), (100, 500_000)):
                    asyncio.run(measure_steps(Path(run), value_bytes, count))
            else:
                measure_nodes(Path(run), found.engine, found.source)
    except BenchmarkFailed as error:
        print(f"large_values: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
