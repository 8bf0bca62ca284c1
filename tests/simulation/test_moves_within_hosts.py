"""Losing one host or zone loses no quorum, at any step of a replica's move within it."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from typing import Any

import pytest
from simulation import seams
from simulation.fault_free import FaultFreeCluster, run_without_faults
from simulation.health import leader_of
from simulation.invariants import checking_invariants
from simulation.loop import holds_within, simulate
from simulation.machines import Machine
from simulation.patches import patched
from simulation.simulator import Simulator, run_scenario
from simulation.workload import WorkloadSettings
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.raft.configuration import Configuration, Promotion
from ringhold.node.raft.replica import Replica
from ringhold.node.replication.promotions import OTHER_LEADER_WAIT_S
from ringhold.ring.topology import NodeState

RECORDS = 10
LONG = pytest.mark.long


def power_cut(lost: list[Machine], *, at_promotion: int, after_s: float) -> AbstractContextManager[None]:
    """The machines lose power `after_s` after a leader has appended the n-th configuration of four voters."""
    loop, promotions = asyncio.get_running_loop(), []
    is_due = loop.create_future()

    def cut() -> None:
        for machine in lost:
            machine.crash(0.0, silently=True)

    def make(original: Any) -> Any:
        def append(self: Replica[Any], configuration: Configuration, *others: Any) -> bool:
            is_appended = original(self, configuration, *others)
            if is_appended and len(configuration.voters) == 4:
                promotions.append(self.group)
                if len(promotions) == at_promotion:
                    is_due.set_result(None)
            return is_appended

        return append

    is_due.add_done_callback(lambda _: loop.call_later(after_s, cut))
    return patched(seams.REPLICA_APPEND_CONFIGURATION, make)


async def move_and_lose(
    label: str,
    lost: str,
    at_promotion: int,
    after_s: float,
    trouble: Callable[[FaultFreeCluster], Awaitable[None]] | None = None,
) -> list[str]:
    """All replicas of n1 move to n4, which shares its `label`. Returns what went wrong."""
    with checking_invariants() as checker:
        simulator = Simulator(0, checker)
        cluster = FaultFreeCluster(simulator)
        for machine, place in zip(cluster.machines, "abc", strict=True):
            setattr(machine, label, place)
            machine.boot()
        await simulator.wait_until_healthy()
        await cluster.write_records(RECORDS)
        new = simulator.new_machine("")
        setattr(new, label, "a")
        cluster.machines.append(new)
        victims = [machine for machine in cluster.machines if getattr(machine, label) == lost]
        with power_cut(victims, at_promotion=at_promotion, after_s=after_s):
            if trouble is not None:
                await trouble(cluster)
            new.boot()
            await cluster.wait_until(lambda: cluster.state("n4") is not None)
            await cluster.change_topology(ClusterOperation(decommission="n1"))
            await cluster.wait_until(lambda: not any(machine.is_up for machine in victims))
        await pass_time(3)  # a leader without a majority has stepped down by then
        groups = cluster.topology.groups
        if not await holds_within(5, lambda: all(leader_of(group, cluster.machines) for group in groups)):
            return [*map(str, simulator.history.violations), "a group has no leader"]
        await cluster.check_records(RECORDS, "n2" if lost == "c" else "n3")
        return [*map(str, simulator.history.violations)]


@pytest.mark.parametrize(
    ("label", "lost", "at_promotion", "after_s"),
    [
        ("host", "a", 1, 0.004),
        ("zone", "a", 7, 0.0),
        *(pytest.param("host", lost, n, s, marks=LONG) for lost in "abc" for n in (2, 9) for s in (0.0, 0.004)),
    ],
)
def test_every_group_survives_the_loss(label: str, lost: str, at_promotion: int, after_s: float) -> None:
    assert simulate(move_and_lose(label, lost, at_promotion, after_s)) == []


async def others_refuse_leadership_for_a_while(cluster: FaultFreeCluster) -> None:
    for name in ("n2", "n3"):
        transfers = cluster.node(name).replication.transfers
        transfers.set_leadership_blocker("a test", True)
        asyncio.get_running_loop().call_later(8, transfers.set_leadership_blocker, "a test", False)
    await cluster.wait_until(lambda: len(cluster.node("n1").groups.led_groups) == len(cluster.topology.groups))


async def the_sync_of_the_promotion_is_stuck(cluster: FaultFreeCluster) -> None:
    def watch(machine: Machine) -> None:
        sync, replicas = machine.engine.sync, machine.node.replication.replica_set.replicas

        async def stuck_sync() -> None:
            if any(replica.is_replacing_voter for replica in replicas.values()):
                machine.engine.sync = sync
                await pass_time(1.5)
            await sync()

        machine.engine.sync = stuck_sync

    for machine in cluster.machines[1:3]:
        machine.sync_s = (0.01, 0.02)  # too long for the event loop to wait
        watch(machine)


@LONG
@pytest.mark.parametrize("trouble", [others_refuse_leadership_for_a_while, the_sync_of_the_promotion_is_stuck])
def test_every_group_survives_the_loss_beside_a_passing_trouble(trouble: Any) -> None:
    assert simulate(move_and_lose("host", "a", 1, 0.004, trouble)) == []


@LONG
def test_a_move_ends_although_the_other_hosts_never_accept_a_leadership() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        for name in ("n2", "n3"):
            cluster.node(name).replication.transfers.set_leadership_blocker("a test", True)
        new = cluster.simulator.new_machine("")
        new.host = "n1"
        cluster.machines.append(new)
        new.boot()
        await pass_time(OTHER_LEADER_WAIT_S)
        await cluster.wait_until(lambda: cluster.state("n4") is NodeState.NORMAL)

    run_without_faults(scenario)


@LONG
def test_a_fourth_voter_waits_for_the_copy_of_the_fifth() -> None:
    """Otherwise one of three hosts would have half of the voters for as long as that copy takes."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await grow_to_five_nodes(cluster)
        for name, delay_s in {"n1": 3, "n4": 3, "n2": 9, "n5": 9}.items():
            delay_copies(cluster.node(name).snapshots.installer, delay_s)
        await cluster.change_topology(ClusterOperation(replication_factor=5))
        groups, exposed_s = set(cluster.topology.groups) - {0}, Counter()
        async with asyncio.timeout(120):
            while groups:
                await pass_time(0.1)
                for leader in filter(None, [leader_of(group, cluster.machines) for group in groups]):
                    exposed_s[leader.group] += 0.1 * (len(leader.configuration.voters) == 4)
                    if len(leader.configuration.voters) == 5:
                        groups.remove(leader.group)
        assert max(exposed_s.values()) < 1

    run_without_faults(scenario)


@LONG
def test_a_fourth_voter_does_not_wait_for_a_fifth_whose_disk_has_filled_up() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await grow_to_five_nodes(cluster)
        for name, delay_s in {"n1": 3, "n4": 3, "n2": 1_000, "n5": 1_000}.items():
            delay_copies(cluster.node(name).snapshots.installer, delay_s)
        await cluster.change_topology(ClusterOperation(replication_factor=5))

        def configurations() -> list[Any]:
            leaders = [leader_of(group, cluster.machines) for group in cluster.topology.groups if group]
            return [leader.configuration for leader in leaders if leader is not None]

        await cluster.wait_until(lambda: any(len(each.learners) == 2 for each in configurations()))
        assert all(len(each.voters) == 3 for each in configurations())
        for name in ("n2", "n5"):
            cluster.node(name).replication.set_disk_full(True)
        await cluster.wait_until(lambda: any(len(each.voters) == 4 for each in configurations()))

    run_without_faults(scenario)


async def grow_to_five_nodes(cluster: FaultFreeCluster) -> None:
    for host in ("n1", "n2"):
        new = cluster.simulator.new_machine("")
        new.host = host
        cluster.machines.append(new)
        new.boot()
    await cluster.wait_until(lambda: cluster.state("n4") is cluster.state("n5") is NodeState.NORMAL)
    await cluster.simulator.wait_until_healthy()
    await cluster.write_records(RECORDS)


def delay_copies(installer: Any, delay_s: float) -> None:
    receive = installer._receive_all

    async def receive_later(installation: Any) -> None:
        await pass_time(delay_s)
        await receive(installation)

    installer._receive_all = receive_later


def test_a_plain_promotion_loses_the_quorum_and_breaks_the_invariant() -> None:
    with patched(seams.PROMOTIONS_PLAN, lambda _: lambda *_: Promotion()):
        violations = simulate(move_and_lose("host", "a", 1, 0.004))
    assert "would lose its majority with" in violations[0]
    assert violations[-1] == "a group has no leader"


@LONG
def test_no_request_fails_while_replicas_move_within_all_hosts_and_one_of_them_fails() -> None:
    async def scenario(simulator: Simulator) -> None:
        cluster = FaultFreeCluster(simulator)
        for machine in cluster.machines:
            machine.boot()
        await simulator.wait_until_healthy()
        for client in simulator.clients:
            client.endpoints = tuple(machine.grpc_address for machine in cluster.machines[1:])
        is_over, settings = False, WorkloadSettings(0.1, 10.0, may_fail=False)
        working = asyncio.gather(*(client.run(settings, lambda: is_over) for client in simulator.clients[:3]))
        added = [simulator.new_machine("") for _ in range(3)]
        victims = [cluster.machines[0], added[0]]
        with power_cut(victims, at_promotion=4, after_s=0.002):
            for host, machine in zip(("n1", "n2", "n3"), added, strict=True):
                machine.host = host
                cluster.machines.append(machine)
                machine.boot()
            await cluster.wait_until(lambda: not any(machine.is_up for machine in victims))
        await pass_time(12)
        for machine in victims:
            machine.boot()
        await simulator.wait_until_healthy()
        is_over = True
        await working
        await simulator.read_all()

    result = run_scenario(scenario, 1)
    assert not result.violations, result.describe()
