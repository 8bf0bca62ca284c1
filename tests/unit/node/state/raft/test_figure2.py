"""The rules in figure 3.1 of the dissertation (figure 2 of the Raft paper), one by one."""

from support.raft_replica import FIVE, entry, harness, initial_configuration

from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    CONFIRM_LEADER,
    CONFIRM_LEADER_RESPONSE,
    PRE_VOTE,
    PRE_VOTE_RESPONSE,
    TIMEOUT_NOW,
    VOTE,
    VOTE_RESPONSE,
)
from ringhold.node.state.raft.progress import MESSAGES_IN_FLIGHT_MAX
from ringhold.node.state.raft.states import ReplicaRole

# All servers


def test_committed_entries_are_applied_once_and_in_order() -> None:
    """All servers: entries up to commitIndex are applied in the order of the log."""
    follower = harness([1, 1, 1])
    follower.receive("n2", APPEND, term=1, index=2, log_term=1, commit=2)
    follower.write()
    assert [each.entry.index for each in follower.replica.take_committed()] == [1, 2]
    follower.receive("n2", APPEND, term=1, index=3, log_term=1, commit=3)
    assert [each.entry.index for each in follower.replica.take_committed()] == [3]
    assert follower.replica.take_committed() == []


def test_a_leader_steps_down_if_a_response_has_a_later_term() -> None:
    """All servers: a later term is adopted, and the replica becomes a follower."""
    for kind in [APPEND_RESPONSE, VOTE_RESPONSE, PRE_VOTE_RESPONSE, CONFIRM_LEADER_RESPONSE]:
        leader = harness()
        leader.become_leader()
        leader.step("n2", kind, term=9, rejected=True)
        assert (leader.replica.term, leader.replica.role, leader.replica.leader) == (9, ReplicaRole.FOLLOWER, None)


def test_a_later_term_is_synced_before_a_response_in_it() -> None:
    """All servers: currentTerm and votedFor are durable before the response is sent."""
    follower = harness(term=1)
    follower.receive("n2", APPEND, term=3)
    assert follower.sent == []
    writes = follower.write()
    assert follower.sent == []
    assert writes is not None
    assert writes.hard_state is not None
    assert (writes.hard_state.term, writes.hard_state.voted_for) == (3, "")
    follower.persist(writes)
    assert [message.term for message in follower.take_sent_to("n2")] == [3]


# RequestVote


def test_a_candidate_of_an_earlier_term_is_rejected() -> None:
    """RequestVote 1: reject if term < currentTerm. The response has the later term."""
    for kind in [VOTE, PRE_VOTE]:
        (response,) = harness(term=5).step("n2", kind, term=4, index=9, log_term=4)
        assert (response.rejected, response.term) == (True, 5)


def test_a_candidate_needs_an_up_to_date_log() -> None:
    """RequestVote 2 and section 3.6.1: the later last term wins, then the longer log."""
    for index, log_term, granted in [
        (3, 2, True),
        (4, 2, True),
        (2, 2, False),
        (9, 1, False),
        (1, 3, True),
        (0, 0, False),
    ]:
        for kind in [VOTE, PRE_VOTE]:
            (response,) = harness([1, 1, 2]).step("n2", kind, term=7, index=index, log_term=log_term)
            assert response.rejected is not granted


def test_a_replica_votes_once_in_a_term() -> None:
    """RequestVote 2: votedFor is null or the candidate. A repeated request gets the same response."""
    voter = harness()
    responses = [voter.step(node, VOTE, term=1)[0].rejected for node in ("n2", "n3", "n2")]
    assert responses == [False, True, False]


def test_a_restarted_replica_keeps_its_vote() -> None:
    """RequestVote 2: votedFor is persistent."""
    voter = harness(term=1, voted_for="n2")
    assert [voter.step(node, VOTE)[0].rejected for node in ("n3", "n2")] == [True, False]


def test_a_vote_is_synced_before_it_is_sent() -> None:
    """Persistent state: otherwise a replica could vote twice after a crash. A repeated request changes nothing."""
    for stored_term, request_count in ((0, 1), (1, 1), (1, 2)):
        voter = harness(term=stored_term)
        for _ in range(request_count):
            voter.receive("n2", VOTE, term=1)
        writes = voter.write()
        assert voter.sent == []
        assert writes is not None
        assert writes.hard_state is not None
        assert (writes.hard_state.term, writes.hard_state.voted_for) == (1, "n2")
        voter.persist(writes)
        assert len(voter.take_sent_to("n2")) == request_count


# AppendEntries


def test_a_leader_of_an_earlier_term_is_rejected() -> None:
    """AppendEntries 1: reject if term < currentTerm."""
    follower = harness([1, 1], term=5)
    response = follower.append("n2", entry(3, 4), after=(2, 1), term=4)
    assert (response.kind, response.rejected, response.term) == (VOTE_RESPONSE, True, 5)
    assert (follower.replica.log.last_index, follower.replica.leader) == (2, None)


def test_an_append_is_rejected_if_the_previous_entry_does_not_match() -> None:
    """AppendEntries 2. The response says up to where the logs may match, to skip a whole term (section 3.5)."""
    for terms, before, hint, hint_term in [
        ([], (4, 4), 0, 0),
        ([1, 1, 1], (5, 2), 3, 1),
        ([1, 1, 3, 3, 3], (5, 2), 2, 1),
        ([1, 1, 3, 3], (3, 2), 2, 1),
        ([2, 2, 2], (2, 1), 0, 0),
    ]:
        follower = harness(terms)
        response = follower.append("n2", entry(before[0] + 1, 9), after=before, term=9)
        assert (response.rejected, response.index, response.hint, response.log_term) == (
            True,
            before[0],
            hint,
            hint_term,
        )
        assert follower.replica.log.last_index == len(terms)


def test_conflicting_entries_are_replaced() -> None:
    """AppendEntries 3 and 4: a conflicting entry is deleted with all later ones; new entries are appended."""
    for terms, after, sent, result in [
        ([1, 1], (2, 1), [2, 2], [1, 1, 2, 2]),
        ([1, 1, 1, 1], (2, 1), [2], [1, 1, 2]),
        ([1, 1, 2, 2], (1, 1), [1, 2], [1, 1, 2, 2]),
        ([1, 1, 2, 2], (1, 1), [1], [1, 1, 2, 2]),
        ([1, 2, 2], (0, 0), [1, 1, 3], [1, 1, 3]),
    ]:
        follower = harness(terms)
        entries = [entry(index, term) for index, term in enumerate(sent, after[0] + 1)]
        response = follower.append("n2", *entries, after=after, term=5)
        assert (response.rejected, response.index) == (False, after[0] + len(sent))
        log = follower.replica.log
        assert [log.term(index) for index in range(1, log.last_index + 1)] == result


def test_a_message_may_begin_with_committed_entries() -> None:
    """AppendEntries 3: conflicting entries after them are still replaced."""
    follower = harness([1, 1, 1], applied=2)
    response = follower.append("n2", entry(2, 1), entry(3, 2), after=(1, 1), term=2)
    assert (response.index, follower.replica.log.term(3)) == (3, 2)


def test_truncated_entries_are_deleted_from_storage() -> None:
    """AppendEntries 3: the stored entries are deleted before the new ones are put."""
    follower = harness([1, 1, 1, 1])
    follower.receive("n2", APPEND, term=2, index=1, log_term=1, entries=[entry(2, 2).encoded])
    writes = follower.write()
    assert writes is not None
    assert list(writes.truncated) == [2, 3, 4]
    assert [(each.index, each.term) for each in writes.entries] == [(2, 2)]


def test_the_commit_index_is_at_most_the_last_new_entry() -> None:
    """AppendEntries 5: min(leaderCommit, index of the last new entry)."""
    for after, count, commit, result in [(2, 2, 3, 3), (2, 2, 9, 4), (1, 0, 9, 1), (4, 0, 3, 3), (3, 0, 0, 0)]:
        follower = harness([1, 1, 1, 1, 1])
        entries = [entry(index, 1) for index in range(after + 1, after + 1 + count)]
        follower.append("n2", *entries, after=(after, 1), term=1, commit=commit)
        assert follower.replica.commit_index == result


def test_the_commit_index_never_decreases() -> None:
    """AppendEntries 5: a late message has an earlier commit index."""
    follower = harness([1, 1, 1])
    follower.append("n2", after=(3, 1), term=1, commit=3)
    response = follower.append("n2", entry(2, 1), after=(1, 1), term=1, commit=1)
    assert (follower.replica.commit_index, response.index) == (3, 3)


def test_an_entry_is_synced_before_it_is_acknowledged() -> None:
    """P1: otherwise a committed entry could be lost."""
    follower = harness()
    follower.receive("n2", APPEND, term=1, entries=[entry(1, 1).encoded])
    writes = follower.write()
    follower.receive("n2", APPEND, term=1, index=1, log_term=1)
    assert follower.sent == []
    assert writes is not None
    follower.persist(writes)
    assert [message.index for message in follower.take_sent_to("n2")] == [1]


# Followers and candidates


def test_a_follower_without_a_leader_campaigns() -> None:
    """Followers: the election timeout starts an election. It is shorter for replicas that should lead."""
    took = {}
    for order in (("n1", "n2", "n3"), ("n2", "n3", "n1")):
        follower = harness(configuration=initial_configuration(order))
        began = follower.now
        while follower.replica.role is ReplicaRole.FOLLOWER:
            follower.pass_time(0.01)
        took[order[0]] = follower.now - began
    assert took["n1"] < 0.12
    assert 0.2 < took["n2"] < 0.32


def test_a_pre_vote_does_not_change_the_term() -> None:
    """Section 9.6: neither the candidate nor the voter adopts the term of a pre-vote."""
    asking = harness([1])
    asking.campaign()
    asking.persist_and_apply()
    assert [message.term for message in asking.take_sent_to("n2")] == [2]
    assert asking.replica.term == 1
    asked = harness([1])
    (response,) = asked.step("n2", PRE_VOTE, term=2, index=1, log_term=1)
    assert (response.term, response.rejected, asked.replica.term) == (2, False, 1)


def test_a_late_pre_vote_does_not_count() -> None:
    """Section 9.6: it was granted for an earlier term."""
    candidate = harness(term=4)
    candidate.campaign()
    for term, role in ((2, ReplicaRole.PRE_CANDIDATE), (5, ReplicaRole.CANDIDATE)):
        candidate.step("n2", PRE_VOTE_RESPONSE, term=term)
        assert candidate.replica.role is role


def test_a_candidate_syncs_its_term_and_vote_before_it_requests_votes() -> None:
    """Candidates: increment currentTerm, vote for self."""
    candidate = harness([1])
    candidate.campaign()
    candidate.persist_and_apply()
    candidate.sent.clear()
    candidate.receive("n2", PRE_VOTE_RESPONSE, term=2)
    writes = candidate.write()
    assert candidate.sent == []
    assert writes is not None
    assert writes.hard_state is not None
    assert (writes.hard_state.term, writes.hard_state.voted_for) == (2, "n1")
    candidate.persist(writes)
    assert [(each.target, each.message.kind) for each in candidate.sent] == [("n2", VOTE), ("n3", VOTE)]


def test_a_candidate_counts_its_own_vote_once_it_is_synced() -> None:
    """Candidates: a vote that can be forgotten does not count."""
    candidate = harness()
    candidate.campaign()
    candidate.persist_and_apply()
    candidate.receive("n2", PRE_VOTE_RESPONSE, term=1)
    writes = candidate.write()
    candidate.receive("n2", VOTE_RESPONSE)
    assert not candidate.replica.is_leader
    assert writes is not None
    candidate.persist(writes)
    assert candidate.replica.is_leader


def test_a_sole_voter_is_elected_by_its_own_vote() -> None:
    """Candidates: its own vote is a majority, once it is synced."""
    alone = harness(configuration=initial_configuration(["n1"]))
    alone.campaign()
    assert (alone.replica.role, alone.replica.term) == (ReplicaRole.CANDIDATE, 1)
    alone.persist_and_apply()
    assert alone.replica.has_read_lease(alone.now)


def test_a_majority_consists_of_different_voters() -> None:
    """Candidates: three of five. A repeated vote, or that of another node, does not count."""
    for votes in [["n2", "n2", "n2"], ["n2", "n9"], ["n2"]]:
        candidate = harness(configuration=FIVE)
        candidate.campaign()
        candidate.persist_and_apply()
        for node in ("n2", "n3"):
            candidate.step(node, PRE_VOTE_RESPONSE, term=1)
        for node in votes:
            candidate.step(node, VOTE_RESPONSE)
        assert candidate.replica.role is ReplicaRole.CANDIDATE
        candidate.step("n5", VOTE_RESPONSE)
        assert candidate.replica.is_leader


def test_a_candidate_follows_the_leader_of_its_term() -> None:
    """Candidates: a message from the leader of the term ends the candidacy."""
    for kind in [APPEND, CONFIRM_LEADER]:
        candidate = harness()
        candidate.campaign()
        candidate.persist_and_apply()
        candidate.step("n2", PRE_VOTE_RESPONSE, term=1)
        assert candidate.replica.role is ReplicaRole.CANDIDATE
        candidate.step("n3", kind, term=1)
        assert (candidate.replica.role, candidate.replica.leader) == (ReplicaRole.FOLLOWER, "n3")


def test_a_candidate_that_has_not_won_campaigns_again() -> None:
    """Candidates: after the election timeout a new election begins, with pre-votes."""
    candidate = harness()
    candidate.campaign()
    candidate.persist_and_apply()
    candidate.step("n2", PRE_VOTE_RESPONSE, term=1)
    candidate.pass_time(0.8)
    assert (candidate.replica.role, candidate.replica.term) == (ReplicaRole.PRE_CANDIDATE, 1)


# Leaders


def test_a_new_leader_sends_an_entry_of_its_term_to_all() -> None:
    """Leaders: upon election, AppendEntries go to each server. The entry is that of section 6.4, step 1."""
    leader = harness([1, 1])
    leader.campaign()
    leader.persist_and_apply()
    leader.step("n2", PRE_VOTE_RESPONSE, term=2)
    leader.sent.clear()
    leader.receive("n2", VOTE_RESPONSE)
    sent = [(each.target, each.message.index, len(each.message.entries)) for each in leader.sent]
    assert sent == [("n2", 2, 1), ("n3", 2, 1)]
    assert (leader.replica.log.last_index, leader.replica.log.last_term) == (3, 2)


def test_a_rejected_append_is_repeated_with_earlier_entries() -> None:
    """Leaders: after an inconsistency nextIndex decreases, and the leader tries again."""
    leader = harness([1, 1, 2, 2])
    leader.win_election()
    (again,) = leader.step("n2", APPEND_RESPONSE, rejected=True, index=4, hint=3, log_term=1, support_epoch=1)
    assert (again.index, again.log_term, len(again.entries)) == (2, 1, 3)
    leader.step("n2", APPEND_RESPONSE, index=5, support_epoch=1)
    assert leader.replica.commit_index == 5


def test_a_late_rejection_is_ignored() -> None:
    """Leaders: the leader has already gone back, or knows that the logs match."""
    leader = harness([1, 1, 2, 2])
    leader.win_election()
    for expected in (1, 0):
        sent = leader.step("n2", APPEND_RESPONSE, rejected=True, index=4, hint=3, log_term=1, support_epoch=1)
        assert len(sent) == expected
    leader.step("n2", APPEND_RESPONSE, index=5, support_epoch=1)
    assert leader.step("n2", APPEND_RESPONSE, rejected=True, index=5, hint=3, log_term=1, support_epoch=1) == []


def test_an_entry_is_committed_when_a_majority_has_synced_it() -> None:
    """Leaders: the largest N that a majority of matchIndex reaches. The leader may sync last (section 10.2.1)."""
    leader = harness(configuration=FIVE)
    leader.become_leader()
    leader.replica.propose(b"x", "x")
    writes = leader.write()
    for node, expected in (("n2", 1), ("n3", 1), ("n4", 2)):
        leader.receive(node, APPEND_RESPONSE, index=2, support_epoch=1)
        assert leader.replica.commit_index == expected
    assert writes is not None
    other = harness(configuration=FIVE)
    other.become_leader()
    other.replica.propose(b"x", "x")
    writes = other.write()
    for node in ("n2", "n3"):
        other.receive(node, APPEND_RESPONSE, index=2, support_epoch=1)
    assert writes is not None
    other.persist(writes)
    assert other.replica.commit_index == 2


def test_a_member_that_is_far_behind_gets_the_commit_index_once() -> None:
    """Section 10.2: it learns of later commits with the next entries, once it has acknowledged some."""
    leader = harness()
    leader.become_leader()
    leader.step("n3", APPEND_RESPONSE, index=1, support_epoch=1)
    for index in range(2, MESSAGES_IN_FLIGHT_MAX + 10):
        leader.replica.propose(b"x", "x")
        leader.persist_and_apply()
        leader.step("n2", APPEND_RESPONSE, index=index, support_epoch=1)
    leader.receive_heartbeat("n3")
    assert len(leader.take_sent_to("n3")) == MESSAGES_IN_FLIGHT_MAX
    for expected in ([True], []):
        leader.pass_time(0.01)
        assert [message.commit_only for message in leader.take_sent_to("n3")] == expected


def test_entries_of_earlier_terms_are_committed_with_one_of_the_own_term() -> None:
    """Figure 3.7: an entry of an earlier term could still be replaced, even if a majority has it."""
    leader = harness([1, 2], term=3, configuration=FIVE)
    leader.win_election()
    for node in ("n2", "n3", "n4"):
        leader.step(node, APPEND_RESPONSE, index=2, support_epoch=1)
    assert leader.replica.commit_index == 0
    for node in ("n2", "n3"):
        leader.step(node, APPEND_RESPONSE, index=3, support_epoch=1)
    assert leader.replica.commit_index == 3


def test_a_response_of_an_earlier_term_does_not_count() -> None:
    """Leaders: matchIndex belongs to the term."""
    leader = harness([1, 1])
    leader.win_election()
    leader.step("n2", APPEND_RESPONSE, term=1, index=3, support_epoch=1)
    assert leader.replica.commit_index == 0


def test_syncing_a_replaced_entry_does_not_make_the_new_one_durable() -> None:
    """Section 3.5: another leader may replace entries while they are being synced."""
    follower = harness()
    follower.receive("n2", APPEND, term=1, entries=[entry(1, 1).encoded, entry(2, 1).encoded])
    writes = follower.write()
    follower.receive("n3", APPEND, term=2, index=0, entries=[entry(1, 2).encoded, entry(2, 2).encoded])
    assert writes is not None
    follower.persist(writes)
    assert follower.replica.log.durable_index == 0
    follower.persist_and_apply()
    assert follower.replica.log.durable_index == 2


def test_a_late_timeout_now_is_ignored() -> None:
    """Section 3.10: the term, the leader or the last index has changed."""
    for source, term, index in (("n2", 1, 1), ("n3", 2, 1), ("n2", 2, 0)):
        follower = harness([1])
        follower.step("n2", APPEND, term=2, index=1, log_term=1)
        follower.step(source, TIMEOUT_NOW, term=term, index=index)
        assert follower.replica.role is ReplicaRole.FOLLOWER
    follower.step("n2", TIMEOUT_NOW, index=1)
    assert (follower.replica.role, follower.replica.term) == (ReplicaRole.CANDIDATE, 3)
