"""A member that was away catches up from the log, unless a snapshot is cheaper or the disks have no room for it."""

import asyncio
from math import inf

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.rows import set_of
from support.single_node_groups import propose, rows_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.limits import KIB, MIB
from ringhold.node.base.memory_budget import BUDGET_BYTES_MIN, MemoryBudget
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.datadir.disk_space import DiskSpace
from ringhold.node.state.raft import standing
from ringhold.node.state.raft.log import ENTRIES_IN_MEMORY_MAX, Log
from ringhold.node.state.raft.progress import STORED_ENTRIES_IN_FLIGHT_MAX
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import WriteBatch

pytestmark = pytest.mark.long

BOUNDS = LogBounds(entries_max=40, bytes_max=32 * KIB, recent_s=2)
CONFIG = GroupsConfig(replica=ReplicaConfig(log_bounds=BOUNDS), disk_reserve_bytes=MIB)


def log_of(nodes: GroupsCluster, name: str) -> Log:
    return nodes[name].replication.replica_set.replicas[1].log


async def write(nodes: GroupsCluster, numbers: range, *, per_s: int, size: int = 500, keys: int = 1 << 30) -> None:
    """Each Set is an entry of its own, except at rates that would take too long to simulate that way."""
    leader, began = nodes[nodes.leader_of(1) or ""].replication, nodes.clock.now()
    step = 1 if per_s <= 200 else 10
    for count in range(0, len(numbers), step):
        sets = {b"%d" % each: set_of(b"%09d" % (each % keys), bytes(size)) for each in numbers[count : count + step]}
        await asyncio.gather(*(propose(leader, 1, each, request_id=name) for name, each in sets.items()))
        await pass_time(began + count / per_s - nodes.clock.now())


async def snapshots_until_settled(nodes: GroupsCluster) -> int:
    await eventually(nodes.is_settled)
    assert rows_of(nodes["n3"].engine, 1) == rows_of(nodes["n2"].engine, 1)
    return nodes["n3"].installer.counts.completed


async def be_away(config: GroupsConfig, seconds: int, per_s: int) -> None:
    async with groups_cluster(1, config=config) as nodes:
        nodes.crash("n3")
        missed = seconds * per_s
        await write(nodes, range(missed), per_s=per_s)
        nodes.restart("n3")
        writing = asyncio.create_task(write(nodes, range(missed, missed + per_s), per_s=per_s))
        returned, in_memory = log_of(nodes, "n3"), 0
        while returned.last_index < log_of(nodes, "n1").last_index:
            in_memory = max(in_memory, *(len(log_of(nodes, name)._tail) for name in nodes.nodes))
            await pass_time(0.001)
        await writing
        assert in_memory <= 2 * (STORED_ENTRIES_IN_FLIGHT_MAX + ENTRIES_IN_MEMORY_MAX)
        assert await snapshots_until_settled(nodes) == 0
        await pass_time(1 + missed / 10_000)
        for node in nodes.nodes.values():
            stored = node.engine.scan(*keyspace.kind_range(keyspace.Kind.LOG, 1), limit=missed)
            assert len(stored) <= 2 * config.applier.compact_entries_min


@pytest.mark.exhaustive
@virtual_time
async def test_a_member_catches_up_from_a_log_far_beyond_the_bounds() -> None:
    """With few entries in memory, and the log is deleted afterwards."""
    await be_away(CONFIG, seconds=10, per_s=200)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@virtual_time
async def test_ten_minutes_at_500_sets_a_second_need_no_snapshot() -> None:
    await be_away(GroupsConfig(), seconds=600, per_s=500)


@pytest.mark.exhaustive
@virtual_time
async def test_many_groups_take_turns_within_the_queue_of_a_session() -> None:
    """More would end each session at its beginning. The last group lacks little, and does not wait for the others."""
    *large, small = groups = range(1, 42)
    async with groups_cluster(*groups) as nodes:
        nodes.crash("n3")
        for number in range(4):
            command, leader = set_of(b"%d" % number, bytes(250_000)), nodes["n1"].replication
            written = large if number else groups
            await asyncio.gather(*(propose(leader, each, command, request_id=b"%d" % number) for each in written))
        nodes.restart("n3")
        machines = nodes["n3"].replication.replica_set.state_machines
        while not machines[small].state.keys:
            nodes.network.sent.clear()
            nodes.network.hold("n1", "n3")
            await pass_time(0.3)
            queued = sum(message.ByteSize() for _, target, message in nodes.network.sent if target == "n3")
            assert queued <= MemoryBudget(BUDGET_BYTES_MIN).unsent_raft_bytes // 3
            nodes.network.release("n1", "n3")
        assert sum(machines[each].state.keys for each in large) < 3 * len(large)
        assert await snapshots_until_settled(nodes) == 0


@virtual_time
async def test_a_restarted_follower_serves_its_long_log_when_it_leads() -> None:
    async with groups_cluster(1, config=CONFIG) as nodes:
        nodes.crash("n3")
        await write(nodes, range(300), per_s=30)
        nodes.crash("n1")
        nodes.crash("n2")
        nodes.restart("n2")
        log = log_of(nodes, "n2")
        assert log.last_index - log.summarized_index <= BOUNDS.entries_max, "the start has read only these"
        await pass_time(2 * BOUNDS.recent_s)
        nodes.restart("n3")
        assert await snapshots_until_settled(nodes) == 0


@virtual_time
async def test_a_log_that_is_larger_than_its_replica_keeps_only_the_recent_entries() -> None:
    """A snapshot is cheaper. It needs those entries, however large they are, at whichever replica leads then."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        nodes.crash("n3")
        await write(nodes, range(100), per_s=10, size=BOUNDS.bytes_max, keys=1)
        for name in nodes.nodes:
            log = log_of(nodes, name)
            assert 10 * BOUNDS.recent_s <= log.last_index - log.first_index <= 15 * BOUNDS.recent_s
        nodes.restart("n3")
        assert await snapshots_until_settled(nodes) == 1


@virtual_time
async def test_the_log_is_given_up_before_clients_or_repairs_lose_room() -> None:
    """It leaves twice the reserve, what running copies have reserved, and the room for one more replica."""
    for free, reserved, is_kept in ((7 * MIB, 0, True), (7 * MIB, 2 * MIB, False), (5 * MIB, 0, False)):
        async with groups_cluster(1, config=CONFIG) as nodes:
            nodes.crash("n3")
            await write(nodes, range(90), per_s=30, size=10_000)
            reserve = nodes["n1"].replication.admission.reserve
            reserve.update(DiskSpace(free, 100 * MIB), 0)
            reserve.reserve_transfer(reserved)
            await pass_time(2 * BOUNDS.recent_s)
            assert (log_of(nodes, "n1").size_bytes > BOUNDS.bytes_max) == is_kept


@virtual_time
async def test_a_damaged_entry_in_a_long_log_causes_a_snapshot() -> None:
    async with groups_cluster(1, config=CONFIG) as nodes:
        nodes.crash("n3")
        await write(nodes, range(300), per_s=100)
        nodes["n1"].engine.write(WriteBatch({keyspace.log_key(1, 100): b"damaged"}))
        nodes.restart("n3")
        assert await snapshots_until_settled(nodes) == 1


@virtual_time
async def test_pacing_ends_although_writers_stay_delayed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The group has gone quiet, so its pace is one message in two seconds. Each absence has its own time limit."""
    monkeypatch.setattr(standing, "PACING_ALLOWED_S_MIN", 1.0)
    async with groups_cluster(1) as nodes:
        leader = nodes["n1"].replication
        leader.support.writers_delayed_until = inf
        for first in (0, 24):
            nodes.crash("n3")
            await write(nodes, range(first, first + 24), per_s=4, size=130 * KIB)
            nodes.restart("n3")
            await pass_time(8)
            assert leader.replica_set.replicas[1].entries_behind("n3") > 15
            await pass_time(8)
            assert leader.replica_set.replicas[1].entries_behind("n3") == 0
