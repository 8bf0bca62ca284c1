"""Large messages, joins and catching up over links with little bandwidth (P6, P13, P22)."""

import asyncio
from contextlib import suppress
from itertools import count, cycle
from math import inf

import pytest
from simulation.world import machines
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.health import leader_of
from simulation.world.loop import holds_within
from simulation.world.machines import PARTITIONS, Machine
from simulation.world.network import Channel
from support.virtual_time import pass_time

from ringhold.api.errors import Overloaded
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.cluster.peers.transport import SnapshotRefused
from ringhold.node.cluster.replication import link_health
from ringhold.node.cluster.replication.leader_transfer import Traffic
from ringhold.node.cluster.snapshots import installer, race, snapshots, source
from ringhold.node.cluster.snapshots.precedence import Precedence
from ringhold.node.node import RunningNode
from ringhold.node.state.raft.states import LogBounds
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

pytestmark = pytest.mark.long

TEN_MBIT = 1_250_000


@pytest.fixture(autouse=True)
def _production_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machines, "LOG", LogBounds())
    monkeypatch.setattr(machines, "SNAPSHOT_BYTES_PER_S_MAX", 0)


def keys_in(partition: int) -> list[bytes]:
    return [key for key in (b"%d" % number for number in range(400)) if partition_of(key, PARTITIONS) == partition]


def leader_first(cluster: FaultFreeCluster, partition: int) -> list[Machine]:
    leader = leader_of(group_of_partition(partition), cluster.machines)
    return sorted(cluster.machines, key=lambda machine: machine.node_id != leader.node_id)


def elections(cluster: FaultFreeCluster) -> int:
    return sum(machine.node.replication.transfers.leaderships_gained for machine in cluster.machines)


async def write(cluster: FaultFreeCluster, gateway: Machine, key: bytes, size: int, timeout_s: float = 10) -> None:
    request = kv_pb2.SetRequest(key=key, value=bytes(size))
    await cluster.run_on(gateway.name, lambda node: node.gateway.mutate(request, gateway.clock.now() + timeout_s))


async def limit_all_links(cluster: FaultFreeCluster, bytes_per_s: float) -> None:
    await cluster.simulator.wait_until_healthy()
    await pass_time(2)  # until the preferred leaders lead
    cluster.simulator.network.bytes_per_s = {machine.name: bytes_per_s for machine in cluster.machines}


def test_the_largest_value_crosses_each_slow_link_once() -> None:
    """Forwarded, replicated twice and read back, it causes neither a retry nor an election."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await limit_all_links(cluster, 0.75 * TEN_MBIT)
        gateway, key, before = leader_first(cluster, 0)[1], keys_in(0)[0], elections(cluster)
        await write(cluster, gateway, key, MIB)
        request = kv_pb2.GetRequest(key=key)
        record = await cluster.run_on(gateway.name, lambda node: node.gateway.get(request, gateway.clock.now() + 10))
        await pass_time(1)
        assert len(record.value) == MIB
        assert elections(cluster) == before
        assert cluster.simulator.network.bytes_carried < 4.2 * MIB

    run_without_faults(scenario)


def test_a_link_that_dies_within_a_message_is_noticed_as_soon_as_any() -> None:
    """Heartbeats still pass, so only the missing bytes reveal it."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await limit_all_links(cluster, TEN_MBIT)
        leader, follower, _ = leader_first(cluster, 0)
        broken = follower.node.replication._support.broken_links
        writing = asyncio.ensure_future(write(cluster, leader, keys_in(0)[0], MIB))
        await pass_time(1.2)
        assert not broken
        cluster.simulator.network.block(leader.name, follower.name, Channel.RAFT)
        await pass_time(0.85)
        assert broken == {leader.node_id}
        await writing

    run_without_faults(scenario)


def test_a_returning_node_gets_the_log_once_and_leads_only_afterwards() -> None:
    """Its other partitions catch up at once, but their commits would queue behind the log if it led them."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        leader, _, late = leader_first(cluster, 0)
        group, network = group_of_partition(0), cluster.simulator.network
        await late.stop()
        for key in keys_in(0)[:32]:
            await write(cluster, leader, key, 256 * KIB)
        missed = leader_of(group, cluster.machines).commit_index
        network.bytes_per_s[late.name] = TEN_MBIT
        late.boot()
        await cluster.wait_until(lambda: late.is_ready and late.node.replication.transfers.leaderships_gained > 0)
        assert late.node.replication.replica_set.replicas[group].commit_index >= missed
        assert network.bytes_carried < 8.5 * MIB

    run_without_faults(scenario)


@pytest.mark.ci_variants("target")
@pytest.mark.parametrize("bottleneck", ["target", "source"])
def test_a_join_that_writes_outrun_waits_and_says_so(bottleneck: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """No write is late, also if the transfer shares the leader's link with it. The join ends once writes allow."""
    monkeypatch.setattr(race, "WINDOW_S", 3.0)

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        network, first = cluster.simulator.network, cluster.machines[0]
        joining = await cluster.join()
        for machine in cluster.machines:  # until there is data in a partition that moves
            network.block(machine.name, joining.name, Channel.RAFT)
        await pass_time(2)  # until the preferred leaders of the new topology lead
        partition = next(each for each in range(PARTITIONS) if joining.node_id in cluster.topology.targets[each])
        keys, leader = keys_in(partition)[:40], leader_first(cluster, partition)[0]
        for key in keys:
            await write(cluster, leader, key, 256 * KIB)
        network.bytes_per_s = {joining.name: 0.6 * MIB} if bottleneck == "target" else {leader.name: 2.4 * MIB}
        network.heal_all()
        async with asyncio.TaskGroup() as writes:
            for number in range(60):
                writes.create_task(write(cluster, leader, keys[number * 7 % len(keys)], 256 * KIB, timeout_s=2))
                await pass_time(0.25)
        status = await cluster.run_on(first.name, lambda node: node.administration.status.status(inf))
        (copy,) = [each for each in status.copies if each.partition == partition]
        assert (copy.reason, copy.attempts) == ("OUTRUN", 1)
        assert "write less" in copy.message
        names = f"source_name={leader.name} target_name={joining.name}"
        assert any("snapshot_outrun" in line and names in line for line in cluster.simulator.trace.lines)
        network.bytes_per_s = {}
        await cluster.wait_until_settled()

    run_without_faults(scenario)


@pytest.mark.exhaustive
@pytest.mark.parametrize("shared", ["source", "target"])
def test_a_repair_passes_an_outrun_move(shared: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The move has the only slot of both its nodes, and keeps its progress. Other moves still wait."""
    monkeypatch.setattr(race, "WINDOW_S", 2.0)
    monkeypatch.setattr(source, "STREAMS_MAX", 1)
    monkeypatch.setattr(installer, "INSTALLS_MAX", 1)
    monkeypatch.setattr(snapshots, "INSTALLS_MAX", 1)

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        network, joining = cluster.simulator.network, await cluster.join()
        for machine in cluster.machines:
            network.block(machine.name, joining.name, Channel.RAFT)
        await pass_time(2)
        moving = [each for each in range(PARTITIONS) if joining.node_id in cluster.topology.targets[each]]
        hot = moving[0]
        keys, leader = keys_in(hot)[:30], leader_first(cluster, hot)[0]
        for key in keys:
            await write(cluster, leader, key, 256 * KIB)

        async def keep_writing() -> None:
            for key in cycle(keys):
                await write(cluster, leader, key, 256 * KIB)
                await pass_time(0.2)

        network.bytes_per_s = {joining.name: 0.6 * MIB}
        network.heal_all()
        writer, counts = asyncio.ensure_future(keep_writing()), joining.node.snapshots.installer.counts
        await cluster.wait_until(lambda: any(each.outrun_since for each in counts.running.values()))
        move, before = counts.running[group_of_partition(hot)], (counts.completed, counts.aborted)
        await pass_time(1.5)
        assert (counts.completed, counts.aborted) == before
        if shared == "source":
            partition = next(
                each for each in range(PARTITIONS) if each != hot and leader_first(cluster, each)[0] is leader
            )
            group = group_of_partition(partition)
            holders = cluster.nodes_holding(group) - {leader.name, joining.name}
            target = cluster.node(min(holders)).replication.replica_set
            target.mark_damaged(group, "for the test")
        else:
            target = joining.node.replication.replica_set
            group = next(each for each in target.replicas if each != move.group and not target.is_healthy(each))
            is_repair = Precedence.is_repair  # a dead voter would make a repair of the outrun move as well
            monkeypatch.setattr(Precedence, "is_repair", lambda *call: call[1] == group or is_repair(*call))
        assert not target.is_healthy(group)
        assert await holds_within(5, lambda: target.is_healthy(group))
        assert counts.running[move.group] is move
        assert writer.cancel()

    run_without_faults(scenario)


def test_a_transfer_is_a_repair_only_if_an_established_voter_is_missing() -> None:
    """The same for a source that leads and for one that follows."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        await pass_time(2)
        *sources, voter = leader_first(cluster, 0)

        def verdicts(target: str) -> set[bool]:
            group = group_of_partition(0)
            return {Precedence(each.node.replication).is_repair(group, target, each.clock.now()) for each in sources}

        assert verdicts("a learner") == {False}
        assert verdicts(voter.node_id) == {True}
        await voter.stop()
        await pass_time(7)
        assert verdicts("a learner") == {True}

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_leader_without_enough_bandwidth_hands_over_when_it_is_decommissioned(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its backlog takes longer than a transfer's timeout, and its followers report it as theirs."""
    monkeypatch.setattr(link_health, "PROBATION_S", 0.0)  # it has led for long, so it would not hand over by itself

    async def scenario(cluster: FaultFreeCluster) -> None:
        slow = await cluster.join()
        await cluster.wait_until_settled()
        await cluster.simulator.wait_until_healthy()
        await pass_time(3)
        partition = next(each for each in range(PARTITIONS) if leader_first(cluster, each)[0] is slow)
        cluster.simulator.network.bytes_per_s = {slow.name: 1.5 * MIB}

        async def offer(key: bytes) -> None:
            with suppress(Overloaded):
                await write(cluster, cluster.machines[0], key, 256 * KIB)

        async with asyncio.TaskGroup() as writes:
            for number, key in enumerate(keys_in(partition)[:20] * 2):
                writes.create_task(offer(key))
                await pass_time(0.25)
                if number == 12:
                    writes.create_task(cluster.change_topology(ClusterOperation(decommission=slow.name)))
            assert leader_first(cluster, partition)[0] is not slow

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_joiner_that_can_follow_but_not_lead_hands_back() -> None:
    """Its link carries one and a half times the writes, and a leader needs twice. None of them fails."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        slow = await cluster.join()
        await cluster.wait_until_settled()
        await cluster.simulator.wait_until_healthy()
        await pass_time(3)
        partition = next(each for each in range(PARTITIONS) if leader_first(cluster, each)[0] is slow)
        cluster.simulator.network.bytes_per_s = {slow.name: 1.5 * MIB}

        async def write_like_a_client(key: bytes) -> None:
            async with asyncio.timeout(10):
                while True:
                    with suppress(Overloaded):
                        return await write(cluster, cluster.machines[0], key, 256 * KIB)
                    await pass_time(0.3)

        async with asyncio.TaskGroup() as writes:
            for key in keys_in(partition)[:16] * 3:
                writes.create_task(write_like_a_client(key))
                await pass_time(0.25)
        assert leader_first(cluster, partition)[0] is not slow
        assert slow.node.replication.transfers.leadership_blockers == ("link slow",)
        assert sum("link_slow" in line for line in cluster.simulator.trace.lines) == 1

    run_without_faults(scenario)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("call", "link_mib"), [("set", 1.5), pytest.param("get", 1.5, marks=pytest.mark.exhaustive), ("set", 4)]
)
def test_a_joiner_gets_a_busy_partition_only_if_its_link_can_lead_it(call: str, link_mib: float) -> None:
    """The leader sends 2 MiB/s. No call is late, neither during the test of the link nor afterwards."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        network, gateway, joiner = cluster.simulator.network, cluster.machines[0], await cluster.join()
        for machine in cluster.machines:  # until a partition that it should lead is busy
            network.block(machine.name, joiner.name, Channel.RAFT)
        partition = next(each for each in range(PARTITIONS) if cluster.topology.targets[each][0] == joiner.node_id)
        key, leaders = keys_in(partition)[0], set()
        await write(cluster, gateway, key, 512 * KIB)
        network.bytes_per_s = {joiner.name: link_mib * MIB}
        transfers = joiner.node.replication.transfers

        async def read(node: RunningNode) -> object:
            return await node.gateway.get(kv_pb2.GetRequest(key=key), gateway.clock.now() + 1)

        async with asyncio.timeout(60), asyncio.TaskGroup() as calls:
            for number in count():
                if call == "set":
                    calls.create_task(write(cluster, gateway, key, 256 * KIB, timeout_s=1.5))
                else:
                    calls.create_task(cluster.run_on(gateway.name, read))
                await pass_time(0.25)
                if number == 18:
                    network.heal_all()
                if leader := leader_of(group_of_partition(partition), cluster.machines):
                    leaders.add(leader.node_id)
                if joiner.node_id in leaders or transfers.refuses_leadership:
                    break
        assert (joiner.node_id in leaders) == (link_mib > 2)
        assert transfers.leadership_blockers == (() if link_mib > 2 else ("link slow",))

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_a_leader_can_drain_after_both_followers_fail_the_link_test(monkeypatch: pytest.MonkeyPatch) -> None:
    """As at the last step of a rolling restart. Only one of them refuses leadership."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await limit_all_links(cluster, TEN_MBIT)
        last, *restarted = cluster.machines
        offers = {}
        monkeypatch.setattr(Traffic, "offers", lambda *_: offers)
        for machine in restarted:
            await machine.stop()
            offers[machine.node_id] = 2 * TEN_MBIT
            machine.boot()
            await pass_time(4)
        await pass_time(18)
        assert all(machine.node._link_trial._failures >= 3 for machine in restarted)
        replicas = last.node.replication.replica_set.replicas.values()
        assert any(replica.is_leader for replica in replicas)
        await cluster.run_on(last.name, lambda node: node.replication.transfer_leaderships())
        assert not any(replica.is_leader for replica in replicas)

    run_without_faults(scenario)


@pytest.mark.ci_variants("False")
@pytest.mark.parametrize("is_needed", [False, True])
def test_catching_up_is_paced_while_writers_are_delayed(is_needed: bool) -> None:
    """The member still gains ground, and gets the log at full speed if commits wait for it."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        await pass_time(2)
        leader, other, late = leader_first(cluster, 0)
        replica, key = leader_of(group_of_partition(0), cluster.machines), keys_in(0)[0]
        await late.stop()
        for _ in range(24):
            await write(cluster, leader, key, 130 * KIB)
        await pass_time(5)
        cluster.simulator.network.bytes_per_s = {other.name: 500 * KIB}  # each commit takes a quarter of a second
        await write(cluster, leader, key, 130 * KIB)
        late.boot()
        for number in range(12):
            await write(cluster, leader, key, 130 * KIB)
            if is_needed and number == 8:
                await other.stop()
        assert replica.entries_behind(late.node_id) in (range(1) if is_needed else range(5, 24))

    run_without_faults(scenario)


def test_a_group_with_too_few_voters_gets_the_slot_for_repairs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its transfer passes outrun moves, although it is no repair and throttles no writers."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.simulator.wait_until_healthy()
        await pass_time(2)
        leader = leader_first(cluster, 0)[0]
        group, replication = group_of_partition(0), leader.node.replication
        request = SnapshotRequest(group=group, is_repair_only=True)
        with pytest.raises(SnapshotRefused, match="only for a repair"):
            leader.node.snapshots.source._make_room("a learner", request)
        targets = (*cluster.topology.targets_of(group), "a learner")
        with monkeypatch.context() as patch:
            patch.setattr(Topology, "targets_of", lambda *_: targets)
            leader.node.snapshots.source._make_room("a learner", request)
            assert not Precedence(replication).is_repair(group, "a learner", leader.clock.now())

    run_without_faults(scenario)
