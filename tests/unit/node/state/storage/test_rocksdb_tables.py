"""Table files between two RocksDB engines, with real child processes."""

import asyncio
import errno
import os
import select
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from support.devices import leave_free, small_disk
from support.nodes import wait_until
from support.table_files import ROWS, all_parts, ingest, next_part, next_table, random_rows, stored_rows

from ringhold.node.cluster.snapshots.chunks import CHUNK_BYTES_MAX, CHUNK_ROWS_MAX
from ringhold.node.cluster.snapshots.progress import HELD_S
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import row_key
from ringhold.node.state.storage.rocksdb.engine import FILES, RocksdbEngine
from ringhold.node.state.storage.rocksdb.gaps import SCANS_PER_SEARCH
from ringhold.node.state.storage.rocksdb.options import MIB, RocksdbConfig
from ringhold.node.state.storage.rocksdb.table_writer import PART_BYTES_MAX
from ringhold.node.state.storage.rocksdb.tables import CHECKPOINTS, TRANSFERS
from ringhold.node.state.storage.tables import TableFailed

pytestmark = pytest.mark.long


@pytest.fixture
def source(tmp_path):
    """Has more rows than a child can write ahead. Half are only in the WAL."""
    with closing(
        RocksdbEngine(tmp_path / "source", RocksdbConfig(table_bytes=6 * MIB, exports_max=1, checkpoint_reuse_s=30))
    ) as engine:
        engine.write(WriteBatch(random_rows(400, 20_000)))
        engine._database.flush()
        engine.write(WriteBatch(random_rows(200, 20_000, seed=1)))
        yield engine


@pytest.fixture
def target(tmp_path):
    with closing(RocksdbEngine(tmp_path / "target")) as engine:
        yield engine


def first_table(source):
    return [part.content for part in all_parts(source.tables.begin_export(*ROWS))]


def test_tables_replace_deleted_rows(source, target):
    """Neither tombstones in the memtable nor a remembered gap hide them, and no other group's row comes along."""
    source.write(WriteBatch({row_key(2, b"a"): b"other", row_key(1, b"000300"): None}))
    target.write(WriteBatch(random_rows(400, 1)))
    target.write(WriteBatch(dict.fromkeys(random_rows(100, 1)), [(row_key(1, b"000100"), ROWS.end)]))
    with closing(target.snapshot()) as view:
        assert not any(stored_rows(view) for _ in range(SCANS_PER_SEARCH))
    assert target._gaps.by_prefix
    export = source.tables.begin_export(*ROWS)
    first, second = next_table(export), all_parts(export)
    assert (first[-1].ends_export, second[-1].ends_export) == (False, True)
    for parts in (first, second):
        asyncio.run(ingest(target, [part.content for part in parts]))
    assert (first[-1].ends_range, second[-1].ends_range) == (False, True)
    assert max(len(part.content) for part in first) == PART_BYTES_MAX
    assert sum(part.rows for part in first + second) == 399
    assert first[0].cpu_s > 0
    with closing(target.snapshot()) as view:
        assert stored_rows(view) == stored_rows(source)
    assert target.get(row_key(2, b"a")) is None


def test_an_unused_view_does_not_see_an_ingested_table(source, target):
    """A table changes rows without a write, so it must pin the views as well."""
    key = row_key(1, b"000000")
    with closing(target.snapshot()) as view:
        asyncio.run(ingest(target, first_table(source)))
        assert target.get(key) == source.get(key) is not None
        assert (view.get(key), bool(stored_rows(view))) == (None, False)


@pytest.mark.parametrize(
    ("sizes", "scans"),
    [([10] * 3 * CHUNK_ROWS_MAX, 3), ([CHUNK_BYTES_MAX // 4] * 12, 3), ([100, 100, 100, MIB] * 5, 5)],
    ids=["small rows", "medium rows", "small rows between huge ones"],
)
def test_a_table_reports_how_many_chunks_of_rows_it_replaces(target, sizes, scans):
    """A repair compares that with the chunks that were written meanwhile, in which no row counts as more than one."""
    rows = {row_key(1, b"%06d" % number): add_checksum(bytes(size)) for number, size in enumerate(sizes)}
    target.write(WriteBatch(rows))
    assert all_parts(target.tables.begin_export(*ROWS))[-1].scans == scans


def test_an_empty_range_has_a_table_without_bytes(target):
    """RocksDB can't write an empty file."""
    (part,) = all_parts(target.tables.begin_export(*ROWS))
    assert (part.content, part.ends_range) == (b"", True)


def test_a_checkpoint_pins_its_files_until_the_export_ends(source, target, tmp_path):
    """They count once in the engine's size, also after a compaction has deleted them from the database."""
    expected = stored_rows(source)
    export = source.tables.begin_export(*ROWS)
    first_part = next_part(export)
    assert 11 * MIB < source.stats().disk_bytes < 13 * MIB
    source.write(WriteBatch({}, [ROWS]))
    source._database.compact_range(None, None)
    wait_until(lambda: not list((tmp_path / "source" / FILES).glob("*.sst")), "the tables are deleted")
    assert 11 * MIB < source.stats().disk_bytes < 13 * MIB
    for parts in ([first_part, *next_table(export)], next_table(export)):
        asyncio.run(ingest(target, [part.content for part in parts]))
    export.thread.join()
    assert stored_rows(target) == expected
    assert export._child.returncode == 0
    assert source.stats().disk_bytes < MIB


def test_an_old_checkpoint_serves_no_further_table(tmp_path):
    """The export ends by itself."""
    with closing(RocksdbEngine(tmp_path, RocksdbConfig(table_bytes=1, checkpoint_reuse_s=0))) as engine:
        engine.write(WriteBatch(random_rows(100, 20_000)))
        export = engine.tables.begin_export(*ROWS)
        last_part = next_table(export)[-1]
        assert (last_part.ends_export, last_part.ends_range) == (True, False)
        export.thread.join()
        assert not list((tmp_path / CHECKPOINTS).iterdir())


def test_an_engine_closes_while_it_takes_a_checkpoint(source, tmp_path):
    """The database is released, and no checkpoint remains."""
    source.tables.begin_export(*ROWS)
    source.close()
    assert not list((tmp_path / "source" / CHECKPOINTS).iterdir())
    with closing(RocksdbEngine(tmp_path / "source")) as engine:
        assert len(stored_rows(engine)) == 400


def test_a_damaged_row_is_not_exported(source):
    """The copy then reads it as a row, and reports the damage."""
    source.write(WriteBatch({row_key(1, b"000100"): b"without a checksum"}))
    with pytest.raises(TableFailed, match="Damaged"):
        first_table(source)


def test_no_checkpoint_is_taken_without_hard_links(target, monkeypatch):
    """It would be a copy of the whole database. The engine stays usable."""

    def refuse(*_):
        raise OSError(errno.ENOTSUP, "no hard links")

    monkeypatch.setattr(os, "link", refuse)
    with pytest.raises(TableFailed, match="no hard links"):
        first_table(target)
    target.write(WriteBatch(random_rows(1)))


def test_a_killed_child_fails_only_its_table(source, tmp_path):
    """It leaves no file, and frees its place for another child, which ends with the engine."""
    export = source.tables.begin_export(*ROWS)
    next_part(export)
    assert source.tables.begin_export(*ROWS) is None
    export._child.kill()
    with pytest.raises(TableFailed, match="exit code -9"):
        all_parts(export)
    export.thread.join()
    export = source.tables.begin_export(*ROWS)
    next_part(export)
    source.close()
    assert export._child.returncode is not None
    assert not list((tmp_path / "source" / CHECKPOINTS).iterdir())


KILLED_NODE = """
import asyncio, pathlib, sys
from support.table_files import ROWS, next_part
from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine
engine = RocksdbEngine(pathlib.Path(sys.argv[1]))
asyncio.run(engine.tables.begin_import(ROWS.start).append(bytes(3_000_000)))
export = engine.tables.begin_export(*ROWS)
next_part(export)
print(export._child.pid, flush=True)
input()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_killed_node_leaves_no_child_and_no_file(source, tmp_path):
    """The child ends at once, and the next start deletes its checkpoint and a table that was being received."""
    source.close()
    folder = tmp_path / "source"
    command = [sys.executable, "-c", KILLED_NODE, folder]
    with subprocess.Popen(
        command, cwd=Path(__file__).parents[4], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as node:
        errors = os.open(f"/proc/{int(node.stdout.readline())}/fd/2", os.O_RDONLY)
        node.kill()
    ended = select.poll()
    ended.register(errors, select.POLLHUP)
    assert ended.poll(30_000)
    os.close(errors)
    assert len(list((folder / TRANSFERS).iterdir())) == 1
    assert list((folder / CHECKPOINTS).glob("*/*.sst"))
    RocksdbEngine(folder).close()
    assert not list((folder / CHECKPOINTS).glob("*"))
    assert not list((folder / TRANSFERS).iterdir())


def test_a_refused_table_changes_nothing(source, target, tmp_path):
    """Whether it is truncated, or its replica was destroyed at the last moment."""
    contents = first_table(source)
    with pytest.raises(TableFailed, match="refuses"):
        asyncio.run(ingest(target, contents[:2]))
    with pytest.raises(IndexError):
        asyncio.run(ingest(target, contents, check=[].pop))
    assert not stored_rows(target)
    target.close()
    assert not list((tmp_path / "target" / TRANSFERS).iterdir())


def test_a_full_disk_fails_the_table_and_not_the_engine(source, tmp_path):
    """The space of the partial file is returned."""
    with small_disk(tmp_path / "device", "4m") as device, closing(RocksdbEngine(device / "engine")) as target:
        with pytest.raises(TableFailed, match="No space left"):
            asyncio.run(ingest(target, first_table(source)))
        target.write(WriteBatch(random_rows(500)))
        asyncio.run(target.sync())
        assert stored_rows(target) == random_rows(500)


def test_an_engine_opens_on_a_disk_that_a_leftover_checkpoint_fills(tmp_path):
    """RocksDB writes while it opens, so the checkpoint must be deleted first."""
    with small_disk(tmp_path / "device", "4m") as device:
        RocksdbEngine(device).close()
        checkpoint = device / CHECKPOINTS / "0"
        checkpoint.mkdir(parents=True)
        leave_free(checkpoint, 0)
        RocksdbEngine(device).close()
        assert not checkpoint.exists()


@pytest.fixture
def behind(source, tmp_path):
    """An engine whose compactions lag, with a table of 6 MiB that tombstones have kept in level 0."""
    config = RocksdbConfig(table_bytes=MIB // 4, write_buffer_bytes=MIB // 4)
    with closing(RocksdbEngine(tmp_path / "behind", config)) as engine:
        engine._database.set_options({"disable_auto_compactions": "true"})
        engine.write(WriteBatch(dict.fromkeys(random_rows(10, 1))))
        asyncio.run(ingest(engine, first_table(source)))
        yield engine


@pytest.mark.parametrize("is_merged", [False, True])
def test_a_table_arrives_in_short_pauses_while_earlier_ones_are_in_level_0(behind, monkeypatch, is_merged):
    """One long pause would look like a stalled snapshot."""
    paused_s = []

    async def count_pause(seconds):
        paused_s[-1] += seconds

    if is_merged:
        behind._database.compact_range(None, None)
    monkeypatch.setattr(asyncio, "sleep", count_pause)
    with closing(behind.tables.begin_import(ROWS.start)) as table:
        for _ in range(2):
            paused_s.append(0)
            asyncio.run(table.append(bytes(2 * MIB)))
    assert paused_s == ([0, 0] if is_merged else [4, 4])
    assert max(paused_s) < HELD_S


@pytest.mark.parametrize("is_sorted", [False, True])
def test_compactions_need_room_for_all_of_the_first_two_levels(behind, monkeypatch, is_sorted):
    """They can be far larger than their targets."""
    if is_sorted:
        behind._database.set_options({"max_bytes_for_level_base": str(64 * MIB)})
        behind._database.compact_range(None, None)
    monkeypatch.setattr(behind._room, "free_bytes", lambda: 5 * MIB)
    assert not behind._room.is_enough()
    monkeypatch.setattr(behind._room, "free_bytes", lambda: 10 * MIB)
    assert behind._room.is_enough()
