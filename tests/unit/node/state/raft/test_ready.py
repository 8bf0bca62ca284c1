"""What a replica returns after an event (`Ready`)."""

from support.raft_replica import harness

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE, PRE_VOTE, PRE_VOTE_RESPONSE


def test_an_event_without_effects_returns_nothing() -> None:
    """The caller has nothing to do for an idle group."""
    leader = harness()
    leader.become_leader()
    leader.pass_time(0.01)
    assert leader.replica.tick(leader.now) is None


def test_a_new_leader_or_term_is_reported_once() -> None:
    """The caller keeps the leader of each group, to forward requests."""
    follower = harness()
    follower.persist_and_apply()
    changes = []
    for source, term in (("n2", 1), ("n2", 1), ("n2", 2), ("n3", 3)):
        ready = follower.replica.step(source, RaftMessage(kind=APPEND, term=term), follower.now)
        changes.append(ready is not None and ready.leader_changed)
    assert changes == [True, False, True, True]


def test_unknown_outcomes_are_reported_without_other_effects() -> None:
    """A client waits for each of them."""
    leader = harness()
    leader.become_leader()
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()
    leader.carry_out(leader.replica.invalidate_rows())
    assert leader.unknown_commands == ["x"]


def test_a_write_cycle_sends_entries_and_responses() -> None:
    """Even if there is nothing to store."""
    leader = harness([1])
    leader.win_election()
    leader.replica.session_changed("n3", leader.now)
    leader.receive("n2", PRE_VOTE, term=2)
    assert leader.write() is None
    assert [(each.target, each.message.kind) for each in leader.sent] == [("n3", APPEND), ("n2", PRE_VOTE_RESPONSE)]


def test_members_that_need_the_same_entries_share_a_message() -> None:
    """It is built once, whatever the number of members."""
    leader = harness()
    leader.become_leader()
    leader.step("n3", APPEND_RESPONSE, index=1, support_epoch=1)
    leader.replica.propose(b"x", "x")
    leader.write()
    first, second = leader.sent
    assert first.message is second.message
