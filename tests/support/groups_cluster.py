"""Nodes in one process that replicate the same groups over a simulated network, each with its own engine."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from random import Random

from simulation.world.loop import Process
from support.crash_loss import CrashLoss
from support.gate import Gate
from support.invariants import asserting_invariants
from support.memory_engine import MemoryEngine
from support.raft_network import NodeTransport, RaftNetwork
from support.ring_nodes import node_record
from support.virtual_time import eventually

from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.replication.events import GroupsEvent, LeaderChanged, ReplicaStatusChanged, SnapshotOffered
from ringhold.node.cluster.replication.pacer import Job
from ringhold.node.cluster.replication.replication import GroupsConfig, NodeProcess, Replication
from ringhold.node.cluster.replication.throttle import Throttle
from ringhold.node.cluster.snapshots.installer import SnapshotInstaller
from ringhold.node.cluster.snapshots.progress import TransferLog
from ringhold.node.cluster.snapshots.source import SnapshotSource
from ringhold.node.state.datadir.disk_space import Reserve
from ringhold.node.state.statemachine.contract import initial_state
from ringhold.node.state.statemachine.topology import stage_initial_system_group
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import put_initial_replica
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import SYSTEM_GROUP

NODES = ("n1", "n2", "n3")


class GroupsNode:
    """A running node: its engine, whose syncs wait at `gate`, its groups, and their tasks."""

    def __init__(
        self,
        node_id: str,
        engine: MemoryEngine,
        gate: Gate,
        replication: Replication,
        source: SnapshotSource,
        installer: SnapshotInstaller,
    ) -> None:
        self.node_id = node_id
        self.engine = engine
        self.gate = gate
        self.replication = replication
        self.groups = replication.groups
        self.source = source
        self.installer = installer
        self.running = asyncio.ensure_future(replication.write_loop.run())
        loops = (
            replication.run_ticks(),
            replication.liveness.run(),
            replication.replica_set.run_deletion(),
            replication.replica_set.sizes.run(),
            source.run(),
            installer.run(),
        )
        self.timers = [asyncio.ensure_future(loop) for loop in loops]

    @property
    def has_failed(self) -> bool:
        """Whether a task has ended, which would stop a real node."""
        return any(loop.done() for loop in (self.running, *self.timers))

    def halt(self) -> None:
        for loop in (self.running, *self.timers):
            if not loop.cancel() and not loop.cancelled():
                loop.exception()


class GroupsCluster:
    """All nodes replicate all groups. The first node is the preferred leader of each."""

    def __init__(
        self,
        groups: Sequence[int],
        config: GroupsConfig,
        node_ids: Sequence[str],
    ) -> None:
        self.network = RaftNetwork()
        self.clock = LoopClock()
        self.nodes: dict[str, GroupsNode] = {}
        self.events: list[tuple[str, str, dict[str, object]]] = []
        self.leader_changes: list[tuple[str, LeaderChanged]] = []
        """Each with the node that noticed it."""
        """Log events of the replicas: node id, event, fields."""
        self._group_ids = groups
        self._config = config
        self._node_ids = node_ids
        self._lives = dict.fromkeys(node_ids, 0)
        self._processes: dict[str, Process] = {}
        self._disks: dict[str, tuple[MemoryEngine, Gate]] = {}

    def __getitem__(self, node_id: str) -> GroupsNode:
        return self.nodes[node_id]

    def start_new(self, node_id: str) -> None:
        """Start a new node with its initial replicas."""
        gate, batch = Gate(), WriteBatch()
        engine = MemoryEngine(before_sync=gate.wait)
        for group in self._group_ids:
            if group == SYSTEM_GROUP:
                stage_initial_system_group(
                    initial_topology("c", "c1", 8, 3, [node_record(each) for each in self._node_ids]), batch
                )
            else:
                put_initial_replica(batch, group, initial_state(self._node_ids))
        engine.write(batch)
        self._bring_up(node_id, engine, gate, is_new=True)

    def crash(self, node_id: str, losing: Random | None = None) -> None:
        """Crash a node. It loses unsynced writes, by default all of them. `restart` starts it again."""
        node = self.nodes.pop(node_id)
        self.network.remove(node_id)
        node.halt()
        self._processes.pop(node_id).has_exited = True
        self._disks[node_id] = node.engine.crash(losing or CrashLoss(1)), node.gate
        node.gate.open()

    def restart(self, node_id: str) -> None:
        engine, gate = self._disks.pop(node_id)
        self._bring_up(node_id, engine, gate, is_new=False)

    def engine_of_crashed(self, node_id: str) -> MemoryEngine:
        """The engine of a node that has crashed."""
        return self._disks[node_id][0]

    def other_ids(self, node_id: str) -> list[str]:
        """The ids of the other nodes, whether they run or not."""
        return [other for other in self._node_ids if other != node_id]

    def leader_of(self, group: int) -> str | None:
        """The node with a read lease for the group."""
        return next((node_id for node_id, node in self.nodes.items() if node.groups.has_read_lease(group)), None)

    def is_settled(self) -> bool:
        """Whether each group has one leader and all replicas have the same applied index."""
        return all(self._is_settled(group) for group in self._group_ids)

    def _is_settled(self, group: int) -> bool:
        if not all(node.replication.replica_set.is_healthy(group) for node in self.nodes.values()):
            return False
        applied = {node.groups.state_machine(group).state.applied_index for node in self.nodes.values()}
        leaders = {node.groups.leader_hint(group) for node in self.nodes.values()}
        return len(applied) == 1 and len(leaders) == 1 and self._is_in_office(group, leaders.pop()[0])

    def _is_in_office(self, group: int, leader: str | None) -> bool:
        """Whether the node is the leader, with a lease if leases are used."""
        if leader is None or leader not in self.nodes:
            return False
        return self.nodes[leader].groups.is_supported_leader(group)

    def _handle_event(self, node_id: str, event: GroupsEvent) -> None:
        match event:
            case LeaderChanged():
                self.leader_changes.append((node_id, event))
            case SnapshotOffered(group, leader):
                self.nodes[node_id].installer.handle_offer(group, leader)
            case ReplicaStatusChanged(name, figures):
                self.events.append((node_id, name, dict(figures)))

    def _bring_up(self, node_id: str, engine: MemoryEngine, gate: Gate, *, is_new: bool) -> None:
        self._lives[node_id] += 1
        wire = NodeTransport(node_id, self.network)
        make_replication = partial(
            Replication,
            process=NodeProcess(node_id, self._lives[node_id]),
            engine=engine,
            clock=self.clock,
            rng=Random(node_id),
            transport=wire,
            publish=partial(self._handle_event, node_id),
            config=self._config,
        )
        process = self._processes[node_id] = Process(node_id)
        replication = process.run(make_replication)
        self.network.add(node_id, replication.inbox)
        replication.liveness.set_peers(self.other_ids(node_id))
        replication.transfers.preferred_leaders = dict.fromkeys(self._group_ids, self._node_ids[0])
        pace = partial(replication.pacer.observe_work, Job.SNAPSHOT)

        def log(event: str, /, **figures: object) -> None:
            self.events.append((node_id, event, figures))

        source = SnapshotSource(
            replication=replication,
            changed_bytes_max=1024 * 1024,
            warn=log,
            clock=self.clock,
            rng=Random(node_id),
            throttle=Throttle(clock=self.clock, bytes_per_s_max=0, pace=pace),
        )
        installer = SnapshotInstaller(
            replica_set=replication.replica_set,
            fetch=wire.fetch_snapshot,
            clock=self.clock,
            throttle=Throttle(clock=self.clock, bytes_per_s_max=0, pace=pace),
            log=TransferLog(log=log, warn=log, target=node_id, name_of=str),
            disk_reserve=Reserve(0),
            targets_of=lambda _: list(self.nodes),
        )
        wire.serve_snapshots(source)
        self.nodes[node_id] = GroupsNode(node_id, engine, gate, replication, source, installer)
        for group in self._group_ids:
            replication.replica_set.open(group, is_new=is_new)
        self.network.connect(node_id)


@asynccontextmanager
async def groups_cluster(
    *groups: int,
    config: GroupsConfig | None = None,
    node_ids: Sequence[str] = NODES,
    violates: str | None = None,
    is_checked: bool = True,
) -> AsyncIterator[GroupsCluster]:
    """Run new nodes, whose groups are led by the first one. At the end no task may have failed.

    Only a test that forges messages, or gives up committed entries, turns off `is_checked`, and with it the invariants.
    """
    with asserting_invariants(violates) if is_checked else nullcontext():
        nodes = GroupsCluster(groups or (1,), config or GroupsConfig(), node_ids)
        for node_id in node_ids:
            nodes.start_new(node_id)
        await eventually(nodes.is_settled)
        await eventually(lambda: all(map(nodes["n1"].groups.is_leader, groups)) and nodes.is_settled())
        yield nodes
        tasks = [task for node in nodes.nodes.values() for task in (node.running, *node.timers)]
        assert [task.exception() for task in tasks if task.done() and not task.cancelled()] == []
        for node in nodes.nodes.values():
            node.halt()
