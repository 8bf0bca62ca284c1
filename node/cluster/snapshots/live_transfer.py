"""Produces the chunks of a snapshot while its group changes, so that the target ends with the latest state.

The *walk* scans the rows in key order. Keys written behind it are *changed*, and are sent again. Keys written during
the export of table files are *held* until it ends (table_walk.py).

The invariant: after all chunks so far, the target has the current row of each key that the walk has passed and that is
not noted as changed or held, and no row of a key that the walk has not passed. Each chunk is read in one callback, so a
transfer keeps no engine view open, and needs no log before its last chunk. Pure. See docs/internals/consensus.md.
"""

from collections import deque
from itertools import islice

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RowChanges, SnapshotChunk, SnapshotRequest

from ...state.statemachine.contract import load_state
from ...state.storage.checksums import verify_rows
from ...state.storage.engine import KeyRange, Reader, WriteBatch
from ...state.storage.keyspace import PREFIX_BYTES, state_key
from . import chunks
from .changed_keys import ChangedKeys
from .chunks import SnapshotRows, checksum_of, key_of, snapshot_ranges, value_of
from .table_walk import TableWalk

KEPT_CHUNKS_MIN = 4
KEPT_BYTES_MIN = 4 * 1024 * 1024
"""A broken stream loses what is in transit: its window, and a chunk or two at each end. So the last chunks are kept,
and this much of those before them. See WINDOW_BYTES in peers/grpc_snapshots.py."""

CHANGED_ROW_COST = 2
"""A changed row counts as this many rows of a chunk, because it has no neighbours in the engine."""


class LiveTransfer:
    """The source's side of one snapshot transfer. `note` must get each write of the engine that `reader` reads."""

    def __init__(self, *, transfer_id: int, group: int, reader: Reader, tables: TableWalk | None = None) -> None:
        self._tables = tables
        self._id = transfer_id
        self._group = group
        self._reader = reader
        self._ranges = dict(snapshot_ranges(group))
        self.walk = SnapshotRows(group=group, reader=reader)
        self.changed = ChangedKeys()
        self._deleted_ranges: list[KeyRange] = []
        self._chunks_ahead = 0.0
        """The chunks written ahead of the walk. It must read as many, or it might chase appended rows forever."""
        self._sent: deque[tuple[int, SnapshotChunk, int]] = deque()
        """The last chunks, each between the checksum before it and its size."""
        self._sent_bytes = 0
        self._lost: deque[SnapshotChunk] = deque()  # chunks that a broken stream has lost, to be sent again
        self._checksum = 0
        self._has_begun = False
        self.child_cpu_s = 0.0
        """What the last chunk has cost outside the event loop."""

    @property
    def changed_key_bytes(self) -> int:
        return self.changed.packed_bytes + (self._tables.held.packed_bytes if self._tables else 0)

    def note(self, batch: WriteBatch) -> float:
        """Note a write of the engine. Returns by how many chunks it lengthens the transfer, at most."""
        position, rows_max, bytes_max = self.walk.position, chunks.CHUNK_ROWS_MAX, chunks.CHUNK_BYTES_MAX
        for deleted_start, deleted_end in batch.range_deletes:
            within = [(max(start, deleted_start), min(end, deleted_end)) for start, end in self._ranges.items()]
            self._deleted_ranges += [(start, end) for start, end in within if start < end]
            if self._tables:
                self._tables.note_deleted_range(deleted_start, deleted_end, self.changed)
        behind = ahead = 0.0
        for key, value in batch.changes.items():
            if key[:PREFIX_BYTES] not in self._ranges:
                continue
            share = min(1.0, (len(key) + len(value or b"")) / bytes_max)
            changed_share = max(share, CHANGED_ROW_COST / rows_max)
            if key < position:
                behind += self.changed.add(key, changed_share)
                continue
            if self._tables:
                self._tables.note_key(key, changed_share)
            if value is not None:
                ahead += max(share, 1 / rows_max)
        self._chunks_ahead += ahead
        if self._tables:
            self._tables.count_written_ahead(ahead)
        return behind + ahead

    def prepare(self) -> bool:
        """Whether `next_chunk` can be called, in the same callback. If not, a table is being written: ask again."""
        if self._tables is None or self._lost or self.changed.is_due:
            return True
        return self._tables.prepare(self.walk, self.changed)

    def check_export(self, *, has_room: bool) -> None:
        """Abandon the export of table files if its checkpoint fills the disk or is not being read."""
        if self._tables:
            self._tables.check_export(self.changed, has_room=has_room)

    def next_chunk(self) -> SnapshotChunk:
        """The next chunk, with its checksum. Raises Damaged, after which the transfer can't go on."""
        self.child_cpu_s = 0.0
        chunk = self._lost.popleft() if self._lost else self._build_chunk()
        chunk.checksum = checksum_of(chunk, self._checksum)
        size = len(chunk.changes) + len(chunk.table_part)
        self._sent.append((self._checksum, chunk, size))
        self._sent_bytes += size
        self._checksum = chunk.checksum
        newest_bytes = sum(size for _, _, size in islice(reversed(self._sent), KEPT_CHUNKS_MIN))
        while self._sent_bytes - newest_bytes - self._sent[0][2] >= KEPT_BYTES_MIN:
            self._sent_bytes -= self._sent.popleft()[2]
        return chunk

    def rewind(self, request: SnapshotRequest) -> bool:
        """Continue after the last chunk that the target has. False if the chunks after it are no longer kept."""
        while self._checksum != request.after_checksum and self._sent:
            self._checksum, chunk, size = self._sent.pop()
            self._sent_bytes -= size
            if size:  # without the state of a last chunk: the log after it may be gone by now
                again = SnapshotChunk(
                    transfer_id=self._id, changes=chunk.changes, table_part=chunk.table_part, is_urgent=chunk.is_urgent
                )
                self._lost.appendleft(again)
        return self._checksum == request.after_checksum

    def close(self) -> None:
        """Free the memory, even if a stream that hangs still refers to the transfer."""
        self._sent.clear()
        self._lost.clear()
        if self._tables:
            self._tables.close()
            self._tables = None
        self.changed = ChangedKeys()

    def _build_chunk(self) -> SnapshotChunk:
        """Build a new chunk. Changed rows go first, so that their keys do not pile up."""
        are_changes_due = self.changed.is_due
        part = self._tables.take(self.walk, self.changed) if self._tables and not are_changes_due else None
        is_keepalive = self._tables is not None and self._tables.is_waiting and not (part or are_changes_due)
        changes = RowChanges()
        changes.deleted_starts.extend(start for start, _ in self._deleted_ranges)
        changes.deleted_ends.extend(end for _, end in self._deleted_ranges)
        self._deleted_ranges = []
        rows = [] if part or are_changes_due or is_keepalive else self.walk.next_rows()
        is_urgent = not (rows or part) or self._chunks_ahead >= 1  # it makes up for writes, and skips the rate limit
        if is_keepalive:
            is_urgent = False  # the transfer waits for its child, so writers neither outrun it nor should wait for it
        elif rows or part:
            changes.keys.extend(map(key_of, rows))
            changes.values.extend(map(value_of, rows))
            if is_urgent:
                self._chunks_ahead -= 1
        else:
            self._read_changed(changes)
            self.changed.count_chunk()
        chunk = SnapshotChunk(transfer_id=self._id, changes=changes.SerializeToString(), is_urgent=is_urgent)
        if part:
            chunk.table_part = part.encode()
            self.child_cpu_s = part.cpu_s
        chunk.is_last = self.walk.is_at_end and not self.changed
        if chunk.is_last or not self._has_begun:
            load_state(self._reader, self._group)  # verifies it
            chunk.state = self._reader.get(state_key(self._group)) or b""
        self._has_begun = True
        return chunk

    def _read_changed(self, changes: RowChanges) -> None:
        """Read changed rows into a chunk, one by one because any of them may be large."""
        rows_left, bytes_left = chunks.CHUNK_ROWS_MAX, chunks.CHUNK_BYTES_MAX
        position = self.walk.position
        while self.changed and rows_left > 0 and bytes_left > 0:
            key = self.changed.take()
            rows_left -= CHANGED_ROW_COST
            if key >= position:
                continue  # it was held for a table that has ended before it
            value = self._reader.get(key)
            bytes_left -= len(key) + len(value or b"")
            if value is None:
                changes.deleted_keys.append(key)
            else:
                verify_rows(key[0], [value])
                changes.keys.append(key)
                changes.values.append(value)
