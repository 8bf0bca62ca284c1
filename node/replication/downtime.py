"""Advances the log time of a local directory by the time for which it was closed, so that TTLs follow real time.

The node stores the wall time together with a clock reading of each group. Both clocks then run at the same rate, so
the row stays valid however the node ends. See docs/internals/consensus.md#log-time.
"""

from collections.abc import Callable, Mapping

from ..raft.clock_readings import ClockReading, decode_readings, encode_readings
from ..raft.replica import Replica
from ..runtime.clock import Clock
from ..storage.checksums import Damaged, add_checksum, verify_checksum
from .log_clocks import CLOCKS_KEY
from .pending import PendingCommand

WALL_CLOCK_KEY = CLOCKS_KEY + b".wall"
"""With this prefix, a scrub discards the row if it is damaged."""

WALL_TIME_BYTES = 8
CHECK_INTERVAL_S = 0.5
DRIFT_MS_MAX = 50
"""The row is rewritten when it is wrong by more than this, for example because the wall clock has been set."""


class Downtime:
    """Only for a cluster of one node. `store` writes a row no later than the next log entry."""

    def __init__(
        self,
        *,
        replicas: Mapping[int, Replica[PendingCommand]],
        store: Callable[[bytes, bytes], None],
        clock: Clock,
        wall_clock_ms: Callable[[], int],
    ) -> None:
        self._replicas = replicas
        self._store = store
        self._clock = clock
        self._wall_clock_ms = wall_clock_ms
        self._stored_offsets_ms: dict[tuple[int, int], int] = {}
        """The wall time minus the log time, by group and term."""

    def resume(self, stored: bytes | None, report: Callable[[Damaged], None]) -> None:
        """Call it before the elections. Each leader's first entry then expires records before any read is served."""
        if stored is None:
            return
        try:
            row = verify_checksum(stored)
            readings = decode_readings(row[WALL_TIME_BYTES:])
        except (Damaged, ValueError) as error:
            report(Damaged(str(error)))
            return
        elapsed_ms = max(0, self._wall_clock_ms() - int.from_bytes(row[:WALL_TIME_BYTES]))
        for group, _, term, log_time_ms in readings:
            # The reading covers all entries of its term. A later term is a server's, whose TTLs would expire early.
            if (replica := self._replicas.get(group)) is not None:
                replica.adopt_clock_reading((group, replica.log.last_index, term, log_time_ms + elapsed_ms))

    def record(self) -> None:
        """Stores the row unless it is still accurate. Call it before the first write of a client."""
        now = self._clock.now()
        wall_ms = self._wall_clock_ms()
        readings = [replica.clock_reading(now) for replica in self._replicas.values()]
        if not all(self._is_predicted(reading, wall_ms) for reading in readings):
            self._store(WALL_CLOCK_KEY, add_checksum(wall_ms.to_bytes(WALL_TIME_BYTES) + encode_readings(readings)))
            self._stored_offsets_ms = {(group, term): wall_ms - log_time_ms for group, _, term, log_time_ms in readings}

    def _is_predicted(self, reading: ClockReading, wall_ms: int) -> bool:
        group, _, term, log_time_ms = reading
        offset_ms = self._stored_offsets_ms.get((group, term))
        return offset_ms is not None and abs(wall_ms - log_time_ms - offset_ms) <= DRIFT_MS_MAX

    async def run(self) -> None:
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            self.record()
