"""Healing, joins and decommissions wait for disk space, say so, and go on when it is there (P22)."""

from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
from simulation.world import seams
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.machines import DISK_RESERVE_BYTES
from simulation.world.patches import patched
from simulation.world.shared_device import SharedDevice
from support.memory_engine import MemoryEngine
from support.scrapes import samples_of
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.state.storage.engine import EngineStats
from ringhold.node.state.storage.replica_records import HEALTHY, load_replica_record
from ringhold.ring.topology import NodeState

pytestmark = pytest.mark.long

RECORDS, KEY_BYTES, ENTRIES = 160, 900, 32
"""0.25 MB of records, with 5 MB of index rows."""


@pytest.fixture(autouse=True)
def fast_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("simulation.world.machines.SNAPSHOT_BYTES_PER_S_MAX", 2_000_000)


async def load(cluster: FaultFreeCluster) -> None:
    clock, entries = cluster.machine("n1").clock, [{"name": "t", "value": b"%d" % n} for n in range(ENTRIES)]
    for number in range(RECORDS):
        request = kv_pb2.SetRequest(key=(b"%d" % number).ljust(KEY_BYTES, b"k"), indexes=entries)
        await cluster.run_on("n1", lambda node, r=request: node.gateway.mutate(r, clock.now() + 5))


async def problems(cluster: FaultFreeCluster) -> dict[str, str]:
    deadline = cluster.machine("n1").clock.now() + 5
    status = await cluster.run_on("n1", lambda node: node.administration.status.status(deadline))
    return {problem.reason: problem.message for problem in status.problems}


async def two_nodes_of_a_host_join(cluster: FaultFreeCluster) -> list[SharedDevice]:
    await load(cluster)
    machines = [cluster.simulator.new_machine("") for _ in range(2)]
    device = SharedDevice(machines, 2_000_000)
    for machine in machines:
        machine.host = "new"
        cluster.machines.append(machine)
        machine.boot()
    return [device]


async def four_nodes_with_little_room(cluster: FaultFreeCluster) -> list[SharedDevice]:
    """Three of them have room for all records twice, but not for the index rows of one partition."""
    await cluster.join()
    await cluster.wait_until_settled()
    await load(cluster)
    devices = [SharedDevice([machine], 500_000) for machine in cluster.machines[:3]]
    await pass_time(1.5)
    return devices


async def a_node_is_decommissioned(cluster: FaultFreeCluster) -> list[SharedDevice]:
    devices = await four_nodes_with_little_room(cluster)
    for dry_run in (True, False):
        plan = await cluster.change_topology(ClusterOperation(decommission="n4"), dry_run=dry_run)
        assert any("not enough disk space" in warning for warning in plan.warnings)
    return devices


async def a_node_dies(cluster: FaultFreeCluster) -> list[SharedDevice]:
    devices = await four_nodes_with_little_room(cluster)
    await cluster.change_topology(ClusterOperation(heal_after_s=2))
    cluster.machine("n4").crash(1.0, silently=False)
    await pass_time(8)
    return devices


@pytest.mark.parametrize(
    ("begin", "reason", "end"),
    [
        (two_nodes_of_a_host_join, "MOVE_BLOCKED", NodeState.NORMAL),
        pytest.param(a_node_is_decommissioned, "MOVE_BLOCKED", NodeState.REMOVED, marks=pytest.mark.exhaustive),
        pytest.param(a_node_dies, "HEALING_BLOCKED", NodeState.VACATED, marks=pytest.mark.exhaustive),
    ],
)
def test_moves_wait_for_room_and_clients_go_on_writing(
    begin: Callable[[FaultFreeCluster], Awaitable[list[SharedDevice]]], reason: str, end: NodeState
) -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        devices = await begin(cluster)
        await pass_time(8)
        assert "disk space" in (await problems(cluster))[reason]
        await cluster.write_records(20)
        for device in devices:
            assert device.free_bytes_min >= 2 * DISK_RESERVE_BYTES
            device.total_bytes += 100 * DISK_RESERVE_BYTES
        await cluster.wait_until(lambda: cluster.state("n4") is end and cluster.topology.is_settled)
        assert reason not in await problems(cluster)

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_lack_of_room_to_heal_is_reported_before_a_node_dies(monkeypatch: pytest.MonkeyPatch) -> None:
    async def gauges(cluster: FaultFreeCluster) -> list[float]:
        return sorted([(await samples_of(machine))["no_room_to_heal"] for machine in cluster.machines])

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.wait_until_settled()
        await cluster.change_topology(ClusterOperation(heal_after_s=600))
        await cluster.write_records(20)
        devices = [SharedDevice([machine], 100) for machine in cluster.machines]
        await pass_time(3)
        assert "not enough disk space on n" in (await problems(cluster))["NO_ROOM_TO_HEAL"]
        assert await gauges(cluster) == [0, 0, 0, 1]
        for device in devices:
            device.total_bytes += DISK_RESERVE_BYTES
        await pass_time(2)
        assert not await problems(cluster)
        assert await gauges(cluster) == [0, 0, 0, 0]

    monkeypatch.setattr("ringhold.node.control.rebalance.healing_forecast.INTERVAL_S", 0.5)
    monkeypatch.setattr("ringhold.node.cluster.replication.replica_sizes.REPORTED_BYTES_S", 0.5)
    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_copies_leave_the_reserve_alone_although_their_estimates_are_far_too_low() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await load(cluster)
        machine = cluster.simulator.new_machine("")
        device = SharedDevice([machine], 100_000)
        cluster.machines.append(machine)
        machine.boot()
        await pass_time(15)
        assert machine.node.snapshots.installer.counts.aborted
        assert DISK_RESERVE_BYTES < device.free_bytes_min < 2 * DISK_RESERVE_BYTES
        device.total_bytes += 100 * DISK_RESERVE_BYTES
        await cluster.wait_until(lambda: cluster.state("n4") is NodeState.NORMAL)
        assert machine.node.disk_space.reserve.reserved_bytes == 0

    with patched(seams.RECORD_SAMPLE_DISK_BYTES, lambda _: lambda *_: 1):
        run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_damaged_replica_is_rebuilt_in_its_own_space() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await load(cluster)
        machine, replica_set = cluster.machine("n3"), cluster.node("n3").replication.replica_set
        await cluster.run_on("n3", lambda _: replica_set.sizes.measure(1))
        device = SharedDevice([machine], replica_set.disk_bytes(1) * 3 // 4 - DISK_RESERVE_BYTES * 3 // 4)
        await pass_time(1.5)
        machine.process.run(replica_set.mark_damaged, 1, "a test")
        await cluster.wait_until(lambda: replica_set.is_healthy(1))
        assert device.free_bytes_min > DISK_RESERVE_BYTES

    run_without_faults(scenario)


def test_a_stopped_replica_keeps_its_good_rows_if_the_copy_does_not_fit() -> None:
    """A newer version, or `ringhold recover`, can still use them."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        machine, node = cluster.machine("n3"), cluster.node("n3")
        machine.device.free_bytes = DISK_RESERVE_BYTES * 6 // 5
        await pass_time(1.5)
        machine.process.run(node.replication.replica_set.stop_serving, 1, "a test")
        await cluster.wait_until(lambda: any(each.reason == "NO_ROOM" for each in node.snapshots.installer.transfers()))
        assert load_replica_record(machine.engine, 1).status == HEALTHY

    run_without_faults(scenario)


@pytest.mark.exhaustive
@pytest.mark.parametrize("begin", [pytest.param(two_nodes_of_a_host_join, marks=pytest.mark.exhaustive), a_node_dies])
def test_replicas_move_if_they_fit_when_compressed(begin: Callable, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await begin(cluster)
        end = NodeState.VACATED if begin is a_node_dies else NodeState.NORMAL
        await cluster.wait_until(lambda: cluster.state("n4") is end and cluster.topology.is_settled)

    def compressed(engine: MemoryEngine) -> EngineStats:
        stats = uncompressed(engine)
        return replace(stats, disk_bytes=stats.disk_bytes // 20)

    uncompressed = MemoryEngine.stats
    monkeypatch.setattr(MemoryEngine, "stats", compressed)
    run_without_faults(scenario)
