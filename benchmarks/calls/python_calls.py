"""`python -m benchmarks.calls.python_calls`: counts the Python functions that run for one operation on all three nodes.

Every call costs a fraction of a microsecond, so their number shows how direct the path of a request is. The figures
depend neither on the machine nor on its load. C functions are not counted.

Each operation runs twice in the same virtual time, the second time twice as often. The difference excludes the nodes'
background work.
"""

import argparse
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import CodeType, FrameType

from support import memory_engine, memory_position_store

import ringhold

from .counted_program import OPERATIONS, run_in_window
from .in_process import MEMORY, ClusterSize, in_process_cluster
from .virtual_loop import run_in_virtual_time

PACKAGE = str(Path(ringhold.__file__).parent) + "/"
ROOMS = ("api/", "core/", "gossip/", "node/", "ring/")
STORAGE_FAKES = frozenset((memory_engine.__file__, memory_position_store.__file__))
"""They stand in for parts of Ringhold, so their calls count as its own."""

DEFAULT_OPERATIONS = ("get", "set_1", "set_32", "batch", "page")


@contextmanager
def counting_calls() -> Iterator["Counter[CodeType]"]:
    """Count the calls of Python functions in this thread. The resumption of a coroutine counts as a call."""
    calls: Counter[CodeType] = Counter()

    def count(frame: FrameType, event: str, _: object) -> None:
        if event == "call":
            calls[frame.f_code] += 1

    sys.setprofile(count)
    try:
        yield calls
    finally:
        sys.setprofile(None)


async def calls_of(name: str, folder: Path, engine: str) -> dict[CodeType, float]:
    """The calls of each function for one operation, without the background work of the nodes."""
    operation = OPERATIONS[name]
    async with in_process_cluster(engine, folder, ClusterSize()) as cluster:
        run = await operation.prepare(cluster)
        await run(operation.count)
        for _ in range(5):  # a new cluster does some work only once, which would count for one of the two runs
            await run_in_window(run, 0)
        found = []
        for repeats in (1, 2):
            with counting_calls() as calls:
                await run_in_window(run, repeats * operation.count)
            found.append(calls)
        cluster.check_no_failures()
    once, twice = found
    per = operation.count * operation.per_run
    return {code: (count - once[code]) / per for code, count in twice.items()}


def count_calls(name: str, folder: Path, engine: str = MEMORY) -> dict[CodeType, float]:
    """`calls_of`, in virtual time."""
    found: dict[CodeType, float] = {}

    async def run() -> None:
        found.update(await calls_of(name, folder, engine))

    run_in_virtual_time(run())
    return found


def describe(code: CodeType) -> str:
    """File and name of a function, without the folder of the package."""
    return f"{code.co_filename.removeprefix(PACKAGE)}:{code.co_qualname}"


def own_calls(calls: Mapping[CodeType, float]) -> float:
    """The number of calls of Ringhold's own functions."""
    return sum(
        count for code, count in calls.items() if describe(code).startswith(ROOMS) or code.co_filename in STORAGE_FAKES
    )


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the calls for each operation, and the functions that are called most."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.calls.python_calls", description=__doc__)
    parser.add_argument("operations", nargs="*", default=DEFAULT_OPERATIONS, help=f"of {', '.join(OPERATIONS)}")
    parser.add_argument("--functions", type=int, default=0, metavar="N", help="also list the N functions called most")
    parser.add_argument("--engine", choices=(MEMORY, "sqlite", "rocksdb"), default=MEMORY)
    options = parser.parse_args(arguments)
    for name in options.operations:
        with tempfile.TemporaryDirectory() as folder:
            calls = count_calls(name, Path(folder), options.engine)
        print(
            f"{sum(calls.values()):8.1f} calls, {own_calls(calls):8.1f} of them in Ringhold: {OPERATIONS[name].title}"
        )
        for code, count in sorted(calls.items(), key=lambda each: -each[1])[: options.functions]:
            print(f"    {count:6.2f}  {describe(code)}")


if __name__ == "__main__":
    main()
