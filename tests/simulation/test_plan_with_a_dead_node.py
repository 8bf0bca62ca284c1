"""The plan of a change knows which nodes are down."""

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation

pytestmark = pytest.mark.long


def test_a_dead_node_leads_nothing_and_is_warned_of() -> None:
    """The same plan has no such warning while the node runs."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.wait_until_settled()
        healthy = await cluster.change_topology(ClusterOperation(decommission="n2"), dry_run=True)
        cluster.machine("n4").crash(1.0, silently=False)
        await pass_time(3)
        plan = await cluster.change_topology(ClusterOperation(decommission="n2"), dry_run=True)
        assert next(each for each in plan.warnings if each not in healthy.warnings).startswith("The node n4 is down")
        leaders = [{load.name: load.leaders_after for load in each.loads}["n4"] for each in (healthy, plan)]
        assert leaders[0] > leaders[1] == 0

    run_without_faults(scenario)
