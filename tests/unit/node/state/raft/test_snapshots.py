"""Snapshots (chapter 5 of the dissertation), unhealthy replicas, and the limits of the log."""

import pytest
from support.raft_replica import FIVE, THREE, Harness, entry, harness, initial_configuration, log_of

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.node.cluster.replication.heartbeats import Heartbeats
from ringhold.node.cluster.replication.leader_transfer import LeaderTransfers
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    PRE_VOTE,
    PRE_VOTE_RESPONSE,
    SNAPSHOT_OFFER,
    STEPPED_DOWN,
    TIMEOUT_NOW,
    VOTE,
    VOTE_RESPONSE,
)
from ringhold.node.state.raft.progress import ENTRIES_PER_MESSAGE_MAX
from ringhold.node.state.raft.replica import RETRY_S, SNAPSHOT_OFFER_INTERVAL_S, Replica
from ringhold.node.state.raft.states import ReplicaRole, SnapshotMetadata


def snapshot(
    index: int, term: int, configuration: Configuration = THREE, configuration_index: int = 0
) -> SnapshotMetadata:
    return SnapshotMetadata(index, term, 1_000, configuration_index, configuration)


def install(under_test: Harness, metadata: SnapshotMetadata) -> range:
    """Installs a snapshot as the product does; the indexes whose stored entries are deleted."""
    conflicting = under_test.replica.conflicting_entries(metadata.index, metadata.term)
    under_test.carry_out(under_test.replica.snapshot_installed(metadata, under_test.now))
    return conflicting


def leader_with_lagging_member(count: int = 20) -> Harness:
    """A leader with `count` more entries than its first one. n2 has all of them, n3 none."""
    leader = harness()
    leader.become_leader()
    for node in ("n2", "n3"):
        leader.receive_heartbeat(node)
    for _ in range(count):
        leader.replica.propose(b"x", "x")
        leader.persist_and_apply()
        leader.step("n2", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    leader.sent.clear()
    return leader


def kinds(messages: list[RaftMessage]) -> list[int]:
    return [each.kind for each in messages]


def offers(leader: Harness, node: str) -> list[RaftMessage]:
    return [each for each in leader.take_sent_to(node) if each.kind == SNAPSHOT_OFFER]


# Offers


def test_a_member_that_needs_compacted_entries_gets_an_offer() -> None:
    """Chapter 5: the leader no longer has the next entry."""
    leader = leader_with_lagging_member()
    leader.replica.log.compact(14)
    leader.receive("n3", APPEND_RESPONSE, rejected=True, index=0, hint=0, log_term=0, support_epoch=1)
    leader.receive("n3", APPEND_RESPONSE, index=0, support_epoch=1)
    (offer,) = offers(leader, "n3")
    assert offer.index == leader.replica.log.first_index > 1
    assert offer.log_term == leader.replica.term


def test_an_offer_is_repeated_every_second_and_in_a_new_session() -> None:
    """An offer may be lost, and a member must respond in its new support epoch."""
    leader = leader_with_lagging_member()
    leader.receive("n3", APPEND_RESPONSE, index=1, support_epoch=1, needs_snapshot=True)
    assert len(offers(leader, "n3")) == 1
    for _ in range(8):
        leader.receive_heartbeat("n3")
        leader.receive_heartbeat("n2")
        leader.pass_time(SNAPSHOT_OFFER_INTERVAL_S / 10)
        leader.receive("n3", APPEND_RESPONSE, index=1, support_epoch=1, needs_snapshot=True)
    assert offers(leader, "n3") == []
    leader.receive_heartbeat("n2")
    leader.pass_time(SNAPSHOT_OFFER_INTERVAL_S / 4)
    assert len(offers(leader, "n3")) == 1
    leader.replica.session_changed("n3", leader.now)
    for seconds in (0.01, RETRY_S):
        leader.pass_time(seconds)
        assert len(offers(leader, "n3")) == 1


def test_a_member_gets_an_offer_if_its_entries_cannot_be_read() -> None:
    """The log then begins after the entries of that message. The snapshot may need later ones."""
    leader = leader_with_lagging_member(count=100)
    leader.receive("n3", APPEND_RESPONSE, index=1, support_epoch=1)
    (offer,) = offers(leader, "n3")
    assert offer.index == leader.replica.log.first_index == 1 + ENTRIES_PER_MESSAGE_MAX


def test_entries_that_cannot_be_read_do_not_hold_back_other_members() -> None:
    """Both members get what they lack in the same write cycle."""
    leader = harness()
    leader.win_election()
    for _ in range(100):
        leader.replica.propose(b"x", "x")
        leader.persist_and_apply()
        leader.step("n3", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    leader.replica.session_changed("n2", leader.now)
    leader.replica.propose(b"x", "x")
    leader.write()
    assert kinds(leader.take_sent_to("n3")) == [APPEND]


def test_a_removed_member_gets_no_offer() -> None:
    """Its replica will be deleted."""
    leader = leader_with_lagging_member()
    assert leader.propose_configuration(initial_configuration(["n1", "n2"]), 0)
    leader.receive("n3", APPEND_RESPONSE, index=1, support_epoch=1, needs_snapshot=True)
    leader.pass_time(0.01)
    assert offers(leader, "n3") == []


def test_a_member_that_needs_a_snapshot_gets_no_entries() -> None:
    """It applies none, so its log would grow without limit."""
    leader = leader_with_lagging_member()
    leader.step("n3", APPEND_RESPONSE, index=21, support_epoch=1, needs_snapshot=True)
    leader.sent.clear()
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()
    assert APPEND in kinds(leader.take_sent_to("n2"))
    assert APPEND not in kinds(leader.take_sent_to("n3"))
    leader.receive("n3", APPEND_RESPONSE, index=21, support_epoch=1)
    assert APPEND in kinds(leader.take_sent_to("n3"))


def test_the_response_to_an_offer_acknowledges_the_commit_index() -> None:
    """Everything up to there is in the leader's log or snapshot. The replica keeps the offer only if it needs it."""
    for is_healthy, begins, is_needed in [(True, 3, False), (True, 4, True), (False, 1, True)]:
        follower = harness([1, 1, 1, 1], applied=3, is_healthy=is_healthy)
        (response,) = follower.step("n2", SNAPSHOT_OFFER, term=1, index=begins)
        assert (response.kind, response.index, response.rejected) == (APPEND_RESPONSE, 3, False)
        assert response.needs_snapshot == is_needed
        assert (follower.snapshot_offered_by == "n2") == is_needed


def test_a_replica_with_the_last_compacted_entry_needs_no_snapshot() -> None:
    """It only did not know that the entry is committed. A leader with damaged rows could not send a snapshot."""
    follower = harness([1, 1, 1, 1], applied=1)
    follower.step("n2", APPEND, term=1, index=4, log_term=1)
    (response,) = follower.step("n2", SNAPSHOT_OFFER, term=1, index=3, log_term=1)
    assert (response.index, response.needs_snapshot) == (3, False)
    assert follower.snapshot_offered_by is None
    assert follower.replica.commit_index == 3


def test_a_replica_with_another_entry_at_the_offered_index_needs_a_snapshot() -> None:
    """Log matching (section 3.5) requires the same index and term."""
    follower = harness([1, 1, 1, 1], applied=1)
    (response,) = follower.step("n2", SNAPSHOT_OFFER, term=2, index=3, log_term=2)
    assert (response.index, response.needs_snapshot) == (1, True)
    assert follower.replica.commit_index == 1


def test_a_replica_reports_that_it_no_longer_needs_a_snapshot() -> None:
    """Another leader may still have the entries that the previous one had compacted."""
    follower = harness([1, 1], applied=2)
    (response,) = follower.step("n2", SNAPSHOT_OFFER, term=1, index=9)
    assert response.needs_snapshot
    assert not follower.append("n3", entry(3, 2), after=(2, 1), term=2).needs_snapshot


# Installation


def test_a_snapshot_keeps_later_entries_of_a_matching_log() -> None:
    """Figure 5.3, step 6: they may be acknowledged."""
    later = Configuration((*THREE.voters, ReplicaDescriptor("n4", 2)))
    follower = harness([1, 1, 1, 2], unapplied_configurations={4: later}, is_healthy=False)
    assert install(follower, snapshot(2, 1)) == range(0)
    log = follower.replica.log
    assert (log.first_index, log.last_index, log.last_term) == (2, 4, 2)
    assert (follower.replica.configuration, follower.replica.configuration_index) == (later, 4)
    assert (follower.replica.applied_index, follower.replica.is_healthy) == (2, True)


def test_a_snapshot_replaces_a_log_without_its_last_entry() -> None:
    """Figure 5.3, step 7. Configurations in the old log are no longer valid."""
    for index, term, conflicting in [(2, 2, range(2, 5)), (4, 3, range(4, 5)), (5, 2, range(0)), (9, 3, range(0))]:
        follower = harness([1, 1, 1, 1], unapplied_configurations={4: FIVE}, is_healthy=False)
        assert list(install(follower, snapshot(index, term))) == list(conflicting)
        log = follower.replica.log
        assert (log.first_index, log.last_index, log.last_term) == (index, index, term)
        assert (follower.replica.configuration, follower.replica.configuration_index) == (THREE, 0)
        follower.append("n2", entry(index + 1, 4), after=(index, term), term=4)
        assert follower.replica.log.last_index == index + 1


def test_truncated_entries_in_storage_conflict_with_a_snapshot() -> None:
    """Otherwise a restarted replica would find them after the snapshot, and count them when it votes."""
    follower = harness([1, 1, 1, 1, 1])
    follower.receive("n2", APPEND, term=2, index=1, log_term=1, entries=[entry(2, 2).encoded])
    assert follower.replica.conflicting_entries(3, 2) == range(2, 6)


def test_entries_after_a_snapshot_are_still_stored() -> None:
    """Entries that the snapshot contains need not be stored."""
    follower = harness([1])
    entries = [entry(index, 1).encoded for index in (2, 3, 4)]
    follower.receive("n2", APPEND, term=1, index=1, log_term=1, entries=entries)
    install(follower, snapshot(3, 1))
    writes = follower.write()
    assert writes is not None
    assert [each.index for each in writes.entries] == [4]


def test_an_installation_is_synced_before_it_is_acknowledged() -> None:
    """The leader continues with the next entries."""
    follower = harness([1], is_healthy=False)
    follower.step("n2", SNAPSHOT_OFFER, term=1, index=5)
    install(follower, snapshot(7, 1))
    writes = follower.write()
    assert follower.take_sent_to("n2") == []
    assert writes is not None
    follower.persist(writes)
    (response,) = follower.take_sent_to("n2")
    assert (response.kind, response.index, response.needs_snapshot) == (APPEND_RESPONSE, 7, False)


def test_the_response_to_an_installation_has_the_epoch_of_the_leader() -> None:
    """In a newer epoch of its node, the replica has not promised anything to the leader."""
    follower = harness([1], is_healthy=False)
    follower.receive_heartbeat("n2")
    (response,) = follower.step("n2", SNAPSHOT_OFFER, term=1, index=5)
    follower.support.withdraw("n2", follower.now)
    install(follower, snapshot(7, 1))
    follower.persist_and_apply()
    assert [each.support_epoch for each in follower.take_sent_to("n2")] == [response.support_epoch]


def test_a_snapshot_of_a_later_term_changes_the_term() -> None:
    """A leader of an earlier term steps down. Terms never decrease along a log."""
    leader = harness()
    leader.become_leader()
    leader.carry_out(leader.replica.invalidate_rows())
    install(leader, snapshot(9, 5))
    assert (leader.replica.term, leader.replica.is_leader, leader.replica.voted_for) == (5, False, "")
    restarted = harness([1, 5], term=1, voted_for="n2", applied=2)
    assert (restarted.replica.term, restarted.replica.voted_for) == (5, "")


def test_an_append_that_conflicts_with_a_snapshot_is_ignored() -> None:
    """The snapshot may have entries of a later leader. They must not be mixed with those of an earlier one."""
    for index, log_term, entries in [(9, 2, []), (9, 2, [entry(10, 2)]), (8, 1, [entry(9, 2), entry(10, 2)])]:
        follower = harness([1], term=2, is_healthy=False)
        install(follower, snapshot(9, 1))
        follower.persist_and_apply()
        follower.sent.clear()
        encoded = [each.encoded for each in entries]
        assert follower.step("n2", APPEND, term=2, index=index, log_term=log_term, entries=encoded) == []
        assert follower.replica.log.last_index == 9


def test_an_older_snapshot_is_rejected() -> None:
    """The rows must not lose applied entries."""
    follower = harness([1, 1, 1], applied=3)
    assert not follower.replica.accepts_snapshot(3)
    follower.carry_out(follower.replica.invalidate_rows())
    assert follower.replica.accepts_snapshot(3)
    assert not follower.replica.accepts_snapshot(2)
    with pytest.raises(AssertionError, match="older than the rows"):
        install(follower, snapshot(2, 1))


def test_entries_after_a_snapshot_are_applied() -> None:
    """Those that it contains are not applied again."""
    follower = harness([1, 1, 1, 1], is_healthy=False)
    follower.step("n2", APPEND, term=1, index=4, log_term=1, commit=4)
    assert follower.replica.take_committed() == []
    install(follower, snapshot(2, 1))
    assert [each.entry.index for each in follower.replica.take_committed()] == [3, 4]


# Unhealthy replicas


def test_an_unhealthy_replica_votes_according_to_its_log() -> None:
    """Log and vote are intact (section 3.6.1)."""
    voter = harness([1, 2], is_healthy=False)
    assert voter.step("n2", VOTE, term=3, index=5, log_term=1)[-1].rejected
    assert not voter.step("n3", VOTE, term=4, index=2, log_term=2)[-1].rejected
    assert not voter.step("n3", PRE_VOTE, term=9, index=2, log_term=2)[-1].rejected


def test_an_unhealthy_replica_never_campaigns() -> None:
    """Not even if the leader transfers its leadership."""
    follower = harness([1], is_healthy=False)
    follower.pass_time(10)
    follower.campaign()
    follower.step("n2", APPEND, term=1, index=1, log_term=1)
    follower.step("n2", TIMEOUT_NOW, term=1, index=1)
    assert (follower.replica.role, follower.replica.term) == (ReplicaRole.FOLLOWER, 1)


def test_a_follower_reports_at_once_that_it_is_unhealthy() -> None:
    """An idle group may send no other message for hours. Without a leader there is no one to inform."""
    follower = harness([1])
    follower.step("n2", APPEND, term=1, index=1, log_term=1, commit=1)
    follower.carry_out(follower.replica.invalidate_rows())
    follower.persist_and_apply()
    (response,) = follower.take_sent_to("n2")
    assert (response.kind, response.index, response.needs_snapshot) == (APPEND_RESPONSE, 1, True)
    without_leader = harness([1])
    without_leader.carry_out(without_leader.replica.invalidate_rows())
    without_leader.persist_and_apply()
    assert without_leader.sent == []


def test_an_unhealthy_candidate_gives_up() -> None:
    """Later votes have no effect."""
    for role in [ReplicaRole.PRE_CANDIDATE, ReplicaRole.CANDIDATE]:
        candidate = harness([1])
        candidate.campaign()
        candidate.persist_and_apply()
        if role is ReplicaRole.CANDIDATE:
            candidate.step("n2", PRE_VOTE_RESPONSE, term=2)
        assert candidate.replica.role is role
        candidate.carry_out(candidate.replica.invalidate_rows())
        candidate.step("n2", PRE_VOTE_RESPONSE, term=2)
        candidate.step("n2", VOTE_RESPONSE, term=2)
        for _ in range(2):
            candidate.pass_time(10)
        assert candidate.replica.role is ReplicaRole.FOLLOWER


def test_an_unhealthy_leader_answers_no_requests() -> None:
    """Queued commands and reads are rejected. The outcome of appended commands is unknown."""
    leader = harness()
    leader.become_leader()
    leader.receive_heartbeat("n2")
    leader.replica.propose(b"a", "appended")
    leader.write()
    leader.replica.propose(b"o", "open")
    leader.carry_out(leader.replica.read_index("read", leader.now))
    leader.confirmed_reads.clear()
    leader.carry_out(leader.replica.invalidate_rows())
    assert leader.rejected_commands == ["open"]
    assert leader.unknown_commands == ["appended"]
    assert (leader.replica.is_leader, leader.replica.has_read_lease(leader.now), leader.replica.take_committed()) == (
        True,
        False,
        [],
    )


def test_an_unhealthy_leader_transfers_its_leadership_to_a_healthy_voter() -> None:
    """Another voter that needs a snapshot is no target."""
    leader = harness()
    leader.become_leader()
    for node in ("n2", "n3"):
        leader.receive_heartbeat(node)
    leader.step("n2", APPEND_RESPONSE, index=1, support_epoch=1, needs_snapshot=True)
    leader.step("n3", APPEND_RESPONSE, index=1, support_epoch=1)
    leader.carry_out(leader.replica.invalidate_rows())
    ((started, ready),) = LeaderTransfers("n1", leader.support).start_due_transfers([leader.replica], leader.now)
    assert started is leader.replica
    leader.carry_out(ready)
    assert TIMEOUT_NOW in kinds(leader.take_sent_to("n3"))


def test_a_stopped_leader_informs_its_followers() -> None:
    """So they need not wait until their support expires. Queued commands are rejected."""
    leader = harness()
    leader.become_leader()
    leader.replica.propose(b"x", "x")
    leader.carry_out(leader.replica.stop(leader.now))
    assert kinds(leader.take_sent_to("n2")) == [STEPPED_DOWN]
    assert leader.rejected_commands == ["x"]


# Limits of the log


def test_entries_that_all_members_have_can_be_compacted() -> None:
    """No member will request them again."""
    leader = leader_with_lagging_member()
    assert leader.replica.compactable_index() == 0
    leader.step("n3", APPEND_RESPONSE, index=15, support_epoch=1)
    leader.pass_time(0.01)
    assert leader.replica.compactable_index() == 15


# Heartbeats


def test_heartbeats_ignore_groups_in_which_the_peer_is_unhealthy() -> None:
    """Otherwise the digests would differ until the snapshot is installed."""
    leader, follower = harness(), harness([1], is_healthy=False)
    leader.become_leader()
    for node in ("n2", "n3"):
        leader.receive_heartbeat(node)
        leader.step(node, APPEND_RESPONSE, index=1, support_epoch=1, needs_snapshot=node == "n2")
    follower.step("n2", SNAPSHOT_OFFER, term=1, index=1)
    digests = [
        heartbeats_of(leader.replica).make_heartbeat(node, leader.now, refuses_leadership=False).digest
        for node in ("n2", "n3")
    ]
    assert digests[0] == 0 != digests[1]
    heartbeats = heartbeats_of(follower.replica)
    for _ in range(3):
        heartbeat = Heartbeats(leader.support, list).make_heartbeat("n2", leader.now, refuses_leadership=False)
        heartbeats.receive("n2", heartbeat, follower.now)
    assert not heartbeats.make_heartbeat("n2", follower.now, refuses_leadership=False).digest_differs


def heartbeats_of(replica: Replica[str]) -> Heartbeats:
    return Heartbeats(replica.support, lambda: [replica])


def test_a_member_that_needs_a_snapshot_is_not_probed() -> None:
    """The offer is repeated anyway."""
    leader = leader_with_lagging_member()
    leader.step("n3", APPEND_RESPONSE, index=1, support_epoch=1, needs_snapshot=True)
    leader.now += 0.5
    assert not leader.replica.probe_member("n3", leader.now)
    assert leader.replica.probe_member("n2", leader.now)


def test_a_snapshot_may_be_older_than_the_replica() -> None:
    """The entry that adds the replica then arrives with the log."""
    with_learner = Configuration(initial_configuration(["n2", "n3"]).voters, (ReplicaDescriptor("n1", 5),))
    learner = harness(configuration=Configuration(()), replica_id=5, is_healthy=False)
    learner.step("n2", SNAPSHOT_OFFER, term=1, index=4, source_replica=0)
    install(learner, snapshot(4, 1, initial_configuration(["n2", "n3"])))
    learner.append("n2", entry(5, 1, configuration=with_learner), after=(4, 1), term=1)
    assert learner.replica.configuration == with_learner
    assert log_of([]).last_index == 0
