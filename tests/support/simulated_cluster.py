"""A cluster of whole nodes in virtual time, without the faults and the workload of the simulator."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from random import Random

from simulation.checkers.invariants import InvariantChecker
from simulation.world.clocks import SimulatedClock
from simulation.world.loop import SimulationLoop
from simulation.world.machines import PARTITIONS, Machine
from simulation.world.trace import Trace
from simulation.world.wiring import Wiring
from support.fake_device import FakeDevice
from support.gate import Gate
from support.invariants import asserting_invariants
from support.memory_engine import MemoryEngine
from support.virtual_time import eventually

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.node import RunningNode
from ringhold.node.state.datadir.disk_space import DiskSpace
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import FEATURE_LEVEL, SYSTEM_GROUP, group_of_partition

DEADLINE_S = 10.0


class UsedDevice(FakeDevice):
    """A device that has nothing on it but the rows of a machine's engine."""

    def __init__(self, machine: Machine, total_bytes: int) -> None:
        super().__init__(total_bytes, total_bytes)
        self._machine = machine

    async def disk_space(self) -> DiskSpace:
        self.free_bytes = max(0, self.total_bytes - self._machine.engine.stats().disk_bytes)
        return DiskSpace(self.free_bytes, self.total_bytes)


class SimulatedCluster:
    """Simulated machines that form a cluster. A node whose storage fails crashes, as its process would."""

    def __init__(self, count: int, checker: InvariantChecker) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)
        self.failures: list[tuple[str, BaseException]] = []
        self.wiring = Wiring(checker, Random(1), Trace(loop.time), checker.on_violation)
        around = self.wiring.environment(count, Limits(), self._failed)
        self.gates = [Gate() for _ in range(count)]
        self.machines = [
            Machine(
                f"n{number}", around, Random(number), SimulatedClock(loop.time, Random(number)), f"id-{number}", count
            )
            for number in range(1, count + 1)
        ]
        for machine, gate in zip(self.machines, self.gates, strict=True):
            machine.engine = MemoryEngine(before_sync=gate.wait)

    def _failed(self, machine: Machine, part: str, error: BaseException) -> None:
        self.failures.append((machine.name, error))
        machine.crash(0.0, silently=False)

    def node(self, number: int) -> RunningNode:
        node = self.machines[number].node
        assert node is not None
        return node

    def led_by(self, number: int) -> Sequence[int]:
        return self.node(number).groups.led_groups

    def key_of(self, number: int) -> bytes:
        """A key whose partition the node prefers to lead."""
        topology, node_id = self.node(number).topology_store.topology, self.machines[number].node_id
        keys = (b"key:%d" % count for count in range(1_000))
        return next(key for key in keys if topology.targets[partition_of(key, PARTITIONS)][0] == node_id)

    def leads_its_share(self, number: int) -> bool:
        """Whether the node leads all groups that prefer it."""
        topology, node_id = self.node(number).topology_store.topology, self.machines[number].node_id
        preferring = {
            group_of_partition(partition) for partition, targets in enumerate(topology.targets) if targets[0] == node_id
        }
        return preferring <= set(self.led_by(number)) - {SYSTEM_GROUP}


@asynccontextmanager
async def cluster(
    count: int = 3,
    sizes: Sequence[int] = (),
    without_leases: Sequence[int] = (),
    *,
    level: int = FEATURE_LEVEL,
    violates: str | None = None,
) -> AsyncIterator[SimulatedCluster]:
    """A running cluster in which each node leads the groups that prefer it. `sizes`: of the disks.

    A violated invariant fails the test. One that does damage on purpose gives the pattern of what that `violates`.
    """
    with asserting_invariants(violates) as checker:
        made = SimulatedCluster(count, checker)
        made.machines[0].environment.releases.choose = lambda _: level
        for number in without_leases:
            made.machines[number].reads = "quorum"
        for machine, size in zip(made.machines, sizes, strict=False):
            machine.device = UsedDevice(machine, size)
        try:
            for machine in made.machines:
                machine.boot()
            await eventually(lambda: all(machine.is_ready for machine in made.machines))
            await eventually(lambda: all(made.leads_its_share(number) for number in range(count)))
            yield made
        finally:
            for machine in made.machines:
                if machine.is_up:
                    machine.crash(0.0, silently=True)


async def put(node: RunningNode, key: bytes, value: bytes = b"v") -> int:
    response = await node.gateway.mutate(kv_pb2.SetRequest(key=key, value=value), node._clock.now() + DEADLINE_S)
    return response.version


async def value_of(node: RunningNode, key: bytes) -> bytes:
    return (await node.gateway.get(kv_pb2.GetRequest(key=key), node._clock.now() + DEADLINE_S)).value


async def remove(node: RunningNode, key: bytes) -> bool:
    return (await node.gateway.mutate(kv_pb2.DeleteRequest(key=key), node._clock.now() + DEADLINE_S)).existed
