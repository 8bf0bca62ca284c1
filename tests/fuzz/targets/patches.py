"""Patches from the request of another node, through the leader's rehearsal, to the rows of a replica."""

from fuzz.choices import Choices
from support.memory_engine import MemoryEngine

from ringhold.api.errors import RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.core.language.documents.edits import Edit, EditKind
from ringhold.core.language.slicing import finished
from ringhold.node.requests.leader_service import parse_proposed
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.encoding import Verdict, decode_outcome, decode_row
from ringhold.node.state.statemachine.operations import (
    CHECK,
    Command,
    Condition,
    ConditionKind,
    encode_delete,
    encode_edit,
    encode_operation,
    encode_patch,
    encode_set,
    encode_transaction,
    wrap_command,
)
from ringhold.node.state.statemachine.patches import Edited, encode_edited, encode_requested
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.rehearsal import PatchingRehearsal
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import row_key

GROUP = 1
LIMITS = Limits()
KEYS = (b"k", b"l")
TEXTS = (b"{}", b'{"a":1}', b'{"a":{"b":0.1}}', b'{"a":null}', b'{"a":[{}],"b":1e400}', b'{"\\ud800":1}')
OPERANDS = (b"[1,{}]", b"0.5", b'"0.5"', b'{"$gt":0}', b'{"$date":"2026-01-31"}', b'{"$numberDecimal":"1"}')
CONVERTING = (b'[{"$numberDecimal":"1"},{"b":[{"$date":"2026-01-31"}]}]', b'[{"$caseless":"A"},{"$uuid":""}]')
OPERANDS += tuple(b'[["1",{}],%b]' % each for each in CONVERTING)
PATHS = ("a", "a.b", "b", r"a\.b", "a.0", "a\\")


def text(choices: Choices) -> bytes:
    """Mostly JSON, sometimes with other bytes in it."""
    valid = choices.pick(TEXTS)
    if choices.byte() % 4 != 3:
        return valid
    at = choices.byte() % len(valid)
    return valid[:at] + choices.octets() + valid[at + choices.byte() % 4 :]


def edit(choices: Choices, key: bytes, condition: Condition | None) -> bytes:
    edits = []
    for _ in range(choices.byte() % 3):
        operand = choices.pick(OPERANDS) if choices.byte() % 4 else text(choices)
        edits.append(Edit(choices.pick(tuple(EditKind)), choices.pick(PATHS), operand, choices.byte() > 200))
    edited = Edited(edits, choices.pick(("", "", '{"a":1}', "{")))
    merge, upsert, flags = text(choices), choices.byte() % 2 == 0, choices.byte()
    requested = encode_edited(merge, edited, upsert=upsert, replaces_ttl=flags > 127, if_matches=flags % 2 == 1)
    return encode_edit(key, requested + choices.octets() if choices.byte() == 255 else requested, condition)


def operation(choices: Choices) -> bytes:
    key = choices.pick(KEYS)
    condition = choices.pick((None, None, Condition(choices.pick(tuple(ConditionKind)), choices.byte() % 8)))
    match choices.byte() % 8:
        case 0 | 1:
            return encode_set(key, text(choices), [("i", b"v")] * (choices.byte() % 2), condition)
        case 2:
            return encode_delete(key, condition)
        case 3:
            return encode_operation(CHECK, key, condition=condition)
        case 4 if choices.byte() % 4 == 3:
            return encode_patch(key, choices.octets(), condition)
        case 5 | 6:
            return edit(choices, key, condition)
        case _:
            paths = [choices.pick(PATHS) for _ in range(choices.byte() % 3)]
            add = {path: choices.text() if choices.byte() % 8 == 7 else "-0.5" for path in paths}
            return encode_patch(key, encode_requested(text(choices), add, upsert=choices.byte() % 2 == 0), condition)


def check(data: bytes) -> None:
    """A command is refused, or its rehearsal predicts the rows of the replicas. A damaged one stops no replica."""
    choices = Choices(data)
    machine, staged = RecordStateMachine(group=GROUP, state=GroupState()), StagedBatch(MemoryEngine(), WriteBatch())

    def row(key: bytes) -> bytes:
        stored = staged.get(row_key(GROUP, key))
        return b"" if stored is None else verify_checksum(stored)

    while choices.has_more:
        index = machine.state.applied_index + 1
        parts = [[operation(choices) for _ in range(choices.byte() % 3)] for _ in range(2)]
        when = [encode_operation(CHECK, choices.pick(KEYS), condition=Condition(ConditionKind.PRESENT))]
        operations = encode_transaction(b"k", when, *parts) if choices.byte() % 2 else b"".join(map(b"".join, parts))
        encoded = Command(b"%d" % index, 1, operations, owner=b"", has_patches=True).encode()
        try:
            command = parse_proposed(GROUP, encoded, LIMITS)
        except RingholdError:
            continue
        rehearsal = PatchingRehearsal(
            read=row, revision=machine.state.revision, deriver=None, value_bytes_max=40, logged_bytes=len(encoded)
        )
        logged = wrap_command(encoded, 0, finished(rehearsal.compute(command.operations)))
        if is_damaged := choices.byte() % 8 == 7:
            at = len(logged) - choices.byte() % 32
            logged = logged[:at] + choices.octets() + logged[at + 1 :]
        expected = [rehearsal.changes.get(key, row(key)) for key in KEYS]
        entry = LogEntry(term=1, log_time_ms=1, commands=[logged])
        try:
            machine.parse(index, entry)
        except UnknownCommand:
            assert is_damaged
            continue
        (outcome,) = machine.apply(index, entry, staged)
        if is_damaged:
            decode_outcome(outcome)
            return
        assert decode_outcome(outcome).verdict is Verdict.APPLIED
        assert [summary(row(key)) for key in KEYS] == list(map(summary, expected))


def summary(row: bytes) -> object:
    return row and decode_row(row)._replace(create_version=0)
