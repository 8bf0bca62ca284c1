"""The members of a group, and which of the configurations in a log are valid."""

from itertools import combinations, product

import pytest
from support.raft_replica import initial_configuration

from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor, VoterChange
from ringhold.node.state.raft.configuration_log import ConfigurationLog
from ringhold.node.state.raft.validation import InvalidMessage, check_configuration

ONE, TWO, THREE = (initial_configuration(["n1", "n2", "n3"][:count]) for count in (1, 2, 3))


def test_at_most_one_voter_may_change_at_a_time() -> None:
    """Section 4.1: any two majorities then share a voter. A group always has a voter."""
    nobody = Configuration((), ONE.voters)
    for old, new, is_allowed in [
        (TWO, THREE, True),
        (THREE, TWO, True),
        (TWO, TWO.with_learner("n3", 5), True),
        (ONE, THREE, False),
        (TWO, TWO.without("n2").with_promoted(ReplicaDescriptor("n3", 5)), False),
        (ONE, nobody, False),
    ]:
        assert new.may_follow(old) == is_allowed


@pytest.mark.long
def test_the_quorums_of_consecutive_configurations_share_a_voter() -> None:
    """For all plain and joint configurations of four nodes, and both ways to count (section 4.3)."""
    subsets = [each for count in range(1, 5) for each in combinations("abcd", count)]
    halves = [initial_configuration(each).voters for each in subsets]
    quorums = {}
    for voters, outgoing in product(halves, [(), *halves]):
        each = Configuration(voters, outgoing=outgoing)
        quorums[each] = [set(nodes) for nodes in subsets if each.has_quorum(nodes.__contains__)]
        assert quorums[each] == [set(nodes) for nodes in subsets if each.quorum_value(nodes.count)]
        assert Configuration.decode(each.encode()) == each
        check_configuration(1, each.encode())
    for old, new in product(quorums, repeat=2):
        if new.may_follow(old):
            assert all(one & other for one, other in product(quorums[old], quorums[new])), (old, new)


def test_several_voters_change_through_a_joint_configuration() -> None:
    """Nothing but its end may follow it."""
    assert THREE.with_change(VoterChange(removed=("n3",))) == TWO
    joint = THREE.with_change(VoterChange(removed=("n2", "n3")))
    assert (joint.halves, joint.leaving_nodes, [*joint.members]) == ((ONE, THREE), ("n2", "n3"), ["n1", "n2", "n3"])
    assert [each for each in (ONE, TWO, THREE, joint) if joint.may_follow(each)] == [THREE]
    assert [each for each in (ONE, TWO, THREE, joint) if each.may_follow(joint)] == [ONE]


@pytest.mark.parametrize("outgoing", [[("n1", 0), ("n1", 0)], [("n1", 7)], [("n3", 5)], [("", 0)], [("n4", 2**63)]])
def test_an_outgoing_voter_is_the_only_replica_of_its_node(outgoing: list[tuple[str, int]]) -> None:
    joint = Configuration(
        TWO.voters, (ReplicaDescriptor("n3", 5),), tuple(ReplicaDescriptor(*each) for each in outgoing)
    )
    with pytest.raises(InvalidMessage):
        check_configuration(9, joint.encode())


def test_a_change_leaves_the_other_members() -> None:
    """This applies to voters and to learners."""
    four, five = ReplicaDescriptor("n4", 4), ReplicaDescriptor("n5", 5)
    configuration = TWO.with_learner("n4", 4).with_learner("n5", 5)
    assert configuration == Configuration(TWO.voters, (four, five))
    assert configuration.with_promoted(four) == Configuration((*TWO.voters, four), (five,))
    assert configuration.without("n4") == Configuration(TWO.voters, (five,))
    assert configuration.without("n2") == Configuration(ONE.voters, (four, five))
    assert configuration.with_replacement(five, 9, 2).learners == (four, ReplicaDescriptor("n5", 9, 2))


def test_a_configuration_may_be_undone_until_it_is_applied() -> None:
    """Section 4.1: the newest in the log is valid. All that may turn out to be valid are known."""
    log = ConfigurationLog([(0, ONE), (4, TWO)])
    log.append(6, THREE)
    assert (log.newest_index, log.newest, log.all) == (6, THREE, [ONE, TWO, THREE])
    log.apply(3)
    assert (log.applied, log.all) == ((0, ONE), [ONE, TWO, THREE])
    log.apply(4)
    assert (log.applied, log.all) == ((4, TWO), [TWO, THREE])
    log.truncate(6)
    assert (log.newest_index, log.newest, log.all) == (4, TWO, [TWO])
    log.append(6, ONE)
    log.apply(7)
    assert (log.applied, log.newest, log.all) == ((6, ONE), ONE, [ONE])


def test_a_snapshot_replaces_the_configurations_that_it_includes() -> None:
    """Later ones remain only if their entries do (figure 5.3, steps 6 and 7)."""
    for keeps_later, left in ((True, [TWO, THREE]), (False, [TWO])):
        log = ConfigurationLog([(0, ONE), (4, TWO), (6, THREE)])
        log.restore(4, TWO, keeps_later=keeps_later)
        assert (log.applied, log.newest, log.all) == ((4, TWO), left[-1], left)
