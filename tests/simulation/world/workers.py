"""Runs seeds in several processes. The results are the same as in one process, and in the order of the seeds."""

import multiprocessing
import os
import traceback
import warnings
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import islice
from types import TracebackType
from typing import Self, TypeVar

from ringhold.node.base.runtime.garbage_collector import collect_rarely, freeze_existing_objects

from ..bugs.planted_bugs import ALL_BUGS
from ..bugs.searches import search_for
from ..workloads.mixed_run import run_mixed
from ..workloads.swarm import Draw, Drawing
from .simulator import RunResult

Item = TypeVar("Item")
Outcome = TypeVar("Outcome")

PROCESSES_MAX = 8
SEEDS_AHEAD = 2
"""Seeds that are submitted in advance. If the caller stops early, only these are wasted."""

SEEDS_FOR_ANOTHER_PROCESS_MIN = 3
"""For fewer seeds, starting another process takes longer than it saves."""


def run_seed(seed: int, keep_trace: bool = False, drawing: Drawing = Draw.of) -> RunResult:
    """Run a seed. An exception counts as its violation, so that later seeds still run. The trace is usually dropped."""
    draw = drawing(seed)
    try:
        result = run_mixed(draw)
    except Exception as error:
        return RunResult(
            seed=seed,
            seconds=0.0,
            operations=0,
            counts=Counter(),
            digest="none",
            violations=[f"the run raised {type(error).__name__}: {error}"],
            trace=[],
            tail=traceback.format_exc(),
            command=draw.command(),
        )
    return result if keep_trace else replace(result, trace=[])


def run_with_bug(seed: int, bug: str) -> RunResult:
    """Run a seed of a planted bug's own search, up to the first violation. An exception is no detection."""
    search = search_for(ALL_BUGS[bug])
    with ALL_BUGS[bug]():
        result = run_mixed(search.drawing(seed), search.script, stops_at_violation=True)
    return replace(result, trace=[])


def processes_for(seeds: int) -> int:
    """The number of processes for a number of seeds."""
    return max(1, min(os.cpu_count() or 1, PROCESSES_MAX, seeds // SEEDS_FOR_ANOTHER_PROCESS_MIN))


def prepare_worker() -> None:
    warnings.simplefilter("error")
    collect_rarely()
    freeze_existing_objects()


class WorkerPool:
    """A pool of worker processes, used as a context manager. With one process, seeds run in the caller's process."""

    def __init__(self, processes: int) -> None:
        self._pool: ProcessPoolExecutor | None = None
        self._ahead_max = processes + SEEDS_AHEAD
        if processes > 1:
            # gRPC does not survive a fork
            spawn = multiprocessing.get_context("spawn")
            self._pool = ProcessPoolExecutor(processes, spawn, initializer=prepare_worker)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=True)

    def run_seeds(self, seeds: Iterable[int], *, bug: str | None = None) -> Generator[RunResult]:
        """The results in the order of the seeds, as soon as they are available."""
        return self.map(run_seed if bug is None else partial(run_with_bug, bug=bug), seeds)

    def map(self, run: Callable[[Item], Outcome], items: Iterable[Item]) -> Generator[Outcome]:
        """`run(item)` for each item, in order. `run` must be importable by other processes."""
        if self._pool is None:
            yield from map(run, items)
            return
        left = iter(items)
        running: deque[Future[Outcome]] = deque()
        try:
            while True:
                for item in islice(left, self._ahead_max - len(running)):
                    running.append(self._pool.submit(run, item))
                if not running:
                    return
                yield running.popleft().result()
        finally:
            for future in running:
                future.cancel()
