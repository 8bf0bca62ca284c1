"""The rule for a working replica."""

import pytest
from support.raft_replica import harness

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE
from ringhold.node.state.raft.standing import LAG_S_MAX, LagClock, Standing


@pytest.mark.parametrize(("lag_s", "is_behind"), [(0, False), (2, False), (6, True)])
def test_steady_lag_gets_a_steady_verdict(lag_s: int, is_behind: bool) -> None:
    """The number of entries does not matter."""
    clock, verdicts = LagClock(), []
    for now in range(10, 60):
        clock.observe(1000 * (now - lag_s), 1000 * now, now)
        verdicts.append(now - clock.behind_since >= LAG_S_MAX)
    assert set(verdicts[10:]) == {is_behind}


def test_a_follower_works_without_ever_having_the_newest_entry() -> None:
    """Under full load, each message can end before the leader's commit index."""
    follower = harness([1, 1])
    assert follower.replica.standing_of("n1", follower.now) is Standing.BEHIND
    for index in (1, 2):
        message = RaftMessage(kind=APPEND, term=1, index=index, log_term=1, commit=index + 1)
        follower.carry_out(follower.replica.step("n2", message, follower.now, sent_after=follower.now))
        follower.persist_and_apply()
        assert follower.replica.standing_of("n1", follower.now) is (Standing.BEHIND, Standing.WORKING)[index - 1]
    assert follower.replica.standing_of("n1", follower.now + LAG_S_MAX) is Standing.BEHIND


def test_a_voter_that_lacks_one_entry_for_long_is_not_relied_on() -> None:
    """On a slow link, a few large entries take as long as thousands of small ones."""
    leader = harness([1])
    leader.become_leader()
    leader.step("n3", APPEND_RESPONSE, index=1, support_epoch=1)
    verdicts = []
    for _ in range(round(2 * LAG_S_MAX) + 2):
        leader.receive_heartbeat("n2")
        leader.receive_heartbeat("n3")
        leader.pass_time(0.5)
        verdicts.append(
            (leader.replica.working_voters(leader.now), leader.replica.is_removable_voter("n2", leader.now))
        )
    assert (verdicts[0], verdicts[-1]) == ((3, True), (2, False))


def test_followers_keep_working_through_a_change_of_leader() -> None:
    """Only a membership change waits for their first responses."""
    leader = harness([1])
    leader.win_election()
    leader.receive_heartbeat("n2")
    assert leader.replica.standing_of("n2", leader.now) is Standing.WORKING
    assert not leader.replica.is_in_step("n2", leader.now)
