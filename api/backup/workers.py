"""The thread pools of backup commands: rate-limited work on segments (partitions), and parallel file requests."""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import islice
from threading import Event, Lock
from typing import TypeVar

from .errors import InvalidBackupOptions

SEGMENTS_IN_FLIGHT = 6
"""Higher: more memory, and more load on the nodes at a time. Lower: the command and the nodes wait for each other."""

REQUESTS_IN_FLIGHT = 32
"""Parallel requests to a destination. Higher: more files in memory. Lower: latency slows reading small files."""

TICK_S = 0.2

Piece = TypeVar("Piece")
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupEvents:
    """Callbacks that run in the caller's thread. `progress` receives the step, the records done and the total."""

    progress: Callable[[str, int, int], object] = lambda _step, _done, _total: None
    note: Callable[[str], object] = lambda _text: None


class WorkAbandoned(Exception):
    """Ends the work on a segment because that on another one has failed. It never reaches a caller."""


ABANDONED: ContextVar[Event] = ContextVar("abandoned")
"""The event of the `SegmentWorkers` that this thread works for."""


def pause_work(seconds: float) -> None:
    """Sleep. In a thread of `SegmentWorkers`, Ctrl-C or the failure of another segment ends the work at once."""
    if ABANDONED.get(Event()).wait(seconds):
        raise WorkAbandoned


def parallel_map(request: Callable[[Piece], Result], pieces: Iterable[Piece]) -> Iterator[Result]:
    """A `map` that works ahead in threads. An error is raised in the place of its result."""
    is_abandoned = Event()
    running: deque[Future[Result]] = deque()
    with ThreadPoolExecutor(REQUESTS_IN_FLIGHT, "destination", ABANDONED.set, (is_abandoned,)) as threads:
        try:
            for piece in pieces:
                running.append(threads.submit(request, piece))
                if len(running) == REQUESTS_IN_FLIGHT:
                    yield running.popleft().result()
            while running:
                yield running.popleft().result()
        finally:
            is_abandoned.set()


class SegmentWorkers:
    """Runs work in threads at a limited rate, while the calling thread reports progress. It serves one `run`."""

    def __init__(self, bytes_per_s_max: int | None) -> None:
        if bytes_per_s_max is not None and bytes_per_s_max < 1:
            raise InvalidBackupOptions("--bytes-per-s-max is at least 1")
        self._bytes_per_s_max = bytes_per_s_max
        self._is_abandoned = Event()
        self._lock = Lock()
        self._paid_until = 0.0

    def pace(self, size: int) -> None:
        """Wait as long as `size` bytes take at the rate that all threads share. Call it for each page or batch."""
        wait_s = 0.0
        if self._bytes_per_s_max is not None:
            with self._lock:
                now = time.monotonic()
                self._paid_until = max(self._paid_until, now) + size / self._bytes_per_s_max
                wait_s = self._paid_until - now
        if self._is_abandoned.wait(wait_s):
            raise WorkAbandoned

    def run(self, work: Callable[[Piece], None], segments: Iterable[Piece], tick: Callable[[], None]) -> None:
        """Call `work` for each segment or batch, and `tick` in this thread at least every TICK_S.

        Raises the first error of either. By then no thread works, so nothing is written after this call.
        """
        waiting, running = iter(segments), set[Future[None]]()
        with ThreadPoolExecutor(SEGMENTS_IN_FLIGHT, "backup", ABANDONED.set, (self._is_abandoned,)) as threads:
            try:
                while True:
                    running.update(
                        threads.submit(work, each) for each in islice(waiting, SEGMENTS_IN_FLIGHT - len(running))
                    )
                    if not running:
                        return
                    done, running = wait(running, TICK_S, FIRST_COMPLETED)
                    for future in done:
                        future.result()
                    tick()
            finally:
                self._is_abandoned.set()
