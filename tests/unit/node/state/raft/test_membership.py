"""Configurations, replica ids, removed leaders and voters (chapter 4 of the dissertation)."""

from support.raft_replica import FIVE, THREE, entry, harness, initial_configuration

from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    PRE_VOTE,
    PRE_VOTE_RESPONSE,
    STEPPED_DOWN,
    VOTE,
    VOTE_RESPONSE,
)

TWO = initial_configuration(["n1", "n2"])
REPLACED = Configuration((ReplicaDescriptor("n1", 0), ReplicaDescriptor("n3", 0)), (ReplicaDescriptor("n2", 9),))


def test_a_replica_follows_a_leader_that_is_not_in_its_configuration() -> None:
    """Section 4.1. The response goes to the replica that sent the request."""
    for source, number in [("n9", 12), ("n2", 9)]:
        (response,) = harness().step(source, APPEND, term=1, source_replica=number)
        assert (response.kind, response.target_replica, response.rejected) == (APPEND_RESPONSE, number, False)


def test_a_response_with_a_wrong_replica_id_is_ignored() -> None:
    """The node or this one has another replica now."""
    for fields in ({"source_replica": 9}, {"target_replica": 9}):
        candidate = harness()
        candidate.campaign()
        candidate.step("n2", VOTE_RESPONSE, term=5, rejected=True, **fields)
        assert candidate.replica.term == 0


def test_a_message_from_a_replaced_replica_is_ignored() -> None:
    """Its node has a newer replica."""
    follower = harness(configuration=REPLACED)
    assert follower.step("n2", PRE_VOTE, term=1, source_replica=0) == []


def test_a_voter_campaigns_until_its_removal_is_committed() -> None:
    """Section 4.2.2: it may be needed to commit the configuration. Its own vote does not count."""
    removed = harness([1, 1], unapplied_configurations={2: initial_configuration(["n2", "n3"])})
    removed.campaign()
    assert {each.target for each in removed.sent} == {"n2", "n3"}


def test_a_learner_never_campaigns() -> None:
    """Section 4.2.1: learners do not vote either."""
    learner = harness(
        configuration=Configuration(initial_configuration(["n2", "n3"]).voters, (ReplicaDescriptor("n1", 4),)),
        replica_id=4,
    )
    learner.campaign()
    assert learner.sent == []


def test_a_replica_is_the_sole_voter_after_that_is_committed() -> None:
    """Before, another voter may still have a lease, so a restarted replica must wait."""
    restarted = harness(
        [1, 1], configuration=TWO, unapplied_configurations={2: initial_configuration(["n1"])}, may_vote_from=1000.5
    )
    restarted.campaign()
    assert restarted.replica.term == 1
    sole = harness([1, 1], configuration=initial_configuration(["n1"]), may_vote_from=1000.5)
    sole.campaign()
    assert sole.replica.term == 2


def test_a_removed_leader_sends_no_entries_after_it_has_stepped_down() -> None:
    """Section 4.2.2: it steps down once its removal is committed."""
    leader = harness()
    leader.become_leader()
    for _ in range(5):
        leader.replica.propose(b"x", "x")
    assert leader.propose_configuration(initial_configuration(["n2", "n3"]), 0)
    leader.persist_and_apply()
    leader.replica.propose(b"y", "y")
    leader.persist_and_apply()
    leader.sent.clear()
    leader.receive("n2", APPEND_RESPONSE, index=leader.replica.configuration_index, support_epoch=1)
    leader.receive("n3", APPEND_RESPONSE, index=leader.replica.configuration_index, support_epoch=1)
    assert not leader.replica.is_leader
    kinds = [each.message.kind for each in leader.sent if each.target == "n3"]
    assert APPEND not in kinds[kinds.index(max(kinds)) :]


def test_a_new_replica_of_a_node_has_its_own_progress() -> None:
    """The leader contacts it once the entry that adds it is committed."""
    leader = harness()
    leader.become_leader()
    assert leader.replica.match_index("n2") == 1
    assert leader.propose_configuration(REPLACED, 0)
    assert leader.replica.match_index("n2") == 0
    leader.persist_and_apply()
    for _ in range(7):
        leader.replica.propose(b"x", "x")
        leader.persist_and_apply()
    leader.pass_time(0.1)
    assert leader.take_sent_to("n2") == []
    leader.step("n3", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    leader.pass_time(0.1)
    assert leader.take_sent_to("n2")[-1].target_replica == 9


def test_removed_members_hold_back_compaction_until_their_removal_is_committed() -> None:
    """Section 4.1: if the configuration is undone, they need the log."""
    for is_committed in [False, True]:
        leader = harness()
        leader.become_leader()
        leader.replica.propose(b"x", "x")
        leader.persist_and_apply()
        leader.step("n2", APPEND_RESPONSE, index=2, support_epoch=1)
        assert leader.propose_configuration(TWO, 0)
        leader.persist_and_apply()
        if is_committed:
            leader.step("n2", APPEND_RESPONSE, index=3, support_epoch=1)
        leader.pass_time(0.1)
        assert leader.replica.replicated_index == (3 if is_committed else 0)


def test_a_configuration_is_valid_until_it_is_truncated() -> None:
    """Section 4.1: a replica uses the newest configuration in its log, committed or not."""
    follower = harness([1])
    four = initial_configuration(["n1", "n2", "n3", "n4"])
    follower.append("n2", entry(2, 2, configuration=four), after=(1, 1), term=2)
    assert follower.replica.configuration == four
    follower.append("n3", entry(2, 3), after=(1, 1), term=3)
    assert (follower.replica.configuration, follower.replica.configuration_index) == (THREE, 0)


def test_a_voter_is_removable_if_a_majority_of_the_others_has_caught_up() -> None:
    """Otherwise its removal could stop the group."""
    for configuration, supporting, removed, expected in [
        (THREE, ["n2"], "n3", True),
        (THREE, ["n2"], "n2", False),
        (THREE, [], "n3", False),
        (FIVE, ["n2", "n3"], "n5", True),
        (FIVE, ["n2"], "n5", False),
    ]:
        leader = harness(configuration=configuration)
        leader.become_leader()
        for node in supporting:
            leader.receive_heartbeat(node)
        assert leader.replica.is_removable_voter(removed, leader.now) is expected
    leader = harness([1])
    leader.win_election()
    leader.receive_heartbeat("n2")
    leader.step("n2", APPEND_RESPONSE, rejected=True, index=1, support_epoch=1)
    assert not leader.replica.is_removable_voter("n3", leader.now)


def test_a_voter_with_a_stalled_disk_has_not_caught_up() -> None:
    """Not even with all entries: the group could not commit the removal of another voter."""
    leader = harness(configuration=THREE)
    leader.become_leader()
    leader.receive_heartbeat("n2")
    leader.support.stalled_disks.add("n2")
    assert not leader.replica.is_removable_voter("n3", leader.now)


def test_a_follower_knows_nothing_about_other_members() -> None:
    """Only a leader does."""
    follower = harness([1])
    assert follower.replica.match_index("n2") == 0
    assert not follower.replica.can_become_leader("n2")
    assert not follower.replica.is_removable_voter("n2", follower.now)


def test_each_message_names_the_group_and_both_replicas() -> None:
    """A node has replicas of many groups, and may have replaced one of them."""
    members = tuple(ReplicaDescriptor(f"n{number}", 10 + number) for number in (1, 2, 3))
    candidate = harness([1] * 13, configuration=Configuration(members), replica_id=11, applied=13)
    candidate.campaign()
    candidate.step("n3", PRE_VOTE_RESPONSE, term=2)
    candidate.step("n3", VOTE_RESPONSE)
    candidate.receive("n2", APPEND, term=3)
    candidate.carry_out(candidate.replica.invalidate_rows())
    candidate.persist_and_apply()
    sent = [each.message for each in candidate.sent if each.target == "n2"]
    assert [each.kind for each in sent] == [PRE_VOTE, VOTE, APPEND, STEPPED_DOWN, APPEND_RESPONSE, APPEND_RESPONSE]
    assert {(each.group, each.source_replica, each.target_replica) for each in sent} == {(7, 11, 12)}
