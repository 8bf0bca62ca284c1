"""A run in which the nodes have two releases, and the feature level is raised while faults are injected.

The earlier release is the product with the lowest supported level as its `feature_level_max`. At each start a machine
picks a release, unless its data directory is pinned to a later one. After the faults the remaining nodes are upgraded
one by one, and no operation may fail (P14).

Each call comes from a user or from nobody, as if only some gateways knew the first user, and another user tries to
abort some of them.
"""

import asyncio
import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.api.proto.ringhold.v1.kv_pb2 import ResolveRequest
from ringhold.node.requests.gateway.gateway import Gateway
from ringhold.node.state.statemachine.catalog import INDEX_COMMAND, parse_index_command
from ringhold.node.state.statemachine.operations import (
    CONDITIONAL,
    FIT_HISTORY,
    GUARD,
    LEADER_KINDS,
    parse_command,
)
from ringhold.node.state.statemachine.topology import decode_change
from ringhold.ring.access import permissions_of
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN, SYSTEM_GROUP, NodeState

from ..workloads.workload import WorkloadSettings
from .machines import Machine
from .membership_nemesis import newest_topology
from .patches import patched
from .seams import method
from .simulator import FAULT_FREE_S, RUN_S_MIN, RunResult, Simulator, run_scenario

OLD_LEVEL = FEATURE_LEVEL_MIN
NEW_RELEASE_CHANCE = 0.75
RAISE = ClusterOperation(raise_feature_level=True)

USER, RIVAL = permissions_of("user", ()), permissions_of("rival", ())
USER_CHANCE = 0.8
RIVAL_CHANCE = 0.2
RIVAL_TIMEOUT_S = 0.1


class MixedReleases:
    """Chooses the releases of the machines, and checks that none is in a cluster, or gets an entry, above its level."""

    def __init__(self, simulator: Simulator, seed: int) -> None:
        self._simulator = simulator
        self._machines = simulator.machines
        self._rng = random.Random(f"releases {seed}")
        self.choose = self._choose_randomly
        """Returns the highest level of the release that a machine starts with."""
        self._is_wanted = True
        for machine in self._machines:
            machine.environment.releases.choose = self._release_of
        self._frame_sent = simulator._peer_network.on_raft_frame
        simulator._peer_network.on_raft_frame = self._check_frame

    @property
    def level(self) -> int:
        topology = newest_topology(self._machines)
        return topology.feature_level if topology else 0

    def _release_of(self, machine: Machine) -> int:
        return FEATURE_LEVEL if machine.pinned_level > OLD_LEVEL else self.choose(machine)

    def _choose_randomly(self, machine: Machine) -> int:
        if machine.bootstrap_expect and not machine.is_formed:
            # One founding node has the earlier release, so that the cluster starts at its level.
            return OLD_LEVEL if machine.name.startswith("n1") else FEATURE_LEVEL
        return FEATURE_LEVEL if self._rng.random() < NEW_RELEASE_CHANCE else OLD_LEVEL

    def _check_frame(self, sender, peer_id, frame) -> None:
        self._frame_sent(sender, peer_id, frame)
        self.check_members()
        if not any(each.node_id == peer_id and self._runs_old_release(each) for each in self._machines):
            return
        for message in frame.messages:
            for entry in message.entries:
                if any(needed_level(message.group, each) > OLD_LEVEL for each in LogEntry.FromString(entry).commands):
                    self._simulator.wiring.violated(f"{peer_id} is sent a command that its release lacks")

    def check_members(self) -> None:
        topology = newest_topology(self._machines)
        if topology is None or topology.feature_level == OLD_LEVEL:
            return
        for machine in self._machines:
            node = topology.node(machine.node_id)
            if node is not None and node.state is not NodeState.REMOVED and machine.pinned_level <= OLD_LEVEL:
                self._simulator.wiring.violated(f"{machine.name} can run a release below the level of its cluster")

    @staticmethod
    def _runs_old_release(machine: Machine) -> bool:
        return machine.node is not None and machine.node.settings.feature_level_max == OLD_LEVEL

    async def try_to_raise(self) -> None:
        """Ask for the new level, again and again until `stop_trying`."""
        while self._is_wanted:
            await asyncio.sleep(self._rng.uniform(0.5, 3))
            if self.level == OLD_LEVEL and self._is_wanted:
                is_accepted = await self._simulator.membership._try_change(RAISE)
                if is_accepted is False:
                    self._simulator.trace.count("feature level refused")

    async def stop_trying(self, trying: "asyncio.Task[None]") -> None:
        self._is_wanted = False
        await trying

    def upgrade_refused_nodes(self) -> None:
        """From here on machines start with the new release. Restart those that the cluster may not admit."""
        self.choose = lambda machine: FEATURE_LEVEL
        for machine in self._machines:
            if self._runs_old_release(machine) and not machine.is_ready:
                machine.crash(0.0, silently=False)
                machine.boot()

    async def complete_upgrade(self) -> None:
        """Restart the nodes with the earlier release one after the other, and raise the level."""
        simulator = self._simulator
        for machine in [each for each in self._machines if self._runs_old_release(each)]:
            simulator.update_endpoints(machine)
            await asyncio.sleep(1)  # requests without retries that are on their way
            simulator.membership.retire_removed_machines()  # a decommission may end late
            if machine.is_retired:
                continue
            await machine.stop()
            machine.boot()
            await simulator.wait_until_healthy()
            simulator.update_endpoints()
            simulator.trace.count("node upgraded under load")
        await simulator.membership.change_topology(RAISE)
        self.check_members()
        if simulator.membership.lost_members():
            return  # a node is lost and was not removed, so the level must stay
        if self.level != FEATURE_LEVEL:
            simulator.history.add_violation(f"after the upgrade the level is {self.level}")


def needed_level(group: int, command: bytes) -> int:
    """The lowest feature level at which a command may be logged. It is stated here apart from the product's tables."""
    if group == SYSTEM_GROUP and command[:1] not in LEADER_KINDS:
        return decode_change(command).feature_level or OLD_LEVEL
    if command.startswith(INDEX_COMMAND):
        return 10 if parse_index_command(command).tracks_scalars else OLD_LEVEL
    levels = {FIT_HISTORY: 10, GUARD: 10}
    kinds = [kind & ~CONDITIONAL for kind, _, _ in parse_command(command).operations]
    return max((levels.get(kind, OLD_LEVEL) for kind in kinds), default=OLD_LEVEL)


def check_levels_of_entries(simulator: Simulator) -> None:
    """From now on, report each entry that a leader sends although it needs a higher level than any node knows of."""
    frame_sent, level = simulator._peer_network.on_raft_frame, OLD_LEVEL

    def check_frame(sender, peer_id, frame) -> None:
        nonlocal level
        frame_sent(sender, peer_id, frame)
        for message in frame.messages if level < FEATURE_LEVEL else ():
            for command in (each for entry in message.entries for each in LogEntry.FromString(entry).commands):
                is_topology = message.group == SYSTEM_GROUP and command[:1] not in LEADER_KINDS  # it raises the level
                if is_topology or (needed := needed_level(message.group, command)) <= level:
                    continue
                topology = newest_topology(simulator.machines)
                if needed > (level := max(level, topology.feature_level if topology else level)):
                    simulator.wiring.violated(f"at level {level}, group {message.group} logs what needs {needed}")

    simulator._peer_network.on_raft_frame = check_frame


@contextmanager
def calls_of_users(rng: random.Random) -> Iterator[None]:
    """Gateways serve most calls for USER. RIVAL may resolve the same request_id before."""
    resolve = Gateway.resolve

    def make(original):
        async def call(self, request, deadline):
            has_id = isinstance(getattr(request, "key", None), bytes) and request.request_id and request.anchor
            if has_id and rng.random() < RIVAL_CHANCE:
                same = ResolveRequest(key=request.key, request_id=request.request_id, anchor=request.anchor)
                with suppress(RingholdError):
                    await resolve(self, same, min(deadline, self.router.clock.now() + RIVAL_TIMEOUT_S), RIVAL)
            return await original(self, request, deadline, USER if rng.random() < USER_CHANCE else None)

        return call

    with ExitStack() as stack:
        for name in ("mutate", "transact", "batch", "delete_range", "resolve"):
            stack.enter_context(patched(method(getattr(Gateway, name)), make))
        yield


async def upgrade_under_faults(simulator: Simulator, releases: MixedReleases) -> None:
    for machine in simulator.machines:
        machine.boot()
    trying = asyncio.ensure_future(releases.try_to_raise())
    await simulator._run_with_faults()
    await releases.stop_trying(trying)
    if releases.level == FEATURE_LEVEL:
        simulator.trace.count("feature level raised under faults")
    releases.upgrade_refused_nodes()
    await simulator.wait_until_healthy()
    simulator.update_endpoints()
    await simulator._scrub()
    await simulator.end_pending_operations()
    upgrading = asyncio.ensure_future(releases.complete_upgrade())
    while not upgrading.done() or asyncio.get_running_loop().time() < RUN_S_MIN:
        await simulator.run_workload(WorkloadSettings(0.12, 10.0, may_fail=False), FAULT_FREE_S / 2)
    upgrading.result()
    await simulator.read_all()


def run_upgrade(seed: int, script=upgrade_under_faults) -> RunResult:
    """Run `script(simulator, releases)` on a cluster with mixed releases."""
    with calls_of_users(random.Random(f"users {seed}")):
        return run_scenario(lambda simulator: script(simulator, MixedReleases(simulator, seed)), seed)
