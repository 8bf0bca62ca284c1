"""Table exports beside writes, flushes and compactions."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from random import Random

import pytest
from support.table_files import ROWS, all_parts, ingest, stored_rows

from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import row_key
from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine

KEYS = [row_key(1, b"%06d" % number) for number in range(8_000)]
TABLES = 20


def random_batch(rng, keys):
    changes = {key: add_checksum(rng.randbytes(500)) if rng.random() < 0.8 else None for key in keys}
    return WriteBatch(changes)


@pytest.mark.exhaustive
def test_a_table_reflects_all_earlier_writes_while_files_come_and_go(tmp_path):
    """No export fails, lacks a row or revives one."""
    rng = Random(0)
    contested = KEYS[::100]
    with (
        closing(RocksdbEngine(tmp_path / "source")) as source,
        closing(RocksdbEngine(tmp_path / "target")) as target,
        ThreadPoolExecutor(1) as reader,
    ):
        database = source._database
        for _ in range(TABLES):
            first = rng.randrange(len(KEYS) - 500)
            source.write(random_batch(rng, rng.sample(KEYS, 3_000)))
            source.write(WriteBatch({}, [(KEYS[first], KEYS[first + 500])]))
            expected = stored_rows(source)
            export = source.tables.begin_export(*ROWS)
            reading = reader.submit(all_parts, export)
            while not reading.done():
                export.thread.join(0.002)
                source.write(random_batch(rng, rng.sample(contested, 2)))
                if rng.random() < 0.02:
                    database.flush()
                if rng.random() < 0.01:
                    database.compact_range(None, None)
            parts = reading.result()
            target.write(WriteBatch({}, [ROWS]))
            asyncio.run(ingest(target, [part.content for part in parts]))
            different = {key for key, _ in expected.items() ^ stored_rows(target).items()}
            assert different <= set(contested)
