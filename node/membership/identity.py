"""What a node reports about itself to other nodes."""

from ...gossip.core.member import Member, MemberState
from ..context import NodeSettings
from ..own_records.starts import ProcessIncarnation
from ..own_records.topology_store import TopologyStore
from .formation import FormationState, hash_of_seeds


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
        processes=settings.processes,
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
