"""Power cuts while RocksDB ingests a table. As a program, this module writes like the installer of a snapshot."""

import asyncio
import shutil
import sys
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from power.disk import Content, Disk, write_files
from power.power_cuts import CRITICAL_CALLS, INCOMPLETE_MANIFEST, ORDERED
from power.recording import CompilerMissing, Kind, build_recorder, record
from power.writer import Recorder
from support.table_files import ROWS, all_parts, ingest, random_rows, stored_rows

from ringhold.node.state.storage.engine import EngineDamaged, WriteBatch
from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine
from ringhold.node.state.storage.rocksdb.tables import TRANSFERS

STATUS = b"\x00status"
NEW_ROWS = random_rows(20)


async def install(folder, table, old_count):
    engine, recorder = RocksdbEngine(folder), Recorder()
    engine.write(WriteBatch({STATUS: b"old", **random_rows(old_count, seed=1)}))
    await engine.sync()
    recorder.mark("begun")
    engine.write(WriteBatch({STATUS: b"installing"}, [ROWS] if old_count else []))
    await ingest(engine, [table.read_bytes()])
    engine.write(WriteBatch({STATUS: b"new"}))
    await engine.sync()
    recorder.mark("synced")
    recorder.end()


def state_in(folder, content):
    """None if RocksDB refuses a manifest with a hole, as it does after any flush."""
    try:
        with closing(RocksdbEngine(folder)) as engine:
            assert not list((folder / TRANSFERS).glob("*"))
            return engine.get(STATUS), stored_rows(engine)
    except EngineDamaged as error:
        if content is Content.PIECES and INCOMPLETE_MANIFEST.search(str(error)):
            return None
        raise


@pytest.mark.exhaustive
@pytest.mark.parametrize("old_count", [0, 30])
def test_a_table_survives_in_the_order_of_the_batches_around_it(old_count, tmp_path):
    """It is whole or absent. Old rows leave tombstones, which need a flush first."""
    try:
        library = build_recorder(tmp_path)
    except CompilerMissing as error:
        pytest.skip(f"NO POWER CUT WAS TRIED: {error}")
    root, table, left = tmp_path / "recorded", tmp_path / "table", tmp_path / "left"
    with closing(RocksdbEngine(tmp_path / "source")) as source:
        source.write(WriteBatch(dict(NEW_ROWS)))
        table.write_bytes(b"".join(part.content for part in all_parts(source.tables.begin_export(*ROWS))))
    states = [(b"old", random_rows(old_count, seed=1)), (b"installing", {})]
    states += [(b"installing", NEW_ROWS), (b"new", NEW_ROWS)]
    root.mkdir()
    disk, rng, mark, seen = Disk(root), Random(0), b"", set()
    for entry in record(library, root, "power.test_ingestion", [str(root / "engine"), str(table), str(old_count)]):
        disk.play(entry)
        mark = entry.payload if entry.kind is Kind.MARK else mark
        if not mark or entry.kind not in {*CRITICAL_CALLS, Kind.LINK, Kind.MARK}:
            continue
        for content, names in rng.sample(ORDERED, 4):
            write_files(left, disk.after_power_cut(content, names, rng))
            if state := state_in(left / "engine", content):
                assert state in (states[-1:] if mark == b"synced" else states)
                seen.add(states.index(state))
            shutil.rmtree(left)
    assert len(seen) == len(states)


if __name__ == "__main__":
    asyncio.run(install(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])))
