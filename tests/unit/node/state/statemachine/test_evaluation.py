"""Operations whose effect depends on the record that exists: conditional ones, and increments."""

import pytest
from support.record_group import START_MS, Group
from support.rows import command_of, delete_of, increment_of, resolve_of, set_of

from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.node.state.statemachine.encoding import (
    CONDITION_NOT_MET,
    NOT_A_NUMBER,
    NUMBER_OUT_OF_RANGE,
    OperationResult,
    Outcome,
    Verdict,
)
from ringhold.node.state.statemachine.operations import Condition, ConditionKind

ABSENT = Condition(ConditionKind.ABSENT)
PRESENT = Condition(ConditionKind.PRESENT)
MIN, MAX = -(2**63), 2**63 - 1


def version(number: int) -> Condition:
    return Condition(ConditionKind.VERSION, number)


def result(outcome: Outcome) -> OperationResult:
    """The result of a command with one operation."""
    assert outcome.verdict == Verdict.APPLIED
    (only,) = outcome.results
    return only


def value_in(group: Group, key: bytes = b"k") -> bytes | None:
    row = group.row(key)
    return None if row is None else row.value


@pytest.mark.parametrize("condition", [ABSENT, PRESENT, version(1), version(2)])
def test_a_condition_on_a_missing_record(condition: Condition) -> None:
    """Only `absent` is met. Otherwise nothing changes, and the result has the version 0."""
    refused = OperationResult(0, existed=False, refusal=CONDITION_NOT_MET)
    is_met = condition is ABSENT
    group = Group()
    assert result(group.run(delete_of(b"k", condition))) == (OperationResult(0, existed=False) if is_met else refused)
    assert group.state_machine.state.revision == 0
    set_result = result(group.run(set_of(b"k", b"v", condition=condition)))
    assert set_result == (OperationResult(1, existed=False) if is_met else refused)
    assert value_in(group) == (b"v" if is_met else None)
    group = Group()
    number = result(group.run(increment_of(b"k", 5, condition)))
    assert number == (OperationResult(1, existed=False, number=5) if is_met else refused)


@pytest.mark.parametrize(
    ("condition", "is_met"), [(ABSENT, False), (PRESENT, True), (version(1), False), (version(2), True)]
)
def test_a_condition_on_a_record(condition: Condition, is_met: bool) -> None:
    """The version must be the present one. A refusal reports it."""
    operations = [set_of(b"k", b"2", condition=condition), delete_of(b"k", condition), increment_of(b"k", 1, condition)]
    for operation in operations:
        group = Group()
        group.run(set_of(b"k", b"0", [("i", b"x")]), set_of(b"k", b"1", [("i", b"x")]))
        before = dict(group.rows.rows)
        found = result(group.run(operation))
        if is_met:
            assert (found.version, found.existed, found.refusal) == (3, True, 0)
            continue
        assert found == OperationResult(2, existed=True, refusal=CONDITION_NOT_MET)
        changed = {key for key, row in group.rows.rows.items() if before.get(key) != row}
        assert len(changed) == 2, "only the state of the group and the outcome are written"
        assert (value_in(group), group.entries()) == (b"1", [("i", b"x", b"k")])


def test_a_retry_returns_the_first_outcome() -> None:
    """Whether the condition was met or not, and whatever has happened to the record since."""
    group = Group()
    commands = {
        name: command_of(operation, request_id=name, anchor_ms=START_MS)
        for name, operation in {
            b"met": set_of(b"k", b"1", condition=ABSENT),
            b"refused": set_of(b"k", b"2", condition=ABSENT),
            b"counted": increment_of(b"k", 4, version(1)),
        }.items()
    }
    first = {name: group.apply(command)[0] for name, command in commands.items()}
    assert [result(each) for each in first.values()] == [
        OperationResult(1, existed=False),
        OperationResult(1, existed=True, refusal=CONDITION_NOT_MET),
        OperationResult(2, existed=True, number=5),
    ]
    group.run(delete_of(b"k"))
    group.log_time_ms += DEDUPE_WINDOW_MS
    for name, command in commands.items():
        assert group.apply(command, resolve_of(name, START_MS)) == [first[name], first[name]]
    assert value_in(group) is None


def test_a_condition_is_part_of_the_request() -> None:
    """The same mutation with another condition can't have the same request_id."""
    group = Group()
    group.run(set_of(b"k", b"v", condition=ABSENT), request_id=b"id")
    for other in (set_of(b"k", b"v"), set_of(b"k", b"v", condition=PRESENT), set_of(b"k", b"v", condition=version(1))):
        assert group.run(other, request_id=b"id").verdict == Verdict.REUSED


def test_increments_keep_index_entries_and_the_create_version() -> None:
    """The record is another version of the same one, which its indexes still find."""
    group = Group()
    group.run(set_of(b"k", b"41", [("team", b"red"), ("team", b"blue")]))
    assert result(group.run(increment_of(b"k", 1))) == OperationResult(2, existed=True, number=42)
    assert group.row(b"k") == (b"42", 2, 1, [("team", b"red"), ("team", b"blue")], 0)
    assert group.entries() == [("team", b"blue", b"k"), ("team", b"red", b"k")]
    assert group.state_machine.state.keys == 1


@pytest.mark.parametrize(
    ("value", "delta", "expected"),
    [
        (None, MIN, MIN),
        (None, 0, 0),
        (b"0", -1, -1),
        (b"-1", 1, 0),
        (b"%d" % MIN, 0, MIN),
        (b"%d" % MIN, MAX, -1),
        (b"%d" % MAX, MIN, -1),
        (b"%d" % (MAX - 1), 1, MAX),
    ],
)
def test_an_increment_returns_the_sum(value: bytes | None, delta: int, expected: int) -> None:
    """The record has the same number in decimal digits. A missing record counts as 0."""
    group = Group()
    if value is not None:
        group.run(set_of(b"k", value))
    assert result(group.run(increment_of(b"k", delta))).number == expected
    assert value_in(group) == b"%d" % expected


@pytest.mark.parametrize(
    ("value", "delta", "refusal"),
    [
        (b"%d" % MAX, 1, NUMBER_OUT_OF_RANGE),
        (b"%d" % MIN, -1, NUMBER_OUT_OF_RANGE),
        (b"%d" % (MAX + 1), -1, NOT_A_NUMBER),
        (b"%d" % (MIN - 1), 1, NOT_A_NUMBER),
        *((value, 1, NOT_A_NUMBER) for value in (b"", b"007", b"-0", b"+1", b" 1", b"1\n", b"1_0", b"1.0", b"x")),
        (b"1" * 20, 1, NOT_A_NUMBER),
        ("١".encode(), 1, NOT_A_NUMBER),  # noqa: RUF001 (an Arabic digit)
    ],
)
def test_a_number_has_one_representation(value: bytes, delta: int, refusal: int) -> None:
    """Other values, and sums of more than 64 bits, are refused. The record stays as it is."""
    group = Group()
    group.run(set_of(b"k", value))
    assert result(group.run(increment_of(b"k", delta))) == OperationResult(1, existed=True, refusal=refusal)
    assert value_in(group) == value


def test_refused_and_applied_operations_of_one_command() -> None:
    """Each has its own result. Refused ones take no version."""
    group = Group()
    outcome = group.run(
        set_of(b"a", b"1", condition=ABSENT),
        set_of(b"a", b"2", condition=ABSENT),
        increment_of(b"a", 2),
        delete_of(b"b"),
        increment_of(b"b", -7, PRESENT),
        increment_of(b"b", -7),
        delete_of(b"a", version(2)),
        set_of(b"a", b"x", condition=ABSENT),
        increment_of(b"a", 1),
        set_of(b"c"),
    )
    assert list(outcome.results) == [
        OperationResult(1, existed=False),
        OperationResult(1, existed=True, refusal=CONDITION_NOT_MET),
        OperationResult(2, existed=True, number=3),
        OperationResult(0, existed=False),
        OperationResult(0, existed=False, refusal=CONDITION_NOT_MET),
        OperationResult(3, existed=False, number=-7),
        OperationResult(4, existed=True),
        OperationResult(5, existed=False),
        OperationResult(5, existed=True, refusal=NOT_A_NUMBER),
        OperationResult(6, existed=False),
    ]
    rows = {key: group.row(key) for key in (b"a", b"b", b"c")}
    assert {key: row and (row.value, row.version) for key, row in rows.items()} == {
        b"a": (b"x", 5),
        b"b": (b"-7", 3),
        b"c": (b"", 6),
    }
    assert group.state_machine.state.revision == 6
