"""Estimates the disk space that a copy of a replica takes, so that it can be reserved first (P22).

A group's state counts its records, but not their index rows, which can be many times as large. A sample of the records
supplies what the counters lack. It is drawn only when somebody asks. That gives the uncompressed size, and the
uncompressed sizes of all replicas give each one's share of the engine's real files.
See docs/internals/cluster.md, "Disk space for moves".
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from math import ceil, inf

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import FileShare
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.core.language.slicing import WORK_PER_STEP

from ...base.runtime.clock import Clock
from ...base.runtime.event_loop import next_iteration
from ...base.runtime.slices import Slice
from ...state.statemachine.contract import StateMachine
from ...state.statemachine.cost import entries_in
from ...state.statemachine.encoding import NUMBER_BYTES, SIZE_BYTES
from ...state.statemachine.sizes import CONTENT_AT, ENTRIES_AT
from ...state.storage.engine import Engine
from ...state.storage.keyspace import PREFIX_BYTES, Kind, kind_range
from ...state.storage.sampling import sample_rows
from ...state.storage.space import FILL_FACTOR, row_disk_bytes

SAMPLED_RANGES_MIN = 2
SAMPLED_RANGES_MAX = 64
SAMPLED_BYTES = 512 * KIB
"""A sample follows as many ranges as average records fit into this size. Large records take long to read."""

UNSAMPLED_BYTES_MAX = 8 * KIB
"""Records of this size in total are not worth a sample."""

RENEWAL_S = 10.0
RENEWAL_SHARE = 0.125
"""A sample is drawn again if it has this age, and this share of the records has changed."""

REWRITES_MIN = 10_000
"""Changes that leave the size as it is renew a sample only from this number on. Small, busy groups would cost much."""

MEASURE_S_MAX = 3.0
"""How long a snapshot transfer waits for a sample. Its target gives up a stream that is silent for long."""

EXPIRY_S = 600.0
"""At this age, a sample that is due for renewal is no longer a basis for decisions."""

FILE_RATIO_S = 1.0
"""How long the ratio of real to uncompressed size is cached. Each snapshot chunk needs it, and it lists all files."""

REPORTED_BYTES_S = 10.0
"""How long the engine's size is cached for placement reports, of which a node sends several per second during moves."""

OUTCOME_BYTES = 80
"""The usual row of an outcome or a decision. The state has the size only of those outcomes that have an owner."""

EMPTY_REPLICA_BYTES = KIB
"""The size of a replica's state, vote and catalog."""


@dataclass(slots=True)
class SizeSample:
    """Weighted sums over some records of a group, and its state at that time."""

    state: GroupState
    drawn_at: float = -inf
    records: float = 0.0
    key_bytes: float = 0.0
    row_bytes: float = 0.0
    row_disk_bytes: float = 0.0
    entries: float = 0.0
    index_disk_bytes: float = 0.0

    def add(self, key: bytes, stored: bytes, weight: float) -> None:
        """Count a row as the engine has it. A damaged one gives wrong numbers, and no error."""
        self.records += weight  # each sampled row stands for `weight` rows
        self.key_bytes += weight * len(key)
        self.row_bytes += weight * (len(key) + len(stored))
        self.row_disk_bytes += weight * row_disk_bytes(len(key), len(stored))
        entries, size = entries_in(stored[CONTENT_AT:])
        if entries:
            entry_bytes = min(size, len(stored)) // entries - SIZE_BYTES
            self.entries += weight * entries
            self.index_disk_bytes += weight * entries * row_disk_bytes(len(key) + entry_bytes, 0)

    def is_outdated(self, state: GroupState) -> bool:
        """Whether the group has changed enough for a new sample. An index build changes its size, but no revision."""
        if max(state.bytes, self.state.bytes) <= UNSAMPLED_BYTES_MAX:
            return False
        is_resized = abs(state.bytes - self.state.bytes) > RENEWAL_SHARE * self.state.bytes
        is_rewritten = abs(state.revision - self.state.revision) > max(REWRITES_MIN, RENEWAL_SHARE * state.keys)
        is_indexed_anew = self.state.has_unfinished_index or state.catalogs_adopted != self.state.catalogs_adopted
        return is_resized or is_rewritten or is_indexed_anew

    def disk_bytes(self, state: GroupState) -> int:
        """The size of a replica with this state, if its records are like these."""
        records = max(1.0, self.records)
        row_factor = self.row_disk_bytes / self.row_bytes if self.records else FILL_FACTOR
        rows = state.bytes + state.keys * (PREFIX_BYTES + ENTRIES_AT) + state.expiring_keys * NUMBER_BYTES
        index = state.keys * self.index_disk_bytes / records
        expiries = state.expiring_keys * row_disk_bytes(ceil(self.key_bytes / records) + NUMBER_BYTES, 0)
        claims = state.claims * (self.index_disk_bytes / max(1.0, self.entries) + OUTCOME_BYTES)
        others = index + expiries + claims + _outcome_disk_bytes(state) + EMPTY_REPLICA_BYTES
        return ceil((rows + _kept_row_bytes(state)) * row_factor + others)


def temporary_disk_bytes(state: GroupState) -> int:
    """The part of a replica's uncompressed size that depends on its recent writes, and not on its records.

    These *temporary* rows are outcomes, decisions, history, journals, and prepared or preserved records. The result
    needs no sample, so the states of two replicas can be compared by it.
    """
    return ceil(_kept_row_bytes(state) + _outcome_disk_bytes(state))


def _kept_row_bytes(state: GroupState) -> int:
    preserved = sum(each.preserved_bytes for each in state.instants)
    journals = sum(each.current_bytes + each.earlier_bytes for each in state.journals)
    return state.history_bytes + state.history_dropped_bytes + state.prepared_bytes + preserved + journals


def _outcome_disk_bytes(state: GroupState) -> float:
    outcomes = max(state.dedupe_bytes, state.dedupe_records * OUTCOME_BYTES)
    return (outcomes + state.decisions * OUTCOME_BYTES) * FILL_FACTOR


class ReplicaSizes:
    """The samples of a node's healthy replicas. They are kept in memory only."""

    def __init__(self, *, engine: Engine, state_machines: Mapping[int, StateMachine], clock: Clock) -> None:
        self._engine = engine
        self._state_machines = state_machines
        self._clock = clock
        self._samples: dict[int, SizeSample] = {}
        self._wanted: dict[int, asyncio.Event] = {}
        """By group, the event that is set when its sample has been drawn."""
        self._is_wanted = asyncio.Event()
        self._file_ratio = 1.0
        self._file_ratio_at = -inf
        self._reported_bytes = 0
        self._reported_bytes_at = -inf

    def disk_bytes(self, group: int) -> int:
        """The uncompressed size; 0 without a healthy replica. Asks `run` for a new sample if one is due."""
        machine = self._state_machines.get(group)
        if machine is None:
            return 0
        self._ask_if_due(group)
        return self._sample_of(group).disk_bytes(machine.state)

    def file_share(self, group: int) -> FileShare:
        """The replica's share of the engine's files, including logs and garbage, but at most `disk_bytes`.

        It is too high rather than too low until `are_all_known`.
        """
        uncompressed_bytes = self.disk_bytes(group)
        if self._clock.now() - self._file_ratio_at >= FILE_RATIO_S:
            self._measure_file_ratio()
        return FileShare(engine=self._engine.name, bytes=ceil(uncompressed_bytes * self._file_ratio))

    def engine_bytes(self) -> int:
        """The used size of the engine's files. Accesses the file system."""
        return max(0, self._engine.stats().disk_bytes - self._engine.reusable_bytes())

    def recent_engine_bytes(self) -> int:
        """The result of `engine_bytes`, cached for `REPORTED_BYTES_S`."""
        if self._clock.now() - self._reported_bytes_at >= REPORTED_BYTES_S:
            self._reported_bytes = self.engine_bytes()
            self._reported_bytes_at = self._clock.now()
        return self._reported_bytes

    def _measure_file_ratio(self) -> None:
        uncompressed_bytes = 0
        for group, machine in self._state_machines.items():
            if not self.is_known(group):
                self._ask_if_due(group)
            uncompressed_bytes += self._sample_of(group).disk_bytes(machine.state)
        self._file_ratio = min(1.0, self.engine_bytes() / max(1, uncompressed_bytes))
        self._file_ratio_at = self._clock.now()

    def are_all_known(self) -> bool:
        return all(map(self.is_known, self._state_machines))

    def is_known(self, group: int) -> bool:
        """Whether `disk_bytes` rests on a sample of the present records. Before the first, it lacks the index rows."""
        return not self._is_outdated(group, EXPIRY_S)

    async def measure(self, group: int) -> None:
        """Wait for a sample if one is due, for at most `MEASURE_S_MAX`."""
        self._ask_if_due(group)
        if group in self._wanted:
            with suppress(TimeoutError):
                async with asyncio.timeout(MEASURE_S_MAX):
                    await self._wanted[group].wait()

    def _ask_if_due(self, group: int) -> None:
        if group not in self._wanted and self._is_outdated(group, RENEWAL_S):
            self._wanted[group] = asyncio.Event()
            self._is_wanted.set()

    def _sample_of(self, group: int) -> SizeSample:
        return self._samples.get(group) or SizeSample(GroupState())

    def _is_outdated(self, group: int, age_s: float) -> bool:
        machine, sample = self._state_machines.get(group), self._sample_of(group)
        is_old = self._clock.now() - sample.drawn_at >= age_s
        return machine is not None and is_old and sample.is_outdated(machine.state)

    async def run(self) -> None:
        """Draw the samples that were asked for, until cancelled. Raises EngineFailed."""
        while True:
            await self._is_wanted.wait()
            self._is_wanted.clear()
            for group in list(self._wanted):
                await self._draw(group)
                self._wanted.pop(group).set()

    async def _draw(self, group: int) -> None:
        machine = self._state_machines.get(group)
        if machine is None:
            return
        sample = SizeSample(GroupState.FromString(machine.state.SerializeToString()))
        fitting = SAMPLED_BYTES * machine.state.keys // max(1, machine.state.bytes)
        ranges_max = min(max(SAMPLED_RANGES_MIN, fitting), SAMPLED_RANGES_MAX)
        steps = sample_rows(self._engine, *kind_range(Kind.ROW, group), ranges_max=ranges_max)
        slice_ = Slice()
        for rows, weight in steps:
            for key, stored in rows:
                sample.add(key, stored, weight)
            if slice_.spend(WORK_PER_STEP):
                await slice_.pause(next_iteration)
        await next_iteration()  # the next group begins a new slice
        if self._state_machines.get(group) is machine:  # otherwise its rows were being deleted
            sample.drawn_at = self._clock.now()
            self._samples[group] = sample
            self._file_ratio_at = -inf


def size_on(engine: str, share: FileShare, uncompressed_bytes: int) -> int:
    """The space that a copy of a replica takes in this engine."""
    if engine and engine == share.engine:
        return min(share.bytes, uncompressed_bytes)
    return uncompressed_bytes
