"""How much the groups of a node do at once: entries applied without a pause, and bytes stored in one cycle (P8)."""

import asyncio

import pytest
from simulation.world.loop import simulate
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose
from support.stored_keys import kind_of
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.node.base.runtime.slices import Slice
from ringhold.node.cluster.replication import write_loop
from ringhold.node.cluster.replication.applier import Applier, ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import WriteBatch


@pytest.fixture
def applied(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of commands in each applied entry."""
    counts: list[int] = []
    apply = RecordStateMachine.apply

    def count_and_apply(
        self: RecordStateMachine, index: int, entry: stored.LogEntry, staged: StagedBatch
    ) -> list[bytes]:
        counts.append(len(entry.commands))
        return apply(self, index, entry, staged)

    monkeypatch.setattr(RecordStateMachine, "apply", count_and_apply)
    return counts


async def apply_in_slices(groups: int, applied: list[int]) -> None:
    config = GroupsConfig(applier=ApplierConfig(reads_max=8))
    engine = MemoryEngine(before_sync=lambda: run_ready_tasks(1))
    async with leading_groups(engine, range(1, groups + 1), config) as replicas:
        by_turn: list[int] = []
        counting = asyncio.ensure_future(count_by_turn(applied, by_turn))
        futures = [
            propose(replicas, 1 + number % groups, set_of(b"%d" % number), request_id=b"%d" % number)
            for number in range(50)
        ]
        await asyncio.gather(*futures)
        counting.cancel()
    by_turn.append(sum(applied))
    assert sum(by_turn) == 50
    assert max(by_turn) <= 4


def test_a_slice_applies_a_limited_number_of_commands(monkeypatch: pytest.MonkeyPatch, applied: list[int]) -> None:
    """P8: between two turns of the event loop no more than `reads_max` rows are read, for one group and for several."""
    monkeypatch.setattr(write_loop, "INTERVAL_S_PER_COMMAND", 0.0)  # time stands still while turns are counted
    for groups in (1, 5):
        simulate(apply_in_slices(groups, applied))


async def count_by_turn(applied: list[int], by_turn: list[int]) -> None:
    """Add the number of commands that were applied since the last turn of the event loop, in each turn."""
    while True:
        by_turn.append(sum(applied))
        applied.clear()
        await asyncio.sleep(0)


@virtual_time
async def test_an_entry_has_a_limited_size(applied: list[int]) -> None:
    """P8: large commands are divided into several entries. A command above the limit gets its own entry."""
    config = GroupsConfig(applier=ApplierConfig(bytes_max=100))
    async with leading_groups(MemoryEngine(), [1], config) as replicas:
        sizes = (10, 10, 300, 10)
        futures = [
            propose(replicas, 1, set_of(b"k", bytes(size)), request_id=b"%d" % number)
            for number, size in enumerate(sizes)
        ]
        await asyncio.gather(*futures)
    assert [commands for commands in applied if commands] == [2, 1, 1]


@virtual_time
async def test_groups_that_a_paused_slice_has_not_reached_share_one_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """A CPU limit pauses the node during the first entry. The other groups do not need a write cycle each."""
    turns = []
    take_backlog = Applier.take_backlog

    def note_turn(self):
        slices = take_backlog(self)
        turns.append({each.group for slice_ in slices for each in slice_})
        return slices

    spend = Slice.spend
    groups = range(1, 11)
    async with leading_groups(MemoryEngine(), groups, GroupsConfig()) as replicas:
        monkeypatch.setattr(Applier, "take_backlog", note_turn)
        monkeypatch.setattr(Slice, "spend", lambda self, work: spend(self, work) if work else not turns)
        await asyncio.gather(*(propose(replicas, group, set_of(b"k"), request_id=b"r") for group in groups))
    assert turns == [set(groups[1:])]


class SizingEngine(MemoryEngine):
    """Records the log bytes of each batch."""

    def __init__(self) -> None:
        super().__init__()
        self.appended: list[int] = []

    def write(self, batch: WriteBatch) -> None:
        logged = (len(value or b"") for key, value in batch.changes.items() if kind_of(key) is keyspace.Kind.LOG)
        self.appended.append(sum(logged))
        super().write(batch)


@virtual_time
async def test_a_write_cycle_stores_a_limited_number_of_bytes() -> None:
    """P8: the limit applies to all groups together. Groups that exceed it are stored by the next cycles."""
    engine = SizingEngine()
    groups = range(1, 21)
    async with leading_groups(engine, groups, GroupsConfig(applier=ApplierConfig(bytes_stored_max=2_000))) as replicas:
        engine.appended.clear()
        futures = [
            propose(replicas, group, set_of(b"k", bytes(500)), request_id=b"%d:%d" % (group, number))
            for number in range(3)
            for group in groups
        ]
        await asyncio.gather(*futures)
    assert 1_000 < max(engine.appended) < 2_000 + 2_500
    assert sum(engine.appended) > 60 * 500
