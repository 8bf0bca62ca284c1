"""`python -m benchmarks.stress.stalls`: how long the heaviest legal requests hold a node's event loop (P8, P12).

Three nodes get each operation on each shape of records (heavy_requests.py), from one caller and from ten at once, each
with records of its own. Fails if a callback takes more than 50 ms of CPU time (100 ms during a transaction), or if a
leadership moves.
"""

import argparse
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ringhold import Client

from ..harness.errors import BenchmarkFailed
from ..systems.servers import Cluster, samples_of
from .heavy_requests import LAST_OPERATION, PREFIX, SHAPES, TIMEOUT_S, Caller, Shape

RESULTS = Path(__file__).parents[1] / "results"
TIMED_NODE = Path(__file__).with_name("timed_node.py")
CALLBACK_MS_MAX = 50
TRANSACTION_MS_MAX = 100
"""A transaction is applied without a pause."""
PARTITIONS = 16
BUILD_S_MAX = 600.0
SETTLE_S = 0.15
"""Followers apply entries with their next tick. After this time without a long callback, they have finished."""


class Stall(NamedTuple):
    """The longest callback of any node during an operation, and the leaderships that were gained meanwhile."""

    milliseconds: float
    callback: str
    leaderships: int
    is_too_long: bool = False


class TimedCluster(Cluster):
    """All nodes write their long callbacks to one file."""

    def __init__(self, folder: Path, engine: str) -> None:
        self._callbacks = folder / "callbacks"
        self._lines_taken = 0
        self._leaderships = 0
        super().__init__(folder, engine, options=["--partitions", str(PARTITIONS)])

    def _command(self, folder: Path, number: int) -> list[str]:
        command = super()._command(folder, number)
        return [sys.executable, "-P", str(TIMED_NODE), str(self._callbacks), *command[command.index("serve") :]]

    def take_stall(self) -> Stall:
        """What has happened since the last call."""
        size = -1
        while size != (size := self._callbacks.stat().st_size):
            time.sleep(SETTLE_S)
        for server in self.servers:
            server.check_running()
        before = self._leaderships
        self._leaderships = int(sum(each.value for each in samples_of(self.http, "ringhold_leader_changes")))
        # Last, and without emptying the file: on a busy machine a follower may have applied only now.
        lines = [line.partition(" ") for line in self._callbacks.read_text().splitlines()[self._lines_taken :]]
        self._lines_taken += len(lines)
        milliseconds, callback = max(((float(number), name) for number, _, name in lines), default=(0.0, ""))
        return Stall(milliseconds, callback, self._leaderships - before)

    def run_command(self, *arguments: str) -> None:
        """Raises BenchmarkFailed."""
        command = [sys.executable, "-P", "-m", "ringhold", *arguments, "--endpoints", ",".join(self.addresses)]
        ended = subprocess.run([*command, "--timeout", str(TIMEOUT_S)], capture_output=True, text=True, check=False)
        if ended.returncode:
            raise BenchmarkFailed(f"`ringhold {' '.join(arguments)}` has failed: {ended.stderr}")


class ShapeRun:
    """Runs the operations on one shape, and prints a line for each."""

    def __init__(self, *, cluster: TimedCluster, callers: Sequence[Caller], title: str, only: str) -> None:
        self.stalls: list[Stall] = []
        self._cluster = cluster
        self._callers = callers
        self._title = title
        self._only = only
        self._client = callers[0].client
        self._shape = callers[0].shape
        self._is_stored = False

    def run(self) -> None:
        cluster, first, backup = self._cluster, self._callers[0], str(self._cluster.folder / self._title)
        self._empty_cluster()
        for number in range(len(self._shape.declared)):
            self._create_index(number, wait=False)
        for number in range(len(self._shape.declared)):
            self._create_index(number)
        cluster.take_stall()
        for position, name in enumerate(first.operations()):
            self._measure_all(name, [each.operations()[name] for each in self._callers], is_needed=not position)
        self._is_stored = not self._is_chosen(LAST_OPERATION)
        for name in filter(self._is_chosen, first.deletions()):
            self._store()
            self._measure_all(name, [each.deletions()[name] for each in self._callers])
            self._is_stored = False
        if any(map(self._is_chosen, ("drop", "build", "scrub", "backup and restore"))):
            self._store()
        if self._shape.declared and (self._is_chosen("drop") or self._is_chosen("build")):
            self._measure(
                "drop", partial(self._client.drop_index, "i0", wait=True, timeout=BUILD_S_MAX), is_needed=True
            )
            self._measure("build", partial(self._create_index, 0), is_needed=True)
        self._measure("scrub", partial(cluster.run_command, "scrub", "--rate", "0"))
        self._measure("backup and restore", partial(self._back_up_and_restore, backup))

    def _empty_cluster(self) -> None:
        """Before a shape and not after it, so that the last one does not take this time."""
        self._client.delete_range(prefix=PREFIX, timeout=BUILD_S_MAX)
        for wait in (False, True):
            for index in self._client.list_indexes(include_dropped=True):
                self._client.drop_index(index.name, wait=wait, timeout=BUILD_S_MAX)

    def _create_index(self, number: int, *, wait: bool = True) -> None:
        fields, unique = self._shape.declared[number], self._shape.is_unique
        wanted = self._shape.filter if self._shape.is_partial else None
        self._client.create_index(
            f"i{number}", prefix=PREFIX, fields=fields, unique=unique, filter=wanted, wait=wait, timeout=BUILD_S_MAX
        )

    def _back_up_and_restore(self, place: str) -> None:
        self._cluster.run_command("backup", "create", place)
        self._cluster.run_command("backup", "restore", place, "--overwrite", "--yes")

    def _store(self) -> None:
        if not self._is_stored:
            self._measure_all("(storing again)", [each.store for each in self._callers], is_needed=True)

    def _is_chosen(self, name: str) -> bool:
        return bool(re.search(self._only, name))

    def _measure_all(self, name: str, calls: Sequence[Callable[[], object]], *, is_needed: bool = False) -> None:
        with ThreadPoolExecutor(len(calls)) as threads:
            self._measure(name, lambda: list(threads.map(lambda call: call(), calls)), is_needed=is_needed)

    def _measure(self, name: str, call: Callable[[], object], *, is_needed: bool = False) -> None:
        if not (is_needed or self._is_chosen(name)):
            return
        began = time.monotonic()
        call()
        took_s, results = time.monotonic() - began, Counter[str]()
        for caller in self._callers:
            results += caller.results
            caller.results.clear()
        stall = self._cluster.take_stall()
        limit_ms = TRANSACTION_MS_MAX if "transaction" in name else CALLBACK_MS_MAX
        self.stalls.append(stall._replace(is_too_long=stall.milliseconds > limit_ms))
        figures = f"{stall.milliseconds:4.0f} ms, {stall.leaderships} leaderships, in {took_s:4.1f} s"
        print(f"  {name:30} {figures}; {dict(results)}; {stall.callback}", flush=True)


def measure(cluster: TimedCluster, title: str, shape: Shape, callers: int, only: str) -> Stall:
    """The longest callback of all operations, with the leaderships of all."""
    print(title, flush=True)
    with ExitStack() as stack:
        clients = [stack.enter_context(Client(cluster.addresses, timeout=TIMEOUT_S)) for _ in range(callers)]
        all_callers = [Caller(each, cluster.http[number % 3], shape, number) for number, each in enumerate(clients)]
        run = ShapeRun(cluster=cluster, callers=all_callers, title=title, only=only)
        run.run()
    return max(run.stalls)._replace(
        leaderships=sum(each.leaderships for each in run.stalls),
        is_too_long=any(each.is_too_long for each in run.stalls),
    )


def wait_for_leaders(cluster: TimedCluster) -> None:
    """A new cluster moves leaderships to their preferred nodes."""
    while cluster.take_stall().leaderships:
        time.sleep(2)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.stress.stalls", description=__doc__)
    parser.add_argument("--engine", default="sqlite", help="the nodes' storage engine (default: sqlite)")
    parser.add_argument("--callers", type=int, action="append", help="may be repeated (default: 1 and 10)")
    parser.add_argument("--shapes", default="", metavar="REGEX", help="run only the shapes with such a name")
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the operations with such a name")
    found = parser.parse_args(arguments)
    RESULTS.mkdir(exist_ok=True)
    runs = {
        f"{name}, {callers} at once": (shape, callers)
        for callers in found.callers or (1, 10)
        for name, shape in SHAPES.items()
        if re.search(found.shapes, name)
    }
    try:
        with (
            tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run,
            TimedCluster(Path(run), found.engine) as cluster,
        ):
            cluster.wait_until_ready()
            wait_for_leaders(cluster)
            stalls = {title: measure(cluster, title, *each, found.only) for title, each in runs.items()}
    except BenchmarkFailed as error:
        print(f"stalls: {error}", file=sys.stderr)
        return 1
    for title, stall in stalls.items():
        print(f"{title}: longest callback {stall.milliseconds:.0f} ms, {stall.leaderships} leaderships moved")
    return int(any(each.is_too_long or each.leaderships for each in stalls.values()))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
