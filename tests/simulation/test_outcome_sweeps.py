"""A hot key does not fill its partition's table of outcomes, and an idle table empties."""

import asyncio
from itertools import pairwise
from statistics import median

import pytest
from simulation.world.healing_cluster import HealingCluster, run
from support.virtual_time import pass_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1.cluster_pb2 import CLUSTER_HEALTH_DEGRADED, CLUSTER_HEALTH_HEALTHY
from ringhold.api.proto.ringhold.v1.kv_pb2 import IncrementRequest
from ringhold.node.cluster.replication.chores import ChoreLoop
from ringhold.node.cluster.replication.replication import TICK_INTERVAL_S
from ringhold.node.state.statemachine import dedupe
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

KEY = b"visits"
RECORDS_MAX = 40
"""Each write stores an outcome and a note."""


@pytest.fixture(autouse=True)
def small_tables(monkeypatch) -> None:
    monkeypatch.setitem(RecordStateMachine.__init__.__kwdefaults__, "dedupe_records_max", RECORDS_MAX)
    monkeypatch.setattr(dedupe, "EVICTIONS_PER_SWEEP", 8)


async def increment(cluster: HealingCluster, numbers: range) -> list[int | str]:
    """The new count, or the reason of the error, of one increment with each number as its ID."""

    async def call(number: int) -> int | str:
        request = IncrementRequest(key=KEY, delta=1, request_id=b"%d" % number)
        try:
            return (await cluster.call_through(cluster.machine(cluster.survivor), request, 3)).number
        except RingholdError as error:
            return error.reason

    return await asyncio.gather(*map(call, numbers))


def hot_group(cluster: HealingCluster) -> int:
    return group_of_partition(partition_of(KEY, cluster.topology.partitions))


def stored_outcomes(cluster: HealingCluster) -> set[int]:
    running = (each.node for each in cluster.machines if each.is_up)
    return {node.groups.state_machine(hot_group(cluster)).state.dedupe_records for node in running}


async def health(cluster: HealingCluster) -> tuple[int, list[str]]:
    await pass_time(1)
    status = await cluster.status()
    return status.health, [each.reason for each in status.problems]


def warnings_logged(cluster: HealingCluster) -> int:
    return sum("outcomes_nearly_full" in line for line in cluster.simulator.trace.lines)


def noting_times(method, times: list[float], machine):
    def call(*arguments):
        times.append(machine.clock.now())
        method(*arguments)

    return call


def test_a_table_grows_with_a_hot_key_and_empties_under_another_leader() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await increment(cluster, range(5))
        await pass_time(1)
        counts = await increment(cluster, range(5, 60))
        assert sorted(counts) == list(range(6, 61))
        assert await health(cluster) == (CLUSTER_HEALTH_HEALTHY, [])
        assert warnings_logged(cluster) == 0

        cluster.kill(next(each.name for each in cluster.machines if each.node.groups.is_leader(hot_group(cluster))))
        await pass_time(3)
        assert await increment(cluster, range(5, 60)) == counts, "retries find their outcomes"
        assert stored_outcomes(cluster) == {120}

        for machine in cluster.machines:
            machine.clock.suspend(12 * 60)
        await pass_time(8)
        (left,) = stored_outcomes(cluster)
        assert left <= dedupe.EVICTIONS_PER_ENTRY, "the next empty entry evicts the rest"

    run(scenario, 3)


def test_an_idle_node_sweeps_at_every_tick_until_the_table_is_empty(monkeypatch) -> None:
    """Only then does it leave out ticks again."""
    monkeypatch.setattr(dedupe, "EVICTIONS_PER_SWEEP", 1)
    ticks, sweeps = [], []

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await increment(cluster, range(5))
        await pass_time(1)
        await increment(cluster, range(5, 150))
        (machine,) = cluster.machines
        for name, calls in (("tick", ticks), ("_propose", sweeps)):
            monkeypatch.setattr(ChoreLoop, name, noting_times(getattr(ChoreLoop, name), calls, machine))

        machine.clock.suspend(12 * 60)
        await pass_time(8)
        assert len(sweeps) > 10
        assert median(later - earlier for earlier, later in pairwise(sweeps)) < 1.5 * TICK_INTERVAL_S
        assert ticks[-1] - ticks[-2] > 2 * TICK_INTERVAL_S

    run(scenario, 1)


def test_a_table_that_fills_up_is_reported_and_degrades_the_cluster() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await increment(cluster, range(5))
        assert await health(cluster) == (CLUSTER_HEALTH_HEALTHY, [])

        await increment(cluster, range(5, 167))
        assert await health(cluster) == (CLUSTER_HEALTH_HEALTHY, ["OUTCOMES_NEARLY_FULL"])
        await increment(cluster, range(167, 168))
        assert await health(cluster) == (CLUSTER_HEALTH_DEGRADED, ["OUTCOMES_NEARLY_FULL"])
        await cluster.wait_until(lambda: warnings_logged(cluster) == 1)

    run(scenario, 3)
