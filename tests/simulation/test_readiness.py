"""When a node reports that it is ready."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import pytest
from simulation.test_rights import USERS, change_access
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.healing_cluster import HealingCluster, run
from simulation.world.loop import holds_within
from simulation.world.machines import Machine
from simulation.world.network import Channel
from support.scrapes import samples_of
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.membership.cluster_membership import DEPARTURE_S
from ringhold.node.cluster.membership.topology_contact import LEASE_S
from ringhold.ring.topology import NodeState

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


def is_serving(machine: Machine) -> bool:
    """What the gRPC health service reports."""
    return machine.health_reports[-1]


@pytest.mark.ci_variants("2-0", "3-0")
@pytest.mark.parametrize(("nodes", "resting_s"), [(2, 0), (3, 0), (7, 8)])
def test_an_isolated_node_is_not_ready_until_it_reconnects(nodes: int, resting_s: float) -> None:
    """Of two nodes neither has a majority. Among seven, some links rest."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await pass_time(resting_s)
        isolated, *others = cluster.machines
        await cluster.call_through(isolated, kv_pb2.SetRequest(key=b"k", value=b"v"))
        await pass_time(0.5)
        cluster.separate([isolated], others)
        assert await holds_within(2, lambda: not is_serving(isolated))
        assert "no connection" in isolated.node.reason_not_ready()
        assert "no connection" in isolated.node.reason_not_caught_up()
        assert (await samples_of(isolated))["ready"] == 0
        if nodes <= 3:
            stale = kv_pb2.GetRequest(key=b"k", consistency=kv_pb2.CONSISTENCY_STALE)
            assert (await cluster.call_through(isolated, stale)).value == b"v"
        await pass_time(3)
        assert [each.health_reports for each in others] == [[True] if nodes > 2 else [True, False]] * len(others)
        cluster.simulator.network.heal_all()
        assert await holds_within(2, lambda: all(map(is_serving, cluster.machines)))
        assert isolated.health_reports == [True, False, True]
        assert isolated.node.reason_not_ready() == ""

    run(scenario, nodes)


async def readiness_of(machine: Machine) -> tuple[bool, bool, bool]:
    """What `/health/ready`, the gRPC health service and the metric report."""
    return not machine.node.reason_not_ready(), is_serving(machine), (await samples_of(machine))["ready"] == 1


@pytest.mark.ci_variants("True")
@pytest.mark.parametrize("has_users", [True, False])
def test_with_users_readiness_needs_a_quorum_of_the_system_group(has_users: bool) -> None:
    """Every partition keeps its majority. The status remains available, and names the voters."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        if has_users:
            await change_access(cluster, "n1", *USERS)
        lost = sorted(each.name for each in cluster.machines if each.node_id in cluster.topology.system_voters)[:2]
        cluster.kill(*lost)
        survivors = [each for each in cluster.machines if each.is_up]
        await pass_time(LEASE_S * 1.1)
        assert not any(each.node.replication.liveness.is_cut_off for each in survivors)
        assert [await readiness_of(each) for each in survivors] == [(not has_users,) * 3] * 3
        problems = {each.reason: each.message for each in (await cluster.status()).problems}
        assert f"not answering: {', '.join(lost)}" in problems["NO_SYSTEM_LEADER"]
        assert ("RULES_OUTDATED" in problems) == has_users
        cluster.machine(lost[0]).boot()
        await cluster.wait_until(lambda: all(map(is_serving, survivors)))
        assert [await readiness_of(each) for each in survivors] == [(True,) * 3] * 3
        assert [each.health_reports for each in survivors] == [[True, False, True] if has_users else [True]] * 3

    run(scenario, 5)


def test_an_election_of_the_system_group_leaves_nodes_with_users_ready() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await change_access(cluster, "n1", *USERS)
        await pass_time(1)
        cluster.system_leader.crash(1.0, silently=True)
        await pass_time(LEASE_S + 1)
        assert [each.health_reports for each in cluster.machines] == [[True]] * 3

    run(scenario, 3)


def test_a_zone_that_loses_the_other_two_is_not_ready() -> None:
    """Its nodes hear each other, so they are not isolated."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start([f"h{number}:z{number // 2}" for number in range(6)], heal_after_s=0)
        zone, others = cluster.machines[:2], cluster.machines[2:]
        cluster.separate(zone, others)
        await pass_time(5)
        assert [each.health_reports for each in cluster.machines] == [[True, False]] * 2 + [[True]] * 4
        assert all(each.node.reason_not_caught_up() for each in zone)

    run(scenario, 6)


def test_a_node_without_a_quorum_reads_the_moves_once_per_round() -> None:
    """Once per partition, a round would take longer than its interval when 1,024 partitions move."""
    reads = 0

    class CountedMoves(tuple):
        def __iter__(self) -> Iterator[object]:
            nonlocal reads
            reads += 1
            return super().__iter__()

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        isolated, *others = cluster.machines
        cluster.separate([isolated], others)
        await cluster.wait_until(lambda: not is_serving(isolated))
        liveness, targets = isolated.node.replication.liveness, tuple(sorted(each.node_id for each in others))
        moving = CountedMoves((group, targets) for group in range(1, 65))
        liveness.topology = replace(cluster.topology, partitions=64, targets=(targets,) * 64, moving=moving)
        before = reads
        assert not liveness.reaches_quorum(isolated.clock.now())
        assert reads == before + 1

    run(scenario, 3)


@pytest.mark.parametrize("fault", ["dead leader", "paused node", "one broken link"])
def test_a_fault_that_leaves_a_majority_does_not_change_readiness(fault: str) -> None:
    """The heartbeats for a paused node wait in its sockets, so it is not cut off when it resumes."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        victim = cluster.system_leader
        if fault == "dead leader":
            cluster.kill(victim.name)
        elif fault == "paused node":
            victim.process.paused_callbacks = []
            await pass_time(4)
            asyncio.get_running_loop().resume(victim.process)
        else:
            cluster.separate([victim], [next(each for each in cluster.machines if each is not victim)])
        await pass_time(4)
        assert [each.health_reports for each in cluster.machines] == [[True]] * 3

    run(scenario, 3)


def test_a_single_node_stays_ready_if_a_joining_node_dies() -> None:
    """It is isolated, but the only voter."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        (first,) = cluster.machines
        await first.stop()
        first.environment = replace(first.environment, seeds=(first.http_address, "n2:50052"))
        first.bootstrap_expect = 0
        first.health_reports.clear()
        first.boot()
        joining = await cluster.join()
        cluster.kill(joining.name)
        await cluster.wait_until(lambda: first.node.replication.liveness.is_isolated)
        await pass_time(1)
        await cluster.call_through(first, kv_pb2.SetRequest(key=b"k"))
        assert first.health_reports == [True]

    run(scenario, 1)


def test_a_joining_node_becomes_ready_once() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await cluster.join()
        await cluster.wait_until_settled()
        assert [each.health_reports for each in cluster.machines] == [[True]] * 4

    run(scenario, 3)


def test_a_node_that_restarts_alone_is_ready_only_with_a_peer() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        first, second, _ = cluster.machines
        cluster.kill("n1", "n2", "n3")
        first.health_reports.clear()
        first.boot()
        await cluster.wait_until(lambda: first.health_reports)
        second.boot()
        await cluster.wait_until(lambda: is_serving(first))
        assert first.health_reports == [False, True]

    run(scenario, 3)


@pytest.mark.ci_variants("True")
@pytest.mark.parametrize("exits", [True, False])
def test_a_decommissioned_node_can_finish_its_requests(exits: bool) -> None:
    """Its peers have already removed it. They disconnect when it exits, or after a few seconds."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        *others, leaving = cluster.machines

        def connected() -> list[bool]:
            return [leaving.node_id in each.node.membership.peer_addresses(cluster.topology) for each in others]

        def is_removed() -> bool:
            topologies = [each.node.topology_store.topology for each in others]
            return all(each.node(leaving.node_id).state is NodeState.REMOVED for each in topologies)

        await cluster.change(decommission=leaving.name)
        await cluster.wait_until(is_removed)
        for number in range(8):
            request = kv_pb2.SetRequest(key=b"%d" % number)
            await cluster.run_on(leaving.name, partial(write, request, leaving.clock.now() + 1))
        assert all(connected())
        if exits:
            leaving.crash(0, silently=False)
        assert await holds_within(2 if exits else DEPARTURE_S + 1, lambda: not any(connected()))

    async def write(request, deadline, node):
        await node.gateway.mutate(request, deadline, None)

    run(scenario, 4)
