"""When a starting node reports that it is ready."""

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.network import Channel
from support.virtual_time import pass_time

pytestmark = pytest.mark.long


def test_a_node_is_not_ready_before_the_first_heartbeat() -> None:
    """Raft messages can name its leaders earlier. It would then reject requests with NO_PEERS."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        late, *others = cluster.machines
        network = cluster.simulator.network
        late.crash(0, silently=False)
        await pass_time(5)
        for other in others:
            network.block(other.name, late.name, Channel.HEARTBEATS)
        late.boot()
        late.node.groups.leader_hint = lambda group: (others[0].node_id, 1)
        await cluster.wait_until(lambda: late.node.replication.liveness.is_isolated)
        assert not late.is_ready
        network.heal_all()
        await cluster.wait_until(lambda: late.is_ready)
        assert not late.node.replication.liveness.is_isolated

    run_without_faults(scenario)
