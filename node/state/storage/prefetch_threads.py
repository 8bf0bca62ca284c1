"""Threads that read rows only to bring them into the caches, so that many reads wait for the disk at once.

They return no value, so they make nothing stale that a node decides. cold_reads.py says when they are used.
"""

import asyncio
import resource
import threading
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from queue import SimpleQueue

from .engine import EngineFailed, FurtherKeys

THREADS = 16
"""The reads in flight. More would serve a slower disk, and each holds a row and competes for the interpreter lock."""

STALL_S_MAX = 0.5
"""If no read ends for this long, nobody waits any longer. A hung disk then stops the event loop, so that other nodes
take over. Otherwise this one would keep its leaderships and answer nothing."""
_THREAD: int | None = getattr(resource, "RUSAGE_THREAD", None)


@dataclass(slots=True, eq=False)
class PrefetchJob:
    """One call of `prefetch`. `turns` counts how often it is in the queue or in a thread."""

    keys: deque[bytes]
    further: FurtherKeys | None
    bytes_left: float
    done: asyncio.Future[None]
    turns: int = 0


class PrefetchThreads:
    """A pool of prefetching threads, started on first use. `read` must release the GIL and record its own failure.

    Jobs take turns after each key, so a Get does not wait for all the keys of a batch.
    """

    def __init__(self, read: Callable[[bytes], bytes | None]) -> None:
        self._read = read
        self._threads: list[threading.Thread] = []
        self._turns: SimpleQueue[PrefetchJob | None] = SimpleQueue()
        self._lock = threading.Lock()  # for the fields of jobs, and `_ended`
        self._waiting: set[PrefetchJob] = set()
        self._ended: list[PrefetchJob] = []
        self._reads = 0
        self._watchdog: asyncio.TimerHandle | None = None

    async def prefetch(self, keys: Sequence[bytes], further: FurtherKeys | None, bytes_max: float) -> None:
        if not keys:
            return
        loop = asyncio.get_running_loop()
        while len(self._threads) < THREADS:
            self._threads.append(threading.Thread(target=self._run, name="engine-warming", daemon=True))
            self._threads[-1].start()
        if self._watchdog is None:
            self._watchdog = loop.call_later(STALL_S_MAX, self._check_progress, self._reads)
        job = PrefetchJob(deque(keys), further, bytes_max, loop.create_future())
        with self._lock:
            self._waiting.add(job)
            self._add_turns(job, len(keys))
        try:
            await job.done
        finally:
            self._waiting.remove(job)

    def close(self) -> None:
        """Wait for the reads that have begun."""
        for job in list(self._waiting):
            job.bytes_left = 0
        for _ in self._threads:
            self._turns.put(None)
        for thread in self._threads:
            thread.join()

    def _add_turns(self, job: PrefetchJob, wanted: int) -> None:
        for _ in range(min(wanted, THREADS - job.turns)):
            job.turns += 1
            self._turns.put(job)

    def _run(self) -> None:
        while (job := self._turns.get()) is not None:
            with self._lock:
                if job.bytes_left <= 0 or job not in self._waiting:
                    job.keys.clear()
                key = job.keys.popleft() if job.keys else None
            size, further = (0, ()) if key is None else self._load(job, key)
            with self._lock:
                self._reads += 1
                job.bytes_left -= size
                job.keys += further
                job.turns -= 1
                self._add_turns(job, min(len(job.keys), 1 + len(further)))
                must_wake = not job.turns and job in self._waiting and self._note_end(job)
            if must_wake:
                self._wake(job.done.get_loop())

    def _load(self, job: PrefetchJob, key: bytes) -> tuple[int, Sequence[bytes]]:
        """The size of a row, and the keys that follow from it."""
        try:
            value = self._read(key)
        except EngineFailed:
            return 0, ()  # the failure is final, so the caller's own read raises it
        return len(value or b""), () if job.further is None else job.further(key, value)

    def _note_end(self, job: PrefetchJob) -> bool:
        """Queue an ended job. Returns whether it is the first since `_deliver`, and so must wake the event loop."""
        self._ended.append(job)
        return len(self._ended) == 1

    def _wake(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            loop.call_soon_threadsafe(self._deliver)
        except RuntimeError:
            assert loop.is_closed(), "only a closed loop refuses a callback"

    def _deliver(self) -> None:
        with self._lock:
            ended, self._ended = self._ended, []
        release(ended)

    def _check_progress(self, reads_before: int) -> None:
        self._watchdog = None
        if self._reads == reads_before:
            release(list(self._waiting))
        elif self._waiting:
            self._watchdog = asyncio.get_running_loop().call_later(STALL_S_MAX, self._check_progress, self._reads)


def release(jobs: Sequence[PrefetchJob]) -> None:
    for job in jobs:
        if not job.done.done():
            job.done.set_result(None)


def disk_reads_of_thread() -> int | None:
    """The kernel's count of this thread's disk reads. None outside Linux, and in some sandboxes and file systems."""
    if _THREAD is None:
        return None
    usage = resource.getrusage(_THREAD)
    # This thread has written files when it opened the engine, so no written block means that nothing is counted.
    return usage.ru_inblock + usage.ru_majflt if usage.ru_oublock else None
