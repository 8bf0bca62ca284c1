"""Divides the rows of a group into the chunks of a snapshot, and validates received chunks.

Each checksum covers the chunk and the checksum of the previous one, so that a damaged, missing, repeated or misplaced
chunk is detected. All rows must be in ascending order and belong to the group. Pure. See docs/internals/consensus.md.
"""

from collections.abc import Callable, Sequence
from struct import Struct

from xxhash import xxh3_64

from ...api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, StoredRow
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ..raft.validation import NUMBER_MAX, InvalidMessage, check_configuration
from ..statemachine.instants import LISTED_MAX
from ..storage.checksums import Damaged, decode_message, verify_checksum
from ..storage.engine import Row
from ..storage.keyspace import Bounds, Kind, kind_range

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

CHUNK_BYTES_MAX = 64 * 1024
"""The size of a chunk, unless a single row is larger. Raising it means fewer but larger messages, and longer callbacks
on both sides (P8)."""

CHUNK_ROWS_MAX = 256
"""Limits the time that a chunk of many small rows takes."""

ROWS_PER_SCAN_MAX = 32
CHECKSUMMED_KINDS = tuple(kind for kind in SNAPSHOT_KINDS if kind not in (Kind.INDEX, Kind.EXPIRY))
"""The kinds of rows that have a checksum. Index entries and expiry entries are keys without a value."""

STATE_NUMBERS = tuple(each.name for each in GroupState.DESCRIPTOR.fields if each.cpp_type == each.CPPTYPE_UINT64)

_LENGTH = Struct(">I").pack
_LAST, _NOT_LAST = b"\x01", b"\x00"


class InvalidChunk(Exception):
    """The received chunk is damaged or is not the next one of the snapshot."""


def snapshot_ranges(group: int) -> list[Bounds]:
    """The key ranges of the rows in a snapshot."""
    return [kind_range(kind, group) for kind in SNAPSHOT_KINDS]


def checksum_of(chunk: SnapshotChunk, previous_checksum: int) -> int:
    """xxh3_64 of `is_last`, state, keys and values, each with its length. The seed is the previous checksum."""
    digest = xxh3_64(_LAST if chunk.is_last else _NOT_LAST, seed=previous_checksum)
    parts = [chunk.state]
    for row in chunk.rows:
        parts += (row.key, row.value)
    digest.update(b"".join([piece for part in parts for piece in (_LENGTH(len(part)), part)]))
    return digest.intdigest()


def make_chunk(
    view: int, rows: Sequence[Row], previous_checksum: int, *, state: bytes = b"", is_last: bool = False
) -> SnapshotChunk:
    """A chunk to send. `previous_checksum` is 0 for the first one."""
    stored = [StoredRow(key=key, value=value) for key, value in rows]
    chunk = SnapshotChunk(view=view, state=state, rows=stored, is_last=is_last)
    chunk.checksum = checksum_of(chunk, previous_checksum)
    return chunk


def validate_chunk(chunk: SnapshotChunk, group: int, view: int, after_key: bytes, previous_checksum: int) -> None:
    """Raises InvalidChunk unless this is the chunk of `view` that follows `after_key` and `previous_checksum`.

    `view` is 0 if the chunk begins a new view. `after_key` is empty before the first row.
    """
    if chunk.view == 0 or (view and chunk.view != view):
        raise InvalidChunk(f"the chunk belongs to view {chunk.view}, but {view or 'a new one'} was requested")
    if chunk.checksum != checksum_of(chunk, previous_checksum):
        raise InvalidChunk("the chunk is damaged, or a chunk before it is missing")
    if bool(chunk.state) is bool(after_key):
        raise InvalidChunk("the first chunk must contain the state of the group, and no other may")
    if not chunk.rows and not chunk.is_last:
        raise InvalidChunk("only the last chunk may have no rows")
    ranges = snapshot_ranges(group)
    for row in chunk.rows:
        if row.key <= after_key:
            raise InvalidChunk("the rows of the chunk are out of order")
        if not any(start <= row.key < end for start, end in ranges):
            raise InvalidChunk("the chunk contains a row of another group")
        after_key = row.key


def group_state_of(chunk: SnapshotChunk) -> GroupState:
    """The state of the group in the first chunk. Raises InvalidChunk if it is damaged, or if no group can have it."""
    try:
        state = decode_message(GroupState, chunk.state)
        check_configuration(state.configuration_index, state.configuration)
    except (Damaged, InvalidMessage) as error:
        raise InvalidChunk(f"the state of the group in the chunk: {error}") from error
    if any(getattr(state, name) >= NUMBER_MAX for name in STATE_NUMBERS):
        raise InvalidChunk("a number in the state of the group is not below 2^62")
    if len(state.instants) > LISTED_MAX or any(each.preserved_bytes >= NUMBER_MAX for each in state.instants):
        raise InvalidChunk("the state of the group has too many instants, or too large ones")
    numbers = [max(each.first, each.current, each.current_bytes, each.earlier_bytes) for each in state.journals]
    if len(numbers) > LISTED_MAX or max(numbers, default=0) >= NUMBER_MAX:
        raise InvalidChunk("the state of the group has too many journals, or too large ones")
    if state.configuration_index > state.applied_index:  # a later truncation would leave the replica without members
        raise InvalidChunk("the configuration in the state of the group is from an entry that is not applied")
    if state.postponed_records and not state.HasField("unfinished"):
        raise InvalidChunk("the state of the group has postponed records outside of an entry")
    return state


def verify_row(key: bytes, value: bytes) -> None:
    """Raises Damaged if a stored row is not what was written. Rows are verified before they are sent."""
    if key[0] in CHECKSUMMED_KINDS:
        verify_checksum(value)
    elif value:
        raise Damaged("an index entry has a value")


class SnapshotRows:
    """Reads the rows of a group in the order of their keys, and returns as many as fit into a chunk.

    `scan(start, end, limit)` reads a view of the engine, and may end at `CHUNK_BYTES_MAX`. Each row is verified. At
    most `ROWS_PER_SCAN_MAX` rows are buffered.
    """

    def __init__(
        self, *, group: int, scan: Callable[[bytes, bytes, int], Sequence[Row]], after_key: bytes = b""
    ) -> None:
        self._scan = scan
        self._ranges = [
            (max(start, after_key + b"\x00"), end) for start, end in snapshot_ranges(group) if end > after_key
        ]
        self._buffer: list[Row] = []
        self._limit = 1

    def next_rows(self) -> list[Row]:
        """The rows of the next chunk. There is at least one, unless there are no more. Raises Damaged."""
        rows: list[Row] = []
        size = 0
        while len(rows) < CHUNK_ROWS_MAX and self._fill_buffer():
            key, value = self._buffer[0]
            size += len(key) + len(value)
            if rows and size > CHUNK_BYTES_MAX:
                break
            verify_row(key, value)
            rows.append(self._buffer.pop(0))
        return rows

    @property
    def is_at_end(self) -> bool:
        """Whether there are no more rows."""
        return not self._fill_buffer()

    def _fill_buffer(self) -> bool:
        """Read rows if the buffer is empty. Returns whether it contains any."""
        while not self._buffer and self._ranges:
            start, end = self._ranges[0]
            self._buffer = list(self._scan(start, end, self._limit))
            if len(self._buffer) < self._limit and sum(len(value) for _, value in self._buffer) < CHUNK_BYTES_MAX:
                del self._ranges[0]
            else:
                self._ranges[0] = (self._buffer[-1][0] + b"\x00", end)
            self._adapt_limit()
        return bool(self._buffer)

    def _adapt_limit(self) -> None:
        """Read about one chunk with the next scan, estimated by the size of the previous rows."""
        size = sum(len(key) + len(value) for key, value in self._buffer)
        fitting = CHUNK_BYTES_MAX * len(self._buffer) // size if size else ROWS_PER_SCAN_MAX
        self._limit = max(1, min(ROWS_PER_SCAN_MAX, 2 * self._limit, fitting))
