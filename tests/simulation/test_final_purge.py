"""The mixed workload ends with a purge, whose right result depends on whether a node is lost."""

import pytest
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.swarm import Draw
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation

pytestmark = pytest.mark.long


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_lost_node_blocks_the_purge_until_it_is_removed(is_removed: bool) -> None:
    async def script(run: MixedRun) -> None:
        simulator = run.simulator
        await run.start()
        await simulator.membership.join()
        await simulator.wait_until_healthy()
        lost = simulator.machines.pop()
        lost.crash(0.0, silently=False)
        await pass_time(10)  # until gossip reports the node as dead
        if is_removed:
            assert await simulator.membership.change_topology(ClusterOperation(remove=lost.name))
        await simulator.wait_until_healthy()
        await run.finish()

    result = run_mixed(Draw.only(0, "registers", "purges", faults_s=0), script)
    assert not result.violations, result.describe()
    assert result.counts["purge completed"] == is_removed
    assert result.counts["purge refused for a lost node"] == (not is_removed)
