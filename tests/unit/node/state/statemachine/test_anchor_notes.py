"""A command that finds its anchor agrees with a gateway that resolves the notes beforehand (P3)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from simulation.checkers.stored_state import check_outcomes
from support.record_group import GROUP, Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import TransactionStep
from ringhold.node.requests.router.anchors import _first_attempt_ms
from ringhold.node.state.statemachine.anchor_notes import UNDER_WAY_MS_MAX, note_name, note_places_ms
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS, MINUTE_MS
from ringhold.node.state.statemachine.encoding import Verdict
from ringhold.node.state.statemachine.operations import Command, encode_increment, parse_command, wrap_command

ADD = encode_increment(b"n", 1)


def finding(group, owner=b"", operations=ADD, under_way_ms=0):
    sent_ms = group.log_time_ms - under_way_ms
    return group.apply(Command(b"id", sent_ms, operations, owner=owner, finds_anchor=True).encode())[0]


def resolving(group, owner=b""):
    """What a gateway sends that learns the anchor first."""
    now_ms = group.log_time_ms
    places_ms = note_places_ms(now_ms, now_ms)
    notes = group.apply(*(Command(note_name(b"id"), at, is_resolve=True, owner=owner).encode() for at in places_ms))
    anchor_ms = _first_attempt_ms([each.log_time_ms for each in notes], places_ms, now_ms)
    return group.apply(Command(b"id", anchor_ms, ADD, owner=owner).encode())[0]


def count(group):
    return int(group.row(b"n").value)


ATTEMPTS = st.tuples(
    st.integers(0, DEDUPE_WINDOW_MS - 1),
    st.none() | st.integers(0, UNDER_WAY_MS_MAX),
    st.sampled_from([b"ann", b"bob"]),
)


@given(st.integers(0, DEDUPE_WINDOW_MS), st.lists(ATTEMPTS, min_size=1, max_size=6))
def test_attempts_that_are_sent_within_the_window_take_effect_once_for_each_user(offset_ms, attempts):
    """Each has a time at which it is sent, a delay unless its gateway resolves the notes, and a user."""
    group = Group()
    start_ms = group.log_time_ms + offset_ms
    for sent_ms, under_way_ms, user in sorted(attempts, key=lambda each: each[0] + (each[1] or 0)):
        group.log_time_ms = start_ms + sent_ms + (under_way_ms or 0)
        outcome = resolving(group, user) if under_way_ms is None else finding(group, user, ADD, under_way_ms)
        assert outcome.verdict is Verdict.APPLIED or group.log_time_ms - start_ms > DEDUPE_WINDOW_MS
    assert count(group) == len({user for _, _, user in attempts})
    assert check_outcomes(group.rows, GROUP) == []


def test_the_note_is_the_row_that_a_gateway_would_store():
    found, resolved = Group(), Group()
    assert finding(found) == resolving(resolved)
    assert len(found.dedupe_keys()) == 2
    assert all(found.rows.rows[key] == resolved.rows.rows[key] for key in found.dedupe_keys())


def test_a_command_that_was_under_way_for_too_long_is_rejected():
    group = Group()
    assert finding(group, under_way_ms=UNDER_WAY_MS_MAX + 1).verdict is Verdict.EXPIRED
    assert (group.row(b"n"), group.dedupe_keys()) == (None, [])
    assert finding(group, under_way_ms=UNDER_WAY_MS_MAX).verdict is Verdict.APPLIED


def test_other_content_and_an_attempt_without_the_user_are_rejected():
    group = Group()
    finding(group, b"ann")
    assert finding(group, b"ann", encode_increment(b"n", 2)).verdict is Verdict.REUSED
    assert finding(group, b"").verdict is Verdict.OWNED
    assert count(group) == 1


def test_a_command_without_an_outcome_leaves_no_note():
    full = Group(records_max=0)
    assert (finding(full).verdict, full.dedupe_keys()) == (Verdict.DEDUPE_FULL, [])

    group = Group()
    command = Command(b"id", group.log_time_ms, ADD, owner=b"", finds_anchor=True).encode()
    assert group.apply(wrap_command(command, 99, ()))[0].verdict is Verdict.OTHER_CATALOG
    assert group.dedupe_keys() == []


def test_notes_are_evicted_and_the_id_is_free_again():
    group = Group()
    finding(group, b"ann")
    group.log_time_ms += 2 * DEDUPE_WINDOW_MS + MINUTE_MS
    group.apply()
    assert (group.dedupe_keys(), group.state_machine.state.dedupe_bytes) == ([], 0)
    finding(group, b"ann")
    assert count(group) == 2


def test_a_step_of_a_transaction_cannot_find_its_anchor():
    step = TransactionStep(attempt=bytes(16), decide={})
    with pytest.raises(UnknownCommand, match="parts that this version does not know"):
        parse_command(Command(b"id", 1, ADD, owner=b"", step=step, finds_anchor=True).encode())


@pytest.mark.parametrize(("records_max", "fills"), [(100, True), (103, False)])
def test_the_table_holds_the_rows_of_seventeen_minutes_of_writes(records_max, fills):
    """So a million rows last for 980 writes per second, as docs/reference/grpc.md says."""
    group, verdicts = Group(records_max=records_max), set()
    for number in range(150):
        group.log_time_ms += 10_000
        command = Command(b"%d" % number, group.log_time_ms, ADD, owner=b"", finds_anchor=True)
        verdicts.add(group.apply(command.encode())[0].verdict)
    assert (Verdict.DEDUPE_FULL in verdicts) == fills
