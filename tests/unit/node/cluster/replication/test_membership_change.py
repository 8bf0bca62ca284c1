"""Membership changes by the leader of a group: what it appends, what it refuses, and what a removed replica does."""

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.membership_change import MembershipChangeRefused
from ringhold.node.state.raft.configuration import Configuration


def leading(nodes: GroupsCluster) -> Groups:
    return nodes[nodes.leader_of(1) or ""].replication


def configuration(nodes: GroupsCluster) -> tuple[int, Configuration]:
    (led,) = (led for led in leading(nodes).membership_changes.led_groups() if led.group == 1)
    return led.configuration_index, led.configuration


@virtual_time
async def test_a_removed_member_can_be_added_again_with_another_id() -> None:
    """The removed replica deletes its data. The new one starts as a learner and becomes a voter."""
    async with groups_cluster(1) as nodes:
        await eventually(nodes.is_settled)
        leader = nodes.leader_of(1)
        other = next(name for name in ("n1", "n2", "n3") if name != leader)
        index, before = configuration(nodes)
        leading(nodes).membership_changes.remove_member(1, other, index)
        await eventually(lambda: not nodes[other].groups.has_replica(1))
        assert leading(nodes).membership_changes.removal_index(1, other, before.replica_ids[other]) > index
        await pass_time(0.5)
        index, smaller = configuration(nodes)
        assert other not in smaller.members
        leading(nodes).membership_changes.add_learner(1, other, index)
        await eventually(lambda: other in configuration(nodes)[1].voting_nodes)
        number = configuration(nodes)[1].replica_ids[other]
        assert number > index
        assert leading(nodes).membership_changes.removal_index(1, other, number) == 0
        assert leading(nodes).membership_changes.removal_index(1, other, before.replica_ids[other]) > 0


@virtual_time
async def test_a_leader_transfers_its_leadership_before_it_is_removed() -> None:
    """It refuses the change and transfers the leadership. The next leader can remove it."""
    async with groups_cluster(1) as nodes:
        await eventually(nodes.is_settled)
        first = nodes.leader_of(1) or ""
        index, _ = configuration(nodes)
        with pytest.raises(MembershipChangeRefused, match="transfers its leadership"):
            nodes[first].replication.membership_changes.remove_member(1, first, index)
        await eventually(lambda: nodes.leader_of(1) not in {first, None})


@virtual_time
async def test_a_change_for_another_configuration_is_refused() -> None:
    """If two rebalancers decide on the same configuration, only one change is made. Other nodes refuse it too."""
    async with groups_cluster(1) as nodes:
        await eventually(nodes.is_settled)
        leader = nodes.leader_of(1) or ""
        one, other = (name for name in ("n1", "n2", "n3") if name != leader)
        index, _ = configuration(nodes)
        changes = nodes[leader].replication.membership_changes
        changes.remove_member(1, one, index)
        with pytest.raises(MembershipChangeRefused, match="has changed"):
            changes.remove_member(1, other, index)
        with pytest.raises(MembershipChangeRefused, match="does not lead"):
            nodes[other].replication.membership_changes.remove_member(1, one, index)
        with pytest.raises(MembershipChangeRefused, match="does not lead"):
            changes.add_learner(99, one, index)


@virtual_time
async def test_a_voter_is_removed_only_if_a_majority_of_the_others_is_alive() -> None:
    """With one of three voters dead, removing the other follower would stop the group. The dead one can be removed."""
    async with groups_cluster(1) as nodes:
        await eventually(nodes.is_settled)
        leader = nodes.leader_of(1) or ""
        dead, other = (name for name in ("n1", "n2", "n3") if name != leader)
        nodes.crash(dead)
        await pass_time(2)
        leader = nodes.leader_of(1) or ""
        index, _ = configuration(nodes)
        changes = nodes[leader].replication.membership_changes
        (led,) = (led for led in changes.led_groups() if led.group == 1)
        assert dead in led.removable_voters
        assert other not in led.removable_voters
        with pytest.raises(MembershipChangeRefused, match="majority"):
            changes.remove_member(1, other, index)
        changes.remove_member(1, dead, index)
        await eventually(lambda: dead not in configuration(nodes)[1].members)


@virtual_time
async def test_contradictory_changes_are_refused() -> None:
    """Removing a node that is not a member, and adding one that is, change nothing."""
    async with groups_cluster(1) as nodes:
        await eventually(nodes.is_settled)
        index, before = configuration(nodes)
        changes = leading(nodes).membership_changes
        with pytest.raises(MembershipChangeRefused, match="not a member"):
            changes.remove_member(1, "n9", index)
        with pytest.raises(MembershipChangeRefused, match="already a member"):
            changes.add_learner(1, "n2", index)
        assert configuration(nodes) == (index, before)
