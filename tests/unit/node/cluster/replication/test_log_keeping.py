"""How long log entries are kept: until every member has them, within limits (P8)."""

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose, rows_of
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import Engine

pytestmark = pytest.mark.long

COMPACT_MIN = 8
CONFIG = GroupsConfig(applier=ApplierConfig(compact_entries_min=COMPACT_MIN))


def log_indexes(engine: Engine) -> list[int]:
    rows = engine.scan(*keyspace.kind_range(keyspace.Kind.LOG, 1), limit=10_000)
    return [keyspace.split_log_key(key)[1] for key, _ in rows]


async def write(nodes: GroupsCluster, count: int, prefix: bytes) -> None:
    """Write `count` entries one after the other, with time for the followers to learn the commit index."""
    replication = nodes[nodes.leader_of(1) or ""].replication
    for number in range(count):
        name = b"%b:%d" % (prefix, number)
        await propose(replication, 1, set_of(name), request_id=name)
        await pass_time(0.1)


@virtual_time
async def test_a_sole_voter_keeps_few_applied_entries() -> None:
    """Applied entries are deleted in groups, including those from before a restart."""
    engine = MemoryEngine()
    for restart in range(4):
        async with leading_groups(engine, [1], CONFIG) as replicas:
            for number in range(20):
                await propose(replicas, 1, set_of(b"k"), request_id=b"%d:%d" % (restart, number))
                await pass_time(0.1)
                assert len(log_indexes(engine)) <= COMPACT_MIN + 2


@virtual_time
async def test_every_member_deletes_entries_that_all_have() -> None:
    """The leader tells the others how far all logs agree, so no log grows while all members are alive."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await write(nodes, 40, b"k")
        for node in nodes.nodes.values():
            assert len(log_indexes(node.engine)) <= 2 * COMPACT_MIN + 2


@virtual_time
async def test_entries_are_kept_while_a_member_lacks_them() -> None:
    """The log is needed to bring the member up to date. It shrinks when the member has returned."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await write(nodes, 10, b"before")
        nodes.crash("n3")
        has = nodes["n1"].groups.state_machine(1).state.applied_index
        await write(nodes, 40, b"missed")
        for node in nodes.nodes.values():
            kept = log_indexes(node.engine)
            assert kept[0] <= has
            assert kept == list(range(kept[0], kept[-1] + 1))
            assert len(kept) >= 40
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert len(rows_of(nodes["n3"].engine, 1)) == 50
        await write(nodes, 10, b"after")
        for node in nodes.nodes.values():
            assert len(log_indexes(node.engine)) <= 2 * COMPACT_MIN + 2


@virtual_time
async def test_a_compacted_log_is_loaded_after_a_restart() -> None:
    """All nodes restart with compacted logs, and the group continues."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await write(nodes, 30, b"k")
        for name in ("n1", "n2", "n3"):
            nodes.crash(name)
        for name in ("n1", "n2", "n3"):
            nodes.restart(name)
        await eventually(nodes.is_settled)
        await write(nodes, 5, b"more")
        await eventually(nodes.is_settled)
        for node in nodes.nodes.values():
            assert len(rows_of(node.engine, 1)) == 35


@virtual_time
async def test_the_oldest_entries_are_deleted_while_a_member_is_unreachable() -> None:
    """P8: the number or the size of entries is limited on leader and followers, and commands are still accepted."""
    slices = ApplierConfig(compact_entries_min=COMPACT_MIN, compact_bytes_min=COMPACT_MIN * 20)
    for bounds in (LogBounds.fixed(entries_max=20), LogBounds.fixed(bytes_max=20 * 26)):
        async with groups_cluster(
            1, config=GroupsConfig(applier=slices, replica=ReplicaConfig(log_bounds=bounds))
        ) as nodes:
            nodes.crash("n3")
            await write(nodes, 60, b"k")
            engines = [nodes[name].engine for name in ("n1", "n2")]
            await eventually(lambda: max(len(log_indexes(engine)) for engine in engines) <= 20 + COMPACT_MIN)  # noqa: B023
            assert min(log_indexes(engine)[-1] for engine in engines) >= 60
            assert nodes["n1"].groups.has_read_lease(1)
