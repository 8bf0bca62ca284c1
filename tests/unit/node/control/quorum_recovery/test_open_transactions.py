"""A recovery says what it does to transactions and unique indexes, and the new cluster settles the open ones."""

import asyncio

import pytest
from support.gate import Gate
from support.ring_nodes import node_record
from support.small_cluster import PARTITIONS, REQUEST_LOST, SmallCluster, founded_engine, small_cluster
from support.transacting import abandon, declare, lose, settled, states, transact, transfer, value
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.control.quorum_recovery.application import stage_plan
from ringhold.node.control.quorum_recovery.documents import decode_document, encode_document
from ringhold.node.control.quorum_recovery.inspection import groups_with_replicas, inspect_replica
from ringhold.node.control.quorum_recovery.planning import plan_recovery
from ringhold.node.control.quorum_recovery.plans import RecoveryPlan
from ringhold.node.control.quorum_recovery.reports import NodeReport, ReplicaHealth
from ringhold.node.control.quorum_recovery.verdicts import explain_transactions, summarize
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, group_of, state_key
from ringhold.ring.placement import initial_topology

pytestmark = pytest.mark.long

DAY_MS = 86_400_000


async def stopped_in_a_transfer(step: str, counter: str, *, is_unique: bool = False) -> SmallCluster:
    """A cluster that is a day old. The home of the transfer is on node "b", and its part on "c"."""
    topology = initial_topology("c", "c1", PARTITIONS, 1, [node_record(node) for node in "abc"])
    engines = {node: founded_engine(topology, node, Gate()) for node in "abc"}
    for engine in engines.values():
        batch = WriteBatch()
        for group in groups_with_replicas(engine):
            state = load_state(engine, group)
            state.log_time_ms = DAY_MS
            batch.put(state_key(group), add_checksum(state.SerializeToString()))
        engine.write(batch)
    async with small_cluster(stopped=(topology, engines)) as cluster:
        keys = cluster.key_at("b"), cluster.key_at("c")
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=b"10") for key in keys))
        if is_unique:
            await declare(cluster)
        lose(cluster, step, REQUEST_LOST)
        await abandon(cluster, asyncio.create_task(transact(cluster, **transfer(*keys))), counter)
    return cluster


def plan_for(cluster: SmallCluster, survivors: str, *, restart_empty: bool) -> RecoveryPlan:
    """The reports pass through their files."""
    reports = []
    for node in survivors:
        engine = cluster.nodes[node].engine
        replicas = tuple(inspect_replica(engine, group) for group in groups_with_replicas(engine))
        report = NodeReport(node, node, "c1", "memory", 1, cluster.topology, replicas, has_modes=True)
        reports.append(decode_document(NodeReport, encode_document(report)))
    return plan_recovery(reports, "c2", restart_empty=restart_empty)


@pytest.mark.parametrize(
    ("step", "counter", "survivors", "counts", "expected"),
    [
        ("decide", "prepared_parts", "ac", (1, 0), [None, b"10"]),
        ("finish", "decisions", "ac", (1, 0), [None, b"10"]),
        ("finish", "decisions", "ab", (0, 1), [b"9", None]),
        ("finish", "decisions", "bc", (0, 0), [b"9", b"11"]),
    ],
    ids=["the home is lost", "with its decision", "the part is lost", "the gateway is lost"],
)
@virtual_time
async def test_the_new_cluster_settles_what_was_open(step, counter, survivors, counts, expected) -> None:
    """An emptied partition begins at the log time 0, a day before the anchors that the others have stored."""
    old = await stopped_in_a_transfer(step, counter)
    keys, plan = (old.key_at("b"), old.key_at("c")), plan_for(old, survivors, restart_empty=True)
    (warning,) = explain_transactions(plan)
    assert f": {counts[0]} (aborted unless" in warning
    assert f": {counts[1]} (lost unless" in warning
    engines = {node: old.nodes[node].engine for node in survivors}
    for node, engine in engines.items():
        engine.write(stage_plan(engine, node, plan))
    async with small_cluster(*survivors, stopped=(plan.topology, engines)) as cluster:
        await settled(cluster)
        assert {state.log_time_ms >= DAY_MS for state in states(cluster)} == {True, False}
        assert [await value(cluster, key, survivors[0]) for key in keys] == expected
        for order in (keys, keys[::-1]):
            await transact(cluster, survivors[0], then=[{"set": {"key": key, "value": b"new"}} for key in order])
        await settled(cluster)


@virtual_time
async def test_the_plan_names_unique_indexes_and_locks_that_stay() -> None:
    plan = plan_for(await stopped_in_a_transfer("decide", "prepared_parts", is_unique=True), "ac", restart_empty=False)
    text = " ".join(summarize(plan))
    assert "without a copy: 1. Their keys stay locked until it restarts empty" in text
    assert "accept duplicates: by_e. Run `ringhold index rebuild NAME` for each" in text


@virtual_time
async def test_a_replica_that_lacks_a_part_is_damaged() -> None:
    """Its node could not open it, so no group may continue from it."""
    engine, batch = (await stopped_in_a_transfer("decide", "prepared_parts")).nodes["c"].engine, WriteBatch()
    ((key, _),) = engine.scan(*Kind.PREPARED.bounds, limit=2)
    batch.delete(key)
    engine.write(batch)
    assert inspect_replica(engine, group_of(key)).health is ReplicaHealth.DAMAGED
