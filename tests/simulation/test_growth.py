"""A cluster grows from one node under load, and that node later gets an empty or an old disk (P1, P2, P10)."""

from dataclasses import replace

import pytest
from simulation.workloads.workload import WorkloadSettings
from simulation.world.fault_free import FaultFreeCluster
from simulation.world.machines import Backup, Machine
from simulation.world.simulator import Simulator, run_scenario

pytestmark = pytest.mark.long

MAY_FAIL = WorkloadSettings(0.3, 1.5, may_fail=True)
MUST_SUCCEED = WorkloadSettings(0.3, 10.0, may_fail=False)


async def grow(simulator: Simulator) -> Backup:
    """Returns the disk of the first node from when it was alone."""
    (first,) = simulator.machines
    await simulator.boot(may_crash=False)
    await simulator.run_workload(MUST_SUCCEED, 2)
    alone = first.backup()
    for _ in range(2):
        await simulator.membership.join()
    await simulator.run_workload(MUST_SUCCEED, 3)
    assert len(FaultFreeCluster(simulator).topology.nodes) == 1

    async def restart_with_seeds() -> None:
        await first.stop()
        first.environment = replace(first.environment, seeds=tuple(each.http_address for each in simulator.machines))
        first.bootstrap_expect = 0
        first.boot()
        await FaultFreeCluster(simulator).wait_until(lambda: all(each.is_ready for each in simulator.machines))
        await simulator.wait_until_healthy()

    await simulator.run_workload_during(MAY_FAIL, restart_with_seeds())
    simulator.update_endpoints()
    await simulator.run_workload(MUST_SUCCEED, 2)
    return alone


def start_with(simulator: Simulator, disk: Backup | None) -> Machine:
    """Give the first machine an old disk, or a new one, and start it with the same settings."""
    first = simulator.machines[0]
    first.crash(0.0, silently=False)
    simulator.wiring.checker.engine_lost(first.name, first.node_id)
    if disk is None:
        first = simulator.machines[0] = Machine(first.name, first.environment, first.rng, first.clock, "new", 0)
    else:
        first.restore(disk)
        first.on_identity_conflict = lambda _: first.crash(0.0, silently=False)
    return first


@pytest.mark.ci_variants("0-old-cut_off")
@pytest.mark.parametrize("peers", ["up", "down", "cut_off"])
@pytest.mark.parametrize("disk", ["empty", "old"])
@pytest.mark.parametrize("seed", range(2))
def test_the_first_node_never_serves_alone(disk: str, peers: str, seed: int) -> None:
    """Clients go on calling all nodes, and their history stays linearizable."""

    async def scenario(simulator: Simulator) -> None:
        alone = await grow(simulator)
        first, others = start_with(simulator, alone if disk == "old" else None), simulator.machines[1:]
        for other in others:
            if peers == "down":
                other.crash(0.0, silently=False)
            elif peers == "cut_off":
                simulator.network.block(first.name, other.name)
                simulator.network.block(other.name, first.name)
        first.boot()
        await simulator.run_workload(MAY_FAIL, 8)
        assert not first.is_ready or (disk, peers) == ("empty", "up")
        simulator.network.heal_all()
        for other in others if peers == "down" else ():
            other.boot()
        if disk == "old":
            await FaultFreeCluster(simulator).wait_until(lambda: not first.is_up)
            first = simulator.machines[0] = Machine(first.name, first.environment, first.rng, first.clock, "new", 0)
            first.boot()
        await FaultFreeCluster(simulator).wait_until(lambda: first.is_ready)
        await simulator.wait_until_healthy()
        await simulator.end_pending_operations()
        await simulator.read_all()

    result = run_scenario(scenario, seed, founders=1)
    assert not result.violations, result.describe()
