"""The host of a node. Its nodes fail together, and are taken to share a disk."""

from typing import NamedTuple

from ...ring.topology import Topology


class Host(NamedTuple):
    """Hosts of two zones may have the same name."""

    zone: str
    name: str


def host_in(topology: Topology, node_id: str) -> Host:
    """A node that the topology does not know counts as a host of its own."""
    node = topology.node(node_id)
    return Host("", node_id) if node is None else Host(node.zone, node.host)
