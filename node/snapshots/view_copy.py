"""Cuts the chunks of a group from one engine view, for targets of version 0.3.0 and earlier.

Such a copy is the state at its beginning. It fails if the engine closes the view, or the leader compacts the log after
it, before the last chunk. See docs/operate/upgrade-older.md.
"""

from ...api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest
from ..statemachine.contract import load_state
from ..storage.engine import EngineView
from ..storage.keyspace import state_key
from .chunks import SnapshotRows, make_chunk


class ViewCopy:
    """One copy of a group, which owns the `view`."""

    def __init__(self, *, copy_id: int, group: int, view: EngineView) -> None:
        self._id = copy_id
        self._group = group
        self._view = view
        self._walk = SnapshotRows(group=group, reader=view)
        self._checksum = 0
        self.applied_index = -1
        """Of the view; known from the first chunk on."""

    def next_chunk(self) -> SnapshotChunk:
        """Raises Damaged and ViewClosed."""
        state = b""
        if self.applied_index < 0:
            self.applied_index = load_state(self._view, self._group).applied_index
            state = self._view.get(state_key(self._group)) or b""
        rows = self._walk.next_rows()
        chunk = make_chunk(self._id, rows, self._checksum, state=state, is_last=self._walk.is_at_end)
        self._checksum = chunk.checksum
        return chunk

    def rewind(self, request: SnapshotRequest) -> bool:
        """Continue after the last chunk that the target has. False if it names none."""
        self._walk = SnapshotRows(group=self._group, reader=self._view, after_key=request.after_key)
        self._checksum = request.after_checksum
        return bool(request.after_key)

    def close(self) -> None:
        self._view.close()
