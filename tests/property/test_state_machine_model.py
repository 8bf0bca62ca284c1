"""The state machine of records behaves like a simple model, however entries are batched."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.rows import DictEngine, apply, command_of, delete_of, increment_of, resolve_of, set_of

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as records
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS, MINUTE_MS
from ringhold.node.state.statemachine.encoding import (
    CONDITION_NOT_MET,
    NOT_A_NUMBER,
    NUMBER_OUT_OF_RANGE,
    ROW_HEAD_BYTES,
    IndexEntry,
    OperationResult,
    StoredRecord,
    Verdict,
    decode_indexes,
    decode_outcome,
    decode_row,
    encode_content,
)
from ringhold.node.state.statemachine.operations import (
    CONDITIONAL,
    DELETE,
    INCREMENT,
    Condition,
    ConditionKind,
    Operation,
    parse_command,
    split_operation,
)
from ringhold.node.state.statemachine.records import RecordStateMachine, record_bytes
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.keyspace import Kind

pytestmark = pytest.mark.long

GROUP = 3
RECORDS_MAX = 40

keys = st.sampled_from([b"a", b"b", b"a\x00", b":"])
entries = st.lists(
    st.tuples(st.sampled_from(["i", "i\x00", "é"]), st.sampled_from([b"", b"\x00", b"x"])), max_size=3, unique=True
)
numbers = st.sampled_from([0, 1, -1, 2**63 - 1, -(2**63)])
values = st.binary(max_size=3) | numbers.map(lambda number: b"%d" % number)
conditions = st.none() | st.builds(
    Condition, st.sampled_from(ConditionKind), st.integers(0, 6)
)  # of other kinds than VERSION the state machine ignores the version
mutations = (
    st.builds(set_of, keys, values, entries, conditions)
    | st.builds(delete_of, keys, conditions)
    | st.builds(increment_of, keys, numbers, conditions)
)


@dataclass(frozen=True)
class Step:
    """An entry: its commands as (request, age of the anchor), and the advance of the log time before it.

    A command without mutations resolves the request.
    """

    elapsed_ms: int
    commands: list[tuple[int, int, list[bytes] | None]]


jumps = st.sampled_from([0, 1, MINUTE_MS, DEDUPE_WINDOW_MS, 3 * DEDUPE_WINDOW_MS])
floods = st.builds(
    lambda elapsed, first: Step(elapsed, [(first + n, 0, []) for n in range(30)]), jumps, st.integers(0, 9)
)
steps = floods | st.builds(
    Step,
    jumps,
    st.lists(
        st.tuples(
            st.integers(0, 5),
            st.sampled_from([0, 1, MINUTE_MS, DEDUPE_WINDOW_MS, 2 * DEDUPE_WINDOW_MS]),
            st.none() | st.lists(mutations, max_size=3),
        ),
        max_size=4,
    ),
)
logs = st.lists(steps, max_size=8)


def log_entries(log: list[Step]) -> list[records.LogEntry]:
    now = 100 * MINUTE_MS
    result = []
    for step in log:
        now += step.elapsed_ms
        commands = [
            resolve_of(b"%d" % request, now - age)
            if changes is None
            else command_of(*changes, request_id=b"%d" % request, anchor_ms=now - age)
            for request, age, changes in step.commands
        ]
        result.append(records.LogEntry(term=1, log_time_ms=now, commands=commands))
    return result


@dataclass
class Model:
    """A dict of records, and all outcomes, which are ignored when they are too old."""

    rows: dict[bytes, StoredRecord] = field(default_factory=dict)
    applied: dict[tuple[bytes, int], tuple[Sequence[Operation], bytes]] = field(default_factory=dict)
    aborted: dict[tuple[bytes, int], bytes] = field(default_factory=dict)
    revision: int = 0

    def mutate(self, operation: Operation) -> OperationResult:
        kind, key, content = operation
        old = self.rows.get(key)
        if kind & CONDITIONAL:
            condition, _, content = split_operation(kind, content)
            if not is_met(condition, old):
                return refusal(CONDITION_NOT_MET, old)
            kind -= CONDITIONAL
        if kind == INCREMENT:
            return self.increment(key, int.from_bytes(content, "big", signed=True))
        if kind == DELETE:
            existed = self.rows.pop(key, None) is not None
            self.revision += existed
            return OperationResult(self.revision if existed else 0, existed)
        indexes = decode_indexes(content)
        return self.store(key, content[len(encode_content(b"", indexes)) :], indexes)

    def store(self, key: bytes, value: bytes, indexes: Sequence[IndexEntry]) -> OperationResult:
        self.revision += 1
        old = self.rows.get(key)
        created = self.revision if old is None else old.create_version
        self.rows[key] = StoredRecord(value, self.revision, created, indexes)
        return OperationResult(self.revision, old is not None)

    def increment(self, key: bytes, delta: int) -> OperationResult:
        old = self.rows.get(key)
        value, indexes = (b"0", []) if old is None else (old.value, old.indexes)
        if not is_number(value):
            return refusal(NOT_A_NUMBER, old)
        number = int(value) + delta
        if not is_number(b"%d" % number):
            return refusal(NUMBER_OUT_OF_RANGE, old)
        return msgspec.structs.replace(self.store(key, b"%d" % number, indexes), number=number)

    def check(self, encoded: bytes, answer: bytes, log_time_ms: int) -> None:
        command, outcome = parse_command(encoded), decode_outcome(answer)
        name = command.request_id, command.anchor_ms // MINUTE_MS
        expired = command.anchor_ms < log_time_ms - DEDUPE_WINDOW_MS
        if outcome.verdict == Verdict.ABORTED and name not in self.aborted:
            assert command.is_resolve
            assert not expired
            assert name not in self.applied
            self.aborted[name] = answer
        elif outcome.verdict == Verdict.ABORTED:
            assert self.aborted[name] == answer
        elif outcome.verdict == Verdict.APPLIED and command.is_resolve:
            assert self.applied[name][1] == answer
        elif outcome.verdict == Verdict.APPLIED and name not in self.applied:
            assert name not in self.aborted
            assert not expired
            results = list(outcome.results)
            assert results == [self.mutate(operation) for operation in command.operations]
            self.applied[name] = command.operations, answer
        elif outcome.verdict == Verdict.APPLIED:
            assert self.applied[name] == (command.operations, answer)
        elif outcome.verdict == Verdict.REUSED:
            assert not command.is_resolve
            assert self.applied[name][0] != command.operations
        elif outcome.verdict == Verdict.EXPIRED:
            assert expired
        else:
            assert outcome.verdict == Verdict.DEDUPE_FULL
            assert name not in self.applied
            assert name not in self.aborted

    def check_rows(self, rows: DictEngine) -> None:
        stored = {}
        indexed = set()
        for key, value in rows.rows.items():
            if key[0] == Kind.ROW:
                row = decode_row(verify_checksum(value))
                stored[keyspace.split_row_key(key)[1]] = row._replace(indexes=list(row.indexes))
            elif key[0] == Kind.INDEX:
                indexed.add(keyspace.split_index_key(key)[1:])
        assert stored == self.rows
        assert indexed == {(*entry, key) for key, row in self.rows.items() for entry in row.indexes}


def is_met(condition: Condition, old: StoredRecord | None) -> bool:
    match condition.kind:
        case ConditionKind.ABSENT:
            return old is None
        case ConditionKind.PRESENT:
            return old is not None
        case ConditionKind.VERSION:
            return (0 if old is None else old.version) == condition.version


def refusal(reason: int, old: StoredRecord | None) -> OperationResult:
    return OperationResult(0 if old is None else old.version, old is not None, refusal=reason)


def is_number(value: bytes) -> bool:
    """Whether the value is what Python writes for a number of 64 bits."""
    try:
        number = int(value)
    except ValueError:
        return False
    return value == b"%d" % number and -(2**63) <= number < 2**63


def state_machine_over(rows: DictEngine) -> RecordStateMachine:
    return RecordStateMachine(group=GROUP, state=load_state(rows, GROUP), dedupe_records_max=RECORDS_MAX)


@given(logs)
def test_state_machine_matches_the_model(log: list[Step]) -> None:
    """Rows, index entries and versions are those of the model. Each command is applied at most once."""
    rows, model = DictEngine(), Model()
    state_machine = state_machine_over(rows)
    for entry in log_entries(log):
        outcomes = apply(rows, state_machine, entry)[0]
        for encoded, answer in zip(entry.commands, outcomes, strict=True):
            model.check(encoded, answer, entry.log_time_ms)
    model.check_rows(rows)
    assert state_machine.state.revision == model.revision


@given(logs, st.lists(st.booleans(), min_size=8, max_size=8), st.lists(st.booleans(), min_size=8, max_size=8))
def test_batching_and_restarts_change_nothing(log: list[Step], cuts: list[bool], restarts: list[bool]) -> None:
    """Replicas that batch the same entries differently, or restart, have identical rows and outcomes."""
    one, other = DictEngine(), DictEngine()
    steady, restarting = state_machine_over(one), state_machine_over(other)
    expected, answered, waiting = [], [], []
    for entry, cut, restart in zip(log_entries(log), cuts, restarts, strict=False):
        expected += apply(one, steady, entry)
        waiting.append(entry)
        if cut:
            answered += apply(other, restarting, *waiting)
            waiting = []
            restarting = state_machine_over(other) if restart else restarting
    answered += apply(other, restarting, *waiting)
    assert answered == expected
    assert other.rows == one.rows


@given(logs)
def test_counters_equal_a_recount(log: list[Step]) -> None:
    """keys, bytes and dedupe_records are correct after every entry. The deduplication table never exceeds its limit."""
    rows = DictEngine()
    state_machine = state_machine_over(rows)
    for entry in log_entries(log):
        apply(rows, state_machine, entry)
        found = [
            (key[5:], verify_checksum(row)[ROW_HEAD_BYTES:]) for key, row in rows.rows.items() if key[0] == Kind.ROW
        ]
        assert state_machine.state.keys == len(found)
        assert state_machine.state.bytes == sum(record_bytes(key, content) for key, content in found)
        assert state_machine.state.dedupe_records == sum(key[0] == Kind.DEDUPE for key in rows.rows) <= RECORDS_MAX
        assert load_state(rows, GROUP) == state_machine.state
