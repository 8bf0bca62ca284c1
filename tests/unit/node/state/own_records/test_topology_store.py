"""A node's copy of the topology: durable before it takes effect, never older, and never of another cluster."""

import asyncio
from collections.abc import Callable

import pytest
from support.crash_loss import CrashLoss
from support.events import ignore
from support.gate import Gate
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_record, node_records, with_node, with_targets
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.state.own_records.topology_store import ForeignTopology, TopologyReplaced, TopologyStore
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.topology import load_topology
from ringhold.node.state.storage.engine import Engine, EngineFailed
from ringhold.node.state.storage.replica_records import hosted_groups
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import SYSTEM_GROUP, Topology, group_of_partition

FIRST = initial_topology("c", "id-1", 8, 1, node_records(3))
SECOND = with_node(FIRST, node_record("later"))
THIRD = with_node(SECOND, node_record("latest"))


def store_on(
    engine: Engine, node_id: str = "n0000", publish: Callable[[TopologyReplaced], None] = ignore
) -> TopologyStore:
    return TopologyStore(node_id=node_id, engine=engine, publish=publish)


@virtual_time
async def test_a_topology_takes_effect_when_it_is_durable() -> None:
    """It is not announced before, because a crash could still lose it."""
    gate = Gate()
    engine = MemoryEngine(before_sync=gate.wait)
    adopted: list[int] = []
    store = store_on(engine, publish=lambda event: adopted.append(event.topology.epoch))
    gate.close()
    adopting = asyncio.ensure_future(store.adopt(FIRST))
    await run_ready_tasks()
    assert (store.current, store.cluster_id, adopted) == (None, "", [])
    gate.open()
    await adopting
    assert (store.topology, store.cluster_id, adopted) == (FIRST, "id-1", [1])
    assert store_on(engine.crash(CrashLoss(1))).current == FIRST


@virtual_time
async def test_an_older_topology_is_ignored() -> None:
    """Increasing epochs are announced, each once."""
    adopted: list[int] = []
    store = store_on(MemoryEngine(), publish=lambda event: adopted.append(event.topology.epoch))
    for topology in (FIRST, THIRD, SECOND, THIRD, FIRST):
        await store.adopt(topology)
    assert (store.topology, adopted) == (THIRD, [1, 3])


@pytest.mark.parametrize("order", [(THIRD, SECOND), (SECOND, THIRD)])
@virtual_time
async def test_concurrent_adoptions_store_the_newest_topology(order: tuple[Topology, ...]) -> None:
    """An older epoch never overwrites a newer one that is being synced."""
    gate = Gate()
    engine = MemoryEngine(before_sync=gate.wait)
    store = store_on(engine)
    await store.adopt(FIRST)
    gate.close()
    adopting = [asyncio.ensure_future(store.adopt(topology)) for topology in order]
    await run_ready_tasks()
    gate.open()
    await asyncio.gather(*adopting)
    assert store.topology == THIRD
    assert store_on(engine.crash(CrashLoss(0))).topology == THIRD


@virtual_time
async def test_a_topology_of_another_cluster_is_rejected() -> None:
    """A node never changes its cluster (P10)."""
    store = store_on(MemoryEngine())
    await store.adopt(FIRST)
    with pytest.raises(ForeignTopology, match="id-2"):
        await store.adopt(with_node(initial_topology("c", "id-2", 8, 1, node_records(3)), node_record("later")))
    assert store.topology == FIRST


def state_rows(engine: MemoryEngine) -> dict[int, GroupState]:
    return {group: load_state(engine, group) for group in hosted_groups(engine)}


def expected_voters(node_id: str, topology: Topology) -> dict[int, tuple[str, ...]]:
    """The voters of each group of which epoch 1 assigns a replica to the node."""
    groups = {group_of_partition(partition): targets for partition, targets in enumerate(topology.targets)}
    groups[SYSTEM_GROUP] = topology.system_voters
    return {group: voters for group, voters in groups.items() if node_id in voters}


@pytest.mark.parametrize("replication_factor", [1, 2, 3, 5])
@virtual_time
async def test_founding_nodes_create_their_initial_replicas(replication_factor: int) -> None:
    """One per group that is assigned to the node. The voters are the targets, in order."""
    first = initial_topology("c", "id-1", 8, replication_factor, node_records(4))
    for node in first.nodes:
        engine = MemoryEngine()
        store = store_on(engine, node.id)
        await store.adopt(first)
        states, expected = state_rows(engine), expected_voters(node.id, first)
        assert store.groups_created_here == states.keys() == expected.keys()
        for group, state in states.items():
            members = [(member.node_id, member.replica_id) for member in state.configuration.voters]
            assert members == [(voter, 0) for voter in expected[group]]
            assert (state.applied_index, state.configuration_index, len(state.configuration.learners)) == (0, 0, 0)
        assert load_topology(engine) == (first if node.id in first.system_voters else None)


class IdentityFile:
    """Stores clusters, and whether they are formed. Writes wait while `gate` is closed."""

    def __init__(self) -> None:
        self.gate = Gate()
        self.saved: list[tuple[str, bool]] = []

    async def save_cluster(self, cluster_id: str, formed: bool) -> None:
        await self.gate.wait()
        self.saved.append((cluster_id, formed))


@virtual_time
async def test_an_adoption_takes_effect_after_the_cluster_id_is_saved() -> None:
    """The engine is synced first, so that a crash in between does not look like a lost engine."""
    identity, engine_gate = IdentityFile(), Gate()
    engine = MemoryEngine(before_sync=engine_gate.wait)
    store = TopologyStore(node_id="n0000", engine=engine, publish=ignore, save_cluster=identity.save_cluster)
    identity.gate.close()
    engine_gate.close()
    adopting = asyncio.ensure_future(store.adopt(FIRST))
    await run_ready_tasks()
    assert (engine_gate.waiting, identity.gate.waiting) == (1, 0)
    engine_gate.open()
    await run_ready_tasks()
    assert (identity.gate.waiting, store.current) == (1, None)
    identity.gate.open()
    await adopting
    assert (identity.saved, store.topology) == ([("id-1", False)], FIRST)
    await store.adopt(SECOND)
    assert identity.saved == [("id-1", False)]
    await store.mark_formed()
    assert identity.saved == [("id-1", False), ("id-1", True)]


@virtual_time
async def test_topology_and_initial_replicas_are_one_batch() -> None:
    """After a crash the engine has all of them, or none."""
    engine = MemoryEngine()
    await store_on(engine).adopt(FIRST)
    assert engine.stats().batches_written == 1
    gate = Gate()
    gate.close()
    unsynced = MemoryEngine(before_sync=gate.wait)
    adopting = asyncio.ensure_future(store_on(unsynced).adopt(FIRST))
    await run_ready_tasks()
    empty = unsynced.crash(CrashLoss(1))
    assert hosted_groups(empty) == []
    assert store_on(empty).first_topology is None
    adopting.cancel()


@virtual_time
async def test_initial_replicas_are_created_only_once() -> None:
    """Neither a restart nor a later epoch creates or changes any."""
    engine = MemoryEngine()
    await store_on(engine).adopt(FIRST)
    before = state_rows(engine)
    again = store_on(engine)
    assert (again.first_topology, again.groups_created_here) == (FIRST, frozenset())
    all_here = with_targets(SECOND, tuple(("n0000",) for _ in SECOND.targets))
    await again.join(FIRST, all_here)
    assert again.topology == all_here
    assert (again.first_topology, again.groups_created_here, state_rows(engine)) == (FIRST, frozenset(), before)


@virtual_time
async def test_a_founding_node_that_starts_late_uses_epoch_1() -> None:
    """The targets of the newest topology do not matter for its initial replicas."""
    elsewhere = with_targets(SECOND, tuple(("later",) for _ in SECOND.targets))
    engine = MemoryEngine()
    store = store_on(engine)
    await store.join(FIRST, elsewhere)
    assert (store.topology, store.first_topology) == (elsewhere, FIRST)
    assert set(state_rows(engine)) == store.groups_created_here == expected_voters("n0000", FIRST).keys()
    again = store_on(engine.crash(CrashLoss(1)))
    assert (again.current, again.first_topology) == (elsewhere, FIRST)


@virtual_time
async def test_nodes_that_join_later_create_no_replicas() -> None:
    """Leaders add their replicas. Such a node stores epoch 1, too, for founding nodes that start late."""
    engine = MemoryEngine()
    store = store_on(engine, "later")
    await store.join(FIRST, with_targets(SECOND, tuple(("later",) for _ in SECOND.targets)))
    assert (store.first_topology, store.groups_created_here, hosted_groups(engine)) == (FIRST, frozenset(), [])
    assert store_on(engine.crash(CrashLoss(1)), "later").first_topology == FIRST


@virtual_time
async def test_the_first_adopted_topology_must_be_epoch_1() -> None:
    """Otherwise the initial replicas would differ between nodes."""
    engine = MemoryEngine()
    store = store_on(engine)
    with pytest.raises(AssertionError, match="epoch 2"):
        await store.adopt(SECOND)
    assert (store.current, hosted_groups(engine)) == (None, [])


@virtual_time
async def test_a_topology_does_not_take_effect_if_the_sync_fails() -> None:
    """The error is raised, and stops the node."""
    engine = MemoryEngine()
    store = store_on(engine)
    engine.fail_next_sync = EngineFailed("EIO")
    with pytest.raises(EngineFailed):
        await store.adopt(FIRST)
    assert store.current is None


@virtual_time
async def test_a_formed_cluster_is_recorded() -> None:
    """A restarted node does not ask the other founding nodes again."""
    engine = MemoryEngine()
    store = store_on(engine)
    await store.adopt(FIRST)
    before = store.is_formed
    await store.mark_formed()
    assert (before, store.is_formed) == (False, True)
    assert store_on(engine.crash(CrashLoss(1))).is_formed
