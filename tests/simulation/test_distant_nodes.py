"""Nodes that are far apart, and nodes with different settings for that."""

import asyncio
import random

import pytest
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.swarm import Draw
from simulation.world.link_faults import CALL_S_MAX, LINK_FAULTS, slowest_calls
from simulation.world.network import NetworkConditions
from simulation.world.scripted import KEYS, ScriptedCluster
from simulation.world.simulator import FAULTS_S, Simulator, run_scenario
from support.virtual_time import pass_time

from ringhold.node.config import ROUND_TRIP_MS_DEFAULT, ROUND_TRIP_MS_MAX

pytestmark = pytest.mark.long

FACTOR_MAX = ROUND_TRIP_MS_MAX / ROUND_TRIP_MS_DEFAULT


def terms_of(cluster: ScriptedCluster) -> dict[int, int]:
    groups = cluster.node("n1").groups
    return {group: groups.term(group) for group in groups.group_ids}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "round_trip_ms", [pytest.param(ROUND_TRIP_MS_DEFAULT, marks=pytest.mark.exhaustive), ROUND_TRIP_MS_MAX]
)
def test_a_cluster_serves_at_the_round_trip_of_its_setting(round_trip_ms: int) -> None:
    """It forms, keeps its leaders and their leases under load, and serves through a crash and the return."""

    async def scenario(simulator: Simulator) -> None:
        cluster, one_way_s = ScriptedCluster(simulator), round_trip_ms / 2000
        cluster.network.conditions = NetworkConditions(delay_s_min=0.9 * one_way_s, delay_s_max=one_way_s)
        for machine in cluster.machines:
            machine.timeout_factor = round_trip_ms / ROUND_TRIP_MS_DEFAULT
        await cluster.heal()
        terms = terms_of(cluster)
        calling = asyncio.ensure_future(slowest_calls(cluster, None, random.Random(0)))
        while not calling.done():
            assert sum(len(machine.node.groups.led_groups) for machine in cluster.machines) == len(terms)
            await pass_time(0.02)
        await calling
        assert terms_of(cluster) == terms
        leader, follower, _ = cluster.leader_first()
        leader.crash(0.0, silently=True)
        written = await cluster.client(follower).set(KEYS[0])
        assert written.returned - written.invoked < CALL_S_MAX * follower.timeout_factor
        await cluster.heal()
        await simulator._wait_until_applied()

    assert run_scenario(scenario, 0).violations == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [0, 1])
def test_all_guarantees_hold_with_different_settings(seed: int) -> None:
    """Each process has another setting, also after a restart. The nemesis is joined by faults of single carriers."""

    async def script(run: MixedRun) -> None:
        simulator, rng = run.simulator, random.Random(f"settings {seed}")

        async def change_settings() -> None:
            while simulator.network.now < FAULTS_S - 10:
                for machine in simulator.machines:
                    machine.timeout_factor = rng.choice([1.0, FACTOR_MAX])
                victim, *others = rng.sample([each.name for each in simulator.machines], len(simulator.machines))
                await rng.choice(LINK_FAULTS).inject(simulator.network, victim, others, rng.uniform(0.5, 4))

        await asyncio.gather(change_settings(), run.run())

    assert run_mixed(Draw.only(seed, "registers", "moves"), script).violations == []
