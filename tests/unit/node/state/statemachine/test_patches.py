"""Replicas apply the result of a patch only to the value that it was computed from."""

import pytest
from support.memory_engine import MemoryEngine

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.encoding import NO_INDEXES, StoredRecord, Verdict, decode_row
from ringhold.node.state.statemachine.operations import (
    ENTRIES,
    PATCH_RESULT,
    PREDECESSOR,
    Command,
    encode_patch,
    encode_set,
    encode_transaction,
    parse_command,
    wrap_command,
)
from ringhold.node.state.statemachine.patches import VALUE, encode_requested, encode_result
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import row_key

PATCH = encode_patch(b"k", encode_requested(b'{"a":1}', {}, upsert=False))


def result_from(value: bytes) -> bytes:
    return encode_result(StoredRecord(value, 1, 1).encode(), VALUE, NO_INDEXES + b"new")


@pytest.mark.parametrize("is_transaction", [False, True])
def test_a_failed_guard_leaves_no_trace(is_transaction: bool) -> None:
    """Not of the Set before it, no outcome, and none of the command that must follow. Then both can be repeated."""
    machine, staged = RecordStateMachine(group=1, state=GroupState()), StagedBatch(MemoryEngine(), WriteBatch())

    def verdicts(*commands: bytes) -> list[int]:
        entry = LogEntry(term=1, log_time_ms=1, commands=commands)
        return [outcome[0] for outcome in machine.apply(machine.state.applied_index + 1, entry, staged)]

    steps = [encode_set(b"other", b"", ttl_ms=5), PATCH]
    operations = encode_transaction(b"k", (), steps, ()) if is_transaction else b"".join(steps)
    command = Command(b"patch", 1, operations, owner=b"", has_patches=True).encode()
    stale, right = (
        wrap_command(command, 0, [(1 + is_transaction, PATCH_RESULT, result_from(base))]) for base in (b"", b"{}")
    )
    predecessor = (1, PREDECESSOR, Command(b"patch", 1, owner=b"").encode())
    following = wrap_command(Command(b"next", 1, encode_set(b"last", b""), owner=b"").encode(), 0, [predecessor])
    verdicts(Command(b"set", 1, encode_set(b"k", b"{}")).encode())
    assert verdicts(command, stale, following) == [Verdict.OTHER_BASE] * 3
    state = machine.state
    assert (state.revision, state.keys, state.expiring_keys, state.dedupe_records) == (1, 1, 0, 1)
    assert staged.get(row_key(1, b"other")) is None
    assert verdicts(right, following, stale) == [Verdict.APPLIED] * 3
    assert decode_row(verify_checksum(staged.get(row_key(1, b"k"))))[:3] == (b"new", 3, 1)


@pytest.mark.parametrize(
    "addition",
    [
        (0, PATCH_RESULT, bytes(16)),
        (0, PATCH_RESULT, bytes(16) + b"\x01"),
        (0, PATCH_RESULT, bytes(17) + b"\x00\x00\x00\x09"),
        (0, ENTRIES, b""),
        (0, PREDECESSOR, Command(b"id", 1).encode()),
        (1, PREDECESSOR, wrap_command(Command(b"id", 1).encode(), 0, [])),
    ],
)
def test_an_invalid_addition_is_not_appended(addition) -> None:
    """Followers parse what a leader sends before they store it (P11)."""
    with pytest.raises(UnknownCommand):
        parse_command(wrap_command(Command(b"id", 1, PATCH, owner=b"", has_patches=True).encode(), 0, [addition]))
