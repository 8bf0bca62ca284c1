"""After SIGKILL at any moment, an engine holds a prefix of the batches, including all synced ones."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest
from support import engine_writer
from support.engine_writer import ExpectedRows, all_rows, last_batch_number, log_restarts, small_engine

from ringhold.node.state.storage.opening import ENGINES

pytestmark = pytest.mark.long

ROUNDS = 8


def write_and_kill(kind: str, folder: Path, acknowledgements: int) -> int:
    """Kill a writer after some acknowledged batches. Returns the last acknowledged one."""
    command = [sys.executable, engine_writer.__file__, kind, str(folder)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as writer:
        assert writer.stdout is not None
        lines = [writer.stdout.readline() for _ in range(acknowledgements)]
        writer.kill()
        lines += writer.stdout.readlines()
    complete = [line for line in lines if line.endswith("\n")]
    assert len(complete) >= acknowledgements
    return int(complete[-1])


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ENGINES)
def test_a_crash_leaves_a_prefix_with_all_acknowledged_batches(kind: str, tmp_path: Path) -> None:
    """All acknowledged batches are there, and no batch is applied partially, after each of several crashes."""
    rng, model, starts = Random(1), ExpectedRows(), 0
    for _ in range(ROUNDS):
        acknowledged = write_and_kill(kind, tmp_path, rng.choice([1, 5, 40, 200]) + rng.randrange(40))
        starts += log_restarts(tmp_path) if kind == "sqlite" else 1
        engine = small_engine(kind, tmp_path)
        last = last_batch_number(engine)
        assert last >= acknowledged
        assert all_rows(engine) == model.rows_after(last)
        engine.close()
    assert starts > ROUNDS // 2, "the log should have restarted in some of the rounds"


@pytest.mark.parametrize("kind", ENGINES)
def test_repeated_crashes_lose_no_acknowledged_batch(kind: str, tmp_path: Path) -> None:
    """Writers that are killed one after the other continue from the recovered state."""
    acknowledged = [write_and_kill(kind, tmp_path, count) for count in (30, 3, 60, 1, 90)]
    engine = small_engine(kind, tmp_path)
    assert acknowledged == sorted(acknowledged)
    assert last_batch_number(engine) >= acknowledged[-1]
    assert all_rows(engine) == ExpectedRows().rows_after(last_batch_number(engine))
    engine.close()
