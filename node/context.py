"""The settings and the shared dependencies from which every package of a node builds its parts."""

import random
from dataclasses import dataclass, field

from ..api.limits import Limits
from ..gossip.config import GossipConfig
from ..ring.node import NodeDescriptor
from ..ring.topology import FEATURE_LEVEL, HEAL_AFTER_S_DEFAULT
from .base.memory_budget import MemoryBudget
from .base.runtime.clock import Clock
from .base.runtime.events import EventLog
from .base.runtime.supervisor import Supervisor
from .state.own_records.topology_store import TopologyStore
from .state.storage.engine import Engine


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The identity and the configuration of a node. `NodeConfig` explains the fields."""

    node: NodeDescriptor
    generation: int
    cluster: str
    seeds: tuple[str, ...]
    bootstrap_expect: int
    partitions: int
    replication_factor: int
    engine: str
    disk_reserve_bytes: int | None
    snapshot_bytes_per_s_max: int
    reads: str
    limits: Limits
    gossip: GossipConfig
    possible_members: tuple[str, ...] = ()
    """Further addresses to ask for an existing cluster, in case it has outlived its seeds."""
    is_standalone: bool = False
    tls_client_auth: bool = False
    processes: int = 1
    """The nodes that `serve --processes` runs on this machine."""
    scrub_bytes_per_s: int = 0
    timeout_factor: float = 1.0
    sync_wait_s_max: float = 0.0
    slow_request_s: float = 0.0
    memory: MemoryBudget = field(default_factory=MemoryBudget)
    counts_downtime: bool = False
    """Whether log time includes the time for which the node was stopped, if it is its cluster's only member."""
    heal_after_s: int = HEAL_AFTER_S_DEFAULT
    """The healing delay of a cluster that this node creates. Different only in the simulator."""
    feature_level_max: int = FEATURE_LEVEL
    """Lower only in the simulator, where it stands for an earlier release."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeContext:
    """The dependencies that all packages share. A package's builder passes each of its parts only what that needs."""

    settings: NodeSettings
    engine: Engine
    topology_store: TopologyStore
    supervisor: Supervisor
    clock: Clock
    rng: random.Random
    log: EventLog
    warn: EventLog
