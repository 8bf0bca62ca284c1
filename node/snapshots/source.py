"""Sends snapshots: the rows of a group in one consistent view of the engine.

If a stream breaks, its view is kept for a while, so that the stream can be resumed. Each row is verified before it is
sent, so that damage is detected here and does not spread. See docs/internals/consensus.md.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from ...api.proto.ringhold.internal.v1.peer_pb2 import SnapshotRequest
from ..peers.transport import Chunks, SnapshotRefusal, SnapshotRefused
from ..replication.replicas import ReplicaSet
from ..runtime.clock import Clock
from ..statemachine.contract import load_state
from ..storage import keyspace
from ..storage.checksums import Damaged
from ..storage.engine import Engine, EngineView, ViewClosed
from .chunks import CHUNK_BYTES_MAX, SnapshotRows, make_chunk
from .throttle import SnapshotThrottle

VIEWS_MAX = 4
"""Snapshots that a node sends at the same time. Each keeps a view open, and with it all data that was deleted or
replaced since."""

VIEW_KEEP_S = 10.0
"""How long a view waits for its stream to be resumed. Raising it avoids starting over, but keeps old data for
longer."""

VIEW_CHECK_INTERVAL_S = 1.0


@dataclass(eq=False)
class ServedView:
    """A view that is being sent, or that waits for its stream to be resumed."""

    id: int
    peer_id: str
    group: int
    view: EngineView
    state: bytes
    """The group's state in the view, as it is stored."""
    applied_index: int
    stream: object = field(default_factory=object)
    """Identifies the stream that reads the view. An earlier stream is refused."""
    idle_since: float | None = None
    """When the last stream ended; None while one is reading."""


class SnapshotSource:
    """Serves the snapshots of this node's groups."""

    def __init__(
        self, *, engine: Engine, replica_set: ReplicaSet, clock: Clock, rng: random.Random, throttle: SnapshotThrottle
    ) -> None:
        self._engine = engine
        self._replica_set = replica_set
        self._clock = clock
        self._rng = rng
        self._throttle = throttle
        self._views: dict[int, ServedView] = {}
        self._is_closed = False
        self.bytes_sent = 0

    @property
    def open_views(self) -> int:
        """The number of snapshots that are being sent or can be resumed."""
        return len(self._views)

    async def run(self) -> None:
        """Close views that were not resumed in time, until cancelled."""
        while True:
            await self._clock.sleep(VIEW_CHECK_INTERVAL_S)
            now = self._clock.now()
            for served in list(self._views.values()):
                if served.idle_since is not None and now - served.idle_since >= VIEW_KEEP_S:
                    self._close(served)

    def close(self) -> None:
        """Close all views and refuse further requests."""
        self._is_closed = True
        for served in list(self._views.values()):
            self._close(served)

    async def serve_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        """See `SnapshotServer`."""
        served = self._resume_view(peer_id, request) if request.view else self._open_view(peer_id, request.group)
        stream = served.stream = object()
        served.idle_since = None
        rows = SnapshotRows(
            group=served.group,
            scan=lambda start, end, limit: served.view.scan(start, end, limit=limit, bytes_max=CHUNK_BYTES_MAX),
            after_key=request.after_key,
        )
        checksum, state, is_last = request.after_checksum, b"" if request.after_key else served.state, False
        try:
            while not is_last:
                began = self._clock.now()
                with self._refuse_on_error(served, stream):
                    chunk = make_chunk(served.id, rows.next_rows(), checksum, state=state, is_last=rows.is_at_end)
                worked_s = self._clock.now() - began
                self._replica_set.report_snapshot_progress(served.group, peer_id, served.applied_index)
                yield chunk
                checksum, state, is_last = chunk.checksum, b"", chunk.is_last
                self.bytes_sent += chunk.ByteSize()
                await self._throttle.spend(chunk.ByteSize(), worked_s)
        finally:
            if served.stream is stream:
                served.idle_since = self._clock.now()
                if is_last:
                    self._close(served)

    def _open_view(self, peer_id: str, group: int) -> ServedView:
        """A new view for a peer. Closes an earlier one of the same peer and group. Raises SnapshotRefused."""
        for earlier in list(self._views.values()):
            if (earlier.peer_id, earlier.group) == (peer_id, group):
                self._close(earlier)
        if self._is_closed or not self._replica_set.is_healthy(group):
            raise SnapshotRefused(
                SnapshotRefusal.NO_HEALTHY_REPLICA, f"this node has no healthy replica of group {group}"
            )
        if len(self._views) >= VIEWS_MAX:
            raise SnapshotRefused(SnapshotRefusal.BUSY, f"{len(self._views)} snapshots are already being sent")
        view = self._engine.snapshot()
        stored = view.get(keyspace.state_key(group))
        try:
            state = load_state(view, group)
        except Damaged as error:
            view.close()
            raise self._report_damage(group, f"its state is damaged: {error}") from error
        view_id = self._rng.getrandbits(62) + 1  # random, so that an earlier process of this node has not used it
        served = ServedView(view_id, peer_id, group, view, stored or b"", state.applied_index)
        self._views[view_id] = served
        return served

    def _resume_view(self, peer_id: str, request: SnapshotRequest) -> ServedView:
        """The view that a peer has read a part of. Raises SnapshotRefused if it was closed."""
        served = self._views.get(request.view)
        is_its_own = served is not None and (served.peer_id, served.group) == (peer_id, request.group)
        if served is None or not is_its_own or not request.after_key:
            raise SnapshotRefused(SnapshotRefusal.VIEW_CLOSED, "the view was closed")
        return served

    @contextmanager
    def _refuse_on_error(self, served: ServedView, stream: object) -> Iterator[None]:
        """Turn errors while a chunk is made into SnapshotRefused, which ends the stream with a reason."""
        try:
            if served.stream is not stream:
                raise SnapshotRefused(SnapshotRefusal.VIEW_CLOSED, "a newer stream reads the view")
            yield
        except ViewClosed as error:
            self._close(served)
            raise SnapshotRefused(SnapshotRefusal.VIEW_CLOSED, str(error)) from error
        except Damaged as error:
            self._close(served)
            raise self._report_damage(served.group, f"a row of a snapshot is damaged: {error}") from error

    def _report_damage(self, group: int, reason: str) -> SnapshotRefused:
        """Stop using the damaged rows of the local replica, and return the refusal."""
        self._replica_set.mark_damaged(group, reason)
        return SnapshotRefused(SnapshotRefusal.DAMAGED, reason)

    def _close(self, served: ServedView) -> None:
        served.view.close()
        self._views.pop(served.id, None)
