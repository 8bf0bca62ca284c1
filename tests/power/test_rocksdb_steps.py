"""Manual compactions and checkpoints start new WAL files. As a program, this module writes next to such steps."""

import asyncio
import sys
from pathlib import Path

import pytest
from power.disk import O_CREAT, Disk, File, Write
from power.recording import CompilerMissing, Kind, build_recorder, record
from support.engine_writer import batch_number

from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine
from ringhold.node.state.storage.rocksdb.options import RocksdbConfig

pytestmark = pytest.mark.long

STEPS = 20
WRITES_PER_STEP_MAX = 30


async def write_during_steps(folder, kind):
    """Never syncs, and writes too little for the engine to flush by itself."""
    engine = RocksdbEngine(folder, RocksdbConfig(table_bytes=32 * 1024, idle_s=0, garbage_bytes_min=1))
    for number in range(STEPS):
        step = asyncio.create_task(
            engine.maintain() if kind == "compaction" else engine.checkpoint(folder / str(number))
        )
        for _ in range(WRITES_PER_STEP_MAX):
            engine.write(batch_number(number))
            await asyncio.wait([step], timeout=0.0002)
        await step
    engine.close()


@pytest.mark.ci_variants("compaction")
@pytest.mark.parametrize("kind", ["compaction", "checkpoint"])
def test_a_step_begins_no_log_after_an_unsynced_one(kind, tmp_path):
    """Each flushes the memtable, whatever has been written since the last sync."""
    try:
        library = build_recorder(tmp_path)
    except CompilerMissing as error:
        pytest.skip(f"NO POWER CUT WAS TRIED: {error}")
    root = tmp_path / "recorded"
    root.mkdir()
    disk, logs = Disk(root), 0
    for entry in record(library, root, "power.test_rocksdb_steps", [str(root / "engine"), kind]):
        if entry.kind is Kind.OPEN and entry.number & O_CREAT and entry.path.suffix == ".log":
            logs += 1
            earlier = [node for path, node in disk.nodes() if path.suffix == ".log" and isinstance(node, File)]
            assert not any(isinstance(change, Write) for log in earlier for _, change in log.pending)
        disk.play(entry)
    assert logs >= STEPS // 2


if __name__ == "__main__":
    asyncio.run(write_during_steps(Path(sys.argv[1]), sys.argv[2]))
