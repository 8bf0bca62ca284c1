"""A replica stops before it stores or applies anything that breaks an invariant of Raft."""

import pytest
from support.raft_replica import harness

from ringhold.node.state.raft.messages import APPEND, VOTE


def test_a_second_vote_in_a_term_is_not_stored() -> None:
    """The first one is durable, and may have elected a leader."""
    follower = harness([1], term=1)
    follower.step("n2", VOTE, term=2, index=1, log_term=1)
    assert follower.replica.voted_for == "n2"
    follower.replica.voted_for = ""
    with pytest.raises(AssertionError, match="a second vote in one term"):
        follower.step("n3", VOTE, term=2, index=1, log_term=1)


def test_an_earlier_term_is_not_stored() -> None:
    """A leader of that term has been replaced."""
    follower = harness([1], term=3)
    follower.replica.term = 1
    with pytest.raises(AssertionError, match="the term went back"):
        follower.step("n2", APPEND, term=2, index=1, log_term=1)


def test_the_commit_index_stays_within_the_log() -> None:
    """The next write cycle notices it."""
    replica = harness([1, 1]).replica
    replica.commit_index = 3
    with pytest.raises(AssertionError, match="indexes are out of order"):
        replica.write(0.0, 1, 1)


@pytest.mark.parametrize(("index", "message"), [(1, "went back"), (3, "not committed")])
def test_only_the_next_committed_entries_are_applied(index: int, message: str) -> None:
    """Entry 2 is the last one that is committed and applied."""
    with pytest.raises(AssertionError, match=message):
        harness([1, 1, 1], applied=2).replica.applied(index, 0.0)
