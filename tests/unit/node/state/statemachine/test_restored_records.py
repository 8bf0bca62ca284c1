"""The commands of a restore in one partition."""

import pytest
from support.record_group import Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, LogEntry
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.operations import (
    KEEP_HISTORY,
    encode_delete,
    encode_operation,
    encode_restore,
    encode_set,
)
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import WriteBatch


def prepare(group, floor, restore_id=bytes(16)):
    return group.apply(encode_backup_command(BackupCommand(revision_floor=floor, restore_id=restore_id)))[0]


@pytest.mark.parametrize("is_watched", [False, True])
@pytest.mark.parametrize(
    ("key", "version", "ttl_ms"),
    [(b"b", 8, 0), (b"a", 8, 0), (b"old", 8, 0), (b"b", 1, 0), (b"b", 99, 0), (b"b", 8, 500)],
    ids=["usual", "key twice", "existing key", "used version", "version too high", "TTL"],
)
def test_it_stores_what_the_long_way_does(key, version, ttl_ms, is_watched):
    """Replicas choose the way by where they have paused, so both must give the same rows and the same outcome."""
    short, long = Group(), Group()
    long.state_machine._bulk_restore.try_apply = lambda operations, staged: b""
    for group in (short, long):
        group.run(encode_set(b"old", b""))
        prepare(group, 10)
        if is_watched:
            group.run(encode_operation(KEEP_HISTORY, b""))
        outcome = group.run(
            encode_restore(b"a", StoredRecord(b"1", 7, 3, [("i", b"x")]), overwrites=True),
            encode_restore(key, StoredRecord(b"2", version, 1, expiry_ms=ttl_ms), overwrites=True),
        )
        assert outcome.results[0].version == 7
    assert short.rows.rows == long.rows.rows


def test_a_second_restore_with_the_same_floor_lowers_no_version():
    """Although nobody has ended the first. A repeated request of the first one continues it."""
    group = Group()

    def restored_version(key, version):
        return group.run(encode_restore(key, StoredRecord(b"", version, 1), overwrites=False)).results[0].version

    prepare(group, 10)
    assert restored_version(b"k", 9) == 9
    group.run(encode_delete(b"k"))
    prepare(group, 10)
    assert restored_version(b"l", 7) == 7
    prepare(group, 10, b"another restore.")
    assert restored_version(b"k", 8) > 10


def test_one_entry_skips_revisions_however_long_the_history_is():
    """So no rate of writes can keep a restore from beginning. It pauses, also among the smallest changes."""
    group = Group()
    group.run(encode_operation(KEEP_HISTORY, b""))
    for _ in range(30):
        group.run(*(encode_set(b"%d" % number, b"") for number in range(100)))
    machine, state = group.state_machine, group.state_machine.state
    command = encode_backup_command(BackupCommand(revision_floor=10_000, restore_id=bytes(16)))
    entry, outcomes = LogEntry(term=3, log_time_ms=group.log_time_ms, commands=[command]), None
    while outcomes is None:
        assert state.revision == 3_000
        before, staged = state.history_changes, StagedBatch(group.rows, batch := WriteBatch())
        staged.pause_at_work = ApplierConfig().work_max
        outcomes = machine.apply(state.applied_index + 1, entry, staged)
        group.rows.write(batch)
        assert 0 < before - state.history_changes <= 512
    assert (state.revision, state.history_changes, state.history_bytes) == (10_000, 0, 0)
