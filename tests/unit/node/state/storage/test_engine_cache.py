"""The row cache: what it contains, and that it never returns stale rows."""

from collections.abc import Awaitable, Callable
from random import Random

import pytest
from support.memory_engine import MemoryEngine

from ringhold.node.state.storage.cache import CACHED_ROW_BYTES_MAX, CachedEngine, entry_bytes
from ringhold.node.state.storage.engine import EngineFailed, WriteBatch


class CountingEngine(MemoryEngine):
    """Counts the calls of `get`."""

    reads = 0

    def get(self, key: bytes) -> bytes | None:
        self.reads += 1
        return super().get(key)


def filled(bytes_max: int = 1_000_000) -> tuple[CountingEngine, CachedEngine]:
    below = CountingEngine()
    below.write(WriteBatch({b"%d" % number: b"v" * 50 for number in range(20)}))
    return below, CachedEngine(below, bytes_max)


def test_second_read_needs_no_engine_call() -> None:
    """The row comes from the cache."""
    below, cached = filled()
    assert cached.get(b"1") == cached.get(b"1") == b"v" * 50
    assert below.reads == 1


def test_write_removes_changed_rows() -> None:
    """Rows that were put or deleted are read from the engine again. Others stay cached."""
    below, cached = filled()
    for key in (b"1", b"2", b"3"):
        cached.get(key)
    cached.write(WriteBatch({b"1": b"new", b"2": None}))
    assert (cached.get(b"1"), cached.get(b"2")) == (b"new", None)
    before = below.reads
    cached.get(b"3")
    assert below.reads == before


def test_size_is_limited() -> None:
    """The row that was inserted first is evicted first. Large rows are not cached."""
    below, cached = filled(bytes_max=3 * entry_bytes(b"1", b"v" * 50))
    for number in range(10):
        cached.get(b"%d" % number)
    before = below.reads
    cached.get(b"9")
    assert below.reads == before
    cached.get(b"0")
    assert below.reads == before + 1
    cached.write(WriteBatch({b"large": bytes(CACHED_ROW_BYTES_MAX + 1)}))
    before = below.reads
    cached.get(b"large")
    cached.get(b"large")
    assert below.reads == before + 2


async def failing_write(engine: CachedEngine) -> None:
    engine.write(WriteBatch({b"x": b""}))


async def failing_sync(engine: CachedEngine) -> None:
    await engine.sync()


@pytest.mark.parametrize("failing", [failing_write, failing_sync])
async def test_failed_engine_serves_no_cached_rows(failing: Callable[[CachedEngine], Awaitable[None]]) -> None:
    """After a failure every read fails."""
    below, cached = filled()
    cached.get(b"1")
    below.fail_next_write = below.fail_next_sync = EngineFailed("broken")
    with pytest.raises(EngineFailed):
        await failing(cached)
    with pytest.raises(EngineFailed):
        cached.get(b"1")


def test_random_operations_match_the_engine() -> None:
    """Random reads and writes through a small cache return the rows of the engine."""
    rng = Random(7)
    below, cached = filled(bytes_max=5 * entry_bytes(b"1", b"v" * 50))
    for _ in range(3_000):
        key = b"%d" % rng.randrange(20)
        match rng.randrange(5):
            case 4:
                cached.write(WriteBatch(range_deletes=[(key, b"%d" % rng.randrange(20))]))
            case 0:
                cached.write(WriteBatch({key: rng.randbytes(rng.randrange(80))}))
            case 1:
                cached.write(WriteBatch({key: None}))
            case _:
                assert cached.get(key) == below.get(key)
