"""`remove` is refused unless gossip reports the node as dead, and all groups can do without it."""

from contextlib import nullcontext

import pytest
from support.gossip import member
from support.raft_replica import initial_configuration
from support.ring_nodes import node_records

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import PlacementReply
from ringhold.gossip.core.member import MemberState
from ringhold.node.cluster.replication.membership_change import LedGroup
from ringhold.node.control.rebalance.admin_commands import check_dead
from ringhold.node.control.rebalance.majorities import check_majorities
from ringhold.node.control.rebalance.placements import decode_placements, encode_placement
from ringhold.node.control.rebalance.rebalancer import CollectedPlacements
from ringhold.node.control.rebalance.steps import Placement
from ringhold.node.state.raft.configuration import Configuration
from ringhold.ring.changes import TopologyChangeRefused, remove
from ringhold.ring.placement import initial_topology


def test_a_dead_node_can_be_removed() -> None:
    """Also a node that has left gossip, or that gossip does not know."""
    check_dead("node-1", member("node-1", state=MemberState.DEAD))
    check_dead("node-1", member("node-1", state=MemberState.LEFT))
    check_dead("node-1", None)


def test_a_live_node_cannot_be_removed() -> None:
    """Data that only this node has would be lost."""
    with pytest.raises(TopologyChangeRefused, match="node-1 is alive: decommission it instead"):
        check_dead("node-1", member("node-1", state=MemberState.ALIVE))


def test_a_suspect_node_cannot_be_removed_yet() -> None:
    """The message asks the operator to repeat the command, because the node may have died just now."""
    with pytest.raises(
        TopologyChangeRefused, match="node-1 does not answer, but may still be alive; repeat the command"
    ):
        check_dead("node-1", member("node-1", state=MemberState.SUSPECT))


def founded(nodes, replication_factor):
    return initial_topology("demo", "c1", 32, replication_factor, node_records(nodes))


@pytest.mark.parametrize(
    ("replication_factor", "count", "is_refused"),
    [(1, 1, True), (2, 1, True), (3, 1, False), (3, 2, True), (4, 2, True), (5, 2, False), (5, 3, True)],
)
def test_a_removal_must_leave_each_group_a_majority(replication_factor, count, is_refused):
    """Several nodes in one change count together, and the refusal says what to do instead."""
    after = before = founded(5, replication_factor)
    for node in before.nodes[-count:]:
        after = remove(after, node.id)
    refusal = pytest.raises(TopologyChangeRefused, match=r"never have a majority again.*`ringhold recover`")
    with refusal if is_refused else nullcontext():
        check_majorities(before, after, CollectedPlacements(before))


@pytest.mark.parametrize(("replication_factor", "down", "is_refused"), [(3, 1, False), (3, 2, True), (5, 2, False)])
def test_a_removal_waits_while_a_group_of_the_node_has_no_majority(replication_factor, down, is_refused):
    """Nothing could be rebuilt, and starting the node would end the outage."""
    before = founded(5, replication_factor)
    ids = [node.id for node in before.nodes[:down]]
    with pytest.raises(TopologyChangeRefused, match="too few of the other replicas") if is_refused else nullcontext():
        check_majorities(before, remove(before, ids[0]), CollectedPlacements(before), ids)


def test_a_second_removal_waits_until_the_first_node_is_replaced():
    """The targets no longer name the first node, but the groups still count it as a voter."""
    first, second, third, fourth = (node.id for node in founded(4, 3).nodes)
    before = remove(founded(4, 3), first)
    after = remove(before, second)

    def with_voters(*voters):
        unsettled = {group: Placement(group, third, 1, True, voters) for group, _ in before.moving}
        return CollectedPlacements(before, unsettled)

    with pytest.raises(TopologyChangeRefused, match="no leader answers"):
        check_majorities(before, after, CollectedPlacements(before))
    with pytest.raises(TopologyChangeRefused, match="never have a majority"):
        check_majorities(before, after, with_voters(first, second, third))
    check_majorities(before, after, with_voters(second, third, fourth))


def test_a_removal_leaves_a_majority_of_both_halves_of_a_joint_configuration():
    before = founded(5, 3)
    ids = [node.id for node in before.nodes]
    joint = Configuration(initial_configuration(ids).voters, outgoing=initial_configuration(ids[:3]).voters)
    reported = [encode_placement(LedGroup(group, 1, joint, False, (), ())) for group in before.groups]
    placements = decode_placements(PlacementReply(unsettled_groups=reported), ids[2])
    collected = CollectedPlacements(before, {each.group: each for each in placements})
    check_majorities(before, remove(remove(before, ids[0]), ids[4]), collected)
    with pytest.raises(TopologyChangeRefused, match="never have a majority"):
        check_majorities(before, remove(remove(before, ids[0]), ids[1]), collected)
