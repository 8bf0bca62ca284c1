"""Sends long key ranges of a snapshot as whole table files, which a child process *exports* from a checkpoint.

The *walk*, the scan of the group's rows, stands still until the last part of a table is sent. So a table can be
abandoned at any time, and rows continue from the same key. See docs/internals/consensus.md.
"""

from collections.abc import Callable
from math import inf

from ...state.storage.engine import KeyRange
from ...state.storage.tables import TableExport, TableFailed, TablePart, Tables
from .changed_keys import ChangedKeys
from .chunks import SnapshotRows

REPLICA_BYTES_MIN = 16 * 1024 * 1024
"""For a smaller replica, starting the child processes costs about as much CPU time as sending its rows."""

RANGE_BYTES_MIN = 512 * 1024
"""Each kind of row begins with this much in rows. Most kinds end before that."""

PART_WAIT_S_MAX = 60.0
"""A table is abandoned if its next part takes longer. On a saturated machine, a healthy child needs many seconds."""

UNUSED_S_MAX = 60.0
"""An export is abandoned if no part is requested for this long. Writes can outrun a transfer for hours, during which
its checkpoint would pin up to a second copy of the database."""

KEEPALIVE_S = 2.0
"""A chunk without rows is sent this often while a part is late, because the target gives up a silent stream."""

FIRST_PAUSE_CHUNKS = 8
"""Chunks of rows after an abandoned table. The number doubles until a table succeeds, so that a lasting failure costs
little, and so that the rows soon reach any damage that has stopped the table."""

OWED_PER_WRITTEN_CHUNK = 3
"""What a repair must gain before its next export, for each chunk that is written ahead of the walk during an export.

Writers can add more than an export gains: the brake can't hold them while the child is late, and gives them a share of
each part of a large row. One chunk makes up for the write, and one is progress. The third is for what writers add while
its held keys are sent: CHANGED_ROW_COST times WRITERS_SHARE. What the tables leave unpaid is walked in rows."""


class TableWalk:
    """The table exports of one transfer. `may_begin` is asked before each; `report_failure` learns why one failed.

    Only a repair owes rows after an export. A move has no brake, so with rows it would fall behind even more.
    """

    def __init__(
        self,
        *,
        tables: Tables,
        may_begin: Callable[[], bool],
        is_repair: Callable[[], bool],
        now: Callable[[], float],
        report_failure: Callable[[str], None],
    ) -> None:
        self._tables = tables
        self._may_begin = may_begin
        self._is_repair = is_repair
        self._now = now
        self._report_failure = report_failure
        self._export: TableExport | None = None
        self._range: KeyRange = (b"", b"")
        self._part: TablePart | None = None
        self._give_up_at = self._keepalive_at = inf
        self._used_at = inf
        self._chunks_to_skip = 0
        self._pause_chunks = FIRST_PAUSE_CHUNKS
        self._owed_chunks = 0.0  # see OWED_PER_WRITTEN_CHUNK
        self.held = ChangedKeys()
        """Keys changed since the export began. Its tables may have their old rows, so they are sent after it."""

    @property
    def is_waiting(self) -> bool:
        """Whether a table is being written whose next part has not arrived."""
        return self._export is not None and self._part is None

    def note_key(self, key: bytes, chunks: float) -> None:
        """Note a write ahead of the walk. Where the export will end is not known yet."""
        if key < self._range[1]:
            self.held.add(key, chunks)

    def count_written_ahead(self, chunks: float) -> None:
        if self._export is not None:
            self._owed_chunks += OWED_PER_WRITTEN_CHUNK * chunks
        elif self._owed_chunks > 0:  # rows pay only with what they gain on the writers
            self._owed_chunks += chunks

    def note_deleted_range(self, start: bytes, end: bytes, changed: ChangedKeys) -> None:
        """Abandon the export if it overlaps a deleted range, because a table might bring the deleted rows back."""
        if max(start, self._range[0]) < min(end, self._range[1]):
            self._abandon(changed)

    def prepare(self, walk: SnapshotRows, changed: ChangedKeys) -> bool:
        """Begin a table if one is due. Returns whether `take` can be called."""
        self._used_at = self._now()
        is_due = self._export is None and not self._chunks_to_skip and walk.range_bytes_read >= RANGE_BYTES_MIN
        owes_rows = self._owed_chunks > 0 and self._is_repair()
        if is_due and not owes_rows and self._may_begin():
            self._owed_chunks = 0.0
            self._export = self._tables.begin_export(*walk.rest_of_range)
        if self._export is None or self._part is not None:
            return True
        self._range = walk.rest_of_range
        self._give_up_at = min(self._give_up_at, self._now() + PART_WAIT_S_MAX)
        self._keepalive_at = min(self._keepalive_at, self._now() + KEEPALIVE_S)
        try:
            self._part = self._export.take()
            if self._part is None and self._now() >= self._give_up_at:
                raise TableFailed(f"the child process was silent for {PART_WAIT_S_MAX:g} s")
        except TableFailed as error:
            self._fail(str(error), changed)
            return True
        return self._part is not None or self._now() >= self._keepalive_at

    def take(self, walk: SnapshotRows, changed: ChangedKeys) -> TablePart | None:
        """The next part, or None if rows are next or, while `is_waiting`, a keepalive.

        The last part of a table advances `walk`, and that of an export adds the held keys to `changed`.
        """
        if self._export is None:
            self._chunks_to_skip = max(0, self._chunks_to_skip - 1)
            self._owed_chunks -= 1
            return None
        part, self._part = self._part, None
        self._keepalive_at = inf
        if part is None:
            return None
        self._give_up_at = inf
        walk.pass_part(part)
        if part.ends_table:
            self._pause_chunks = FIRST_PAUSE_CHUNKS
            self._owed_chunks -= part.scans
        if part.ends_range:  # the walk no longer chases its appends
            self._owed_chunks = 0.0
        if part.ends_export:
            self.held.move_to(changed)
            self.close()
        return part

    def check_export(self, changed: ChangedKeys, *, has_room: bool) -> None:
        """Abandon the current export if its checkpoint fills the disk or is not being read."""
        if self._export is None:
            return
        if not has_room:
            self._fail("the disk has no room for the files that a checkpoint pins", changed)
        elif self._now() - self._used_at >= UNUSED_S_MAX:
            self._fail(f"the transfer was interrupted or outrun for {UNUSED_S_MAX:g} s", changed)

    def close(self) -> None:
        if self._export is not None:
            self._export.close()
        self._export = self._part = None
        self._range = (b"", b"")
        self._give_up_at = self._keepalive_at = inf
        self.held = ChangedKeys()

    def _fail(self, reason: str, changed: ChangedKeys) -> None:
        self._report_failure(reason)
        self._abandon(changed)

    def _abandon(self, changed: ChangedKeys) -> None:
        self.held.move_to(changed)  # earlier tables of the export may have their old rows
        self.close()
        self._chunks_to_skip = self._pause_chunks
        self._pause_chunks *= 2
