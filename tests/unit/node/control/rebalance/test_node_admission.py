"""The leader of the system group admits each new node once, and no member can stop its loop."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from support.events import ignore
from support.gossip import member
from support.memory_engine import MemoryEngine
from support.raft_network import NodeTransport, RaftNetwork
from support.ring_nodes import node_records, with_node
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import InDoubt, Overloaded, Unavailable
from ringhold.gossip.core.member import Member, MemberState
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.replication.events import GroupsEvent
from ringhold.node.cluster.replication.pending import AnchorOutOfRange, NotLeader
from ringhold.node.cluster.replication.replication import NodeProcess, Replication
from ringhold.node.control.rebalance.node_admission import NodeAdmission
from ringhold.node.control.rebalance.rebalancer import CollectedPlacements
from ringhold.node.control.rebalance.steps import Placement
from ringhold.node.control.rebalance.topology_changes import TopologyChanges, run_inline
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.statemachine.topology import TopologyStateMachine, TopologyWritten, encode_change
from ringhold.ring.changes import TopologyChange
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import FEATURE_LEVEL, SYSTEM_GROUP, NodeRecord, NodeState, Topology


@dataclass
class Leader:
    """A node that leads the system group, and the members that its gossip reports."""

    replication: Replication
    store: TopologyStore
    admission: NodeAdmission
    topology_changes: TopologyChanges
    members: list[Member] = field(default_factory=list)
    logged: list[tuple[str, dict[str, Any]]] = field(default_factory=list)
    failures: list[BaseException] = field(default_factory=list)

    def add_members(self, *members: Member) -> None:
        self.members += members
        self.admission.wake()

    def is_admitted(self, node_id: str) -> bool:
        return self.store.topology.node(node_id) is not None


@dataclass
class SoleVoter:
    """No rebalancer runs here, so the first node keeps the only replica of each group."""

    node_id: str

    async def collect(self, topology: Topology) -> CollectedPlacements:
        placements = {group: Placement(group, self.node_id, 1, True, (self.node_id,)) for group in topology.groups}
        return CollectedPlacements(topology, placements)


class CurrentReleases:
    """The members exist only in gossip. tests/simulation/test_upgrades.py asks and pins whole nodes."""

    async def supported(self, nodes) -> dict[str, int]:
        return {node.id: FEATURE_LEVEL for node in nodes}

    async def pin(self, nodes, level: int) -> set[str]:
        return {node.id for node in nodes}


@asynccontextmanager
async def leader() -> AsyncIterator[Leader]:
    engine = MemoryEngine()
    topology = initial_topology("c", "c1", 8, 1, node_records(1))
    node_id = topology.nodes[0].id
    store = TopologyStore(node_id=node_id, engine=engine, publish=ignore)
    await store.adopt(topology)

    def publish(event: GroupsEvent) -> None:
        if isinstance(event, TopologyWritten):
            admission.wake()

    replication = Replication(
        process=NodeProcess(node_id, 1),
        engine=engine,
        clock=LoopClock(),
        rng=Random(node_id),
        transport=NodeTransport(node_id, RaftNetwork()),
        publish=publish,
    )
    members: list[Member] = []
    logged: list[tuple[str, dict[str, Any]]] = []
    failures: list[BaseException] = []

    def log(event: str, /, **figures: object) -> None:
        logged.append((event, figures))

    topology_changes = TopologyChanges(
        groups=replication.groups, proposals=replication.proposals, store=store, run_in_thread=run_inline
    )
    admission = NodeAdmission(
        topology_changes=topology_changes,
        feature_levels=CurrentReleases(),
        placement_collector=SoleVoter(node_id),
        members=lambda: tuple(members),
        clock=LoopClock(),
        log=log,
        warn=log,
        replace_after_s=60.0,
        standalone_name=None,
    )
    replication.replica_set.open(SYSTEM_GROUP)
    supervisor = Supervisor(lambda _, error: failures.append(error))
    supervisor.spawn("groups", replication.write_loop.run())
    supervisor.spawn("admission", admission.run())
    await eventually(lambda: replication.groups.is_supported_leader(SYSTEM_GROUP))
    yield Leader(replication, store, admission, topology_changes, members, logged, failures)
    await supervisor.stop()
    assert failures == []


@virtual_time
async def test_new_nodes_are_admitted_in_one_epoch_and_get_replicas() -> None:
    """They are JOINING, with the attributes that gossip reports. Another wake without differences commits nothing."""
    async with leader() as node:
        node.add_members(member("x", weight=3, zone="z9"), member("y"))
        await eventually(lambda: node.is_admitted("y"))
        x = node.store.topology.node("x")
        assert x is not None
        assert (x.state, x.weight, x.zone, x.name) == (NodeState.JOINING, 3, "z9", "node-x")
        assert node.store.topology.epoch == 2
        assert {replicas[0] for replicas in node.store.topology.targets} >= {"x", "y"}
        assert node.store.topology.moving
        node.add_members()
        await run_ready_tasks()
        assert node.store.topology.epoch == 2


@virtual_time
async def test_changed_attributes_are_committed() -> None:
    """If gossip reports another address, zone or weight, the topology is updated."""
    async with leader() as node:
        node.add_members(member("x"))
        await eventually(lambda: node.is_admitted("x"))
        node.members[0] = member("x", grpc_address="elsewhere:1", zone="z9", weight=2)
        node.add_members()
        await eventually(lambda: node.store.topology.epoch == 3)
        x = node.store.topology.node("x")
        assert x is not None
        assert (x.grpc_address, x.zone, x.weight, x.state) == ("elsewhere:1", "z9", 2, NodeState.JOINING)


@pytest.mark.long
@virtual_time
async def test_a_new_node_replaces_a_dead_node_with_the_same_name() -> None:
    """When the old one has been DEAD or LEFT for a minute, it becomes REMOVED in the epoch that admits the new one."""
    for state in (MemberState.DEAD, MemberState.LEFT):
        async with leader() as node:
            node.add_members(member("x", name="twice"))
            await eventually(lambda: node.is_admitted("x"))
            node.members[0] = member("x", name="twice", state=state)
            node.add_members(member("y", name="twice"))
            await pass_time(59)
            assert not node.is_admitted("y")
            await eventually(lambda: node.is_admitted("y"), 2)
            states = {each.id: each.state for each in node.store.topology.nodes if each.name == "twice"}
            assert states == {"x": NodeState.REMOVED, "y": NodeState.JOINING}
            assert "x" not in {replica for replicas in node.store.topology.targets for replica in replicas}


@virtual_time
async def test_a_restarting_node_keeps_its_place() -> None:
    """A new node with its name waits. The wait begins again when the old node has been alive in between."""
    async with leader() as node:
        node.add_members(member("x", name="twice"))
        await eventually(lambda: node.is_admitted("x"))
        node.add_members(member("y", name="twice"))
        for _ in range(3):
            node.members[0] = member("x", name="twice", state=MemberState.LEFT)
            node.add_members()
            await pass_time(40)
            node.members[0] = member("x", name="twice", generation=2)
            node.add_members()
            await pass_time(40)
        assert not node.is_admitted("y")


@virtual_time
async def test_only_live_members_are_admitted() -> None:
    """A new member that is SUSPECT, DEAD or LEFT is not added to the topology."""
    async with leader() as node:
        states = (MemberState.SUSPECT, MemberState.DEAD, MemberState.LEFT)
        node.add_members(*(member(state.name, state=state) for state in states))
        await run_ready_tasks()
        assert not any(node.is_admitted(state.name) for state in states)


@virtual_time
async def test_a_live_node_keeps_its_name() -> None:
    """Names are unique: a second node with the name of a live node is not admitted."""
    async with leader() as node:
        node.add_members(member("x", name=node.store.topology.nodes[0].name), member("y"))
        await eventually(lambda: node.is_admitted("y"))
        assert not node.is_admitted("x")


@virtual_time
async def test_a_node_that_takes_the_name_of_another_does_not_block_others() -> None:
    """This is logged once, others are admitted, and the node's next change is committed after a restart."""
    async with leader() as node:
        node.add_members(member("x"), member("y"))
        await eventually(lambda: node.is_admitted("y"))
        node.members[1] = member("y", generation=2, name="node-x")
        node.add_members(member("good"))
        await eventually(lambda: node.is_admitted("good"))
        for _ in range(3):
            node.add_members()
            await run_ready_tasks()
        assert [event for event, _ in node.logged] == ["node_admission_refused"]
        node.members[1] = member("y", generation=3, name="unique")
        node.add_members()
        await eventually(lambda: node.store.topology.node_by_name("unique") is not None)


@pytest.mark.long
@virtual_time
async def test_a_refused_proposal_is_repeated() -> None:
    """Whether nothing was appended or the outcome is unknown, the loop continues and tries again."""
    refusals: tuple[Exception, ...] = (
        Overloaded("OVERLOADED", "full"),
        NotLeader(SYSTEM_GROUP, None, 1),
        AnchorOutOfRange(7),
        Unavailable("NO_QUORUM", "alone"),
        InDoubt("IN_DOUBT", "stepped down"),
    )
    for refusal in refusals:
        async with leader() as node:
            propose = node.replication.proposals.propose
            remaining: list[Exception] = [refusal] * 3

            def refuse(*arguments: Any, propose: Any = propose, remaining: list[Exception] = remaining) -> Any:
                if remaining:
                    raise remaining.pop()
                return propose(*arguments)

            node.replication.proposals.propose = refuse  # type: ignore[method-assign, assignment]
            node.add_members(member("x"))
            await eventually(lambda: node.is_admitted("x"))
            assert remaining == []


@virtual_time
async def test_a_lease_that_begins_after_the_wake_is_used() -> None:
    """A new leader gets its lease a little after the wake, and no other wake follows."""
    async with leader() as node:
        is_supported_leader = node.replication.groups.is_supported_leader
        lease_from = asyncio.get_running_loop().time() + 1.5
        node.replication.groups.is_supported_leader = lambda group: (  # type: ignore[method-assign]
            asyncio.get_running_loop().time() >= lease_from and is_supported_leader(group)
        )
        node.add_members(member("x"))
        await eventually(lambda: node.is_admitted("x"), 3)


@virtual_time
async def test_a_follower_admits_no_nodes_and_does_not_poll() -> None:
    """It admits them after the wake that comes with its leadership, however much later that is."""
    async with leader() as node:
        is_supported_leader, checks, is_leader = node.replication.groups.is_supported_leader, 0, False

        def counted(group: int) -> bool:
            nonlocal checks
            checks += 1
            return is_leader and is_supported_leader(group)

        node.replication.groups.is_supported_leader = counted  # type: ignore[method-assign]
        node.add_members(member("x"))
        await pass_time(60)
        assert not node.is_admitted("x")
        assert checks < 50
        is_leader = True
        node.admission.wake()
        await eventually(lambda: node.is_admitted("x"), 1)


@virtual_time
async def test_a_follower_adopts_the_committed_topology() -> None:
    """The state machine reports the applied change, and the node adopts it without asking other nodes."""
    async with leader() as node:
        machine = node.replication.groups.state_machine(SYSTEM_GROUP)
        assert isinstance(machine, TopologyStateMachine)
        node.replication.groups.is_supported_leader = lambda group: False  # type: ignore[method-assign]
        machine.topology = with_node(machine.topology, NodeRecord.of(member("x").node, NodeState.JOINING))
        machine.after_write()
        await eventually(lambda: node.is_admitted("x"), 1)


@virtual_time
async def test_a_change_for_an_older_epoch_is_computed_again() -> None:
    """If another change is committed first, it is kept, and the new node is admitted in the epoch after it."""
    async with leader() as node:
        propose = node.replication.proposals.propose
        proposed = 0

        def propose_after_another(group: int, command: bytes, anchor_ms: int) -> Any:
            nonlocal proposed
            proposed += 1
            if proposed == 1:
                current = node.topology_changes.topology
                assert current is not None
                other = TopologyChange.between(
                    current, with_node(current, NodeRecord.of(member("other").node, NodeState.JOINING))
                )
                propose(group, encode_change(other), anchor_ms)
            return propose(group, command, anchor_ms)

        node.replication.proposals.propose = propose_after_another  # type: ignore[method-assign, assignment]
        node.add_members(member("x"))
        await eventually(lambda: node.is_admitted("x"))
        assert [each.id for each in node.store.topology.nodes if each.state is NodeState.JOINING] == ["other", "x"]
        assert (proposed, node.store.topology.epoch) == (2, 3)


@pytest.mark.parametrize("is_committed", [False, True])
@virtual_time
async def test_a_proposal_with_an_unknown_outcome_admits_a_node_once(is_committed: bool) -> None:
    """A partitioned leader never gets the outcome. It stops waiting, and compares the topology again."""
    async with leader() as node:
        propose = node.replication.proposals.propose
        proposed = 0

        def lose_outcome(group: int, command: bytes, anchor_ms: int) -> Any:
            nonlocal proposed
            proposed += 1
            if proposed > 1 or is_committed:
                outcome = propose(group, command, anchor_ms)
            return outcome if proposed > 1 else asyncio.get_running_loop().create_future()

        node.replication.proposals.propose = lose_outcome  # type: ignore[method-assign, assignment]
        node.add_members(member("x"))
        await eventually(lambda: node.is_admitted("x"), 10)
        assert (proposed, node.store.topology.epoch) == (1 if is_committed else 2, 2)


@virtual_time
async def test_a_draining_leader_admits_no_nodes() -> None:
    """Its loop continues without an error."""
    async with leader() as node:
        await node.replication.admission.drain()
        node.add_members(member("x"))
        await pass_time(1)
        assert not node.is_admitted("x")
        assert node.failures == []


@virtual_time
async def test_the_topology_store_equals_the_system_group_after_each_admission() -> None:
    """So a restart finds every admitted node."""
    async with leader() as node:
        for number in range(5):
            node.add_members(member(f"x{number}"))
            await eventually(lambda: node.is_admitted(f"x{number}"))  # noqa: B023 - awaited in the same iteration
        assert node.topology_changes.topology == node.store.topology
