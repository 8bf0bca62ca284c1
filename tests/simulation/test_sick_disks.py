"""Whole simulated nodes whose disks hang for good, or are far slower than the others. See docs/operate/scale.md."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from simulation.world.healing_cluster import HealingCluster, run
from simulation.world.health import leader_of
from simulation.world.machines import SYNC_S
from support.virtual_time import pass_time

from ringhold.api.errors import RingholdError, Unavailable
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.node.cluster.replication.events import DiskState
from ringhold.node.control.admin.replica_survey import survey_replicas
from ringhold.ring.topology import SYSTEM_GROUP, NodeState

pytestmark = pytest.mark.long

RECORDS = 8
SLOW_S = (0.3, 0.5)


@asynccontextmanager
async def writing(cluster: HealingCluster) -> AsyncIterator[None]:
    """No write may fail."""
    is_over = False

    async def write() -> None:
        while not is_over:
            await cluster.write_records(RECORDS)
            await pass_time(1)

    writer = asyncio.ensure_future(write())
    try:
        yield
    finally:
        is_over = True
        await writer


async def wait_for_disk(cluster: HealingCluster, name: str, state: DiskState) -> None:
    """Until the other nodes know it too."""
    await cluster.wait_until(lambda: cluster.node(name).replication.disk_health.state is state)
    await pass_time(1)


def leaderships_gained(cluster: HealingCluster, without: str = "") -> int:
    return sum(each.node.replication.transfers.leaderships_gained for each in cluster.machines if each.name != without)


def test_a_node_that_stores_nothing_is_healed_and_returns() -> None:
    """It stays vacated for as long as its disk hangs, and the cluster survives the next failure."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        hung = cluster.machine("n4")
        async with writing(cluster):
            hung.is_disk_hung = True
            await wait_for_disk(cluster, "n4", DiskState.STALLED)
            assert await cluster.problems() == {"DISK_STALLED", "SYNC_STUCK", "UNDER_REPLICATED"}
            for each in (cluster.machine("n1"), hung):
                survey = await survey_replicas(cluster.topology, each.node.replication, each.node_id, each.clock)
                assert survey.under_replicated == sum(hung.node_id in ids for ids in cluster.topology.targets)
            await cluster.wait_until_healed("n4")
        await pass_time(8)
        assert cluster.state("n4") is NodeState.VACATED
        assert (await cluster.status()).health == cluster_pb2.CLUSTER_HEALTH_HEALTHY
        assert await cluster.problems() == {"DISK_STALLED"}
        with pytest.raises(Unavailable, match="stalled"):
            hung.node.check_ready()
        with pytest.raises(RingholdError, match="stalled"):
            await cluster.change(recommission="n4")
        cluster.kill("n2")
        await cluster.write_records(RECORDS)
        cluster.machine("n2").boot()
        hung.is_disk_hung = False
        await cluster.wait_until(lambda: cluster.state("n4") is NodeState.NORMAL)
        await cluster.simulator.wait_until_healthy()
        await cluster.check_records(RECORDS, through="n4")

    run(scenario, 4)


@pytest.mark.exhaustive
def test_a_slow_disk_hands_over_its_leaderships_until_it_is_fast() -> None:
    """It keeps its replicas, and needs no write of a client to show that it is still slow, or has recovered."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        slow, epoch = cluster.machine("n3"), cluster.topology.epoch
        async with writing(cluster):
            slow.sync_s = SLOW_S
            await wait_for_disk(cluster, "n3", DiskState.SLOW)
            await cluster.wait_until(lambda: not slow.node.groups.led_groups)
        gained = leaderships_gained(cluster)
        await pass_time(25)
        (problem,) = (await cluster.status()).problems
        assert (problem.reason, "n3 (" in problem.message) == ("DISK_SLOW", True)
        assert leaderships_gained(cluster) == gained
        slow.sync_s = SYNC_S
        await cluster.wait_until(lambda: bool(slow.node.groups.led_groups))
        assert (await cluster.problems(), cluster.topology.epoch) == (set(), epoch)

    run(scenario, 4)


@pytest.mark.exhaustive
def test_a_stalled_node_gets_no_replicas() -> None:
    """A decommission makes it a target, and waits as for a dead node. It can be removed like one."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        cluster.machine("n5").is_disk_hung = True
        await cluster.write_records(RECORDS)
        await wait_for_disk(cluster, "n5", DiskState.STALLED)
        assert await cluster.waits() == {"OFF": ["n5"]}
        others = [group for group in cluster.topology.groups if "n5" not in cluster.nodes_holding(group)]
        await cluster.change(decommission="n4")
        assert any(cluster.machine("n5").node_id in cluster.topology.targets_of(group) for group in others)
        await pass_time(5)
        assert not any("n5" in cluster.nodes_holding(group) for group in others)
        await cluster.change(remove="n5")
        await cluster.wait_until_settled()
        await cluster.check_records(RECORDS, through="n1")

    run(scenario, 5)


@pytest.mark.exhaustive
def test_a_group_whose_majority_is_stalled_blocks_healing() -> None:
    """It has a leader, but could commit no move."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        topology = cluster.topology
        candidates = (
            sorted(set(ids) - {*topology.system_voters, cluster.machine("n1").node_id}) for ids in topology.targets
        )
        pair = next(ids[:2] for ids in candidates if len(ids) > 1)
        hung = [machine for machine in cluster.machines if machine.node_id in pair]
        for machine in hung:
            machine.is_disk_hung = True
        with pytest.raises(RingholdError):
            await cluster.write_records(4 * RECORDS)
        await cluster.assert_waits("NO_LEADER", *(machine.name for machine in hung))
        assert (await cluster.status()).health == cluster_pb2.CLUSTER_HEALTH_NOT_SERVING

    run(scenario, 7)


@pytest.mark.exhaustive
@pytest.mark.parametrize("trouble", ["all disks are slow", "one processor is busy", "one disk is full"])
def test_other_troubles_make_no_disk_sick(trouble: str) -> None:
    """No leadership and no replica moves (P13)."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        loop, machine = asyncio.get_running_loop(), cluster.machine("n3")

        def work() -> None:
            loop.block(machine.process, 0.06)
            loop.call_soon(work)

        if trouble == "one disk is full":
            machine.device.free_bytes = 0
        await pass_time(4)
        before = leaderships_gained(cluster), cluster.topology.epoch
        if trouble == "all disks are slow":
            for each in cluster.machines:
                each.sync_s = SLOW_S
        if trouble == "one processor is busy":
            machine.sync_s = (0.01, 0.02)  # too long for the event loop to wait
            machine.process.run(loop.call_soon, work)
        async with writing(cluster):
            await pass_time(10)
            if trouble == "all disks are slow":
                for each in cluster.machines:
                    each.sync_s = (0.4, 0.9)
                await pass_time(10)
                machine.stuck_sync_s = 1.2
            await pass_time(25)
        assert trouble == "one disk is full" or machine.node.replication.disk_health.usual_sync_s > 0.1
        assert {each.node.replication.disk_health.state for each in cluster.machines} == {DiskState.HEALTHY}
        assert (leaderships_gained(cluster), cluster.topology.epoch) == before

    run(scenario, 4)


async def slow_down(cluster: HealingCluster, name: str) -> None:
    async with writing(cluster):
        cluster.machine(name).sync_s = SLOW_S
        await wait_for_disk(cluster, name, DiskState.SLOW)
        await cluster.wait_until(lambda: not cluster.node(name).groups.led_groups)


@pytest.mark.exhaustive
def test_a_damaged_leader_hands_over_to_a_slow_disk_if_no_other_is_left() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await slow_down(cluster, "n3")
        cluster.kill("n2")
        await cluster.wait_until(lambda: len(cluster.node("n1").groups.led_groups) == len(cluster.topology.groups))
        await cluster.write_records(RECORDS)
        replica_set = cluster.node("n1").replication.replica_set
        cluster.machine("n1").process.run(replica_set.mark_damaged, 1, "a test")
        await cluster.wait_until(lambda: replica_set.is_healthy(1))
        await cluster.check_records(RECORDS, through="n1")

    run(scenario, 3)


@pytest.mark.exhaustive
def test_a_move_ends_although_only_a_slow_disk_stays() -> None:
    """The leader must hand over before it is removed."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await slow_down(cluster, "n3")
        await cluster.change(replication_factor=1)
        await cluster.wait_until(lambda: not cluster.topology.is_settled)
        await cluster.wait_until(lambda: cluster.topology.is_settled)
        await cluster.check_records(RECORDS, through="n1")

    run(scenario, 3)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "sync_s", [pytest.param(0.7, marks=pytest.mark.exhaustive), 1.2, pytest.param(4, marks=pytest.mark.exhaustive)]
)
def test_elections_end_although_all_syncs_outlast_their_timeout(sync_s: float) -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        for machine in cluster.machines:
            machine.sync_s = (sync_s, 1.1 * sync_s)
        cluster.kill("n3")
        await cluster.write_records(RECORDS, timeout_s=25 * sync_s)
        cluster.machine("n3").boot()
        await cluster.write_records(2 * RECORDS, timeout_s=15 * sync_s)
        gained = leaderships_gained(cluster)
        await cluster.write_records(RECORDS, timeout_s=5 * sync_s)
        assert leaderships_gained(cluster) == gained

    run(scenario, 3)


@pytest.mark.exhaustive
def test_a_slow_majority_lets_a_fast_node_lead() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        for machine in cluster.machines[:2]:
            machine.sync_s = (2, 2)
        await cluster.write_records(2 * RECORDS, timeout_s=40)
        await cluster.write_records(2 * RECORDS, timeout_s=10)

    run(scenario, 3)


@pytest.mark.exhaustive
def test_a_transfer_waits_for_the_syncs_of_its_target() -> None:
    """The disk of the preferred leader is slower than the timeout, but not ten times as slow as the others."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        for machine, sync_s in zip(cluster.machines, (0.1, 0.1, 0.8), strict=True):
            machine.sync_s = (sync_s, sync_s)
        led = set(cluster.node("n3").groups.led_groups) - {SYSTEM_GROUP}
        cluster.kill("n3")
        await cluster.write_records(RECORDS)
        gained = leaderships_gained(cluster, without="n3")
        cluster.machine("n3").boot()
        await cluster.write_records(16 * RECORDS, timeout_s=10)
        assert led <= set(cluster.node("n3").groups.led_groups)
        assert leaderships_gained(cluster, without="n3") == gained

    run(scenario, 3)


def test_a_slow_leader_does_not_wait_for_a_dead_successor() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        replica = leader_of(1, cluster.machines)
        target, _, leader = sorted(cluster.machines, key=lambda each: each.node_id == replica.node_id)
        replica.support.usual_sync_s = 9
        cluster.kill(target.name)
        replica.transfer_leadership(target.node_id, leader.clock.now())
        await pass_time(3)
        assert not replica.is_transferring_leadership

    run(scenario, 3)
