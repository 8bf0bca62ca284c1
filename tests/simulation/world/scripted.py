"""Runs a script instead of the nemesis and the random workload, with all checkers.

A script brings about one sequence of events that seeds meet too rarely. It waits for conditions and asks who leads, so
that it works with any seed and any schedule. See tests/README.md.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from itertools import count, islice
from typing import Any

from ringhold import Set
from ringhold.api.errors import RingholdError
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from ..checkers.history import Mutation, Query
from ..workloads.workload import INDEXES, WorkloadClient, WorkloadSettings, indexes_of
from . import seams
from .disk_nemesis import scrub
from .fault_free import FaultFreeCluster
from .health import leader_of
from .machines import PARTITIONS, SYNC_S, Machine
from .network import Channel
from .patches import patched
from .rpc import ClientNetwork
from .simulator import RUN_S_MAX, RunResult, Simulator, run_scenario

PARTITION = 0
GROUP = group_of_partition(PARTITION)
"""The group that scripts work on."""

MUST_SUCCEED = WorkloadSettings(0.0, 10.0, may_fail=False)
MAY_FAIL = WorkloadSettings(0.0, 0.9, may_fail=True)
"""The client gives up before the node's first attempt times out."""

LARGE_RECORDS = 12
LARGE_RECORD_BYTES = 900
"""Each record fills a chunk, and a snapshot of all of them takes more than a second."""

CANDIDATE_KEYS = (b"key-%04d" % number for number in count())
KEYS = list(islice((key for key in CANDIDATE_KEYS if partition_of(key, PARTITIONS) == PARTITION), LARGE_RECORDS))
"""Keys of `GROUP`, in ascending order."""


class OneNodeNetwork(ClientNetwork):
    """Sends all calls to one node, also those that the client's core routes to a leader."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine.environment.client_network)
        self._address = machine.grpc_address

    async def call(self, address: str, request: Any, timeout_s: float) -> Any:
        return await super().call(self._address, request, timeout_s)


class ScriptedClient(WorkloadClient):
    """Runs the operations that a script names, through one node, and adds them to the history."""

    def __init__(self, simulator: Simulator, machine: Machine, seed: int, settings: WorkloadSettings) -> None:
        super().__init__(
            f"to {machine.name}",
            (machine.grpc_address,),
            OneNodeNetwork(machine),
            asyncio.get_running_loop().time,
            random.Random(seed),
            simulator.history,
            simulator.trace,
        )
        self._settings = settings

    async def set(self, key: bytes, padding: int = 0) -> Mutation:
        """Set a record with an index entry."""
        entries = frozenset([(INDEXES[0], b"Oslo")])
        mutation = self._history.invoke(key, self._history.new_value(padding), entries, self._now)
        call = self._core.mutate(Set(key, mutation.value, indexes_of(mutation)), self._settings.timeout_s)
        await self._mutate(mutation, call)
        return mutation

    async def set_once(self, key: bytes) -> None:
        """Set a record with a single attempt, so that the history has the answer of the node."""
        await self._set_plainly(self._history.invoke(key, self._history.new_value(0), frozenset(), self._now))

    get = WorkloadClient._read
    get_stale = WorkloadClient._read_stale
    retry = WorkloadClient._send_again
    resolve = WorkloadClient._resolve_late

    async def query(self) -> None:
        """Read all records that `set` has written, by their index entry."""
        await self._read_pages(Query(INDEXES[0], None, None, False, LARGE_RECORDS, True))

    async def _resolve_unknown(self, mutation: Mutation, outcome: object, place: int = 0) -> None:
        """Does nothing: the next step of the script follows at once."""


class ScriptedCluster(FaultFreeCluster):
    """Three healthy nodes, and the faults that scripts inject."""

    def __init__(self, simulator: Simulator) -> None:
        super().__init__(simulator)
        self.network = simulator.network
        self._client_seeds = count()

    def client(self, machine: Machine, settings: WorkloadSettings = MUST_SUCCEED) -> ScriptedClient:
        return ScriptedClient(self.simulator, machine, next(self._client_seeds), settings)

    def leader_first(self, group: int = GROUP) -> list[Machine]:
        """All machines, beginning with the one that leads the group."""
        leader = leader_of(group, self.machines)
        assert leader is not None
        return sorted(self.machines, key=lambda machine: machine.node_id != leader.node_id)

    def block_to(self, target: Machine, *channels: Channel) -> None:
        """Block what the other nodes send to this one, on all channels if none is given."""
        for source in self.machines:
            if source is not target:
                self.network.block(source.name, target.name, *channels)

    def block_from(self, source: Machine, *channels: Channel) -> None:
        for target in self.machines:
            if target is not source:
                self.network.block(source.name, target.name, *channels)

    def isolate(self, machine: Machine, *channels: Channel) -> None:
        self.block_to(machine, *channels)
        self.block_from(machine, *channels)

    def flip_bit(self, machine: Machine, key: bytes) -> None:
        """Damage the last byte that the engine stores under a key."""
        value = machine.engine.get(key)
        assert value is not None
        machine.is_damaged = True
        machine.engine.corrupt(key, value[:-1] + bytes([value[-1] ^ 1]))

    async def write_records(self, count: int) -> None:
        """As in `FaultFreeCluster`. These writes are not in the history, so the checkers must know their keys."""
        self.simulator.history.other_keys |= {b"key:%d" % number for number in range(count)}
        await super().write_records(count)

    async def write_large_records(self) -> None:
        """Set all `KEYS`, and wait until every replica has applied them."""
        client = self.client(self.machines[0])
        for key in KEYS:
            await client.set(key, LARGE_RECORD_BYTES)
        await self.simulator._wait_until_applied()

    async def leave_entry_uncommitted(self, leader: Machine) -> None:
        """Make the followers sync and acknowledge an entry, but keep that from the leader until the network heals."""
        self.block_to(leader, Channel.RAFT)
        await self.client(leader, MAY_FAIL).set_once(KEYS[0])

    def give_up_rows(self, machine: Machine) -> None:
        """Make the replica of `GROUP` wait for a snapshot, as it does after finding a damaged row."""
        machine.process.run(machine.node.replication.replica_set.rebuild_from_peers, GROUP, "the script says so")

    async def running_installation(self, machine: Machine) -> Installation:
        """Wait until the machine has received the first rows of a snapshot of `GROUP`."""
        running = machine.node.snapshots.installer.counts.running
        await self.wait_until(lambda: GROUP in running and running[GROUP].rows > 0)
        return running[GROUP]

    async def heal(self) -> None:
        """End all faults, and wait until the cluster is healthy."""
        self.network.heal_all()
        for machine in self.machines:
            machine.sync_s = SYNC_S
            if not machine.is_up:
                machine.boot()
        await self.simulator.wait_until_healthy()


Script = Callable[[ScriptedCluster], Awaitable[None]]


def run_script(script: Script, seed: int = 0) -> RunResult:
    """Run a script on a healthy cluster, end its faults, and check the run. It ends at the first violation."""

    async def scenario(simulator: Simulator) -> None:
        cluster = ScriptedCluster(simulator)
        # A background scrub could repair the damage that a script is about to use.
        with patched(seams.SCRUBBER_FIRST_PASS_DELAY_S, lambda _: RUN_S_MAX):
            await cluster.heal()
            try:
                await script(cluster)
            except RingholdError as error:
                simulator.history.add_violation(f"a request of the script fails: {error.reason} {error}")
            await cluster.heal()
        for machine in [each for each in cluster.machines if each.is_damaged]:
            await scrub(machine.node)
            await simulator.wait_until_healthy()
        await simulator._wait_until_applied()

    return run_scenario(scenario, seed, stops_at_violation=True)
