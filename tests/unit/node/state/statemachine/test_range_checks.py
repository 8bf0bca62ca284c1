"""The comparison of ranges has the same result wherever a replica pauses (P8, P12)."""

import pytest
from support.indexed_group import IndexedGroup
from support.record_group import GROUP

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.api.proto.ringhold.v1.kv_pb2 import ReadRanges
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.wire.read_tokens import encode_read_token
from ringhold.node.state.statemachine.encoding import decode_outcome
from ringhold.node.state.statemachine.operations import CHECK_RANGES, encode_operation, encode_set, encode_transaction
from ringhold.node.state.statemachine.range_checks import RangeDigest
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import make_pair

KEYS = [b"{t}%02d" % number for number in range(20)]
VALUE = b'{"a": "x"}'


def commit_of(group, seen, written):
    digest = RangeDigest()
    for key in seen:
        digest.add(make_pair(b"x", key), group.rows.record(GROUP, key))
    read = ReadRanges(hash_tag=b"t", index="a", index_id=1, edges=[b"", b""], digest=digest.value())
    when = [encode_operation(CHECK_RANGES, b"{t}", encode_read_token(read))]
    return group.derived(encode_transaction(written, when, [encode_set(written, VALUE)], []))


def apply_in_slices(group, command, *, pause_at_work, postpone_at_work):
    """Returns whether the comparison has held, and the number of slices."""
    machine, entry = group.state_machine, LogEntry(term=3, log_time_ms=group.log_time_ms, commands=[command])
    index, slices, outcomes = machine.state.applied_index + 1, 0, None
    while outcomes is None:
        staged = StagedBatch(group.rows, batch := WriteBatch())
        staged.pause_at_work, staged.postpone_at_work = pause_at_work, postpone_at_work
        outcomes = machine.apply(index, entry, staged)
        group.rows.write(batch)
        slices += 1
    return decode_outcome(outcomes[0]).succeeded, slices


@pytest.mark.parametrize("missed", [0, 1])
def test_a_long_comparison_takes_several_slices(missed):
    group = IndexedGroup(IndexDefinition.parse("a", b"", ["a"]))
    group.store(dict.fromkeys([*KEYS, b"{other}"], VALUE))
    command = commit_of(group, KEYS[missed:], b"{t}new")
    succeeded, slices = apply_in_slices(group, command, pause_at_work=5_000, postpone_at_work=10**9)
    assert succeeded == (not missed)
    assert slices > 4


def test_the_postponed_entries_of_an_expired_record_are_removed_first():
    """The command itself removes the record, so its entry would be left without a row."""
    group = IndexedGroup(IndexDefinition.parse("a", b"", ["a"]))
    group.apply(group.derived(encode_set(KEYS[0], VALUE), encode_set(KEYS[1], VALUE, ttl_ms=5)))
    group.log_time_ms += 10
    command = commit_of(group, KEYS[:1], KEYS[1])
    assert apply_in_slices(group, command, pause_at_work=10**9, postpone_at_work=0)[0]
