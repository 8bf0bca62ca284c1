"""Lists the snapshot transfers of all nodes for the status (`copies`): pure functions of the nodes' descriptions."""

from collections.abc import Mapping

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, TransferState
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.topology import SYSTEM_GROUP, Topology, partition_of_group


def reported_transfers(
    topology: Topology, descriptions: Mapping[str, DescribeReply]
) -> dict[tuple[str, int], TransferState]:
    """All transfers by (target node id, group): the stalled ones first, then the running ones."""
    groups = set(topology.groups)  # a faulty member must not make the status fail (P11)
    transfers = [
        (node, transfer) for node, each in descriptions.items() for transfer in each.copies if transfer.group in groups
    ]
    transfers.sort(key=lambda each: (not each[1].is_stalled, not each[1].is_running, each[1].group, each[0]))
    return {(node, transfer.group): transfer for node, transfer in transfers}


def encode_transfer(topology: Topology, target_id: str, transfer: TransferState) -> cluster_pb2.ReplicaCopy:
    return cluster_pb2.ReplicaCopy(
        partition=None if transfer.group == SYSTEM_GROUP else partition_of_group(transfer.group),
        target=node_name(topology, target_id),
        source=node_name(topology, transfer.source_id),
        is_running=transfer.is_running,
        bytes_done=transfer.bytes_done,
        bytes_total=transfer.bytes_total,
        bytes_per_s=transfer.bytes_per_s,
        remaining_s=transfer.remaining_s if transfer.HasField("remaining_s") else None,
        attempts=transfer.attempts,
        is_stalled=transfer.is_stalled,
        reason=transfer.reason,
        message=transfer.message,
    )


def stall_text(transfer: cluster_pb2.ReplicaCopy) -> str:
    group = f"partition {transfer.partition}" if transfer.HasField("partition") else "the system group"
    return f"{group} from {transfer.source} to {transfer.target} ({transfer.message})"


def node_name(topology: Topology, node_id: str) -> str:
    node = topology.node(node_id)
    return node.name if node else node_id
