"""A TTL ends late by at most the time without a leader and a second for each election, and never early."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import permutations

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.machines import Machine
from simulation.world.scripted import GROUP, KEYS
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.kv_pb2 import SetRequest
from ringhold.node.raft.support import DRIFT_MAX
from ringhold.node.replication.expiry import ROUND_INTERVAL_S
from ringhold.node.storage.keyspace import row_key

pytestmark = pytest.mark.long

TTL_S = 10
STEP_S = 0.02


def leader_of(cluster: FaultFreeCluster) -> Machine | None:
    return next((each for each in cluster.machines if each.node and each.node.groups.has_read_lease(GROUP)), None)


async def flap_link(cluster: FaultFreeCluster) -> None:
    """The leader is cut off for long enough to be replaced."""
    network, leader = cluster.simulator.network, leader_of(cluster)
    for source, target in permutations(cluster.machines, 2):
        if leader in (source, target):
            network.block(source.name, target.name)
    await pass_time(1.5)
    network.heal_all()


async def restart_leader(cluster: FaultFreeCluster) -> None:
    leader = leader_of(cluster)
    await leader.stop()
    leader.boot()


async def cut_power(cluster: FaultFreeCluster) -> None:
    for machine in cluster.machines:
        machine.crash(1.0, silently=False)
        machine.boot()


@pytest.mark.parametrize("fault", [flap_link, restart_leader, cut_power])
def test_a_ttl_ends_although_leaders_change(fault: Callable[[FaultFreeCluster], Awaitable[None]]) -> None:
    """Nothing else is written, and each leader serves for less than three seconds."""

    async def repeat_fault(cluster: FaultFreeCluster) -> None:
        while True:
            await pass_time(2.7)
            await cluster.wait_until(lambda: leader_of(cluster) is not None)
            await fault(cluster)

    async def scenario(cluster: FaultFreeCluster) -> None:
        now, request = asyncio.get_running_loop().time, SetRequest(key=KEYS[0], ttl_ms=TTL_S * 1000)
        await cluster.simulator.wait_until_healthy()
        began_at, terms, served_s = now(), set(), 0.0
        await cluster.run_on("n1", lambda node: node.gateway.mutate(request, cluster.machine("n1").clock.now() + 5))
        faults = asyncio.ensure_future(repeat_fault(cluster))
        while (leader := leader_of(cluster)) is None or leader.engine.get(row_key(GROUP, KEYS[0])):
            if leader is not None:
                terms.add(leader.node.groups.term(GROUP))
                served_s += STEP_S
            assert served_s * (1 - DRIFT_MAX) <= TTL_S + ROUND_INTERVAL_S + len(terms) - 1
            assert now() - began_at < 60
            await pass_time(STEP_S)
        faults.cancel()
        assert len(terms) > 2
        assert (now() - began_at) * (1 + DRIFT_MAX) >= TTL_S

    run_without_faults(scenario)
