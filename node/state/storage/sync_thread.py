"""Runs syncs in a thread, one at a time. Each covers every batch that was written before it started.

The thread has a plain queue, because the futures of an executor take more processor time than a sync does.
"""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue

import msgspec

from .engine import EngineFailed
from .failure import StickyFailure


class SyncRequest(msgspec.Struct, frozen=True):
    """The batch to make durable, and what the thread calls afterwards, also after a failure."""

    wanted: int
    report_end: Callable[[], None]


class SyncThread:
    """Counts written and synced batches, and runs the blocking function `flush` of an engine in a thread.

    `flush` makes all earlier writes durable, or raises EngineFailed.
    """

    def __init__(self, flush: Callable[[], None], failure: StickyFailure) -> None:
        self.written = 0
        self.synced = 0
        self._flush = flush
        self._failure = failure
        self._requests: SimpleQueue[SyncRequest | None] = SimpleQueue()  # None ends the thread
        self._thread: threading.Thread | None = None

    async def sync(self) -> None:
        """Return when all batches counted in `written` are durable. Cancelling the call does not stop the sync."""
        self._failure.check()
        wanted = self.written
        if self.synced < wanted:
            ended = asyncio.get_running_loop().create_future()
            self._request(wanted, partial(_wake_from_thread, ended))
            await ended
            self._check_synced(wanted)

    def try_sync(self, wait_s: float) -> bool:
        self._failure.check()
        wanted = self.written
        if self.synced < wanted:
            running = threading.Lock()
            running.acquire()
            self._request(wanted, running.release)
            if not running.acquire(timeout=wait_s):
                return False
            self._check_synced(wanted)
        return True

    def sync_now(self) -> None:
        """Sync on the caller's thread, before the engine is closed."""
        self.close()
        self._sync(self.written)

    def close(self) -> None:
        """Wait for the running sync."""
        if self._thread is not None:
            self._requests.put(None)
            self._thread.join()
            self._thread = None

    def _request(self, wanted: int, report_end: Callable[[], None]) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="engine-sync", daemon=True)
            self._thread.start()
        self._requests.put(SyncRequest(wanted, report_end))

    def _check_synced(self, wanted: int) -> None:
        """Raises EngineFailed if the thread has ended a request without making its batch durable."""
        if self.synced < wanted:
            self._failure.record(EngineFailed("the thread that syncs the storage engine has failed"))
            self._failure.check()

    def _run(self) -> None:
        """After a bug in `flush`, the thread still ends each request, so that no caller waits forever."""
        request = None
        try:
            while (request := self._requests.get()) is not None:
                try:
                    self._sync(request.wanted)
                except EngineFailed as failure:
                    self._failure.record(failure)
                finally:
                    request.report_end()
        finally:
            while request is not None and (request := self._requests.get()) is not None:
                request.report_end()

    def _sync(self, wanted: int) -> None:
        """Flush, unless another flush that started after batch `wanted` has already made it durable."""
        self._failure.check()
        if self.synced >= wanted:
            return
        begun_after = self.written
        self._flush()
        self.synced = begun_after


def _wake_from_thread(ended: "asyncio.Future[None]") -> None:
    with suppress(RuntimeError):  # the event loop is closed, so nobody waits
        ended.get_loop().call_soon_threadsafe(_wake, ended)


def _wake(ended: "asyncio.Future[None]") -> None:
    if not ended.cancelled():
        ended.set_result(None)
