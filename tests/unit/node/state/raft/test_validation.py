"""Messages that no correct member sends are refused before they change anything."""

import pytest
from support.raft_replica import Harness, entry, harness, initial_configuration

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftKind, RaftMessage
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    CONFIRM_LEADER,
    GONE,
    SNAPSHOT_OFFER,
    VOTE,
    VOTE_RESPONSE,
)
from ringhold.node.state.raft.validation import MEMBERS_MAX, NUMBER_MAX, InvalidMessage, check_heartbeat

HIGHEST = 2**64 - 1
INVALID_CONFIGURATIONS = [
    initial_configuration([]),
    initial_configuration([""]),
    initial_configuration(["n1", "n1"]),
    initial_configuration([f"n{number}" for number in range(MEMBERS_MAX + 1)]),
    Configuration((ReplicaDescriptor("n1", NUMBER_MAX),)),
]


def refuse(tested: Harness, kind: int, *, term: int = 2, **fields: object) -> None:
    """Receive a message that must be refused. Nothing may change, not even the term."""
    before = tested.replica.term, tested.replica.leader, tested.replica.log.last_index
    with pytest.raises(InvalidMessage):
        tested.receive("n2", kind, term=term, **fields)  # type: ignore[arg-type]
    assert (tested.replica.term, tested.replica.leader, tested.replica.log.last_index) == before


@pytest.mark.parametrize("kind", [0, 99])
def test_unknown_kinds_are_refused(kind: RaftKind) -> None:
    """Another version may have sent them."""
    refuse(harness([1]), kind)


@pytest.mark.parametrize("field", ["term", "index"])
def test_numbers_leave_room_for_the_next_one(field: str) -> None:
    """With the highest term, no election could follow."""
    tested = harness()
    with pytest.raises(InvalidMessage):
        tested.replica.step("n2", RaftMessage(kind=VOTE, group=7, **{field: NUMBER_MAX}), tested.now)  # type: ignore[arg-type]


def test_a_term_can_be_far_ahead_only_of_a_new_replica() -> None:
    """One faulty message must not use up the terms. A new replica has none, and must be able to join any group."""
    refuse(harness([1]), VOTE, term=2 + 2**32)
    new = harness()
    new.receive("n2", VOTE, term=2 + 2**32)
    assert new.replica.term == 2 + 2**32


@pytest.mark.parametrize("kind", [APPEND, CONFIRM_LEADER, SNAPSHOT_OFFER])
def test_a_term_has_one_leader(kind: RaftKind) -> None:
    """Figure 3.2, election safety. A leader refuses an APPEND of its own term, a follower that of a second leader."""
    leader = harness()
    leader.become_leader()
    refuse(leader, kind, term=leader.replica.term)
    follower = harness()
    follower.receive("n3", APPEND, term=2)
    refuse(follower, kind, term=2)


def test_a_member_acknowledges_only_entries_that_exist() -> None:
    """The leader would otherwise look for entries after the end of its log."""
    leader = harness()
    leader.become_leader()
    refuse(leader, APPEND_RESPONSE, term=leader.replica.term, index=leader.replica.log.last_index + 1)


@pytest.mark.parametrize(
    "entries",
    [
        [b"\xff"],
        [entry(2, 0).encoded],
        [entry(2, 3).encoded],
        [entry(2, 2).encoded, entry(3, 1).encoded],
        [entry(NUMBER_MAX, 2).encoded],
        [entry(2, 2, b"command", configuration=initial_configuration(["n1"])).encoded],
        *([entry(2, 2, configuration=each).encoded] for each in INVALID_CONFIGURATIONS),
    ],
)
def test_entries_follow_each_other(entries: list[bytes]) -> None:
    """They can be decoded, their terms do not decrease or exceed that of the message, and configurations are valid."""
    refuse(harness([1]), APPEND, index=1, log_term=1, entries=entries)


def test_a_member_acknowledges_only_entries_that_it_was_sent() -> None:
    """The leader would otherwise commit an entry that it alone has."""
    leader = harness()
    leader.win_election()
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()  # the first message to each member has no response yet, so this entry waits
    message = RaftMessage(kind=APPEND_RESPONSE, group=7, term=leader.replica.term, index=2)
    with pytest.raises(InvalidMessage, match="neither sent nor committed"):
        leader.replica.step("n2", message, leader.now)
    assert leader.replica.commit_index == 0


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        pytest.param(APPEND_RESPONSE, {"index": 1, "hint": 1}, id="a rejection without its flag"),
        pytest.param(APPEND_RESPONSE, {"index": 1, "log_term": 1}, id="a request as an acknowledgement"),
        pytest.param(VOTE_RESPONSE, {"index": 1, "log_term": 1}, id="the request of a rival as a vote"),
        pytest.param(
            SNAPSHOT_OFFER, {"index": 1, "log_term": 1, "commit": 1, "last_index": 1}, id="an APPEND as an offer"
        ),
        pytest.param(SNAPSHOT_OFFER, {"index": 2, "log_term": 1, "commit": 1}, id="an offer of uncommitted entries"),
        pytest.param(SNAPSHOT_OFFER, {"target_replica": 2, "commit": 1}, id="an offer to an uncommitted replica"),
        pytest.param(GONE, {}, id="a message of a living replica as its loss"),
        pytest.param(GONE, {"term": 0, "loss_generation": NUMBER_MAX}, id="a loss that no configuration can name"),
    ],
)
def test_the_fields_of_a_message_fit_its_kind(kind: RaftKind, fields: dict[str, int]) -> None:
    """One wrong field must not turn a message into an acknowledgement, a vote or a commit."""
    refuse(harness([1, 1]), kind, **fields)


@pytest.mark.parametrize(("index", "count"), [(1, 1), (1, 3), (0, 2), (2, 2)])
def test_entries_end_at_the_index_that_the_message_names(index: int, count: int) -> None:
    """With a missing entry, an additional one or a wrong start, two logs would differ at the same index and term."""
    entries = [entry(2, 2, b"x").encoded] * count
    refuse(harness([1, 1]), APPEND, index=index, log_term=min(index, 1), entries=entries, last_index=3)


def test_an_entry_changes_at_most_one_voter() -> None:
    """Section 4.1. Otherwise one entry could make the sender the only voter, and destroy all other replicas."""
    two, one = (entry(2, 2, configuration=initial_configuration(each)).encoded for each in (["n1", "n2"], ["n2"]))
    follower = harness([1])
    refuse(follower, APPEND, index=1, log_term=1, entries=[one])
    for _ in range(2):
        follower.receive("n2", APPEND, term=2, index=1, log_term=1, entries=[two, one])
    assert follower.replica.configuration.voting_nodes == ("n2",)


def test_heartbeats_are_from_the_process_that_opened_the_stream() -> None:
    """One of a later generation would make the node ignore all heartbeats of the peer."""
    check_heartbeat(Heartbeat(generation=3, number=1), 3)
    for heartbeat in (Heartbeat(generation=4), Heartbeat(generation=3, synced_batch=HIGHEST)):
        with pytest.raises(InvalidMessage):
            check_heartbeat(heartbeat, 3)
