"""Advances the log time of a sole node by the time for which it was stopped, so that TTLs follow real time.

Only a node without seeds and without peers does so, which includes that of a local directory. In a cluster, one wrong
wall clock would expire the records of all replicas. Nobody could watch or back up meanwhile, so the next entry names
the downtime, and what is kept for those readers is kept that much longer.

The node stores the wall time together with a clock reading of each group. Both clocks then run at the same rate, so
the row stays valid however the node ends. The stored time never goes back: while the system clock is behind it, a
second row has the difference, the lag. See docs/internals/consensus.md#log-time.
"""

from collections.abc import Callable, Mapping

from ringhold.ring.feature_levels import DOWNTIME_LEVEL

from ...base.runtime.clock import Clock
from ...state.raft.clock_readings import LOG_TIME_MS_MAX, ClockReading, decode_readings, encode_readings
from ...state.raft.replica import Replica
from ...state.storage.checksums import Damaged, add_checksum, verify_checksum
from .log_clocks import CLOCKS_KEY
from .pending import PendingCommand

WALL_CLOCK_KEY = CLOCKS_KEY + b".wall"
"""With this prefix, a scrub discards the row if it is damaged."""
LAG_KEY = WALL_CLOCK_KEY + b".lag"

WALL_TIME_BYTES = 8  # a row begins with its milliseconds, big-endian; in that of the wall clock, the readings follow
CHECK_INTERVAL_S = 0.5
DRIFT_MS_MAX = 50
"""The row is rewritten when it is wrong by more than this, for example because the wall clock has been set."""
CORRECTION_SHARE_MIN = 0.1
"""A gap between two runs of at least this share of the lag is taken for a correction of the clock.

A shorter gap counts as downtime. Otherwise one run with the clock a year ahead would stop the count for a year.
"""


class Downtime:
    """Counts the downtime of a one-node cluster. `store` must write a row no later than the next log entry."""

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
        self._origin_ms = -LOG_TIME_MS_MAX
        """The latest wall time that has been counted, minus the time of `clock`. It never decreases."""
        self._stored_offsets_ms: dict[tuple[int, int], int] = {}
        """The counted wall time minus the log time, by group and term."""
        self._stored_lag_ms = 0

    def resume(self, read: Callable[[bytes], bytes | None], report: Callable[[Damaged], None], level: int) -> None:
        """Add the downtime to the log clocks. Call it before the elections, so that records expire before any read."""
        if (stored := read(WALL_CLOCK_KEY)) is None:
            return
        try:
            row = verify_checksum(stored)
            readings = decode_readings(row[WALL_TIME_BYTES:])
            lag_row = read(LAG_KEY)
            lag_ms = 0 if lag_row is None else int.from_bytes(verify_checksum(lag_row))
        except (Damaged, ValueError) as error:
            report(Damaged(str(error)))
            return
        now = self._clock.now()
        stored_ms = int.from_bytes(row[:WALL_TIME_BYTES])
        readings = [reading for reading in readings if reading[0] in self._replicas]
        # The last node may have run for long after it has stored the row.
        advances_ms = [self._replicas[group].clock_reading(now)[3] - time_ms for group, _, _, time_ms in readings]
        counted_ms = stored_ms + max([0, *advances_ms])
        wall_ms = self._wall_clock_ms()
        gap_ms = wall_ms + lag_ms - counted_ms
        if gap_ms < CORRECTION_SHARE_MIN * lag_ms:  # the clock was not corrected, so the lag still applies
            wall_ms += lag_ms
        self._origin_ms = max(wall_ms, counted_ms) - round(now * 1000)
        elapsed_ms = max(0, wall_ms - stored_ms)
        for group, _, term, log_time_ms in readings:
            # The reading covers all entries of its term. A run that has stored no row, such as one with peers,
            # has left a later term, and its TTLs would expire early.
            replica = self._replicas[group]
            stopped_ms = replica.log_time_ms(now)
            replica.adopt_clock_reading((group, replica.log.last_index, term, log_time_ms + elapsed_ms))
            if level >= DOWNTIME_LEVEL:
                replica.downtime_ms = replica.log_time_ms(now) - stopped_ms

    def record(self) -> None:
        """Stores the rows unless they are still accurate. Call it before the first write of a client."""
        now = self._clock.now()
        now_ms = round(now * 1000)
        system_ms = self._wall_clock_ms()
        self._origin_ms = max(self._origin_ms, system_ms - now_ms)
        wall_ms = self._origin_ms + now_ms
        lag_ms = wall_ms - system_ms
        readings = [replica.clock_reading(now) for replica in self._replicas.values()]
        is_lag_accurate = abs(lag_ms - self._stored_lag_ms) <= DRIFT_MS_MAX
        if is_lag_accurate and all(self._is_predicted(reading, wall_ms) for reading in readings):
            return
        self._store(WALL_CLOCK_KEY, add_checksum(wall_ms.to_bytes(WALL_TIME_BYTES) + encode_readings(readings)))
        self._store(LAG_KEY, add_checksum(lag_ms.to_bytes(WALL_TIME_BYTES)))
        self._stored_offsets_ms = {(group, term): wall_ms - log_time_ms for group, _, term, log_time_ms in readings}
        self._stored_lag_ms = lag_ms

    def _is_predicted(self, reading: ClockReading, wall_ms: int) -> bool:
        group, _, term, log_time_ms = reading
        offset_ms = self._stored_offsets_ms.get((group, term))
        return offset_ms is not None and abs(wall_ms - log_time_ms - offset_ms) <= DRIFT_MS_MAX

    async def run(self) -> None:
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            self.record()
