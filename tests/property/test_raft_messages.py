"""Whatever a member sends, it can't stop a replica: a message is handled, or refused and without effect."""

from dataclasses import dataclass
from typing import Any, cast

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.raft_replica import Harness, entry, harness, initial_configuration

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftKind, RaftMessage
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE, GONE, KINDS, RESPONSE_KINDS, SNAPSHOT_OFFER
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.validation import InvalidMessage

pytestmark = pytest.mark.long

NODES = ("n2", "n3", "stranger")
NUMBERS = st.integers(0, 8) | st.sampled_from([2**32, 2**62 - 1, 2**62, 2**63 - 1, 2**64 - 1])
NUMBER_FIELDS = [field.name for field in RaftMessage.DESCRIPTOR.fields if field.cpp_type == field.CPPTYPE_UINT64]
FLAGS = [field.name for field in RaftMessage.DESCRIPTOR.fields if field.cpp_type == field.CPPTYPE_BOOL]
CONFIGURATIONS = st.sampled_from(
    [
        initial_configuration(["n1", "n2"]),
        initial_configuration(["n2", "n2"]),
        initial_configuration([]),
        initial_configuration([""]),
        Configuration((ReplicaDescriptor("n1", 2**63),)),
        Configuration(initial_configuration(["n2"]).voters, outgoing=initial_configuration(["n1", "n2", "n3"]).voters),
        Configuration(initial_configuration(["n2"]).voters, outgoing=initial_configuration(["n4"]).voters),
    ]
)


@dataclass(frozen=True)
class Sent:
    """A message that would be correct in the state of the receiver, except for `wrong`.

    `ahead`: how much later its term is. `entries`: (term after that of the message before, configuration).
    """

    source: str
    kind: int
    ahead: int
    entries: list[tuple[int, Configuration | None]]
    wrong: dict[str, Any]

    def message(self, replica: Replica[str]) -> RaftMessage:
        log, term = replica.log, replica.term + self.ahead
        encoded = [entry(1, max(0, term + step), b"x", configuration=each).encoded for step, each in self.entries]
        fields: dict[str, Any] = {"term": term, "index": log.last_index, "log_term": log.last_term, "entries": encoded}
        if self.kind in RESPONSE_KINDS:  # only these fields fit their kinds
            fields = {"term": term, "index": log.last_index if self.kind == APPEND_RESPONSE else 0}
        elif self.kind == SNAPSHOT_OFFER:
            fields["commit"] = log.last_index
        elif self.kind == GONE:
            fields = {}
        return RaftMessage(group=7, kind=cast("RaftKind", self.kind), **(fields | self.wrong))


MESSAGES = st.builds(
    Sent,
    st.sampled_from(NODES),
    st.sampled_from([*KINDS, APPEND, APPEND, APPEND_RESPONSE, 0, 99]),
    st.integers(0, 1),
    st.lists(st.tuples(st.sampled_from([0, 0, 0, -1, 1]), st.none() | CONFIGURATIONS), max_size=3),
    st.dictionaries(st.sampled_from(NUMBER_FIELDS), NUMBERS, max_size=2)
    | st.dictionaries(st.sampled_from(FLAGS), st.booleans(), max_size=2)
    | st.fixed_dictionaries({"entries": st.lists(st.binary(max_size=8), max_size=2)}),
)
OWN_EVENTS = ("tick", "write", "propose", "campaign", "heartbeat", "session")


def state(tested: Harness) -> tuple[object, ...]:
    replica = tested.replica
    log = replica.log
    return replica.term, replica.voted_for, replica.leader, replica.role, log.last_index, replica.commit_index


def run(tested: Harness, event: str) -> None:
    """An event of the replica's own node."""
    match event:
        case "tick":
            tested.pass_time(0.3)
        case "write":
            tested.persist_and_apply()
        case "propose" if tested.replica.is_leader:
            tested.replica.propose(b"x", "x")
        case "campaign":
            tested.campaign()
        case "heartbeat":
            tested.receive_heartbeat("n2")
        case "session":
            tested.replica.session_changed("n2", tested.now)


@given(
    st.lists(st.integers(1, 3), max_size=4).map(sorted),
    st.booleans(),
    st.lists(MESSAGES | st.sampled_from(OWN_EVENTS), max_size=20),
)
def test_no_message_stops_a_replica(terms: list[int], leads: bool, events: list[Sent | str]) -> None:
    """Numbers without room for the next one, entries that can't be decoded, leaders that can't exist."""
    tested = harness(terms)
    if leads:
        tested.become_leader()
    for event in events:
        if isinstance(event, str):
            run(tested, event)
            continue
        before = state(tested)
        try:
            tested.carry_out(tested.replica.step(event.source, event.message(tested.replica), tested.now))
        except InvalidMessage:
            assert state(tested) == before
    tested.persist_and_apply()
