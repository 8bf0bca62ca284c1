"""The safety checkers, on correct and incorrect events."""

from simulation.checkers.safety import (
    AtMostOnce,
    CommittedEntry,
    DurableStateSafety,
    ElectionSafety,
    LogSafety,
    VoteSafety,
)


def test_a_term_has_one_leader() -> None:
    """Two leaders of one group in one term are a violation. Other terms and groups are independent."""
    leaders = ElectionSafety()
    assert leaders.elected("n1", 1, 4) is None
    assert leaders.elected("n1", 1, 4) is None
    assert leaders.elected("n2", 1, 5) is None
    assert leaders.elected("n2", 2, 4) is None
    assert leaders.elected("n3", 1, 4) == "n1 and n3 both lead group 1 in term 4"


def test_a_committed_entry_never_changes() -> None:
    """The committed entry of an index has the same term and content on all replicas."""
    logs = LogSafety()
    assert logs.committed("n1", 1, 7, CommittedEntry(2, 99)) is None
    assert logs.committed("n2", 1, 7, CommittedEntry(2, 99)) is None
    assert logs.committed("n2", 2, 7, CommittedEntry(1, 5)) is None
    assert logs.committed("n3", 1, 7, CommittedEntry(3, 99)) is not None
    assert logs.committed("n1", 1, 7, CommittedEntry(2, 98)) is not None


def test_the_applied_index_never_falls_within_a_process() -> None:
    """The applied index may only fall with a restart."""
    logs = LogSafety()
    assert logs.applied("n1", 1, 3, 10) is None
    assert logs.applied("n2", 1, 3, 4) is None
    assert logs.applied("n1", 1, 3, 12) is None
    assert logs.applied("n1", 2, 3, 9) is None
    assert logs.applied("n1", 2, 3, 8) == "n1 has applied group 3 up to 8, but before up to 9"


def test_a_request_is_applied_once() -> None:
    """A request is applied at the same index on every replica. A second index is a violation."""
    requests = AtMostOnce()
    assert requests.applied(1, b"id", 5) is None
    assert requests.applied(1, b"id", 5) is None
    assert requests.applied(2, b"id", 6) is None
    assert requests.applied(1, b"id", 8) is not None


def test_a_replica_votes_once_in_a_term() -> None:
    """A replica votes once per term. A replica with another id is another voter."""
    votes = VoteSafety()
    assert votes.vote_granted("n1", 1, 0, 4, "n2") is None
    assert votes.vote_granted("n1", 1, 0, 4, "n2") is None
    assert votes.vote_granted("n1", 1, 9, 4, "n3") is None
    assert votes.vote_granted("n1", 1, 0, 5, "n3") is None
    assert votes.vote_granted("n1", 1, 0, 4, "n3") is not None


def test_a_destroyed_replica_sends_nothing() -> None:
    """A destroyed replica, and any earlier one, sends nothing. Later replicas may send."""
    votes = VoteSafety()
    assert votes.message_sent("n1", 1, 7) is None
    votes.replica_destroyed("n1", 1, 7)
    assert votes.message_sent("n1", 1, 7) is not None
    assert votes.message_sent("n1", 1, 0) is not None
    assert votes.message_sent("n1", 1, 12) is None
    assert votes.message_sent("n1", 2, 0) is None
    votes.engine_lost("n1")
    assert [votes.message_sent("n1", group, number) is None for group, number in ((1, 12), (1, 13), (2, 0))] == [
        False,
        True,
        False,
    ]


def test_durable_state_survives_a_restart() -> None:
    """Neither the term nor the end of the log goes back, unless the disk was damaged."""
    durable_state = DurableStateSafety()
    durable_state.persisted("n1", 1, 0, 4, (3, 20))
    assert durable_state.recovered("n1", 1, 0, 4, (3, 20)) is None
    assert durable_state.recovered("n1", 1, 0, 5, (4, 11)) is None
    assert durable_state.recovered("n1", 1, 0, 4, (3, 19)) is not None
    assert durable_state.recovered("n1", 1, 0, 3, (3, 20)) is not None
    assert durable_state.recovered("n1", 1, 21, 0, (0, 0)) is None
    durable_state.engine_lost("n1")
    assert durable_state.recovered("n1", 1, 0, 0, (0, 0)) is None


def test_a_vote_survives_a_restart() -> None:
    """A replica keeps its vote for as long as its term lasts, unless the disk was damaged."""
    durable_state = DurableStateSafety()
    durable_state.vote_persisted("n1", 1, 0, 4, "a")
    assert durable_state.vote_recovered("n1", 1, 0, 4, "a") is None
    assert durable_state.vote_recovered("n1", 1, 0, 5, "") is None
    assert durable_state.vote_recovered("n1", 1, 0, 4, "") is not None
    assert durable_state.vote_recovered("n1", 1, 0, 4, "b") is not None
    durable_state.vote_persisted("n1", 1, 0, 5, "")
    assert durable_state.vote_recovered("n1", 1, 0, 5, "b") is None
    durable_state.vote_persisted("n1", 1, 0, 5, "b")
    durable_state.engine_lost("n1")
    assert durable_state.vote_recovered("n1", 1, 0, 5, "") is None


def test_replicas_with_the_same_applied_index_are_equal() -> None:
    """Replicas with the same applied index have the same state, whether applied or installed."""
    logs = LogSafety()
    assert logs.state_reached("n1", 1, 7, (5, 2)) is None
    assert logs.state_reached("n2", 1, 7, (5, 2)) is None
    assert logs.state_reached("n2", 1, 8, (6, 2)) is None
    assert logs.state_reached("n3", 1, 7, (5, 1)) is not None
