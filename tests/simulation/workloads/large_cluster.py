"""A large cluster forms, loses a host and gains one under the mixed workload. No request may fail (P6).

In the usual runs of up to five nodes, nearly all pairs of nodes share a group. Here most pairs share none, and most
nodes are outside the system group. The host of the system group's leader loses power, another host joins, and the first
returns. Run it from tests/; the first command takes minutes:

    RINGHOLD_SIMULATED_PARTITIONS=256 python -m simulation large
    RINGHOLD_SIMULATED_PARTITIONS=32 python -m simulation large --hosts 4 --first 7

tests/cluster/membership/test_large_cluster.py takes real nodes through the same steps.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace

from ringhold.node.base.runtime.garbage_collector import collect_rarely
from ringhold.ring.topology import SYSTEM_GROUP

from ..world.health import underreplicated_group
from ..world.machines import PARTITIONS, PARTITIONS_VARIABLE, Machine
from ..world.membership_nemesis import newest_topology
from ..world.simulator import HEALING_S_MAX, RunResult
from ..world.transport import Session
from .mixed_run import MixedRun, run_mixed
from .swarm import Draw
from .workload import WorkloadSettings

HOSTS = 25
NODES_PER_HOST = 4
FEATURES = ("registers", "documents", "transactions", "patches", "batches", "plain_indexes", "unique_indexes", "bank")

LOAD = WorkloadSettings(0.1, 10.0, may_fail=False)
OPERATIONS_PER_PHASE = 60


class LargeRun:
    """The phases of one run. `report` gets a line at the end of each."""

    def __init__(self, run: MixedRun, report: Callable[[str], None]) -> None:
        self._run = run
        self._simulator = run.simulator
        self._machines = run.simulator.machines
        self._report = report
        self._is_loaded = True
        self._orphaned_sessions: list[Session] = []

    async def run(self) -> None:
        simulator = self._simulator
        for number, machine in enumerate(self._machines):
            machine.host = f"host{number // NODES_PER_HOST + 1}"
        await self._run.start()
        self._end_phase(f"{len(self._machines)} nodes with {PARTITIONS} partitions are healthy")

        clients = asyncio.gather(*(each.run(LOAD, lambda: not self._is_loaded) for each in simulator.clients))
        await self._serve()
        self._end_phase("they have served")

        killed = self._kill_host()
        await self._serve()
        self._end_phase(f"they have served without {killed[0].host}")

        added = self._add_host()
        await simulator._wait_until_none(lambda: self._unsettled(added), HEALING_S_MAX, "after a host was added")
        self._end_phase(f"{added[0].host} has its replicas")

        self._restart(killed)
        await simulator.wait_until_healthy()
        self._is_loaded = False
        await clients
        self._end_phase(f"{killed[0].host} is back, and {len(self._machines)} nodes are healthy")

        await self._run.finish()
        self._end_phase("all is read")

    async def _serve(self) -> None:
        """Wait until the clients have begun further operations, and every group has a leader."""
        history = self._simulator.history
        goal = history.operation_count + OPERATIONS_PER_PHASE

        def problem() -> str | None:
            return "the clients are stuck" if history.operation_count < goal else underreplicated_group(self._running)

        await self._simulator._wait_until_none(problem, LOAD.timeout_s, "after the start of a phase")

    @property
    def _running(self) -> list[Machine]:
        return [machine for machine in self._machines if machine.is_up]

    def _kill_host(self) -> list[Machine]:
        """The host of the system group's leader loses power, so that no peer is told."""
        host = next(each.host for each in self._machines if each.node.groups.is_leader(SYSTEM_GROUP))
        killed = [machine for machine in self._machines if machine.host == host]
        for client in self._simulator.clients:
            client.endpoints = tuple(each.grpc_address for each in self._machines if each not in killed)
        ends = (end for each in self._simulator._peer_network.connections.values() for end in each.ends)
        names = {machine.name for machine in killed}
        self._orphaned_sessions = [end for end in ends if end.peer.machine in names]
        for machine in killed:
            machine.crash(1.0, silently=True)
        return killed

    def _restart(self, killed: Sequence[Machine]) -> None:
        """A machine that is up again resets its old connections, so the run need not wait for their keepalives."""
        for session in self._orphaned_sessions:
            session.notify_lost()
        for machine in killed:
            machine.boot()

    def _add_host(self) -> list[Machine]:
        host = f"host{len(self._machines) // NODES_PER_HOST + 1}"
        added = [self._simulator.new_machine("") for _ in range(NODES_PER_HOST)]
        for machine in added:
            machine.host = host
            self._machines.append(machine)
            machine.boot()
        return added

    def _unsettled(self, added: Sequence[Machine]) -> str | None:
        topology = newest_topology(self._machines)
        if waiting := [each.name for each in added if topology.node(each.node_id) is None]:
            return f"{waiting} are not admitted"
        return None if topology.is_settled else f"the groups {list(topology.moving)} are moving"

    def _end_phase(self, what: str) -> None:
        now, operations = asyncio.get_running_loop().time(), self._simulator.history.operation_count
        self._simulator.trace.record("simulator", what)
        self._report(f"{now:5.1f} s, {operations:5} operations, {time.process_time():4.0f} s of CPU: {what}")


def run_large_cluster(seed: int, hosts: int, report: Callable[[str], None]) -> RunResult:
    collect_rarely()  # as a node does
    draw = Draw.only(seed, *FEATURES, faults_s=0)
    result = run_mixed(
        draw, lambda run: LargeRun(run, report).run(), stops_at_violation=True, founders=hosts * NODES_PER_HOST
    )
    return replace(result, command=f"{PARTITIONS_VARIABLE}={PARTITIONS} python -m simulation large --hosts {hosts}")
