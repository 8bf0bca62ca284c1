"""Lists the snapshot transfers (*copies*) of all nodes for the status: pure functions of the nodes' descriptions."""

from collections.abc import Mapping

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import CopyState, DescribeReply
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.topology import SYSTEM_GROUP, Topology, partition_of_group


def reported_transfers(
    topology: Topology, descriptions: Mapping[str, DescribeReply]
) -> dict[tuple[str, int], CopyState]:
    """All transfers by (target node id, group): the stalled ones first, then the running ones."""
    groups = set(topology.groups)  # a faulty member must not make the status fail (P11)
    copies = [(node, copy) for node, each in descriptions.items() for copy in each.copies if copy.group in groups]
    copies.sort(key=lambda each: (not each[1].is_stalled, not each[1].is_running, each[1].group, each[0]))
    return {(node, copy.group): copy for node, copy in copies}


def encode_transfer(topology: Topology, target_id: str, copy: CopyState) -> cluster_pb2.ReplicaCopy:
    return cluster_pb2.ReplicaCopy(
        partition=None if copy.group == SYSTEM_GROUP else partition_of_group(copy.group),
        target=node_name(topology, target_id),
        source=node_name(topology, copy.source_id),
        is_running=copy.is_running,
        bytes_done=copy.bytes_done,
        bytes_total=copy.bytes_total,
        bytes_per_s=copy.bytes_per_s,
        remaining_s=copy.remaining_s if copy.HasField("remaining_s") else None,
        attempts=copy.attempts,
        is_stalled=copy.is_stalled,
        reason=copy.reason,
        message=copy.message,
    )


def stall_text(copy: cluster_pb2.ReplicaCopy) -> str:
    group = f"partition {copy.partition}" if copy.HasField("partition") else "the system group"
    return f"{group} from {copy.source} to {copy.target} ({copy.message})"


def node_name(topology: Topology, node_id: str) -> str:
    node = topology.node(node_id)
    return node.name if node else node_id
