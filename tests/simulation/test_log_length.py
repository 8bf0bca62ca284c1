"""The check at the end of each run that no log has outgrown its bounds."""

from contextlib import AbstractContextManager

import pytest
from simulation.checkers.checker import LOG_LENGTH_MAX, long_logs
from simulation.world import seams
from simulation.world.patches import patched
from simulation.world.scripted import GROUP, KEYS, ScriptedCluster
from simulation.world.simulator import COMPACTION_S, Simulator, run_scenario
from support.virtual_time import pass_time

pytestmark = pytest.mark.long


def without_compaction() -> AbstractContextManager[object]:
    return patched(seams.LOG_COMPACT, lambda _: lambda log, index: None)


async def end_with_long_logs(simulator: Simulator) -> None:
    """Ends as a run does in which a replica has caught up after the last write: only a tick can compact the logs."""
    cluster = ScriptedCluster(simulator)
    await cluster.heal()
    client = cluster.client(cluster.machines[0])
    with without_compaction():
        for _ in range(LOG_LENGTH_MAX + 1):
            await client.set(KEYS[0])
        await simulator._wait_until_applied()
    assert long_logs(simulator._replicas())


def test_a_log_that_the_next_tick_compacts_is_no_violation() -> None:
    assert run_scenario(end_with_long_logs, 0).violations == []


def test_a_log_that_is_never_compacted_is_a_violation() -> None:
    with without_compaction():
        violations = run_scenario(end_with_long_logs, 0).violations
    assert len(violations) == 3
    assert all(f"entries of the log of group {GROUP} are left" in each for each in violations)


async def end_with_logs_for_a_lost_member(simulator: Simulator) -> None:
    """The member seems to gain whenever the first leader compacts its log. The next leader never hears from it."""
    cluster = ScriptedCluster(simulator)
    await cluster.heal()
    leader, follower, lost = cluster.leader_first()
    lost.crash(0.0, silently=False)
    simulator.machines.remove(lost)
    client = cluster.client(follower)
    for _ in range(3 * LOG_LENGTH_MAX):
        await client.set(KEYS[0])
        await pass_time(0.01)
    leader.crash(0.0, silently=False)
    leader.boot()
    await client.set(KEYS[0])
    await pass_time(3 * COMPACTION_S)
    assert simulator._long_logs()


@pytest.mark.exhaustive
def test_a_log_that_is_kept_until_a_lost_member_stops_gaining_is_no_violation() -> None:
    assert run_scenario(end_with_logs_for_a_lost_member, 0).violations == []
