"""Joins, decommissions and other topology changes on whole simulated nodes, without faults."""

import asyncio
from functools import partial

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.health import leader_of
from simulation.world.loop import wait_until
from simulation.world.machines import PARTITIONS
from support.scrapes import samples_of
from support.virtual_time import pass_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ChangeTopologyRequest, Request
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.cluster.snapshots import progress
from ringhold.node.control.rebalance import rebalancer
from ringhold.node.node import RunningNode
from ringhold.ring.topology import NodeState

pytestmark = pytest.mark.long


def holds(cluster: FaultFreeCluster, group: int, names: set[str]) -> bool:
    """Whether exactly these nodes hold the group."""
    return cluster.nodes_holding(group) == names


def test_a_joining_node_gets_its_share_of_replicas() -> None:
    """The node is JOINING, then NORMAL once its replicas are voters. Replaced replicas are destroyed."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(30)
        machine = await cluster.join()
        await cluster.wait_until_settled()
        assert cluster.state(machine.name) is NodeState.NORMAL
        for partition, targets in enumerate(cluster.topology.targets):
            names = {each.name for each in cluster.machines if each.node_id in targets}
            await cluster.wait_until(partial(holds, cluster, partition + 1, names))
            members = {
                each.name for each in cluster.machines if each.node and each.node.groups.has_replica(partition + 1)
            }
            assert members == names
        held = [sum(machine.node_id in targets for targets in cluster.topology.targets) for machine in cluster.machines]
        assert max(held) - min(held) <= 1
        await cluster.check_records(30, machine.name)

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_progress_is_committed_rarely_and_the_end_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Four nodes have the interval of a huge cluster here, where each epoch costs every node much gossip."""
    monkeypatch.setattr(rebalancer, "PROGRESS_S_PER_NODE", 100.0)

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(100)
        await cluster.join()
        admitted = cluster.topology.epoch
        await cluster.wait_until_settled()
        assert cluster.topology.epoch == admitted + 2

    run_without_faults(scenario)


def test_a_decommissioned_node_serves_until_it_is_removed() -> None:
    """The node is LEAVING and serves until its last replica has moved. Then it is REMOVED."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        machine = await cluster.join()
        await cluster.wait_until_settled()
        await cluster.run_on("n1", lambda node: node.rebalancing.decommission.decommission_self())
        assert cluster.state("n1") is NodeState.LEAVING
        assert cluster.node("n1").is_ready
        await cluster.run_on("n1", lambda node: node.rebalancing.decommission.wait_until_removed())
        assert cluster.state("n1") is NodeState.REMOVED
        assert not cluster.node("n1").is_ready
        assert all("n1" not in cluster.nodes_holding(group) for group in cluster.topology.groups)
        await cluster.check_records(20, machine.name)
        await cluster.change_topology(ClusterOperation(decommission="n1"))  # repeating it succeeds

    run_without_faults(scenario)


def test_recommissioning_restores_the_targets() -> None:
    """Recommissioning a node restores the former targets."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.wait_until_settled()
        before = [set(targets) for targets in cluster.topology.targets]
        await cluster.change_topology(ClusterOperation(decommission="n1"))
        await cluster.change_topology(ClusterOperation(recommission="n1"))
        await cluster.wait_until_settled()
        assert [set(targets) for targets in cluster.topology.targets] == before
        assert cluster.state("n1") is NodeState.NORMAL

    run_without_faults(scenario)


def test_a_dry_run_changes_nothing() -> None:
    """A dry run reports moves and loads, and changes neither epoch nor targets."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(10)
        before = cluster.topology
        planned = await cluster.change_topology(ClusterOperation(add_nodes=2), dry_run=True)
        assert planned.epoch == before.epoch
        assert {load.name for load in planned.loads} == {"n1", "n2", "n3", "new-1", "new-2"}
        assert planned.moves
        assert planned.bytes > 0
        alive = await cluster.change_topology(ClusterOperation(remove="n3"), dry_run=True)
        assert alive.warnings
        assert cluster.topology == before

    run_without_faults(scenario)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (ClusterOperation(decommission="nobody"), "NODE_UNKNOWN"),
        (ClusterOperation(remove="n1"), "CHANGE_REFUSED"),
        (ClusterOperation(replication_factor=10), "CHANGE_INVALID"),
        (ClusterOperation(add_nodes=1), "CHANGE_INVALID"),
        (ClusterOperation(), "CHANGE_INVALID"),
    ],
)
def test_an_invalid_change_is_refused(change: ClusterOperation, reason: str) -> None:
    """An invalid change has its own reason, and changes nothing (P9)."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        before = cluster.topology
        with pytest.raises(RingholdError) as caught:
            await cluster.change_topology(change)
        assert caught.value.reason == reason
        assert cluster.topology == before

    run_without_faults(scenario)


def test_an_invalid_change_from_a_peer_is_refused() -> None:
    """A malformed change from a peer, or one sent to a node that is not the leader, is refused."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        async def ask(node: RunningNode) -> object:
            return await node.rebalancing.admin_commands.serve(
                Request(change_topology=ChangeTopologyRequest(change=b"\xff"))
            )

        before = cluster.topology
        for machine in cluster.machines:
            with pytest.raises((RingholdError, NotLeader)):
                await cluster.run_on(machine.name, ask)
        assert cluster.topology == before

    run_without_faults(scenario)


def test_the_last_node_cannot_be_decommissioned() -> None:
    """A change that leaves no node is refused."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        with pytest.raises(RingholdError, match="no node would be left"):
            await cluster.change_topology(*(ClusterOperation(decommission=name) for name in ("n1", "n2", "n3")))
        assert cluster.topology.is_settled

    run_without_faults(scenario)


def test_of_two_concurrent_decommissions_only_one_fits() -> None:
    """Each would pass alone. The refused one passes together with a lower replication factor."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.wait_until_settled()
        names = ("n3", "n4")
        requests = [cluster.change_topology(ClusterOperation(decommission=name), through=name) for name in names]
        answers = await asyncio.gather(*requests, return_exceptions=True)
        ((name, refusal),) = [each for each in zip(names, answers, strict=True) if isinstance(each[1], RingholdError)]
        assert "`ringhold cluster set rf=2`" in refusal.message
        assert cluster.state(name) is NodeState.NORMAL
        assert set(map(len, cluster.topology.targets)) == {3}
        await cluster.change_topology(ClusterOperation(decommission=name), ClusterOperation(replication_factor=2))

    run_without_faults(scenario)


def test_the_replication_factor_can_be_changed() -> None:
    """Changing the replication factor adds or removes a replica of each partition. The system group stays odd."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.wait_until_settled()
        for number in (4, 2):
            await cluster.change_topology(ClusterOperation(replication_factor=number))
            await cluster.wait_until_settled()
            assert {len(cluster.nodes_holding(group)) for group in range(1, PARTITIONS + 1)} == {number}
            assert len(cluster.topology.system_voters) in {1, 3}

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_an_orphaned_replica_is_destroyed() -> None:
    """A replica that missed its own removal gets no messages. It asks the leader and is then destroyed."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.wait_until_settled()
        cluster.machine("n1").crash(0.0, silently=False)
        targets = [set(targets) for targets in cluster.topology.targets]
        await wait_until(lambda: all(leader_of(g, cluster.machines) is not None for g in cluster.topology.groups))
        await cluster.change_topology(ClusterOperation(cordon="n1"), ClusterOperation(replication_factor=2))
        await cluster.wait_until(lambda: len(cluster.nodes_holding(1)) == 2)
        await cluster.change_topology(ClusterOperation(replication_factor=3))
        cluster.machine("n1").boot()
        await cluster.wait_until_settled()
        assert targets
        node = cluster.node("n1")
        node_id, topology = cluster.machine("n1").node_id, cluster.topology
        due = {group for group in topology.groups if node_id in topology.targets_of(group)}
        await cluster.wait_until(lambda: set(node.groups.group_ids) == due)

    run_without_faults(scenario)


def test_replicas_of_a_removed_dead_node_are_replaced() -> None:
    """A dead node can be removed, and its replicas are replaced."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        machine = await cluster.join()
        await cluster.wait_until_settled()
        cluster.machine("n3").crash(0.0, silently=True)
        cluster.machines.remove(cluster.machine("n3"))
        await pass_time(10)  # until gossip reports the node as dead
        await cluster.change_topology(ClusterOperation(remove="n3"))
        await cluster.wait_until_settled()
        assert {len(cluster.nodes_holding(group)) for group in range(1, PARTITIONS + 1)} == {3}
        await cluster.check_records(20, machine.name)

    run_without_faults(scenario)


def test_a_decommission_that_waits_for_a_dead_node_ends_with_its_removal() -> None:
    """The leaving node then stops at once, so clients without retries must already avoid it."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        await cluster.join()
        dead = await cluster.join()
        await cluster.wait_until_settled()
        dead.crash(0.0, silently=True)
        cluster.machines.remove(dead)
        await cluster.change_topology(ClusterOperation(decommission="n1"))
        await pass_time(10)  # until gossip reports the node as dead
        assert cluster.state("n1") is NodeState.LEAVING
        cluster.simulator.update_endpoints()
        staying = tuple(cluster.machine(name).grpc_address for name in ("n2", "n3", "n4"))
        assert {client.endpoints for client in cluster.simulator.clients} == {staying}
        await cluster.change_topology(ClusterOperation(remove=dead.name))
        await cluster.wait_until(lambda: cluster.state("n1") is NodeState.REMOVED)
        cluster.simulator.update_endpoints()
        assert {client.endpoints for client in cluster.simulator.clients} == {staying}
        await cluster.check_records(20, "n2")

    run_without_faults(scenario)


def test_a_removal_cancels_a_decommission_that_would_leave_too_few_copies() -> None:
    """Both changes say so, and the node gets its replicas back."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        dead = await cluster.join()
        await cluster.wait_until_settled()
        dead.crash(0.0, silently=True)
        cluster.machines.remove(dead)
        await pass_time(10)  # until gossip reports the node as dead
        leaving = await cluster.change_topology(ClusterOperation(decommission="n1"))
        assert "so n1 can't leave yet" in " ".join(leaving.warnings)
        await pass_time(3)
        removal = await cluster.change_topology(ClusterOperation(remove=dead.name))
        assert "cancels the decommission of n1" in " ".join(removal.warnings)
        await cluster.wait_until_settled()
        assert all(cluster.nodes_holding(group) == {"n1", "n2", "n3"} for group in cluster.topology.groups)
        await cluster.check_records(20, "n1")

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_node_is_neither_removed_nor_replaced_while_its_return_would_end_an_outage() -> None:
    """Once the other node is back, the namesake takes its place."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        await cluster.join()
        await cluster.join()
        await cluster.wait_until_settled()
        voters = {*cluster.topology.system_voters}
        pair = next(ids for each in cluster.topology.targets if len((ids := {*each[:2]}) & voters) < 2)
        lost, returning = (each for each in cluster.machines if each.node_id in pair)
        other = next(each.name for each in cluster.machines if each.node_id not in pair)
        for machine in (lost, returning):
            machine.crash(0.0, silently=True)
        namesake = cluster.simulator.new_machine(lost.name)
        namesake.boot()
        await pass_time(20)
        for dry_run in (False, True):
            with pytest.raises(RingholdError, match="too few of the other replicas run"):
                await cluster.change_topology(ClusterOperation(remove=lost.name), dry_run=dry_run, through=other)
        assert cluster.state(lost.name) is NodeState.NORMAL
        returning.boot()
        await cluster.wait_until(lambda: cluster.state(lost.name) is NodeState.REMOVED)
        await cluster.check_records(20, other)

    run_without_faults(scenario)


def test_a_removal_that_would_destroy_a_majority_is_refused() -> None:
    """With two replicas each group needs both. The node stays a member, so that it can return.

    The same holds for a dry run, and for a new node with its name.
    """

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        await cluster.join()
        await cluster.change_topology(ClusterOperation(replication_factor=2))
        await cluster.wait_until_settled()
        lost = next(each for each in cluster.machines if each.node_id not in cluster.topology.system_voters)
        other = next(each for each in cluster.machines if each is not lost)
        lost.crash(0.0, silently=True)
        await pass_time(10)  # until gossip reports the node as dead
        for dry_run in (False, True):
            with pytest.raises(RingholdError, match="would never have a majority again"):
                await cluster.change_topology(ClusterOperation(remove=lost.name), dry_run=dry_run, through=other.name)
        namesake = cluster.simulator.new_machine(lost.name)
        namesake.boot()
        await pass_time(10)
        assert cluster.topology.node(namesake.node_id) is None
        assert sum("node_replacement_postponed" in line for line in cluster.simulator.trace.lines) == 1
        assert cluster.state(lost.name) is NodeState.NORMAL
        lost.boot()
        await cluster.wait_until(lambda: lost.is_ready)
        await cluster.check_records(20, other.name)

    run_without_faults(scenario)


def test_a_new_node_replaces_the_dead_node_of_its_name() -> None:
    """A new node with the name of a dead one replaces it without a command. The old node id is removed."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(20)
        lost = cluster.machine("n3")
        lost.crash(0.0, silently=True)
        cluster.machines.remove(lost)
        await pass_time(1)
        machine = await cluster.join("n3")
        await cluster.wait_until_settled()
        old = cluster.topology.node(lost.node_id)
        assert old is not None
        assert old.state is NodeState.REMOVED
        assert cluster.state(machine.name) is NodeState.NORMAL
        assert {len(cluster.nodes_holding(group)) for group in range(1, PARTITIONS + 1)} == {3}
        await cluster.check_records(20, machine.name)

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_move_its_copy_and_the_metrics_agree(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new node receives so slowly that its first copies stall. No replica is missing, so the cluster is healthy."""
    monkeypatch.setattr(progress, "STALLED_S", progress.HELD_S)

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(100)
        machine = await cluster.join()
        machine.node.snapshots.installer._throttle._bytes_per_s_max = 1
        await pass_time(2 * progress.STALLED_S)
        clock = cluster.machine("n2").clock
        status = await cluster.run_on("n2", lambda node: node.administration.status.status(clock.now() + 5))
        copy = next(copy for copy in status.copies if copy.HasField("partition"))
        (move,) = (move for move in status.moves if move.HasField("partition") and move.partition == copy.partition)
        assert (copy.target, copy.is_running, copy.is_stalled) == (machine.name, True, True)
        assert (move.bytes_done, move.bytes_total) == (copy.bytes_done, copy.bytes_total)
        assert status.health == cluster_pb2.CLUSTER_HEALTH_HEALTHY
        assert [problem.reason for problem in status.problems] == ["COPY_STALLED"]
        samples = await samples_of(machine)
        assert samples[f'copy_done_bytes{{partition="{copy.partition}"}}'] == copy.bytes_done > 0
        assert samples[f'copy_stalled{{partition="{copy.partition}",reason="NO_DATA"}}'] == 1

    run_without_faults(scenario)


def test_the_status_lists_moves() -> None:
    """The status of any node lists the moves until the topology is settled."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        machine = await cluster.join()
        seen: list[cluster_pb2.StatusResponse] = []
        while not seen or not seen[-1].is_settled:
            clock = cluster.machine("n2").clock
            answer = await cluster.run_on("n2", lambda node: node.administration.status.status(clock.now() + 5))  # noqa: B023
            assert isinstance(answer, cluster_pb2.StatusResponse)
            seen.append(answer)
            await pass_time(0.1)
        moves = [move for status in seen for move in status.moves]
        assert any(list(move.adding) == [machine.name] and len(move.removing) == 1 for move in moves)
        assert not seen[-1].moves
        assert seen[-1].replication_factor == 3

    run_without_faults(scenario)
