"""A node that was removed while it was down learns of its removal when it starts."""

from dataclasses import replace

import pytest
from support.bootstrapping import BootstrapNetwork, BootstrappingNode
from support.events import ignore
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_record
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, RebuiltEngine
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.ring.changes import remove
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import NodeState


@virtual_time
async def test_a_removed_node_without_seeds_creates_no_second_cluster() -> None:
    """Its stored topology lists it as REMOVED."""
    street = BootstrapNetwork()
    founder = BootstrappingNode(street, "a", expect=1, seeds=())
    store = TopologyStore(node_id="id-a", engine=founder.engine, publish=ignore)
    await store.adopt(initial_topology("c", "c-1", 8, 3, [node_record(name) for name in ("id-a", "id-b", "id-c")]))
    await store.adopt(remove(store.topology, "id-a"))
    founder.start()
    await eventually(lambda: founder.bootstrap.is_removed)
    assert "has removed this node" in founder.bootstrap.waiting_for
    assert founder.store.topology.epoch == 2
    await street.stop(founder)


@pytest.mark.parametrize("is_rebuilt", [False, True], ids=["never adopted", "rebuilt engine"])
@virtual_time
async def test_a_removed_node_without_a_topology_is_informed_by_a_member(is_rebuilt: bool) -> None:
    """Its engine was lost, or it was removed before it had adopted a topology. It does not join again."""
    street = BootstrapNetwork()
    a, b, c = (BootstrappingNode(street, name) for name in "abc")
    for founder in (a, b, c):
        founder.start()
    await eventually(lambda: all(founder.is_formed for founder in (a, b, c)))
    cluster_id = a.store.cluster_id
    await a.crash()
    for founder in (b, c):
        await founder.store.adopt(remove(founder.store.topology, "id-a"))
    a.engine = MemoryEngine()
    if is_rebuilt:
        batch = WriteBatch()
        batch.put(REBUILT_ENGINE_KEY, RebuiltEngine(cluster_id, 2, "lost", None).encode())
        a.engine.write(batch)
        await a.engine.sync()
    a.start()
    await eventually(lambda: a.bootstrap.is_removed)
    assert a.store.current is None
    await street.stop(a, b, c)


@virtual_time
async def test_a_node_ignores_its_removal_from_another_cluster() -> None:
    """A node with a rebuilt engine returns only to its own cluster."""
    street = BootstrapNetwork()
    b, c = (BootstrappingNode(street, name, expect=2, seeds=("b:2", "c:2")) for name in "bc")
    for founder in (b, c):
        founder.start()
    await eventually(lambda: b.is_formed and c.is_formed)
    gone = replace(node_record("id-a", state=NodeState.REMOVED), name="a")
    topology = b.store.topology
    nodes = tuple(sorted((*topology.nodes, gone), key=lambda node: node.id))
    await b.store.adopt(replace(topology, epoch=2, nodes=nodes))
    a = BootstrappingNode(street, "a")
    batch = WriteBatch()
    batch.put(REBUILT_ENGINE_KEY, RebuiltEngine("its-own", 2, "lost", None).encode())
    a.engine.write(batch)
    a.start()
    await pass_time(60)
    assert not a.bootstrap.is_removed
    await street.stop(a, b, c)
