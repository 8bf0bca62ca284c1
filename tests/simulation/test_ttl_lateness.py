"""A TTL ends late by at most the time without a leader and a second for each election, and never early."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import permutations
from math import inf

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.machines import LOG, Machine
from simulation.world.scripted import GROUP, KEYS
from support.virtual_time import pass_time

from ringhold.api.errors import KeyNotFound
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetRequest, SetRequest
from ringhold.node.cluster.replication.chores import ROUND_INTERVAL_S
from ringhold.node.cluster.replication.log_clocks import CLOCKS_KEY
from ringhold.node.state.raft.support import DRIFT_MAX
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import row_key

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


@pytest.mark.ci_variants("restart_leader")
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


async def set_with_ttl(cluster: FaultFreeCluster, ttl_s: float) -> None:
    request = SetRequest(key=KEYS[0], ttl_ms=round(ttl_s * 1000))
    await cluster.run_on("n1", lambda node: node.gateway.mutate(request, cluster.machine("n1").clock.now() + 5))


def test_a_record_of_an_idle_group_expires_within_the_documented_time() -> None:
    """The TTLs end at different points between two ticks, and one beyond the look-ahead of the expiry index."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        leader = leader_of(cluster)
        for ttl_s in (0.31, 0.35, 0.39, 0.43, 6.0):
            await set_with_ttl(cluster, ttl_s)
            await leader.clock.sleep(ttl_s - 0.1)
            assert leader.engine.get(row_key(GROUP, KEYS[0]))
            await leader.clock.sleep(0.1 + 0.3)
            assert not leader.engine.get(row_key(GROUP, KEYS[0]))

    run_without_faults(scenario)


def test_a_successor_that_was_away_gets_the_time_from_its_voter() -> None:
    """It has all entries, so it can win. Its stored readings are damaged as well."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        await set_with_ttl(cluster, 3600)
        await pass_time(1)
        leader = leader_of(cluster)
        away, voter = (each for each in cluster.machines if each is not leader)
        away.node.replication.log_clocks._store_at = inf
        away.engine.write(WriteBatch({CLOCKS_KEY: b"damaged"}))
        await away.stop()
        await pass_time(6)
        served_ms = leader.node.groups.log_time_ms(GROUP)
        voter.node.replication.replica_set.replicas[GROUP]._campaign = lambda _now: None
        leader.crash(1.0, silently=False)
        away.boot()
        await cluster.wait_until(lambda: leader_of(cluster) is away)
        assert served_ms - 1000 < away.node.groups.state_machine(GROUP).state.log_time_ms <= served_ms
        assert away.node.scrubber.damage_found == 1
        leader.boot()

    run_without_faults(scenario)


async def is_found(cluster: FaultFreeCluster) -> bool:
    request, clock = GetRequest(key=KEYS[0]), cluster.machine("n1").clock
    try:
        await cluster.run_on("n1", lambda node: node.gateway.get(request, clock.now() + 10))
    except KeyNotFound:
        return False
    return True


def test_only_a_step_of_the_leaders_clock_ends_a_ttl_and_the_record_stays_gone() -> None:
    """A clock steps when its machine resumes from a suspension. Power fails right after the record is read as gone."""

    async def restart_all(cluster: FaultFreeCluster) -> None:
        await cut_power(cluster)
        await cluster.simulator.wait_until_healthy()

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        await set_with_ttl(cluster, 100)
        await pass_time(1)
        leader = leader_of(cluster)
        for machine in cluster.machines:
            if machine is not leader:
                machine.clock.suspend(200)
        await pass_time(1)
        await leader.stop()
        leader.clock.suspend(200)
        await cluster.wait_until(lambda: leader_of(cluster) is not None)
        leader.boot()
        await cluster.simulator.wait_until_healthy()
        await restart_all(cluster)
        assert await is_found(cluster)

        for machine in cluster.machines:
            machine.clock.suspend(200)
        async with asyncio.timeout(3):
            while await is_found(cluster):
                await pass_time(STEP_S)
        await restart_all(cluster)
        assert not await is_found(cluster)

    run_without_faults(scenario)


def test_a_replica_gets_and_stores_the_time_since_the_last_entry_of_its_snapshot() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        leader = leader_of(cluster)
        away = next(each for each in cluster.machines if each is not leader and each.name != "n1")
        known_index = away.node.replication.replica_set.replicas[GROUP].log.last_index
        await away.stop()
        for _ in range(2 * LOG.entries_max):
            await set_with_ttl(cluster, 3600)
        await pass_time(4)
        log = leader.node.replication.replica_set.replicas[GROUP].log
        last_index = log.last_index
        assert log.first_index > known_index
        away.boot()
        await cluster.simulator.wait_until_healthy()
        await pass_time(2)
        assert log.last_index == last_index

        served_ms = leader.node.groups.log_time_ms(GROUP)
        for machine in cluster.machines:
            machine.crash(1.0, silently=False)
        away.boot()
        await pass_time(2)
        assert served_ms - 1000 < away.node.groups.log_time_ms(GROUP) <= served_ms

    run_without_faults(scenario)
