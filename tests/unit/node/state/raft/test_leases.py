"""Support and leases: no other leader is elected during a lease (docs/internals/consensus.md)."""

import pytest
from support.raft_replica import Harness, harness, initial_configuration

from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    CONFIRM_LEADER,
    CONFIRM_LEADER_RESPONSE,
    PRE_VOTE,
    PRE_VOTE_RESPONSE,
    STEPPED_DOWN,
    TIMEOUT_NOW,
    VOTE,
    VOTE_RESPONSE,
)
from ringhold.node.state.raft.replica import QUIET_S_MIN, RETRY_S, Replica
from ringhold.node.state.raft.support import SUPPORT_FROM_S, SUPPORT_S


def supporting_follower() -> Harness:
    """A follower that supports leader n2 of term 1."""
    follower = harness()
    follower.receive_heartbeat("n2")
    follower.step("n2", APPEND, term=1)
    return follower


def test_a_supporting_follower_ignores_responses_of_a_later_term() -> None:
    """In the later term it would not support the leader, who may have a lease."""
    for kind in [VOTE_RESPONSE, PRE_VOTE_RESPONSE, APPEND_RESPONSE, CONFIRM_LEADER_RESPONSE, TIMEOUT_NOW, STEPPED_DOWN]:
        follower = supporting_follower()
        follower.step("n3", kind, term=4, rejected=True)
        assert (follower.replica.term, follower.replica.leader) == (1, "n2")
        (refusal,) = follower.step("n3", PRE_VOTE, term=5)
        assert refusal.rejected
        assert follower.step("n3", VOTE, term=5) == []


def test_a_supporting_follower_follows_the_leader_of_a_later_term() -> None:
    """Figure 2: a majority has elected this leader, so the earlier one has no lease."""
    for kind in [APPEND, CONFIRM_LEADER]:
        follower = supporting_follower()
        follower.step("n3", kind, term=4)
        assert (follower.replica.term, follower.replica.leader) == (4, "n3")


def test_the_commit_index_is_current_after_the_first_commit_of_the_term() -> None:
    """Section 6.4: before that, an earlier leader may have acknowledged later entries."""
    leader = harness([1, 1, 1], applied=1)
    leader.win_election()
    leader.receive_heartbeat("n2")
    sent = leader.step("n2", APPEND_RESPONSE, index=3, rejected=True, support_epoch=1)
    assert leader.replica.has_lease(leader.now)
    assert not leader.replica.has_read_lease(leader.now)
    assert [message.without_lease for message in sent] == [True]
    leader.step("n2", APPEND_RESPONSE, index=4, support_epoch=1)
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()
    assert not leader.take_sent_to("n2")[-1].without_lease


def leader_with_lease() -> Harness:
    """A leader whose lease depends on the support of n2, for a heartbeat that was sent now."""
    leader = harness()
    leader.become_leader()
    leader.receive_heartbeat("n2")
    assert leader.replica.has_read_lease(leader.now)
    return leader


def test_a_supporting_follower_rejects_other_candidates() -> None:
    """Section 4.2.3: it does not adopt their term either. It may vote for the leader itself."""
    for kind in [VOTE, PRE_VOTE]:
        follower = supporting_follower()
        responses = follower.step("n3", kind, term=2, index=9, log_term=1)
        assert [message.rejected for message in responses] == [True] * (kind == PRE_VOTE)
        assert follower.replica.term == 1
        (response,) = follower.step("n2", kind, term=2, index=9, log_term=1)
        assert not response.rejected


def test_a_follower_votes_after_its_support_has_expired() -> None:
    """Support lasts for `SUPPORT_S` after the newest heartbeat."""
    follower = supporting_follower()
    follower.now += 0.5
    follower.receive_heartbeat("n2")
    follower.now += 0.999
    assert follower.step("n3", VOTE, term=2) == []
    follower.now += 0.002
    assert not follower.step("n3", VOTE, term=2)[0].rejected


def test_a_supporting_follower_votes_in_a_leadership_transfer() -> None:
    """Section 3.10: the leader has given up its lease before."""
    follower = supporting_follower()
    (response,) = follower.step("n3", VOTE, term=2, index=9, log_term=1, transfer=True)
    assert (response.rejected, follower.replica.term) == (False, 2)


def test_a_leader_with_a_quorum_rejects_candidates() -> None:
    """Section 6.2: it neither votes for them nor adopts their term."""
    leader = leader_with_lease()
    assert leader.step("n3", VOTE, term=2, index=9, log_term=1) == []
    assert leader.step("n3", PRE_VOTE, term=2, index=9, log_term=1)[0].rejected
    assert (leader.replica.term, leader.replica.is_leader) == (1, True)


def test_a_leader_without_a_lease_rejects_candidates_at_first() -> None:
    """Section 4.2.3: a majority may still follow it for `SUPPORT_S`."""
    leader = harness()
    leader.become_leader()
    assert not leader.replica.has_lease(leader.now)
    leader.now += 0.999
    assert leader.step("n3", VOTE, term=2, index=9, log_term=1) == []
    leader.now += 0.002
    assert not leader.step("n3", VOTE, term=2, index=9, log_term=1)[-1].rejected


def test_a_sole_voter_needs_no_lease() -> None:
    """No other replica can be elected, so the clock does not matter."""
    alone = harness(configuration=initial_configuration(["n1"]), use_leases=False)
    alone.become_leader()
    assert alone.replica.has_read_lease(alone.now)


def test_a_restarted_replica_waits_before_it_votes_or_campaigns() -> None:
    """It may have forgotten which leader it supports."""
    restarted = harness([1], may_vote_from=1001.1)
    for moment, is_free in ((1001.0, False), (1001.2, True)):
        restarted.now = moment
        restarted.campaign()
        assert bool(restarted.sent) is is_free
        assert restarted.step("n3", PRE_VOTE, term=2, index=1, log_term=1)[-1].rejected is not is_free
        assert bool(restarted.step("n3", VOTE, term=2, index=1, log_term=1)) is is_free


def test_a_follower_votes_after_its_leader_has_stepped_down() -> None:
    """STEPPED_DOWN from the leader itself ends the support at once."""
    follower = supporting_follower()
    for source, is_free in (("n3", False), ("n2", True)):
        follower.step(source, STEPPED_DOWN)
        assert (follower.replica.leader is None) is is_free
    assert not follower.step("n3", VOTE, term=2)[0].rejected


def test_a_follower_votes_after_its_leader_has_restarted() -> None:
    """A restarted node is not the leader any longer."""
    follower = supporting_follower()
    follower.receive_heartbeat("n2", generation=2, last_received=0)
    assert not follower.step("n3", VOTE, term=2)[0].rejected


def test_support_remains_valid_after_the_session_ends() -> None:
    """The leader may still rely on it."""
    follower = supporting_follower()
    follower.support.withdraw("n2", follower.now)
    follower.replica.session_changed("n2", follower.now)
    follower.now += 0.9
    follower.receive_heartbeat("n2")
    assert follower.step("n3", VOTE, term=2) == []
    follower.now += 0.101  # the follower has not responded to its leader in the new epoch
    assert not follower.step("n3", VOTE, term=2)[0].rejected


def test_a_lease_is_measured_from_the_sending_of_the_heartbeat() -> None:
    """It lasts for `SUPPORT_FROM_S` from then, however late the response arrives."""
    leader = harness()
    leader.become_leader()
    number = leader.support.make_heartbeat("n2", leader.now).number
    sent = leader.now
    leader.now += 0.7
    leader.receive_heartbeat("n2", last_received=number)
    assert leader.replica.has_read_lease(sent + 0.899)
    assert not leader.replica.has_read_lease(sent + SUPPORT_FROM_S)


def test_a_response_in_an_earlier_epoch_gives_no_lease() -> None:
    """The follower may have voted for another candidate between the epochs. The leader requests a new response."""
    for kind in [APPEND_RESPONSE, CONFIRM_LEADER_RESPONSE]:
        leader = harness()
        leader.become_leader()
        leader.receive_heartbeat("n2", epoch=2)
        assert not leader.replica.has_read_lease(leader.now)
        leader.pass_time(RETRY_S)
        assert [message.kind for message in leader.take_sent_to("n2")] == [APPEND]
        leader.step("n2", kind, index=1, support_epoch=2)
        assert leader.replica.has_read_lease(leader.now)


def test_a_lease_needs_a_majority_of_the_newest_configuration() -> None:
    """Section 4.1: a configuration is valid when it is appended, for leases, too."""
    leader = leader_with_lease()
    four = initial_configuration(["n1", "n2", "n3", "n4"])
    assert leader.propose_configuration(four, 0)
    assert not leader.replica.has_read_lease(leader.now)
    leader.receive_heartbeat("n3")
    leader.step("n3", APPEND_RESPONSE, index=1, support_epoch=1)
    assert leader.replica.has_read_lease(leader.now)


def test_the_end_of_a_session_does_not_shorten_a_lease() -> None:
    """But the lease is not renewed until the follower responds in its new epoch."""
    leader = leader_with_lease()
    found = leader.now
    leader.replica.session_changed("n2", leader.now)
    leader.now += 0.5
    leader.receive_heartbeat("n2")
    assert leader.replica.has_read_lease(found + 0.89)
    assert not leader.replica.has_read_lease(found + 0.91)


def test_a_leader_has_no_lease_after_it_has_sent_timeout_now() -> None:
    """Sections 6.4.1 and 3.10: the target may be elected at any time in this term."""
    leader = leader_with_lease()
    leader.carry_out(leader.replica.transfer_leadership("n2", leader.now))
    assert leader.take_sent_to("n2")[-1].kind == TIMEOUT_NOW
    assert not leader.replica.has_read_lease(leader.now)
    leader.pass_time(0.6)
    assert not leader.replica.is_transferring_leadership
    leader.receive_heartbeat("n2")
    leader.step("n2", APPEND_RESPONSE, index=1, support_epoch=1)
    assert not leader.replica.has_read_lease(leader.now)


def test_a_transfer_brings_the_target_up_to_date_first() -> None:
    """Section 3.10: new commands wait. If the target is not elected, the leader steps down."""
    leader = leader_with_lease()
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()
    leader.take_sent_to("n2")
    leader.replica.session_changed("n2", leader.now)
    leader.carry_out(leader.replica.transfer_leadership("n2", leader.now))
    assert [len(message.entries) for message in leader.take_sent_to("n2")] == [1]
    leader.replica.propose(b"y", "y")
    leader.persist_and_apply()
    assert leader.replica.has_read_lease(leader.now)
    assert TIMEOUT_NOW not in [message.kind for message in leader.take_sent_to("n2")]
    responses = leader.step("n2", APPEND_RESPONSE, index=2, support_epoch=1)
    assert [(message.kind, message.index) for message in responses] == [(TIMEOUT_NOW, 2)]
    assert leader.replica.log.last_index == 2
    leader.pass_time(0.6)
    leader.persist_and_apply()
    assert not leader.replica.is_leader
    assert leader.rejected_commands == ["y"]


def test_a_leader_without_a_quorum_steps_down() -> None:
    """Section 6.2: after `SUPPORT_S` without a lease. It informs its followers and rejects its commands."""
    leader = leader_with_lease()
    for _ in range(9):
        leader.pass_time(0.1)
    assert leader.replica.is_leader
    leader.replica.propose(b"x", "x")
    while leader.replica.is_leader and leader.now < 1005.0:
        leader.pass_time(0.1)
    assert 1001.8 < leader.now < 1002.1
    assert leader.take_sent_to("n3")[-1].kind == STEPPED_DOWN
    assert leader.rejected_commands == ["x"]


def test_an_idle_leader_skips_its_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    """All members have the log and support it, so only the end of their support needs a tick."""
    leader = harness()
    leader.become_leader()
    for node in ("n2", "n3"):
        leader.receive_heartbeat(node)
        leader.step(node, APPEND_RESPONSE, index=1, support_epoch=1)
    for _ in range(2):  # the first tick sends the commit index
        leader.pass_time(0)
    with monkeypatch.context() as patched:
        patched.setattr(Replica, "_tick_leader", pytest.fail)
        leader.pass_time(SUPPORT_FROM_S - QUIET_S_MIN - 0.01)
    leader.pass_time(QUIET_S_MIN)
    assert leader.replica.is_leader
    leader.pass_time(SUPPORT_S)
    assert leader.replica.is_leader
    leader.pass_time(0.02)
    assert not leader.replica.is_leader


def test_a_follower_skips_its_ticks_until_its_leader_restarts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The restart ends the support, so the follower campaigns long before the support would have expired."""
    follower = supporting_follower()
    follower.pass_time(0)
    with monkeypatch.context() as patched:
        patched.setattr(Replica, "supports_leader", pytest.fail)
        follower.pass_time(0.1)
    follower.receive_heartbeat("n2", generation=2, last_received=0)
    follower.pass_time(SUPPORT_S / 2)
    assert [message.kind for message in follower.take_sent_to("n3")] == [PRE_VOTE]
