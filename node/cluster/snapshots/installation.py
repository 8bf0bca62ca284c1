"""What a target knows of the snapshots that it receives, and how far they are. Pure."""

from dataclasses import dataclass, field
from enum import StrEnum
from math import exp, inf
from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import FileShare, SnapshotChunk, SnapshotRequest
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState

from ...state.storage.engine import WriteBatch
from ...state.storage.space import FILL_FACTOR
from ...state.storage.tables import TablePart
from .chunks import InvalidChunk, batch_of, group_state_of, table_part_of, validate_chunk

RATE_WINDOW_S = 10.0
"""The rate of a transfer is an average over about this time."""

RATE_COVERED_S_MIN = 1.0
"""The first chunks arrive at once, which says nothing about the rate."""


class HoldReason(StrEnum):
    """What holds a transfer up. docs/operate/troubleshoot.md says what to do about each."""

    NO_ROOM = "NO_ROOM"
    SLOW_DISK = "SLOW_DISK"
    NO_DATA = "NO_DATA"
    NO_LEADER = "NO_LEADER"
    ABORTED = "ABORTED"
    OUTRUN = "OUTRUN"
    REPEATING = "REPEATING"


class TransferObstacle(NamedTuple):
    reason: HoldReason
    message: str


class RecentRate:
    """Bytes per second, as a moving average."""

    def __init__(self) -> None:
        self._first_at = inf
        self._last_at = -inf
        self._bytes = 0.0

    def add(self, now: float, size: int) -> None:
        self._bytes = self._decayed_bytes(now) + size
        self._first_at = min(self._first_at, now)
        self._last_at = now

    def bytes_per_s(self, now: float) -> float:
        age_s = max(RATE_COVERED_S_MIN, now - self._first_at)  # the divisor is this time, decayed like the bytes
        return self._decayed_bytes(now) / (RATE_WINDOW_S * (1 - exp(-age_s / RATE_WINDOW_S)))

    def _decayed_bytes(self, now: float) -> float:
        return self._bytes * exp((self._last_at - now) / RATE_WINDOW_S)


@dataclass(eq=False)
class Installation:
    """One snapshot that is being installed, and what has been received of it."""

    group: int
    source: str
    replica_id: int
    is_repair_only: bool = False
    """Whether it runs in the slot that is reserved for repairs."""
    table_engine: str = ""
    """The name of the target's engine, if it accepts table files."""
    table_part: TablePart | None = None
    """The part of a table file in the last chunk, if it had one."""
    table_offset: int = 0
    tables: int = 0
    state: GroupState | None = None
    """The newest group state that has arrived. It belongs to the rows only when the snapshot is complete."""
    transfer_id: int = 0  # the source's id for the transfer; 0 before the first chunk
    highest_key: bytes = b""  # how far the source's *walk*, its scan in key order, has come
    after_checksum: int = 0  # that of the last chunk received
    is_complete: bool = False
    rows: int = 0
    bytes: int = 0
    """The bytes received. A table file counts with the size of its rows, like the estimates of what remains."""
    walked_bytes: int = 0
    """`bytes` without the chunks that only replace rows, which in a long transfer can be many times the replica."""
    is_behind_walk: bool = False
    """Whether the last chunk only replaced rows."""
    receiving_s: float = 0.0
    """How long the chunks have taken, without interruptions."""
    disk_bytes: int = 0
    remaining_bytes: int = 0
    """Both are estimates. A source that sends a view gives none, so they then lack the index rows."""
    file_share: FileShare = field(default_factory=FileShare)
    engine_bytes_before: int = 0
    """The size of the target's engine before the first row was written."""
    received: RecentRate = field(default_factory=RecentRate)
    gained: RecentRate = field(default_factory=RecentRate)
    """The rate without the rows that are sent again, which bring the end no nearer."""
    outrun_since: float | None = None
    """Set while the source reports that writes outrun the transfer."""

    @property
    def request(self) -> SnapshotRequest:
        """The request for the next chunk and all that follow it."""
        return SnapshotRequest(
            group=self.group,
            replica_id=self.replica_id,
            transfer_id=self.transfer_id,
            after_checksum=self.after_checksum,
            is_repair_only=self.is_repair_only,
            table_engine=self.table_engine,
        )

    def accept(self, chunk: SnapshotChunk) -> WriteBatch:
        """Validate a received chunk, note that it has arrived, and return what it changes. Raises InvalidChunk."""
        validate_chunk(chunk, self.transfer_id, self.after_checksum)
        batch = batch_of(chunk, self.group)
        part = self.table_part = table_part_of(chunk, self.group, self.table_offset)
        if part and not self.table_engine:
            raise InvalidChunk("the chunk has a table part where rows are expected")
        if chunk.state:
            self.state = group_state_of(chunk)
        assert self.state is not None, "a valid first chunk has the state"
        self.transfer_id, self.after_checksum, self.is_complete = chunk.transfer_id, chunk.checksum, chunk.is_last
        self.rows += len(batch.changes)
        size, last_key = chunk.ByteSize(), next(reversed(batch.changes), b"")
        if part:
            size, last_key = part.row_bytes, part.last_key
            self.rows += part.rows
            self.tables += part.ends_table
            self.table_offset = 0 if part.ends_table else part.offset + len(part.content)
        self.bytes += size
        batch.is_dense = min(batch.changes, default=b"") > self.highest_key
        self.is_behind_walk = last_key <= self.highest_key
        if not self.is_behind_walk:
            self.highest_key = last_key
            self.walked_bytes += size
        self.disk_bytes = chunk.disk_bytes
        self.file_share.CopyFrom(chunk.file_share)
        self.remaining_bytes = chunk.remaining_bytes
        return batch

    def extrapolated_bytes(self, engine_bytes: int, expected_ratio: float) -> int:
        """The space for the whole snapshot, judged by the growth of the engine: it may compress unusually badly."""
        observed_ratio = (engine_bytes - self.engine_bytes_before) / max(1.0, self.bytes * FILL_FACTOR)
        ratio = min(1.0, max(expected_ratio, observed_ratio))
        return int((self.walked_bytes + self.remaining_bytes) * FILL_FACTOR * ratio)

    def count_rates(self, chunk: SnapshotChunk, size: int, remaining_before: int, now: float) -> None:
        """Count the chunk that was accepted last, which has added `size` to `bytes`."""
        self.received.add(now, size)
        shortened_bytes = min(size, max(0, remaining_before - self.remaining_bytes))
        self.gained.add(now, shortened_bytes if chunk.is_urgent else size)


@dataclass(eq=False)
class SnapshotNeed:
    """A replica's need for a snapshot. It outlasts installations, and so reveals attempts that keep failing."""

    source: str
    replica_id: int | None
    offered_at: float
    progress_at: float
    """When the replica last got nearer to its rows, or waited only for other transfers."""
    obstacle: TransferObstacle | None = None
    """What it has waited for since then."""
    attempts: int = 0
    """Installations that have begun to write."""
    last_failure: str = ""
    """Why the last of them has not helped."""
    disk_bytes_min: int = 0
    estimated_bytes: int = 0
    """What an installation has needed when it ran out of room, and what its source had estimated."""
    retry_at: float = -inf
    has_table_failed: bool = False
    """Whether a table file has failed. Further installations then ask for rows."""
    other_source: str = ""
    """The voter that was last asked instead of an unsafe leader."""
    lost_sources: set[str] = field(default_factory=set)
    """Such voters that had no healthy replica, and so have no good records to wait for."""
    is_met: bool = False
    """An installation has completed, and no snapshot was offered since."""

    def expected_bytes(self, estimate: int) -> int:
        """The room for the next installation. Clients may have deleted records, so that the replica fits."""
        if estimate < self.estimated_bytes:
            return max(estimate, self.disk_bytes_min * estimate // self.estimated_bytes)
        return max(estimate, self.disk_bytes_min)

    def begin(self, now: float) -> None:
        self.attempts += 1
        self.advance(now)

    def advance(self, now: float) -> None:
        self.progress_at = now
        self.obstacle = None


@dataclass
class InstallCounts:
    """The installations since the process started."""

    completed: int = 0
    aborted: int = 0
    bytes_received: int = 0
    running: dict[int, Installation] = field(default_factory=dict)
