"""An entry has the same result wherever a replica pauses in it, also across a restart (P12)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.record_group import GROUP, START_MS, Group
from support.rows import DictEngine, command_of

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.node.requests.gateway.mutations import refusal_of
from ringhold.node.state.statemachine import history
from ringhold.node.state.statemachine.contract import initial_state, load_state
from ringhold.node.state.statemachine.operations import (
    DELETE_RANGE,
    KEEP_HISTORY,
    Command,
    Condition,
    ConditionKind,
    encode_delete,
    encode_increment,
    encode_operation,
    encode_set,
    encode_touch,
    encode_transaction,
)
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.engine import WriteBatch

KEYS = st.sampled_from([b"a", b"b", b"c", b"d"])
VALUES = st.sampled_from([b"1", b"text" * 20])
INDEXES = st.sampled_from([(), [("i", b"x")], [("i", b"y")], [("i", b"x"), ("i", b"z"), ("j", b"x")]])
CONDITIONS = st.sampled_from([None, Condition(ConditionKind.PRESENT)])
TTLS = st.sampled_from([0, 5, 1_000])
PLAIN = st.builds(encode_set, KEYS, VALUES, INDEXES) | st.builds(encode_delete, KEYS)
OPERATIONS = st.one_of(
    PLAIN,
    st.builds(encode_set, KEYS, VALUES, INDEXES, CONDITIONS, TTLS),
    st.builds(encode_touch, KEYS, TTLS),
    st.builds(encode_increment, KEYS, st.just(1)),
)
SOME = st.lists(OPERATIONS, min_size=1, max_size=6)
COMMANDS = st.one_of(
    st.lists(PLAIN, min_size=1, max_size=6),
    SOME,
    SOME.map(lambda then: [encode_transaction(b"a", (), then, ())]),
    st.just([encode_operation(DELETE_RANGE, b"b", b"d")]),
    st.just([encode_operation(KEEP_HISTORY, b"")]),
)
ENTRIES = st.lists(st.lists(st.tuples(st.integers(0, 20), COMMANDS), max_size=4), min_size=1, max_size=6)


def step(rows, machine, entry, pause_at_work):
    batch = WriteBatch()
    staged = StagedBatch(rows, batch)
    staged.pause_at_work = pause_at_work
    staged.postpone_at_work = 8 * pause_at_work
    outcomes = machine.apply(machine.state.applied_index + 1, entry, staged)
    rows.write(batch)
    return outcomes


def replay(entries, pause_at_work, *, restarts=False):
    """The stored rows, and the outcomes of each entry."""
    rows, machine, outcomes = DictEngine(), RecordStateMachine(group=GROUP, state=GroupState()), []
    for number, commands in enumerate(entries):
        encoded = [command_of(*each, request_id=b"%d" % name, anchor_ms=START_MS) for name, each in commands]
        entry = LogEntry(term=1 + number // 2, log_time_ms=START_MS + 10 * number, commands=encoded)
        while (found := step(rows, machine, entry, pause_at_work)) is None:
            assert load_state(rows, GROUP).applied_index == number
            if restarts:
                machine = RecordStateMachine(group=GROUP, state=load_state(rows, GROUP))
        outcomes.append(found)
    return rows.rows, outcomes


@pytest.mark.long
@given(entries=ENTRIES, pause_at_work=st.integers(1, 400))
def test_pauses_change_neither_rows_nor_outcomes(entries, pause_at_work):
    """Any entries, paused at any size, give what they give without a pause."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(history, "HISTORY_BYTES_MAX", 3 * history.CHANGE_BYTES_MIN)
        rows, outcomes = replay(entries, 2**60)
        assert replay(entries, pause_at_work) == (rows, outcomes)
        assert replay(entries, pause_at_work, restarts=True)[0] == rows


def test_a_paused_entry_does_not_change_the_members(monkeypatch):
    """A configuration pauses while it shortens the history. A snapshot from then must have the applied one."""
    old, new = initial_state(["n1"]).configuration, initial_state(["n1", "n2"]).configuration
    rows, machine = DictEngine(), RecordStateMachine(group=GROUP, state=GroupState(configuration=old))
    commands = [
        command_of(encode_operation(KEEP_HISTORY, b""), request_id=b"1", anchor_ms=START_MS),
        command_of(*[encode_set(b"a", b"1")] * 3, request_id=b"2", anchor_ms=START_MS),
    ]
    step(rows, machine, LogEntry(term=1, log_time_ms=START_MS, commands=commands), 2**60)
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 0)
    entry = LogEntry(term=1, log_time_ms=START_MS, configuration=new)
    assert step(rows, machine, entry, 1) is None
    state = load_state(rows, GROUP)
    assert (state.applied_index, state.configuration_index, state.configuration) == (1, 0, old)
    assert step(rows, RecordStateMachine(group=GROUP, state=state), entry, 2**60) == []
    state = load_state(rows, GROUP)
    assert (state.applied_index, state.configuration_index, state.configuration) == (2, 2, new)


def test_another_entry_is_not_continued():
    """The progress of an entry with another term is damage."""
    rows, machine = DictEngine(), RecordStateMachine(group=GROUP, state=GroupState())
    command = command_of(*[encode_set(b"a", b"1")] * 3, request_id=b"1", anchor_ms=START_MS)
    assert step(rows, machine, LogEntry(term=1, log_time_ms=START_MS, commands=[command]), 1) is None
    with pytest.raises(Damaged, match="another entry"):
        step(rows, machine, LogEntry(term=2, log_time_ms=START_MS, commands=[command]), 1)


@pytest.mark.parametrize(("owner", "parts", "is_refused"), [(b"", 15, False), (b"", 16, True), (None, 16, False)])
def test_a_transaction_names_a_limited_size(owner, parts, is_refused):
    """It can't pause, so it is refused, and changes nothing. A command of feature level 1 has no owner and no limit."""
    group = Group()
    group.run(encode_set(b"a", bytes(MIB)))
    then = [*[encode_touch(b"a", 0)] * parts, encode_set(b"b", b"1")]
    transaction = encode_transaction(b"a", (), then, ())
    (outcome,) = group.apply(Command(b"id", START_MS, transaction, owner=owner).encode())
    assert (group.row(b"b") is None) == is_refused
    if is_refused:
        assert refusal_of(outcome.results[-1], START_MS, None).reason == "TRANSACTION_INVALID"
