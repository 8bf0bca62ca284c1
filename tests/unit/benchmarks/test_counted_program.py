"""Tests the operations whose calls `benchmarks.calls.python_calls` counts."""

from pathlib import Path

import pytest

from benchmarks.calls.counted_program import OPERATIONS, run_in_window
from benchmarks.calls.in_process import MEMORY, ClusterSize, in_process_cluster
from benchmarks.calls.virtual_loop import run_in_virtual_time

pytestmark = pytest.mark.exhaustive


def frames_per_operation(folder: Path, *names: str) -> dict[str, float]:
    async def run_all() -> dict[str, float]:
        found = {}
        async with in_process_cluster(MEMORY, folder, ClusterSize()) as cluster:
            for name in names:
                run = await OPERATIONS[name].prepare(cluster)
                frames = []
                for count in (3, 3, 6):
                    before = cluster.network.frames
                    await run_in_window(run, count)
                    frames.append(cluster.network.frames - before)
                found[name] = (frames[2] - frames[1]) / 3
        return found

    return run_in_virtual_time(run_all())


def test_every_operation_runs_in_process(tmp_path: Path) -> None:
    """Every operation runs on the in-process cluster. Forwarding to another node costs one frame each way."""
    found = frames_per_operation(tmp_path, *OPERATIONS)
    assert (found["get_other"], found["page"]) == (2, 4)


def test_runs_are_deterministic(tmp_path: Path) -> None:
    """Repeated runs send the same frames, because time is virtual and random numbers have a seed."""
    first, second = (frames_per_operation(tmp_path, "get_other", "set_1", "set_32") for _ in range(2))
    assert first == second
