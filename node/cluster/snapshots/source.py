"""Sends snapshots, from any healthy replica.

If a stream breaks, its transfer is kept for a while, so that it can be resumed. Each row is verified before it is
sent, so that damage is detected here and does not spread. See docs/internals/consensus.md.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...state.statemachine.contract import StateMachine
from ...state.storage.checksums import Damaged
from ...state.storage.engine import WriteBatch
from ..peers.transport import Chunks, SnapshotRefusal, SnapshotRefused
from ..replication.replication import Replication
from ..replication.throttle import Throttle
from . import table_walk
from .brake import Brake
from .live_transfer import LiveTransfer
from .precedence import Precedence
from .race import Race
from .table_receiver import SYNC_S_MAX
from .table_walk import TableWalk

STREAMS_MAX = 4
"""Snapshots that a node begins to send at the same time. As many more can be outrun, or wait to be resumed."""

TRANSFER_KEEP_S = 300.0
"""How long a transfer waits for its stream to be resumed, if its changed keys fit into their memory."""


CHECK_INTERVAL_S = 1.0

CHILD_CPU_WEIGHT = 0.25
"""A child's CPU time counts as this much of the event loop's. All children together thus get two cores, and a quarter
of one while commands are delayed. The limit on bytes alone would hardly slow a table that compresses well."""

PART_POLL_S = 0.08
"""The child process can write several parts of a table ahead, so it does not wait for this."""

EXPORT_BACKLOG_MAX = 0.25
"""Each checkpoint adds up to two files to level 0. Leaders reject commands at twice this backlog."""


@dataclass(eq=False)
class ServedTransfer:
    """A transfer that is being sent, or that waits for its stream to be resumed."""

    id: int
    peer_id: str
    group: int
    transfer: LiveTransfer
    state_machine: StateMachine
    """The replica's state machine at the start. While the replica keeps it, only group commits change the rows."""
    brake: Brake
    race: Race
    stream: object = field(default_factory=object)
    """Identifies the stream that reads the transfer. An earlier stream is refused."""
    is_repair: bool = False
    """Whether the transfer replaces a lost voter, as of the last chunk."""
    bytes_sent: int = 0
    kept_until: float | None = None
    """None while a stream is reading."""
    closed_because: str = ""


class SnapshotSource:
    def __init__(
        self,
        *,
        replication: Replication,
        clock: Clock,
        rng: random.Random,
        throttle: Throttle,
        changed_bytes_max: int,
        warn: EventLog,
    ) -> None:
        """`changed_bytes_max` is the memory for the changed keys of all transfers."""
        self._replication = replication
        self._replica_set = replication.replica_set
        self._write_loop = replication.write_loop
        self._precedence = Precedence(replication)
        self._clock = clock
        self._rng = rng
        self._warn = warn
        self._throttle = throttle
        self._changed_bytes_max = changed_bytes_max
        self._transfers: dict[int, ServedTransfer] = {}
        self._is_closed = False
        self.bytes_sent = 0

    @property
    def open_transfers(self) -> int:
        """The number of snapshots that are being sent or can be resumed."""
        return len(self._transfers)

    @property
    def outrun_transfers(self) -> int:
        """The number of snapshots that writes outrun, whether the writers or the snapshots wait."""
        return sum(served.brake.has_priority or served.race.is_outrun for served in self._transfers.values())

    async def run(self) -> None:
        """Close transfers that were not resumed in time, and checkpoints that waste disk space, until cancelled."""
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            for served in list(self._transfers.values()):
                if served.kept_until is not None and self._clock.now() >= served.kept_until:
                    self._close(served, "it was not resumed in time")
                else:
                    served.transfer.check_export(has_room=has_room_for_checkpoints(self._replication))

    def close(self) -> None:
        """Close all transfers and refuse further requests."""
        self._is_closed = True
        for served in list(self._transfers.values()):
            self._close(served, "the source is stopping")

    async def serve_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        """Yield the chunks of a new or resumed transfer, or release one. `SnapshotServer` has the contract."""
        if request.is_release:
            self._close(self._find(peer_id, request), "the target has released it")
            return
        if not request.transfer_id:
            await self._replica_set.sizes.measure(request.group)
        served = self._resume(peer_id, request) if request.transfer_id else self._open(peer_id, request)
        stream = served.stream = object()  # a token: a later stream replaces it, and so ends this one
        served.kept_until = None
        is_last = False
        try:
            while not is_last:
                if served.stream is not stream:
                    raise SnapshotRefused(SnapshotRefusal.TRANSFER_CLOSED, "a newer stream has taken over the transfer")
                if not served.transfer.prepare():
                    await self._clock.sleep(PART_POLL_S)
                    continue
                began = self._clock.now()
                chunk = self._next_chunk(served)
                size = chunk.ByteSize()
                worked_s = self._clock.now() - began + CHILD_CPU_WEIGHT * served.transfer.child_cpu_s
                yield chunk
                is_last = chunk.is_last
                served.bytes_sent += size
                self.bytes_sent += size
                await self._throttle.spend(size, worked_s, is_urgent=chunk.is_urgent)
                await self._yield_to_writers(served)
        finally:
            if served.stream is stream:
                served.brake.reset()
                served.kept_until = self._clock.now() + TRANSFER_KEEP_S

    async def _yield_to_writers(self, served: ServedTransfer) -> None:
        if served.is_repair or served.group not in self._replica_set.replicas:
            return
        are_delayed = self._precedence.are_writers_delayed(served.group, self._clock.now())
        if pause_s := served.race.next_pause_s(are_writers_delayed=are_delayed):
            await self._clock.sleep(pause_s)

    def _next_chunk(self, served: ServedTransfer) -> SnapshotChunk:
        """The next chunk, with the sizes and flags for the target. Raises SnapshotRefused, which ends the stream."""
        transfer, group = served.transfer, served.group
        if self._replica_set.state_machines.get(group) is not served.state_machine:
            self._close(served, "the source has lost its replica")
        if served.closed_because:
            raise SnapshotRefused(SnapshotRefusal.TRANSFER_CLOSED, served.closed_because)
        try:
            chunk = transfer.next_chunk()
        except Damaged as error:
            self._close(served, f"a row of a snapshot is damaged: {error}")
            self._replica_set.rebuild_from_peers(group, served.closed_because)
            raise SnapshotRefused(SnapshotRefusal.DAMAGED, served.closed_because) from error
        served.is_repair = self._precedence.is_repair(group, served.peer_id, self._clock.now())
        self._replica_set.report_snapshot_progress(group, served.peer_id, served.state_machine.state.applied_index)
        served.race.count_sent(self._clock.now(), is_urgent=chunk.is_urgent)
        if served.is_repair:
            chunk.is_urgent = chunk.is_urgent or served.brake.has_priority
            served.brake.count_sent(is_urgent=chunk.is_urgent and not chunk.is_last)
        else:
            served.brake.reset()
            chunk.is_outrun = served.race.is_outrun
        chunk.disk_bytes = self._replica_set.disk_bytes(group)
        chunk.file_share.CopyFrom(self._replica_set.sizes.file_share(group))
        chunk.remaining_bytes = transfer.walk.remaining_bytes(chunk.disk_bytes)
        return chunk

    def _note_write(self, batch: WriteBatch) -> None:
        held_bytes: dict[ServedTransfer, int] = {}
        for served in self._transfers.values():
            chunks = served.transfer.note(batch)
            served.brake.count_written(chunks)
            served.race.count_written(chunks)
            held_bytes[served] = served.transfer.changed_key_bytes
        if sum(held_bytes.values()) > self._changed_bytes_max:
            largest = max(held_bytes, key=held_bytes.__getitem__)
            self._close(largest, "writes have outrun it by more keys than the source can keep in memory")

    def _open(self, peer_id: str, request: SnapshotRequest) -> ServedTransfer:
        """A new transfer for a peer. Closes an earlier one of the same peer and group. Raises SnapshotRefused."""
        group, engine = request.group, self._replica_set.engine
        for earlier in list(self._transfers.values()):
            if (earlier.peer_id, earlier.group) == (peer_id, group):
                self._close(earlier, "the target has started another transfer")
        if self._is_closed:
            raise SnapshotRefused(SnapshotRefusal.BUSY, "this node is stopping")
        if not self._replica_set.is_healthy(group):
            raise SnapshotRefused(
                SnapshotRefusal.NO_HEALTHY_REPLICA, f"this node has no healthy replica of group {group}"
            )
        self._make_room(peer_id, request)
        transfer_id = self._rng.getrandbits(62) + 1  # random, so that an earlier process of this node has not used it
        tables = self._table_walk(request, is_repair=lambda: served.is_repair)
        transfer = LiveTransfer(transfer_id=transfer_id, group=group, reader=engine, tables=tables)
        self._write_loop.observe_batch = self._note_write
        brake = Brake(group=group, write_loop=self._write_loop, clock=self._clock)
        served: ServedTransfer = ServedTransfer(
            transfer_id,
            peer_id,
            group,
            transfer,
            self._replica_set.state_machines[group],
            brake,
            Race(self._clock.now()),
        )
        self._transfers[transfer_id] = served
        return served

    def _table_walk(self, request: SnapshotRequest, is_repair: Callable[[], bool]) -> TableWalk | None:
        """The exporter of table files for a request; None if the whole snapshot is sent as rows."""
        group, engine = request.group, self._replica_set.engine
        if engine.tables is None or request.table_engine != engine.name:
            return None
        if self._replica_set.disk_bytes(group) < table_walk.REPLICA_BYTES_MIN:
            return None

        def report_failure(reason: str) -> None:
            self._warn("snapshot_table_failed", group=group, reason=reason)

        return TableWalk(
            tables=engine.tables,
            may_begin=partial(may_begin_export, self._replication, group),
            is_repair=is_repair,
            now=self._clock.now,
            report_failure=report_failure,
        )

    def _make_room(self, peer_id: str, request: SnapshotRequest) -> None:
        """Free a slot for a new transfer, or raise SnapshotRefused. A repair never waits for outrun moves."""
        may_pass = self._precedence.may_pass_moves(request.group, peer_id, self._clock.now())
        if request.is_repair_only and not may_pass:
            raise SnapshotRefused(SnapshotRefusal.BUSY, "the target has room only for a repair")
        waiting = [
            served
            for served in self._transfers.values()
            if served.kept_until is not None or (may_pass and served.race.is_outrun and not served.is_repair)
        ]
        if len(self._transfers) - len(waiting) >= STREAMS_MAX:
            raise SnapshotRefused(SnapshotRefusal.BUSY, f"{STREAMS_MAX} snapshots are already being sent")
        if len(self._transfers) >= 2 * STREAMS_MAX:
            self._close(min(waiting, key=lambda served: served.bytes_sent), "too many interrupted or outrun transfers")

    def _resume(self, peer_id: str, request: SnapshotRequest) -> ServedTransfer:
        """Rewind a transfer to the last chunk that the peer has. Raises SnapshotRefused."""
        served = self._find(peer_id, request)
        if not served.transfer.rewind(request):
            self._close(served, "the source no longer has the chunks that were lost")
            raise SnapshotRefused(SnapshotRefusal.TRANSFER_CLOSED, served.closed_because)
        return served

    def _find(self, peer_id: str, request: SnapshotRequest) -> ServedTransfer:
        """The transfer that a peer has read a part of. Raises SnapshotRefused if it was closed."""
        served = self._transfers.get(request.transfer_id)
        if served is None or (served.peer_id, served.group) != (peer_id, request.group):
            raise SnapshotRefused(SnapshotRefusal.TRANSFER_CLOSED, "the source has restarted or abandoned the transfer")
        return served

    def _close(self, served: ServedTransfer, reason: str) -> None:
        if self._transfers.pop(served.id, None) is None:
            return
        served.closed_because = reason
        served.transfer.close()
        served.brake.reset()
        if not self._transfers:
            self._write_loop.observe_batch = None


def has_room_for_checkpoints(replication: Replication) -> bool:
    """Whether the disk reserve is still met if the next compaction frees nothing, because its inputs are pinned.

    The files that are pinned already are missing from the free space.
    """
    pinned_next_bytes = replication.replica_set.engine.compaction_space().usual_bytes
    return replication.admission.reserve.bytes_above(100) >= pinned_next_bytes


def may_begin_export(replication: Replication, group: int) -> bool:
    """Whether this node can afford a checkpoint to export table files from (docs/internals/storage.md)."""
    replica = replication.replica_set.replicas.get(group)
    if replica is None or replica.support.best_sync_s > SYNC_S_MAX:
        return False
    return replication.replica_set.engine.compaction_backlog() < EXPORT_BACKLOG_MAX and has_room_for_checkpoints(
        replication
    )
