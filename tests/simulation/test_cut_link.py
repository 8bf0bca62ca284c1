"""One link between two nodes is down. All other nodes reach both, so every request has a way."""

from itertools import permutations

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation

pytestmark = pytest.mark.long

RECORDS = 20
REQUEST_S_MAX = 0.9
"""What a client's attempt of one second leaves to the node."""


async def serve_everything(cluster: FaultFreeCluster, through: str) -> None:
    """Read, write and query all keys through one node, with a short deadline for each request."""
    clock = cluster.machine(through).clock
    for number in range(RECORDS):
        key = b"key:%d" % number
        change = kv_pb2.SetRequest(key=key, value=through.encode(), indexes=[kv_pb2.IndexEntry(name="i", value=b"v")])
        await cluster.run_on(through, lambda node, r=change: node.gateway.mutate(r, clock.now() + REQUEST_S_MAX))  # type: ignore[misc]
        read = kv_pb2.GetRequest(key=key)
        found = await cluster.run_on(through, lambda node, r=read: node.gateway.get(r, clock.now() + REQUEST_S_MAX))  # type: ignore[misc]
        assert isinstance(found, kv_pb2.GetResponse)
        assert found.value == through.encode()
    query = kv_pb2.GetByIndexRequest(index="i", equals=b"v")
    page = await cluster.run_on(through, lambda node: node.gateway.get_by_index(query, clock.now() + REQUEST_S_MAX))
    assert isinstance(page, kv_pb2.GetByIndexResponse)
    assert len(page.matches) == RECORDS


@pytest.mark.ci_variants("False")
@pytest.mark.parametrize("is_one_way", [False, True])
def test_every_node_serves_every_key_while_one_link_is_down(is_one_way: bool) -> None:
    """The requests go through a third node. Afterwards they go directly again."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(RECORDS)
        network = cluster.simulator.network
        for one, other in [("n1", "n2")] if is_one_way else permutations(("n1", "n2")):
            network.block(one, other)
        await pass_time(5)
        for name in ("n1", "n2", "n3"):
            await serve_everything(cluster, name)
            await cluster.change_topology(ClusterOperation(cordon="n3"), through=name)
        network.heal_all()
        await pass_time(15)
        for name in ("n1", "n2", "n3"):
            await serve_everything(cluster, name)

    run_without_faults(scenario)
