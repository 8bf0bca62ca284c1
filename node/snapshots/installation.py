"""What a target knows of the snapshots that it receives, and how far they are. Pure."""

from dataclasses import dataclass, field
from math import exp, inf

from ...api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ..storage.engine import WriteBatch
from .chunks import InvalidChunk, batch_of, group_state_of, validate_chunk

RATE_WINDOW_S = 10.0
"""The rate of a copy is an average over about this time."""


@dataclass(eq=False)
class Installation:
    """One snapshot that is being installed, and what has been received of it."""

    group: int
    source: str
    replica_id: int
    state: GroupState | None = None
    """The newest that has arrived. It belongs to the rows only when the snapshot is complete."""
    view: int = 0
    is_live: bool = False
    after_key: bytes = b""
    after_checksum: int = 0
    is_complete: bool = False
    rows: int = 0
    bytes: int = 0
    disk_bytes: int = 0
    remaining_bytes: int = 0
    """Both are estimates. A source that sends a view gives none, so they then lack the index rows."""

    @property
    def request(self) -> SnapshotRequest:
        """The request for the next chunk and all that follow it."""
        return SnapshotRequest(
            group=self.group,
            replica_id=self.replica_id,
            view=self.view,
            after_key=self.after_key,
            after_checksum=self.after_checksum,
            accepts_changes=True,
        )

    def accept(self, chunk: SnapshotChunk) -> WriteBatch:
        """Validate a received chunk, note that it has arrived, and return what it changes. Raises InvalidChunk."""
        validate_chunk(chunk, self.view, self.after_checksum)
        if self.view and chunk.HasField("changes") is not self.is_live:
            raise InvalidChunk("the chunk is of another kind than those before it")
        batch = batch_of(chunk, self.group, self.after_key)
        if chunk.state:
            self.state = group_state_of(chunk)
        assert self.state is not None, "a valid first chunk has the state"
        self.view, self.after_checksum, self.is_complete = chunk.view, chunk.checksum, chunk.is_last
        self.is_live = chunk.HasField("changes")
        if chunk.rows:
            self.after_key = chunk.rows[-1].key
        self.rows += len(batch.changes)
        self.bytes += chunk.ByteSize()
        self.disk_bytes = chunk.disk_bytes if self.is_live else self.state.bytes
        self.remaining_bytes = chunk.remaining_bytes if self.is_live else max(0, self.state.bytes - self.bytes)
        return batch


@dataclass(eq=False)
class SnapshotNeed:
    """A replica that leaders offer snapshots to. It outlasts installations, so that it shows those that repeat."""

    source: str
    offered_at: float
    progress_at: float
    """When the replica last got nearer to its rows, or waited only for other copies."""
    obstacle: str = ""
    """What it has waited for since then."""
    attempts: int = 0
    """Installations that have begun to write."""
    last_failure: str = ""
    """Why the last of them has not helped."""
    disk_bytes_min: int = 0
    """What an installation has needed when it ran out of room, whatever the source estimates."""
    retry_at: float = -inf
    began_at: float = 0.0
    _recent_bytes: float = 0.0

    def begin(self, now: float) -> None:
        self.attempts += 1
        self.began_at = now
        self._recent_bytes = 0.0
        self.advance(now)

    def advance(self, now: float, received_bytes: int = 0) -> None:
        self._recent_bytes = self._decayed_bytes(now) + received_bytes
        self.progress_at = now
        self.obstacle = ""

    def bytes_per_s(self, now: float) -> float:
        """The recent rate of the running installation."""
        covered_s = RATE_WINDOW_S * (1 - exp((self.began_at - now) / RATE_WINDOW_S))
        return self._decayed_bytes(now) / covered_s if covered_s > 0 else 0.0

    def _decayed_bytes(self, now: float) -> float:
        return self._recent_bytes * exp((self.progress_at - now) / RATE_WINDOW_S)


@dataclass
class InstallCounts:
    """The installations since the process started."""

    completed: int = 0
    aborted: int = 0
    bytes_received: int = 0
    running: dict[int, Installation] = field(default_factory=dict)
