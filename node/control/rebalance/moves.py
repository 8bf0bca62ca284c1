"""Describes the moves in progress, and the disk space that they lack."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import TransferState
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.topology import SYSTEM_GROUP, Topology, partition_of_group

from .rebalancer import CollectedPlacements
from .room import Host, host_in
from .steps import Placement

Transfers: TypeAlias = Mapping[tuple[str, int], TransferState]
"""The states of snapshot transfers, by the id of the target and the group."""


def describe_moves(collected: CollectedPlacements, transfers: Transfers) -> list[cluster_pb2.Move]:
    """One Move for each group that is not at its targets, ordered by group, including groups without a known leader."""
    return [
        describe_move(collected, transfers, group, voters)
        for group, voters in sorted(voters_of_moving_groups(collected).items())
    ]


def voters_of_moving_groups(collected: CollectedPlacements) -> dict[int, Sequence[str]]:
    """The voters of each group that is not at its targets: from its leader if it answered, else `Topology.moving`."""
    known = {group: voters for group, voters in collected.topology.moving if group not in collected.settled_groups}
    return {**known, **{group: placement.voters for group, placement in collected.unsettled.items()}}


def joint_halves(collected: CollectedPlacements) -> dict[int, Sequence[Sequence[str]]]:
    """The incoming and the outgoing voters of each group with a joint configuration."""
    return {group: each.joint_halves for group, each in collected.unsettled.items() if each.joint_halves}


def blocked_moves(collected: CollectedPlacements) -> dict[int, list[str]]:
    """By group, the nodes that have no disk space for the replica that they should get next."""
    room, blocked = collected.transfer_room(), {}
    for group, placement in collected.unsettled.items():
        missing = [node for node in collected.topology.targets_of(group) if node not in placement.members]
        if full := [node for node in missing if room.missing_bytes(group, node)]:
            blocked[group] = full
    return blocked


def missing_space(collected: CollectedPlacements) -> dict[str, int]:
    """By node id, the bytes that its blocked moves lack together with the others that are blocked on its host."""
    room = collected.transfer_room()
    blocked = [(group, node) for group, nodes in blocked_moves(collected).items() for node in nodes]
    of_host: dict[Host, int] = {}
    for group, node in blocked:
        of_host[host_in(collected.topology, node)] = room.missing_bytes(group, node)  # the last includes earlier claims
        room.claim(group, node)
    return {node: of_host[host_in(collected.topology, node)] for _, node in blocked}


def overfilled_by(after: Topology, collected: CollectedPlacements, room_of: Mapping[str, int]) -> list[str]:
    """The ids of the nodes that get new targets, and have no room for all that is to be copied to their host.

    Replicas that leave a node free their space only afterwards.
    """
    before, moving = collected.topology, voters_of_moving_groups(collected)
    growth: Counter[Host] = Counter()
    receivers: set[str] = set()
    for group in after.groups:
        for node in set(after.targets_of(group)).difference(moving.get(group, before.targets_of(group))):
            growth[host_in(after, node)] += collected.space.needed_bytes(group, node)
            if node not in before.targets_of(group):
                receivers.add(node)
    return [node for node in sorted(receivers & room_of.keys()) if room_of[node] <= growth[host_in(after, node)]]


def describe_move(
    collected: CollectedPlacements, transfers: Transfers, group: int, voters: Sequence[str]
) -> cluster_pb2.Move:
    topology, placement = collected.topology, collected.unsettled.get(group)
    targets = topology.targets_of(group)
    adding = [node for node in targets if node not in voters]
    copied = [transferred_bytes(collected, transfers, node, group) for node in adding]
    return cluster_pb2.Move(
        partition=None if group == SYSTEM_GROUP else partition_of_group(group),
        adding=node_names(topology, adding),
        removing=node_names(topology, [node for node in voters if node not in targets]),
        step=move_step(placement, adding),
        bytes_done=sum(done for done, _ in copied),
        bytes_total=sum(total for _, total in copied),
    )


def transferred_bytes(
    collected: CollectedPlacements, transfers: Transfers, node_id: str, group: int
) -> tuple[int, int]:
    """The bytes that a new replica has received, and will receive in total. A running transfer knows that best."""
    transfer = transfers.get((node_id, group))
    if transfer is not None and transfer.is_running:
        return transfer.bytes_done, transfer.bytes_total
    done = collected.installed_bytes.get((node_id, group), 0)
    return done, max(done, collected.bytes_of.get(group, 0))


def move_step(placement: Placement | None, adding: Sequence[str]) -> cluster_pb2.MoveStep:
    if placement is None:
        return cluster_pb2.MOVE_STEP_UNKNOWN
    if placement.receiving_learners:
        return cluster_pb2.MOVE_STEP_COPYING
    return cluster_pb2.MOVE_STEP_WAITING if adding else cluster_pb2.MOVE_STEP_REMOVING


def node_names(topology: Topology, ids: Iterable[str]) -> list[str]:
    nodes = (topology.node(node_id) for node_id in ids)
    return [node.name for node in nodes if node is not None]
