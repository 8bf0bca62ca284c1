"""Leaderships do not move because a machine starves all of its nodes, but a single starved node loses them (P13)."""

import asyncio
from collections.abc import Sequence

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.loop import SimulationLoop
from support.virtual_time import pass_time

pytestmark = pytest.mark.long

RECORDS = 5


def terms(cluster: FaultFreeCluster, name: str) -> list[int]:
    groups = cluster.node(name).groups
    return [groups.term(group) for group in groups.group_ids]


async def starve(cluster: FaultFreeCluster, names: Sequence[str], seconds: float) -> None:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimulationLoop)
    processes = [cluster.machine(name).process for name in names]
    for process in processes:
        process.paused_callbacks = []
    await pass_time(seconds)
    for process in processes:
        loop.resume(process)


@pytest.mark.parametrize(("starved_s", "running_s"), [(3.0, 2.0), (1.2, 0.2)])
def test_a_starved_machine_keeps_its_leaders(starved_s: float, running_s: float) -> None:
    """All nodes stop for longer than their support lasts, again and again."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(RECORDS)
        await pass_time(3)
        before = terms(cluster, "n1")
        for _ in range(4):
            await starve(cluster, ("n1", "n2", "n3"), starved_s)
            await pass_time(running_s)
        await pass_time(2)
        await cluster.check_records(RECORDS, through="n2")
        assert terms(cluster, "n1") == before

    run_without_faults(scenario)


def test_a_starved_node_is_replaced_by_the_others() -> None:
    """They are not late, so they elect leaders as soon as their support has ended."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(RECORDS)
        await pass_time(3)
        await starve(cluster, ("n1",), 2)
        led = [group for name in ("n2", "n3") for group in cluster.node(name).groups.led_groups]
        assert sorted(led) == sorted(cluster.node("n2").groups.group_ids)
        await cluster.check_records(RECORDS, through="n1")

    run_without_faults(scenario)
