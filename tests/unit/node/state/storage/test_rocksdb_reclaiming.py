"""The RocksDB engine returns the space of deleted rows to the device when it is idle."""

import asyncio
import shutil
from contextlib import closing
from dataclasses import replace
from random import Random

import pytest
from support.nodes import wait_until

from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.state.storage.engine import EngineDamaged, WriteBatch
from ringhold.node.state.storage.keyspace import Kind, prefix
from ringhold.node.state.storage.rocksdb.engine import FILES, RocksdbEngine
from ringhold.node.state.storage.rocksdb.garbage import Sampler
from ringhold.node.state.storage.rocksdb.options import MIB, RocksdbConfig
from ringhold.node.state.storage.rocksdb.room import SPARE_BYTES, CompactionRoom

pytestmark = pytest.mark.long

KIB = 1024
CONFIG = RocksdbConfig(table_bytes=256 * KIB, idle_s=0, garbage_bytes_min=64 * KIB)
KEYS = [b"%05d" % number for number in range(4_000)]


def filled(folder, config=CONFIG, value_bytes=lambda number: KIB):
    """An engine whose rows can't be compressed, and are in tables of the last level."""
    engine, rng = RocksdbEngine(folder, config), Random(0)
    for half in (0, 1):  # two tables that overlap, so that the compaction splits them
        numbers = range(half, len(KEYS), 2)
        engine.write(WriteBatch({KEYS[number]: rng.randbytes(value_bytes(number)) for number in numbers}))
        engine._database.flush()
    engine._database.compact_range(None, None)
    return engine


async def maintain(engine):
    """Returns the number of calls."""
    steps = 1
    while await engine.maintain():
        steps += 1
    return steps


def tables_of(engine):
    return {table["name"]: table["size"] for table in engine._database.live_files()}


def stored_bytes(folder):
    return sum(file.stat().st_size for pattern in ("*.sst", "*.log") for file in folder.rglob(pattern))


REMOVALS = {
    "deletes": WriteBatch(dict.fromkeys(KEYS[400:])),
    "scattered deletes": WriteBatch(dict.fromkeys(key for key in KEYS if not key.endswith(b"0"))),
    "overwrites": WriteBatch(dict.fromkeys(KEYS[400:], b"")),
    "one range": WriteBatch(range_deletes=[(KEYS[400], b"z")]),
    "many ranges": WriteBatch(range_deletes=list(zip(KEYS[10::100], [*KEYS[100::100], b"z"], strict=True))),
}


@pytest.mark.parametrize("removal", REMOVALS)
@pytest.mark.parametrize("start", ["same", "after close", "after kill"])
async def test_space_returns(tmp_path, removal, start):
    """In several steps, whichever way nine tenths of the rows were removed, and also in the next process."""
    folder = tmp_path / "engine"
    filled(folder).close()
    engine = RocksdbEngine(folder, CONFIG)
    engine.write(REMOVALS[removal])
    rows = engine.scan(b"", b"z", limit=len(KEYS))
    if start == "after kill":
        folder = shutil.copytree(folder, tmp_path / "as a killed process leaves it")
    if start != "same":
        engine.close()
        engine = RocksdbEngine(folder, CONFIG)
    steps = await maintain(engine)
    assert steps > 1 or start != "same"  # after an opening, RocksDB's own compaction may come first
    assert engine.scan(b"", b"z", limit=len(KEYS)) == rows
    tables = tables_of(engine)
    await maintain(engine)
    assert tables_of(engine) == tables, "one pass is enough"
    engine.close()
    assert stored_bytes(folder) < 600 * KIB


async def test_a_few_large_rows_among_many_small_ones(tmp_path):
    """The size of the deleted rows counts, not their number."""
    with closing(filled(tmp_path, value_bytes=lambda number: 50 if number % 1_000 else MIB)) as engine:
        await engine.maintain()
        engine.write(WriteBatch(dict.fromkeys(KEYS[::1_000])))
        await maintain(engine)
        assert sum(tables_of(engine).values()) < 400 * KIB


async def test_rows_that_never_left_the_log(tmp_path):
    """The WAL file goes too."""
    with closing(RocksdbEngine(tmp_path, CONFIG)) as engine:
        for value in (bytes(KIB), None):
            engine.write(WriteBatch(dict.fromkeys(KEYS, value)))
        logs = list(tmp_path.rglob("*.log"))
        await maintain(engine)
        assert tables_of(engine) == {}
        wait_until(lambda: not any(log.exists() for log in logs), "the WAL file is deleted")


async def test_a_few_deletes_rewrite_nothing(tmp_path):
    """Below a tenth of the store, a pass would cost too much for what it returns."""
    with closing(filled(tmp_path)) as engine:
        tables = tables_of(engine)
        engine.write(WriteBatch(dict.fromkeys(KEYS[::20])))
        await maintain(engine)
        assert tables_of(engine) == tables


@pytest.mark.parametrize("kind", [Kind.LOG, Kind.DEDUPE, Kind.HISTORY])
@pytest.mark.parametrize("as_range", [False, True])
async def test_a_cut_log_rewrites_no_records(tmp_path, kind, as_range):
    """Its space returns, and the tables of the other rows stay."""
    with closing(filled(tmp_path)) as engine:
        tables, rng = tables_of(engine), Random(1)
        rows = {prefix(kind, 1) + key: rng.randbytes(KIB) for key in KEYS}
        engine.write(WriteBatch(rows))
        engine._database.compact_range(*kind.bounds)
        engine.write(WriteBatch(range_deletes=[kind.bounds]) if as_range else WriteBatch(dict.fromkeys(rows)))
        await maintain(engine)
        assert tables_of(engine).items() >= tables.items()
        assert sum(tables_of(engine).values()) < sum(tables.values()) + 16 * KIB
        assert not engine._reclaimer.is_due()


async def test_a_busy_engine_is_left_alone(tmp_path, monkeypatch):
    """A pass begins after `idle_s` without much writing. The few writes of an idle node do not delay it."""
    now = 0.0
    monkeypatch.setattr(BootClock, "now", lambda _: now)
    with closing(filled(tmp_path, replace(CONFIG, idle_s=30))) as engine:
        engine.write(REMOVALS["deletes"])
        steps = []
        # The result of `maintain` would not do: it is False after the last step too, and their number varies.
        monkeypatch.setattr(engine._reclaimer, "step", lambda: steps.append(now))
        for written_bytes in [2 * MIB] * 9 + [100] * 4:
            now += 10
            engine.write(WriteBatch({b"other": bytes(written_bytes)}))
            await engine.maintain()
        assert steps == [120, 130]


@pytest.mark.parametrize(("deleted", "fits"), [(KEYS[400:], True), (KEYS[::2], False)])
async def test_a_nearly_full_device(tmp_path, monkeypatch, deleted, fits):
    """A step needs room for the rows that remain, not for the deleted ones. Without it, the step waits."""
    with closing(filled(tmp_path, replace(CONFIG, table_bytes=32 * MIB))) as engine:
        tables = tables_of(engine)
        engine.write(WriteBatch(dict.fromkeys(deleted)))
        with monkeypatch.context() as patch:
            usage = shutil.disk_usage(tmp_path)._replace(free=SPARE_BYTES + MIB)
            patch.setattr(shutil, "disk_usage", lambda _: usage)
            await maintain(engine)
        assert (tables_of(engine) != tables) == fits
        await maintain(engine)
        assert sum(tables_of(engine).values()) < 0.6 * sum(tables.values())


VALUES = {
    "zeros": lambda rng: bytes(KIB),
    "json": lambda rng: b"".join(b'{"status": "shipped", "quantity": %d},' % rng.randrange(99) for _ in range(25)),
    "four letters": lambda rng: bytes(rng.choices(b"ACGT", k=KIB)),
    "hex": lambda rng: rng.randbytes(KIB // 2).hex().encode(),
}


@pytest.mark.parametrize("kind", VALUES)
def test_the_room_for_a_step_follows_the_compressed_size(tmp_path, monkeypatch, kind):
    """The size of the real table is never enough, and two and a half times as much always is."""
    rng, usage = Random(0), shutil.disk_usage(tmp_path)
    with closing(RocksdbEngine(tmp_path)) as engine:
        engine.write(WriteBatch({key: VALUES[kind](rng) for key in KEYS[:500]}))
        engine._database.flush()
        (table_bytes,) = tables_of(engine).values()
        monkeypatch.setattr(CompactionRoom, "is_enough", lambda _: False)  # as with much garbage
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        for free_bytes, fits in ((table_bytes, False), (table_bytes * 5 // 2, True)):
            usage = usage._replace(free=SPARE_BYTES + free_bytes)
            assert engine._reclaimer.has_room(engine._database.live_files()) == fits


async def test_rocksdb_starts_no_compaction_without_room(tmp_path, monkeypatch):
    """It would fill the device and stop the node. This holds after a restart too, until there is room again."""
    config, rng = RocksdbConfig(write_buffer_bytes=64 * KIB), Random(0)
    with monkeypatch.context() as patch:
        usage = shutil.disk_usage(tmp_path)._replace(free=256 * KIB)
        patch.setattr(shutil, "disk_usage", lambda _: usage)
        for start in (1, 2):
            with closing(RocksdbEngine(tmp_path, config)) as engine:
                for _ in range(6):
                    engine.write(WriteBatch({b"a": b"", b"z": rng.randbytes(100 * KIB)}))
                    await engine.sync()
                    engine._database.flush()  # waits, so that each batch gets a table
                assert engine.compaction_backlog() == 0
            assert len(list(tmp_path.rglob("*.sst"))) == 6 * start
        engine = RocksdbEngine(tmp_path, config)
    with closing(engine):
        await engine.maintain()
        wait_until(lambda: len(tables_of(engine)) == 1, "the tables are compacted")


async def test_the_memtable_is_flushed_while_its_table_fits(tmp_path, monkeypatch):
    """The disk reserve of a small device is less than a whole memtable."""
    usage = shutil.disk_usage(tmp_path)._replace(free=4 * MIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with closing(RocksdbEngine(tmp_path)) as engine:
        engine.write(WriteBatch({b"k": bytes(MIB)}))
        await engine.sync()
        wait_until(lambda: tables_of(engine), "the memtable is flushed")


async def test_close_during_a_step(tmp_path):
    """The step ends without an error, and the next process does the work."""
    engine = filled(tmp_path)
    engine.write(REMOVALS["scattered deletes"])
    step = asyncio.ensure_future(engine.maintain())
    await asyncio.sleep(0)
    engine.close()
    await step
    with closing(RocksdbEngine(tmp_path, CONFIG)) as engine:
        await maintain(engine)
        assert len(engine.scan(b"", b"z", limit=len(KEYS))) == 400
    assert stored_bytes(tmp_path) < 600 * KIB


async def test_a_damaged_table_fails_the_step(tmp_path):
    """rocksdict does not report the error of a compaction."""
    with closing(filled(tmp_path, replace(CONFIG, table_bytes=32 * MIB))) as engine:
        engine.write(WriteBatch(dict.fromkeys(KEYS[:1_000])))
        (name,) = tables_of(engine)
        with (tmp_path / FILES / name.lstrip("/")).open("r+b") as file:
            file.seek(3 * MIB)
            file.write(b"damage")
        with pytest.raises(EngineDamaged, match="checksum"):
            await maintain(engine)


@pytest.mark.parametrize("batch_size", [1, 7, 100_000])
def test_a_sample_stands_for_all_changes(batch_size):
    """However they are divided into batches, and it is much smaller."""
    sampler, changes = Sampler(256), range(100_000)
    batches = [changes[first : first + batch_size] for first in changes[::batch_size]]
    picked = [each for batch in batches for each in sampler.pick(batch, len(batch))]
    assert len(picked) < 2_000
    assert sum(weight for change, weight in picked if change >= 50_000) == pytest.approx(50_000, rel=0.02)
