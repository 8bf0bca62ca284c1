"""Tests how instructions are counted and attributed, and the in-process cluster on which they are counted."""

import doctest
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest

from benchmarks import callgrind, counted_program, in_process, instructions
from benchmarks.callgrind import ValgrindMissing, by_part, counted_sections, difference, instructions_by_object, part_of
from benchmarks.counted_program import OPERATIONS, Traffic, count_operation
from benchmarks.errors import BenchmarkFailed
from benchmarks.in_process import MEMORY, ClusterSize, in_process_cluster
from benchmarks.instructions import OperationCost, cost_table, count_instructions, counts_on, main, runs_of
from benchmarks.virtual_loop import run_in_virtual_time

pytestmark = pytest.mark.long

PROFILE = """\
# callgrind format
version: 1
part: 2
positions: line
events: Ir
summary: 1115

ob=(2) ???
fl=(1) ???
fn=(1) 0x1234
0 5
cob=(6) /usr/lib/libpython3.11.so.1.0
cfi=(2) ceval.c
cfn=(2) eval
calls=3 1630
0 1100

ob=(6)
fl=(2)
fn=(2)
1630 1000
+3 100
-1
* 10
"""
THREE_NODES = ClusterSize()
ROOT = Path(__file__).parents[3]
LOOP = "import os\nfor turns in (0, 1_000, 2_000):\n    for _ in range(turns): pass\n    os.getsid(0)\n"


def two_runs(first: float, second: float) -> OperationCost:
    runs = [{"/usr/bin/python3.11": first * 3 / 4, "/lib/libc.so.6": first / 4}, {"/usr/bin/python3.11": second}]
    return OperationCost("get", "rocksdb", 10, runs, Traffic(2.0, 0.5))


def test_docstring_examples() -> None:
    """The examples in the docstrings are correct."""
    for module in (callgrind, counted_program, in_process, instructions):
        assert doctest.testmod(module).failed == 0


def test_calls_count_for_the_called_object() -> None:
    """The instructions of a called function count for the object of that function."""
    found = instructions_by_object(PROFILE.splitlines())
    assert found == {"???": 5, "/usr/lib/libpython3.11.so.1.0": 1110}


def test_inconsistent_profile_is_rejected() -> None:
    """A profile is rejected if its instructions do not add up to its summary."""
    with pytest.raises(BenchmarkFailed, match=r"1,115 of 1,116 instructions"):
        instructions_by_object(PROFILE.replace("summary: 1115", "summary: 1116").splitlines())


def test_fixed_cost_is_excluded() -> None:
    """The fixed cost of a run cancels out, also for objects that only one of the runs uses."""
    once, twice = Counter({"a": 1_050, "b": 7}), Counter({"a": 2_050, "c": 100})
    assert difference(once, twice, 100) == {"a": 10.0, "b": -0.07, "c": 1.0}


def test_component_of_a_shared_object() -> None:
    """A shared object belongs to the component that its path matches."""
    for path, part in (
        ("/usr/bin/python3.11", "Python"),
        ("/opt/python/lib/libpython3.11.so.1.0", "Python"),
        ("/opt/python/lib/python3.11/lib-dynload/_asyncio.cpython-311-x86_64-linux-gnu.so", "Python"),
        ("/opt/python/lib/python3.11/lib-dynload/_sqlite3.cpython-311-x86_64-linux-gnu.so", "engine"),
        ("/usr/lib/x86_64-linux-gnu/libsqlite3.so.0.8.6", "engine"),
        ("/venv/lib/python3.11/site-packages/rocksdict/rocksdict.cpython-311-x86_64-linux-gnu.so", "engine"),
        ("/venv/lib/python3.11/site-packages/google/_upb/_message.abi3.so", "protobuf"),
        ("/venv/lib/python3.11/site-packages/xxhash/_xxhash.cpython-311-x86_64-linux-gnu.so", "xxhash"),
        ("/usr/lib/x86_64-linux-gnu/libc.so.6", "libc"),
        ("/usr/lib/x86_64-linux-gnu/libstdc++.so.6.0.30", "rest"),
        ("???", "rest"),
    ):
        assert part_of(path) == part
        assert by_part({path: 3.0})[part] == 3.0


def test_mean_and_spread_of_runs() -> None:
    """The figure is the mean of all runs, and the spread is their largest relative difference."""
    found = two_runs(400.0, 500.0)
    assert (found.instructions, round(found.spread, 3)) == (450.0, 0.222)
    assert (round(found.shares["Python"], 3), round(found.shares["libc"], 3)) == (0.889, 0.111)
    assert [column.header for column in cost_table([found]).columns][2:5] == ["instructions", "spread", "Python"]


def test_sections_of_an_operation() -> None:
    """The second and the third section of each operation are its runs."""
    sections = [Counter({"a": number}) for number in range(6)]
    assert [(once["a"], twice["a"]) for once, twice in runs_of(sections)] == [(1, 2), (4, 5)]


def test_engine_independent_operations_are_counted_once() -> None:
    """An operation that does not depend on the engine is counted on the first one only. Each runs at least once."""
    names = ["get", "apply"]
    assert list(counts_on("memory", "memory", names, 1)) == names
    assert counts_on("rocksdb", "memory", names, 10_000) == {"get": 1}


def test_missing_valgrind_is_reported(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """Without valgrind the exit code is 2, with one line on standard error."""
    monkeypatch.setattr("shutil.which", lambda _: None)
    assert main(["--quick"]) == 2
    assert capsys.readouterr().err == "instructions: counting instructions needs valgrind: run make system-tools\n"


def run_operations(folder: Path, *names: str, size: ClusterSize = THREE_NODES) -> dict[str, Traffic]:
    async def run_all() -> dict[str, Traffic]:
        async with in_process_cluster(MEMORY, folder, size) as cluster:
            return {name: await count_operation(cluster, name, 3) for name in names}

    return run_in_virtual_time(run_all())


@pytest.mark.exhaustive
def test_every_operation_runs_in_process(tmp_path: Path) -> None:
    """Every operation runs on the in-process cluster. Forwarding to another node costs one frame each way."""
    found = run_operations(tmp_path, *OPERATIONS)
    assert found.keys() == OPERATIONS.keys()
    assert {name: found[name].frames for name in ("get", "get_other", "page")} == {"get": 0, "get_other": 2, "page": 4}


@pytest.mark.exhaustive
def test_size_of_the_cluster(tmp_path: Path) -> None:
    """Operations run on the requested number of nodes, even if a node leads only one partition.

    A page takes a frame to each other node and one back.
    """
    found = run_operations(tmp_path, "get", "page", size=ClusterSize(nodes=5, partitions=8))
    assert {name: traffic.frames for name, traffic in found.items()} == {"get": 0, "page": 8}


def test_counted_program_has_the_size(monkeypatch: pytest.MonkeyPatch) -> None:
    """The program that valgrind would run forms a cluster of the requested size."""

    def run_without_valgrind(
        command: Sequence[str], _: Path, sections: int, **_options
    ) -> tuple[list[Counter[str]], str]:
        ended = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True)
        return [Counter({"python": number}) for number in range(sections)], ended.stdout

    monkeypatch.setattr(instructions, "counted_sections", run_without_valgrind)
    monkeypatch.setattr(instructions, "RESULTS", None)
    (page,) = count_instructions(MEMORY, ClusterSize(nodes=2, partitions=4), {"page": 2}, runs=1)
    assert page.traffic.frames == 2


@pytest.mark.exhaustive
def test_runs_are_deterministic(tmp_path: Path) -> None:
    """Repeated runs send and write the same amount, because time is virtual and random numbers have a seed."""
    names = ("get_other", "set_1", "set_32")
    assert run_operations(tmp_path, *names) == run_operations(tmp_path, *names)


@pytest.mark.exhaustive
def test_callgrind_counts_between_marks(tmp_path: Path) -> None:
    """callgrind counts the instructions between two marks."""
    command = [sys.executable, "-I", "-S", "-c", LOOP]
    try:
        (_, once, twice), _ = counted_sections(command, tmp_path, 3)
    except ValgrindMissing as missing:
        pytest.skip(f"NO INSTRUCTION WAS COUNTED: {missing}")
    found = by_part(difference(once, twice, 1_000))
    assert 5 < found["Python"] < 2_000
    with pytest.raises(BenchmarkFailed, match="has not set 2 marks"):
        counted_sections(command, tmp_path, 2)
