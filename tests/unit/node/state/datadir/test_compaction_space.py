"""A bulk load must not take the disk space that RocksDB needs to merge it. Sizes are a 32nd of the defaults."""

import shutil
from contextlib import closing
from random import Random

import pytest
from support.devices import leave_free, small_disk
from support.nodes import wait_until

from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.state.datadir.disk_space import CompactionsPaused, DirectoryDevice, DiskSpaceMonitor, NoRoom, Reserve
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.rocksdb import room
from ringhold.node.state.storage.rocksdb.engine import FILES, RocksdbEngine
from ringhold.node.state.storage.rocksdb.options import MIB, RocksdbConfig

pytestmark = pytest.mark.long

CONFIG = RocksdbConfig(table_bytes=MIB, write_buffer_bytes=MIB // 4, idle_s=0)
RESERVE_BYTES = 12 * MIB
"""More than a 32nd, because the spare space and the steps of the load are not scaled."""


class Store:
    """An engine whose compactions lag until `catch_up`, and the monitor of its disk."""

    def __init__(self, disk, reserve_bytes):
        self.engine = RocksdbEngine(disk / "engine", CONFIG)
        self.engine._database.set_options({"disable_auto_compactions": "true"})
        self.close = self.engine.close
        self.reserve = Reserve(reserve_bytes)
        self.keys = []
        self.events = []
        self.check = DiskSpaceMonitor(
            device=DirectoryDevice(disk, 0),  # without a ballast
            reusable_bytes=self.engine.reusable_bytes,
            compaction_space=self.engine.compaction_space,
            reserve=self.reserve,
            clock=BootClock(),
            publish=self.events.append,
        )._check

    async def fill(self):
        rng = Random(0)
        while not self.reserve.is_short:
            rows = {rng.randbytes(8): rng.randbytes(MIB // 64) for _ in range(64)}
            self.keys += rows
            self.engine.write(WriteBatch(rows))
            self.engine._database.flush()
            await self.check()

    async def catch_up(self):
        self.engine._room.is_suspended = True  # it resumes only if there is room
        await self.engine.maintain()
        assert not self.engine._room.is_suspended
        wait_until(self._is_at_rest, "the compactions have caught up")
        await self.check()

    def _is_at_rest(self):
        names = ("compaction-pending", "num-running-compactions")
        return not any(room.number_of(self.engine._database, name) for name in names)

    def warnings(self):
        return [event for event in self.events if isinstance(event, CompactionsPaused)]


@pytest.fixture
def disk(tmp_path):
    with small_disk(tmp_path / "disk", "96m") as folder:
        leave_free(folder, 48 * MIB)
        yield folder


async def test_a_load_stops_while_its_merge_fits(disk):
    with closing(Store(disk, RESERVE_BYTES)) as store:
        await store.fill()
        with pytest.raises(NoRoom):
            store.reserve.reserve_transfer(MIB)
        await store.catch_up()
        assert not store.reserve.is_short
        assert not store.warnings()
        store.reserve.reserve_transfer(MIB)
        before = shutil.disk_usage(disk).free
        store.engine.write(WriteBatch(dict.fromkeys(store.keys[::2])))
        while await store.engine.maintain():
            pass
        assert shutil.disk_usage(disk).free > before + 5 * MIB


async def test_the_warning_says_how_much_to_free(disk):
    with closing(Store(disk, RESERVE_BYTES)) as store:
        await store.fill()
        leave_free(disk, 5 * MIB)
        await store.check()
        await store.check()
        (warning,) = store.warnings()
        assert store.reserve.room.for_deletes > 0
        missing_bytes = store.engine.compaction_space().missing_bytes
        assert missing_bytes <= warning.bytes_to_free
        leave_free(disk, 6 * MIB + missing_bytes)
        await store.catch_up()
        assert not store.reserve.is_short


async def test_a_small_reserve_does_not_grow(disk):
    with closing(Store(disk, 5 * MIB)) as store:
        await store.fill()
        assert store.reserve.space.free_bytes < 5 * MIB
        assert store.warnings()


async def test_the_output_of_a_running_merge_does_not_count_twice(disk, monkeypatch):
    number_of = room.number_of
    with closing(Store(disk, RESERVE_BYTES)) as store:
        await store.fill()
        before = store.reserve.bytes_above(100)
        monkeypatch.setattr(room, "number_of", lambda rows, name: "running" in name or number_of(rows, name))
        (disk / "engine" / FILES / "999999.sst").write_bytes(bytes(10 * MIB))
        await store.check()
        assert store.reserve.bytes_above(100) == pytest.approx(before, abs=2 * MIB)
        assert not store.warnings()
