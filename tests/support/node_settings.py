"""The settings of a node that a test composes itself."""

from ringhold.api.limits import Limits
from ringhold.gossip.config import GossipConfig
from ringhold.node.context import NodeSettings
from ringhold.ring.node import NodeDescriptor


def node_settings(name: str, *, expect: int, seeds: tuple[str, ...], replication_factor: int) -> NodeSettings:
    """The node has the id `id-NAME`, and the addresses `NAME:1` for gRPC and `NAME:2` for HTTP."""
    return NodeSettings(
        node=NodeDescriptor(f"id-{name}", name, f"{name}:1", f"{name}:2", host=name, zone="", weight=1),
        generation=1,
        cluster="c",
        seeds=seeds,
        bootstrap_expect=expect,
        partitions=8,
        replication_factor=replication_factor,
        reads="lease",
        engine="memory",
        disk_reserve_bytes=None,
        snapshot_bytes_per_s_max=0,
        limits=Limits(),
        gossip=GossipConfig(),
    )
