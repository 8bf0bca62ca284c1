"""A partition knows each field of an index in which a record has had several values, however it was stored."""

import json
import random

import pytest
from simulation.checkers.stored_state import check_array_fields
from support.indexed_group import IndexedGroup
from support.record_group import GROUP, START_MS

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, IndexCommand, LogEntry, SurveyStep
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.slicing import finished
from ringhold.node.control.indexes import survey
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.catalog import encode_index_command
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.operations import (
    Condition,
    ConditionKind,
    encode_delete,
    encode_restore,
    encode_set,
    encode_transaction,
)
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.scalar_fields import field_number
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import WriteBatch

INDEX = IndexDefinition.parse("i", b"", ["a", "b"])
ARRAY = b'{"a": 1, "b": [1, 2]}'
B = {field_number(1, 1)}
SET_ARRAY = encode_set(b"k", ARRAY)
REFUSED = encode_set(b"l", b"", (), Condition(ConditionKind.VERSION, 99))


def known(group):
    """As after a restart or a copy."""
    return RecordStateMachine(group=GROUP, state=load_state(group.rows, GROUP)).indexes.array_fields.facts.arrays


@pytest.mark.parametrize(
    ("operations", "expected"),
    [
        ([SET_ARRAY], B),
        ([SET_ARRAY, encode_delete(b"k")], B),
        ([encode_set(b"k", b'{"a": 1, "b": [null, ""]}')], B),
        ([encode_set(b"k", b'{"a": ["", "\\u0000"], "b": null}')], {field_number(1, 0)}),
        ([encode_set(b"k", b'{"a": [1], "b": [2, 2.0]}', [("explicit", b"x"), ("explicit", b"y")])], set()),
        ([encode_restore(b"k", StoredRecord(ARRAY, 7, 3), overwrites=True)], B),
        ([encode_restore(b"k", StoredRecord(ARRAY, 7, 3, expiry_ms=500), overwrites=True)], B),
        ([encode_transaction(b"k", [], [SET_ARRAY], [])], B),
        ([encode_transaction(b"k", [], [SET_ARRAY, REFUSED], [])], set()),
    ],
)
def test_writes_are_noted(operations, expected):
    group = IndexedGroup(INDEX)
    group.apply(encode_backup_command(BackupCommand(revision_floor=10, restore_id=bytes(16))))
    group.apply(group.derived(*operations))
    assert known(group) == expected <= group.state_machine.indexes.array_fields.facts.arrays


def test_a_replica_that_postpones_rows_notes_the_same():
    """Also an array that is gone before its rows would have been written."""
    group = IndexedGroup(INDEX)
    machine = group.state_machine
    entry = LogEntry(term=3, log_time_ms=START_MS, commands=[group.derived(SET_ARRAY, encode_delete(b"k"))])
    staged = StagedBatch(group.rows, batch := WriteBatch())
    staged.postpone_at_work = 0
    machine.apply(machine.state.applied_index + 1, entry, staged)
    group.rows.write(batch)
    assert (machine.state.postponed_records, known(group)) == (1, B)


def test_a_build_notes_its_records_and_a_drop_forgets_them():
    group = IndexedGroup()
    group.run(SET_ARRAY)
    group.declare(INDEX)
    assert known(group) == B
    group.declare()
    assert known(group) == set()


def test_nothing_is_stored_below_the_level():
    group = IndexedGroup(INDEX, surveys=False)
    group.store({b"k": ARRAY})
    assert known(group) is None
    assert not group.state_machine.state.array_fields


@pytest.mark.parametrize("seed", range(30))
def test_a_survey_misses_no_record_while_others_are_written(monkeypatch, seed):
    """Its steps are outdated when they apply, and earlier ones come again, as after a change of the leader."""
    monkeypatch.setattr(survey, "SURVEY_STEP_WORK_MAX", 1)
    monkeypatch.setattr(survey, "WORK_PER_SLICE", 1)
    dice = random.Random(seed)
    prefixes = [b"", b"a", b"ab", b"c", b"\xff"]
    definitions = [IndexDefinition.parse(f"i{n}", each, "wxyz") for n, each in enumerate(dice.sample(prefixes, 3))]
    group = IndexedGroup(*definitions, surveys=False)
    machine = group.state_machine

    def write(count):
        keys = [dice.choice(prefixes[1:]) + dice.choice((b"", b"0", b"z")) for _ in range(count)]
        documents = ({name: [1, 2] if dice.random() < 0.06 else 1 for name in "wxyz"} for _ in keys)
        group.store({key: json.dumps(each).encode() for key, each in zip(keys, documents, strict=True)})

    write(20)
    commands = [encode_index_command(IndexCommand(begins_survey=True))]
    group.apply(*commands)
    while known(group) is None:
        outline = machine.indexes.outline(group.rows)
        step = finished(survey.next_survey_step(group.rows, GROUP, outline, machine.state.survey_position))
        commands.append(encode_index_command(IndexCommand(survey_step=step)))
        write(dice.randint(0, 1))
        group.apply(commands[-1], dice.choice(commands))
    assert len(commands) > 3
    assert check_array_fields(group.rows, GROUP) == []


NESTED = b'{"a": [[1]]}'


def nested(group):
    return RecordStateMachine(group=GROUP, state=load_state(group.rows, GROUP)).indexes.array_fields.facts.nested


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        (encode_set(b"flat", NESTED), {1}),  # its entries stay the same
        (encode_set(b"k", b'{"a" :\n[2 ,\t[1]]}'), {1}),
        (encode_set(b"k", b'{"\\u0061": [[1]]}'), {1}),
        (encode_set(b"k", b'{"a": [[1]], "c": "%b"}' % (b"x" * 70_000)), {1}),
        (encode_restore(b"k", StoredRecord(NESTED, 7, 3), overwrites=True), {1}),
        (encode_transaction(b"k", [], [encode_set(b"k", NESTED), REFUSED], []), set()),
        (encode_set(b"k", b'{"a": [1, 2], "b": [3]}'), set()),
        (encode_set(b"k", b'{"a": 1, "polygon": [[1, 2], [3, 4]]}'), set()),
    ],
    ids=range(8),
)
def test_nested_arrays_in_indexed_fields_are_noted(operation, expected):
    group = IndexedGroup(INDEX)
    group.store({b"flat": b'{"a": 1}'})
    group.apply(encode_backup_command(BackupCommand(revision_floor=10, restore_id=bytes(16))))
    group.apply(group.derived(operation))
    assert nested(group) == expected
    group.declare()
    assert nested(group) == set()


def test_nested_arrays_of_an_earlier_level_are_found_by_a_second_survey():
    """A delayed step of the first survey does not end it."""
    group = IndexedGroup(INDEX, surveys=False)
    group.store({b"k": NESTED})
    outline = group.state_machine.indexes.outline(group.rows)

    def take_step(covers_nesting=False, **options):
        step = finished(survey.next_survey_step(group.rows, GROUP, outline, b"", **options))
        if not covers_nesting:  # as earlier releases have logged it
            step = SurveyStep(array_fields=step.array_fields)
        group.apply(encode_index_command(IndexCommand(survey_step=step)))

    for is_second in (False, True):
        group.apply(encode_index_command(IndexCommand(begins_survey=True, begins_nesting_survey=is_second)))
        take_step()
        assert (known(group), nested(group)) == (set(), None)
    take_step(covers_nesting=True, covers_arrays=False)
    assert nested(group) == {1}
