"""Says in the status what the cluster does about dead nodes: a pure function of the descriptions of the nodes."""

from collections.abc import Container, Mapping
from contextlib import suppress

from google.protobuf.message import DecodeError

from ...api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply
from ...api.proto.ringhold.v1 import cluster_pb2
from ...gossip.core.member import Member
from ...ring.placement import ELIGIBLE_STATES
from ...ring.topology import Topology
from ..rebalance.healer import encode_healing
from ..rebalance.healing_rules import Obstacle, Wait, WaitReason, excused


def describe_healing(
    topology: Topology,
    descriptions: Mapping[str, DescribeReply],
    members: Mapping[str, Member],
    stalled: Container[str],
) -> cluster_pb2.Healing:
    """What the healer reports. This node speaks for it if healing is off, or if the system group has no leader."""
    silent = [node for node in topology.nodes if node.state in ELIGIBLE_STATES and node.id not in descriptions]
    dead = [node for node in silent if node.id not in members or not members[node.id].is_reachable]
    dead += [node for node in topology.nodes if node.state in ELIGIBLE_STATES and node.id in stalled]
    waits, others = excused(topology, dead)
    reported = reported_healing(descriptions)
    if reported is None:
        if others:
            waits.append(Wait(others, Obstacle(WaitReason.NO_LEADER, "the system group has no leader")))
        healing = encode_healing(waits)
    elif topology.healing.after_s:
        healing = reported
    else:
        healing = encode_healing(waits)
        healing.waits.extend(wait for wait in reported.waits if wait.reason != WaitReason.OFF)
    healing.after_s = topology.healing.after_s
    return healing


def reported_healing(descriptions: Mapping[str, DescribeReply]) -> cluster_pb2.Healing | None:
    for described in descriptions.values():
        if described.HasField("healing"):
            with suppress(DecodeError):  # a faulty member must not make the status fail (P11)
                return cluster_pb2.Healing.FromString(described.healing)
    return None
