"""Receives snapshots and installs them: the rows of a replica are replaced by those of the leader.

Nothing is deleted before the first chunk has arrived and shows that the snapshot helps. From then on the replica serves
nothing until the last row is written. It keeps its log and its vote. If the node crashes in between, the replica starts
without usable rows and is offered another snapshot. See docs/internals/consensus.md.
"""

import asyncio
from collections.abc import Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field

from ...api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ..datadir.disk_space import Reserve
from ..peers.transport import Chunks, SessionEnded, SnapshotRefused
from ..replication.replicas import ReplicaSet
from ..runtime.clock import Clock
from ..runtime.events import EventLog
from ..storage.checksums import Damaged
from ..storage.engine import Engine, WriteBatch
from ..storage.range_deletion import delete_ranges
from .chunks import InvalidChunk, group_state_of, snapshot_ranges, validate_chunk
from .throttle import SnapshotThrottle

INSTALLS_MAX = 2
"""Installations that run at the same time on a node. Other groups wait."""

UNSYNCED_BYTES_MAX = 1024 * 1024
"""Bytes that are written before the installer waits for a sync. Limits how long a sync, and so a command, can take."""

CHUNK_TIMEOUT_S = 10.0
"""A stream that delivers no chunk within this time is broken."""

PROGRESS_TIMEOUT_S = 30.0
"""An installation without a new chunk for this time is aborted. The next offer starts another one."""

RESUME_PAUSE_S = 0.2
"""The pause before a broken stream is resumed."""

FULL_DISK_PAUSE_S = 10.0
"""The pause after an installation on a full disk. Most are aborted, and leaders offer another snapshot each second."""

FetchSnapshot = Callable[[str, SnapshotRequest], Chunks]


class InstallAborted(Exception):
    """The installation ends here, for the reason in the message.

    If the replica still needs a snapshot, its leader offers another one.
    """


@dataclass(eq=False)
class Installation:
    """One snapshot that is being installed, and what has been received of it."""

    group: int
    source: str
    replica_id: int
    state: GroupState | None = None
    view: int = 0
    after_key: bytes = b""
    after_checksum: int = 0
    is_complete: bool = False
    rows: int = 0
    bytes: int = 0
    unsynced_bytes: int = 0
    growth_bytes: int = 0
    """By how much the stored records increase, if the snapshot replaces others."""
    progress_at: float = 0.0

    @property
    def request(self) -> SnapshotRequest:
        """The request for the next chunk and all that follow it."""
        return SnapshotRequest(
            group=self.group,
            replica_id=self.replica_id,
            view=self.view,
            after_key=self.after_key,
            after_checksum=self.after_checksum,
        )

    def accept(self, chunk: SnapshotChunk) -> None:
        """Validate a received chunk and note that it has arrived. Raises InvalidChunk."""
        validate_chunk(chunk, self.group, self.view, self.after_key, self.after_checksum)
        if self.state is None:
            self.state = group_state_of(chunk)
        self.view, self.after_checksum, self.is_complete = chunk.view, chunk.checksum, chunk.is_last
        if chunk.rows:
            self.after_key = chunk.rows[-1].key
        self.rows += len(chunk.rows)
        self.bytes += chunk.ByteSize()


@dataclass
class InstallCounts:
    """The installations since the process started."""

    completed: int = 0
    aborted: int = 0
    bytes_received: int = 0
    running: dict[int, Installation] = field(default_factory=dict)


class SnapshotInstaller:
    """Installs the snapshots that are offered to the replicas of this node. The node runs `run` INSTALLS_MAX times."""

    def __init__(
        self,
        *,
        engine: Engine,
        replica_set: ReplicaSet,
        fetch: FetchSnapshot,
        clock: Clock,
        throttle: SnapshotThrottle,
        log: EventLog,
        disk_reserve: Reserve,
    ) -> None:
        """An installation is aborted if it would use space of `disk_reserve`."""
        self._engine = engine
        self._replica_set = replica_set
        self._fetch = fetch
        self._clock = clock
        self._throttle = throttle
        self._log = log
        self._disk_reserve = disk_reserve
        self._queue: dict[int, str] = {}
        self._offer_received = asyncio.Event()
        self.counts = InstallCounts()

    @property
    def queued(self) -> int:
        """The number of groups that were offered a snapshot and wait for their turn."""
        return len(self._queue)

    def handle_offer(self, group: int, leader: str) -> None:
        """Queue the snapshot that a leader offers. It replaces a queued offer of an earlier leader."""
        if group not in self.counts.running:
            self._queue[group] = leader
            self._offer_received.set()

    async def run(self) -> None:
        """Install one queued snapshot after the other, until cancelled. Raises EngineFailed."""
        while True:
            await self._offer_received.wait()
            if not self._queue:
                self._offer_received.clear()
                continue
            group = next(iter(self._queue))
            await self._install(group, self._queue.pop(group))
            if self._disk_reserve.is_short:
                await self._clock.sleep(FULL_DISK_PAUSE_S)

    async def _install(self, group: int, source: str) -> None:
        replica_id = self._replica_set.replica_id(group)
        if replica_id is None:
            return
        installation = Installation(group, source, replica_id, progress_at=self._clock.now())
        self.counts.running[group] = installation
        started_at = self._clock.now()
        try:
            await self._receive_all(installation)
        except InstallAborted as reason:
            self.counts.aborted += 1
            if installation.state is not None:
                self._log("snapshot_aborted", group=group, source=source, rows=installation.rows, reason=str(reason))
        else:
            self.counts.completed += 1
            duration_s = round(self._clock.now() - started_at, 3)
            figures = {"rows": installation.rows, "bytes": installation.bytes, "duration_s": duration_s}
            self._log("snapshot_completed", group=group, source=source, **figures)
        finally:
            del self.counts.running[group]

    async def _receive_all(self, installation: Installation) -> None:
        """Receive all chunks, and resume the stream if it breaks. Raises InstallAborted."""
        while True:
            try:
                await self._receive_stream(installation)
            except (SessionEnded, TimeoutError) as error:
                broken = error
            except (SnapshotRefused, InvalidChunk) as error:
                raise InstallAborted(str(error)) from error
            else:
                return
            if installation.state is None:
                raise InstallAborted(f"the first chunk did not arrive: {broken}") from broken
            if self._clock.now() - installation.progress_at >= PROGRESS_TIMEOUT_S:
                raise InstallAborted(f"no chunk arrived for {PROGRESS_TIMEOUT_S:g} s: {broken}") from broken
            if self._replica_set.leader(installation.group) not in {installation.source, None}:
                raise InstallAborted("the group has another leader") from broken
            await self._clock.sleep(RESUME_PAUSE_S)

    async def _receive_stream(self, installation: Installation) -> None:
        """Receive chunks until the last one. Raises SessionEnded, TimeoutError, SnapshotRefused or InvalidChunk."""
        async with aclosing(self._fetch(installation.source, installation.request)) as chunks:
            while not installation.is_complete:
                chunk = await self._next_chunk(chunks)
                began = self._clock.now()
                is_first = installation.state is None
                installation.accept(chunk)
                installation.progress_at = began
                worked_s = self._clock.now() - began
                self.counts.bytes_received += chunk.ByteSize()
                if is_first:
                    await self._begin(installation)
                await self._write(installation, chunk, worked_s)
            self._finish(installation)
            # Everything has arrived. Read the end of the stream, or the source keeps the view for a resumption.
            with suppress(SessionEnded, SnapshotRefused, TimeoutError):
                await self._next_chunk(chunks)

    async def _next_chunk(self, chunks: Chunks) -> SnapshotChunk:
        async with asyncio.timeout(CHUNK_TIMEOUT_S):
            try:
                return await anext(chunks)
            except StopAsyncIteration as error:
                raise SessionEnded("the stream ended before the last chunk") from error

    async def _begin(self, installation: Installation) -> None:
        """Delete the old rows, now that the first chunk is here. Raises InstallAborted if the snapshot is too old."""
        state, group = installation.state, installation.group
        assert state is not None
        self._check_replica(installation)
        if not self._replica_set.needs_snapshot(group, state.applied_index):
            raise InstallAborted(f"the snapshot is not newer than the replica: index {state.applied_index}")
        installation.growth_bytes = state.bytes - self._replica_set.stored_bytes(group)
        if not self._disk_reserve.has_room_for(installation.growth_bytes):
            raise InstallAborted("the disk is full")
        figures = {"source": installation.source, "index": state.applied_index}
        self._log("snapshot_started", group=group, replica=installation.replica_id, **figures)
        self._replica_set.begin_install(group)
        await delete_ranges(self._engine, snapshot_ranges(group))
        await self._replica_set.wait_for_sync()

    async def _write(self, installation: Installation, chunk: SnapshotChunk, worked_s: float) -> None:
        """Write the rows of a chunk, of which receiving took the event loop `worked_s`. Raises InstallAborted."""
        self._check_replica(installation)
        size = chunk.ByteSize()
        if not self._disk_reserve.has_room_for(size if installation.growth_bytes > 0 else 0):
            raise InstallAborted("the disk is full")
        await self._replica_set.wait_for_compactions()
        self._check_replica(installation)
        began = self._clock.now()
        batch = WriteBatch()
        for row in chunk.rows:
            batch.put(row.key, row.value)
        self._engine.write(batch)
        worked_s += self._clock.now() - began
        installation.unsynced_bytes += size
        if installation.unsynced_bytes >= UNSYNCED_BYTES_MAX:
            installation.unsynced_bytes = 0
            await self._replica_set.wait_for_sync()
        await self._throttle.spend(size, worked_s)

    def _finish(self, installation: Installation) -> None:
        """Make the written rows those of the replica. Raises InstallAborted."""
        self._check_replica(installation)
        assert installation.state is not None
        if self._replica_set.contradicts_committed(installation.group, installation.state):
            raise InstallAborted("the snapshot contradicts committed entries")
        try:
            self._replica_set.finish_install(installation.group, installation.state)
        except Damaged as error:
            raise InstallAborted(f"the rows of the snapshot can't be used: {error}") from error

    def _check_replica(self, installation: Installation) -> None:
        """Raises InstallAborted if the replica was destroyed, because its rows are being deleted."""
        if self._replica_set.replica_id(installation.group) != installation.replica_id:
            raise InstallAborted("the replica was destroyed")
