"""The rule by which imports, restores and standbys size their batches. See docs/internals/network.md.

The cost of a record varies a hundredfold with its indexes and the nodes' CPU, so a job starts with one small batch at a
time. Quick answers first raise the size, and then the concurrency. A slow answer lowers only the concurrency: much of a
batch's cost is per partition, so smaller batches would add work. Only a failure lowers the size.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Condition

INITIAL_RECORDS = 250
GROWTH = 2
SHRINKING = 4

RECOVERY_GROWTH = 1.1
"""Replaces GROWTH after the first failure, because the size that failed may well fail again."""

QUICK_S = 1.0
"""A batch is quick up to this time. Raising it keeps distant nodes busier, but delays other clients' requests."""


class BatchSizes:
    """The batch size and concurrency that a job's threads share. `slots` is how many batches may be in flight."""

    def __init__(self, *, records_max: int, slots_max: int, now: Callable[[], float] = time.monotonic) -> None:
        self.slots = 1
        self._records = float(min(INITIAL_RECORDS, records_max))
        self._records_max = records_max
        self._slots_max = slots_max
        self._now = now
        self._failures = 0
        self._in_flight = 0
        self._changed = Condition()

    @contextmanager
    def slot(self) -> Iterator[int]:
        """Waits until a batch may be sent, and yields its size. If the batch fails, call `shrink` inside the block."""
        with self._changed:
            self._changed.wait_for(lambda: self._in_flight < self.slots)
            self._in_flight += 1
            failures = self._failures
        began = self._now()
        try:
            yield int(self._records)
        finally:
            with self._changed:
                self._in_flight -= 1
                if failures == self._failures:  # a batch from before a failure says nothing about the new size
                    self._adjust(self._now() - began)
                self._changed.notify_all()

    def shrink(self, failed_records: int) -> None:
        """Notes that a batch of this size has failed. One that takes longer than its timeout would never succeed."""
        with self._changed:
            self._failures += 1
            self._records = max(1, min(self._records, failed_records / SHRINKING))
            self.slots = 1

    def _adjust(self, took_s: float) -> None:
        is_quick = took_s <= QUICK_S
        is_starting = not self._failures and self._records < self._records_max
        if is_quick or self._records < INITIAL_RECORDS:  # between distant nodes, even one record is slow
            self._records = min(self._records * (GROWTH if is_starting else RECOVERY_GROWTH), self._records_max)
        if not is_quick:
            self.slots = max(1, self.slots - 1)
        elif not is_starting:
            self.slots = min(self.slots + 1, self._slots_max)
