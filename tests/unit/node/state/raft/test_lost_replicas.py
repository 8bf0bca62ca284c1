"""Lost replicas and their replacement (docs/internals/consensus.md, "Lost replicas")."""

from support.raft_replica import FIVE, THREE, Harness, entry, harness, initial_configuration

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE, CONFIRM_LEADER, GONE, SNAPSHOT_OFFER
from ringhold.node.state.raft.progress import ENTRIES_PER_MESSAGE_MAX

LOSS_GENERATION = 4
"""The generation of the node that reports the loss."""

WITH_LEARNER = Configuration(initial_configuration(["n1", "n2"]).voters, (ReplicaDescriptor("n3", 1),))


def leader_with_support(configuration: Configuration, terms: list[int] | None = None) -> Harness:
    """A leader that all other members support."""
    leader = harness(terms or [], configuration=configuration, applied=len(terms or []))
    leader.become_leader()
    for node in configuration.replica_ids:
        if node != "n1":
            leader.receive_heartbeat(node)
    return leader


def report_loss(leader: Harness, node: str, number: int = 0) -> Configuration:
    """Receives GONE from a node; the configuration after it."""
    gone = RaftMessage(kind=GONE, source_replica=number, loss_generation=LOSS_GENERATION)
    leader.carry_out(leader.replica.step(node, gone, leader.now))
    leader.persist_and_apply()
    return leader.replica.configuration


def test_a_lost_voter_is_replaced_by_a_learner_on_its_node() -> None:
    """In one entry, which changes one voter (section 4.1). Its index is the id of the new replica."""
    leader = leader_with_support(THREE)
    index = leader.replica.log.last_index + 1
    after = report_loss(leader, "n3")
    assert after == Configuration(THREE.voters[:2], (ReplicaDescriptor("n3", index, LOSS_GENERATION),))
    assert leader.replica.configuration_index == index
    assert after.may_follow(THREE)


def test_a_lost_learner_is_replaced() -> None:
    """It no longer has the entries that it has acknowledged."""
    leader = leader_with_support(WITH_LEARNER, [1])
    assert report_loss(leader, "n3", 1).learners == (ReplicaDescriptor("n3", 3, LOSS_GENERATION),)


def test_gone_has_no_effect_for_other_replicas() -> None:
    """A late message may name an earlier replica of the node."""
    for node, number in [("n3", 7), ("n9", 0), ("n1", 0)]:
        assert report_loss(leader_with_support(THREE), node, number) == THREE


def test_a_follower_does_not_replace_a_lost_voter() -> None:
    """Only a leader can append the entry."""
    follower = harness()
    assert report_loss(follower, "n3") == THREE
    assert follower.replica.log.last_index == 0


def test_a_lost_voter_is_replaced_after_an_entry_of_the_term_is_committed() -> None:
    """Ongaro's correction of 2015 to section 4.1: an earlier leader may have appended another change."""
    leader = harness()
    leader.win_election()
    assert report_loss(leader, "n3") == THREE
    leader.step("n2", APPEND_RESPONSE, index=1, support_epoch=1)
    leader.receive_heartbeat("n2")
    leader.pass_time(0.05)
    assert leader.replica.configuration.voting_nodes == ("n1", "n2")


def test_lost_voters_are_replaced_one_after_the_other() -> None:
    """Section 4.1: the previous change must be committed."""
    leader = leader_with_support(FIVE)
    first = report_loss(leader, "n5")
    assert report_loss(leader, "n4") == first
    for node in ("n2", "n3"):
        leader.step(node, APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    leader.pass_time(0.01)
    assert leader.replica.configuration.voting_nodes == ("n1", "n2", "n3")
    assert [learner.node_id for learner in leader.replica.configuration.learners] == ["n5", "n4"]


def test_a_leader_sends_nothing_to_a_lost_replica() -> None:
    """Its node would have to sync for each response."""
    leader = harness()
    leader.win_election()
    leader.step("n3", APPEND_RESPONSE, support_epoch=1, needs_snapshot=True)
    report_loss(leader, "n3")
    leader.sent.clear()
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()
    leader.pass_time(0.3)
    kinds = [each.kind for each in leader.take_sent_to("n3")]
    assert APPEND not in kinds
    assert SNAPSHOT_OFFER not in kinds
    assert CONFIRM_LEADER not in kinds


def test_a_new_replica_is_contacted_after_its_entry_is_committed() -> None:
    """If the entry is undone, another one gets its index, and so another replica the same id."""
    leader = leader_with_support(THREE)
    index = leader.replica.log.last_index + 1
    report_loss(leader, "n3")
    leader.pass_time(0.1)
    assert [each for each in leader.take_sent_to("n3") if each.target_replica == index] == []
    leader.step("n2", APPEND_RESPONSE, index=index, support_epoch=1)
    leader.pass_time(0.1)
    (offer,) = leader.take_sent_to("n3")
    assert (offer.kind, offer.target_replica, offer.loss_generation) == (SNAPSHOT_OFFER, index, LOSS_GENERATION)


def test_a_learner_is_promoted_when_it_has_caught_up() -> None:
    """Section 4.2.1: it is within one message of the commit index, has usable rows, and supports the leader."""
    for behind, needs_snapshot, has_support, is_promoted in [
        (0, False, True, True),
        (ENTRIES_PER_MESSAGE_MAX, False, True, True),
        (ENTRIES_PER_MESSAGE_MAX + 1, False, True, False),
        (0, True, True, False),
        (0, False, False, False),
    ]:
        leader = leader_with_support(WITH_LEARNER, [1])
        leader.support.withdraw("n3", leader.now)
        for _ in range(ENTRIES_PER_MESSAGE_MAX + 5):
            leader.replica.propose(b"x", "x")
            leader.persist_and_apply()
        leader.step("n2", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
        epoch = 1 if has_support else 2
        index = leader.replica.commit_index - behind
        leader.receive("n3", APPEND_RESPONSE, index=index, support_epoch=epoch, needs_snapshot=needs_snapshot)
        leader.pass_time(0.01)
        voters = (*WITH_LEARNER.voters, ReplicaDescriptor("n3", 1))
        assert (leader.replica.configuration == Configuration(voters)) == is_promoted


def test_lost_voters_are_replaced_before_a_learner_is_promoted() -> None:
    """Otherwise the quorum would grow while a voter is lost."""
    voters = initial_configuration(["n1", "n2", "n4"]).voters
    leader = leader_with_support(Configuration(voters, (ReplicaDescriptor("n3", 1),)), [1])
    leader.propose_configuration(leader.replica.configuration, 0)
    leader.persist_and_apply()
    leader.receive("n3", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    report_loss(leader, "n4")
    leader.step("n2", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    leader.pass_time(0.01)
    assert leader.replica.configuration.voting_nodes == ("n1", "n2")


def test_the_leader_of_two_voters_continues_alone() -> None:
    """The change is valid at once (section 4.1), and every majority of two included this leader."""
    leader = leader_with_support(initial_configuration(["n1", "n2"]))
    leader.step("n2", APPEND_RESPONSE, index=1, support_epoch=1)
    leader.receive_heartbeat("n2")
    leader.pass_time(0.01)
    report_loss(leader, "n2")
    assert leader.replica.configuration.voting_nodes == ("n1",)
    assert leader.replica.commit_index == leader.replica.log.last_index


def test_a_follower_of_two_voters_is_not_elected_alone() -> None:
    """The lost replica may have acknowledged more entries. This needs an operator."""
    alone = harness([1, 1], configuration=initial_configuration(["n1", "n2"]))
    alone.pass_time(30)
    alone.campaign()
    alone.persist_and_apply()
    report_loss(alone, "n2")
    assert (alone.replica.is_leader, alone.replica.term) == (False, 1)


def test_a_truncated_replacement_is_undone() -> None:
    """Section 4.1: the replaced replica is a voter again."""
    follower = harness([1])
    replaced = THREE.with_replacement(ReplicaDescriptor("n3", 0), 2, LOSS_GENERATION)
    follower.append("n2", entry(2, 1, configuration=replaced), after=(1, 1), term=1)
    assert follower.replica.configuration == replaced
    follower.append("n2", entry(2, 2), after=(1, 1), term=2)
    assert follower.replica.configuration == THREE
