"""The RocksDB engine: errors of rocksdict, missing files, and options."""

import errno
import os
import re
import resource
from contextlib import closing
from pathlib import Path

import pytest
import rocksdict
from support.nodes import wait_until
from support.releases import RELEASE_0_1

from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.state.storage.engine import EngineDamaged, EngineFailed, EngineFull, ViewClosed, WriteBatch
from ringhold.node.state.storage.failure import StickyFailure
from ringhold.node.state.storage.opening import open_engine
from ringhold.node.state.storage.rocksdb.engine import FILES, RocksdbEngine
from ringhold.node.state.storage.rocksdb.errors import EngineCallGuard
from ringhold.node.state.storage.rocksdb.options import MIB, RocksdbConfig


def test_view_survives_flush_and_compaction(tmp_path: Path) -> None:
    """It returns the same rows after they have moved to other files."""
    engine = RocksdbEngine(tmp_path)
    engine.write(WriteBatch({b"%04d" % number: b"old" for number in range(1_000)}))
    view = engine.snapshot()
    engine.write(WriteBatch({b"%04d" % number: None for number in range(1_000)}))
    engine._database.flush()
    engine._database.compact_range(None, None)
    assert len(view.scan(b"", b"z", limit=2_000)) == 1_000
    assert view.get(b"0500") == b"old"
    assert engine.scan(b"", b"z", limit=1) == []
    view.close()
    engine.close()


def nice_values_of(thread_name: str) -> set[int]:
    """The nice values of this process's threads with the given name (proc(5), fields 2 and 19 of stat)."""
    stats = [path.read_text() for path in Path("/proc/self/task").glob("*/stat")]
    return {int(stat.rpartition(")")[2].split()[16]) for stat in stats if f"({thread_name})" in stat}


@pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="needs Linux's /proc")
def test_compactions_have_the_lowest_priority(tmp_path: Path) -> None:
    """The threads of the node and the flushes of memtables have priority."""
    engine = RocksdbEngine(tmp_path)
    for round_number in range(5):
        engine.write(WriteBatch({b"%04d" % number: b"%d" % round_number for number in range(1_000)}))
        engine._database.flush()
    wait_until(lambda: 19 in nice_values_of("rocksdb:low"), "a compaction has begun")
    assert nice_values_of("rocksdb:low") == {19}
    assert nice_values_of("rocksdb:high") <= {os.getpriority(os.PRIO_PROCESS, 0)}
    engine.close()


def test_writes_are_not_throttled(tmp_path: Path) -> None:
    """A throttled write would block the event loop. Checks the options that RocksDB logs."""
    RocksdbEngine(tmp_path, RocksdbConfig(unsorted_files_max=100)).close()
    (log,) = tmp_path.rglob("LOG")
    options = dict(re.findall(r"Options\.(\w+): *(\S+)", log.read_text()))
    assert options["rate_limiter"] == "(nil)"
    assert (options["level0_slowdown_writes_trigger"], options["level0_stop_writes_trigger"]) == ("50", "100")


def test_a_caller_that_never_syncs_does_not_fill_the_memtable(tmp_path: Path) -> None:
    """A full memtable would start a new WAL file while the old one is not synced. Then gaps could stay unnoticed."""
    engine = RocksdbEngine(tmp_path, RocksdbConfig(write_buffer_bytes=64 * 1024))
    for number in range(50):
        engine.write(WriteBatch({b"%d" % number: bytes(10_000)}))
        assert engine._memtable_bytes() < 4 * 64 * 1024
    assert len(engine.scan(b"", b"z", limit=100)) == 50
    engine.close()


def test_backlog_counts_the_files_without_a_compaction(tmp_path: Path) -> None:
    """It reaches 1 with the number of files at which RocksDB delays writes, and falls after a compaction."""
    engine = RocksdbEngine(tmp_path, RocksdbConfig(unsorted_files_max=20))
    engine._database.set_options({"disable_auto_compactions": "true"})
    backlogs = [engine.compaction_backlog()]
    for number in range(11):
        engine.write(WriteBatch({b"k": b"%d" % number}))
        engine._database.flush()
        backlogs.append(engine.compaction_backlog())
    assert backlogs == [*(number / 10 for number in range(11)), 1.0]
    engine._database.compact_range(None, None)
    assert engine.compaction_backlog() == 0
    engine.close()


def test_number_of_views_is_limited(tmp_path: Path) -> None:
    """Above `views_max` the oldest view is closed."""
    engine = RocksdbEngine(tmp_path, RocksdbConfig(views_max=2))
    views = [engine.snapshot() for _ in range(3)]
    with pytest.raises(ViewClosed):
        views[0].get(b"k")
    assert [view.get(b"k") for view in views[1:]] == [None, None]
    engine.close()


def test_engine_closes_with_open_views(tmp_path: Path) -> None:
    """The engine can be opened again."""
    engine = RocksdbEngine(tmp_path)
    engine.snapshot()
    engine.close()
    RocksdbEngine(tmp_path).close()


@pytest.mark.parametrize(
    ("error", "failure"),
    [
        (Exception("IO error: No space left on device: While appending to file: 000004.log"), EngineFull),
        (Exception("Corruption: block checksum mismatch"), EngineDamaged),
        (Exception("IO error: No such file or directory: While opening a file: MANIFEST-000005"), EngineDamaged),
        (Exception("IO error: Input/output error: While pread offset 0 len 4096: 000009.sst"), EngineFailed),
        (OSError(errno.ENOSPC, "No space left on device"), EngineFull),
        (rocksdict.DbClosedError("DB instance already closed"), EngineFailed),
    ],
)
def test_errors_of_rocksdict_are_converted(tmp_path: Path, error: Exception, failure: type[EngineFailed]) -> None:
    """They become a permanent EngineFailed, EngineFull or EngineDamaged."""
    sticky = StickyFailure()
    guard = EngineCallGuard(tmp_path, sticky)
    with pytest.raises(EngineFailed) as caught, guard:
        raise error
    assert type(caught.value) is failure
    with pytest.raises(failure), guard:
        pass


def test_bugs_are_not_converted(tmp_path: Path) -> None:
    """An invalid argument raises its usual exception, and the engine stays usable."""
    engine = RocksdbEngine(tmp_path)
    with pytest.raises(AttributeError):
        engine.write("no batch")  # type: ignore[arg-type]
    assert engine.get(b"k") is None
    engine.close()


def test_missing_table_file(tmp_path: Path) -> None:
    """Opening the engine fails, instead of returning no rows."""
    engine = RocksdbEngine(tmp_path)
    engine.write(WriteBatch({b"k": b"v"}))
    engine._database.flush()
    engine.close()
    for table in tmp_path.rglob("*.sst"):
        table.unlink()
    with pytest.raises(EngineFailed):
        RocksdbEngine(tmp_path)


def test_missing_pointer_to_the_manifest(tmp_path: Path) -> None:
    """The engine counts as damaged and keeps its tables, which a new database would delete."""
    engine = RocksdbEngine(tmp_path)
    engine.write(WriteBatch({b"k": b"v"}))
    engine.close()
    for file in [*tmp_path.rglob("CURRENT"), *tmp_path.rglob("*.log")]:
        file.unlink()
    with pytest.raises(EngineDamaged, match="CURRENT is missing"):
        RocksdbEngine(tmp_path)
    assert list(tmp_path.rglob("*.sst"))


@pytest.mark.parametrize("name", ["rocksdict-config.json", "garbage-estimate", "garbage-estimate.short-lived"])
@pytest.mark.parametrize("content", [b"", b"\xff" * 16, b'{"raw_mode":false,"prefix_extractors":{}}'])
def test_unsynced_files_may_contain_anything(tmp_path, name, content):
    """The rows stay readable, and are never unpickled."""
    engine = RocksdbEngine(tmp_path)
    engine.write(WriteBatch({b"k": b"\x06v"}))
    engine.close()
    (file,) = tmp_path.rglob(name)
    file.write_bytes(content)
    with closing(RocksdbEngine(tmp_path)) as engine:
        assert engine.scan(b"", b"z", limit=2) == [(b"k", b"\x06v")]


def test_stats_while_a_file_disappears(tmp_path):
    """A compaction may delete a file between the listing and the question for its size."""
    with closing(RocksdbEngine(tmp_path)) as engine:
        (tmp_path / FILES / "gone").symlink_to("nowhere")
        assert engine.stats().disk_bytes > 0


def stated_options(folder):
    """The lines of the newest OPTIONS file, in which RocksDB states what is in effect."""
    return {line.strip() for line in max((folder / FILES).glob("OPTIONS-*")).read_text().splitlines()}


@pytest.mark.parametrize("openings", [1, 3])
def test_filters_and_indexes_are_partitioned(tmp_path, openings):
    """A lookup reads only a part of a filter, so it stays fast when the filters do not fit into the cache."""
    for _ in range(openings):
        RocksdbEngine(tmp_path).close()
    options = stated_options(tmp_path)
    assert {"index_type=kTwoLevelIndexSearch", "partition_filters=true", "metadata_block_size=4096"} <= options
    assert {"cache_index_and_filter_blocks=true", "pin_top_level_index_and_filter=true"} <= options
    assert {"memtable_whole_key_filtering=true", "memtable_prefix_bloom_size_ratio=0.005000"} <= options


def test_reopened_engine_has_the_options_of_a_new_one(tmp_path):
    """Also if they have changed since the last start. Its tables get filters, and its cache has the right size."""
    changed = RocksdbConfig(block_cache_bytes=3 * MIB, write_buffer_bytes=MIB, unsorted_files_max=50, table_bytes=MIB)
    RocksdbEngine(tmp_path / "new", changed).close()
    RocksdbEngine(tmp_path / "old").close()
    with closing(RocksdbEngine(tmp_path / "old", changed)) as engine:
        engine.write(WriteBatch({b"%05d" % number: b"" for number in range(10_000)}))
        engine._database.flush()
        assert filter_bytes(engine) >= 10_000 * changed.bloom_bits_per_key // 8
        assert engine._database.property_int_value("rocksdb.block-cache-capacity") == 3 * MIB
    assert stated_options(tmp_path / "old") == stated_options(tmp_path / "new")


async def test_the_block_cache_grows_with_the_tables(tmp_path):
    """Up to its limit, which it has at once after a restart."""
    config = RocksdbConfig(block_cache_bytes=10_000, block_cache_bytes_max=100_000)
    sizes = []
    with closing(RocksdbEngine(tmp_path, config)) as engine:
        for size in (1, 800_000, 2_000_000):
            engine.write(WriteBatch({b"%d" % size: os.urandom(size)}))
            engine._database.flush()
            await engine.maintain()
            sizes.append(engine._database.property_int_value("rocksdb.block-cache-capacity"))
    assert sizes == [10_000, pytest.approx(50_000, rel=0.1), 100_000]
    with closing(RocksdbEngine(tmp_path, config)) as engine:
        assert engine._database.property_int_value("rocksdb.block-cache-capacity") == 100_000


@pytest.mark.parametrize(
    ("budget_mib", "descriptors", "files", "cache_mib"),
    [(256, 10**6, 512, 8), (2_048, 10**6, 4_096, 256), (2_048, 4_000, 1_000, 256), (512, 896, 256, 48)],
)
def test_limits_follow_the_budget(tmp_path, monkeypatch, budget_mib, descriptors, files, cache_mib):
    """Open tables also leave most descriptors to connections."""
    monkeypatch.setattr(resource, "getrlimit", lambda _: (descriptors, descriptors))
    with closing(open_engine("rocksdb", tmp_path, MemoryBudget(budget_mib * MIB))) as engine:
        assert (engine._config.open_files_max, engine._config.block_cache_bytes_max) == (files, cache_mib * MIB)


OF_THE_RELEASE = """
import pathlib, sys
from ringhold.node.storage.engine import WriteBatch
from ringhold.node.storage.rocksdb import RocksdbEngine
engine = RocksdbEngine(pathlib.Path(sys.argv[1]))
print(engine.scan(b"", b"z", limit=9))
engine.write(WriteBatch({b"b": b"release"}))
engine.close()
"""


@pytest.mark.long
async def test_the_last_release_opens_the_files(tmp_path):
    """A node can go back after deletes and compactions, and come forward again."""
    with closing(RocksdbEngine(tmp_path, RocksdbConfig(idle_s=0, garbage_bytes_min=1))) as engine:
        engine.write(WriteBatch({b"a": b"main", b"deleted": b"v"}))
        engine.write(WriteBatch({b"deleted": None}))
        await engine.maintain()
        assert filter_bytes(engine)
    done = RELEASE_0_1.python("-c", OF_THE_RELEASE, str(tmp_path))
    assert (done.stdout, done.stderr) == ("[(b'a', b'main')]\n", "")
    with closing(RocksdbEngine(tmp_path)) as engine:
        assert engine.scan(b"", b"z", limit=9) == [(b"a", b"main"), (b"b", b"release")]


def filter_bytes(engine):
    tables = engine._database.property_value("rocksdb.aggregated-table-properties")
    return int(re.search(r"filter block size=(\d+)", tables)[1])


@pytest.mark.long
async def test_tables_of_another_program_get_filters(tmp_path):
    """Earlier releases open the database like this. Their tables are rewritten once, however few rows were deleted."""
    config = RocksdbConfig(idle_s=0, garbage_bytes_min=1)
    RocksdbEngine(tmp_path).close()
    database = rocksdict.Rdict(str(tmp_path / FILES), rocksdict.Options(raw_mode=True))
    for number in range(10_000):
        database.put(b"%05d" % number, b"")
    database.compact_range(None, None)
    database.close()
    with closing(RocksdbEngine(tmp_path, config)) as engine:
        assert filter_bytes(engine) == 0
    with closing(RocksdbEngine(tmp_path, config)) as engine:
        await engine.maintain()
        assert filter_bytes(engine) >= 10_000
    tables = set(tmp_path.rglob("*.sst"))
    with closing(RocksdbEngine(tmp_path, config)) as engine:
        await engine.maintain()
    assert set(tmp_path.rglob("*.sst")) == tables
