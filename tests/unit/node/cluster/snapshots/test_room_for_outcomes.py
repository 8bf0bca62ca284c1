"""A replica that lags on a nearly full disk keeps its rows unless the outcomes in a snapshot fit too (P22)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.crash_loss import CrashLoss
from support.groups_cluster import GroupsCluster, groups_cluster
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.limits import KIB, MIB
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.datadir.disk_space import DiskSpace, Reserve
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig

CONFIG = GroupsConfig(
    applier=ApplierConfig(compact_entries_min=8), replica=ReplicaConfig(log_bounds=LogBounds.fixed(entries_max=20))
)
DEVICE_BYTES = 1024 * MIB
ENTRIES, WRITES_PER_ENTRY = 40, 25
"""The outcomes of these writes take about 100 KB."""


async def overwrite(nodes: GroupsCluster, entry: int) -> None:
    command, request_ids = set_of(b"hot", b"v"), [b"%08d%08d" % (entry, each) for each in range(WRITES_PER_ENTRY)]
    await asyncio.gather(*(propose(nodes["n1"].replication, 1, command, request_id=each) for each in request_ids))
    await pass_time(0.05)


@asynccontextmanager
async def lagging_by_outcomes(*, reserve_bytes: int, free_bytes: int) -> AsyncIterator[GroupsCluster]:
    """n3 needs a snapshot whose records are as large as its own, but which has many more outcomes."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await overwrite(nodes, ENTRIES)
        await pass_time(2)
        nodes.crash("n3", CrashLoss(0))
        for entry in range(ENTRIES):
            await overwrite(nodes, entry)
        nodes.restart("n3")
        reserve = nodes["n3"].installer._disk_reserve = Reserve(reserve_bytes)
        reserve.update(DiskSpace(free_bytes, DEVICE_BYTES), 0)
        yield nodes


@pytest.mark.parametrize("free_bytes", [20 * KIB, 60 * KIB], ids=["full", "nearly full"])
@virtual_time
async def test_a_snapshot_whose_outcomes_do_not_fit_is_refused_before_it_deletes_rows(free_bytes: int) -> None:
    """It is installed once there is room."""
    async with lagging_by_outcomes(reserve_bytes=40 * KIB, free_bytes=free_bytes) as nodes:
        target = nodes["n3"]
        await pass_time(8)
        assert target.replication.replica_set.is_healthy(1)
        assert [(each.reason, each.attempts) for each in target.installer.transfers()] == [("NO_ROOM", 0)]
        target.installer._disk_reserve.update(DiskSpace(DEVICE_BYTES, DEVICE_BYTES), 0)
        await pass_time(15)
        assert target.installer.counts.completed == 1


@pytest.mark.parametrize("free_bytes", [3_000 * KIB, 4_800 * KIB], ids=["full", "nearly full"])
@virtual_time
async def test_outcomes_that_fit_do_not_stop_a_replacement(free_bytes: int) -> None:
    """A disk that takes no additional records still takes as many as it has, with the outcomes of their writes."""
    async with lagging_by_outcomes(reserve_bytes=4_000 * KIB, free_bytes=free_bytes) as nodes:
        await eventually(nodes.is_settled)
        assert (nodes["n3"].installer.counts.completed, nodes["n3"].installer.counts.aborted) == (1, 0)
