"""The commands that other nodes propose and that are in the log, up to the rows that they change."""

from contextlib import suppress

from fuzz.choices import Choices
from support.memory_engine import MemoryEngine
from support.stored_keys import kind_of

from ringhold.api.errors import RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.node.requests.leader_service import parse_proposed
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.encoding import decode_outcome, decode_row
from ringhold.node.state.statemachine.operations import (
    BRANCH_SIZES,
    CHECK,
    CHECK_VALUE,
    DELETE_RANGE,
    HISTORY_TERMS,
    KEEP_ELASTIC_HISTORY,
    KEEP_HISTORY,
    LIMIT_HISTORY,
    NOTE,
    OUTCOME_SWEEP,
    READ,
    TRANSACT,
    Command,
    Condition,
    ConditionKind,
    encode_delete,
    encode_increment,
    encode_operation,
    encode_set,
    encode_set_keeping_ttl,
    encode_touch,
)
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.checksums import Damaged, add_checksum, verify_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, dedupe_key, row_key

GROUP = 1
LIMITS = Limits()
OWNERS = (None, b"", b"ann", b"bob")


def operation(choices: Choices) -> bytes:
    key = choices.pick((b"k", b"l", b"", choices.octets()))
    condition = choices.pick((None, Condition(choices.pick(tuple(ConditionKind)), choices.byte() % 4)))
    match choices.byte() % 8:
        case 0:
            return encode_delete(key, condition)
        case 1:
            return encode_increment(key, choices.number(64) - 2**63, condition)
        case 3 if choices.byte() % 2:
            return encode_increment(key, choices.number(64) - 2**63, condition, choices.number(64))
        case 3:
            entries = [(choices.text(), choices.octets()) for _ in range(choices.byte() % 4)]
            return encode_set_keeping_ttl(key, choices.octets(), entries, condition, choices.number(64))
        case 4:
            return encode_touch(key, choices.number(64), condition)
        case 5:
            return encode_operation(choices.pick((CHECK, CHECK_VALUE, READ)), key, choices.octets(), condition)
        case 6:
            return encode_operation(TRANSACT, key, BRANCH_SIZES.pack(choices.byte() % 3, choices.byte() % 3))
        case 7:
            kind = choices.pick((KEEP_HISTORY, DELETE_RANGE, KEEP_ELASTIC_HISTORY, NOTE, LIMIT_HISTORY))
            if kind == LIMIT_HISTORY:
                terms = [choices.number(64) >> choices.byte() % 64 for _ in range(3)]
                return encode_operation(kind, key, HISTORY_TERMS.pack(choices.byte() % 2, *terms))
            return encode_operation(kind, key, choices.octets())
        case _:
            value = choices.pick((b"7", choices.octets()))
            entries = [(choices.text(), choices.octets()) for _ in range(choices.byte() % 4)]
            return encode_set(key, value, entries, condition, choices.number(64))


def command(choices: Choices) -> bytes:
    """An encoded command, sometimes with a few other bytes somewhere in it."""
    operations = b"".join(operation(choices) for _ in range(choices.byte() % 4))
    request_id, anchor_ms, kind = choices.octets(), choices.number(64), choices.byte()
    owner = OWNERS[kind // 8 % len(OWNERS)]
    is_resolve, finds_anchor = kind % 8 == 7, kind % 8 == 6
    encoded = Command(request_id, anchor_ms, operations, 0, is_resolve, owner, finds_anchor=finds_anchor).encode()
    if kind == 0xFD:
        encoded = OUTCOME_SWEEP
    if choices.byte() % 4 != 3:
        return encoded
    at = choices.number(16) % (len(encoded) + 1)
    return encoded[:at] + choices.octets() + encoded[at + choices.byte() % 4 :]


def check(data: bytes) -> None:
    """A command is refused before it is appended, or every replica can apply it.

    The rows that it changes may come from a snapshot with any content, which counts as damage.
    """
    choices = Choices(data)
    state_machine = RecordStateMachine(group=GROUP, state=GroupState())
    engine, received, batch = MemoryEngine(), WriteBatch(), WriteBatch()
    if choices.byte() % 2:
        received.put(row_key(GROUP, b"k"), add_checksum(choices.octets()))
        received.put(dedupe_key(GROUP, 0, b""), add_checksum(choices.octets()))
        engine.write(received)
    staged = StagedBatch(engine, batch)
    index = 0
    while choices.has_more:
        encoded = command(choices)
        with suppress(RingholdError):
            parse_proposed(GROUP, encoded, LIMITS)
        entry = LogEntry(term=1, log_time_ms=choices.number(62), commands=[encoded])
        try:
            state_machine.parse(index + 1, entry)
        except UnknownCommand:
            continue
        index += 1
        state_machine.keys_to_prefetch(index, entry)
        try:
            outcomes = state_machine.apply(index, entry, staged)
        except Damaged:
            return
        for outcome in outcomes:
            decode_outcome(outcome)
    for key, stored in batch.changes.items():
        if stored is not None and kind_of(key) is Kind.ROW:
            decode_row(verify_checksum(stored))
