"""A simulated cluster without a nemesis, for tests of whole nodes."""

import asyncio
from collections.abc import Awaitable, Callable

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeRequest, ChangeResponse, ClusterOperation
from ringhold.node.node import RunningNode
from ringhold.ring.topology import NodeState, Topology

from ..checkers.invariants import checking_invariants
from .health import leader_of
from .loop import holds_within, simulate, wait_until
from .machines import Machine
from .membership_nemesis import newest_topology
from .simulator import Simulator


class FaultFreeCluster:
    """Three nodes, and those that a test adds."""

    def __init__(self, simulator: Simulator) -> None:
        self.simulator = simulator
        self.machines = simulator.machines

    @property
    def topology(self) -> Topology:
        topology = newest_topology(self.machines)
        assert topology is not None
        return topology

    def node(self, name: str) -> RunningNode:
        node = self.machine(name).node
        assert node is not None
        return node

    def machine(self, name: str) -> Machine:
        return next(machine for machine in self.machines if machine.name == name)

    def state(self, name: str) -> NodeState | None:
        node = self.topology.node(self.machine(name).node_id)
        return node.state if node else None

    async def run_on(self, name: str, work: Callable[[RunningNode], Awaitable[object]]) -> object:
        """Await work in the process of a node."""
        process = self.machine(name).process
        assert process is not None
        return await process.run(asyncio.ensure_future, work(self.node(name)))

    async def change_topology(
        self, *changes: ClusterOperation, dry_run: bool = False, through: str = "n2"
    ) -> ChangeResponse:
        request = ChangeRequest(operations=changes, dry_run=dry_run)
        clock = self.machine(through).clock
        answer = await self.run_on(
            through, lambda node: node.rebalancing.admin_commands.execute(request, clock.now() + 10)
        )
        assert isinstance(answer, ChangeResponse)
        return answer

    async def join(self, node_name: str = "") -> Machine:
        machine = self.simulator.new_machine(node_name)
        self.machines.append(machine)
        machine.boot()
        await self.wait_until(lambda: self.topology.node(machine.node_id) is not None)
        return machine

    async def wait_until_settled(self) -> None:
        await self.wait_until(lambda: self.topology.is_settled)

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        assert await holds_within(60, condition), self.topology

    def nodes_holding(self, group: int) -> set[str]:
        leader = leader_of(group, self.machines)
        names = {machine.node_id: machine.name for machine in self.machines}
        return {names[node] for node in leader.configuration.members} if leader is not None else set()

    async def write_records(self, count: int, timeout_s: float = 5) -> None:
        clock = self.machine("n1").clock
        for number in range(count):
            request = kv_pb2.SetRequest(key=b"key:%d" % number, value=b"value:%d" % number)
            await self.run_on("n1", lambda node, r=request: node.gateway.mutate(r, clock.now() + timeout_s))  # type: ignore[misc]

    async def check_records(self, count: int, through: str) -> None:
        clock = self.machine(through).clock
        for number in range(count):
            request = kv_pb2.GetRequest(key=b"key:%d" % number)
            get = lambda node, r=request: node.gateway.get(r, clock.now() + 5)  # noqa: E731
            answer = await self.run_on(through, get)
            assert isinstance(answer, kv_pb2.GetResponse)
            assert answer.value == b"value:%d" % number


def run_without_faults(scenario: Callable[[FaultFreeCluster], Awaitable[None]]) -> None:
    """Run a scenario on three nodes that are ready. All invariants are checked."""

    async def live() -> None:
        with checking_invariants() as checker:
            simulator = Simulator(0, checker)
            cluster = FaultFreeCluster(simulator)
            for machine in cluster.machines:
                machine.boot()
            await wait_until(lambda: all(machine.is_ready for machine in cluster.machines))
            await scenario(cluster)
            assert simulator.history.violations == []

    simulate(live())
