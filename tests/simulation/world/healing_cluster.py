"""A simulated cluster that heals within seconds."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from itertools import product
from typing import Any

from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import SYSTEM_GROUP, NodeState, group_of_partition

from ..checkers.invariants import checking_invariants
from .fault_free import FaultFreeCluster
from .health import leader_of
from .loop import simulate
from .machines import Machine
from .simulator import Simulator

HEAL_AFTER_S = 3
LONG_ENOUGH_S = 2 * HEAL_AFTER_S + 8
"""For gossip to find a dead node, and for the cluster to vacate it if it were going to."""


class HealingCluster(FaultFreeCluster):
    """`places` has a `host` or a `host:zone` for each founder."""

    async def start(self, places: Sequence[str] = (), heal_after_s: int = HEAL_AFTER_S) -> None:
        for machine, place in zip(self.machines, places, strict=False):
            machine.host, _, machine.zone = place.partition(":")
        for machine in self.machines:
            machine.environment = replace(machine.environment, heal_after_s=heal_after_s)
            machine.boot()
        await self.simulator.wait_until_healthy()

    @property
    def survivor(self) -> str:
        return next(machine.name for machine in self.machines if machine.is_ready)

    @property
    def system_leader(self) -> Machine:
        leader = leader_of(SYSTEM_GROUP, self.machines)
        return next(machine for machine in self.machines if machine.node_id == leader.node_id)

    def kill(self, *names: str) -> None:
        for name in names:
            self.machine(name).crash(1.0, silently=False)

    def separate(self, some: Sequence[Machine], others: Sequence[Machine]) -> None:
        """Block the links between two sets of nodes. Clients still reach all of them."""
        for one, other in product(some, others):
            self.simulator.network.block(one.name, other.name)
            self.simulator.network.block(other.name, one.name)

    async def separate_leader_from_replicas(self, key: bytes) -> Machine:
        """Return the former leader of the key once the other replicas have replaced it. It reaches all other nodes."""
        group = group_of_partition(partition_of(key, self.topology.partitions))
        leader = next(each for each in self.machines if each.node.groups.is_leader(group))
        self.separate([leader], [self.machine(name) for name in sorted(self.nodes_holding(group) - {leader.name})])
        await pass_time(3)
        return leader

    async def call_through(self, gateway: Machine, request: object, timeout_s: float = 10.0) -> Any:
        """Make one call without retries."""
        return await self.simulator.clients[0]._network.call(gateway.grpc_address, request, timeout_s)

    async def change(self, **operation: object) -> None:
        await self.change_topology(ClusterOperation(**operation), through=self.survivor)

    async def status(self) -> cluster_pb2.StatusResponse:
        deadline = self.machine(self.survivor).clock.now() + 5
        return await self.run_on(self.survivor, lambda node: node.administration.status.status(deadline))

    async def waits(self) -> dict[str, list[str]]:
        return {wait.reason: list(wait.nodes) for wait in (await self.status()).healing.waits}

    async def problems(self) -> set[str]:
        return {problem.reason for problem in (await self.status()).problems}

    async def wait_until_healed(self, *names: str) -> None:
        await self.wait_until(lambda: all(self.state(name) is NodeState.VACATED for name in names))
        await self.wait_until_settled()
        await self.wait_until(lambda: self.node(self.survivor).topology_store.topology.is_settled)
        for group in self.topology.groups:
            await self.wait_until(lambda group=group: len(self.nodes_holding(group)) == 3)
            assert self.nodes_holding(group).isdisjoint(names)

    async def assert_waits(self, reason: str, *names: str) -> None:
        """Nothing is committed for long, and the status says why."""
        epoch = self.topology.epoch
        await pass_time(LONG_ENOUGH_S)
        assert await self.waits() == {reason: list(names)}
        assert self.topology.epoch == epoch


def run(scenario: Callable[[HealingCluster], Awaitable[None]], founders: int) -> None:
    async def live() -> None:
        with checking_invariants() as checker:
            simulator = Simulator(0, checker, founders)
            await scenario(HealingCluster(simulator))
            assert simulator.history.violations == [], simulator.history.violations

    simulate(live())
