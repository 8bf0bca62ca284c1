"""Power cuts during `Engine.purge`. As a program, this module purges an engine and writes between the steps."""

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
from power.writer import Recorder, small_engine
from support.file_search import find_secrets, secret

from ringhold.node.state.storage.engine import EngineDamaged, WriteBatch
from ringhold.node.state.storage.opening import ENGINES

ROWS = {b"k%03d" % number: Random(number).randbytes(500) for number in range(200)}
ENDS = (b"a", b"z")
"""Each step writes its number to both, so that one row is copied already and one is not."""

CUTS_MAX = 60


async def purge(kind, folder):
    engine, recorder = small_engine(kind, folder), Recorder()
    engine.allow_format(3)
    dead_key = secret("key").encode()
    engine.write(WriteBatch({**ROWS, dead_key: secret("value").encode(), **dict.fromkeys(ENDS, b"0")}))
    await engine.sync()
    engine.write(WriteBatch({dead_key: None}))
    await engine.sync()
    recorder.mark("0")
    number = 0
    async for _ in engine.purge():
        number += 1
        engine.write(WriteBatch(dict.fromkeys(ENDS, b"%d" % number)))
        if number % 2:
            await engine.sync()
            recorder.mark(str(number))
    recorder.end()


def check_rows(kind, folder, content, synced):
    try:
        with closing(small_engine(kind, folder)) as engine:
            rows = dict(engine.scan(b"", b"\xff", limit=1_000))
    except EngineDamaged as error:  # RocksDB refuses a manifest with a hole, as it does after any flush
        if content is Content.PIECES and INCOMPLETE_MANIFEST.search(str(error)):
            return
        raise
    first, last = (int(rows.pop(key)) for key in ENDS)
    assert first == last >= synced
    assert rows == ROWS


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ENGINES)
def test_a_power_cut_loses_no_row_during_a_purge_and_brings_none_back_after_it(kind, tmp_path):
    """The cuts are at calls that sync, rename or delete, and right after the end."""
    try:
        library = build_recorder(tmp_path)
    except CompilerMissing as error:
        pytest.skip(f"NO POWER CUT WAS TRIED: {error}")
    root, left = tmp_path / "recorded", tmp_path / "left"
    root.mkdir()
    disk, rng, synced = Disk(root), Random(0), None
    entries = list(record(library, root, "power.test_purging", [kind, str(root / "engine")]))
    begun_at = next(at for at, entry in enumerate(entries) if entry.kind is Kind.MARK)
    critical = [at for at, entry in enumerate(entries) if at > begun_at and entry.kind in {*CRITICAL_CALLS, Kind.LINK}]
    cuts = set(rng.sample(critical, min(CUTS_MAX, len(critical))))
    for at, entry in enumerate(entries):
        disk.play(entry)
        synced = int(entry.payload) if entry.kind is Kind.MARK else synced
        for content, names in rng.sample(ORDERED, 2) if at in cuts else ():
            write_files(left, disk.after_power_cut(content, names, rng))
            check_rows(kind, left / "engine", content, synced)
            shutil.rmtree(left)
    for content, names in ORDERED:
        write_files(left, disk.after_power_cut(content, names, rng))
        assert find_secrets(left, ["key", "value"]) == {}
        check_rows(kind, left / "engine", content, synced)
        shutil.rmtree(left)


if __name__ == "__main__":
    asyncio.run(purge(sys.argv[1], Path(sys.argv[2])))
