"""The RocksDB engine: views, errors of rocksdict, missing files, and options."""

import os
import re
from pathlib import Path

import pytest
import rocksdict
from support.nodes import wait_until

from ringhold.node.storage.engine import EngineDamaged, EngineFailed, EngineFull, ViewClosed, WriteBatch
from ringhold.node.storage.failure import StickyFailure
from ringhold.node.storage.rocksdb import EngineCallGuard, RocksdbConfig, RocksdbEngine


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
    """A throttled write would block the event loop, see decision 36. Checks the options that RocksDB logs."""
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


def test_filters_and_indexes_are_partitioned(tmp_path: Path) -> None:
    """A lookup reads only a part of a filter, so it stays fast when the filters do not fit into the cache.

    With ten million rows, reading whole filters took 40 times as long as everything else.
    """
    engine = RocksdbEngine(tmp_path)
    engine.close()
    (stated,) = (tmp_path / "rows.rocksdb").glob("OPTIONS-*")
    options = {line.strip() for line in stated.read_text().splitlines()}
    assert {"index_type=kTwoLevelIndexSearch", "partition_filters=true", "metadata_block_size=4096"} <= options
    assert {"cache_index_and_filter_blocks=true", "pin_top_level_index_and_filter=true"} <= options
    assert {"memtable_whole_key_filtering=true", "memtable_prefix_bloom_size_ratio=0.005000"} <= options
