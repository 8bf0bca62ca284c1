"""A node that waits for its syncs meets a disk that suddenly hangs or is slow. No request fails (P6)."""

import asyncio
from collections.abc import Sequence

import pytest
from simulation.world.machines import SYNC_WAIT_S_MAX, Machine
from simulation.world.scripted import GROUP, KEYS, ScriptedCluster, run_script
from support.virtual_time import pass_time

pytestmark = pytest.mark.long

FAST_S = (0.0001, 0.0003)
SLOW_S = (0.02, 0.05)


async def write_for(cluster: ScriptedCluster, through: Machine, seconds: float) -> None:
    client, now = cluster.client(through), asyncio.get_running_loop().time
    end = now() + seconds
    while now() < end:
        await client.set(KEYS[0])
        await client.get(KEYS[0])
        await pass_time(0.1)


async def with_fast_disks(cluster: ScriptedCluster) -> list[Machine]:
    """The machines, beginning with the leader, once all of them wait for their syncs."""
    for machine in cluster.machines:
        machine.sync_s = FAST_S
    await write_for(cluster, cluster.machines[0], 2)
    return cluster.leader_first()


async def longest_block_s(machine: Machine, seconds: float) -> float:
    """The longest time for which the event loop of a node runs no callback that is ready."""
    loop, longest_s = asyncio.get_running_loop(), 0.0
    end = loop.time() + seconds
    while (began := loop.time()) < end:
        await machine.process.run(asyncio.ensure_future, pass_time(0.01))
        longest_s = max(longest_s, loop.time() - began - 0.01)
    return longest_s


def terms(machine: Machine) -> list[int]:
    return [machine.node.groups.term(group) for group in machine.node.groups.group_ids]


@pytest.mark.ci_variants("leader")
@pytest.mark.parametrize("position", [0, 1], ids=["leader", "follower"])
def test_a_disk_hangs_for_longer_than_any_deadline(position: int) -> None:
    """Its node stays responsive, and hands its leaderships over instead of being voted out."""

    async def script(cluster: ScriptedCluster) -> None:
        machines = await with_fast_disks(cluster)
        hanging = machines[position]
        hanging.stuck_sync_s = 12
        blocked_s, _ = await asyncio.gather(longest_block_s(hanging, 3), write_for(cluster, machines[2], 3))
        assert blocked_s < 2 * SYNC_WAIT_S_MAX
        assert hanging.node.replication.write_loop.sync_running_s > 2
        assert not hanging.node.groups.is_leader(GROUP)

    assert not run_script(script).violations


@pytest.mark.ci_variants("slow leader", "all slow")
@pytest.mark.parametrize(
    ("positions", "stuck_s"),
    [([0], 0), ([1], 0), ([0, 1, 2], 0), ([0, 1, 2], 0.8)],
    ids=["slow leader", "slow follower", "all slow", "all hang for a moment"],
)
def test_slow_disks_move_no_leadership(positions: Sequence[int], stuck_s: float) -> None:
    """P13. All that was acknowledged meanwhile survives a power loss of all machines (P1)."""

    async def script(cluster: ScriptedCluster) -> None:
        machines = await with_fast_disks(cluster)
        before = terms(machines[0])
        for position in positions:
            machines[position].sync_s, machines[position].stuck_sync_s = SLOW_S, stuck_s
        await write_for(cluster, machines[2], 2)
        assert terms(machines[0]) == before
        await cluster.client(machines[0]).set(KEYS[1])
        for machine in machines:
            machine.crash(1.0, silently=False)
        await cluster.heal()
        for key in KEYS[:2]:
            await cluster.client(machines[1]).get(key)

    assert not run_script(script).violations
