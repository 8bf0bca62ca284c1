"""The chunks of a snapshot, which a replica receives from the leader of its group."""

from fuzz.choices import Choices

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RowChanges, SnapshotChunk
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.cluster.snapshots.chunks import InvalidChunk, checksum_of
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.keyspace import belongs_to_group, row_key
from ringhold.node.state.storage.tables import TablePart

GROUP = 1


def chunk_after(installation: Installation, choices: Choices) -> SnapshotChunk:
    """The next chunk of a snapshot, with any mistakes."""
    chunk = choices.message(SnapshotChunk)
    if choices.byte() % 4:
        chunk.transfer_id = installation.transfer_id or 1
    if choices.byte() % 4:
        changes = choices.message(RowChanges)
        for keys in (changes.keys, changes.deleted_keys, changes.deleted_starts, changes.deleted_ends):
            keys[:] = [row_key(GROUP, key) if choices.byte() % 8 else key for key in keys]
        chunk.changes = changes.SerializeToString()
    if chunk.table_part and choices.byte() % 4:
        offset = installation.table_offset if choices.byte() % 4 else choices.byte()
        counts = [choices.byte() for _ in range(3)]
        ends = [choices.byte() % 2 for _ in range(2)]
        chunk.table_part = TablePart(offset, *counts, *ends, row_key(GROUP, b""), chunk.table_part).encode()
    if choices.byte() % 4:
        payload = choices.octets() if choices.byte() % 2 else choices.message(GroupState).SerializeToString()
        chunk.state = b"" if installation.transfer_id and not chunk.is_last else add_checksum(payload)
    if choices.byte() % 8:
        chunk.checksum = checksum_of(chunk, installation.after_checksum)
    return chunk


def check(data: bytes) -> None:
    """A chunk is accepted, or refused with InvalidChunk. The next request can then be sent."""
    choices = Choices(data)
    installation = Installation(GROUP, "n1", 0, table_engine="rocksdb")
    try:
        while choices.has_more:
            batch = installation.accept(chunk_after(installation, choices))
            assert all(belongs_to_group(key, GROUP) for key in batch.changes)
            installation.request.SerializeToString()
    except InvalidChunk:
        return
