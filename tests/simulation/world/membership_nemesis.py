"""Changes the members of the cluster while other faults are injected: nodes join, leave and are replaced.

Changes are sent to any node that is ready and are repeated until they are accepted, as a client would do. The nemesis
waits for their effect for a limited time, because other faults can delay it.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeRequest, ClusterOperation
from ringhold.node.state.storage.engine import EngineFailed
from ringhold.ring.topology import NodeState, Topology

from .health import leader_of
from .loop import holds_within
from .machines import PARTITIONS, Machine
from .trace import Trace

MEMBERS_MIN = 4
"""A node may leave only if at least this many are there, because three replicas must remain."""

MEMBERS_MAX = 5
CHANGE_S_MAX = 5.0
CHANGE_RETRIES_S_MAX = 20.0
"""How long a change is repeated until it is accepted."""

DECOMMISSION_S_MAX = 40.0
RECOMMISSION_CHANCE = 0.3
REPLICATION_FACTORS = (3, 3, 4, 5)


class MembershipNemesis:
    """Changes the members. `new_machine(node_name)` creates a machine, with a node of that name if one is given."""

    def __init__(
        self,
        machines: list[Machine],
        new_machine: Callable[[str], Machine],
        rng: random.Random,
        trace: Trace,
        report_violation: Callable[[str], None],
    ) -> None:
        self._report_violation = report_violation
        self._machines = machines
        self._new_machine = new_machine
        self._rng = rng
        self._trace = trace
        self._is_decommissioning = False
        self._told_to_leave: set[str] = set()
        """The names of the nodes for which a decommission or a removal was sent."""
        self._kinds: Mapping[Callable[[], Coroutine[Any, Any, None]], int] = {
            self.join: 4,
            self.decommission_one: 6,
            self._cordon: 1,
            self._change_replication_factor: 1,
        }

    def random_change(self) -> Coroutine[Any, Any, None]:
        """One of the changes. It does nothing if the size of the cluster does not allow it."""
        (change,) = self._rng.choices(list(self._kinds), weights=list(self._kinds.values()))
        return change()

    async def join(self, node_name: str = "") -> None:
        """Add a machine. If `node_name` is given, its node replaces the dead node of that name."""
        if node_name or len(self._machines) < MEMBERS_MAX:
            machine = self._new_machine(node_name)
            self._record("node added", f"{machine.name}, named {machine.node_name or machine.name}")
            self._machines.append(machine)
            machine.boot()

    async def decommission_one(self) -> None:
        """Decommission a node and retire its machine when the node is removed. Some are recommissioned instead."""
        machine = self.pick_removable()
        if machine is not None:
            await self.decommission(machine)

    def pick_removable(self) -> Machine | None:
        """A machine that the cluster can do without; None if there is none."""
        able = [
            machine for machine in self._machines if not machine.is_damaged and state_of(machine) is NodeState.NORMAL
        ]
        return None if self._is_decommissioning or len(able) < MEMBERS_MIN else self._rng.choice(able)

    async def decommission(self, machine: Machine) -> None:
        self._is_decommissioning = True
        self._record("decommission", machine.name)
        leave = ClusterOperation(decommission=machine.node_name or machine.name)
        if not await self.change_topology(leave) and self._is_factor_raised():  # do what the refusal advises
            self._record("replication factor", str(min(REPLICATION_FACTORS)))
            await self.change_topology(ClusterOperation(replication_factor=min(REPLICATION_FACTORS)))
            await self.change_topology(leave)
        if self._rng.random() < RECOMMISSION_CHANCE:
            await asyncio.sleep(self._rng.uniform(0, 3))
            self._record("recommission", machine.name)
            await self.change_topology(ClusterOperation(recommission=machine.node_name or machine.name))
        elif await holds_within(DECOMMISSION_S_MAX, lambda: self.is_removed(machine)):
            self.check_left_all_groups(machine)
        self.retire_removed_machines()
        self._is_decommissioning = False

    def _is_factor_raised(self) -> bool:
        topology = newest_topology(self._machines)
        return topology is not None and topology.replication_factor > min(REPLICATION_FACTORS)

    def check_left_all_groups(self, machine: Machine) -> None:
        """A node may become REMOVED only when no committed configuration contains it."""
        for group in range(PARTITIONS + 1):
            leader = leader_of(group, self._machines)
            if leader is not None and machine.node_id in leader.configuration.members:
                self._report_violation(
                    f"{machine.name} is removed, but still a member of group {group}: {leader.configuration}"
                )

    async def remove(self, machine: Machine) -> None:
        """Remove the node of a machine that is lost permanently."""
        self._record("removal", machine.name)
        await self.change_topology(ClusterOperation(remove=machine.node_name or machine.name))

    def retire_removed_machines(self) -> None:
        """Retire the machines whose nodes were removed. Their processes would exit by themselves."""
        for machine in [each for each in self._machines if self.is_removed(each)]:
            if (machine.node_name or machine.name) not in self._told_to_leave:
                self._report_violation(f"{machine.name} is removed without a command")
            self._trace.count("node removed")
            self._trace.record("nemesis", f"{machine.name} is removed")
            if machine.is_up:
                machine.crash(0.0, silently=False)
            machine.is_retired = True
            self._machines.remove(machine)

    async def _cordon(self) -> None:
        machine = self._rng.choice(self._machines)
        self._record("cordon", machine.name)
        await self.change_topology(ClusterOperation(cordon=machine.node_name or machine.name))
        await asyncio.sleep(self._rng.uniform(1, 6))
        await self.change_topology(ClusterOperation(uncordon=machine.node_name or machine.name))

    async def _change_replication_factor(self) -> None:
        number = self._rng.choice(REPLICATION_FACTORS)
        self._record("replication factor", str(number))
        await self.change_topology(ClusterOperation(replication_factor=number))

    async def change_topology(self, change: ClusterOperation) -> bool:
        """Repeat a change until it is accepted or refused. Whether it was accepted in time."""
        if leaving := change.decommission or change.remove:
            self._told_to_leave.add(leaving)
        loop = asyncio.get_running_loop()
        end = loop.time() + CHANGE_RETRIES_S_MAX
        while loop.time() < end:
            answer = await self._try_change(change)
            if answer is not None:
                return answer
            await asyncio.sleep(0.5)
        return False

    async def _try_change(self, change: ClusterOperation) -> bool | None:
        """Whether the change was accepted; None if that is unknown."""
        able = [machine for machine in self._machines if machine.is_ready]
        if not able:
            return None
        machine = self._rng.choice(able)
        process, node = machine.process, machine.node
        assert process is not None
        assert node is not None
        request = ChangeRequest(operations=[change])
        changed = node.rebalancing.admin_commands.execute(request, machine.clock.now() + CHANGE_S_MAX)
        answer = process.run(asyncio.ensure_future, changed)
        if not await holds_within(CHANGE_S_MAX * 2, lambda: process.has_exited or answer.done()) or not answer.done():
            return None
        try:
            answer.result()
        except RingholdError as error:
            return False if error.reason in {"CHANGE_REFUSED", "NODE_UNKNOWN"} else None
        except EngineFailed as error:
            node.supervisor.report_failure("topology change", error)  # as the server's handlers do
            return None
        self._trace.count("topology change accepted")
        return True

    def lost_members(self) -> list[str]:
        """The sorted names of the nodes that are lost for good, and have been neither removed nor replaced."""
        topology, ids = newest_topology(self._machines), {machine.node_id for machine in self._machines}
        assert topology is not None
        members = (node for node in topology.nodes if node.state is not NodeState.REMOVED)
        return sorted(node.name for node in members if node.id not in ids)

    def is_leaving(self, machine: Machine) -> bool:
        """Also if its node is removed already, and only the machine is left."""
        return self._newest_state(machine) in (NodeState.LEAVING, NodeState.REMOVED)

    def is_removed(self, machine: Machine) -> bool:
        return self._newest_state(machine) is NodeState.REMOVED

    def _newest_state(self, machine: Machine) -> NodeState | None:
        topology = newest_topology(self._machines)
        node = topology.node(machine.node_id) if topology else None
        return node.state if node else None

    def _record(self, kind: str, what: str) -> None:
        self._trace.count(f"fault: {kind}")
        self._trace.record("nemesis", f"{kind}: {what}")


def newest_topology(machines: list[Machine]) -> Topology | None:
    """The latest topology that any running node has adopted."""
    known = [machine.node.topology_store.current for machine in machines if machine.node is not None]
    return max((topology for topology in known if topology), key=lambda each: each.epoch, default=None)


def state_of(machine: Machine) -> NodeState | None:
    """The state of a running node in its own topology."""
    topology = machine.node.topology_store.current if machine.node is not None else None
    node = topology.node(machine.node_id) if topology else None
    return node.state if node else None
