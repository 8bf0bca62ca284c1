"""Losing one host or zone loses no quorum, at any step of a move within it or of a change of the replication factor."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from itertools import product
from random import Random
from typing import Any, NamedTuple

import pytest
from simulation.checkers.invariants import checking_invariants
from simulation.workloads.workload import WorkloadSettings
from simulation.world import seams
from simulation.world.fault_free import FaultFreeCluster
from simulation.world.healing_cluster import run
from simulation.world.health import leader_of
from simulation.world.loop import holds_within, simulate
from simulation.world.machines import Machine
from simulation.world.patches import patched
from simulation.world.simulator import Simulator, run_scenario
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.raft.replica import Replica
from ringhold.ring.topology import NodeState

pytestmark = pytest.mark.long

RECORDS = 10
LONG = pytest.mark.long
EXHAUSTIVE = pytest.mark.exhaustive


class Change(NamedTuple):
    """`places` has the host or zone of each node."""

    places: str
    factor_before: int
    factor: int
    leaving: str = ""

    async def prepare(self, simulator: Simulator, label: str = "host") -> FaultFreeCluster:
        cluster = FaultFreeCluster(simulator)
        for machine, place in zip(cluster.machines, self.places, strict=True):
            setattr(machine, label, place)
            machine.boot()
        await simulator.wait_until_healthy()
        if self.factor_before != cluster.topology.replication_factor:
            await cluster.change_topology(ClusterOperation(replication_factor=self.factor_before))
            await cluster.wait_until_settled()
        return cluster

    async def begin(self, cluster: FaultFreeCluster) -> None:
        moves = [ClusterOperation(decommission=self.leaving)] if self.leaving else []
        await cluster.change_topology(ClusterOperation(replication_factor=self.factor), *moves)


CHANGES = {
    "move": Change("abca", 3, 3, leaving="n4"),
    "3 to 5": Change("abcab", 3, 5),
    "5 to 3": Change("abcab", 5, 3),
    "5 to 7": Change("abcabca", 5, 7),
    "7 to 5": Change("abcabca", 7, 5),
    "3 to 5 and a move": Change("abcaba", 3, 5, leaving="n4"),
    "5 to 3 and a move": Change("abcaba", 5, 3, leaving="n4"),
}


def at_step(step: int, after_s: float, fault: Callable[[], None]) -> AbstractContextManager[None]:
    """Calls `fault` `after_s` after the first group has appended its n-th change of voters."""
    loop, changed = asyncio.get_running_loop(), []
    is_due = loop.create_future()

    def make(original: Any) -> Any:
        def append(self: Replica[Any], configuration: Configuration, *others: Any) -> bool:
            before = self.configuration
            is_appended = original(self, configuration, *others)
            if is_appended and configuration.halves != before.halves:
                changed.append(self.group)
                if changed.count(self.group) == step and not is_due.done():
                    is_due.set_result(None)
            return is_appended

        return append

    is_due.add_done_callback(lambda _: loop.call_later(after_s, fault))
    return patched(seams.REPLICA_APPEND_CONFIGURATION, make)


def cut_power(machines: list[Machine]) -> None:
    for machine in machines:
        machine.crash(0.0, silently=True)


async def change_and_lose(
    name: str, label: str, lost: str, step: int, after_s: float, restarted: str = ""
) -> list[str]:
    """The place `lost` fails for good, and `restarted` for a second. Returns what went wrong."""
    with checking_invariants() as checker:
        change = CHANGES[name]
        simulator = Simulator(0, checker, len(change.places))
        cluster = await change.prepare(simulator, label)
        await cluster.write_records(RECORDS)
        victims = [machine for machine in cluster.machines if getattr(machine, label) in lost + restarted]
        with at_step(step, after_s, lambda: cut_power(victims)):
            await change.begin(cluster)
            await cluster.wait_until(lambda: not any(machine.is_up for machine in victims))
        await pass_time(1)
        for machine in victims:
            if getattr(machine, label) in restarted:
                machine.boot()
        await pass_time(2)  # a leader without a majority has stepped down by then
        if not await holds_within(8, lambda: len(plain_configurations(cluster)) == len(cluster.topology.groups)):
            return [*map(str, simulator.history.violations), "a group is stuck"]
        await cluster.check_records(RECORDS, "n2" if lost == "c" else "n3")
        return [*map(str, simulator.history.violations)]


def plain_configurations(cluster: FaultFreeCluster) -> list[Configuration]:
    """Those of the groups that have a leader, and are not joint."""
    leaders = filter(None, (leader_of(group, cluster.machines) for group in cluster.topology.groups))
    return [leader.configuration for leader in leaders if not leader.configuration.is_joint]


@pytest.mark.ci_variants("move-zone-a-1-0.004", "3 to 5-host-a-1-0.002")
@pytest.mark.parametrize(
    ("change", "label", "lost", "step", "after_s"),
    [
        ("move", "zone", "a", 1, 0.004),
        ("3 to 5", "host", "a", 1, 0.002),
        pytest.param("5 to 3", "zone", "b", 1, 0.004, marks=LONG),
        pytest.param("3 to 5 and a move", "zone", "a", 2, 0.0, marks=LONG),
        *(pytest.param(*each, marks=EXHAUSTIVE) for each in product(CHANGES, ["host"], "abc", (1, 2), [0.004])),
    ],
)
def test_every_group_survives_the_loss(change: str, label: str, lost: str, step: int, after_s: float) -> None:
    assert simulate(change_and_lose(change, label, lost, step, after_s)) == []


@pytest.mark.ci_variants("1")
@LONG
@pytest.mark.parametrize("step", [1, 2])
def test_every_group_survives_the_loss_although_all_other_hosts_restart(step: int) -> None:
    assert simulate(change_and_lose("move", "host", "a", step, 0.02, restarted="bc")) == []


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("change", "lost"),
    [("move", "a"), pytest.param("3 to 5", "a", marks=LONG), pytest.param("5 to 3", "a", marks=LONG)],
)
def test_single_steps_lose_the_quorum_and_break_the_invariant(change: str, lost: str) -> None:
    with patched(seams.SPREAD_MAY_CHANGE_ALONE, lambda _: lambda *_: True):
        violations = simulate(change_and_lose(change, "host", lost, 1, 0.1))
    assert "would lose its majority with" in violations[0]
    assert violations[-1] == "a group is stuck"


@pytest.mark.exhaustive
@LONG
def test_a_move_ends_although_no_other_node_accepts_a_leadership() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await CHANGES["move"].prepare(cluster.simulator)
        for name in ("n1", "n2", "n3"):
            cluster.node(name).replication.transfers.set_leadership_blocker("a test", True)
        await pass_time(2)
        assert cluster.node("n4").groups.led_groups
        await CHANGES["move"].begin(cluster)
        await cluster.wait_until(lambda: cluster.state("n4") is NodeState.REMOVED)

    run(scenario, founders=4)


@pytest.mark.exhaustive
@LONG
def test_a_fourth_replica_is_copied_but_does_not_vote_while_the_node_of_the_fifth_is_down() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await CHANGES["3 to 5"].prepare(cluster.simulator)
        groups, absent = cluster.topology.groups, cluster.machine("n5")
        lacking = sum(absent.node_id not in cluster.topology.targets_of(group) for group in groups)
        assert lacking

        def shapes() -> list[tuple[int, int]]:
            return sorted((len(each.voters), len(each.learners)) for each in plain_configurations(cluster))

        cut_power([absent])
        await pass_time(15)
        await CHANGES["3 to 5"].begin(cluster)
        await cluster.wait_until(lambda: shapes() == [(3, 1)] * lacking + [(5, 0)] * (len(groups) - lacking))
        await pass_time(2)
        assert shapes().count((3, 1)) == lacking
        absent.boot()
        await cluster.wait_until(lambda: shapes() == [(5, 0)] * len(groups))

    run(scenario, founders=5)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [pytest.param(seed, marks=EXHAUSTIVE if seed else LONG) for seed in range(14)])
def test_no_request_fails_while_voters_change_and_a_host_fails(seed: int) -> None:
    rng, change = Random(seed), [*CHANGES.values()][seed % len(CHANGES)]

    async def scenario(simulator: Simulator) -> None:
        cluster, lost = await change.prepare(simulator), rng.choice("aabc")
        victims = [machine for machine in cluster.machines if machine.host == lost]
        for client in simulator.clients:
            client.endpoints = tuple(each.grpc_address for each in cluster.machines[:3] if each not in victims)
        is_over, settings = False, WorkloadSettings(0.1, 10.0, may_fail=False)
        working = asyncio.gather(*(client.run(settings, lambda: is_over) for client in simulator.clients[:3]))
        with at_step(rng.randint(1, 2), rng.choice((0.0, 0.002, 0.05)), lambda: cut_power(victims)):
            await change.begin(cluster)
            await cluster.wait_until(lambda: not any(machine.is_up for machine in victims))
        await pass_time(12)
        for machine in victims:
            if cluster.state(machine.name) is NodeState.REMOVED:
                cluster.machines.remove(machine)  # its replicas stay as they were at the power cut
            else:
                machine.boot()
        await cluster.wait_until_settled()
        is_over = True
        await working
        await simulator.read_all()

    result = run_scenario(scenario, seed, founders=len(change.places))
    assert not result.violations, result.describe()
