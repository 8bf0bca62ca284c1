"""A simulated machine: a disk, an identity and a clock, on which processes of the product's node run one at a time."""

import asyncio
import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from math import inf
from typing import Literal

from support.crash_loss import CrashLoss
from support.fake_device import FakeDevice
from support.memory_engine import ColdDisk, MemoryEngine
from support.memory_position_store import MemoryPositionStore
from support.memory_tables import MemoryTables

from ringhold.api.limits import Limits
from ringhold.gossip.config import local
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.membership.identity_conflict import IdentityConflict
from ringhold.node.cluster.peers.dial_log import DialLog
from ringhold.node.cluster.peers.incarnations import Incarnations
from ringhold.node.cluster.peers.transport import Transport
from ringhold.node.config import REPLICATION_FACTOR_DEFAULT
from ringhold.node.context import NodeSettings
from ringhold.node.node import NodeParts, RunningNode
from ringhold.node.state.datadir.verification import (
    EngineLoss,
    find_engine_loss,
    read_salvageable,
    stage_accepted_position,
)
from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, RebuiltEngine
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.raft.states import LogBounds
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.sequenced import POSITION_KEY, SequencedEngine
from ringhold.node.state.storage.synced_position import EnginePosition, PositionLost, StoredPosition, new_engine_id
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.topology import FEATURE_LEVEL

from ..checkers.storage_probes import paths_of
from .clocks import SimulatedClock
from .loop import CURRENT_PROCESS, Process, SimulationLoop, wait_until
from .rpc import CallNetwork, ClientService, Server, SimulatedGossip
from .trace import Trace
from .transport import PeerNetwork, SimulatedTransport

PARTITIONS_VARIABLE = "RINGHOLD_SIMULATED_PARTITIONS"
PARTITIONS = int(os.environ.get(PARTITIONS_VARIABLE, "8"))
"""Fixed for a process, because checkers and workloads derive tables from it when they are imported."""

SYNC_S = (0.0001, 0.002)
SYNC_WAIT_S_MAX = 0.0014
"""Two thirds of the syncs end within it, so that nodes often begin and cease to wait for them."""
DRAIN_TIMEOUT_S = 4.0
DISK_RESERVE_BYTES = 1_000_000


LOG_DROP_MIN = 8
LOG_DROP_BYTES_MIN = 1024
LOG = LogBounds(entries_max=24, bytes_max=8 * 1024, share_of_replica=0.05, recent_s=1.0)
"""Far below the product's defaults, so that within a minute logs are truncated and members fall behind them."""

SNAPSHOT_BYTES_PER_S_MAX = 8 * 1024
"""Low, so that a snapshot takes long enough to be interrupted."""

VIEW_BYTES_MAX = inf
"""After so many written bytes the engine closes a view. Some seeds shrink it."""

HAS_TABLES = False
"""Whether snapshots can be sent as table files, as between RocksDB engines."""

CACHED_KEYS: int | None = None
COLD_READ_S = 0.000_4
"""A read takes this long unless its key is among the last so many. None means all; some seeds shrink it."""

SCRUB_BYTES_PER_S = 128 * 1024
"""High enough for a few complete scrubs in a run."""

HEALING_PATHS = {"nodes_vacated": "node vacated", "nodes_reinstated": "node reinstated"}
"""By the log event that shows each."""


@dataclass(slots=True)
class Releases:
    """`choose` returns the highest feature level of the release that a machine starts with."""

    choose: "Callable[[Machine], int]" = lambda machine: FEATURE_LEVEL


@dataclass(frozen=True, slots=True)
class Environment:
    """What all machines of a simulation share."""

    peer_network: PeerNetwork
    gossip_network: CallNetwork
    client_network: CallNetwork
    trace: Trace
    seeds: tuple[str, ...]
    limits: Limits
    on_failure: "Callable[[Machine, str, BaseException], None]"
    on_engine_lost: "Callable[[Machine], None]" = lambda machine: None
    """Called if a node has lost its engine, and with it the votes and logs of its replicas."""
    releases: Releases = field(default_factory=Releases)
    heal_after_s: int = 0
    """That of the new cluster. No run lasts as long as the product's default."""


@dataclass(frozen=True, slots=True)
class Backup:
    """A copy of a data folder, taken at any time."""

    engine: MemoryEngine
    position: EnginePosition
    """The position in the mark file."""
    generation: int
    cluster_id: str
    is_formed: bool


@dataclass(eq=False)
class Machine:
    """What outlives a process: disk, identity and clock. `process` and `node` are None while no process runs."""

    name: str
    environment: Environment
    rng: random.Random
    clock: SimulatedClock
    node_id: str
    bootstrap_expect: int
    """The value of --bootstrap-expect; 0 for a machine that joins an existing cluster."""
    node_name: str = ""
    """The node's name; the machine's name if empty."""
    host: str = ""
    """The node's host label; the machine's name if empty."""
    zone: str = ""
    sync_s: tuple[float, float] = SYNC_S
    stuck_sync_s: float = 0.0
    """How long the next sync takes; 0 means as long as usual."""
    is_disk_hung: bool = False
    """No sync ends while this is set."""
    rest_of_sync_s: float = 0.0
    """How much longer the sync takes that the node has waited for in vain."""
    timeout_factor: float = 1.0
    """That of the next process."""
    reads: Literal["lease", "quorum"] = "lease"
    generation: int = 0
    process: Process | None = None
    node: RunningNode | None = None
    on_disk_failure: Callable[[], None] | None = None
    """Called when the node stops because of an injected disk failure; None if none was injected."""
    on_identity_conflict: Callable[[IdentityConflict], None] | None = None
    """Called when the node stops because another process has its identity; None if that can't happen."""
    on_warning: Callable[[str, dict[str, object]], None] = lambda event, figures: None
    is_damaged: bool = False
    """Whether the disk was damaged in a way that a working disk never shows."""
    restored_backup: Backup | None = None
    """The backup that the disk was restored from, until the node has noticed it."""
    is_retired: bool = False
    """Whether the machine is gone permanently: no node is started on it again."""
    device: FakeDevice = field(default_factory=FakeDevice)
    cluster_id: str = ""
    """The cluster id in the identity file."""
    is_formed: bool = False
    """Whether the identity file says that the cluster is formed."""
    pinned_level: int = 1
    """The feature level that a release needs to open the data directory."""
    takes_over_engine: bool = False
    """Whether the next start replaces the engine's id, because other nodes know a later generation of this node."""
    wall_clock_offset_s: float = 0.0
    engine: MemoryEngine = field(init=False)
    mark: MemoryPositionStore = field(init=False)
    health_reports: list[bool] = field(default_factory=list)
    """What its nodes have told the gRPC health service."""

    def __post_init__(self) -> None:
        self.engine = MemoryEngine(before_sync=self._sync_disk)
        self.mark = MemoryPositionStore(EnginePosition(1, 0), self.clock.now)

    @property
    def grpc_address(self) -> str:
        return f"{self.name}:50051"

    @property
    def http_address(self) -> str:
        return f"{self.name}:50052"

    @property
    def is_up(self) -> bool:
        return self.process is not None

    @property
    def is_ready(self) -> bool:
        return self.node is not None and self.node.is_ready

    def boot(self) -> None:
        """Start a node on the current disk, with the next generation."""
        assert self.process is None, f"a node is already running on {self.name}"
        self.generation += 1
        self.on_disk_failure = None
        loss = find_engine_loss(self.engine, self._read_mark(), self.cluster_id)
        if loss is not None:
            self._replace_engine(loss)
        elif self.takes_over_engine:
            self._take_over_engine()
        self.takes_over_engine = False
        self.process = Process(self.name)
        self.node = self.process.run(self._assemble, self.process)
        self.process.run(self.node.supervisor.spawn, "start", self.node.start())
        self._record(f"starts generation {self.generation}")

    def _read_mark(self) -> StoredPosition | PositionLost:
        try:
            return self.mark.read()
        except PositionLost as lost:
            return lost

    def _replace_engine(self, loss: EngineLoss) -> None:
        """Replace an unusable engine, as `EngineOpener` does (node/state/datadir/verification.py)."""
        self._record(f"lost its engine: {loss.reason}")
        self.environment.trace.count("engine rebuilt")
        if loss.batches_lost is not None and self.engine.get(POSITION_KEY) is not None:
            self.environment.trace.count("batch number below the mark")
        self.environment.on_engine_lost(self)
        remains = read_salvageable(self.engine)
        self.engine = MemoryEngine(before_sync=self._sync_disk)
        self.mark = MemoryPositionStore(
            EnginePosition(new_engine_id(self.generation, self.rng.getrandbits), 0), self.clock.now
        )
        if not self.is_formed:
            self.node_id, self.cluster_id = f"{self.node_id}-{self.generation}", ""
            self._record(f"is the new node {self.node_id}")
            self.environment.trace.count("new node in place of a founding one")
        else:
            record = RebuiltEngine(self.cluster_id, self.generation, loss.reason, loss.batches_lost)
            SequencedEngine(self.engine, self.mark).write(
                WriteBatch({REBUILT_ENGINE_KEY: record.encode(), **dict(remains.members)})
            )
            self.engine = self.engine.clone(before_sync=self._sync_disk)  # as after closing and opening it

    def _take_over_engine(self) -> None:
        """Give the engine a new id, as `EngineOpener` does."""
        batch = WriteBatch()
        position = stage_accepted_position(self.engine, new_engine_id(self.generation, self.rng.getrandbits), batch)
        self.engine.write(batch)
        self.engine = self.engine.clone(before_sync=self._sync_disk)  # as after closing and opening it
        self.mark = MemoryPositionStore(position, self.clock.now)

    def crash(self, loss_share: float, *, silently: bool, lost_synced: int = 0) -> None:
        """End the process at once. The last `loss_share` of the unsynced batches are lost.

        `lost_synced` is the number of synced batches that are lost as well, which a working disk never does.
        """
        assert self.process is not None
        assert self.node is not None
        if any(each.state is not None for each in self.node.snapshots.installer.counts.running.values()):
            self.environment.trace.count("snapshot interrupted by a crash")
        process, self.process, self.node = self.process, None, None
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)
        loop.terminate(process)
        loss = CrashLoss(loss_share)
        self.engine = self.engine.crash(loss, lost_synced=lost_synced)
        if loss_share:
            self.mark.lose_power(random.Random(f"{self.name} {self.generation}"))
        else:
            self.mark.crash()
        if self.restored_backup is not None:
            self.generation = self.restored_backup.generation  # a higher one could pass for the original's next start
        self._disconnect(process, silently=silently)
        self._record(f"crashes; {loss.lost_batches} of {loss.unsynced_batches} unsynced batches are lost")
        self.environment.trace.count("crash with lost writes" if loss.lost_batches else "crash without loss")

    def wipe(self) -> None:
        """Delete all files of the engine; identity and mark stay."""
        self.engine = MemoryEngine(before_sync=self._sync_disk)

    def backup(self) -> Backup:
        """A copy of the data folder, also of a running node."""
        return Backup(self.engine.clone(), self.mark.read().position, self.generation, self.cluster_id, self.is_formed)

    def restore(self, backup: Backup) -> None:
        """Replace the data folder by a backup."""
        assert self.process is None, "the files of a running node can't be replaced"
        self.engine = backup.engine.clone(before_sync=self._sync_disk)
        self.mark = MemoryPositionStore(backup.position, self.clock.now)
        self.generation = backup.generation
        self.cluster_id, self.is_formed = backup.cluster_id, backup.is_formed

    async def stop(self) -> None:
        """Stop the process as SIGTERM does: drain, close the engine, exit."""
        assert self.process is not None
        assert self.node is not None
        process, node = self.process, self.node
        self._record("leaves")
        self.environment.client_network.servers.pop(self.grpc_address, None)
        stopping = process.run(asyncio.ensure_future, node.stop())
        await wait_until(lambda: self.process is not process or stopping.done(), DRAIN_TIMEOUT_S)
        if self.process is process:
            self.environment.trace.count("clean stop" if stopping.done() else "drain cut short")
            if stopping.done():
                stopping.result()
            self.engine.close()
            self.crash(0.0, silently=False)

    def empty_cache(self, cached_keys: int, read_s: float) -> ColdDisk:
        """From now on, reads of the node take virtual time. Those of the checkers do not."""
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)

        def block(seconds: float) -> None:
            if self.process is not None and CURRENT_PROCESS.get() is self.process:
                loop.spend(seconds)

        self.engine.disk = ColdDisk(read_s=read_s, cached_keys=cached_keys, block=block)
        return self.engine.disk

    def _assemble(self, process: Process) -> RunningNode:
        environment = self.environment
        self.engine.ends_sync_within, self.rest_of_sync_s = self._block_for_sync, 0.0
        if CACHED_KEYS is not None:
            self.empty_cache(CACHED_KEYS, COLD_READ_S)
        rng = random.Random(self.rng.getrandbits(64))
        settings = self._settings()
        self.engine.view_bytes_max = VIEW_BYTES_MAX
        if HAS_TABLES:
            self.engine.tables = MemoryTables(self.engine, rng)
        engine = SequencedEngine(self.engine, self.mark)

        def transport(
            store: TopologyStore, incarnations: Incarnations, supervisor: Supervisor, dial_log: DialLog
        ) -> Transport:
            return SimulatedTransport(
                environment.peer_network,
                process,
                self.name,
                self.grpc_address,
                self.node_id,
                lambda: store.cluster_id,
                incarnations,
                supervisor,
            )

        parts = NodeParts(
            wall_clock_ms=lambda: int(1000 * (asyncio.get_running_loop().time() + self.wall_clock_offset_s)),
            engine=engine,
            progress=engine,
            device=self.device,
            persist_cluster=self._remember_cluster,
            pin_level=self._pin_level,
            make_transport=transport,
            gossip_exchange=SimulatedGossip(environment.gossip_network, self.name),
            clock=self.clock,
            rng=rng,
            log=self._log,
            warn=self._warn,
            report_ready=self._report_ready,
            on_failure=lambda name, error: environment.on_failure(self, name, error),
            on_request_error=lambda name, error: environment.on_failure(self, name, error),
        )
        node: RunningNode = RunningNode(settings, parts)
        apply_small_limits(node)
        environment.gossip_network.servers[self.http_address] = Server(
            process, self.name, node.membership.handle_exchange
        )
        environment.client_network.servers[self.grpc_address] = Server(
            process, self.name, ClientService(node, self.clock.now).handle
        )
        return node

    def _settings(self) -> NodeSettings:
        return NodeSettings(
            node=NodeDescriptor(
                id=self.node_id,
                name=self.node_name or self.name,
                grpc_address=self.grpc_address,
                http_address=self.http_address,
                host=self.host or self.name,
                zone=self.zone,
                weight=1,
            ),
            generation=self.generation,
            cluster="simulation",
            seeds=self.environment.seeds,
            bootstrap_expect=self.bootstrap_expect,
            is_standalone=set(self.environment.seeds) <= {self.http_address} and self.bootstrap_expect <= 1,
            partitions=PARTITIONS,
            replication_factor=REPLICATION_FACTOR_DEFAULT,
            reads=self.reads,
            engine="memory",
            disk_reserve_bytes=DISK_RESERVE_BYTES,
            snapshot_bytes_per_s_max=SNAPSHOT_BYTES_PER_S_MAX,
            scrub_bytes_per_s=SCRUB_BYTES_PER_S,
            limits=self.environment.limits,
            gossip=local().with_timeout_factor(self.timeout_factor),
            timeout_factor=self.timeout_factor,
            sync_wait_s_max=SYNC_WAIT_S_MAX,
            heal_after_s=self.environment.heal_after_s,
            feature_level_max=self.environment.releases.choose(self),
        )

    async def _remember_cluster(self, cluster_id: str, formed: bool) -> None:
        if not formed:
            await self._sync_disk()
        self.cluster_id, self.is_formed = cluster_id, self.is_formed or formed

    async def _report_ready(self, is_ready: bool) -> None:
        self.health_reports.append(is_ready)

    async def _pin_level(self, level: int) -> None:
        if self.cluster_id and level > self.pinned_level:
            await self._sync_disk()
        self.pinned_level = max(self.pinned_level, level)

    async def _sync_disk(self) -> None:
        stuck_s, self.stuck_sync_s = self.stuck_sync_s, 0.0
        rest_s, self.rest_of_sync_s = self.rest_of_sync_s, 0.0
        await self.clock.sleep(stuck_s or rest_s or self.rng.uniform(*self.sync_s))
        while self.is_disk_hung:
            await self.clock.sleep(0.25)

    def _block_for_sync(self, wait_s: float) -> bool:
        """The event loop of the node waits for a sync. Returns whether the sync has ended in time."""
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)
        assert self.process is not None
        if self.is_disk_hung:
            loop.block(self.process, wait_s)
            return False
        sync_s = self.stuck_sync_s or self.rng.uniform(*self.sync_s)
        loop.block(self.process, min(sync_s, wait_s))
        self.rest_of_sync_s = max(0.0, sync_s - wait_s)
        self.environment.trace.count("sync outlasted the wait" if self.rest_of_sync_s else "sync waited for")
        return not self.rest_of_sync_s

    def _disconnect(self, process: Process, *, silently: bool) -> None:
        self.environment.peer_network.process_exited(process, silently=silently)
        self.environment.gossip_network.process_exited(process, silently=silently)
        self.environment.client_network.process_exited(process, silently=silently)

    def _log(self, event: str, /, **figures: object) -> None:
        if event in HEALING_PATHS:
            self.environment.trace.count(HEALING_PATHS[event])
        for path in paths_of(event, str(figures.get("reason", "")), str(figures.get("action", ""))):
            self.environment.trace.count(path)
        self._record(" ".join([event, *(f"{name}={figure}" for name, figure in figures.items())]))

    def _warn(self, event: str, /, **figures: object) -> None:
        self._log(event, **figures)
        self.on_warning(event, figures)
        if event == "gossip_message_failed":  # the node survives it, but it is a bug
            self.environment.on_failure(self, "gossip", RuntimeError(f"{figures['reason']}"))

    def _record(self, what: str) -> None:
        self.environment.trace.record(self.name, what)


def apply_small_limits(node: RunningNode) -> None:
    """Lower some limits of a node, so that a run of a minute reaches them."""
    applier = node.replication._applier
    applier.config = replace(applier.config, compact_entries_min=LOG_DROP_MIN, compact_bytes_min=LOG_DROP_BYTES_MIN)
    config = node.replication._config
    node.replication._config = replace(config, replica=replace(config.replica, log_bounds=LOG))
