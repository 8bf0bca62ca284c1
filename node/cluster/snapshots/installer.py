"""Receives snapshots and installs them: the rows of a replica are replaced by those of another.

Nothing is deleted before the first chunk has arrived and shows that the snapshot helps and fits. From then on the
replica serves nothing until the last row is written. It keeps its log and its vote. If the node crashes in between, the
replica starts without usable rows and is offered another snapshot. See docs/internals/consensus.md.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest, TransferState

from ...base.runtime.clock import Clock
from ...state.datadir.disk_space import NoRoom, Reserve, TransferReservation
from ...state.storage.checksums import Damaged
from ...state.storage.engine import WriteBatch
from ...state.storage.range_deletion import delete_ranges
from ...state.storage.replica_records import INSTALLING
from ...state.storage.tables import TableFailed
from ..peers.transport import Chunks, SessionEnded, SnapshotRefusal, SnapshotRefused
from ..replication.replica_sizes import size_on, temporary_disk_bytes
from ..replication.replicas import ReplicaSet
from ..replication.throttle import Throttle
from ..replication.write_loop import BACKLOG_ADMITTED_MAX, BACKLOG_CHECK_S
from .chunks import InvalidChunk, snapshot_ranges
from .installation import HoldReason, Installation, InstallCounts, SnapshotNeed, TransferObstacle
from .progress import TransferLog, describe_transfer
from .source import TRANSFER_KEEP_S
from .table_receiver import SYNC_S_MAX, TableReceiver

INSTALLS_MAX = 2
"""Installations that run at the same time on a node. Other groups wait, except in `run_repairs`."""

UNSYNCED_BYTES_MAX = 1024 * 1024
"""After this many bytes the installer waits for its last sync, and asks for the next. Limits how long a sync, and so a
command, can take.
"""

TRANSFER_BACKLOG_MAX = 0.8 * BACKLOG_ADMITTED_MAX
"""With a higher backlog of compactions, transfers wait. Otherwise they would make this node refuse commands."""

CHUNK_TIMEOUT_S = 10.0
"""A stream that delivers no chunk within this time is broken."""

CHUNK_S_MAX = 2.0
"""A longer time between two chunks counts as an interruption, which a transfer from another source would not repeat."""

PROGRESS_TIMEOUT_S = 30.0
"""A broken stream is resumed for at least this time, unless another leader offers a snapshot."""

RESUME_PAUSE_S = 0.2
"""The pause before a broken stream is resumed."""

RELEASE_TIMEOUT_S = 1.0

ROOM_WAIT_S = 2.0
"""A running installation waits this long for room, because the next check of the device may find some."""

FULL_DISK_PAUSE_S = 10.0
"""The pause of a group after an installation on a full disk. Leaders offer another snapshot each second."""

NEED_KEEP_S = 10.0
"""A replica that is offered no snapshot for this time no longer needs one, unless its rows are deleted."""

FetchSnapshot = Callable[[str, SnapshotRequest], Chunks]


class InstallAborted(Exception):
    """The installation ends, for the reason in the message. If a snapshot is still needed, the leader offers one."""


class SourceSilent(InstallAborted):
    """The stream could not be opened or resumed."""


HOLD_REASONS: dict[type[Exception], HoldReason] = {NoRoom: HoldReason.NO_ROOM, SourceSilent: HoldReason.NO_DATA}


class SnapshotInstaller:
    """Installs the snapshots that are offered to the replicas of this node. The node runs `run` INSTALLS_MAX times.

    An offer creates a group's `SnapshotNeed` and queues the group. Each attempt is an `Installation`, which gets a
    reservation of disk space once it begins to write. Writes *outrun* a transfer if they change rows faster than it
    sends them. A *repair* replaces a lost voter, and any other transfer is a *move* (precedence.py).
    """

    def __init__(
        self,
        *,
        replica_set: ReplicaSet,
        fetch: FetchSnapshot,
        clock: Clock,
        throttle: Throttle,
        log: TransferLog,
        disk_reserve: Reserve,
        targets_of: Callable[[int], Sequence[str]],
    ) -> None:
        self._engine = replica_set.engine
        self._replica_set = replica_set
        self._fetch = fetch
        self._clock = clock
        self._throttle = throttle
        self._log = log
        self._disk_reserve = disk_reserve
        self._targets_of = targets_of
        self._needs: dict[int, SnapshotNeed] = {}
        self._queue: dict[int, None] = {}
        self._reservations: dict[int, TransferReservation] = {}
        self._receivers: dict[int, TableReceiver] = {}
        self._offer_received = asyncio.Event()
        self._offer_blocked = asyncio.Event()
        self._unsynced_bytes = 0
        self._synced = asyncio.Event()
        self._synced.set()
        self.counts = InstallCounts()

    @property
    def queued(self) -> int:
        """The number of groups that were offered a snapshot and wait for their turn."""
        return len(self._queue)

    def transfers(self) -> list[TransferState]:
        """The snapshots that this node receives or waits for."""
        now = self._clock.now()
        writing = {group: self.counts.running[group] for group in self._reservations}
        return [
            describe_transfer(group, need, writing.get(group), now)
            for group, need in self._needs.items()
            if not need.is_met and self._is_needed(group)
        ]

    def _is_needed(self, group: int) -> bool:
        if group in self.counts.running or group in self._queue:
            return True
        need = self._needs.get(group)
        if need is None or need.replica_id != self._replica_set.replica_id(group):
            return False
        lacks_rows = need.attempts > 0 and not need.is_met
        return lacks_rows or self._clock.now() - need.offered_at < NEED_KEEP_S

    def handle_offer(self, group: int, leader: str) -> None:
        """Queue the snapshot that a leader offers. It replaces a queued offer of an earlier leader."""
        now, replica_id = self._clock.now(), self._replica_set.replica_id(group)
        if not self._is_needed(group):
            self._needs[group] = SnapshotNeed(leader, replica_id, offered_at=now, progress_at=now)
        need = self._needs[group]
        need.source, need.replica_id, need.offered_at = leader, replica_id, now
        need.is_met = False
        if group in self._queue and not need.obstacle:
            need.advance(now)
        elif group in self._queue:  # after a failure, only transfers that move excuse it: all may be failing in turn
            need.progress_at = max(self._needs[each].progress_at for each in (group, *self._reservations))
        if group not in self.counts.running and now >= need.retry_at:
            self._queue[group] = None
            self._offer_received.set()
            if self._is_queue_blocked():
                self._offer_blocked.set()

    def _is_queue_blocked(self) -> bool:
        running = self.counts.running.values()
        is_outrun = any(each.outrun_since is not None for each in running)
        return bool(self._queue) and len(running) >= INSTALLS_MAX and is_outrun

    async def run(self) -> None:
        """Install one queued snapshot after the other, until cancelled. Raises EngineFailed."""
        while True:
            await self._offer_received.wait()
            if not self._queue:
                self._offer_received.clear()
                continue
            await self._install_next(is_repair_only=False)

    async def run_repairs(self) -> None:
        """Install snapshots in an extra slot, which lets repairs pass outrun moves that may never end.

        A new replica does not know its group's voters, so each source is asked whether its snapshot is a repair.
        """
        while True:
            await self._offer_blocked.wait()
            self._offer_blocked.clear()
            while self._is_queue_blocked():
                await self._install_next(is_repair_only=True)

    async def _install_next(self, *, is_repair_only: bool) -> None:
        group = next(iter(self._queue))
        del self._queue[group]
        if self._clock.now() - self._needs[group].offered_at >= NEED_KEEP_S:
            return  # the replica may have caught up, and under writes any snapshot would still seem newer
        if (replica_id := self._replica_set.replica_id(group)) is not None:
            need = self._needs[group]
            source = self._choose_source(group)
            need.other_source = "" if source == need.source else source
            self.counts.running[group] = Installation(group, source, replica_id, is_repair_only)
            try:
                await self._install(self.counts.running[group])
            finally:
                del self.counts.running[group]

    def _choose_source(self, group: int) -> str:
        """Return the leader that made the offer, or another voter if the leader's records are wrong.

        A copy of wrong records would outvote the good ones. So a good voter that is down is waited for, until the
        cluster gives up its replica.
        """
        need = self._needs[group]
        unsafe = need.lost_sources.union(self._replica_set.records[group].unsafe_sources)
        if need.source not in unsafe:
            return need.source
        replica = self._replica_set.replicas[group]
        safe = sorted(set(replica.configuration.voting_nodes) - {replica.node_id, *unsafe})
        alive = [node for node in safe if replica.support.is_alive(node, self._clock.now())]
        assigned = [node for node in safe if node in self._targets_of(group)]
        in_turn = sorted(alive or assigned, key=lambda node: node <= need.other_source)  # the last one may lag too
        return min(in_turn, key=lambda node: node not in assigned, default=need.source)

    async def _install(self, installation: Installation) -> None:
        group, need, started_at = installation.group, self._needs[installation.group], self._clock.now()
        self._choose_tables(installation)
        await self._delete_partial_rows(installation)  # of an earlier process
        try:
            await self._receive_all(installation)
        except (InstallAborted, InvalidChunk, SnapshotRefused, NoRoom, TableFailed) as reason:
            self._note_abort(installation, reason)
        else:
            self.counts.completed += 1
            need.is_met = True
            need.last_failure = "the leader no longer had the log after it"  # shown only if another attempt follows
            self._log.completed(installation, self._clock.now() - started_at)
        finally:
            if group in self._reservations:
                self._reservations.pop(group).release()
            if group in self._receivers:
                self._receivers.pop(group).close()
        await self._release(installation)
        await self._delete_partial_rows(installation)
        if self._disk_reserve.is_short:
            need.retry_at = self._clock.now() + FULL_DISK_PAUSE_S

    def accepts_tables(self, group: int) -> bool:
        """Whether this node takes table files. They need fast syncs, and disk space for a flush."""
        return not self._disk_reserve.is_short and self._replica_set.replicas[group].support.best_sync_s <= SYNC_S_MAX

    def _choose_tables(self, installation: Installation) -> None:
        group, tables = installation.group, self._engine.tables
        if tables is not None and self.accepts_tables(group) and not self._needs[group].has_table_failed:
            installation.table_engine = self._engine.name
            self._receivers[group] = TableReceiver(tables, partial(self._check_replica, installation))

    def _note_abort(self, installation: Installation, reason: Exception) -> None:
        group, need = installation.group, self._needs[installation.group]
        refusal = reason.refusal if isinstance(reason, SnapshotRefused) else None
        if need.other_source and refusal is SnapshotRefusal.NO_HEALTHY_REPLICA:
            need.lost_sources.add(need.other_source)
        is_busy = refusal is SnapshotRefusal.BUSY
        if not (is_busy and installation.is_repair_only):  # such a move merely keeps waiting
            self.counts.aborted += 1
        need.obstacle = TransferObstacle(HOLD_REASONS.get(type(reason), HoldReason.ABORTED), str(reason))
        if group in self._reservations:
            need.last_failure = str(reason)
        need.has_table_failed |= isinstance(reason, TableFailed)
        if is_busy:
            need.advance(self._clock.now())
        if isinstance(reason, NoRoom):
            need.retry_at = self._clock.now() + FULL_DISK_PAUSE_S
        if installation.state is not None:
            self._log.aborted(installation, str(reason))

    def _note_outrun(self, installation: Installation, chunk: SnapshotChunk) -> None:
        if not chunk.is_outrun:
            installation.outrun_since = None
        elif installation.is_repair_only and not chunk.is_last:
            raise InstallAborted("writes outrun it, and its slot must stay free for repairs")
        elif installation.outrun_since is None:
            installation.outrun_since = self._clock.now()
            self._log.outrun(installation)

    async def _release(self, installation: Installation) -> None:
        """Let the source forget the transfer. If that fails, it does so after `TRANSFER_KEEP_S`."""
        if not installation.transfer_id:
            return
        request = SnapshotRequest(group=installation.group, transfer_id=installation.transfer_id, is_release=True)
        with suppress(SessionEnded, SnapshotRefused, TimeoutError):
            async with asyncio.timeout(RELEASE_TIMEOUT_S), aclosing(self._fetch(installation.source, request)) as end:
                await anext(end, None)

    async def _delete_partial_rows(self, installation: Installation) -> None:
        """Give back the space of rows that are not, or no longer, those of a whole replica."""
        group, need = installation.group, self._needs[installation.group]

        def count_as_progress() -> None:
            if not need.obstacle:
                need.advance(self._clock.now())

        if self._replica_set.records[group].status == INSTALLING:
            await delete_ranges(self._engine, snapshot_ranges(group), after_slice=count_as_progress)

    async def _receive_all(self, installation: Installation) -> None:
        """Receive all chunks, and resume the stream if it breaks. Raises what `_install` catches."""
        need = self._needs[installation.group]
        while True:
            try:
                await self._receive_stream(installation)
            except SessionEnded as error:
                need.obstacle = TransferObstacle(HoldReason.NO_DATA, f"no chunk arrives from its source: {error}")
            else:
                return
            self._check_replica(installation)
            if installation.state is None or self._clock.now() - need.progress_at >= self._silence_s_max(installation):
                raise SourceSilent(need.obstacle.message)
            await self._clock.sleep(RESUME_PAUSE_S)

    def _silence_s_max(self, installation: Installation) -> float:
        """How long to wait for a silent source: as long as it would take to get as far with another."""
        invested_s = min(installation.receiving_s, TRANSFER_KEEP_S)
        has_other_source = self._replica_set.leader(installation.group) not in {installation.source, None}
        return invested_s if has_other_source else max(invested_s, PROGRESS_TIMEOUT_S)

    async def _receive_stream(self, installation: Installation) -> None:
        """Receive chunks until the last one. Raises SessionEnded, and what `_install` catches."""
        async with aclosing(self._fetch(installation.source, installation.request)) as chunks:
            while not installation.is_complete:
                chunk = await self._next_chunk(chunks)
                began, bytes_before = self._clock.now(), installation.bytes
                remaining_before = installation.remaining_bytes
                batch = installation.accept(chunk)
                worked_s, size = self._clock.now() - began, installation.bytes - bytes_before
                sent_bytes = chunk.ByteSize()
                self.counts.bytes_received += sent_bytes
                if not bytes_before:  # the first chunk
                    await self._begin(installation)
                worked_s += await self._write(installation, batch, size)
                installation.count_rates(chunk, size, remaining_before, self._clock.now())
                self._note_outrun(installation, chunk)
                await self._throttle.spend(sent_bytes, worked_s, is_urgent=chunk.is_urgent)
            self._finish(installation)

    async def _next_chunk(self, chunks: Chunks) -> SnapshotChunk:
        try:
            async with asyncio.timeout(CHUNK_TIMEOUT_S):
                return await anext(chunks)
        except StopAsyncIteration as error:
            raise SessionEnded("the stream ended before the last chunk") from error
        except TimeoutError as error:
            raise SessionEnded(f"the stream was silent for {CHUNK_TIMEOUT_S:g} s") from error

    async def _begin(self, installation: Installation) -> None:
        """Delete the old rows, now that the first chunk is here. Raises InstallAborted and NoRoom."""
        group, need, replica_set = installation.group, self._needs[installation.group], self._replica_set
        index = self._check_newer(installation)
        if replica_set.has_damaged_rows(group):
            replica_set.begin_install(group)  # without room, the abort deletes its rows, and the next attempt has more
        self._reservations[group] = self._reserve_room(installation)
        self._log.started(installation, index)
        need.begin(self._clock.now())
        replica_set.begin_install(group)
        await self._delete_partial_rows(installation)
        installation.engine_bytes_before = replica_set.sizes.engine_bytes()

    def _reserve_room(self, installation: Installation) -> TransferReservation:
        """Reserve the space for the snapshot, of which the present rows supply a part. Raises NoRoom.

        Records and temporary rows are compared separately: one hot record can have millions of outcomes.
        """
        assert installation.state is not None
        group, estimated_bytes = installation.group, self._estimated_bytes(installation)
        file_ratio = max(1, estimated_bytes) / max(1, installation.disk_bytes)
        replaced_bytes = added_temporary_bytes = 0
        if self._replica_set.is_healthy(group):
            own_temporary = int(file_ratio * temporary_disk_bytes(self._replica_set.state_machines[group].state))
            new_temporary = int(file_ratio * temporary_disk_bytes(installation.state))
            replaced_bytes = own_temporary + self._own_record_bytes(installation, own_temporary, new_temporary)
            added_temporary_bytes = max(0, new_temporary - own_temporary)
        return self._disk_reserve.reserve_transfer(
            self._needs[group].expected_bytes(estimated_bytes),
            replaced_bytes=replaced_bytes,
            added_temporary_bytes=added_temporary_bytes,
            file_ratio=file_ratio,
            reuses_space=self._engine.reuses_space_at_once,
        )

    def _estimated_bytes(self, installation: Installation) -> int:
        """The size of the snapshot in this node's engine, according to its source."""
        return size_on(self._engine.name, installation.file_share, installation.disk_bytes)

    def _own_record_bytes(self, installation: Installation, own_temporary: int, new_temporary: int) -> int:
        """The size of the present records with their index rows, given the size of both sides' temporary rows.

        It is in the measure of the source, because two samples differ even for equal replicas.
        """
        assert installation.state is not None
        own_bytes, new_bytes = self._replica_set.stored_bytes(installation.group), installation.state.bytes
        expected_bytes = max(1, self._estimated_bytes(installation) - new_temporary)
        if own_bytes < new_bytes:
            return expected_bytes * own_bytes // new_bytes
        own_share = max(0, self._replica_set.sizes.file_share(installation.group).bytes - own_temporary)
        return expected_bytes + own_share * (own_bytes - new_bytes) // max(1, own_bytes)

    async def _write(self, installation: Installation, batch: WriteBatch, size: int) -> float:
        """Write a chunk of `size` bytes. Returns the time that this took the event loop. Raises as `_begin`."""
        need = self._needs[installation.group]
        await self._take_room(installation, size)
        while self._engine.compaction_backlog() > TRANSFER_BACKLOG_MAX:
            need.obstacle = TransferObstacle(
                HoldReason.SLOW_DISK, "the engine is written to faster than it can compact"
            )
            await self._clock.sleep(BACKLOG_CHECK_S)
        if self._unsynced_bytes >= UNSYNCED_BYTES_MAX:
            # Set before each wait, and reported only if that is long. `advance` clears it.
            need.obstacle = TransferObstacle(HoldReason.SLOW_DISK, "a sync of the disk does not end")
            await self._synced.wait()
            self._unsynced_bytes = 0
            self._synced = self._replica_set.request_sync()
        self._check_replica(installation)
        began = self._clock.now()
        installation.receiving_s += min(began - need.progress_at, CHUNK_S_MAX)
        self._engine.write(batch)
        worked_s = self._clock.now() - began
        if installation.table_part:
            need.obstacle = TransferObstacle(HoldReason.SLOW_DISK, "a table file is still being stored")
            await self._receivers[installation.group].store(installation.table_part)
        else:
            self._unsynced_bytes += size
        need.advance(self._clock.now())
        return worked_s

    async def _take_room(self, installation: Installation, size: int) -> None:
        """Charge a chunk to the reserved disk space, waiting briefly if that is used up. Raises NoRoom."""
        give_up_at = self._clock.now() + ROOM_WAIT_S
        reservation = self._reservations[installation.group]
        use = reservation.use_again if installation.is_behind_walk else reservation.use
        while True:
            try:
                return use(size)
            except NoRoom:
                if self._clock.now() >= give_up_at:
                    need = self._needs[installation.group]
                    engine_bytes = self._replica_set.sizes.engine_bytes()
                    need.disk_bytes_min = installation.extrapolated_bytes(engine_bytes, reservation.file_ratio)
                    need.estimated_bytes = self._estimated_bytes(installation)
                    raise
            await self._clock.sleep(BACKLOG_CHECK_S)

    def _finish(self, installation: Installation) -> None:
        """Make the written rows those of the replica. Raises InstallAborted."""
        self._check_newer(installation)
        assert installation.state is not None
        if self._replica_set.contradicts_committed(installation.group, installation.state):
            raise InstallAborted("the snapshot contradicts committed entries")
        try:
            self._replica_set.finish_install(installation.group, installation.state)
        except Damaged as error:
            raise InstallAborted(f"the rows of the snapshot can't be used: {error}") from error

    def _check_newer(self, installation: Installation) -> int:
        """Returns the index of the last state that has arrived. Raises InstallAborted unless it helps the replica."""
        self._check_replica(installation)
        assert installation.state is not None
        index = installation.state.applied_index
        if not self._replica_set.needs_snapshot(installation.group, index):
            raise InstallAborted(f"the snapshot is not newer than the replica: index {index}")
        return index

    def _check_replica(self, installation: Installation) -> None:
        """Raises InstallAborted if the replica was destroyed, because its rows are being deleted."""
        if self._replica_set.replica_id(installation.group) != installation.replica_id:
            raise InstallAborted("the replica was destroyed")
