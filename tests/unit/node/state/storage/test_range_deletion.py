"""Deleting the rows of a replica does not block other work of the node (P8)."""

import asyncio

import pytest
from support.memory_engine import MemoryEngine

from ringhold.node.state.storage.engine import Row, WriteBatch
from ringhold.node.state.storage.keyspace import Bounds
from ringhold.node.state.storage.range_deletion import ROWS_PER_WRITE_MAX, delete_ranges

ROWS = 5_000


class Watched(MemoryEngine):
    """Records the start and the limit of each scan."""

    def __init__(self) -> None:
        super().__init__()
        self.begun: list[bytes] = []
        self.limits: list[int] = []

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        self.begun.append(start)
        self.limits.append(limit)
        return super().scan(start, end, limit=limit, reverse=reverse, bytes_max=bytes_max)


def filled() -> Watched:
    engine = Watched()
    batch = WriteBatch()
    for kind in (b"a", b"b", b"c"):
        for number in range(ROWS):
            batch.put(kind + b"/%04d" % number, b"value")
    engine.write(batch)
    return engine


@pytest.mark.long
async def test_deletes_exactly_the_ranges() -> None:
    """Rows between two ranges remain."""
    engine = filled()
    await delete_ranges(engine, [Bounds(b"a/", b"a0"), Bounds(b"c/", b"c0")])
    assert [key[:1] for key, _ in engine.scan(b"", b"z", limit=4 * ROWS)] == [b"b"] * ROWS


async def test_slices_skip_deleted_rows() -> None:
    """RocksDB keeps a tombstone for each deleted row. Scanning them again for each slice would take quadratic time."""
    engine = filled()
    await delete_ranges(engine, [Bounds(b"a/", b"a0")])
    assert engine.begun == sorted(set(engine.begun))
    assert len(engine.begun) < 2 * ROWS / ROWS_PER_WRITE_MAX
    assert max(engine.limits) == ROWS_PER_WRITE_MAX


async def test_pauses_are_longer_than_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """Other tasks get three times as long as each slice takes, even on a slow engine."""
    engine, loop, sleep = filled(), asyncio.get_running_loop(), asyncio.sleep
    slept: list[float] = []

    async def record_pause(seconds: float) -> None:
        slept.append(seconds)
        await sleep(0)

    monkeypatch.setattr(loop, "time", lambda: 0.002 * len(engine.begun))  # each slice takes two milliseconds
    monkeypatch.setattr(asyncio, "sleep", record_pause)
    await delete_ranges(engine, [Bounds(b"a/", b"a0")])
    assert slept == pytest.approx([0.006] * (len(engine.begun) - 1))
