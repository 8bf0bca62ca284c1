"""A node's settings, and what it reports about itself to other nodes."""

from dataclasses import dataclass, field

from ...api.limits import Limits
from ...gossip.config import GossipConfig
from ...gossip.core.member import Member, MemberState
from ...ring.node import NodeDescriptor
from ...ring.topology import FEATURE_LEVEL
from ..memory_budget import MemoryBudget
from ..own_records.starts import ProcessIncarnation
from ..own_records.topology_store import TopologyStore
from .formation import FormationState, hash_of_seeds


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
    scrub_bytes_per_s: int = 0
    timeout_factor: float = 1.0
    memory: MemoryBudget = field(default_factory=MemoryBudget)
    feature_level_max: int = FEATURE_LEVEL
    """Lower only in the simulator, where it stands for an earlier release."""


def formation_state(settings: NodeSettings, store: TopologyStore) -> FormationState:
    """What this node answers to nodes that are looking for a cluster."""
    return FormationState(
        node=settings.node,
        cluster=settings.cluster,
        cluster_id=store.cluster_id,
        epoch=store.current.epoch if store.current else 0,
        bootstrap_expect=0 if store.rebuilt_engine else settings.bootstrap_expect,
        partitions=settings.partitions,
        replication_factor=settings.replication_factor,
        seeds=hash_of_seeds(settings.seeds),
        feature_level_max=settings.feature_level_max,
    )


def own_member(settings: NodeSettings, process: ProcessIncarnation, store: TopologyStore) -> Member:
    """This node as a gossip member."""
    return Member(
        node=settings.node,
        generation=process.generation,
        nonce=process.nonce,
        incarnation=1,
        state=MemberState.ALIVE,
        topology_epoch=store.current.epoch if store.current else 0,
    )
