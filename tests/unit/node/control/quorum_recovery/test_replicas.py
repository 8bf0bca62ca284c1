"""After a recovery, surviving replicas with different logs agree, and keep all entries that were committed."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_record
from support.rows import set_of
from support.single_node_groups import propose, rows_of
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.node.control.quorum_recovery.application import stage_plan
from ringhold.node.control.quorum_recovery.inspection import inspect_replica
from ringhold.node.control.quorum_recovery.planning import plan_recovery
from ringhold.node.control.quorum_recovery.plans import GroupPlan, GroupVerdict, RecoveryPlan
from ringhold.node.control.quorum_recovery.reports import ModeReport, NodeReport
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3", "n4", "n5")
GROUP = 1
CLUSTER = "old-id"
ROW_KINDS = (keyspace.Kind.ROW, keyspace.Kind.INDEX, keyspace.Kind.DEDUPE, keyspace.Kind.STATE)


def known_topology() -> Topology:
    return initial_topology("c", CLUSTER, 1, 5, [node_record(node_id) for node_id in NODES])


def plan_for(nodes: GroupsCluster, survivors: list[str]) -> RecoveryPlan:
    reports = [
        NodeReport(
            n,
            n,
            CLUSTER,
            "memory",
            1,
            known_topology(),
            (inspect_replica(nodes.engine_of_crashed(n), GROUP),),
            has_modes=True,
        )
        for n in survivors
    ]
    return plan_recovery(reports, "new-id", restart_empty=False)


def recover(nodes: GroupsCluster, survivors: list[str]) -> GroupPlan:
    """Make a plan and apply it to the engines of the surviving nodes."""
    plan = plan_for(nodes, survivors)
    mode = ModeReport(stored.GroupMode.KIND_NORMAL, step=7)
    plan = replace(plan, topology=replace(plan.topology, feature_level=4), mode=mode)
    for node_id in survivors:
        engine = nodes.engine_of_crashed(node_id)
        engine.write(stage_plan(engine, node_id, plan))
    return plan.groups[GROUP]


def content(engine: MemoryEngine) -> dict[bytes, bytes]:
    """The rows that must be equal on all replicas of a group."""
    ranges = [keyspace.kind_range(kind, GROUP) for kind in ROW_KINDS]
    return {key: value for start, end in ranges for key, value in engine.scan(start, end, limit=100_000)}


class Writer:
    """Proposes writes of different keys to the current leader, and records which were acknowledged."""

    def __init__(self, nodes: GroupsCluster) -> None:
        self.proposals: dict[bytes, asyncio.Future[object]] = {}
        self._nodes = nodes

    def write(self) -> None:
        leader = self._nodes.leader_of(GROUP)
        if leader is None:
            return
        key = b"key:%d" % len(self.proposals)
        proposal = propose(self._nodes[leader].replication, GROUP, set_of(key, key, [("key", key)]), request_id=key)
        self.proposals[key] = asyncio.ensure_future(proposal)

    @property
    def acknowledged(self) -> set[bytes]:
        done = (key for key, each in self.proposals.items() if each.done() and not each.cancelled())
        return {key for key in done if self.proposals[key].exception() is None}


async def write_while_links_fail(nodes: GroupsCluster, writer: Writer, rng: Random) -> None:
    """Write while links fail at random, so that the logs differ when all nodes crash."""
    for _ in range(rng.randint(5, 30)):
        writer.write()
        source, target = rng.sample(NODES, 2)
        rng.choice((nodes.network.hold, nodes.network.release))(source, target)
        await run_ready_tasks(rng.randint(0, 4))
        await pass_time(rng.choice((0.0, 0.001, 0.004)))


@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 40), marks=pytest.mark.exhaustive)])
@virtual_time
async def test_survivors_agree_and_keep_committed_entries(seeds: range) -> None:
    """All acknowledged writes survive if a majority does, otherwise all that a surviving node has applied."""
    for seed in seeds:
        await recover_random_survivors(Random(seed))


async def recover_random_survivors(rng: Random) -> None:
    survivors = sorted(rng.sample(NODES, rng.randint(1, 4)))
    has_majority = len(survivors) >= 3
    async with groups_cluster(GROUP, node_ids=NODES, is_checked=has_majority) as nodes:
        writer = Writer(nodes)
        await write_while_links_fail(nodes, writer, rng)
        acknowledged = writer.acknowledged
        for node_id in rng.sample(NODES, len(NODES)):
            nodes.crash(node_id)
        nodes.network.heal()
        applied = {key for n in survivors for key in rows_of(nodes.engine_of_crashed(n), GROUP)}
        group = recover(nodes, survivors)
        kept = acknowledged if group.verdict is GroupVerdict.INTACT else applied
        assert (group.verdict is GroupVerdict.INTACT) == has_majority
        for node_id in survivors:
            nodes.restart(node_id)
        await eventually(nodes.is_settled)
        await eventually(lambda: all_applied(nodes))
        for node_id in survivors:
            assert load_state(nodes[node_id].engine, GROUP).mode.step == 7
            assert kept <= rows_of(nodes[node_id].engine, GROUP).keys()
            assert content(nodes[node_id].engine) == content(nodes[survivors[0]].engine)
        await check_writes(nodes)


@virtual_time
async def test_two_of_three_survivors_wait_for_the_one_with_the_newest_log() -> None:
    """Only the third one has an acknowledged write, so the others must not elect a leader without it."""
    async with groups_cluster(GROUP, node_ids=NODES) as nodes:
        for node_id in ("n4", "n5"):
            nodes.network.cut(node_id, ["n1", "n2", "n3"])
        await propose(nodes["n1"].replication, GROUP, set_of(b"k", b"v", []), request_id=b"k")
        for node_id in NODES:
            nodes.crash(node_id)
        nodes.network.heal()
        group = recover(nodes, ["n3", "n4", "n5"])
        assert group.verdict is GroupVerdict.INTACT
        nodes.restart("n4")
        nodes.restart("n5")
        await pass_time(5.0)
        assert nodes.leader_of(GROUP) is None
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        await check_writes(nodes)
        assert all(b"k" in rows_of(nodes[n].engine, GROUP) for n in ("n3", "n4", "n5"))


def all_applied(nodes: GroupsCluster) -> bool:
    return len({load_state(node.engine, GROUP).applied_index for node in nodes.nodes.values()}) == 1


async def check_writes(nodes: GroupsCluster) -> None:
    leader = nodes.leader_of(GROUP)
    assert leader is not None
    await propose(nodes[leader].replication, GROUP, set_of(b"new", b"new", []), request_id=b"new")
    await eventually(lambda: all(b"new" in rows_of(node.engine, GROUP) for node in nodes.nodes.values()))


@virtual_time
async def test_configurations_in_unapplied_entries_contain_only_survivors() -> None:
    """Otherwise applying such an entry would add the lost nodes again."""
    async with groups_cluster(GROUP, node_ids=NODES) as nodes:
        for node_id in NODES:
            nodes.crash(node_id)
        append_configuration(nodes.engine_of_crashed("n2"), ["n1", "n2", "n3", "n4"])
        group = recover(nodes, ["n2", "n3"])
        assert group.best_node == "n2"
        for node_id in ("n2", "n3"):
            nodes.restart(node_id)
        await eventually(nodes.is_settled)
        await check_writes(nodes)
        for node_id in ("n2", "n3"):
            state = load_state(nodes[node_id].engine, GROUP)
            assert Configuration.decode(state.configuration) == group.configuration
            assert state.configuration_index == group.best_position[1]
            assert content(nodes[node_id].engine) == content(nodes["n2"].engine)


def append_configuration(engine: MemoryEngine, voters: list[str]) -> None:
    found = inspect_replica(engine, GROUP)
    members = [stored.Member(node_id=node_id) for node_id in voters]
    entry = stored.LogEntry(term=found.last_term, configuration=stored.Configuration(voters=members))
    batch = WriteBatch()
    batch.put(keyspace.log_key(GROUP, found.last_index + 1), add_checksum(entry.SerializeToString()))
    engine.write(batch)
