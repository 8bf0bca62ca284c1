"""A process that writes numbered batches to a small engine, which it closes and opens several times.

Run as `python -m power.writer KIND FOLDER SEED RUNS BATCHES END` under the recorder, from the folder tests/. Each run
opens the engine and writes BATCHES batches after the last one in the folder. END is `close`, or `kill` to end the last
run as kill -9 does. The recording has a mark `begun n` before batch n is written. It has a mark `synced n` after a sync
that began after that write, and after an engine with batch n was opened, because the process relies on what it finds.

Steps of maintenance run next to the writes, and format 3 is allowed from batch 30 on. The KIND `sqlite-rewrite` starts
with a file of format 2, so that the engine rewrites it.
"""

import asyncio
import ctypes
import sys
from collections.abc import Callable
from pathlib import Path
from random import Random

from support.engine_writer import batch_number, create_format_2_file, last_batch_number

from ringhold.node.state.storage.engine import Engine
from ringhold.node.state.storage.opening import ENGINES
from ringhold.node.state.storage.rocksdb.engine import RocksdbConfig, RocksdbEngine
from ringhold.node.state.storage.sqlite.engine import SqliteEngine
from ringhold.node.state.storage.sqlite.settings import SqliteConfig

KIB = 1024
WRITES_DURING_SYNC_MAX = 4
FORMAT_3_FROM_BATCH = 30
SQLITE_REWRITE = "sqlite-rewrite"
KINDS = (*ENGINES, SQLITE_REWRITE)


def small_engine(kind: str, path: Path) -> Engine:
    """An engine with small limits, so that it flushes, checkpoints and compacts every dozen batches."""
    if kind in ("sqlite", SQLITE_REWRITE):
        return SqliteEngine(path, SqliteConfig(checkpoint_bytes=96 * KIB, step_bytes=24 * KIB, unused_bytes_kept=0))
    return RocksdbEngine(path, RocksdbConfig(write_buffer_bytes=64 * KIB))


class Recorder:
    """Functions that the recorder offers to the program."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL(None)

    def mark(self, text: str) -> None:
        """Add a mark to the recording."""
        self._library.power_mark(text.encode())

    def end(self) -> None:
        """End this process immediately like kill -9, but without a partially recorded call."""
        self._library.power_end()


class Writer:
    """Writes batches and sometimes syncs. Further batches are written during a sync."""

    def __init__(self, engine: Engine, rng: Random, mark: Callable[[str], None]) -> None:
        self._engine = engine
        self._rng = rng
        self._mark = mark
        self._last = last_batch_number(engine)
        mark(f"synced {self._last}")
        self._unsynced_share = rng.choice([0.2, 0.8, 0.99])  # share of batches that no sync follows directly

    async def write(self, batches: int) -> None:
        goal = self._last + batches
        while self._last < goal:
            self._write_one()
            if self._rng.random() >= self._unsynced_share:
                await self._sync()
            if self._last >= FORMAT_3_FROM_BATCH:
                self._engine.allow_format(3)
            if self._rng.random() < 0.5:
                await asyncio.gather(self._engine.maintain(), self._write_during_step())

    async def _write_during_step(self) -> None:
        if self._rng.random() < 0.5:
            self._write_one()
            if self._rng.random() >= self._unsynced_share:
                await self._sync()

    def close(self) -> None:
        """Close the engine, which also syncs it."""
        self._engine.close()
        self._mark(f"synced {self._last}")

    def _write_one(self) -> None:
        self._last += 1
        self._mark(f"begun {self._last}")
        self._engine.write(batch_number(self._last))

    async def _sync(self) -> None:
        written = self._last
        async with asyncio.TaskGroup() as tasks:
            sync = tasks.create_task(self._engine.sync())
            await asyncio.sleep(0)
            for _ in range(self._rng.randrange(WRITES_DURING_SYNC_MAX)):
                self._write_one()
            await sync
            self._mark(f"synced {written}")


def main(kind: str, folder: str, seed: str, runs: str, batches: str, end: str) -> None:
    rng, recorder = Random(int(seed)), Recorder()
    if kind == SQLITE_REWRITE and not any(Path(folder).glob("*.sqlite")):
        create_format_2_file(Path(folder), {})
    for run_number in reversed(range(int(runs))):
        writer = Writer(small_engine(kind, Path(folder)), rng, recorder.mark)
        asyncio.run(writer.write(int(batches)))
        if end == "kill" and run_number == 0:
            recorder.end()
        writer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
