"""`python -m benchmarks.engines`: reads of each engine after a restart and next to deleted rows, and its disk space.

Each engine gets three stores with the same rows: a *fresh* one, one that was *reopened* before and after it was filled,
and one in which the neighbours of a small range are *deleted*. The reads take turns in each round, and a ratio is the
median over the rounds of CPU times of this thread. docs/benchmarks.md has the results.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from statistics import median

from rich.box import SIMPLE_HEAD
from rich.table import Table

from ringhold.node.datadir.maintenance import maintain_engine
from ringhold.node.runtime.clock import BootClock
from ringhold.node.storage.engine import Engine, WriteBatch
from ringhold.node.storage.opening import ENGINES, open_engine

from .errors import BenchmarkFailed
from .report import wide_console

MIB = 1024 * 1024
VALUE_BYTES = 200
ROWS_PER_BATCH = 1_000
READS = 200
PAGE = 64
SMALL_RANGE = (b"m", b"n")
"""Holds PAGE rows. Half of the other rows are before it, and half behind it."""

RETURNED_SHARE = 0.9
RETURN_S_MAX = 600


def keys_of(rows: int) -> list[bytes]:
    rng = Random(0)
    return [rng.choice((b"a", b"z")) + rng.randbytes(15) for _ in range(rows)]


async def write(engine: Engine, keys: Sequence[bytes], value: Callable[[], bytes | None]) -> None:
    for first in range(0, len(keys), ROWS_PER_BATCH):
        engine.write(WriteBatch({key: value() for key in keys[first : first + ROWS_PER_BATCH]}))
        await engine.sync()


async def fill(engine: Engine, keys: Sequence[bytes]) -> None:
    rng = Random(1)
    await write(engine, [*(b"m%02d" % number for number in range(PAGE)), *keys], lambda: rng.randbytes(VALUE_BYTES))


def read_view(engine: Engine, *, reverse: bool) -> None:
    with closing(engine.snapshot()) as view:
        (keys,) = view.scan_keys([SMALL_RANGE], limit=PAGE + 1, reverse=reverse)
        assert len(keys) == PAGE


def get_from_view(engine: Engine, key: bytes) -> None:
    with closing(engine.snapshot()) as view:
        view.get(key)


def reads_of(keys: Sequence[bytes]) -> dict[str, Callable[[Engine, Random], object]]:
    return {
        "get, stored key": lambda engine, rng: engine.get(rng.choice(keys)),
        "get, absent key": lambda engine, rng: engine.get(rng.choice(keys) + b"-"),
        "view: get, absent key": lambda engine, rng: get_from_view(engine, rng.choice(keys) + b"-"),
        f"view: {PAGE} keys, ascending": lambda engine, _: read_view(engine, reverse=False),
        f"view: {PAGE} keys, descending": lambda engine, _: read_view(engine, reverse=True),
    }


def cpu_s_of(read: Callable[[Engine, Random], object], engine: Engine, seed: int) -> float:
    rng, began = Random(seed), time.thread_time()
    for _ in range(READS):
        read(engine, rng)
    return (time.thread_time() - began) / READS


def disk_bytes(folder: Path) -> int:
    """Including the space that files have reserved."""
    total = 0
    for file in folder.rglob("*"):
        with suppress(FileNotFoundError):  # the engine has just deleted it
            total += file.stat().st_blocks * 512
    return total


async def wait_for_space(engine: Engine, folder: Path) -> str:
    """Maintain the engine as a node does, until it has returned most of its space. Raises BenchmarkFailed."""
    before, began = disk_bytes(folder), time.monotonic()
    async with asyncio.TaskGroup() as tasks:
        maintenance = tasks.create_task(maintain_engine(engine, BootClock(), lambda: engine.stats().batches_written))
        for _ in range(RETURN_S_MAX):
            await asyncio.sleep(1)
            if (now := disk_bytes(folder)) <= (1 - RETURNED_SHARE) * before:
                break
        maintenance.cancel()
    if now > (1 - RETURNED_SHARE) * before:
        raise BenchmarkFailed(f"{now / MIB:.0f} of {before / MIB:.0f} MiB are left after {RETURN_S_MAX} s")
    return f"from {before / MIB:.1f} to {now / MIB:.1f} MiB within {time.monotonic() - began:.0f} s"


async def measure(kind: str, folder: Path, rows: int, rounds: int) -> Table:
    """Raises BenchmarkFailed."""
    keys = keys_of(rows)
    table = Table("read", "fresh, µs", "reopened ÷ fresh", "deleted ÷ fresh", title=kind, box=SIMPLE_HEAD)
    open_engine(kind, folder / "reopened").close()
    with closing(open_engine(kind, folder / "reopened")) as engine:
        await fill(engine, keys)
    with ExitStack() as stack:
        names = ("fresh", "reopened", "deleted")
        fresh, reopened, deleted = (stack.enter_context(closing(open_engine(kind, folder / name))) for name in names)
        await fill(fresh, keys)
        await fill(deleted, keys)
        await write(deleted, keys, lambda: None)
        for name, read in reads_of(keys).items():
            runs = [[cpu_s_of(read, engine, seed) for engine in (fresh, reopened, deleted)] for seed in range(rounds)]
            ratios = (f"{median(run[store] / run[0] for run in runs):.2f}" for store in (1, 2))
            table.add_row(name, f"{median(run[0] for run in runs) * 1e6:.1f}", *ratios)
        table.caption = f"deleted: {await wait_for_space(deleted, folder / 'deleted')}"
    return table


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.engines", description=__doc__)
    parser.add_argument("--engine", choices=ENGINES, help="measure only this engine (default: all)")
    parser.add_argument("--rows", type=int, default=300_000, help="rows of each store (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=15, help="rounds of each read (default: %(default)s)")
    options = parser.parse_args(arguments)
    if options.rows < 100_000 or options.rounds < 1:
        parser.error("at least 100,000 rows, which exceed the caches, and one round are needed")
    for kind in [options.engine] if options.engine else ENGINES:
        with tempfile.TemporaryDirectory() as folder:
            try:
                wide_console().print(asyncio.run(measure(kind, Path(folder), options.rows, options.rounds)))
            except BenchmarkFailed as error:
                print(f"{kind}: {error}", file=sys.stderr)
                return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
