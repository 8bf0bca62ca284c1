"""The connections on which threads warm the rows of an SQLite file (storage/warming_threads.py).

Their reads overlap without a gap, and each read prevents a restart of the WAL. So they pause for that.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .connections import SqliteReader


class WarmingReaders:
    """Any thread may call its methods. `open_reader` is called when all connections are in use."""

    def __init__(self, open_reader: Callable[[], SqliteReader]) -> None:
        self._open_reader = open_reader
        self._idle: list[SqliteReader] = []
        self._lock = threading.Lock()
        self._changed = threading.Condition(self._lock)
        self._reading = 0
        self._pauses = 0
        self._is_closed = False

    def get(self, key: bytes) -> bytes | None:
        """Finds nothing after `close`, because a rewrite can replace the file at any time. Raises EngineFailed."""
        with self._lock:
            while self._pauses:
                self._changed.wait()
            if self._is_closed:
                return None
            self._reading += 1
            reader = self._idle.pop() if self._idle else None
        try:
            reader = reader or self._open_reader()
            return reader.get(key)
        finally:
            with self._lock:
                self._reading -= 1
                if reader is not None:
                    self._idle.append(reader)
                if not self._reading:
                    self._changed.notify_all()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Wait for the reads that have begun. No other begins during the block."""
        with self._lock:
            self._pauses += 1
            self._changed.wait_for(lambda: not self._reading)
        try:
            yield
        finally:
            with self._lock:
                self._pauses -= 1
                self._changed.notify_all()

    def close(self) -> None:
        with self.paused():
            self._is_closed = True
            while self._idle:
                self._idle.pop().close()
