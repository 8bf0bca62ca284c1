"""The synced position is that of the engine's last sync, and never a later one."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest
from support.gate import Gate
from support.memory_engine import MemoryEngine
from support.memory_position_store import MemoryPositionStore
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.node.state.datadir.verification import find_engine_loss
from ringhold.node.state.storage.checksums import Damaged, add_checksum
from ringhold.node.state.storage.engine import EngineFailed, WriteBatch
from ringhold.node.state.storage.sequenced import POSITION_KEY, SequencedEngine, load_position
from ringhold.node.state.storage.synced_position import (
    POSITION_FILE,
    SLOT_BYTES,
    SLOT_DISTANCE,
    EnginePosition,
    PositionFile,
    PositionLost,
    PositionStore,
    read_position_file,
    write_position_file,
)

FIRST = EnginePosition(2**64 - 1, 0)


def at(number: int) -> EnginePosition:
    return EnginePosition(FIRST.engine_id, number)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    write_position_file(tmp_path / POSITION_FILE, FIRST)
    return tmp_path / POSITION_FILE


def test_encoding_of_a_position() -> None:
    """The bytes are those that the module describes. Other bytes raise Damaged."""
    stored = EnginePosition(1, 258).encode()
    assert stored[0] == 1
    assert stored[9:].hex(" ", 8) == "0000000000000001 0000000000000102"
    assert (EnginePosition.decode(stored), len(stored)) == (EnginePosition(1, 258), SLOT_BYTES)
    for wrong in (b"", stored[:-1], add_checksum(b"short"), stored[:12] + b"\xff" + stored[13:]):
        with pytest.raises(Damaged):
            EnginePosition.decode(wrong)


def test_file_contains_the_newest_position(path: Path) -> None:
    """Positions are written to both slots alternately, also after a restart, so the previous position remains."""
    number = 0
    for life in range(3):
        store = PositionFile(path)
        assert store.position == at(number)
        for _ in range(life + 2):
            number += 1
            store.record(at(number).encode())
            content = path.read_bytes()
            slots = {EnginePosition.decode(content[start : start + SLOT_BYTES]) for start in (0, SLOT_DISTANCE)}
            assert slots == {at(number), at(number - 1)}
            assert read_position_file(path).position == at(number)
        store.close()
        store.close()


@pytest.mark.parametrize("spoil", [lambda slot: bytes(len(slot)), lambda slot: slot[:20] + b"\0" * 5])
def test_one_damaged_slot(path: Path, spoil: Callable[[bytes], bytes]) -> None:
    """The other slot is used, and the damaged one is repaired before the next write."""
    for damaged in (0, SLOT_DISTANCE):
        write_position_file(path, FIRST)
        store = PositionFile(path)
        for number in (1, 2):
            store.record(at(number).encode())
        store.close()
        content = bytearray(path.read_bytes())
        first, second = (
            EnginePosition.decode(bytes(content[start : start + SLOT_BYTES])) for start in (0, SLOT_DISTANCE)
        )
        expected = second if damaged == 0 else first
        content[damaged : damaged + SLOT_BYTES] = spoil(bytes(content[damaged : damaged + SLOT_BYTES]))
        path.write_bytes(content)
        assert (read_position_file(path).position, read_position_file(path).damaged_slots) == (expected, 1)
        again = PositionFile(path)
        assert (read_position_file(path).position, read_position_file(path).damaged_slots) == (expected, 0)
        again.record(at(9).encode())
        again.close()
        assert (read_position_file(path).position, read_position_file(path).damaged_slots) == (at(9), 0)


@pytest.mark.parametrize("content", [b"", b"x", bytes(2 * SLOT_DISTANCE), b"\xff" * 9_000])
def test_unreadable_file(path: Path, content: bytes) -> None:
    """If both slots are damaged, or the file is missing or truncated, it raises PositionLost."""
    path.write_bytes(content)
    with pytest.raises(PositionLost, match="both of its slots are damaged"):
        PositionFile(path)
    path.unlink()
    with pytest.raises(PositionLost, match="is missing"):
        PositionFile(path)


@pytest.mark.parametrize("call", ["pwrite", "fdatasync"])
def test_failed_write_is_final(path: Path, monkeypatch: pytest.MonkeyPatch, call: str) -> None:
    """The next call and `close` raise the error. It is not retried."""
    store = PositionFile(path, sync_s=0)

    def fail(*arguments: Any) -> None:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr(os, call, fail)
    with pytest.raises(EngineFailed, match=r"can't be written to .*: Input/output error"):
        record_repeatedly(store)
    monkeypatch.undo()
    with pytest.raises(EngineFailed, match="can't be written"):
        store.record(at(1_000_001).encode())
    with pytest.raises(EngineFailed, match="can't be written"):
        store.close()


def record_repeatedly(store: PositionFile) -> None:
    for number in range(1, 1_000_000):
        store.record(at(number).encode())


class RecordingStore:
    """A PositionStore that lists the recorded sequence numbers."""

    def __init__(self) -> None:
        self.position = FIRST
        self.numbers: list[int] = []

    def record(self, position: bytes) -> None:
        self.numbers.append(EnginePosition.decode(position).sequence)

    def close(self) -> None:
        self.numbers.append(-1)


def put(engine: SequencedEngine, key: bytes = b"k") -> None:
    engine.write(WriteBatch({key: b"v"}))


async def put_and_sync(engine: SequencedEngine) -> None:
    put(engine)
    await engine.sync()


@virtual_time
async def test_only_synced_batches_are_recorded() -> None:
    """A batch that is written during a sync is not recorded. The position is recorded before the sync returns."""
    gate, store = Gate(), RecordingStore()
    engine = SequencedEngine(MemoryEngine(before_sync=gate.wait), store)
    put(engine)
    put(engine)
    gate.close()
    syncing = asyncio.ensure_future(engine.sync())
    syncing.add_done_callback(lambda _: store.numbers.append(0))
    await run_ready_tasks()
    put(engine)
    assert store.numbers == []
    gate.open()
    await syncing
    await run_ready_tasks()
    assert store.numbers == [2, 0]
    assert (engine.opened, engine.synced, engine.position) == (at(0), at(2), at(3))
    await engine.sync()
    await engine.sync()
    assert store.numbers == [2, 0, 3]
    engine.write(WriteBatch())
    assert engine.position == at(3)
    engine.close()
    assert store.numbers == [2, 0, 3, -1]


@virtual_time
async def test_failed_syncs_and_writes_are_not_recorded() -> None:
    """Otherwise the next start would report a loss."""
    for fault in ("fail_next_sync", "fail_next_write"):
        store, inner = RecordingStore(), MemoryEngine()
        engine = SequencedEngine(inner, store)
        put(engine)
        setattr(inner, fault, EngineFailed("EIO"))
        with pytest.raises(EngineFailed):
            await put_and_sync(engine)
        engine.close()
        assert store.numbers == [-1]


def test_batches_contain_their_sequence_number() -> None:
    """The numbers continue after a restart. Scans of engines and views omit the row."""
    inner = MemoryEngine()
    for _ in range(3):
        engine = SequencedEngine(inner, RecordingStore())
        put(engine, b"\x00first")
        put(engine, b"last")
    assert load_position(inner) == engine.position == at(6)
    view = engine.snapshot()
    for reader in (engine, view):
        assert [key for key, _ in reader.scan(b"", b"z", limit=2)] == [b"\x00first", b"last"]
        assert [key for key, _ in reader.scan(b"", b"z", limit=1, reverse=True)] == [b"last"]
        assert reader.scan(POSITION_KEY, POSITION_KEY + b"\0", limit=9) == []
    view.close()


def test_engine_with_a_damaged_position_is_not_opened() -> None:
    """The next sequence number would be unknown."""
    inner = MemoryEngine()
    inner.write(WriteBatch({POSITION_KEY: b"nonsense"}))
    with pytest.raises(Damaged):
        SequencedEngine(inner, RecordingStore())


class RecordsTooEarly(SequencedEngine):
    """A faulty engine that records the position before the sync."""

    async def sync(self) -> None:
        self._store.record(self._encoded)
        await super().sync()


class ManualClock:
    """A clock that the test sets."""

    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        return self.now


async def count_detected_losses(kind: type[SequencedEngine], rng: Random, count: int) -> int:
    """Simulate `count` crashes of the process or the power at random moments. Returns how many starts report a loss."""
    clock, lost = ManualClock(), 0
    engine, store = MemoryEngine(), MemoryPositionStore(FIRST, clock)
    for _ in range(count):
        sequenced, gate = kind(engine, store), Gate()
        engine._before_sync = gate.wait
        for _ in range(rng.randrange(8)):
            clock.now += rng.random() / 2
            put(sequenced)
            if rng.random() < 0.6:
                await sequenced.sync()
        put(sequenced)
        gate.close()
        syncing = asyncio.ensure_future(sequenced.sync())
        await run_ready_tasks()
        if rng.random() < 0.5:
            engine = engine.crash(rng)
            store.lose_power(rng)
        else:
            engine = engine.crash(Random(0) if rng.random() < 0.5 else rng)
            store.crash()
        gate.open()
        await asyncio.gather(syncing, return_exceptions=True)
        if find_engine_loss(engine, store.read(), "") is not None:
            lost += 1
            store = MemoryPositionStore(load_position(engine) or FIRST, clock)
    return lost


@pytest.mark.long
@virtual_time
async def test_no_loss_is_reported_if_only_unsynced_batches_are_lost() -> None:
    """This holds even if the stored position is lost or damaged as well."""
    for seed in range(20):
        assert await count_detected_losses(SequencedEngine, Random(seed), 30) == 0


@virtual_time
async def test_recording_too_early_reports_false_losses() -> None:
    """The test above would detect this fault."""
    assert await count_detected_losses(RecordsTooEarly, Random(1), 30) > 0


@virtual_time
async def test_memory_store_behaves_like_a_page_cache() -> None:
    """A crash of the process loses nothing. A power loss loses at most the positions since the last sync."""
    clock, seen = ManualClock(), set[int]()
    for seed in range(100):
        store = MemoryPositionStore(FIRST, clock)
        for number in range(1, 5):
            store.record(at(number).encode())
        clock.now += 1
        store.record(at(5).encode())
        for number in range(6, 9):
            store.record(at(number).encode())
        store.crash()
        assert store.read().position == at(8)
        store.lose_power(Random(seed))
        seen.add(store.read().position.sequence)
    assert seen == {4, 5, 6, 7, 8}


def test_both_stores_behave_alike(path: Path) -> None:
    """The fake and the file return the same positions."""
    stores: list[PositionStore] = [PositionFile(path), MemoryPositionStore(FIRST, lambda: 0.0)]
    for store in stores:
        assert store.position == FIRST
        store.record(at(1).encode())
        store.close()
