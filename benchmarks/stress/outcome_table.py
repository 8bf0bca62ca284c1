"""Fills one partition's outcome table with a hot key: `python -m benchmarks.stress.outcome_table ENGINE`.

A replica's state machine applies increments with request IDs to a real engine with the default memory budget. Log time
is virtual, so the rate of the writes does not depend on this machine. There is no Raft log and no network. Afterwards
the partition is idle, and sweeps empty the table. The exit code is 1 if a write is refused or an outcome remains.
"""

import argparse
import asyncio
import random
import resource
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.node.cluster.replication.chores import ROUND_INTERVAL_S
from ringhold.node.cluster.replication.sweeps import needs_larger_limits
from ringhold.node.state.statemachine.dedupe import MINUTE_MS
from ringhold.node.state.statemachine.encoding import Verdict
from ringhold.node.state.statemachine.operations import OUTCOME_SWEEP, Command, encode_increment
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import Engine, WriteBatch
from ringhold.node.state.storage.opening import ENGINES, open_engine

ENTRY_INTERVAL_MS = 10
SWEEP_INTERVAL_MS = round(ROUND_INTERVAL_S * 1000)
KEPT_MINUTES_MAX = 11
INCREMENT = encode_increment(b"visits", 1)


class HotPartition:
    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.machine = RecordStateMachine(group=1, state=GroupState())
        self.log_time_ms = 0
        self.refused = 0
        self._rng = random.Random(0)

    async def write_for_a_minute(self, writes_per_s: int) -> None:
        for _ in range(MINUTE_MS // ENTRY_INTERVAL_MS):
            self.log_time_ms += ENTRY_INTERVAL_MS
            self._apply([self._increment() for _ in range(writes_per_s * ENTRY_INTERVAL_MS // 1000)])
            if self.log_time_ms % SWEEP_INTERVAL_MS == 0:
                self._sweep_if_needed()
                await self.engine.sync()

    async def sweep_until_clean(self) -> int:
        """Returns the number of sweeps."""
        sweeps = 0
        while self._sweep_if_needed():
            sweeps += 1
            await self.engine.sync()
        self._apply([])  # the empty entry of an idle leader
        return sweeps

    def _increment(self) -> bytes:
        return Command(self._rng.randbytes(16), self.log_time_ms, INCREMENT, owner=b"shop", finds_anchor=True).encode()

    def _sweep_if_needed(self) -> bool:
        is_needed = needs_larger_limits(self.machine) or self.machine.dedupe.has_backlog(self.engine, self.log_time_ms)
        if is_needed:
            self._apply([OUTCOME_SWEEP])
        return is_needed

    def _apply(self, commands: Sequence[bytes]) -> None:
        index, entry = self.machine.state.applied_index + 1, LogEntry(log_time_ms=self.log_time_ms, commands=commands)
        batch = WriteBatch()
        staged = StagedBatch(self.engine, batch)
        staged.prefetch(self.machine.keys_to_prefetch(index, entry))
        outcomes = self.machine.apply(index, entry, staged)
        assert outcomes is not None, "this batch never pauses"
        self.refused += sum(outcome[0] != Verdict.APPLIED for outcome in outcomes)
        self.engine.write(batch)

    def describe(self) -> str:
        state = self.machine.state
        files_bytes = self.engine.stats().disk_bytes - self.engine.reusable_bytes()
        peak_bytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * KIB
        return (
            f"{state.dedupe_records:,} rows ({self.machine.dedupe.used_ratio:.0%}), {self.refused} refused, "
            f"{files_bytes // MIB} MiB on disk, peak memory {peak_bytes // MIB} MiB"
        )


async def measure(engine: Engine, writes_per_s: int, minutes: int) -> bool:
    partition = HotPartition(engine)
    for minute in range(1, minutes + 1):
        started_s = time.process_time()
        await partition.write_for_a_minute(writes_per_s)
        print(f"minute {minute}: {partition.describe()}, {time.process_time() - started_s:.0f} s of CPU", flush=True)

    partition.log_time_ms += KEPT_MINUTES_MAX * MINUTE_MS
    started_s = time.process_time()
    sweeps = await partition.sweep_until_clean()
    print(f"after {sweeps:,} sweeps: {partition.describe()}, {time.process_time() - started_s:.0f} s of CPU")
    return not partition.refused and not partition.machine.state.dedupe_records


async def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("engine", choices=ENGINES)
    parser.add_argument("--writes", type=int, default=5_000, help="per second of log time")
    parser.add_argument("--minutes", type=int, default=17, help="the table peaks at 11 minutes, and every 5 from then")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        engine = open_engine(options.engine, Path(directory))
        try:
            return int(not await measure(engine, options.writes, options.minutes))
        finally:
            engine.close()


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
