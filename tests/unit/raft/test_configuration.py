"""The members of a group, and which of the configurations in a log are valid."""

from support.raft_replica import initial_configuration

from ringhold.node.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.raft.configuration_log import ConfigurationLog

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
        assert new.differs_by_one_voter(old) == is_allowed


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
