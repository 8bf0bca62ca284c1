"""Crashes one machine at one step of a join or a decommission: at every step, and every machine that is involved.

A run without a crash records the steps. Every other run has the same steps in the same order, up to its crash.
"""

import asyncio
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.node.state.raft.replica import Replica
from ringhold.ring.topology import SYSTEM_GROUP, NodeState

from ..world import seams
from ..world.health import leader_of
from ..world.loop import CURRENT_PROCESS, holds_within, wait_until
from ..world.machines import Machine
from ..world.membership_nemesis import newest_topology, state_of
from ..world.patches import patched
from ..world.simulator import RunResult, Simulator, run_scenario
from .workload import WorkloadSettings

SEED = 7
SETTINGS = WorkloadSettings(0.4, 4.0, may_fail=True)
JOIN_S_MAX = 60.0
AWAY_S = 1.0
DEATH_S_MAX = 20.0

LEAVING = "n1"

STEPS: Mapping[str, seams.Seam] = {
    "topology change committed": seams.TOPOLOGY_CHANGES_PROPOSE,
    "newer topology adopted": seams.TOPOLOGY_STORE_ADVANCE,
    "configuration appended": seams.REPLICA_APPEND_CONFIGURATION,
    "leadership transferred": seams.REPLICA_TRANSFER_LEADERSHIP,
    "replica made": seams.REPLICA_SET_CREATE_REPLICA,
    "chunk cut": seams.SNAPSHOT_ROWS_NEXT_ROWS,
    "installation started": seams.REPLICA_SET_BEGIN_INSTALL,
    "chunk stored": seams.SNAPSHOT_INSTALLER_WRITE,
    "snapshot installed": seams.REPLICA_SET_FINISH_INSTALL,
    "configuration applied": seams.REPLICA_SET_REMOVE_IF_NOT_MEMBER,
    "replica destroyed": seams.REPLICA_SET_DESTROY_REPLICA,
    "replica data deleted": seams.REPLICAS_DELETE_RANGES,
}
"""The steps of a move. A step is complete when its function returns."""

MAY_DO_NOTHING = ("replica made",)
"""Steps that did nothing if their function returns None."""


@dataclass(frozen=True, slots=True)
class Step:
    """A completed step. `machines` are the names of the machines involved, by role."""

    name: str
    machines: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Crash:
    """`machine` crashes right after step `at`, with or without its unsynced writes. It may be lost permanently."""

    at: int
    machine: str
    loses_unsynced: bool = False
    is_permanent: bool = False


@dataclass
class CrashRun:
    """Records the steps of a simulation, and crashes one machine at one of them."""

    crash: Crash | None = None
    steps: list[Step] = field(default_factory=list)
    simulator: Simulator | None = None
    """The simulation whose steps are recorded; None before and after that part."""
    lost: Machine | None = None

    async def run(self, simulator: Simulator) -> None:
        for machine in simulator.machines:
            machine.boot()
        await wait_until(lambda: all(machine.is_ready for machine in simulator.machines))
        is_over = False
        work = asyncio.gather(*(program.run(SETTINGS, lambda: is_over) for program in simulator.clients))
        await asyncio.sleep(3)
        self.simulator = simulator
        founders = len(simulator.machines)
        await self._join(simulator)
        if len(simulator.machines) == founders:  # one is lost, so a decommission would leave too few and be refused
            await self._join(simulator)
        await self._leave(simulator)
        self.simulator = None
        is_over = True
        await work
        if self.crash is not None and len(self.steps) <= self.crash.at:
            simulator.history.add_violation(f"there were only {len(self.steps)} steps")
        await simulator.wait_until_healthy()
        await simulator.end_pending_operations()
        simulator.update_endpoints()
        await simulator.read_all()

    async def _join(self, simulator: Simulator) -> None:
        await simulator.membership.join()
        joining = simulator.machines[-1]
        simulator.update_endpoints()
        if not await holds_within(JOIN_S_MAX, lambda: self._has_joined(simulator, joining)):
            simulator.history.add_violation(f"the join did not complete: {newest_topology(simulator.machines)}")
        await self._remove_lost(simulator)

    def _has_joined(self, simulator: Simulator, joining: Machine) -> bool:
        topology = newest_topology(simulator.machines)
        settled = topology is not None and topology.is_settled
        return self.lost is not None or (settled and state_of(joining) is NodeState.NORMAL)

    async def _leave(self, simulator: Simulator) -> None:
        leaving = next((machine for machine in simulator.machines if machine.name == LEAVING), None)
        if leaving is None:
            return
        await simulator.membership.change_topology(ClusterOperation(decommission=LEAVING))
        if not await holds_within(
            JOIN_S_MAX, lambda: self.lost is not None or simulator.membership.is_removed(leaving)
        ):
            simulator.history.add_violation(f"the node was not removed: {newest_topology(simulator.machines)}")
        has_lost = self.lost is not None
        await self._remove_lost(simulator)
        if leaving in simulator.machines:
            if has_lost and not simulator.membership.is_removed(leaving):
                await self._join(simulator)  # the removal has cancelled the decommission, because too few would remain
                await simulator.membership.change_topology(ClusterOperation(decommission=LEAVING))
            if not await holds_within(JOIN_S_MAX, lambda: simulator.membership.is_removed(leaving)):
                simulator.history.add_violation(f"the node is still not removed: {newest_topology(simulator.machines)}")
            simulator.membership.check_left_all_groups(leaving)
        simulator.membership.retire_removed_machines()

    async def _remove_lost(self, simulator: Simulator) -> None:
        """Remove the node of a machine that was lost permanently, as an operator would."""
        lost, self.lost = self.lost, None
        if lost is None:
            return
        await holds_within(DEATH_S_MAX, lambda: lost not in simulator.machines)
        while (topology := newest_topology(simulator.machines)) and (node := topology.node(lost.node_id)) is not None:
            if node.state is NodeState.REMOVED:
                break
            await simulator.membership.remove(lost)
            await asyncio.sleep(1)

    def step_taken(self, name: str, group: int | None) -> None:
        """Record a step of the running process."""
        simulator, process = self.simulator, CURRENT_PROCESS.get()
        if simulator is None or process is None:
            return
        number = len(self.steps)
        self.steps.append(Step(name, machines_involved(simulator, process.name, group)))
        if self.crash is not None and self.crash.at == number:
            self._schedule_crash(simulator, self.crash)

    def _schedule_crash(self, simulator: Simulator, crash: Crash) -> None:
        machine = next(machine for machine in simulator.machines if machine.name == crash.machine)
        process = machine.process
        assert process is not None, f"{machine.name} is down already"
        simulator.trace.record("nemesis", f"{crash}: {self.steps[-1]}")
        process.countdown, process.on_countdown = 1, lambda: self._crash(simulator, machine, crash)

    def _crash(self, simulator: Simulator, machine: Machine, crash: Crash) -> None:
        if machine.process is None:
            return  # the process has ended by itself since the step, because its node was removed
        machine.crash(1.0 if crash.loses_unsynced else 0.0, silently=crash.loses_unsynced)
        if crash.is_permanent:
            machine.is_retired = True
            simulator.machines.remove(machine)
            simulator.update_endpoints()
            self.lost = machine
        else:
            asyncio.get_running_loop().call_later(AWAY_S, machine.boot)


def machines_involved(simulator: Simulator, actor: str, group: int | None) -> dict[str, str]:
    """The running machines that are involved in a step, by role."""
    names: dict[str, str] = {"actor": actor, "joining": simulator.machines[-1].name, "leaving": LEAVING}
    for role, led in (("rebalancer", SYSTEM_GROUP), ("source", group)):
        leader = leader_of(led, simulator.machines) if led is not None else None
        names.update((role, each.name) for each in simulator.machines if leader and each.node_id == leader.node_id)
    up = {machine.name for machine in simulator.machines if machine.is_up}
    return {role: name for role, name in names.items() if name in up}


def group_of(arguments: Sequence[Any]) -> int | None:
    """The group of a step, according to its arguments."""
    owner, *rest = arguments
    if isinstance(owner, Replica):
        return owner.group
    first = rest[0] if rest else None
    if isinstance(first, Installation):
        return first.group
    return first if isinstance(first, int) else None


@contextmanager
def observing_steps(seen: Callable[[str, int | None], None]) -> Iterator[None]:
    """Call `step_taken` after each step during the block."""
    with ExitStack() as stack:
        for name, seam in STEPS.items():
            stack.enter_context(patched(seam, partial(observed, name, seen)))
        yield


def observed(name: str, seen: Callable[[str, int | None], None], original: Any) -> Any:
    """Wrap a function so that it reports each completed step."""
    if inspect.iscoroutinefunction(original):

        async def later(*arguments: Any, **named: Any) -> Any:
            result = await original(*arguments, **named)
            seen(name, group_of(arguments))
            return result

        return later

    def now(*arguments: Any, **named: Any) -> Any:
        result = original(*arguments, **named)
        if result or (result is None and name not in MAY_DO_NOTHING):
            seen(name, group_of(arguments))
        return result

    return now


def run_crash(crash: Crash | None = None) -> tuple[RunResult, Sequence[Step]]:
    """Run the scenario with or without a crash. Also returns the steps."""
    run = CrashRun(crash)
    with observing_steps(run.step_taken):
        result = run_scenario(run.run, SEED)
    return result, run.steps


def crashes(steps: Sequence[Step]) -> Iterator[Crash]:
    """A crash for each step and each machine involved."""
    for at, step in enumerate(steps):
        for machine in sorted(set(step.machines.values())):
            yield Crash(at, machine)


def variants(crash: Crash) -> Iterator[Crash]:
    """The process is killed; the power fails; the machine is lost permanently."""
    yield crash
    yield replace(crash, loses_unsynced=True)
    yield replace(crash, loses_unsynced=True, is_permanent=True)


def violations_of(crash: Crash) -> tuple[Crash, Sequence[str]]:
    """The crash and the violations of its run, for worker processes."""
    return crash, run_crash(crash)[0].violations
