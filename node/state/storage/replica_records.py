"""One record for each replica of a node. That of a destroyed replica stays, so that its id is never used again."""

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    REPLICA_STATUS_DAMAGED,
    REPLICA_STATUS_GONE,
    REPLICA_STATUS_HEALTHY,
    REPLICA_STATUS_INSTALLING,
    GroupState,
    HardState,
    ReplicaRecord,
)

from .checksums import Damaged, add_checksum, decode_message
from .engine import Reader, WriteBatch
from .keyspace import Kind, group_of, replica_key, state_key, vote_key
from .scanning import scan_all

DAMAGED, GONE = REPLICA_STATUS_DAMAGED, REPLICA_STATUS_GONE
HEALTHY, INSTALLING = REPLICA_STATUS_HEALTHY, REPLICA_STATUS_INSTALLING

RECOVERY_REASON = "a quorum was lost, and the cluster was recovered without this replica"
"""Marks the tombstones of a recovery, so never reword it. Rows remain beside one only if no healthy copy survived."""


def put_replica_record(batch: WriteBatch, group: int, record: ReplicaRecord) -> None:
    batch.put(replica_key(group), add_checksum(record.SerializeToString()))


def load_replica_record(reader: Reader, group: int) -> ReplicaRecord | None:
    """Return the record of a group, None if this node never had a replica of it. Raises Damaged."""
    stored = reader.get(replica_key(group))
    return None if stored is None else decode_message(ReplicaRecord, stored)


def load_replica_records(reader: Reader) -> dict[int, ReplicaRecord]:
    """Return the records of all groups. A damaged record is returned as GONE, without a replica id."""
    records: dict[int, ReplicaRecord] = {}
    for key, stored in scan_all(reader, *Kind.REPLICA.bounds):
        try:
            records[group_of(key)] = decode_message(ReplicaRecord, stored)
        except Damaged as error:
            records[group_of(key)] = ReplicaRecord(status=GONE, reason=f"its record is damaged: {error}")
    return records


def hosted_groups(reader: Reader) -> list[int]:
    """The groups that have a replica on this node, in ascending order."""
    return [group for group, record in load_replica_records(reader).items() if record.status != GONE]


def put_new_replica(batch: WriteBatch, group: int, record: ReplicaRecord) -> None:
    """Stage a new replica, with an empty vote and no log."""
    put_replica_record(batch, group, record)
    batch.put(vote_key(group), add_checksum(HardState().SerializeToString()))


def put_initial_replica(batch: WriteBatch, group: int, state: GroupState) -> None:
    """Stage a replica that the cluster starts with: its id is 0, and `state` is the state of its rows."""
    put_new_replica(batch, group, ReplicaRecord(status=HEALTHY))
    batch.put(state_key(group), add_checksum(state.SerializeToString()))


def unusable_replica_record(
    record: ReplicaRecord, before: GroupState, reason: str, *, installing: bool = False
) -> ReplicaRecord:
    """The record of a replica whose rows can't be used any longer. `before` is the state that they had."""
    status = INSTALLING if installing else DAMAGED
    return ReplicaRecord(
        status=status,
        replica_id=record.replica_id,
        reason=reason,
        last_valid_state=before,
        unsafe_sources=record.unsafe_sources,
    )
