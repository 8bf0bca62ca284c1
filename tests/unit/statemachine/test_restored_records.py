"""The short way for the usual command of a restore."""

import pytest
from support.record_group import Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.node.statemachine.backup_commands import encode_backup_command
from ringhold.node.statemachine.encoding import StoredRecord
from ringhold.node.statemachine.operations import KEEP_HISTORY, encode_operation, encode_restore, encode_set


@pytest.mark.parametrize(
    ("key", "version", "ttl_ms"),
    [(b"b", 8, 0), (b"a", 8, 0), (b"old", 8, 0), (b"b", 1, 0), (b"b", 99, 0), (b"b", 8, 500)],
    ids=["usual", "key twice", "existing key", "used version", "version too high", "TTL"],
)
def test_it_stores_what_the_long_way_does(key, version, ttl_ms):
    """Replicas choose the way by where they have paused, so both must give the same rows and the same outcome."""
    short, long = Group(), Group()
    long.state_machine._restore_new = lambda operations, staged: b""
    for group in (short, long):
        group.run(encode_set(b"old", b""))
        group.apply(encode_backup_command(BackupCommand(revision_floor=10)))
        group.run(encode_operation(KEEP_HISTORY, b""))
        outcome = group.run(
            encode_restore(b"a", StoredRecord(b"1", 7, 3, [("i", b"x")]), overwrites=True),
            encode_restore(key, StoredRecord(b"2", version, 1, expiry_ms=ttl_ms), overwrites=True),
        )
        assert outcome.results[0].version == 7
    assert short.rows.rows == long.rows.rows
