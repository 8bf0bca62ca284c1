"""A replica that is far behind takes a snapshot only if that is quicker than the log, and safe."""

from random import Random

import pytest
from simulation.world import machines
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.health import leader_of
from support.virtual_time import pass_time

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.snapshots import installer, source, table_walk
from ringhold.node.control.rebalance import snapshot_advice
from ringhold.node.state.raft import catch_up
from ringhold.node.state.raft.states import LogBounds
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long


OBSTACLES = ["no table files", "slow link", "little space", "another voter is down"]
LOSSES = [pytest.param(each, marks=pytest.mark.exhaustive) for each in ("the leader dies", "the other voter dies")]


@pytest.mark.ci_variants("none", "slow link")
@pytest.mark.parametrize("obstacle", ["none", *OBSTACLES, *LOSSES])
def test_a_slow_replay_gives_way_to_a_snapshot(obstacle: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With an obstacle, the replica keeps its rows and catches up from the log.

    If a node dies once the rows are deleted, the remaining one completes the repair.
    """
    monkeypatch.setattr(machines, "LOG", LogBounds(bytes_max=64 * KIB))
    monkeypatch.setattr(machines, "SNAPSHOT_BYTES_PER_S_MAX", 0)
    monkeypatch.setattr(machines, "HAS_TABLES", True)
    monkeypatch.setattr(table_walk, "REPLICA_BYTES_MIN", 4 * MIB if obstacle == "no table files" else 0)
    monkeypatch.setattr(installer, "SYNC_S_MAX", 1.0)
    monkeypatch.setattr(source, "SYNC_S_MAX", 1.0)
    monkeypatch.setattr(catch_up, "WINDOW_MESSAGES", 1)
    monkeypatch.setattr(snapshot_advice, "INTERVAL_S", 1.0)
    monkeypatch.setattr(snapshot_advice, "REPLAY_S_MIN", 1.0)
    group = group_of_partition(partition_of(b"{a}", machines.PARTITIONS))

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        await pass_time(2)
        leading = leader_of(group, cluster.machines)
        leader, other, late = sorted(cluster.machines, key=lambda machine: machine.node_id != leading.node_id)
        await late.stop()
        for number in range(20):
            request = kv_pb2.SetRequest(key=b"{a}%d" % number, value=Random(number).randbytes(130 * KIB))
            await cluster.run_on(leader.name, lambda node, r=request: node.gateway.mutate(r, leader.clock.now() + 5))
        await pass_time(13)  # until the burst no longer counts as the write rate
        missed = leading.commit_index
        if obstacle == "slow link":
            cluster.simulator.network.bytes_per_s = {late.name: 300 * KIB}
        if obstacle == "little space":
            late.device.free_bytes = 4 * MIB
        late.boot()
        await cluster.wait_until(lambda: late.node is not None and group in late.node.replication.replica_set.replicas)
        write_loop, replica = late.node.replication.write_loop, late.node.replication.replica_set.replicas[group]
        write_loop.suspend(group)  # virtual time has no CPU cost, so the test paces the replay
        lost = {"the leader dies": leader, "the other voter dies": other}.get(obstacle)
        if lost:  # so that the snapshot lasts for several steps
            late.node.snapshots.installer._throttle.spend = lambda *_, **__: pass_time(0.7)
        for step in range(60):
            late.process.run(write_loop.store_once, group)
            await pass_time(0.6)
            if obstacle == "another voter is down" and step == 0:
                await other.stop()
            if replica.applied_index >= missed or (lost and not replica.is_healthy):
                break
        if lost:
            assert not replica.is_healthy
            lost.crash(0.0, silently=False)
            del late.node.snapshots.installer._throttle.spend
            late.process.run(write_loop.resume, group)
            await cluster.run_on(late.name, lambda node: node.gateway.mutate(request, late.clock.now() + 10))
            assert replica.applied_index >= missed
            return
        assert replica.applied_index >= missed
        counts = late.node.snapshots.installer.counts
        assert (counts.completed, counts.aborted) == (int(obstacle == "none"), 0)

    run_without_faults(scenario)
