"""Tracks how far a log entry is applied, so that an entry with large records can span several batches (P12).

A small command can read and rewrite 96 records of 1 MiB. Its operations are independent of each other, so a replica may
pause between them; of a transaction only the index rows can wait (index_rows.py). Nothing else of the group is applied
in between, so the result does not depend on the pauses, and each replica chooses its own.
"""

import msgspec

from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry, UnfinishedEntry
from ..storage.checksums import Damaged


class EntryProgress(msgspec.Struct):
    """The progress within one log entry (UnfinishedEntry in records.proto), and its finished commands' `outcomes`.

    `history_changes` is the history's length before the entry. The running command has the `version` of its first
    change, and has done `operations` with these `effects`. While `version` is 0, `operations` counts the keys checked
    for expiry. `range_bytes` is what a DELETE_RANGE has deleted, and `index_rows` the postponed rows done of a record.
    """

    history_changes: int
    outcomes: list[bytes]
    version: int = 0
    operations: int = 0
    effects: bytes = b""
    range_bytes: int = 0
    index_rows: int = 0
    last_run: int = 0
    """The position of the command that ran last, which is charged for postponed index rows. It is not stored."""

    def end_command(self) -> tuple[int, bytes]:
        """Return the version and the effects of a command whose operations have all run."""
        ended = self.version, self.effects
        self.version, self.operations, self.effects = 0, 0, b""
        self.range_bytes = 0
        return ended

    def pause(self, state: GroupState, entry: LogEntry) -> None:
        """Put the progress into the state. The outcomes are left out: no caller waits for them after a restart."""
        state.unfinished.CopyFrom(
            UnfinishedEntry(
                term=entry.term,
                history_changes=self.history_changes,
                commands=len(self.outcomes),
                version=self.version,
                operations=self.operations,
                effects=self.effects,
                range_bytes=self.range_bytes,
                index_rows=self.index_rows,
            )
        )

    def resume(self, state: GroupState, entry: LogEntry) -> None:
        """Take the progress out of the state. Raises Damaged."""
        stored = state.unfinished
        if stored.term != entry.term or stored.commands > len(entry.commands):
            raise Damaged("the state of the group has the beginning of another entry")
        self.history_changes = stored.history_changes
        self.version, self.operations, self.effects = stored.version, stored.operations, stored.effects
        self.range_bytes = stored.range_bytes
        self.index_rows = stored.index_rows
        self.outcomes += [b""] * (stored.commands - len(self.outcomes))
        state.ClearField("unfinished")
