"""Clients that scan and watch the records of a load, each in its own thread."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from simulation.checkers.history import History
from support.load import DEADLINE_S, Failure

from ringhold import Client, RingholdError, Tls

PAUSE_S = 0.1
WATCHERS = 3
"""Each has a stream to a random node, so that one of them usually meets the fault."""


class Readers:
    """`scans`: begin and end of the successful ones. `arrivals`: for each watcher, when it got a key's version."""

    def __init__(self, connect: Callable[[], Client]) -> None:
        self.stopped = threading.Event()
        self.scans: list[tuple[float, float]] = []
        self.arrivals: list[dict[tuple[bytes, int], float]] = [{} for _ in range(WATCHERS)]
        self.failures: list[Failure] = []
        self._connect = connect

    def scan(self) -> None:
        with self._connect() as client:
            while not self.stopped.wait(PAUSE_S):
                began = time.monotonic()
                try:
                    list(client.scan())
                except RingholdError as error:
                    self.failures.append(Failure(time.monotonic(), "scanner", b"scan", error))
                else:
                    self.scans.append((began, time.monotonic()))

    def watch(self, arrivals: dict[tuple[bytes, int], float]) -> None:
        """A watch outlasts failures of nodes, so any error ends the run."""
        with self._connect() as client, client.watch() as changes:
            while not self.stopped.is_set():
                if change := changes.poll(PAUSE_S):
                    arrivals[change.key, change.version] = time.monotonic()

    def watch_delay_s(self, history: History, begin: float, end: float) -> float:
        """The longest time from the answer to a mutation in this period until a watcher had its change."""
        mutations = [each for each in history.mutations if each.version and begin <= each.returned <= end]
        delays = (
            arrivals.get((each.key, each.version), end) - each.returned
            for arrivals in self.arrivals
            for each in mutations
            if each.value is not None
        )
        return max(delays, default=0.0)


@contextmanager
def running_readers(endpoints: Sequence[str], tls: Tls | bool) -> Iterator[Readers]:
    """Scan and watch during the block. At its end, raises the error that has ended a reader."""
    readers = Readers(lambda: Client(endpoints, tls=tls, timeout=DEADLINE_S))
    with ThreadPoolExecutor(1 + WATCHERS) as threads:
        running = [threads.submit(readers.scan), *(threads.submit(readers.watch, each) for each in readers.arrivals)]
        try:
            yield readers
        finally:
            readers.stopped.set()
        for each in running:
            each.result()
