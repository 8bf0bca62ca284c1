"""Copies of disks never take the place of the originals, however often they are restarted (P11)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from itertools import product

import pytest
from simulation.checkers.invariants import InvariantChecker
from simulation.world.fault_free import FaultFreeCluster
from simulation.world.loop import simulate
from simulation.world.machines import Machine
from simulation.world.simulator import Simulator
from support.virtual_time import pass_time

from ringhold.node.cluster.membership.identity_conflict import IdentityConflict

pytestmark = pytest.mark.long

RESTARTS = 12


def run_with_copies(scenario: Callable[[FaultFreeCluster], Awaitable[None]]) -> None:
    """Without the checkers of Raft, for which copies that form a cluster are second leaders. No original may stop."""

    async def live() -> None:
        simulator = Simulator(0, InvariantChecker())
        simulator._peer_network.on_raft_frame = lambda sender, peer_id, frame: None
        await start(simulator.machines)
        await scenario(FaultFreeCluster(simulator))
        assert simulator.history.violations == []

    simulate(live())


async def start(machines: Sequence[Machine]) -> None:
    for machine in machines:
        machine.boot()
    await pass_time(3)


async def stop(machines: Sequence[Machine]) -> None:
    await asyncio.gather(*(machine.stop() for machine in machines if machine.is_up))


def exit_on_conflict(machine: Machine, conflicts: list[IdentityConflict]) -> None:
    def exit_process(conflict: IdentityConflict) -> None:
        conflicts.append(conflict)
        machine.crash(0.0, silently=False)

    machine.on_identity_conflict = exit_process


def copy_disks(cluster: FaultFreeCluster, conflicts: list[IdentityConflict]) -> list[Machine]:
    """Machines at other addresses, which are each other's seeds."""
    copies = [cluster.simulator._clone_machine(machine) for machine in cluster.machines]
    for copy, machine in zip(copies, cluster.machines, strict=True):
        copy.environment = replace(copy.environment, seeds=tuple(each.http_address for each in copies))
        copy.restore(machine.backup())
        exit_on_conflict(copy, conflicts)
    return copies


async def check_originals(cluster: FaultFreeCluster, records: int) -> None:
    """They know only each other, and have all records."""
    await cluster.simulator.wait_until_healthy()
    addresses = {machine.http_address for machine in cluster.machines}
    for machine in cluster.machines:
        assert {member.node.http_address for member in machine.node.membership.gossip.members()} == addresses
        await cluster.check_records(records, machine.name)


@pytest.mark.exhaustive
@pytest.mark.parametrize("runs_apart", [False, True])
@pytest.mark.parametrize("is_stopped", [True, False], ids=["of a stopped cluster", "of a running cluster"])
def test_restarted_copies_of_a_cluster_stop_no_original(is_stopped: bool, runs_apart: bool) -> None:
    """Also if they have first run apart, to higher generations and batches, and if the originals restart meanwhile."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        originals, network, conflicts = cluster.machines, cluster.simulator.network, []
        await cluster.write_records(5)
        await stop(originals if is_stopped else [])
        copies = copy_disks(cluster, conflicts)
        await start(originals if is_stopped else [])
        await cluster.write_records(20)
        await pass_time(1)
        if runs_apart:
            for copy, original in product(copies, originals):
                network.block(copy.name, original.name)
                network.block(original.name, copy.name)
            for _ in range(3):
                await start(copies)
                await stop(copies)
            assert copies[0].mark.read().position > originals[0].mark.read().position
            network.heal_all()
            for copy in copies:
                copy.environment = originals[0].environment
        for restart in range(RESTARTS // 3):
            await start(copies)
            if restart == 1:
                await stop(originals)
                await start(originals)
            await stop(copies)
        await start(copies)
        await check_originals(cluster, 20)
        assert runs_apart or conflicts

    run_with_copies(scenario)


@pytest.mark.ci_variants("in place-it dials")
@pytest.mark.parametrize("rank", [0, 2], ids=["it dials", "it is dialled"])
@pytest.mark.parametrize("is_moved", [False, True], ids=["in place", "at another address"])
def test_a_disk_that_was_rolled_back_is_caught_at_each_start(is_moved: bool, rank: int) -> None:
    """Its generation and its batches rise with each start. The right disk is accepted afterwards."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        machine, conflicts = sorted(cluster.machines, key=lambda each: each.node_id)[rank], []
        await stop([machine])
        old = machine.backup()
        await start([machine])
        await cluster.write_records(1)
        await stop([machine])
        current = machine.backup()
        restored = cluster.simulator._clone_machine(machine) if is_moved else machine
        restored.restore(old)
        exit_on_conflict(restored, conflicts)
        for _ in range(RESTARTS):
            await start([restored])
            assert not restored.is_up
        assert all("Delete no data" in str(conflict) for conflict in conflicts)
        machine.on_identity_conflict = None
        machine.restore(current)
        await start([machine])
        await check_originals(cluster, 1)

    run_with_copies(scenario)


@pytest.mark.parametrize("rank", [0, 2], ids=["it dials", "it is dialled"])
def test_a_node_that_has_restarted_unseen_and_moved_is_accepted(rank: int) -> None:
    """Its first hello is about another start than the others know."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        machine = sorted(cluster.machines, key=lambda each: each.node_id)[rank]
        await cluster.write_records(5)
        await stop([machine])
        for other in cluster.machines:
            cluster.simulator.network.block(machine.name, other.name)
            cluster.simulator.network.block(other.name, machine.name)
        for loss_share in (0.0, 1.0, 0.0):
            machine.boot()
            await pass_time(0.0001)
            machine.crash(loss_share, silently=False)
        moved = cluster.simulator._clone_machine(machine)
        moved.restore(machine.backup())
        cluster.machines[cluster.machines.index(machine)] = moved
        await start([moved])
        await check_originals(cluster, 5)

    run_with_copies(scenario)
