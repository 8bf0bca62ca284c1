"""Divides the rows of a group into the chunks of a snapshot, and validates received chunks.

Each checksum covers the chunk and the checksum of the previous one, so that a damaged, missing, repeated or misplaced
chunk is detected. All rows must belong to the group. Loops over the rows of a transfer run in C. Pure. See
docs/internals/consensus.md.
"""

from bisect import bisect_left
from itertools import accumulate
from operator import add, itemgetter
from struct import Struct

from google.protobuf.message import DecodeError
from xxhash import xxh3_64

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RowChanges, SnapshotChunk
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState

from ...state.raft.validation import NUMBER_MAX, InvalidMessage, check_configuration
from ...state.statemachine.consistent_snapshots import LISTED_MAX
from ...state.storage.checksums import Damaged, decode_message, verify_rows
from ...state.storage.engine import KeyRange, Reader, Row, WriteBatch
from ...state.storage.keyspace import PREFIX_BYTES, Bounds, Kind, kind_range, prefix
from ...state.storage.space import row_disk_bytes
from ...state.storage.tables import TablePart

SNAPSHOT_KINDS = (
    Kind.ROW,
    Kind.INDEX,
    Kind.DEDUPE,
    Kind.EXPIRY,
    Kind.HISTORY,
    Kind.CATALOG,
    Kind.PRESERVED,
    Kind.PREPARED,
    Kind.DECISION,
    Kind.CLAIM,
    Kind.POSTPONED,
)
"""The kinds of rows in a snapshot, in the order of their keys. The group's state is sent separately."""

CHUNK_BYTES_MAX = 256 * 1024
"""A chunk ends with the row with which it reaches this size. Raising it means fewer but larger messages, and longer
callbacks on both sides (P8)."""

CHUNK_ROWS_MAX = 1024
"""Limits the time that a chunk of many small rows takes."""

STATE_NUMBERS = tuple(
    each.name
    for each in GroupState.DESCRIPTOR.fields
    if each.cpp_type == each.CPPTYPE_UINT64 and each.default_value == 0
)
"""The counters of a state. The default of a repeated field is a list."""

_LENGTH = Struct(">I").pack
key_of, value_of = itemgetter(0), itemgetter(1)
_prefix_of = itemgetter(slice(PREFIX_BYTES))
_LAST, _NOT_LAST = b"\x01", b"\x00"


class InvalidChunk(Exception):
    """The received chunk is damaged or is not the next one of the snapshot."""


def snapshot_ranges(group: int) -> list[Bounds]:
    return [kind_range(kind, group) for kind in SNAPSHOT_KINDS]


def checksum_of(chunk: SnapshotChunk, previous_checksum: int) -> int:
    """xxh3_64 of `is_last`, the state with its length, the changes, and the table part."""
    digest = xxh3_64(_LAST if chunk.is_last else _NOT_LAST, seed=previous_checksum)
    digest.update(_LENGTH(len(chunk.state)) + chunk.state)
    digest.update(chunk.changes)
    digest.update(chunk.table_part)
    return digest.intdigest()


def validate_chunk(chunk: SnapshotChunk, transfer_id: int, previous_checksum: int) -> None:
    """Check that a chunk follows `previous_checksum` in this transfer (0: a new one). Raises InvalidChunk."""
    if chunk.transfer_id == 0 or (transfer_id and chunk.transfer_id != transfer_id):
        raise InvalidChunk(
            f"the chunk belongs to copy {chunk.transfer_id}, but {transfer_id or 'a new one'} was requested"
        )
    if chunk.checksum != checksum_of(chunk, previous_checksum):
        raise InvalidChunk("the chunk is damaged, or a chunk before it is missing")
    needs_state = not transfer_id or chunk.is_last
    if bool(chunk.state) is not needs_state:
        raise InvalidChunk("the chunk lacks the state of the group, or has one in the wrong place")
    if max(chunk.disk_bytes, chunk.remaining_bytes) >= NUMBER_MAX:
        raise InvalidChunk("a size in the chunk is not below 2^62")


def batch_of(chunk: SnapshotChunk, group: int) -> WriteBatch:
    """What the receiver of a chunk writes. Raises InvalidChunk."""
    if not chunk.HasField("changes"):
        raise InvalidChunk("the chunk lacks its changes")
    batch = _decode_changes(chunk.changes)
    ends = dict(snapshot_ranges(group))
    has_own_ranges = all(start < end <= ends.get(_prefix_of(start), b"") for start, end in batch.range_deletes)
    if not has_own_ranges or not set(map(_prefix_of, batch.changes)) <= ends.keys():
        raise InvalidChunk("the chunk contains a row of another group")
    return batch


def table_part_of(chunk: SnapshotChunk, group: int, offset: int) -> TablePart | None:
    """The chunk's part of a table file, if any, after the `offset` bytes that have arrived. Raises InvalidChunk."""
    if not (encoded := chunk.table_part):
        return None
    try:
        part = TablePart.decode(encoded)
    except ValueError as error:
        raise InvalidChunk(f"the table part in the chunk can't be decoded: {error}") from error
    if part.offset not in (0, offset) or (chunk.is_last and not part.ends_table):
        raise InvalidChunk("a part of a table is missing")
    if not any(_prefix_of(part.last_key) == prefix(kind, group) for kind in SNAPSHOT_KINDS):
        raise InvalidChunk("the chunk contains a table of another group")
    return part


def _decode_changes(encoded: bytes) -> WriteBatch:
    try:
        changes = RowChanges.FromString(encoded)
        rows: dict[bytes, bytes | None] = dict(zip(changes.keys[:], changes.values[:], strict=True))
        ranges = list(zip(changes.deleted_starts, changes.deleted_ends, strict=True))
    except (DecodeError, ValueError) as error:
        raise InvalidChunk(f"the changes in the chunk can't be decoded: {error}") from error
    rows.update(dict.fromkeys(changes.deleted_keys))
    return WriteBatch(rows, ranges)


def group_state_of(chunk: SnapshotChunk) -> GroupState:
    """The state of the group in a chunk. Raises InvalidChunk if it is damaged, or if no group can have it."""
    try:
        state = decode_message(GroupState, chunk.state)
        check_configuration(state.configuration_index, state.configuration)
    except (Damaged, InvalidMessage) as error:
        raise InvalidChunk(f"the state of the group in the chunk: {error}") from error
    if any(getattr(state, name) >= NUMBER_MAX for name in STATE_NUMBERS):
        raise InvalidChunk("a number in the state of the group is not below 2^62")
    if len(state.instants) > LISTED_MAX or any(each.preserved_bytes >= NUMBER_MAX for each in state.instants):
        raise InvalidChunk("the state of the group has too many backup snapshots, or too large ones")
    numbers = [max(each.first, each.current, each.current_bytes, each.earlier_bytes) for each in state.journals]
    if len(numbers) > LISTED_MAX or max(numbers, default=0) >= NUMBER_MAX:
        raise InvalidChunk("the state of the group has too many journals, or too large ones")
    if state.configuration_index > state.applied_index:  # a later truncation would leave the replica without members
        raise InvalidChunk("the configuration in the state of the group is from an entry that is not applied")
    if state.postponed_records and not state.HasField("unfinished"):
        raise InvalidChunk("the state of the group has postponed records outside of an entry")
    return state


class SnapshotRows:
    """The *walk*: reads the rows of a group in the order of their keys, a chunk at a time, and verifies them.

    It keeps no row from one call to the next, so `reader` may change in between.
    """

    def __init__(self, *, group: int, reader: Reader) -> None:
        self._reader = reader
        self._ranges: list[KeyRange] = list(snapshot_ranges(group))
        self._limit = CHUNK_ROWS_MAX
        """A scan counts only the bytes of values. So where keys are long, it asks for fewer rows."""
        self._bytes_read = self._disk_bytes_read = 0
        self.range_bytes_read = 0
        """The bytes read so far of the kind of rows that the walk is in."""

    @property
    def is_at_end(self) -> bool:
        return not self._ranges

    @property
    def position(self) -> bytes:
        """The key at which the walk continues. It has passed all lower keys, and no other."""
        return self._ranges[0][0] if self._ranges else b"\xff"

    @property
    def rest_of_range(self) -> KeyRange:
        return self._ranges[0]

    def pass_part(self, part: TablePart) -> None:
        """Count a part of a table that begins at `position`, and move behind the table after its last part."""
        if part.rows:
            self._count_read(part.rows, part.row_bytes, part.value_bytes)
        if part.ends_range:
            self._end_range()
        elif part.ends_table:
            self._ranges[0] = (part.last_key + b"\x00", self._ranges[0][1])

    def _end_range(self) -> None:
        del self._ranges[0]
        self.range_bytes_read = 0

    def next_rows(self) -> list[Row]:
        """The rows of the next chunk. There is at least one, unless the walk ends. Raises Damaged."""
        rows: list[Row] = []
        bytes_left = CHUNK_BYTES_MAX
        while self._ranges and bytes_left > 0 and len(rows) < CHUNK_ROWS_MAX:
            start, end = self._ranges[0]
            limit = min(self._limit, CHUNK_ROWS_MAX - len(rows))
            found = self._reader.scan(start, end, limit=limit, bytes_max=bytes_left)
            if not found:
                self._end_range()
                continue
            values = list(map(value_of, found))
            verify_rows(start[0], values)
            sizes = list(accumulate(map(add, map(len, map(key_of, found)), map(len, values))))
            last = min(bisect_left(sizes, bytes_left), len(found) - 1)
            rows += found[: last + 1]
            bytes_left -= sizes[last]
            self._ranges[0] = (rows[-1][0] + b"\x00", end)
            self._limit = 2 + CHUNK_BYTES_MAX * len(found) // sizes[-1]  # a few more such rows than fill a chunk
            self._count_read(last + 1, sizes[last], sum(map(len, values[: last + 1])))
        return rows

    def _count_read(self, rows: int, size: int, value_bytes: int) -> None:
        self._bytes_read += size
        self.range_bytes_read += size
        self._disk_bytes_read += rows * row_disk_bytes((size - value_bytes) // rows, value_bytes // rows)

    def remaining_bytes(self, disk_bytes: int) -> int:
        """About how much is still to be read of a replica that has this size on disk."""
        if self.is_at_end:
            return 0
        return max(0, disk_bytes - self._disk_bytes_read) * self._bytes_read // max(1, self._disk_bytes_read)
