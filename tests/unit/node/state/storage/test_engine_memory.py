"""The fake engine fails and loses data only as configured."""

import asyncio
from functools import partial
from random import Random

import pytest
from support.memory_engine import MemoryEngine

from ringhold.node.state.storage.engine import EngineFailed, EngineFull, WriteBatch


def write(engine: MemoryEngine, *numbers: int) -> None:
    """Each batch puts one key and deletes an older one, every second time with a range delete."""
    for number in numbers:
        batch = WriteBatch({b"last": b"%d" % number, b"%03d" % number: b""})
        if number % 2:
            batch.delete(b"%03d" % (number - 3))
        else:
            batch.delete_range(b"%03d" % (number - 3), b"%03d" % (number - 2))
        engine.write(batch)


def rows(engine: MemoryEngine) -> list[tuple[bytes, bytes]]:
    return engine.scan(b"", b"z", limit=100)


def expected(last: int) -> list[tuple[bytes, bytes]]:
    fresh = MemoryEngine()
    write(fresh, *range(last + 1))
    return rows(fresh)


async def test_crash_keeps_a_prefix_of_the_batches() -> None:
    """The prefix includes all synced batches. Every length occurs."""
    survivors = set()
    for seed in range(60):
        engine = MemoryEngine()
        write(engine, *range(5))
        await engine.sync()
        write(engine, *range(5, 10))
        found = rows(engine.crash(Random(seed)))
        last = int(dict(found)[b"last"])
        survivors.add(last)
        assert found == expected(last)
    assert survivors == {4, 5, 6, 7, 8, 9}


def test_crash_is_deterministic() -> None:
    """The same calls and the same rng have the same result."""
    engines = [MemoryEngine(), MemoryEngine()]
    for engine in engines:
        write(engine, *range(20))
    assert rows(engines[0].crash(Random(7))) == rows(engines[1].crash(Random(7)))


async def test_crashed_engine_fails() -> None:
    """Running syncs and all later calls raise EngineFailed."""
    may_go_on = asyncio.Event()

    async def wait() -> None:
        await may_go_on.wait()

    engine = MemoryEngine(before_sync=wait)
    write(engine, 1)
    syncing = asyncio.ensure_future(engine.sync())
    await asyncio.sleep(0)
    view = engine.snapshot()
    survivor = engine.crash(Random(0))
    may_go_on.set()
    with pytest.raises(EngineFailed, match="crashed"):
        await syncing
    for call in (engine.snapshot, partial(write, engine, 2), partial(engine.get, b"last"), partial(view.get, b"last")):
        with pytest.raises(EngineFailed, match="crashed"):
            call()
    write(survivor, 2)
    await survivor.sync()


async def test_sync_covers_earlier_batches_only() -> None:
    """A batch that is written during a sync is not covered."""
    engine: MemoryEngine

    async def write_meanwhile() -> None:
        write(engine, 2)

    engine = MemoryEngine(before_sync=write_meanwhile)
    write(engine, 1)
    await engine.sync()
    assert (engine.stats().batches_written, engine.stats().batches_synced) == (2, 1)


@pytest.mark.parametrize("failure", [EngineFailed("broken"), EngineFull("full")])
async def test_injected_failure_is_final(failure: EngineFailed) -> None:
    """The next call of its kind raises it, and then every call does."""
    on_read, on_write, on_sync = MemoryEngine(), MemoryEngine(), MemoryEngine()
    on_read.fail_next_read = failure
    with pytest.raises(type(failure)):
        rows(on_read)
    on_write.fail_next_write = failure
    with pytest.raises(type(failure)):
        write(on_write, 1)
    on_sync.fail_next_sync = failure
    write(on_sync, 1)
    with pytest.raises(type(failure)):
        await on_sync.sync()
    for engine in (on_read, on_write, on_sync):
        engine.fail_next_read = engine.fail_next_write = engine.fail_next_sync = None
        with pytest.raises(type(failure)):
            engine.get(b"last")
        with pytest.raises(type(failure)):
            await engine.sync()
    assert rows(on_write.crash(Random(0))) == []


async def test_failed_read_of_a_view_fails_the_engine() -> None:
    """A read error in a view is a failure of the engine."""
    engine = MemoryEngine()
    write(engine, 1)
    view = engine.snapshot()
    engine.fail_next_read = EngineFailed("broken")
    with pytest.raises(EngineFailed, match="broken"):
        view.get(b"last")
    engine.fail_next_read = None
    with pytest.raises(EngineFailed, match="broken"):
        write(engine, 2)


async def test_crash_loses_synced_batches_only_on_request() -> None:
    """It then loses the newest ones, and the rest is again a prefix."""
    engine = MemoryEngine()
    write(engine, *range(5))
    await engine.sync()
    write(engine, *range(5, 7))
    assert rows(engine.crash(Random(1), lost_synced=2)) == expected(2)


async def test_corrupted_rows() -> None:
    """Reads return the corrupted value, except in older views. It survives a crash and can be overwritten."""
    engine = MemoryEngine()
    write(engine, 1, 2)
    await engine.sync()
    view = engine.snapshot()
    engine.corrupt(b"002", b"rot")
    engine.corrupt(b"001", None)
    assert rows(engine) == [(b"002", b"rot"), (b"last", b"2")]
    assert (view.get(b"002"), engine.stats().batches_written) == (b"", 2)
    after = engine.crash(Random(1))
    after.write(WriteBatch({b"002": b"new"}))
    assert rows(after) == [(b"002", b"new"), (b"last", b"2")]


def test_clone_is_independent() -> None:
    """Writes to one engine do not affect the other."""
    engine = MemoryEngine()
    write(engine, 1)
    copy = engine.clone()
    write(engine, 2)
    copy.write(WriteBatch({b"copy": b""}))
    assert (engine.get(b"copy"), copy.get(b"002"), copy.get(b"last")) == (None, None, b"1")
