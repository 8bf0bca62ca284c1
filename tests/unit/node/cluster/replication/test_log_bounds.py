"""The size of a log is limited even if its entries are large: on every member, when idle, and on the disk (P8)."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from simulation.world.loop import simulate
from support.groups_cluster import GroupsCluster, groups_cluster
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose, rows_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.raft.log import BYTES_IN_MEMORY_MAX
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import Engine, WriteBatch
from ringhold.node.state.storage.opening import ENGINES, open_engine
from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine
from ringhold.node.state.storage.rocksdb.options import RocksdbConfig

pytestmark = pytest.mark.long

KIB = 1024
MIB = 1024 * KIB
GROUPS = (1, 2, 3, 4)
IDLE_LOG_BYTES_MAX = ApplierConfig().compact_bytes_min + MIB
"""The log size of an idle group whose members have all entries. The newest entry always stays, because messages contain
its term."""


def log_bytes(engine: Engine, group: int) -> int:
    """The size of a group's log in the engine."""
    return sum(len(value) for _, value in engine.scan(*keyspace.kind_range(keyspace.Kind.LOG, group), limit=100_000))


def logs_are_within(nodes: GroupsCluster, bytes_max: int) -> Callable[[], bool]:
    return lambda: all(log_bytes(node.engine, group) <= bytes_max for node in nodes.nodes.values() for group in GROUPS)


async def load(nodes: GroupsCluster, prefix: bytes, count: int, size: int = MIB) -> None:
    """Write `count` large values into each group, one after the other."""
    for number in range(count):
        for group in GROUPS:
            leader = nodes[nodes.leader_of(group) or ""].replication
            await propose(
                leader, group, set_of(b"k%d" % (number % 3), bytes(size)), request_id=b"%b%d" % (prefix, number)
            )


@pytest.mark.exhaustive
@virtual_time
async def test_large_entries_are_deleted_when_all_members_have_them() -> None:
    """Also if they are few and nothing is written afterwards. They are removed from memory too."""
    async with groups_cluster(*GROUPS) as nodes:
        await load(nodes, b"a", 12)
        await eventually(logs_are_within(nodes, IDLE_LOG_BYTES_MAX))
        for node in nodes.nodes.values():
            for replica in node.groups._replicas.values():
                assert replica.log._tail_bytes <= BYTES_IN_MEMORY_MAX


@virtual_time
async def test_a_log_keeps_its_bounds_while_a_member_is_unreachable() -> None:
    """On leader and follower, when idle, and after both have restarted. The missing member then gets a snapshot."""
    async with groups_cluster(*GROUPS) as nodes:
        await load(nodes, b"before", 2)
        nodes.crash("n3")
        await load(nodes, b"missed", 12)
        bound = LogBounds().bytes_max
        await pass_time(LogBounds().recent_s)
        await eventually(logs_are_within(nodes, bound))
        assert log_bytes(nodes["n1"].engine, 1) > bound // 4, "the newest are kept for the member"
        for name in ("n1", "n2"):
            nodes.crash(name)
        for name in ("n1", "n2"):
            nodes.restart(name)
        await eventually(lambda: all(nodes.leader_of(group) for group in GROUPS))
        await pass_time(LogBounds().recent_s)
        await eventually(logs_are_within(nodes, bound))
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.completed == len(GROUPS), "it lacks more than the logs have"
        await eventually(logs_are_within(nodes, IDLE_LOG_BYTES_MAX))
        for group in GROUPS:
            assert rows_of(nodes["n3"].engine, group) == rows_of(nodes["n1"].engine, group)


@pytest.mark.exhaustive
@virtual_time
async def test_a_member_catches_up_from_the_log_within_its_bounds() -> None:
    """No snapshot is sent if the log still contains everything that the member lacks."""
    async with groups_cluster(*GROUPS) as nodes:
        await load(nodes, b"before", 4)
        await eventually(logs_are_within(nodes, IDLE_LOG_BYTES_MAX))
        nodes.crash("n3")
        await load(nodes, b"missed", 2)
        await pass_time(60)
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.completed == 0


class DeletionCountingEngine(MemoryEngine):
    """Records how many log entries, and how many bytes, each batch deletes."""

    def __init__(self) -> None:
        super().__init__()
        self.deleted: list[tuple[int, int]] = []

    def write(self, batch: WriteBatch) -> None:
        if None not in batch.changes.values() and not batch.range_deletes:
            super().write(batch)
            return
        bounds = keyspace.kind_range(keyspace.Kind.LOG, 1)
        before = self.scan(*bounds, limit=100_000)
        super().write(batch)
        left = {key for key, _ in self.scan(*bounds, limit=100_000)}
        sizes = [len(value) for key, value in before if key not in left]
        self.deleted.append((len(sizes), sum(sizes)))


async def delete_long_log(count: int, size: int) -> None:
    engine, never = DeletionCountingEngine(), ApplierConfig(compact_entries_min=1 << 30, compact_bytes_min=1 << 40)
    async with leading_groups(
        engine, [1], GroupsConfig(applier=never, replica=ReplicaConfig(log_bounds=LogBounds(1 << 30, 1 << 40)))
    ) as replication:
        for number in range(count):
            await propose(replication, 1, set_of(b"k", bytes(size)), request_id=b"%d" % number)
    engine.deleted.clear()
    async with leading_groups(engine, [1]):
        await eventually(
            lambda: log_bytes(engine, 1) <= IDLE_LOG_BYTES_MAX and sum(each for each, _ in engine.deleted) >= count
        )
    slices = ApplierConfig()
    assert max(entries for entries, _ in engine.deleted) <= slices.delete_entries_max
    assert max(deleted for _, deleted in engine.deleted) <= slices.delete_bytes_max + KIB


@pytest.mark.exhaustive
def test_a_long_log_is_deleted_in_parts() -> None:
    """P8: when a member returns, all logs may be deleted at once. One write cycle deletes only a limited part."""
    for count, size in ((3_000, 0), (40, MIB // 10)):
        simulate(delete_long_log(count, size))


def folder_bytes(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())


async def compact(folder: Path) -> None:
    """Run the compaction of RocksDB that otherwise happens when the node is idle."""
    engine = RocksdbEngine(folder, RocksdbConfig(idle_s=0))
    while await engine.maintain():
        pass
    engine.close()


@pytest.mark.ci_variants("rocksdb")
@pytest.mark.parametrize("kind", ENGINES)
async def test_the_disk_does_not_grow_with_overwritten_values(kind: str, tmp_path: Path) -> None:
    """Large values are written to the same key of each group many times."""
    engine, rng, size, count = open_engine(kind, tmp_path), Random(kind), MIB // 2, 12
    async with leading_groups(engine, GROUPS) as replication:
        for number in range(count):
            for group in GROUPS:
                await propose(replication, group, set_of(b"k", rng.randbytes(size)), request_id=b"%d" % number)
        await eventually(lambda: all(log_bytes(engine, group) <= IDLE_LOG_BYTES_MAX for group in GROUPS))
    engine.close()
    if kind == "rocksdb":
        await compact(tmp_path)
    written = len(GROUPS) * count * size
    assert folder_bytes(tmp_path) < written // 2
