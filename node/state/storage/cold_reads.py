"""Decides whether threads prefetch rows for the event loop: only while recent reads waited for the disk.

A thread can't tell that, because it also waits for the interpreter lock. So now and then the loop reads a key itself,
as a *probe*. docs/internals/storage.md#cold-data says which reads are prefetched, and which still wait for the disk.
"""

from collections.abc import Callable, Sequence
from math import inf

from .engine import Engine, FurtherKeys

SLOW_READ_S = 0.000_25
CACHED_BYTES_PER_S = 500e6
"""A read is slow if it reaches the disk and takes that long, besides the time for its bytes."""

SLOW_WEIGHT = 8
"""A slow probe offsets this many fast ones. With fewer slow reads, the threads cost about as much as they save."""

COLD_SCORE = 4 * SLOW_WEIGHT
SCORE_MAX = 6 * SLOW_WEIGHT

PROBE_INTERVAL_S = 0.01
PROBING_SHARE_MAX = 0.01
"""The part of the event loop's time that probes may take while the rows are cold."""
PROBE_INTERVAL_S_MAX = 1.0
WARM_PROBE_INTERVAL_S = 0.1
"""The interval while rows are cached. At the usual one, probes would add several percent to a request's CPU time."""


class ColdReadDetector:
    """Tracks whether one kind of reads is cold. With one tracker for all, frequent cached reads would hide cold ones.

    Rows count as cold from the moment at which the score of the probes reaches COLD_SCORE, until it is 0 again.
    """

    def __init__(self, *, engine: Engine, now: Callable[[], float]) -> None:
        self.is_cold = False
        self._engine = engine
        self._now = now
        self._score = 0
        self._probes = 0
        self._probe_at = -inf

    def needs_keys(self) -> bool:
        """Whether `cold_keys` may return any keys. If not, the caller need not list them."""
        return self.is_cold or self._now() >= self._probe_at

    def cold_keys(self, keys: Sequence[bytes], further: FurtherKeys | None = None) -> Sequence[bytes]:
        """The keys that the caller should pass to `Engine.prefetch` before it reads them. Raises EngineFailed."""
        uncached = self._engine.uncached(keys)
        # While the rows are cold, a read of cached keys leaves the probe to the next read: only probes end prefetching.
        if self._now() >= self._probe_at and (uncached or not self.is_cold):
            self._probe_at = self._now() + PROBE_INTERVAL_S
            for key in reversed(uncached):
                self._probe(key, further)
                if self.is_cold or self._now() < self._probe_at:
                    break
        if not self.is_cold:
            return ()
        return uncached if further is None else keys  # a cached row may lead to rows that are not

    def _probe(self, key: bytes, further: FurtherKeys | None) -> None:
        self._probes += 1
        value, waited_s = self._timed_read(key)
        if waited_s < SLOW_READ_S and further is not None and (others := further(key, value)):
            _, waited_s = self._timed_read(others[self._probes % len(others)])
        if waited_s < SLOW_READ_S:
            self._score = max(0, self._score - 1)
        else:
            self._score = min(SCORE_MAX, self._score + SLOW_WEIGHT)
        self.is_cold = self._score >= (1 if self.is_cold else COLD_SCORE)
        may_begin = self._score and not self.is_cold  # so that a large batch is found out after its first keys
        may_end = self.is_cold and waited_s < SLOW_READ_S  # busy threads slow probes down, so use each of their pauses
        if may_begin or may_end:
            self._probe_at = -inf
        else:
            pause_s = min(PROBE_INTERVAL_S_MAX, waited_s / PROBING_SHARE_MAX)
            self._probe_at = self._now() + max(PROBE_INTERVAL_S if self.is_cold else WARM_PROBE_INTERVAL_S, pause_s)

    def _timed_read(self, key: bytes) -> tuple[bytes | None, float]:
        """The value, and how long the read has waited for the disk."""
        reads_before = self._engine.disk_reads()
        began_at = self._now()
        value = self._engine.get(key)
        waited_s = self._now() - began_at - len(value or b"") / CACHED_BYTES_PER_S
        if waited_s >= SLOW_READ_S and reads_before is not None and self._engine.disk_reads() == reads_before:
            return value, 0.0  # it has waited for the CPU or the interpreter lock, which threads would make worse
        return value, waited_s
