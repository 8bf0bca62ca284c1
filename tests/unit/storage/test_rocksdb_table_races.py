"""RocksDB promises nothing for a read-only instance beside a running one, so this checks what table exports rely on."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from random import Random

import pytest
from support.table_files import ROWS, all_parts, ingest, stored_rows

from ringhold.node.storage.checksums import add_checksum
from ringhold.node.storage.engine import WriteBatch
from ringhold.node.storage.keyspace import row_key
from ringhold.node.storage.rocksdb import table_writer
from ringhold.node.storage.rocksdb.engine import FILES, RocksdbEngine
from ringhold.node.storage.rocksdb.options import RocksdbConfig, open_read_only
from ringhold.node.storage.rocksdb.table_export import ChildExport
from ringhold.node.storage.rocksdb.table_writer import TableOrder
from ringhold.node.storage.tables import TableFailed

KEYS = [row_key(1, b"%06d" % number) for number in range(8_000)]
TABLES = 20


def random_batch(rng, keys):
    changes = {key: add_checksum(rng.randbytes(500)) if rng.random() < 0.8 else None for key in keys}
    return WriteBatch(changes)


@pytest.fixture
def order(tmp_path):
    """For a closed database with more tables than a child keeps open."""
    with closing(RocksdbEngine(tmp_path, RocksdbConfig(table_bytes=4096))) as engine:
        for seed in range(2):
            engine.write(random_batch(Random(seed), KEYS[:2_000]))
            engine._database.flush()
        engine._database.compact_range(None, None)
    return TableOrder(str(tmp_path / FILES), str(tmp_path), ROWS.start.hex(), ROWS.end.hex(), 0, 2**30)


@pytest.mark.long
def test_a_wal_file_that_disappears_during_the_opening_is_noticed(order, monkeypatch):
    """The sequence number does not reveal it if the next WAL file has a write."""

    def open_without_logs(folder):
        for log in folder.glob("*.log"):
            log.unlink()
        return open_read_only(folder)

    monkeypatch.setattr(table_writer, "open_read_only", open_without_logs)
    with pytest.raises(TableFailed, match="files changed"):
        table_writer.open_complete(order)


@pytest.mark.long
def test_a_table_ends_before_a_file_that_has_disappeared(order, tmp_path):
    """The scan neither skips the file nor takes it for the end of the range."""
    all_rows = sum(part.rows for part in table_writer.parts_of(table_writer.open_complete(order), order))
    database = table_writer.open_complete(order)
    deleted = sorted(database.live_files(), key=lambda file: file["start_key"])[-5]
    (tmp_path / FILES / deleted["name"][1:]).unlink()
    parts = list(table_writer.parts_of(database, order))
    assert parts[-1].ends_table
    if parts[-1].ends_range:  # RocksDB happened to have the file open already
        assert sum(part.rows for part in parts) == all_rows
    else:
        assert parts[-1].last_key < deleted["start_key"]


@pytest.mark.exhaustive
def test_a_table_reflects_all_earlier_writes_while_files_come_and_go(tmp_path):
    """An export may fail or end early, but it never lacks a row or revives one."""
    rng = Random(0)
    contested = KEYS[::100]
    compared = 0
    with (
        closing(RocksdbEngine(tmp_path / "source", RocksdbConfig(table_bytes=32 * 1024))) as source,
        closing(RocksdbEngine(tmp_path / "target")) as target,
        ThreadPoolExecutor(1) as reader,
    ):
        database = source._database
        for _ in range(10 * TABLES):
            first = rng.randrange(len(KEYS) - 500)
            source.write(random_batch(rng, rng.sample(KEYS, 3_000)))
            source.write(WriteBatch({}, [(KEYS[first], KEYS[first + 500])]))
            expected = stored_rows(source)
            sequence = database.latest_sequence_number()
            order = TableOrder(database.path(), str(tmp_path), ROWS.start.hex(), ROWS.end.hex(), sequence, 2**30)
            export = ChildExport(order)
            reading = reader.submit(all_parts, export)
            while not reading.done():
                export.thread.join(0.002)
                source.write(random_batch(rng, rng.sample(contested, 2)))
                if rng.random() < 0.02:
                    database.flush()
                if rng.random() < 0.01:
                    database.compact_range(None, None)
            if isinstance(reading.exception(), TableFailed):
                continue
            parts = reading.result()
            target.write(WriteBatch({}, [ROWS]))
            asyncio.run(ingest(target, [part.content for part in parts]))
            last_key = ROWS.end if parts[-1].ends_range else parts[-1].last_key
            different = {key for key, _ in expected.items() ^ stored_rows(target).items() if key <= last_key}
            assert different <= set(contested)
            compared += 1
            if compared == TABLES:
                break
    assert compared == TABLES
