"""The records of replicas, including lost and damaged ones."""

from support.rows import DictEngine
from support.stored_keys import GROUP_MAX

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, ReplicaRecord
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import (
    DAMAGED,
    GONE,
    HEALTHY,
    INSTALLING,
    hosted_groups,
    load_replica_record,
    load_replica_records,
    put_initial_replica,
    put_replica_record,
    unusable_replica_record,
)


def rows_of(batch: WriteBatch) -> DictEngine:
    rows = DictEngine()
    rows.write(batch)
    return rows


def test_hosted_groups() -> None:
    """They are ascending, without destroyed replicas, and include the highest possible group."""
    batch = WriteBatch()
    groups = [0, 1, 7, 2_000, *range(3_000, 6_000), GROUP_MAX]
    for group in reversed(groups):
        put_initial_replica(batch, group, GroupState())
    put_replica_record(batch, 2, ReplicaRecord(status=GONE, replica_id=4))
    put_replica_record(batch, 3, ReplicaRecord(status=INSTALLING, replica_id=4))
    batch.put(keyspace.node_key("topology"), b"")
    assert hosted_groups(rows_of(batch)) == sorted([*groups, 3])
    assert hosted_groups(DictEngine()) == []


def test_damaged_record_counts_as_gone() -> None:
    """It is unknown which replica it was, so no replica may use its place."""
    batch = WriteBatch()
    put_initial_replica(batch, 1, GroupState())
    batch.put(keyspace.replica_key(1), (batch.changes[keyspace.replica_key(1)] or b"") + b"x")
    (record,) = load_replica_records(rows_of(batch)).values()
    assert (record.status, record.replica_id) == (GONE, 0)
    assert "damaged" in record.reason


def test_unusable_rows_leave_their_last_valid_state() -> None:
    """The log continues from there."""
    before = GroupState(applied_index=7, applied_term=2)
    record = ReplicaRecord(status=HEALTHY, replica_id=5)
    assert unusable_replica_record(record, before, "a row") == ReplicaRecord(
        status=DAMAGED, replica_id=5, last_valid_state=before, reason="a row"
    )
    assert unusable_replica_record(record, before, "a row", installing=True).status == INSTALLING


def test_missing_record() -> None:
    """A group that never had a replica here has no record."""
    assert load_replica_record(DictEngine(), 1) is None
